/* Restores an instance's root, configuration and custom volumes from a snapshot. A running instance
 * is stopped and started again. Every step can be repeated, because the snapshot does not change. */
#include "snapshot_restore.h"

#include "attached_volumes.h"
#include "proto/rpc/refusal.h"
#include "server/core/base/data_guard.h"
#include "server/services/instances/admission/admission.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/instances/machines/mobility.h"
#include "server/services/instances/machines/saved_state.h"
#include "server/services/instances/machines/state_files.h"
#include "server/services/instances/move/destination.h"
#include "server/services/instances/policy/protection_keys.h"
#include "server/services/instances/read/pending_items.h"
#include "server/services/instances/read/snapshots.h"
#include "server/services/instances/run/due_start.h"
#include "server/services/instances/run/lifecycle.h"
#include "server/services/instances/run/power.h"

#include "server/cluster/members.h"
#include "server/core/base/etag.h"
#include "server/core/base/project.h"
#include "server/core/operations/warn.h"
#include "server/model/device_rules.h"
#include "server/model/machines/machine_hardware.h"
#include "server/services/instances/policy/start_protection.h"
#include "server/services/volumes/admission.h"
#include "server/services/volumes/content_change.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/snapshots.h"
#include "server/services/volumes/volumes.h"
#include <inttypes.h>
#include <stdcountof.h>
#include <string.h>

/* Empty arguments at the end are left out. */
enum { ARG_INSTANCE, ARG_SNAPSHOT, ARG_RAN, ARG_VOLUMES, ARG_DISK_ONLY, ARG_COUNT };
#define RUNS_FROM_STATE "state" /* as ARG_RAN, instead of 0 or 1 */
/* As ARG_VOLUMES. */
static const char *const STORED_MODES[] = {[VOLUMES_DEFAULT] = "own", [VOLUMES_ALL] = "volumes", [VOLUMES_ROOT] = ""};
#define NO_VOLUMES "none" /* instead, for the default mode if the request has found no volume to roll back */
#define OWNERS_KEY "volatile.last_state.idmap"

struct restored { /* the instance after the restore */
    struct spec own, expanded;
    int64_t profiles[INSTANCE_PROFILES_MAX];
    size_t profile_count;
    const char *kept; /* see protection_keys_keep() */
};

/* Chooses the record's profiles. If one from a backup is missing, the instance keeps its current ones. */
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

/* The disk that attaches the same custom volume as `disk`, preferably the one of the same name, or NULL. */
static const struct device_settings *find_same_volume(const struct device_set *devices,
                                                      const struct device_settings *disk)
{
    const char *pool = settings_get(&disk->options, "pool"), *source = settings_get(&disk->options, "source");
    const struct device_settings *found = NULL;
    for (size_t i = 0; i < devices->count && !str_empty(pool) && !str_empty(source); i++) {
        const struct device_settings *one = &devices->items[i];
        if (str_eq(settings_get(&one->options, "pool"), pool) &&
            str_eq(settings_get(&one->options, "source"), source) && (found == NULL || str_eq(one->name, disk->name))) {
            found = one;
        }
    }
    return found;
}

/* The option decides whether a volume is replicated. A disk of a profile is overridden if its value differs. */
static void keep_dependent(const struct device_set *today, const struct device_set *disks, struct restored *out,
                           struct arena *arena)
{
    for (size_t i = 0; i < disks->count; i++) {
        const struct device_settings *disk = &disks->items[i], *now = find_same_volume(today, disk);
        struct device_settings *own = devices_find(&out->own.devices, disk->name);
        const bool is_overridden = own != NULL && own != disk;
        if (now == NULL || is_overridden || volume_is_dependent(now) == volume_is_dependent(disk)) {
            continue;
        }
        if (own == NULL) {
            own = devices_add(&out->own.devices, disk->name, arena);
            settings_overlay(&own->options, &disk->options, arena);
        }
        settings_set(&own->options, "dependent", settings_get(&now->options, "dependent"), arena);
        out->kept =
            arena_printf(arena, "%s%sToday's dependent=%s on disk %s stays", out->kept != NULL ? out->kept : "",
                         out->kept != NULL ? ". " : "", volume_is_dependent(now) ? "true" : "false", disk->name);
    }
}

static int keep_protection(struct sql *sql, const struct instance *now, struct restored *out, struct arena *arena,
                           struct error *err)
{
    struct spec inherited = {0};
    if (instance_expand(sql, out->profiles, out->profile_count, &(struct spec){0}, &inherited, arena, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    const struct protection_keys_change change = {&instance_keys, &now->own.config, &now->expanded.config,
                                                  &inherited.config, instance_type_name(now->type)};
    out->kept = protection_keys_keep(&change, &out->own.config, arena);
    out->kept =
        protection_options_keep(&now->expanded.devices, &inherited.devices, &out->own.devices, out->kept, arena);
    keep_dependent(&now->expanded.devices, &out->own.devices, out, arena);
    keep_dependent(&now->expanded.devices, &inherited.devices, out, arena);
    return STATUS_OK;
}

/* The instance keeps its identity, and takes the ID map of its files from the snapshot. The result must pass admission
 * under today's rules. The operation passes `admin`, because the request was admitted for its caller. */
static int compose_restored(struct sql *sql, const struct instance *now, const Covey__V1__InstanceSnapshot *was,
                            bool admin, struct arena *arena, struct restored *out, struct error *err)
{
    struct settings *config = &out->own.config;
    *out = (struct restored){0};
    if (choose_profiles(sql, now, was, out, err) != STATUS_OK) {
        return err->code;
    }
    settings_from_map(config, was->config, was->n_config, arena);
    devices_from_map(&out->own.devices, was->devices, was->n_devices, arena);
    const char *former = settings_get(config, OWNERS_KEY);
    settings_set(config, "volatile.last_state.power", "STOPPED", arena);
    settings_set(config, ATTACHED_VOLUMES_KEY, NULL, arena);
    /* The instance stays where it is, and keeps the member to which it returns. */
    static const char *const placement[] = {"volatile.evacuate.origin", "volatile.cluster.group"};
    for (size_t i = 0; i < countof(placement); i++) {
        settings_set(config, placement[i], settings_get(&now->own.config, placement[i]), arena);
    }
    /* The snapshots of a copy have the MAC addresses of the original. */
    if (instance_keep_own_macs(sql, now->id, &now->own.config, config, arena, err) != STATUS_OK ||
        keep_protection(sql, now, out, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct instance then = *now;
    then.own = out->own;
    then.profile_ids = out->profiles;
    then.profile_count = out->profile_count;
    const struct device_settings *root = root_device(&now->expanded.devices); /* the instance may have moved since */
    const char *pool = root != NULL ? settings_get(&root->options, "pool") : NULL;
    if (destination_keep_pool(sql, now, pool, &then, arena, err) != STATUS_OK) {
        return err->code;
    }
    const struct admission admission = {.change = "snapshot restore",
                                        .now = now,
                                        .next = &then,
                                        .admin = admin,
                                        .tenant = !admin,
                                        .drops_volatile = true,
                                        .inherited = &then.expanded};
    if (admission_check(sql, &admission, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    out->own = then.own;
    out->expanded = then.expanded;
    settings_set(config, OWNERS_KEY, former, arena);
    settings_set(config, MACHINE_RUN_KEY, NULL, arena); /* only a stateful restore uses state that the snapshot has */
    settings_set(config, MACHINE_GENERATION_KEY, NULL, arena);
    return STATUS_OK;
}

/* The present settings, with the ID map of the snapshot's files. */
static const Covey__V1__InstanceSnapshot *present_settings(const struct instance *now, const struct snapshot *snapshot,
                                                           struct arena *arena)
{
    struct instance kept = *now;
    struct settings was = {0};
    kept.own.config = (struct settings){0};
    settings_overlay(&kept.own.config, &now->own.config, arena);
    settings_from_map(&was, snapshot->was->config, snapshot->was->n_config, arena);
    settings_set(&kept.own.config, OWNERS_KEY, settings_get(&was, OWNERS_KEY), arena);
    return snapshot_describe_instance(&kept, arena);
}

/* *was is the settings to restore. */
static int resolve_snapshot(struct sql *sql, const struct instance *now, const struct snapshot *snapshot,
                            bool disk_only, struct arena *arena, struct resolved_snapshot *resolved,
                            const Covey__V1__InstanceSnapshot **was, struct error *err)
{
    const int status = (disk_only ? snapshot_resolve_data : snapshot_resolve)(sql, now, snapshot, arena, resolved, err);
    if (status == STATUS_OK) {
        *was = disk_only ? present_settings(now, snapshot, arena) : resolved->was;
    }
    return status;
}

struct restoring {
    struct op *op;
    struct job *job; /* on the instance */
    int64_t instance_id, snapshot_id;
    bool ran; /* when the request arrived; a later run may find the instance stopped */
    bool stateful, disk_only;
    enum volumes_mode mode;
    struct snapshot_companions volumes;
    const char *unchanged; /* see attached_volumes_find_restorable() */
    struct resolved_snapshot resolved;
    bool is_mixed; /* some volumes may be restored while the root is not */
    struct snapshot_target target;
    struct instance *instance; /* these two are from the target's record */
    Covey__Internal__V1__InstanceSpec *spec;
    struct snapshot *snapshot;
    struct restored next; /* as admitted before the root is restored */
};

static int read_restoring(struct sql *sql, void *ud, struct error *err)
{
    struct restoring *in = ud;
    const struct snapshot_selection selection = {.id = in->snapshot_id, .object = in->instance_id, .operation = ""};
    if (snapshot_target_load(&instance_snapshot_owner, sql, selection, &in->target, err) != STATUS_OK) {
        return err->code;
    }
    const struct snapshot_instance *record = in->target.object.record;
    in->instance = record->instance;
    in->spec = record->spec;
    return snapshot_load(sql, in->instance_id, in->target.row.name, in->target.arena, &in->snapshot, err);
}

static int read_allowed(struct sql *sql, void *ud, struct error *err)
{
    struct restoring *in = ud;
    struct arena *arena = op_arena(in->op);
    const Covey__V1__InstanceSnapshot *was = NULL;
    if (read_restoring(sql, in, err) != STATUS_OK ||
        data_guard_instance(sql, in->instance_id, LOSS_ROLLBACK, err) != STATUS_OK ||
        resolve_snapshot(sql, in->instance, in->snapshot, in->disk_only, arena, &in->resolved, &was, err) !=
            STATUS_OK) {
        return (int)err->code;
    }
    const struct volumes_restore volumes = {in->snapshot->name, in->mode, in->stateful};
    if (attached_volumes_find_restorable(sql, &in->resolved, volumes, arena, &in->volumes, &in->unchanged, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    return compose_restored(sql, in->instance, was, true, arena, &in->next, err);
}

int instance_restore_settings(struct sql *sql, const struct instance *now, const Covey__V1__InstanceSnapshot *was,
                              struct arena *arena, const char **kept, struct error *err)
{
    struct restored next;
    if (compose_restored(sql, now, was, true, arena, &next, err) != STATUS_OK ||
        instance_fill_volatile(sql, &next.own, &next.expanded.devices, arena, err) != STATUS_OK ||
        spec_store(sql, "instance", now->id, &next.own, arena, err) != STATUS_OK ||
        instance_store_profiles(sql, now, next.profiles, next.profile_count, err) != STATUS_OK ||
        instance_nics_hook(sql, NIC_COPY, now->id, err) != STATUS_OK ||
        saved_state_forget(sql, now, err) != STATUS_OK) {
        return err->code;
    }
    *kept = next.kept;
    /* The next stop must not delete an instance that has been made persistent since. */
    return sql_exec(sql, err, "UPDATE instances SET ephemeral = ?2, architecture = ?3 WHERE id = ?1", "iii", now->id,
                    (int64_t)(was->ephemeral && now->ephemeral), (int64_t)architecture_id(was->architecture));
}

static int write_restored(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct restoring *in = ud;
    struct arena *arena = op_arena(in->op);
    struct instance *now = NULL;
    struct snapshot *snapshot = NULL;
    const Covey__V1__InstanceSnapshot *was = NULL;
    size_t count = 0;
    /* An object may have been renamed or deleted while the data was restored. */
    if (instance_load_id(sql, in->instance_id, arena, &now, err) != STATUS_OK ||
        snapshots_load(sql, &(struct snapshot_filter){.id = in->snapshot_id}, arena, &snapshot, &count, err) !=
            STATUS_OK ||
        resolve_snapshot(sql, now, count > 0 ? snapshot : in->snapshot, in->disk_only, arena, &in->resolved, &was,
                         err) != STATUS_OK ||
        instance_restore_settings(sql, now, was, arena, &in->next.kept, err) != STATUS_OK) {
        return err->code;
    }
    for (size_t i = 0; i < in->volumes.count; i++) {
        const struct snapshot_target *one = &in->volumes.items[i];
        volume_lifecycle(op_requestor(in->op), "storage-volume-restored", one->object.record, NULL,
                         snapshot_event_context("snapshot", one->row.name, arena));
    }
    return volume_settings_restore(sql, now->id, in->snapshot_id, err);
}

static int stop_instance(struct restoring *in, struct error *err)
{
    const bool runs = code_alive(instance_live_status(in->instance, in->spec, op_arena(in->op)));
    if (instance_note_ran(in->op, in->instance, runs, &in->ran, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!runs) {
        return STATUS_OK;
    }
    if (!in->is_mixed && due_start_record(in->op, in->instance_id, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = instance_shut_down(in->job, in->instance, in->spec, SHUTDOWN_PLANNED, err);
    if (status == STATUS_OK) {
        instance_status_note(the_daemon, in->instance->member, in->instance->project, in->instance->name, CODE_STOPPED);
    }
    return status;
}

/* Returns the admitted size, or 0 for no limit. The snapshot's can differ if it was imported or a profile changed. A
 * size that is not in effect does not take effect through a restore. */
static int64_t root_size(const struct restoring *in)
{
    int64_t bytes = 0;
    const struct device_settings *root = root_device(&in->next.expanded.devices);
    const char *size = pending_kept_size(in->instance, &in->next.expanded);
    if (size == NULL && root != NULL) {
        size = settings_get(&root->options, "size");
    }
    return size != NULL && size_parse(size, &bytes) == 0 ? bytes : 0;
}

static int restore_root(struct restoring *in, struct error *err)
{
    in->target.volume->size = root_size(in);
    if (snapshot_restore_content(&instance_snapshot_owner, &in->target, err) != STATUS_OK ||
        content_change_record_instance(in->instance_id, err) != STATUS_OK) {
        return err->code;
    }
    const int status = op_write(in->op, "restored", write_restored, in, NULL, err);
    if (status == STATUS_OK && in->next.kept != NULL) {
        op_warn(in->op, "%s.", in->next.kept);
    }
    if (status == STATUS_OK && in->resolved.kept != NULL) {
        op_warn(in->op, "%s.", in->resolved.kept);
    }
    if (status == STATUS_OK && in->resolved.detached != NULL) {
        op_warn(in->op, "These volumes are detached, and keep their data: %s.", in->resolved.detached);
    }
    if (status == STATUS_OK && in->unchanged != NULL) {
        op_warn(in->op, "These volumes keep their present data: %s.", in->unchanged);
    }
    return status;
}

/* The snapshot keeps its own. No start would use the root's, and the next boot deletes it if this fails. */
static void discard_state(const struct restoring *in)
{
    struct error err = ERROR_INIT;
    if (state_files_discard(in->instance, in->target.volume, op_arena(in->op), &err) != STATUS_OK) {
        log_warn("machine.state", "instance=%s error=\"%s\"", in->instance->name, err.text);
    }
}

static int start_from_state(struct restoring *in, struct error *err)
{
    struct arena *arena = op_arena(in->op);
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_restoring, in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in->ran && instance_stays_stopped(in->instance)) {
        op_warn(in->op, "A user has stopped the instance meanwhile, so it does not continue from the saved state.");
        discard_state(in);
        return STATUS_OK;
    }
    in->spec->operation = (char *)op_uuid(in->op);
    machine_spec_set(in->spec, MACHINE_RUN_KEY, snapshot_run(in->snapshot), arena);
    machine_spec_set(in->spec, MACHINE_NEEDS_STATE_KEY, "true", arena);
    const int status = instance_request_start(in->op, POWER_START, in->instance, in->spec, arena, err);
    if (status == STATUS_FAILED_PRECONDITION) {
        discard_state(in);
    }
    return status;
}

static int restore_volumes(struct restoring *in, struct error *err)
{
    /* From here on, only the operation can tell whether several volumes still match. */
    if (in->volumes.count > 0 && due_start_cancel(in->instance_id, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < in->volumes.count; i++) {
        const struct snapshot_target *one = &in->volumes.items[i];
        const int status = snapshot_restore_content(in->volumes.owner, one, err);
        /* A member that did not answer may have restored the volume. */
        in->is_mixed = in->is_mixed || status == STATUS_OK || status == STATUS_UNAVAILABLE ||
                       status == STATUS_DEADLINE_EXCEEDED || status == STATUS_UNKNOWN;
        if (status != STATUS_OK) {
            return error_prefix(err, "Storage volume \"%s\"", one->object.name);
        }
        const char *problem = volume_restore_fit_size(one);
        if (problem != NULL) {
            op_warn(in->op, "%s", problem);
        }
    }
    const int status = restore_root(in, err);
    in->is_mixed = in->is_mixed && status != STATUS_OK;
    return status;
}

/* The job before on a volume may have changed it. */
static int check_locked(struct restoring *in, const struct snapshot_companions *locked, struct error *err)
{
    if (locked->count > 0 && daemon_read(the_daemon, DB_LINEARIZABLE, read_allowed, in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return snapshot_companions_match(locked, &in->volumes)
               ? STATUS_OK
               : error_set(err, STATUS_ABORTED, "The volumes of the snapshot were changed meanwhile");
}

/* An instance that was running is started again even if the restore fails, unless its volumes no longer match. */
static int restore_locked(struct restoring *in, struct error *err)
{
    AUTO(job_end) struct job *job = NULL;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_allowed, in, NULL, err) != STATUS_OK ||
        attached_volumes_hold(&in->volumes, &job, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct snapshot_companions locked = in->volumes;
    const bool stopped = check_locked(in, &locked, err) == STATUS_OK && stop_instance(in, err) == STATUS_OK;
    const int status = stopped ? restore_volumes(in, err) : (int)err->code;
    job_end(&job);
    if (!stopped || in->is_mixed) {
        return status;
    }
    if (job_enter_phase(in->job, JOB_PHASE_ALONE, in->instance_id, err) != STATUS_OK) { /* for the start */
        return (int)err->code;
    }
    if (status == STATUS_OK && in->stateful) {
        return start_from_state(in, err);
    }
    if (status == STATUS_OK) {
        discard_state(in);
    }
    if (!in->ran || status == STATUS_UNKNOWN || (status != STATUS_OK && err->not_leader)) {
        return status; /* after an unknown result or a leader change, the next run continues */
    }
    struct error started = ERROR_INIT;
    int start = daemon_read(the_daemon, DB_LINEARIZABLE, read_restoring, in, NULL, &started);
    if (start == STATUS_OK) {
        in->spec->operation = (char *)op_uuid(in->op);
        start = instance_start(in->op, in->instance, in->spec, op_arena(in->op), &started);
    }
    if (status == STATUS_OK && start != STATUS_OK && !instance_stays_stopped(in->instance)) {
        *err = started;
        return start;
    }
    return status;
}

static int write_stopped(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct restoring *in = ud;
    struct power_change change = {.instance = in->instance_id, .event = POWER_STOP};
    if (content_change_mark_instance(sql, in->instance_id, err) != STATUS_OK ||
        power_apply(sql, &change, err) != STATUS_OK) {
        return (int)err->code;
    }
    change.event = POWER_STOP_DONE;
    return power_apply(sql, &change, err);
}

/* Recording a stop cancels an automatic start that waits for the instance, and prevents later ones. */
static int fail_mixed(struct restoring *in, struct error *err)
{
    struct error why = ERROR_INIT;
    if (!err->not_leader && op_write(in->op, "mixed", write_stopped, in, NULL, &why) != STATUS_OK) {
        log_warn("instance.restore", "instance=%" PRId64 " error=\"%s\"", in->instance_id, why.text);
    }
    return error_prefix(err, "The volumes may be only partly restored; repeat the restore before a start");
}

static enum volumes_mode read_stored_mode(const char *text)
{
    if (str_eq(text, STORED_MODES[VOLUMES_ROOT])) {
        return VOLUMES_ROOT;
    }
    return str_eq(text, STORED_MODES[VOLUMES_ALL]) ? VOLUMES_ALL : VOLUMES_DEFAULT;
}

static int restore_run(struct op *op, struct error *err)
{
    const Covey__V1__StringList *args =
        (const Covey__V1__StringList *)op_request(op, &covey__v1__string_list__descriptor, err);
    struct restoring in = {.op = op, .target.arena = op_arena(op)};
    if (args == NULL) {
        return err->code;
    }
    if (args->n_values < ARG_VOLUMES || args->n_values > ARG_COUNT ||
        parse_i64(args->values[ARG_INSTANCE], 1, INT64_MAX, &in.instance_id) != 0 ||
        parse_i64(args->values[ARG_SNAPSHOT], 1, INT64_MAX, &in.snapshot_id) != 0) {
        return error_set(err, STATUS_INTERNAL, "The stored request of a snapshot restore is invalid");
    }
    in.ran = strcmp(args->values[ARG_RAN], "1") == 0;
    in.stateful = strcmp(args->values[ARG_RAN], RUNS_FROM_STATE) == 0;
    const char *volumes = args->n_values > ARG_VOLUMES ? args->values[ARG_VOLUMES] : "";
    in.mode = read_stored_mode(volumes);
    in.disk_only = args->n_values > ARG_DISK_ONLY;
    in.is_mixed = in.mode != VOLUMES_ROOT && !str_eq(volumes, NO_VOLUMES) && op_taken_up(op);
    crash_point("restore:unlocked");
    AUTO(job_end) struct job *job = NULL;
    if (job_begin_one(JOB_RESTORE, in.instance_id, JOB_WAIT_USER, &job, err) != STATUS_OK) {
        return in.is_mixed ? fail_mixed(&in, err) : (int)err->code;
    }
    in.job = job;
    int status = restore_locked(&in, err);
    if (status != STATUS_OK && in.is_mixed) {
        status = fail_mixed(&in, err);
    }
    job_end(&job);
    if (status == STATUS_OK) {
        instance_event("instance-restored", in.instance, op_requestor(op),
                       snapshot_event_context("snapshot", in.snapshot->name, op_arena(op)));
    }
    return status;
}

const struct op_kind snapshot_restore_kind = {
    .type = KIND_SNAPSHOT_RESTORE, .description = "Restoring snapshot", .class = OP_TASK, .run = restore_run};

/* ---- the request ---- */

struct restore_request {
    struct arena *arena;
    const char *project, *instance, *snapshot, *if_match;
    bool admin, stateful, disk_only;
    enum volumes_mode mode;
    struct instance *found;
    Covey__Internal__V1__InstanceSpec *spec;
    struct snapshot *found_snapshot;
    struct snapshot_companions volumes;
};

static int check_stateful(struct sql *sql, const struct restore_request *in, struct error *err)
{
    if (in->disk_only) {
        return error_invalid(err, "disk_only", "disk_only: a stateful restore needs the snapshot's configuration");
    }
    if (snapshot_run(in->found_snapshot) == NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Snapshot \"%s\" is not stateful: restore it without \"stateful\"", in->snapshot);
    }
    if (start_protection_check(&in->found->expanded.config, err) != STATUS_OK ||
        saved_state_check_identity(sql, in->found, in->found_snapshot->was, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in->found->member_state == MEMBER_EVACUATED) {
        return error_because(err, CAUSE_MEMBER_EVACUATED, STATUS_PERMISSION_DENIED, "Cluster member is evacuated");
    }
    return STATUS_OK;
}

/* The snapshot's configuration may violate today's restrictions or quotas. */
static int check_settings(struct sql *sql, const struct restore_request *in, const Covey__V1__InstanceSnapshot *was,
                          struct error *err)
{
    struct restored next;
    const int status = compose_restored(sql, in->found, was, in->admin, in->arena, &next, err);
    if (status == STATUS_OK || in->disk_only || in->stateful) {
        return status;
    }
    const Covey__V1__InstanceSnapshot *present = present_settings(in->found, in->found_snapshot, in->arena);
    if (compose_restored(sql, in->found, present, in->admin, in->arena, &next, ERROR_IGNORED) != STATUS_OK) {
        return status;
    }
    return error_offer(err, OPTION_DISK_ONLY, "to restore the data and keep the present configuration, add {}");
}

static int check_request(struct sql *sql, void *ud, struct error *err)
{
    struct restore_request *in = ud;
    if (instance_load(sql, in->project, in->instance, in->arena, &in->found, err) != STATUS_OK ||
        instance_agent_spec(sql, in->found, in->arena, &in->spec, err) != STATUS_OK ||
        snapshot_load(sql, in->found->id, in->snapshot, in->arena, &in->found_snapshot, err) != STATUS_OK) {
        return err->code;
    }
    if (!str_empty(in->if_match) && etag_check(in->if_match, instance_etag(in->found, in->arena), err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct volumes_restore volumes = {in->snapshot, in->mode, in->stateful};
    struct resolved_snapshot resolved;
    const Covey__V1__InstanceSnapshot *was = NULL;
    const char *unchanged = NULL;
    if (data_guard_instance(sql, in->found->id, LOSS_ROLLBACK, err) != STATUS_OK ||
        (in->stateful && check_stateful(sql, in, err) != STATUS_OK) ||
        resolve_snapshot(sql, in->found, in->found_snapshot, in->disk_only, in->arena, &resolved, &was, err) !=
            STATUS_OK ||
        attached_volumes_find_restorable(sql, &resolved, volumes, in->arena, &in->volumes, &unchanged, err) !=
            STATUS_OK ||
        check_settings(sql, in, was, err) != STATUS_OK) {
        return err->code;
    }
    return instance_reachable(in->found, err);
}

int instance_restore(struct rpc_call *call, const Covey__V1__UpdateInstanceRequest *request, Covey__V1__Operation **out,
                     struct error *err)
{
    const char *slash = strrchr(request->restore, '/'); /* "c1/snap0" or "snap0" */
    struct restore_request in = {
        .arena = rpc_arena(call), .project = project_or_default(request->project), .instance = request->name};
    in.admin = !rpc_caller(call)->restricted;
    in.snapshot = slash != NULL ? slash + 1 : request->restore;
    in.stateful = request->stateful;
    in.disk_only = request->disk_only;
    in.if_match = request->if_match;
    if (attached_volumes_read_mode("restore_disk_volumes_mode", request->restore_disk_volumes_mode, &in.mode, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    const int checks = daemon_read(the_daemon, DB_LINEARIZABLE, check_request, &in, NULL, err);
    char *values[ARG_COUNT] = {"", "", "0", (char *)STORED_MODES[in.mode], in.disk_only ? "disk" : ""};
    if (checks == STATUS_OK) {
        values[ARG_INSTANCE] = arena_printf(in.arena, "%" PRId64, in.found->id);
        values[ARG_SNAPSHOT] = arena_printf(in.arena, "%" PRId64, in.found_snapshot->id);
        values[ARG_RAN] = code_alive(instance_live_status(in.found, in.spec, in.arena)) ? "1" : "0";
        values[ARG_RAN] = in.stateful ? RUNS_FROM_STATE : values[ARG_RAN];
        if (in.mode == VOLUMES_DEFAULT && in.volumes.count == 0) {
            values[ARG_VOLUMES] = NO_VOLUMES;
        }
    }
    Covey__V1__StringList args = COVEY__V1__STRING_LIST__INIT;
    args.values = values;
    args.n_values = ARG_COUNT;
    while (str_empty(values[args.n_values - 1])) {
        args.n_values--;
    }
    struct op_spec op = {.kind = &snapshot_restore_kind,
                         .project = in.project,
                         .member = in.found != NULL ? in.found->member : 0,
                         .resources_json = instance_resources(in.arena, in.project, request->name),
                         .request = &args.base};
    return op_create_checked(call, &op, checks, out, err);
}
