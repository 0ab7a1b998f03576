/* See connections.h. The handler reads only memory. */
#include "connections.h"

#include "covey/v1/connection.rpc.h"
#include "proto/rpc/roles.h"
#include "server/core/base/leader_contact.h"
#include "server/core/base/phase.h"
#include <inttypes.h>
#include <stdcountof.h>

enum { VERSION_DIGITS = 16 };

/* Includes liveness, because a client can learn the client addresses only of members that are online. */
static char *members_version(struct arena *arena)
{
    struct buf text = {0};
    char digest[FINGERPRINT_SIZE];
    const struct view *view = view_get();
    buf_printf(&text, "%d", daemon_clustered(the_daemon));
    for (size_t i = 0; i < view->message->n_members; i++) {
        const Covey__Internal__V1__ViewMember *member = view->message->members[i];
        buf_printf(&text, "\n%" PRIu64 " %s %d %d", member->id, member->address, member->online,
                   member->state == MEMBER_PENDING);
    }
    view_unref(view);
    sha256_hex(text.data, text.len, digest);
    buf_free(&text);
    return arena_strndup(arena, digest, VERSION_DIGITS);
}

static bool has_sole_project(const struct caller *caller)
{
    return !rpc_views_server(caller) && caller->projects[0] != NULL && caller->projects[1] == NULL &&
           !str_eq(caller->projects[0], "default");
}

static int check_connection(struct rpc_call *call, const Covey__V1__Empty *request,
                            Covey__V1__ConnectionStatus **response, struct error *err, void *ud)
{
    const struct caller *caller = rpc_caller(call);
    Covey__V1__ConnectionStatus *out = arena_alloc(rpc_arena(call), sizeof *out);
    covey__v1__connection_status__init(out);
    *response = out;
    out->cannot_serve = daemon_phase() != DAEMON_READY || leader_contact_is_lost();
    if (caller->class == CALLER_NONE) {
        return STATUS_OK;
    }
    out->members_version = members_version(rpc_arena(call));
    if (has_sole_project(caller)) {
        out->sole_project = caller->projects[0];
    }
    return STATUS_OK;
}

void connections_bind(void)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Api_Connections, CheckConnection, check_connection, .brief = true),
    };
    rpc_bind("covey.v1.Connections", bindings, countof(bindings), NULL);
}
