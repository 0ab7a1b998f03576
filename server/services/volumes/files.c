/* See files.h. The calls run on the volume's member (ROUTE_HOLDER), each as a visit (agent/storage/volume_visits.h). */
#include "files.h"

#include "admission.h"
#include "content_change.h"
#include "covey/internal/v1/volume_visit.call.h"
#include "covey/internal/v1/volume_visit.rpc.h"
#include "covey/v1/volume_file.rpc.h"
#include "server/agent/storage/volume_visits.h"
#include "server/agent/system/limits.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/cluster/offline.h"
#include "server/core/base/cluster_calls.h"
#include "server/core/base/project.h"
#include "server/core/base/restrictions.h"
#include "server/core/base/shared_objects.h"
#include "server/services/pools/rules.h"
#include "server/services/transfer/file_calls.h"
#include <stdcountof.h>

#define VISITS_SERVICE "covey.internal.v1.VolumeVisits"

/* ---- on the leader ---- */

struct volume_lookup {
    struct arena *arena;
    struct volume_filter filter;
    int64_t row;
    struct volume *volume;
    Covey__Internal__V1__VolumeSpec *spec;
};

/* A project that may not attach the default project's volumes may not reach their files either. */
static int check_shared_volume(struct sql *sql, const struct volume_lookup *in, struct error *err)
{
    int64_t project = 0;
    struct restrictions restrictions = {0};
    if (project_id(sql, in->filter.project, &project, err) != STATUS_OK ||
        (project != in->volume->project_id &&
         restrictions_load(sql, project, &restrictions, in->arena, err) != STATUS_OK)) {
        return (int)err->code;
    }
    const bool blocked =
        restrictions.on && str_eq(restriction_value(&restrictions, "restricted.devices.disk"), "block");
    return blocked
               ? error_because(err, CAUSE_RESTRICTED, STATUS_PERMISSION_DENIED,
                               "Project \"%s\" has restricted.devices.disk=block, which forbids access to the files of "
                               "the default project's volumes",
                               in->filter.project)
               : STATUS_OK;
}

static int read_accessible(struct sql *sql, void *ud, struct error *err)
{
    struct volume_lookup *in = ud;
    bool serves = false;
    if (volume_find(sql, &in->filter, in->arena, &in->volume, err) != STATUS_OK ||
        check_shared_volume(sql, in, err) != STATUS_OK ||
        volume_serves(sql, in->volume->id, &serves, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in->volume->block) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Storage volume \"%s\" has no files, because its content type is \"%s\"", in->volume->name,
                         volume_content(in->volume));
    }
    if (serves) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Storage volume \"%s\" holds the server's images or backups",
                         in->volume->name);
    }
    return volume_spec(sql, in->volume, in->arena, &in->spec, err);
}

static struct job *try_visit(const struct volume *volume)
{
    struct job_claim claim = {.kind = JOB_VOLUME_VISIT, .id = volume->id, .member = volume->member};
    struct job *job = NULL;
    /* NULL reports the failure. */
    job_begin(&(struct job_request){.claims = &claim, .count = 1, .wait = JOB_WAIT_NONE}, &job, ERROR_IGNORED);
    return job;
}

/* Another job may end between the first read and the claim, so the row is read again. */
static int locate_volume(struct rpc_call *call, const Covey__Internal__V1__LocateVolumeRequest *request,
                         Covey__Internal__V1__LocateVolumeResponse **response, struct error *err, void *ud)
{
    struct volume_lookup in = {.arena = rpc_arena(call),
                               .filter = {.pool = request->pool, .project = request->project, .name = request->name}};
    if (!str_eq(request->type, "custom")) {
        return error_invalid(err, "type",
                             "Invalid storage volume type \"%.64s\": only the files of custom volumes are accessible",
                             request->type);
    }
    if (target_resolve(the_daemon, request->target, &in.filter.member, err) != STATUS_OK ||
        daemon_read(the_daemon, DB_LINEARIZABLE, read_accessible, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int64_t row = in.volume->id;
    AUTO(job_end) struct job *job = try_visit(in.volume);
    if (job != NULL && daemon_read(the_daemon, DB_LINEARIZABLE, read_accessible, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (job == NULL || in.volume->id != row) {
        return error_set(err, STATUS_UNAVAILABLE,
                         "Storage volume \"%s\" is being moved or changed: try again afterwards", in.volume->name);
    }
    if (!member_online(the_daemon, in.volume->member)) {
        return member_refuse_offline(
            err, in.volume->member,
            arena_printf(in.arena, "The cluster member that has storage volume \"%s\" is offline", in.volume->name));
    }
    Covey__Internal__V1__LocateVolumeResponse *out = arena_alloc(in.arena, sizeof *out);
    covey__internal__v1__locate_volume_response__init(out);
    out->member = in.volume->member;
    out->spec = in.spec;
    out->row = row;
    out->is_shared = !str_eq(in.volume->project, project_or_default(request->project));
    *response = out;
    return STATUS_OK;
}

static int read_by_row(struct sql *sql, void *ud, struct error *err)
{
    struct volume_lookup *in = ud;
    return volume_load(sql, in->row, in->arena, &in->volume, err);
}

static int emit_volume_event(struct rpc_call *call, const Covey__Internal__V1__EmitVolumeEventRequest *request,
                             Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct volume_lookup in = {.arena = rpc_arena(call), .row = request->row};
    if (daemon_read(the_daemon, DB_LOCAL, read_by_row, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    volume_lifecycle(rpc_caller(call), request->action, in.volume, NULL, request->context);
    return STATUS_OK;
}

/* The caller's record may be older than its job. An offline member's volume cannot be read anyway. */
int volume_files_end_visits(const struct volume *volume, struct error *err)
{
    if (volume->block) {
        return STATUS_OK;
    }
    struct arena arena;
    struct error why = ERROR_INIT;
    struct volume_lookup in = {.arena = &arena, .row = volume->id};
    arena_init(&arena);
    int status = daemon_read(the_daemon, DB_LOCAL, read_by_row, &in, NULL, &why);
    if (status == STATUS_OK && member_online(the_daemon, in.volume->member)) {
        Covey__Internal__V1__VolumeSpec spec = COVEY__INTERNAL__V1__VOLUME_SPEC__INIT;
        spec.id = (char *)in.volume->volume;
        const struct agent_route route = to_agent(in.volume->member, &arena, HOST_BUSY_WAIT_MS + ASK_MS);
        status = volume_visit_agent_end_visits(route, &spec, NULL, &why);
    }
    arena_clear(&arena);
    if (status == STATUS_OK || status == STATUS_NOT_FOUND) {
        return STATUS_OK;
    }
    *err = why;
    return error_prefix(err, "Storage volume \"%s\"", volume->name);
}

/* ---- routing ---- */

struct volume_location {
    Covey__Internal__V1__LocateVolumeRequest question;
    const Covey__Internal__V1__LocateVolumeResponse *answer;
};

static int request_location(struct rpc_call *call, struct volume_location *location, struct error *err)
{
    ProtobufCMessage *response = NULL;
    const int status =
        ask_cluster(call, VISITS_SERVICE, "LocateVolume", &location->question.base, &response, rpc_arena(call), err);
    location->answer = (const Covey__Internal__V1__LocateVolumeResponse *)response;
    return status;
}

static int find_holder(struct rpc_call *call, const ProtobufCMessage *request, uint64_t *member, struct error *err)
{
    struct arena *arena = rpc_arena(call);
    struct volume_location *location = arena_alloc(arena, sizeof *location);
    covey__internal__v1__locate_volume_request__init(&location->question);
    location->question.project = arena_strdup(arena, project_or_default(codec_get_string(request, "project")));
    location->question.pool = arena_strdup(arena, codec_get_string(request, "pool"));
    location->question.type = arena_strdup(arena, codec_get_string(request, "type"));
    location->question.name = arena_strdup(arena, codec_get_string(request, "name"));
    location->question.target = arena_strdup(arena, codec_get_string(request, "target"));
    if (request_location(call, location, err) != STATUS_OK) {
        return (int)err->code;
    }
    rpc_call_set_object(call, location);
    *member = location->answer->member;
    return STATUS_OK;
}

/* ---- on the volume's member ---- */

static void emit_file_event(const struct file_call *in, const char *verb, const char *context)
{
    const struct volume_location *location = rpc_call_object(in->call);
    Covey__Internal__V1__EmitVolumeEventRequest event = COVEY__INTERNAL__V1__EMIT_VOLUME_EVENT_REQUEST__INIT;
    struct error err = ERROR_INIT;
    event.project = location->question.project;
    event.row = location->answer->row;
    event.action = arena_printf(rpc_arena(in->call), "storage-volume-file-%s", verb);
    event.context = (char *)context;
    if (cluster_notify(in->call, VISITS_SERVICE, "EmitVolumeEvent", &event.base, &err) != STATUS_OK) {
        log_warn("volume.event", "action=%s volume=%s error=\"%s\"", event.action, location->question.name, err.text);
    }
}

static int record_change(const struct file_call *in, struct error *err)
{
    const struct volume_location *location = rpc_call_object(in->call);
    Covey__Internal__V1__RecordChangeRequest change = COVEY__INTERNAL__V1__RECORD_CHANGE_REQUEST__INIT;
    Covey__Internal__V1__ChangedVolume volume = COVEY__INTERNAL__V1__CHANGED_VOLUME__INIT, *volumes = &volume;
    volume.row = location->answer->row;
    volume.id = location->answer->spec->id;
    change.volumes = &volumes;
    change.n_volumes = 1;
    return content_change_report(&change, err);
}

int volume_files_confirm(struct rpc_call *call, const char *project, const char *name, const VolumeSpec *expected,
                         const Covey__Internal__V1__LocateVolumeResponse **out, struct error *err)
{
    struct volume_location location = {.question = COVEY__INTERNAL__V1__LOCATE_VOLUME_REQUEST__INIT};
    char member[256] = "";
    if (daemon_clustered(the_daemon) && !pool_driver_remote(expected->pool->driver)) {
        daemon_name(the_daemon, member, sizeof member);
    }
    location.question.project = (char *)project;
    location.question.pool = expected->pool->name;
    location.question.type = "custom";
    location.question.name = (char *)name;
    location.question.target = member;
    if (request_location(call, &location, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (location.answer->member != daemon_id(the_daemon)) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Another cluster member has the volume at the moment");
    }
    if (!str_eq(location.answer->spec->id, expected->id)) {
        return error_set(err, STATUS_UNAVAILABLE, "The volume was changed meanwhile");
    }
    *out = location.answer;
    return STATUS_OK;
}

/* The caller ends out->files.volume, after a failure too. */
static int begin_visit(struct rpc_call *call, struct file_call *out, struct error *err)
{
    const struct volume_location *routed = rpc_call_object(call);
    covey_assert(routed != NULL);
    struct volume_location now = *routed;
    *out = (struct file_call){.call = call, .record_change = record_change, .emit = emit_file_event};
    if (volume_visit_begin(the_daemon->host, routed->answer->spec->id, &out->files.volume, err) != STATUS_OK ||
        request_location(call, &now, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (now.answer->member != daemon_id(the_daemon) || !str_eq(now.answer->spec->id, routed->answer->spec->id)) {
        return error_set(err, STATUS_UNAVAILABLE, "Storage volume \"%s\" was moved or changed meanwhile: try again",
                         now.question.name);
    }
    if (now.answer->is_shared && rpc_call_method(call)->write && !shared_objects_are_writable(rpc_caller(call))) {
        return shared_objects_refuse(&shared_volumes, now.question.project, err);
    }
    return volume_visit_open(out->files.volume, now.answer->spec, err);
}

static int get_volume_file(struct rpc_call *call, const Covey__V1__VolumeFileRequest *request,
                           Covey__V1__ExportImageResponse **response, struct error *err, void *ud)
{
    struct file_call in;
    int status = begin_visit(call, &in, err);
    if (status == STATUS_OK) {
        status = file_call_read(&in, request->path, request->attributes_only, err);
    }
    volume_visit_end(in.files.volume);
    return status;
}

static int write_volume_file(struct rpc_call *call, const Covey__V1__WriteVolumeFileRequest *streamed,
                             Covey__V1__Empty **response, struct error *err, void *ud)
{
    ProtobufCMessage *first = NULL;
    struct file_call in;
    if (rpc_recv(call, &first, rpc_arena(call), err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = begin_visit(call, &in, err);
    if (status == STATUS_OK) {
        status = file_call_write(&in, first, ((const Covey__V1__WriteVolumeFileRequest *)first)->file, err);
    }
    volume_visit_end(in.files.volume);
    return status;
}

static int delete_volume_file(struct rpc_call *call, const Covey__V1__VolumeFileRequest *request,
                              Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct file_call in;
    int status = begin_visit(call, &in, err);
    if (status == STATUS_OK) {
        status = file_call_delete(&in, request->path, err);
    }
    volume_visit_end(in.files.volume);
    return status;
}

static int serve_volume_files(struct rpc_call *call, const Covey__V1__VolumeSftpRequest *request,
                              Covey__V1__InstanceSftpResponse **response, struct error *err, void *ud)
{
    ProtobufCMessage *first = NULL;
    struct file_call in;
    if (rpc_recv(call, &first, rpc_arena(call), err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = begin_visit(call, &in, err);
    if (status == STATUS_OK) {
        status = file_call_serve(&in, err);
    }
    volume_visit_end(in.files.volume);
    return status;
}

void volume_files_bind(void)
{
    static const struct rpc_binding for_clients[] = {
        RPC_METHOD(Api_StorageVolumeFiles, GetVolumeFile, get_volume_file),
        RPC_METHOD(Api_StorageVolumeFiles, WriteVolumeFile, write_volume_file),
        RPC_METHOD(Api_StorageVolumeFiles, DeleteVolumeFile, delete_volume_file),
        RPC_METHOD(Api_StorageVolumeFiles, ServeVolumeFiles, serve_volume_files),
    };
    static const struct rpc_binding for_members[] = {
        RPC_METHOD(Internal_VolumeVisits, LocateVolume, locate_volume),
        RPC_METHOD(Internal_VolumeVisits, EmitVolumeEvent, emit_volume_event),
        RPC_METHOD(Internal_VolumeVisits, RecordChange, content_change_serve),
    };
    holder_register("covey.v1.StorageVolumeFiles", find_holder);
    rpc_bind("covey.v1.StorageVolumeFiles", for_clients, countof(for_clients), NULL);
    rpc_bind(VISITS_SERVICE, for_members, countof(for_members), NULL);
}
