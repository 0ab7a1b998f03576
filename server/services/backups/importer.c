/* See importer.h. */
#include "importer.h"

#include "server/cluster/members.h"
#include "server/core/base/cluster_calls.h"
#include "server/core/base/project.h"
#include "server/services/placement/candidates.h"

typedef Covey__Internal__V1__ChooseImporterRequest Request;
typedef Covey__Internal__V1__ChooseImporterResponse Response;

struct choice {
    const Request *request;
    struct arena *arena;
    struct placement_query query;
};

static int read_choice(struct sql *sql, void *ud, struct error *err)
{
    struct choice *in = ud;
    if (project_id(sql, in->request->project, &in->query.project, err) != STATUS_OK ||
        placement_load(sql, &in->query, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct placement_member *receiver = placement_member_of(&in->query, in->request->receiver);
    if (receiver != NULL && (!receiver->project_may || (receiver->state == MEMBER_EVACUATED && !in->request->volume))) {
        placement_decide(&in->query);
    }
    return STATUS_OK;
}

int choose_backup_importer(struct rpc_call *call, const Request *request, Response **response, struct error *err,
                           void *ud)
{
    struct choice in = {.request = request, .arena = rpc_arena(call), .query.architecture = ""};
    online_members(&in.query.online, in.arena);
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_choice, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    *response = arena_alloc(in.arena, sizeof **response);
    covey__internal__v1__choose_importer_response__init(*response);
    (*response)->member = in.query.member;
    return STATUS_OK;
}

uint64_t backup_find_importer(struct rpc_call *call, const char *project, bool is_volume)
{
    Request request = COVEY__INTERNAL__V1__CHOOSE_IMPORTER_REQUEST__INIT;
    ProtobufCMessage *response = NULL;
    if (!daemon_clustered(the_daemon) || rpc_call_forwarded(call) > 0) {
        return 0;
    }
    request.project = (char *)project_or_default(project);
    request.receiver = daemon_id(the_daemon);
    request.volume = is_volume;
    if (ask_cluster(call, "covey.internal.v1.Backups", "ChooseImporter", &request.base, &response, rpc_arena(call),
                    ERROR_IGNORED) != STATUS_OK) {
        return 0; /* the import reports what concerns it */
    }
    return ((const Response *)response)->member;
}
