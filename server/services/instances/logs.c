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

/* From a member of an older version, which gives its log files in pieces. */
static int send_pieces(struct rpc_call *call, uint64_t member, Covey__Internal__V1__LogRequest *log, struct error *err)
{
    struct arena arena;
    int64_t left = 0;
    int status = STATUS_OK;
    arena_init(&arena);
    do {
        ProtobufCMessage *answer = NULL;
        Covey__V1__ExportImageResponse part = COVEY__V1__EXPORT_IMAGE_RESPONSE__INIT;
        arena_clear(&arena);
        status = agent_call(the_daemon, member, "ReadLog", &log->base, &answer, &arena, 0, err);
        if (status != STATUS_OK) {
            break;
        }
        const Covey__Internal__V1__ReadLogResponse *in = (const Covey__Internal__V1__ReadLogResponse *)answer;
        if (log->offset == 0) { /* what is appended meanwhile is left out: the length is announced once */
            left = in->size;
            status = bytes_send_name(call, log->file, left, err);
        }
        part.data = in->data;
        part.data.len = (int64_t)in->data.len < left ? in->data.len : (size_t)left;
        if (status == STATUS_OK && part.data.len == 0 && left > 0) {
            status = error_set(err, STATUS_DATA_LOSS, "Log file is shorter than it was");
        }
        left -= (int64_t)part.data.len;
        log->offset += (int64_t)part.data.len;
        status = status == STATUS_OK ? rpc_send(call, &part.base, err) : status;
    } while (status == STATUS_OK && left > 0);
    arena_clear(&arena);
    return status;
}

/* Runs on the member that has the file. */
int get_instance_log(struct rpc_call *call, const Covey__V1__InstanceLogRequest *request,
                     Covey__V1__ExportImageResponse **response, struct error *err, void *ud)
{
    Covey__Internal__V1__LogRequest log = COVEY__INTERNAL__V1__LOG_REQUEST__INIT;
    uint64_t member = 0;
    int fd = -1;
    int64_t size = 0;
    log.spec = instance_located(call, &member);
    log.file = request->file;
    if (member != daemon_id(the_daemon)) {
        return send_pieces(call, member, &log, err);
    }
    if (host_log_open(the_daemon->host, log.spec, log.file, &fd, &size, err) != STATUS_OK) {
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
