/* Log files of an instance, which are on the member that it is on: lists and removals are asked of that member by the leader, a file is sent by that
 * member itself. */
#include "handlers.h"
#include "proto/core/url.h"
#include "server/services/instances/access/holder.h"
#include "server/agent/instance/logs.h"
#include "server/core/base/project.h"
#include "instance.h"
#include "server/cluster/members.h"

#include "server/core/base/bytes.h"
#include <unistd.h>

static int find(struct rpc_call *call, const char *project, const char *name, struct instance **instance, Covey__Internal__V1__LogRequest *log, struct error *err)
{
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    project = project_or_default(project);
    int status = instance_find(project, name, rpc_arena(call), instance, &spec, err);
    status = status == STATUS_OK ? instance_reachable(*instance, err) : status;
    log->spec = spec;
    return status;
}

int list_instance_logs(struct rpc_call *call, const Covey__V1__ListInstanceLogsRequest *request,
                       Covey__V1__ListInstanceLogsResponse **response, struct error *err, void *ud)
{
    Covey__Internal__V1__LogRequest log = COVEY__INTERNAL__V1__LOG_REQUEST__INIT;
    struct arena *arena = rpc_arena(call);
    struct instance *instance = NULL;
    ProtobufCMessage *answer = NULL;
    int status = find(call, request->project, request->name, &instance, &log, err);
    status = status == STATUS_OK ? agent_call(the_daemon, instance->member, "ListLogs", &log.base, &answer, arena, 0, err) : status;
    if (status != STATUS_OK) {
        return status;
    }
    const Covey__Internal__V1__ListLogsResponse *list = (const Covey__Internal__V1__ListLogsResponse *)answer;
    Covey__V1__ListInstanceLogsResponse *out = arena_alloc(arena, sizeof *out);
    covey__v1__list_instance_logs_response__init(out);
    out->urls = arena_alloc(arena, (list->n_names + 1) * sizeof *out->urls);
    for (size_t i = 0; i < list->n_names; i++) {
        out->urls[out->n_urls++] = url_format(arena, "/1.0/instances/%s/logs/%s", instance->name, list->names[i]);
    }
    *response = out;
    return STATUS_OK;
}

/* Runs on the member that has the file. */
int get_instance_log(struct rpc_call *call, const Covey__V1__InstanceLogRequest *request,
                     Covey__V1__ExportImageResponse **response, struct error *err, void *ud)
{
    Covey__Internal__V1__LogRequest log = COVEY__INTERNAL__V1__LOG_REQUEST__INIT;
    int fd = -1;
    int64_t size = 0;
    log.file = request->file;
    if (instance_held_here(call, &log.spec, err) != STATUS_OK || host_log_open(the_daemon->host, log.spec, log.file, &fd, &size, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = bytes_send_name(call, log.file, size, err);
    if (status == STATUS_OK) { /* what is appended meanwhile is left out */
        status = bytes_send(call, fd, size, 0, err);
    }
    close(fd);
    return status;
}

int delete_instance_log(struct rpc_call *call, const Covey__V1__InstanceLogRequest *request,
                        Covey__V1__Empty **response, struct error *err, void *ud)
{
    Covey__Internal__V1__LogRequest log = COVEY__INTERNAL__V1__LOG_REQUEST__INIT;
    struct instance *instance = NULL;
    ProtobufCMessage *answer = NULL;
    int status = find(call, request->project, request->name, &instance, &log, err);
    log.file = request->file;
    status = status == STATUS_OK ? agent_call(the_daemon, instance->member, "DeleteLog", &log.base, &answer, rpc_arena(call), 0, err) : status;
    if (status == STATUS_OK) {
        instance_event("instance-log-deleted", instance, rpc_caller(call), NULL);
    }
    return status;
}
