/* `covey expose` during a rolling upgrade: the client applies the server's rules to the load balancer itself. */
#include "client/cli/commands/networks/expose.h"

#include "client/cli/core/call.h"
#include "client/cli/core/conflicts.h"
#include "client/cli/core/remote.h"
#include "server/model/networks/exposure_rules.h"

#include <stdlib.h>

#define BALANCERS "NetworkLoadBalancers/"

struct fallback {
    struct cli *cli;
    struct covey_client *client;
    struct arena arena;
    Covey__V1__ExposeInstancesRequest *request;
    struct exposure_network network;
};

/* The server refuses an instance that is not in the chosen network, so the first instance suffices for choosing. */
static int choose_network(struct fallback *in, struct error *err)
{
    json_t *instance = NULL, *device = NULL;
    const char *name = NULL;
    size_t count = 0;
    if (cli_call(in->cli, in->client, "Instances/GetInstance", json_pack("{s:s}", "name", in->request->instances[0]),
                 &instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_object_foreach(json_object_get(instance, "expanded_devices"), name, device)
    {
        const char *network = json_text(device, "network");
        if (str_eq(json_text(device, "type"), "nic") && *network != '\0' && !str_eq(network, in->network.name)) {
            in->network.name = arena_strdup(&in->arena, network);
            count++;
        }
    }
    json_decref(instance);
    return count == 1 ? STATUS_OK
                      : error_set(err, STATUS_INVALID_ARGUMENT, "%s",
                                  count == 0 ? "The instances need NICs in an overlay or an OVN network"
                                             : "The instances have several networks; choose one with --network");
}

static int read_network(struct fallback *in, struct error *err)
{
    json_t *network = NULL;
    in->network.name = in->request->network;
    if ((str_empty(in->network.name) && choose_network(in, err) != STATUS_OK) ||
        cli_call(in->cli, in->client, "Networks/GetNetwork", json_pack("{s:s}", "name", in->network.name), &network,
                 err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *owner = json_text(network, "project");
    in->network.project = arena_strdup(&in->arena, *owner != '\0' ? owner : "default");
    in->network.is_overlay = !str_eq(json_text(network, "type"), "ovn"); /* the server refuses any other network */
    json_decref(network);
    return STATUS_OK;
}

/* `etag` is NULL for a new load balancer. */
static int store_balancer(struct fallback *in, const json_t *stored, const char *etag, json_t **change,
                          struct error *err)
{
    Covey__V1__ExposureChange added = COVEY__V1__EXPOSURE_CHANGE__INIT;
    Covey__V1__NetworkLoadBalancer *balancer = (Covey__V1__NetworkLoadBalancer *)codec_from_json(
        &covey__v1__network_load_balancer__descriptor, stored, &in->arena, err);
    if (balancer == NULL || exposure_add(balancer, in->request, &in->network, &added, &in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *request = client_json(&balancer->base, err);
    if (request == NULL) {
        return (int)err->code;
    }
    json_object_del(request, "location");
    json_object_update_new(request, json_pack("{s:s, s:s*}", "network", in->network.name, "if_match", etag));
    if (cli_call(in->cli, in->client,
                 etag == NULL ? BALANCERS "CreateNetworkLoadBalancer" : BALANCERS "UpdateNetworkLoadBalancer", request,
                 NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    *change = client_json(&added.base, err);
    return *change != NULL ? STATUS_OK : (int)err->code;
}

static int change_balancer_once(struct fallback *in, json_t **change, struct error *err)
{
    const char *address = in->request->listen_address;
    json_t *stored = NULL;
    char *etag = NULL;
    int status = cli_call_etag(in->cli, in->client, BALANCERS "GetNetworkLoadBalancer",
                               json_pack("{s:s, s:s}", "network", in->network.name, "listen_address", address), &stored,
                               &etag, err);
    if (status == STATUS_NOT_FOUND) {
        *err = (struct error)ERROR_INIT;
        stored = json_pack("{s:s}", "listen_address", address);
        status = store_balancer(in, stored, NULL, change, err);
    } else if (status == STATUS_OK) {
        status = store_balancer(in, stored, etag != NULL ? etag : "", change, err);
    }
    json_decref(stored);
    free(etag);
    return status;
}

static int change_balancer(struct fallback *in, json_t **change, struct error *err)
{
    struct conflicts conflicts = {.may_create = true};
    int status = STATUS_OK;
    do {
        status = change_balancer_once(in, change, err);
    } while (conflicts_retry(&conflicts, status, err));
    return status;
}

int expose__on_older_server(struct cli *cli, struct covey_client *client, const json_t *request, json_t **change,
                            struct error *err)
{
    struct fallback in = {.cli = cli, .client = client};
    arena_init(&in.arena);
    in.request = (Covey__V1__ExposeInstancesRequest *)codec_from_json(&covey__v1__expose_instances_request__descriptor,
                                                                      request, &in.arena, err);
    const bool done = in.request != NULL && exposure_check_request(in.request, err) == STATUS_OK &&
                      read_network(&in, err) == STATUS_OK && change_balancer(&in, change, err) == STATUS_OK;
    arena_clear(&in.arena);
    return done ? STATUS_OK : (int)err->code;
}
