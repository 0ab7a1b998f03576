/* The operation that creates the backups of a set. A backup on a member becomes visible once the member has written the
 * file. After a crash, the next run requests the same file, or the sweep removes it. A backup for a bucket never
 * becomes visible: its file is removed when it has been sent, and its row at the end. See set.h. */
#include "set.h"

#include "facts.h"
#include "proto/core/hint.h"
#include "proto/rpc/account.h"
#include "restic.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/base/quota.h"
#include "server/core/operations/warn.h"
#include "server/core/warnings/warnings.h"
#include "server/model/backups/consistency.h"
#include "server/model/storage/omissions.h"
#include "server/services/instances/create/carried_volumes.h"
#include "server/services/transfer/route.h"
#include "server/services/transfer/transfer.h"
#include "server/services/volumes/nfs.h"
#include "server/services/volumes/remote.h"

enum { MAKE_ATTEMPTS_MAX = 3 }; /* for an instance whose volumes keep being replaced */

#define INTERRUPTED "an instance started, was stopped or could not be paused meanwhile"

struct backup_run {
    struct op *op;
    struct arena *arena;
    const ProtobufCMessage *asked;
    const Covey__V1__BackupUpload *upload; /* NULL if the backup stays on its member */
    struct bucket bucket;
    struct backup_set set;
    bool is_missing; /* the attempt has failed because the member lacks a volume */
};

static struct backup_part *last_part(const struct backup_run *run)
{
    return &run->set.parts[run->set.count - 1];
}

static bool has_named_target(const struct backup_run *run)
{
    return run->upload != NULL && !str_empty(run->upload->name);
}

/* ---- the rows ---- */

/* Keeps the former set if the rows are gone, because the operation still reports on its parts. */
static int read_set(struct sql *sql, void *ud, struct error *err)
{
    struct backup_run *run = ud;
    struct backup_set set;
    if (backup_set_load(sql, op_uuid(run->op), run->asked, run->arena, &set, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (set.count == 0 && run->set.count > 0) {
        return error_because(err, CAUSE_NO_INSTANCE, STATUS_NOT_FOUND, "Instance not found");
    }
    for (size_t i = 0; i < set.count; i++) {
        set.parts[i].request.read_all = codec_get_int(run->asked, "read_all") != 0;
    }
    run->set = set;
    return STATUS_OK;
}

static int write_stored(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct backup *row = ud;
    return sql_exec(sql, err, "UPDATE backups SET size = ?2 WHERE id = ?1", "ii", row->id, row->size);
}

static int write_inconsistent(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return backup_store_consistency(sql, ud, err);
}

static int write_dropped(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return backup_set_drop(sql, op_uuid(ud), err);
}

static int write_made(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct backup_run *run = ud;
    const struct backup_part *part = last_part(run);
    if (run->upload != NULL) {
        return backup_set_drop(sql, op_uuid(run->op), err);
    }
    /* The rows of carried volumes have no files. */
    if (sql_exec(sql, err, "DELETE FROM backups WHERE operation = ?1 AND id <> ?2", "si", op_uuid(run->op),
                 part->row.id) != STATUS_OK ||
        copies_give_up(sql, op_uuid(run->op), err) != STATUS_OK ||
        backup_store_consistency(sql, &part->row, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = sql_exec(sql, err, "UPDATE backups SET operation = '', size = ?2 WHERE operation = ?1", "si",
                                op_uuid(run->op), part->row.size);
    if (status != STATUS_OK || !part->row.scheduled) {
        return status;
    }
    return backups_keep_newest(sql, &part->owner, run->arena, err);
}

/* Takes the place of write_made() when the row is gone, and so runs only if no earlier run has made that write. */
static int write_missed(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return error_set(err, STATUS_ABORTED, "The backup has failed, or its instance or volume was deleted");
}

static int write_followed(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct backup_run *run = ud;
    return backup_set_follow(sql, op_uuid(run->op), !has_named_target(run), run->arena, err);
}

/* ---- one part ---- */

/* Nobody reads the operation of a scheduled backup. */
static void report_silent_changes(struct op *op, const struct backup_part *part, const char *changes)
{
    struct arena *arena = op_arena(op);
    const struct backup_owner *owner = &part->owner;
    const bool is_volume = owner->volume != NULL;
    const struct warning warning = {
        .kind = WARNING_SILENT_CHANGE,
        .project = owner->project,
        .entity_url = facts_owner_url(owner, arena),
        .message = arena_printf(arena, "%s \"%s\": %s", is_volume ? "Volume" : "Instance", owner->name, changes)};
    op_warn(op, "%s", warning.message);
    warnings_resolve(the_daemon, &warning); /* the acknowledgement of other files must not hide these */
    warnings_raise(the_daemon, &warning);
}

static int refuse_inconsistent(const char *reason, struct error *err)
{
    error_because(err, CAUSE_IN_USE, STATUS_FAILED_PRECONDITION, "The backup would show no single instant, because %s",
                  reason);
    return error_hint(err, "stop the instances that write to the data and try again, or accept inconsistent backups "
                           "with backups.freeze=false on them");
}

/* Runs before the part is stored. Other computers can write to an existing directory, so it has no instant anyway. */
static int check_result(const struct backup_part *part, unsigned omitted, struct arena *arena, struct error *err)
{
    if (part->row.optimized && (omitted & OMITTED_FLAGS) != 0) {
        error_set(err, STATUS_FAILED_PRECONDITION, "An optimized backup cannot keep %s",
                  omissions_describe(OMITTED_FLAGS, arena));
        return error_hint(err, "create the backup without optimized storage");
    }
    if (part->request.accepts_inconsistent || volume_has_directory(part->owner.volume)) {
        return STATUS_OK;
    }
    if (str_eq(part->row.consistency, CONSISTENCY_NONE)) {
        return refuse_inconsistent(INTERRUPTED, err);
    }
    return part->is_of_instance && part->in_use
               ? refuse_inconsistent("the volume is in use, and could not be read together with the instance", err)
               : STATUS_OK;
}

static int take_result(struct op *op, struct backup_part *part, const Covey__Internal__V1__MakeBackupResponse *made,
                       struct error *err)
{
    const bool has_started = part->must_be_idle && made->in_use;
    part->row.consistency =
        consistency_combine(part->row.consistency, has_started ? CONSISTENCY_NONE : made->consistency);
    part->row.contents = made->contents <= CONTENTS_EMPTY ? (enum contents)made->contents : CONTENTS_UNKNOWN;
    part->row.omitted = omissions_words(made->omitted, op_arena(op));
    part->in_use = made->in_use;
    if (check_result(part, made->omitted, op_arena(op), err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!str_empty(made->silent_changes)) {
        part->facts.is_suspect = true;
        report_silent_changes(op, part, made->silent_changes);
    }
    if (made->omitted != 0) {
        const char *subject = arena_printf(op_arena(op), "The backup of %s \"%s\"",
                                           part->row.volume != 0 ? "volume" : "instance", part->name.name);
        op_warn(op, "%s", omissions_explain(subject, made->omitted, op_arena(op)));
    }
    return STATUS_OK;
}

int backup_part_write(struct op *op, struct backup_part *part, int64_t *size, struct error *err)
{
    const int64_t since = time_mono_ms();
    for (;;) {
        struct arena arena;
        Covey__Internal__V1__MakeBackupResponse *made = NULL;
        arena_init(&arena);
        int status = leads_still(err);
        if (status == STATUS_OK && op_cancelled(op)) {
            status = error_set(err, STATUS_CANCELLED, "The backup was cancelled");
        }
        if (status == STATUS_OK) {
            status = agent_make_backup(to_agent_as_leader(part->row.member, &arena, 0), &part->request, &made, err);
        }
        const bool done = status != STATUS_OK || made->done;
        const bool waits = !done && made->waiting;
        *size = status == STATUS_OK ? made->size : 0;
        if (status == STATUS_OK && done) {
            status = take_result(op, part, made, err);
        }
        arena_clear(&arena);
        if (done) {
            crash_point("backup:made");
            return status;
        }
        const char *key = part->name.restic ? "read_backup_progress" : "create_backup_progress";
        if (waits) {
            op_set_metadata(op, key, json_string("waiting for the repository's lock"));
        } else {
            backup_report_progress(op, key, *size, since);
        }
    }
}

/* The member needs disk space for one file only. Dropping the row repeats a removal that fails here. */
static void remove_file(const struct backup_run *run, const struct backup_part *part)
{
    Covey__Internal__V1__VolumeSpec file = COVEY__INTERNAL__V1__VOLUME_SPEC__INIT;
    struct error err = ERROR_INIT;
    file.kind = VOLUME_BACKUP;
    file.id = (char *)part->row.file;
    if (agent_delete_volume(to_agent_as_leader(part->row.member, run->arena, 0), &file, NULL, &err) != STATUS_OK) {
        log_info("backup.remove", "error=\"%s\"", err.text);
    }
}

static int send_to_target(struct backup_run *run, struct backup_part *part, struct error *err)
{
    if (backup_part_store(run->op, &run->bucket, part, NULL, &run->is_missing, err) != STATUS_OK) {
        return (int)err->code;
    }
    backup_watch_success(run->upload->name, &part->name);
    return STATUS_OK;
}

/* The row keeps this for a later run, which does not read the stored parts again. */
static int mark_inconsistent(struct backup_run *run, struct error *err)
{
    struct backup *row = &last_part(run)->row;
    row->consistency = CONSISTENCY_NONE;
    return op_write(run->op, arena_printf(run->arena, "inconsistent-%s", row->file), write_inconsistent, row, NULL,
                    err);
}

/* A volume that is in use, and is not read from the capture, shows another instant than the instance. An
 * existing directory always does, so only its own backup says that. */
static int send_volume(struct backup_run *run, struct backup_part *part, struct error *err)
{
    if (send_to_target(run, part, err) != STATUS_OK) {
        return error_prefix(err, "Volume \"%s/%s\"", part->name.pool, part->name.name);
    }
    const bool is_apart = part->in_use || str_eq(part->row.consistency, CONSISTENCY_NONE);
    if (is_apart && !volume_has_directory(part->owner.volume) && mark_inconsistent(run, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *step = arena_printf(run->arena, "stored-%s", part->row.file);
    if (op_write(run->op, step, write_stored, &part->row, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    remove_file(run, part);
    crash_point("backup:volume-stored");
    return STATUS_OK;
}

/* ---- the set ---- */

/* A later run must not capture the remaining parts, which would then show another instant than the stored ones. */
static int skip_capture(struct backup_run *run, struct error *err)
{
    const char *step = arena_printf(run->arena, "skipped-%llu", (unsigned long long)last_part(run)->row.member);
    backup_set_skip_capture(&run->set);
    if (op_write(run->op, step, copies_write_give_up, (void *)op_uuid(run->op), NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    copies_remove(op_uuid(run->op)); /* a failed capture may have left some, which take the space of the backup */
    return STATUS_OK;
}

/* The capture has the instance first, and then its volumes in the order of their parts. */
static void assign_baselines(struct backup_set *set, const Covey__Internal__V1__SnapshotVolumeResponse *taken)
{
    size_t next = 1;
    for (struct backup_part *part = set->parts; part < set->parts + set->count; part++) {
        if (part->is_captured && taken->n_baselines == 1 + set->capture->n_others) {
            part->request.baseline = taken->baselines[part->row.instance != 0 ? 0 : next++];
        }
    }
}

static int capture(struct backup_run *run, struct error *err)
{
    if (run->set.capture == NULL) {
        return STATUS_OK;
    }
    const struct agent_route route = to_agent_until_cancelled(run->op, last_part(run)->row.member, TRANSFER_MS);
    Covey__Internal__V1__SnapshotVolumeResponse *taken = NULL;
    const int status = agent_snapshot_volume(route, run->set.capture, &taken, err);
    run->is_missing = status == STATUS_NOT_FOUND;
    crash_point("backup:captured");
    if (status == STATUS_RESOURCE_EXHAUSTED && run->set.capture->may_skip) {
        *err = (struct error)ERROR_INIT;
        return skip_capture(run, err);
    }
    if (status == STATUS_RESOURCE_EXHAUSTED) {
        error_prefix(err, "A pool has no space for the temporary snapshots of the backup");
        return error_hint(err, "free space in the pool or enlarge it, or unset backups.freeze");
    }
    if (status != STATUS_OK) {
        return status;
    }
    if (taken->skipped) {
        return skip_capture(run, err);
    }
    assign_baselines(&run->set, taken);
    const bool is_torn = str_eq(taken->consistency, CONSISTENCY_NONE);
    if (is_torn && !last_part(run)->request.accepts_inconsistent) {
        return refuse_inconsistent(INTERRUPTED, err);
    }
    for (size_t i = 0; i < run->set.count; i++) {
        struct backup_part *part = &run->set.parts[i];
        if (part->is_captured && (is_torn || part->owner.volume == NULL || part->owner.volume->block)) {
            part->row.consistency = consistency_combine(part->row.consistency, taken->consistency);
        }
    }
    return is_torn ? mark_inconsistent(run, err) : STATUS_OK;
}

static bool can_share_pause(const struct backup_part *part, const struct backup_part *last)
{
    return part == last || (part->row.member == last->row.member && !part->owner.volume->iso &&
                            !volume_has_directory(part->owner.volume));
}

static int add_other(struct backup_run *run, struct backup_part *first, struct backup_part *part, struct error *err)
{
    Covey__Internal__V1__MakeBackupRequest *request = &first->request;
    request->others = arena_grow(run->arena, request->others, request->n_others, sizeof(void *));
    request->others[request->n_others++] = &part->request;
    part->is_read_with_others = true;
    return part->name.restic ? restic_prepare(run->op, &run->bucket, &part->name, part->disk_owner, &part->request, err)
                             : STATUS_OK;
}

/* Without a capture, the request for the first volume has the member read all parts in one pause, if any is in use. */
static int share_pause(struct backup_run *run, struct error *err)
{
    struct backup_part *first = run->set.parts, *last = last_part(run);
    if (run->set.capture != NULL || last->request.accepts_inconsistent) {
        return STATUS_OK;
    }
    while (!can_share_pause(first, last)) {
        first++;
    }
    last->must_be_idle = first != last;
    if (first == last || first->row.size > 0) {
        return STATUS_OK;
    }
    for (struct backup_part *part = last; part > first; part--) {
        if (can_share_pause(part, last) && add_other(run, first, part, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* The instance is stored last, so a target that lists its backup has the whole set. */
static int attempt_set(struct backup_run *run, struct error *err)
{
    struct backup_part *last = last_part(run);
    run->is_missing = false;
    if (!has_named_target(run) && capture(run, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (run->upload == NULL) {
        const int status = backup_part_write(run->op, last, &last->row.size, err);
        run->is_missing = status == STATUS_NOT_FOUND;
        return status;
    }
    if (!has_named_target(run)) {
        return backup_part_store(run->op, &run->bucket, last, run->upload->path, &run->is_missing, err);
    }
    if (backup_set_prepare(run->op, &run->bucket, &run->set, err) != STATUS_OK || capture(run, err) != STATUS_OK ||
        share_pause(run, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (struct backup_part *part = run->set.parts; part < last; part++) {
        if (part->row.size == 0 && send_volume(run, part, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return send_to_target(run, last, err);
}

/* For a caller that has a job on the instance. One member writes the file, so it needs the volumes of shared pools. */
static int reload_set(struct backup_run *run, struct error *err)
{
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_set, run, NULL, err);
    for (size_t i = 0; i + 1 < run->set.count && !has_named_target(run) && status == STATUS_OK; i++) {
        const struct backup_part *part = &run->set.parts[i];
        if (part->is_elsewhere) {
            status = remote_volume_bring(part->row.volume, part->row.member, run->arena, err);
        }
    }
    return status;
}

/* A backup holds no claim, so its owner may be moved, rebuilt or renamed between reading the rows and reading the
 * volumes. A new leader also resumes all such operations at once. This waits for them and reads the rows again. */
static int follow_owner(struct backup_run *run, struct error *err)
{
    const struct backup *row = &last_part(run)->row;
    const bool of_instance = row->instance != 0;
    char id[37], step[48];
    AUTO(job_end) struct job *job = NULL;
    if (job_begin_one(of_instance ? JOB_BACKUP : JOB_VOLUME_VISIT, of_instance ? row->instance : row->volume,
                      JOB_WAIT_AUTOMATIC, &job, err) != STATUS_OK) {
        return (int)err->code;
    }
    uuid_new(id);
    snprintf(step, sizeof step, "follow-%s", id); /* each run and attempt has its own */
    if (op_write(run->op, step, write_followed, run, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return reload_set(run, err);
}

struct move_check {
    const char *operation;
    bool has_moved;
};

static int read_moved(struct sql *sql, void *ud, struct error *err)
{
    struct move_check *check = ud;
    return backup_set_has_moved(sql, check->operation, &check->has_moved, err);
}

/* The former member may fail in any way: it lacks the volume, or has shut down since its evacuation. */
static bool may_succeed_elsewhere(const struct backup_run *run, const struct error *failure)
{
    struct move_check check = {.operation = op_uuid(run->op)};
    if (transfer_will_resume(failure) || op_cancelled(run->op)) {
        return false;
    }
    return (run->is_missing && last_part(run)->row.instance != 0) ||
           (daemon_read(the_daemon, DB_LINEARIZABLE, read_moved, &check, NULL, ERROR_IGNORED) == STATUS_OK &&
            check.has_moved);
}

/* Waits for an update that may be shrinking the root. Later updates find the backup's row (check_shrink()). */
static int begin_reading(struct backup_run *run, int64_t instance, struct error *err)
{
    AUTO(job_end) struct job *job = NULL;
    if (job_begin_one(JOB_READ_DATA, instance, JOB_WAIT_USER, &job, err) != STATUS_OK) {
        return (int)err->code;
    }
    return reload_set(run, err);
}

static int create_set(struct backup_run *run, struct error *err)
{
    const int64_t instance = last_part(run)->row.instance;
    if (run->upload != NULL && bucket_of_request(run->upload, run->arena, &run->bucket, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (instance != 0 && begin_reading(run, instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (unsigned attempt = 1;; attempt++) {
        const int status = attempt_set(run, err);
        if (status == STATUS_OK || attempt == MAKE_ATTEMPTS_MAX || !may_succeed_elsewhere(run, err)) {
            return status;
        }
        *err = (struct error)ERROR_INIT;
        if (follow_owner(run, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
}

/* ---- the operation ---- */

static void report_keys(const struct backup_run *run)
{
    const struct backup_part *last = last_part(run);
    op_set_metadata(run->op, "key", json_string(stored_key(&last->name, run->arena)));
    if (last->owner.instance != NULL) {
        json_t *keys = json_array();
        for (const struct backup_part *part = run->set.parts; part < last; part++) {
            json_array_append_new(keys, json_string(stored_key(&part->name, run->arena)));
        }
        op_set_metadata(run->op, "volumes", keys);
    }
}

static int read_omitted_volumes(struct sql *sql, void *ud, struct error *err)
{
    const struct backup_run *run = ud;
    return carried_volumes_report_others(sql, last_part(run)->owner.instance, !last_part(run)->row.without_snapshots,
                                         "The backup", run->op, err);
}

static int complete_set(struct backup_run *run, struct error *err)
{
    if (!has_named_target(run) && last_part(run)->owner.instance != NULL && backup_set_has_volumes(run->asked) &&
        daemon_read(the_daemon, DB_LINEARIZABLE, read_omitted_volumes, run, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!str_empty(last_part(run)->row.consistency)) {
        op_set_metadata(run->op, "consistency", json_string(last_part(run)->row.consistency));
    }
    if (str_eq(last_part(run)->row.consistency, CONSISTENCY_NONE) &&
        !volume_has_directory(last_part(run)->owner.volume)) {
        op_warn(
            run->op,
            "The backup of \"%s\" is inconsistent: backups.freeze is false, and volumes that were in use could not be "
            "copied at one instant.",
            last_part(run)->name.name);
    }
    if (has_named_target(run)) {
        report_keys(run);
        crash_point("backup:stored");
        if (backup_set_prune(run->op, &run->bucket, &run->set, err) != STATUS_OK) {
            return backup_fail_retention(run->op, err);
        }
    }
    struct quota_write write = {op_project(run->op), "backup creation", write_made, run,
                                str_eq(op_requestor(run->op)->address, SCHEDULER_ADDRESS)};
    return op_write(run->op, "made", quota_write, &write, NULL, err);
}

static void remove_copies(const struct backup_run *run)
{
    for (size_t i = 0; i < run->set.count; i++) {
        copies_remove(run->set.parts[i].owner.uuid);
    }
    if (run->set.count > 1 || run->set.capture != NULL) {
        copies_remove(op_uuid(run->op));
    }
}

static void give_up(const struct backup_run *run, const struct error *failure)
{
    const struct backup_part *last = last_part(run);
    struct error why = ERROR_INIT;
    for (const struct backup_part *part = run->set.parts; part <= last; part++) {
        const bool is_missing = run->upload != NULL && (part == last || (has_named_target(run) && part->row.size == 0));
        if (is_missing && part->row.scheduled) {
            backup_watch_failure(run->upload->name, part->name.kind, part->name.id, failure);
        } else if (is_missing && !op_cancelled(run->op)) {
            backup_watch_manual_failure(run->upload->name, part->name.kind, part->name.id, failure);
        }
        if (part->is_read_with_others && part->name.restic && part->row.size == 0) {
            restic_abandon(&run->bucket, stored_key(&part->name, run->arena));
        }
        if (has_named_target(run) && part != last && part->row.size == 0 &&
            member_online(the_daemon, part->row.member)) {
            remove_file(run, part); /* no row names the file of a volume that was deleted meanwhile */
        }
    }
    if (op_write(run->op, "undo", write_dropped, run->op, NULL, &why) != STATUS_OK) {
        log_warn("backup.create", "error=\"%s\"", why.text); /* the sweep removes rows without an operation */
    }
    remove_copies(run);
    /* Otherwise an instance that keeps failing would fill the target with backups of its volumes. */
    if (has_named_target(run) && last->row.size == 0 &&
        backup_set_prune(run->op, &run->bucket, &run->set, &why) != STATUS_OK) {
        log_warn("backup.prune", "error=\"%s\"", why.text);
    }
}

static void finish_local(const struct backup_run *run)
{
    const struct backup_part *part = last_part(run);
    if (part->owner.volume != NULL) {
        volume_name_follow(part->owner.volume);
    }
    if (part->row.scheduled) {
        copies_remove_later(part->owner.uuid);
    }
    if (run->set.count > 1 || run->set.capture != NULL) {
        copies_remove(op_uuid(run->op));
    }
}

/* The daemon may be restarting, as for an upgrade. This ends when the member is back or offline. */
static bool is_member_away(const struct backup_run *run)
{
    const uint64_t member = last_part(run)->row.member;
    return member_online(the_daemon, member) && !member_connected(member);
}

static int run_backup(struct op *op, const ProtobufCMessageDescriptor *descriptor, struct error *err)
{
    struct backup_run run = {.op = op, .arena = op_arena(op), .asked = op_request(op, descriptor, err)};
    if (run.asked == NULL || daemon_read(the_daemon, DB_LINEARIZABLE, read_set, &run, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (run.set.count == 0) {
        return op_write(op, "made", write_missed, NULL, NULL, err);
    }
    run.upload = backup_upload_of(run.asked);
    const bool was_away = is_member_away(&run);
    int status = create_set(&run, err);
    if (status == STATUS_UNAVAILABLE && !op_cancelled(op) && (was_away || is_member_away(&run))) {
        status = err->code = STATUS_UNKNOWN; /* the operation runs again */
    }
    if (status == STATUS_OK) {
        status = complete_set(&run, err);
    }
    if (status == STATUS_OK && run.upload != NULL) {
        remove_copies(&run);
    } else if (status == STATUS_OK) {
        finish_local(&run);
    } else if (!transfer_will_resume(err)) {
        give_up(&run, err);
    }
    return status;
}

int backup_run_of_instance(struct op *op, struct error *err)
{
    return run_backup(op, &covey__v1__create_instance_backup_request__descriptor, err);
}

int backup_run_of_volume(struct op *op, struct error *err)
{
    return run_backup(op, &covey__v1__create_volume_backup_request__descriptor, err);
}
