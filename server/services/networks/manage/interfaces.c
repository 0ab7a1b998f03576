/* Lists this host's interfaces as unmanaged networks, as far as a project may see them. */
#include "proto/rpc/roles.h"
#include "server/services/networks/networks.h"

#include "covey/v1/project.pb-c.h"
#include "server/agent/network/networks.h"
#include "server/core/base/cluster_calls.h"
#include "server/core/base/restrictions.h"
#include <string.h>

/* NOT_FOUND for an unknown project. */
static int project_config(struct rpc_call *call, const char *project, struct settings *out, struct error *err)
{
    Covey__V1__GetProjectRequest request = COVEY__V1__GET_PROJECT_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    request.name = (char *)project;
    if (ask_cluster(call, "covey.v1.Projects", "GetProject", &request.base, &answer, rpc_arena(call), err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    const Covey__V1__Project *found = (const Covey__V1__Project *)answer;
    settings_from_map(out, found->config, found->n_config, rpc_arena(call));
    return STATUS_OK;
}

int network_interfaces(struct rpc_call *call, const char *project, struct host_interface **out, size_t *count,
                       struct error *err)
{
    struct settings config = {0};
    struct restrictions rules;
    *count = 0;
    if (!rpc_views_server(rpc_caller(call))) { /* Restricted clients do not see the host's interfaces. */
        return STATUS_OK;
    }
    if (strcmp(project, "default") != 0 && project_config(call, project, &config, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (key_bool(&project_keys, "features.networks", settings_get(&config, "features.networks"))) {
        return STATUS_OK;
    }
    size_t all = 0;
    int status = host_interfaces(rpc_arena(call), out, &all, err);
    restrictions_from(&rules, &config, rpc_arena(call));
    for (size_t i = 0; i < all && status == STATUS_OK; i++) {
        if (restriction_network(&rules, (*out)[i].name, false)) {
            (*out)[(*count)++] = (*out)[i];
        }
    }
    return status;
}
