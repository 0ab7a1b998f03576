/* The operations that verify and prune a target. They run on the leader. A new leader begins again, and a scheduled
 * operation then skips the groups that are done. See maintenance.h. */
#include "maintenance.h"

#include "proto/core/json_text.h"
#include "proto/core/time_units.h"
#include "server/core/operations/warn.h"
#include "server/services/backups/listing.h"
#include "server/services/backups/watch/watch.h"
#include "server/services/volumes/admission.h"
#include <string.h>

enum {
    UNCHECKED_SHOWN_MAX = 1000, /* in the operation's metadata; the target's list shows all */
};

bool maintenance_is_interrupted(const struct error *err)
{
    return err->code == STATUS_CANCELLED || err->code == STATUS_UNKNOWN || err->not_leader;
}

/* ---- running restic ---- */

static const char *describe_group(const struct maintenance *in)
{
    return group_is_repository(in->current) ? arena_printf(in->arena, "project %s", in->current->project)
                                            : "configuration, database and archives";
}

static void report_progress(const struct maintenance *in)
{
    op_set_metadata(in->op, in->task == TASK_VERIFY ? "verify_backup_progress" : "prune_backup_progress",
                    json_sprintf("%s (%zu of %zu)%s", describe_group(in), (size_t)(in->current - in->survey.groups) + 1,
                                 in->survey.count, in->waits ? ", waiting for the repository's lock" : ""));
}

static int watch_run(void *ud, const struct restic_progress *progress, struct error *err)
{
    struct maintenance *in = ud;
    if (progress->waiting != in->waits) {
        in->waits = progress->waiting;
        report_progress(in);
    }
    return restic_check_operation(in->op, err);
}

int maintenance_run_restic(struct maintenance *in, const char *command, json_t *arguments, json_t **out,
                           struct error *err)
{
    json_t *repository = restic_repository(&in->bucket, in->current->path);
    if (in->task == TASK_VERIFY) { /* errors become the reasons of verdicts, which do not depend on the target's name */
        json_object_set_new(repository, "label", json_string("Its repository"));
    }
    const struct restic_job job = {repository, command, arguments, .watch = watch_run, .ud = in};
    const int status = restic_run(the_daemon->host, &job, out, err);
    json_decref(repository);
    return status;
}

json_t *restic_snapshots_by_key(const json_t *answer)
{
    json_t *map = json_object(), *snapshot = NULL, *tag = NULL;
    size_t i = 0, k = 0;
    json_array_foreach(json_object_get(answer, "items"), i, snapshot)
    {
        json_array_foreach(json_object_get(snapshot, "tags"), k, tag)
        {
            if (json_object_get(map, json_string_value(tag)) == NULL) {
                json_object_set_new(map, json_string_value(tag), json_array());
            }
            json_array_append(json_object_get(map, json_string_value(tag)), snapshot);
        }
    }
    return map;
}

const json_t *restic_recorded_snapshot(const struct restic_upload *record, const json_t *snapshots)
{
    for (size_t i = 0; i < json_array_size(snapshots); i++) {
        if (str_eq(json_text(json_array_get(snapshots, i), "id"), json_text(record->record, "snapshot"))) {
            return json_array_get(snapshots, i);
        }
    }
    return NULL;
}

/* ---- the operations ---- */

static bool is_wanted(const struct maintenance *in, const struct backup_group *group)
{
    int64_t since_ms = 0;
    const bool is_scheduled = group_is_scheduled(group, in->task, &since_ms);
    if (in->scheduled) {
        return is_scheduled && maintenance_is_due(&in->bucket, in->task, since_ms, time_unix_ns() / NS_PER_MS);
    }
    return in->task == TASK_VERIFY ? group->backup_count > 0 : is_scheduled;
}

/* A failure in one group does not keep the others from their turn. */
static int maintain_groups(struct maintenance *in, struct error *err)
{
    int status = STATUS_OK;
    for (size_t i = 0; i < in->survey.count; i++) {
        struct error failure = ERROR_INIT;
        in->current = &in->survey.groups[i];
        if (!is_wanted(in, in->current)) {
            continue;
        }
        in->waits = false;
        report_progress(in);
        if ((in->task == TASK_VERIFY ? verify_group : restic_prune_repository)(in, &failure) == STATUS_OK) {
            continue;
        }
        const bool ends = maintenance_is_interrupted(&failure);
        if (ends || status == STATUS_OK) {
            *err = failure;
            status = group_is_repository(in->current) ? error_prefix(err, "Project %s", in->current->project)
                                                      : (int)err->code;
        }
        if (ends) {
            break;
        }
    }
    return status;
}

static bool has_work(const struct maintenance *in)
{
    for (size_t i = 0; i < in->survey.count; i++) {
        if (in->task == TASK_VERIFY || group_is_repository(&in->survey.groups[i])) {
            return true;
        }
    }
    return false;
}

/* A verification reads only what the target lists, so it must also say what is absent. */
static int warn_of_vanished(const struct maintenance *in, struct error *err)
{
    struct stored_name *expected = NULL;
    struct backup_catalog own;
    const size_t count = watch_expected(in->bucket.name, in->arena, &expected);
    if (count == 0) {
        return STATUS_OK;
    }
    if (listing_read_own(&in->bucket, in->arena, &own, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct stored_name *first = NULL;
    size_t vanished = 0;
    for (const struct stored_name *one = expected; one < expected + count; one++) {
        size_t k = 0;
        while (k < own.count && (own.backups[k].name.kind != one->kind ||
                                 (one->kind != STORED_DATABASE && own.backups[k].name.id != one->id))) {
            k++;
        }
        if (k == own.count && vanished++ == 0) {
            first = one;
        }
    }
    if (first != NULL) {
        op_warn(in->op, "%s has had backups of %s%s, but none is left. \"covey doctor\" says how to make new ones.",
                in->bucket.label, stored_subject(first, in->arena),
                vanished > 1 ? arena_printf(in->arena, " and %zu more", vanished - 1) : "");
    }
    return STATUS_OK;
}

/* A configuration alone restores no data. Deletions that await a prune show that the user knows. */
static int check_has_data(const struct maintenance *in, struct error *err)
{
    bool has_deleted = false;
    for (size_t k = 0; k < in->survey.count; k++) {
        const struct backup_group *group = &in->survey.groups[k];
        has_deleted = has_deleted || group->deleted_count > 0;
        for (size_t i = 0; i < group->backup_count; i++) {
            if (group->backups[i].name.kind != STORED_CONFIGURATION) {
                return warn_of_vanished(in, err);
            }
        }
    }
    error_set(err, STATUS_FAILED_PRECONDITION,
              "%s has no backups of instances, volumes or the database, only of the configuration", in->bucket.label);
    if (!has_deleted) {
        return STATUS_FAILED_PRECONDITION;
    }
    op_warn(in->op, "%s.", err->text);
    *err = (struct error)ERROR_INIT;
    return STATUS_OK;
}

static void show_verdicts(const struct maintenance *in)
{
    json_t *damaged = json_array(), *unchecked = json_array(), *projects = json_array();
    json_int_t good = 0;
    for (size_t k = 0; k < in->survey.count; k++) {
        const struct backup_group *group = &in->survey.groups[k];
        for (size_t i = 0; i < group->backup_count; i++) {
            const struct verdict *verdict = &group->state.verdicts[i];
            good += verdict->kind == VERDICT_GOOD;
            if (verdict->kind == VERDICT_DAMAGED) {
                json_array_append_new(damaged, json_string(group->backups[i].key));
            } else if (verdict->failed && json_array_size(unchecked) < UNCHECKED_SHOWN_MAX) {
                json_array_append_new(unchecked,
                                      json_pack("{s:s, s:s}", "key", group->backups[i].key, "reason", verdict->reason));
            }
        }
    }
    for (size_t i = 0; i < in->faulty_count; i++) {
        json_array_append_new(projects, json_string(in->faulty[i]));
    }
    op_set_metadata(in->op, "damaged", damaged);
    op_set_metadata(in->op, "unchecked", unchecked);
    op_set_metadata(in->op, "good", json_integer(good));
    op_set_metadata(in->op, "damaged_repositories", projects);
}

/* Fails unless everything could be read. Damage is a result, and has a condition of its own. */
static int verify_target(struct maintenance *in, struct error *err)
{
    const int status = maintain_groups(in, err);
    if (maintenance_is_interrupted(err)) {
        return status;
    }
    show_verdicts(in);
    struct target_survey verified = {arena_alloc(in->arena, (in->survey.count + 1) * sizeof *verified.groups), 0};
    for (size_t i = 0; i < in->survey.count; i++) {
        if (in->survey.groups[i].is_own || !in->scheduled) {
            verified.groups[verified.count++] = in->survey.groups[i];
        }
    }
    const struct survey_report report = survey_describe(&verified, in->arena);
    if (report.unchecked != NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "%s has %s", in->bucket.label, report.unchecked);
    }
    if (report.damage != NULL && !report.is_certain) {
        return error_set(err, STATUS_DATA_LOSS, "%s has %s", in->bucket.label, report.damage);
    }
    if (status != STATUS_OK) {
        return status;
    }
    return verify_configurations(in, err) == STATUS_OK ? verify_sets(in, err) : (int)err->code;
}

/* Takes the turn that maintenance_watch_begin() has given, and ends it. */
static int maintain_target(struct maintenance *in, struct error *err)
{
    int status = survey_read(&in->bucket, in->arena, &in->survey, err);
    const bool is_empty = status == STATUS_OK && !has_work(in);
    if (status == STATUS_OK) {
        status = in->task == TASK_VERIFY ? verify_target(in, err) : maintain_groups(in, err);
    } else {
        in->survey.count = 0;
    }
    maintenance_watch_end(in->bucket.name, in->task, in->scheduled, status, err);
    if (is_empty && !in->scheduled) {
        const bool needs_restic = in->task == TASK_PRUNE || in->bucket.format == BACKUP_FORMAT_RESTIC;
        return error_set(err, STATUS_FAILED_PRECONDITION, "%s has no backups%s", in->bucket.label,
                         needs_restic ? " in the restic format" : "");
    }
    const char *damage = in->task == TASK_VERIFY ? survey_describe(&in->survey, in->arena).damage : NULL;
    if (status != STATUS_OK) {
        return status;
    }
    if (damage != NULL) {
        return error_set(err, STATUS_DATA_LOSS, "%s has %s", in->bucket.label, damage);
    }
    return in->task == TASK_VERIFY && !in->scheduled ? check_has_data(in, err) : STATUS_OK;
}

static int run_task(struct op *op, enum maintenance_task task, const ProtobufCMessageDescriptor *descriptor,
                    struct error *err)
{
    const ProtobufCMessage *request = op_request(op, descriptor, err);
    if (request == NULL) {
        return (int)err->code;
    }
    const char *target = codec_get_string(request, "backup_target");
    const int64_t percent = codec_get_int(request, "percent");
    struct maintenance in = {.op = op,
                             .arena = op_arena(op),
                             .task = task,
                             .scheduled = codec_get_int(request, "scheduled") != 0,
                             .percent = percent > 0 ? percent : 100};
    if (bucket_of_target(target, in.arena, &in.bucket, err) != STATUS_OK ||
        maintenance_watch_begin(op, target, err) != STATUS_OK) {
        return (int)err->code;
    }
    in.bucket.patient = true;
    return maintain_target(&in, err);
}

static int verify_run(struct op *op, struct error *err)
{
    return run_task(op, TASK_VERIFY, &covey__v1__verify_backups_request__descriptor, err);
}

static int prune_run(struct op *op, struct error *err)
{
    return run_task(op, TASK_PRUNE, &covey__v1__prune_backups_request__descriptor, err);
}

static const struct op_kind kinds[MAINTENANCE_TASKS] = {{.type = KIND_BACKUP_VERIFY,
                                                         .description = "Verifying backups",
                                                         .class = OP_TASK,
                                                         .may_cancel = true,
                                                         .run = verify_run},
                                                        {.type = KIND_BACKUP_PRUNE,
                                                         .description = "Pruning backups",
                                                         .class = OP_TASK,
                                                         .may_cancel = true,
                                                         .run = prune_run}};

static int create_task(struct rpc_call *call, enum maintenance_task task, const ProtobufCMessage *request,
                       Covey__V1__Operation **response, struct error *err)
{
    struct bucket bucket;
    const int checks = bucket_of_target(codec_get_string(request, "backup_target"), rpc_arena(call), &bucket, err);
    const struct op_spec op = {.kind = &kinds[task], .request = request};
    return op_create_checked(call, &op, checks, response, err);
}

int verify_backups(struct rpc_call *call, const Covey__V1__VerifyBackupsRequest *request,
                   Covey__V1__Operation **response, struct error *err, void *ud)
{
    if (request->percent < 0 || request->percent > 100) {
        return error_invalid(err, "percent", "percent: must be from 1 to 100");
    }
    return create_task(call, TASK_VERIFY, &request->base, response, err);
}

int prune_backups(struct rpc_call *call, const Covey__V1__PruneBackupsRequest *request, Covey__V1__Operation **response,
                  struct error *err, void *ud)
{
    return create_task(call, TASK_PRUNE, &request->base, response, err);
}

void restic_maintenance_register(void)
{
    op_register(&kinds[TASK_VERIFY]);
    op_register(&kinds[TASK_PRUNE]);
}
