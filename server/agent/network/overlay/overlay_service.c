/* The handlers of covey.internal.v1.OverlayAgent. They run on worker threads and block on tools. */
#include "overlay.h"

#include "covey/internal/v1/overlay.rpc.h"
#include "proto/rpc/rpc.h"
#include "server/agent/network/isolation/isolation.h"
#include <stdcountof.h>

/* Takes the lock of the host's networks, unless it returns NULL. */
static struct network *lock_overlay(struct host *host, const char *name, struct error *err)
{
    struct network *network = NULL;
    pthread_mutex_lock(&host->networks->lock);
    HASH_FIND_STR(host->networks->all, name, network);
    if (host->networks->down) {
        error_set(err, STATUS_UNAVAILABLE, "The member is shutting down");
    } else if (network == NULL || network->driver != &overlay_driver || network->driver_state == NULL) {
        error_set(err, STATUS_NOT_FOUND, "Overlay \"%.64s\" does not exist on this member", name);
    } else {
        return network;
    }
    pthread_mutex_unlock(&host->networks->lock);
    return NULL;
}

static void unlock_overlay(struct host *host)
{
    pthread_mutex_unlock(&host->networks->lock);
}

static int apply_update(struct network *network, const OverlayUpdate *update, struct error *err)
{
    if (update->topology == NULL) {
        return overlay__change_nics(network, update, err);
    }
    if (overlay__replace_nics(network, update, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = overlay__set_topology(network, update->topology, err);
    isolation__follow_overlay(network);
    return status;
}

static int update_locked(struct network *network, const OverlayUpdate *update, struct arena *arena,
                         Covey__Internal__V1__UpdateOverlayResponse *out, struct error *err)
{
    struct overlay_state *state = network->driver_state;
    if (update->sender == state->sender && update->sequence < state->sequence) {
        return error_set(err, STATUS_ABORTED, "A later update of the overlay has already been applied");
    }
    if (update->topology == NULL && (!network->up || !state->has_nics || state->serial != update->base_serial)) {
        out->needs_complete = true;
        return STATUS_OK;
    }
    state->sender = update->sender;
    state->sequence = update->sequence;
    if (apply_update(network, update, err) != STATUS_OK) {
        overlay__free_nics(state); /* The host may be half changed, so the next update must be complete. */
        network__report(network, FAULT_NAMES, network->up ? err->text : NULL);
        return (int)err->code;
    }
    network__report(network, FAULT_NAMES, NULL);
    state->serial = update->serial;
    out->wire_mtu = state->wire_mtu;
    if (!network__bool(network, "overlay.encryption")) {
        return STATUS_OK;
    }
    out->unkeyed_members = arena_alloc(arena, state->topology->n_members * sizeof *out->unkeyed_members);
    for (size_t i = 0; i < state->topology->n_members; i++) {
        const OverlayMember *member = state->topology->members[i];
        if (overlay__is_peer(state, member) && overlay__needs_keys(network, member)) {
            out->unkeyed_members[out->n_unkeyed_members++] = member->id;
        }
    }
    return STATUS_OK;
}

static int update_overlay(struct rpc_call *call, const OverlayUpdate *request,
                          Covey__Internal__V1__UpdateOverlayResponse **response, struct error *err, void *ud)
{
    struct host *host = ud;
    struct network *network = lock_overlay(host, request->network, err);
    if (network == NULL) {
        return (int)err->code;
    }
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    covey__internal__v1__update_overlay_response__init(*response);
    const int status = update_locked(network, request, rpc_arena(call), *response, err);
    isolation__apply(host->networks, &(struct error)ERROR_INIT); /* The start of an isolated NIC fails on it. */
    unlock_overlay(host);
    if (request->topology != NULL) {
        networks__changed(host);
    }
    return status;
}

static const OverlayMember *find_encrypted_peer(const struct network *network, uint64_t id, struct error *err)
{
    const OverlayMember *peer = overlay__find_peer(network->driver_state, id);
    if (peer == NULL || !network->up || !network__bool(network, "overlay.encryption")) {
        error_set(err, STATUS_FAILED_PRECONDITION, "Overlay \"%s\" has no encrypted tunnel to that member yet",
                  network->name);
        return NULL;
    }
    return peer;
}

static int create_overlay_key(struct rpc_call *call, const Covey__Internal__V1__CreateOverlayKeyRequest *request,
                              Covey__Internal__V1__OverlayKey **response, struct error *err, void *ud)
{
    const struct network *network = lock_overlay(ud, request->network, err);
    if (network == NULL) {
        return (int)err->code;
    }
    const OverlayMember *peer = find_encrypted_peer(network, request->sender, err);
    int status = peer != NULL ? STATUS_OK : (int)err->code;
    if (peer != NULL) {
        *response = arena_alloc(rpc_arena(call), sizeof **response);
        covey__internal__v1__overlay_key__init(*response);
        status = overlay__create_key(network, peer, *response, rpc_arena(call), err);
    }
    unlock_overlay(ud);
    return status;
}

static int use_overlay_key(struct rpc_call *call, const Covey__Internal__V1__OverlayKey *request,
                           Covey__V1__Empty **response, struct error *err, void *ud)
{
    const struct network *network = lock_overlay(ud, request->network, err);
    if (network == NULL) {
        return (int)err->code;
    }
    const OverlayMember *peer = find_encrypted_peer(network, request->receiver, err);
    const int status = peer != NULL ? overlay__use_key(network, peer, request, err) : (int)err->code;
    unlock_overlay(ud);
    return status;
}

void overlay__bind(struct host *host)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Internal_OverlayAgent, UpdateOverlay, update_overlay),
        RPC_METHOD(Internal_OverlayAgent, CreateOverlayKey, create_overlay_key),
        RPC_METHOD(Internal_OverlayAgent, UseOverlayKey, use_overlay_key),
        RPC_METHOD(Internal_OverlayAgent, ProbeTunnel, overlay__probe_tunnel),
    };
    rpc_bind("covey.internal.v1.OverlayAgent", bindings, countof(bindings), host);
}
