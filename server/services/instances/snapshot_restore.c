/* Going back to a snapshot: root and configuration become what they were. A running instance is stopped for it and
 * started again. Every step may be repeated: the snapshot stays. */
#include "admission.h"
#include "destination.h"
#include "nics.h"
#include "snapshots.h"

#include "server/core/base/project.h"
#include "server/cluster/members.h"
#include "server/model/device_rules.h"
#include "server/services/volumes/volumes.h"
#include <inttypes.h>
#include <string.h>

enum { ARG_INSTANCE, ARG_SNAPSHOT, ARG_RAN, ARG_COUNT };

struct restored { /* what the instance becomes */
    struct spec own, expanded;
    int64_t profiles[INSTANCE_PROFILES_MAX];
    size_t profile_count;
};

/* Those that it had; when one of them has gone or has another name since, it keeps those that it has. */
static int choose_profiles(struct sql *sql, const struct instance *now, const Covey__V1__InstanceSnapshot *was,
                           struct restored *out, struct error *err)
{
    struct error gone = ERROR_INIT;
    out->profile_count = was->n_profiles;
    int status = profiles_resolve(sql, now->project_id, was->profiles, was->n_profiles, out->profiles, &gone);
    if (status == STATUS_INVALID_ARGUMENT) {
        for (out->profile_count = 0; out->profile_count < now->profile_count; out->profile_count++) {
            out->profiles[out->profile_count] = now->profile_ids[out->profile_count];
        }
        return STATUS_OK;
    }
    if (status != STATUS_OK) {
        *err = gone;
    }
    return status;
}

/* Its identity stays; who owns the files is what it was when the snapshot was taken. What it was allowed then it must
 * be allowed now. Runs pass `admin`: the request was admitted for its caller, and the snapshot does not change. */
static int compose(struct sql *sql, const struct instance *now, const Covey__V1__InstanceSnapshot *was, bool admin,
                   struct arena *arena, struct restored *out, struct error *err)
{
    static const char owners[] = "volatile.last_state.idmap";
    struct settings *config = &out->own.config;
    *out = (struct restored){0};
    if (choose_profiles(sql, now, was, out, err) != STATUS_OK) {
        return err->code;
    }
    settings_from_map(config, was->config, was->n_config, arena);
    devices_from_map(&out->own.devices, was->devices, was->n_devices, arena);
    const char *former = settings_get(config, owners);
    settings_set(config, "volatile.last_state.power", "STOPPED", arena);
    /* The snapshots of a copy have the MAC addresses of the original. */
    if (instance_keep_own_macs(sql, now->id, &now->own.config, config, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct instance then = *now;
    then.own = out->own;
    then.profile_ids = out->profiles;
    then.profile_count = out->profile_count;
    const struct device_settings *root = root_device(&now->expanded.devices); /* it may have moved since */
    const char *pool = root != NULL ? settings_get(&root->options, "pool") : NULL;
    if (destination_keep_pool(sql, now, pool, &then, arena, err) != STATUS_OK) {
        return err->code;
    }
    const struct admission admission = {.change = "snapshot restore",
                                        .now = now,
                                        .next = &then,
                                        .admin = admin,
                                        .drops_volatile = true,
                                        .inherited = &then.expanded};
    if (admission_check(sql, &admission, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    out->own = then.own;
    out->expanded = then.expanded;
    settings_set(config, owners, former, arena);
    return STATUS_OK;
}

struct restoring {
    struct op *op;
    int64_t instance_id, snapshot_id;
    bool ran; /* when the request came: a later run may find it stopped */
    struct instance *instance;
    Covey__Internal__V1__InstanceSpec *spec;
    struct snapshot *snapshot;
    struct restored next; /* as admitted before the root is put back */
};

static int read_restoring(struct sql *sql, void *ud, struct error *err)
{
    struct restoring *in = ud;
    struct arena *arena = op_arena(in->op);
    struct snapshot_filter filter = {.id = in->snapshot_id, .instance = in->instance_id, .operation = ""};
    size_t count = 0;
    if (instance_load_id(sql, in->instance_id, arena, &in->instance, err) != STATUS_OK ||
        instance_agent_spec(sql, in->instance, arena, &in->spec, err) != STATUS_OK ||
        snapshots_load(sql, &filter, arena, &in->snapshot, &count, err) != STATUS_OK) {
        return err->code;
    }
    return count > 0 ? STATUS_OK : error_set(err, STATUS_NOT_FOUND, "Snapshot not found");
}

static int read_allowed(struct sql *sql, void *ud, struct error *err)
{
    struct restoring *in = ud;
    int status = read_restoring(sql, in, err);
    return status == STATUS_OK ? compose(sql, in->instance, in->snapshot->was, true, op_arena(in->op), &in->next, err)
                               : status;
}

static int write_restored(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct restoring *in = ud;
    struct arena *arena = op_arena(in->op);
    const Covey__V1__InstanceSnapshot *was = in->snapshot->was;
    struct instance *now = NULL;
    struct restored next;
    if (instance_load_id(sql, in->instance_id, arena, &now, err) != STATUS_OK ||
        compose(sql, now, was, true, arena, &next, err) != STATUS_OK ||
        instance_fill_volatile(sql, &next.own, &next.expanded.devices, arena, err) != STATUS_OK ||
        spec_store(sql, "instance", now->id, &next.own, arena, err) != STATUS_OK ||
        instance_store_profiles(sql, now, next.profiles, next.profile_count, err) != STATUS_OK ||
        volume_settings_restore(sql, now->id, in->snapshot_id, err) != STATUS_OK) {
        return err->code;
    }
    return sql_exec(sql, err, "UPDATE instances SET ephemeral = ?2, architecture = ?3 WHERE id = ?1", "iii", now->id,
                    (int64_t)was->ephemeral, (int64_t)architecture_id(was->architecture));
}

static int stop(struct restoring *in, struct error *err)
{
    const bool runs = code_alive(instance_live_status(in->instance, in->spec, op_arena(in->op)));
    if (instance_note_ran(in->op, in->instance, runs, &in->ran, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!runs) {
        return STATUS_OK;
    }
    int status = instance_shut_down(in->instance->member, in->spec, instance_shutdown_s(&in->instance->expanded.config),
                                    true, err);
    if (status == STATUS_OK) {
        instance_status_note(the_daemon, in->instance->member, in->instance->project, in->instance->name, CODE_STOPPED);
    }
    return status;
}

/* The size that was admitted, which a changed profile or an imported snapshot may not agree with; 0 = no limit. */
static int64_t root_size(const struct spec *expanded)
{
    int64_t bytes = 0;
    const struct device_settings *root = root_device(&expanded->devices);
    const char *size = root != NULL ? settings_get(&root->options, "size") : NULL;
    return size != NULL && size_parse(size, &bytes) == 0 ? bytes : 0;
}

static int put_back(struct restoring *in, struct error *err)
{
    struct arena *arena = op_arena(in->op);
    ProtobufCMessage *answer = NULL;
    Covey__Internal__V1__RestoreVolumeRequest request = COVEY__INTERNAL__V1__RESTORE_VOLUME_REQUEST__INIT;
    request.volume = root_volume(in->spec, arena);
    request.volume->size = root_size(&in->next.expanded);
    request.snapshot = snapshot_volume(in->snapshot->volume, in->spec, arena);
    int status = agent_call_leading(the_daemon, in->instance->member, "RestoreVolume", &request.base, &answer, arena,
                                    INSTANCE_CREATE_MS, err);
    crash_point("restore:done");
    return status == STATUS_OK ? op_write(in->op, "restored", write_restored, in, NULL, err) : status;
}

/* With the instance held. Whatever comes of it, one that ran runs again. */
static int restore(struct restoring *in, struct error *err)
{
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_allowed, in, NULL, err) != STATUS_OK ||
        stop(in, err) != STATUS_OK) {
        return err->code;
    }
    int status = put_back(in, err);
    if (!in->ran || status == STATUS_UNKNOWN || (status != STATUS_OK && err->not_leader)) {
        return status; /* in the latter cases the next run goes on */
    }
    struct error started = ERROR_INIT;
    int start = daemon_read(the_daemon, DB_LINEARIZABLE, read_restoring, in, NULL, &started);
    if (start == STATUS_OK) {
        in->spec->operation = (char *)op_uuid(in->op);
        start = instance_start(in->op, in->instance, in->spec, op_arena(in->op), &started);
    }
    if (status == STATUS_OK && start != STATUS_OK) {
        *err = started;
        return start;
    }
    return status;
}

static int restore_run(struct op *op, struct error *err)
{
    const Covey__V1__StringList *args =
        (const Covey__V1__StringList *)op_request(op, &covey__v1__string_list__descriptor, err);
    struct restoring in = {.op = op};
    if (args == NULL) {
        return err->code;
    }
    if (args->n_values != ARG_COUNT || parse_i64(args->values[ARG_INSTANCE], 1, INT64_MAX, &in.instance_id) != 0 ||
        parse_i64(args->values[ARG_SNAPSHOT], 1, INT64_MAX, &in.snapshot_id) != 0) {
        return error_set(err, STATUS_INTERNAL, "stored request of a restoration is not valid");
    }
    in.ran = strcmp(args->values[ARG_RAN], "1") == 0;
    if (instance_enter(in.instance_id, "restore", false, err) != STATUS_OK) {
        return err->code;
    }
    int status = restore(&in, err);
    instance_leave(in.instance_id);
    if (status == STATUS_OK) {
        struct buf context = {0};
        buf_puts(&context, "{\"snapshot\":");
        buf_json_string(&context, in.snapshot->name);
        buf_puts(&context, "}");
        instance_event("instance-restored", in.instance, op_requestor(op), context.data);
        buf_free(&context);
    }
    return status;
}

static const struct op_kind restore_kind = {
    .type = KIND_SNAPSHOT_RESTORE, .description = "Restoring snapshot", .class = OP_TASK, .run = restore_run};

/* ---- the request ---- */

struct lookup {
    struct arena *arena;
    const char *project, *instance, *snapshot;
    bool admin;
    struct instance *found;
    Covey__Internal__V1__InstanceSpec *spec;
    struct snapshot *found_snapshot;
};

static int look(struct sql *sql, void *ud, struct error *err)
{
    struct lookup *in = ud;
    struct restored next;
    if (instance_load(sql, in->project, in->instance, in->arena, &in->found, err) != STATUS_OK ||
        instance_agent_spec(sql, in->found, in->arena, &in->spec, err) != STATUS_OK ||
        snapshot_load(sql, in->found->id, in->snapshot, in->arena, &in->found_snapshot, err) != STATUS_OK) {
        return err->code;
    }
    return compose(sql, in->found, in->found_snapshot->was, in->admin, in->arena, &next, err);
}

int instance_restore(struct rpc_call *call, const Covey__V1__UpdateInstanceRequest *request, Covey__V1__Operation **out,
                     struct error *err)
{
    const char *slash = strrchr(request->restore, '/'); /* "c1/snap0" or "snap0" */
    struct lookup in = {
        .arena = rpc_arena(call), .project = project_or_default(request->project), .instance = request->name};
    in.admin = !rpc_caller(call)->restricted;
    in.snapshot = slash != NULL ? slash + 1 : request->restore;
    if (request->stateful) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Snapshot \"%s\" does not hold the state of programs",
                         in.snapshot);
    }
    int checks = daemon_read(the_daemon, DB_LINEARIZABLE, look, &in, NULL, err);
    checks = checks == STATUS_OK ? instance_reachable(in.found, err) : checks;
    char *values[ARG_COUNT] = {"", "", "0"};
    if (checks == STATUS_OK) {
        values[ARG_INSTANCE] = arena_printf(in.arena, "%" PRId64, in.found->id);
        values[ARG_SNAPSHOT] = arena_printf(in.arena, "%" PRId64, in.found_snapshot->id);
        values[ARG_RAN] = code_alive(instance_live_status(in.found, in.spec, in.arena)) ? "1" : "0";
    }
    Covey__V1__StringList args = COVEY__V1__STRING_LIST__INIT;
    args.values = values;
    args.n_values = ARG_COUNT;
    struct op_spec op = {.kind = &restore_kind,
                         .project = in.project,
                         .member = in.found != NULL ? in.found->member : 0,
                         .resources_json = instance_resources(in.arena, in.project, request->name),
                         .request = &args.base};
    return instance_op(call, &op, checks, out, err);
}

void snapshot_restore_register(void)
{
    op_register(&restore_kind);
}
