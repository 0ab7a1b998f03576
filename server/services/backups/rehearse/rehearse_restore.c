/* Restores the newest backup into the project of a rehearsal, with the same method that a real recovery uses. */
#include "rehearse_run.h"

#include "covey/v1/backup_recovery.pb-c.h"
#include "proto/rpc/refusal.h"
#include "server/cluster/members.h"
#include "server/core/operations/warn.h"
#include "server/model/advice.h"
#include "server/model/keys/project_name.h"
#include "server/services/backups/bucket.h"
#include "server/services/volumes/volumes.h"
#include <string.h>

typedef Covey__V1__RecoverBackupRequest Recovery;
typedef Covey__V1__RecoveryPlan Plan;

static int call_recovery(const struct rehearsal_run *run, const Recovery *request, Covey__V1__Operation **out,
                         struct error *err)
{
    return rehearse__call("covey.v1.BackupRecovery", "RecoverBackup", &request->base, out, op_arena(run->op), err);
}

static const Plan *make_plan(const struct rehearsal_run *run, const Recovery *request, struct error *err)
{
    Recovery dry_run = *request;
    Covey__V1__Operation *operation = NULL;
    dry_run.dry_run = true;
    if (call_recovery(run, &dry_run, &operation, err) != STATUS_OK) {
        return NULL;
    }
    json_t *metadata = rehearse__metadata(operation);
    const Plan *plan = (const Plan *)codec_from_json(&covey__v1__recovery_plan__descriptor,
                                                     json_object_get(metadata, "plan"), op_arena(run->op), err);
    json_decref(metadata);
    if (plan != NULL && plan->n_objects == 0) {
        error_set(err, STATUS_INTERNAL, "The plan of the recovery is empty");
        return NULL;
    }
    return plan;
}

/* ---- disk space ---- */

static int64_t bytes_in_pool(const Plan *plan, const char *pool)
{
    int64_t bytes = 0;
    for (size_t i = 0; i < plan->n_objects; i++) {
        const Covey__V1__RecoveredObject *object = plan->objects[i];
        if (str_eq(object->pool, pool)) { /* the archives of released versions have only their compressed size */
            bytes += object->data_bytes > 0 ? object->data_bytes : object->size;
        }
    }
    return bytes;
}

/* Sets the pools that rehearse__pause() watches. */
static void list_pools(struct rehearsal_run *run, const Plan *plan)
{
    run->pools = arena_alloc(op_arena(run->op), plan->n_objects * sizeof *run->pools);
    run->pool_count = 0;
    for (size_t i = 0; i < plan->n_objects; i++) {
        size_t k = 0;
        while (k < run->pool_count && !str_eq(run->pools[k], plan->objects[i]->pool)) {
            k++;
        }
        if (k == run->pool_count) {
            run->pools[run->pool_count++] = plan->objects[i]->pool;
        }
    }
}

static int check_pools(const struct rehearsal_run *run, const Plan *plan, uint64_t member, struct error *err)
{
    struct rehearsal_run planned = *run;
    list_pools(&planned, plan);
    for (size_t i = 0; i < planned.pool_count; i++) {
        if (rehearse__check_space(planned.pools[i], member, bytes_in_pool(plan, planned.pools[i]), err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- the member ---- */

/* Returns the name of a member that has the space and may run the copy, or NULL. */
static char *find_other_member(const struct rehearsal_run *run, const Recovery *request, const Plan *plan)
{
    const struct view *view = view_get();
    Recovery elsewhere = *request;
    char *found = NULL;
    for (size_t i = 0; i < view->message->n_members && found == NULL; i++) {
        const Covey__Internal__V1__ViewMember *member = view->message->members[i];
        elsewhere.target = member->name;
        if (rehearse__member_serves(member->id) && check_pools(run, plan, member->id, ERROR_IGNORED) == STATUS_OK &&
            make_plan(run, &elsewhere, ERROR_IGNORED) != NULL) {
            found = arena_strdup(op_arena(run->op), member->name);
        }
    }
    view_unref(view);
    return found;
}

/* Sets request->target: the member that a recovery would choose, unless only others have the space. */
static int choose_member(const struct rehearsal_run *run, Recovery *request, struct error *err)
{
    uint64_t member = 0;
    const Plan *plan = make_plan(run, request, err);
    if (plan == NULL || target_resolve(the_daemon, plan->location, &member, err) != STATUS_OK) {
        return (int)err->code;
    }
    char *other =
        check_pools(run, plan, member, ERROR_IGNORED) != STATUS_OK ? find_other_member(run, request, plan) : NULL;
    request->target = other != NULL ? other : plan->location;
    return STATUS_OK;
}

static int occupy_member(struct rehearsal_run *run, Recovery *request, struct error *err)
{
    uint64_t member = daemon_id(the_daemon);
    if ((str_empty(request->target) && daemon_clustered(the_daemon) && choose_member(run, request, err) != STATUS_OK) ||
        (!str_empty(request->target) && target_resolve(the_daemon, request->target, &member, err) != STATUS_OK)) {
        return (int)err->code;
    }
    op_set_metadata(run->op, "member", json_string(!str_empty(request->target) ? request->target : "none"));
    return rehearse__occupy_member(run, member, err);
}

/* ---- missing volumes ---- */

struct completeness {
    const struct rehearsal_run *run;
    const Plan *plan;
};

/* `path` is POOL/NAME. */
static bool is_left_out_on_purpose(struct sql *sql, const struct rehearsal_run *run, const char *path)
{
    struct arena *arena = op_arena(run->op);
    const size_t len = strcspn(path, "/");
    const struct volume_filter filter = {.pool = arena_strndup(arena, path, len),
                                         .project = run->source_project,
                                         .name = path + len + (path[len] == '/')};
    struct volume *volumes = NULL;
    size_t count = 0;
    bool left_out = volumes_load(sql, &filter, arena, &volumes, &count, ERROR_IGNORED) == STATUS_OK && count > 0;
    for (size_t i = 0; i < count && left_out; i++) {
        left_out = volumes[i].iso || str_eq(settings_get(&volumes[i].config, "backups.schedule"), "@never");
    }
    return left_out;
}

static int read_completeness(struct sql *sql, void *ud, struct error *err)
{
    const struct completeness *in = ud;
    for (size_t i = 0; i < in->plan->n_notes; i++) {
        const Covey__V1__RecoveryNote *note = in->plan->notes[i];
        const bool of_volume = str_eq(note->missing_kind, "volume");
        if (note->incomplete && !of_volume) {
            return error_set(err, STATUS_FAILED_PRECONDITION, "The backup is incomplete: %s", note->text);
        }
        if (note->incomplete && !is_left_out_on_purpose(sql, in->run, note->missing_name)) {
            error_set(err, STATUS_FAILED_PRECONDITION,
                      "The targets that can be read have no backup of the attached volume %s", note->missing_name);
            return error_hint_shell(err, "to send the volume now, run \"covey backup create %s %s%s\"",
                                    in->run->request->backup_target,
                                    shell_word(note->missing_name, op_arena(in->run->op)),
                                    project_option(in->run->source_project, op_arena(in->run->op)));
        }
    }
    return STATUS_OK;
}

/* ---- the recovery ---- */

/* A volume with its own schedule has its own retention, which must know the result too. */
static void list_volume_keys(struct rehearsal_run *run, const Plan *plan, const struct stored_name *chosen)
{
    struct arena *arena = op_arena(run->op);
    run->volume_keys = arena_alloc(arena, plan->n_objects * sizeof *run->volume_keys);
    for (size_t i = 1; i < plan->n_objects; i++) {
        struct stored_name name;
        if (stored_parse(plan->objects[i]->key, arena, &name) && name.created_ms != chosen->created_ms) {
            run->volume_keys[run->volume_key_count++] = plan->objects[i]->key;
        }
    }
}

static void warn_of_other_targets(const struct rehearsal_run *run, const Plan *plan)
{
    for (size_t i = 0; plan != NULL && i < plan->n_notes; i++) {
        if (!str_empty(plan->notes[i]->other_target)) {
            op_warn(run->op, "%s.", plan->notes[i]->text);
        }
    }
}

int rehearse__restore(struct rehearsal_run *run, struct error *err)
{
    Recovery request = COVEY__V1__RECOVER_BACKUP_REQUEST__INIT;
    Covey__V1__Operation *operation = NULL;
    request.backup_target = run->request->backup_target;
    request.project = (char *)run->source_project;
    request.source = run->request->instance;
    request.to_project = (char *)run->project;
    request.target = run->request->target;
    request.name = run->request->instance;
    request.without_snapshots = true;
    request.allow_incomplete = true;
    if (occupy_member(run, &request, err) != STATUS_OK) {
        return (int)err->code;
    }
    const Plan *plan = make_plan(run, &request, err); /* the wait may have been long */
    warn_of_other_targets(run, plan);
    if (plan == NULL ||
        daemon_read(the_daemon, DB_LINEARIZABLE, read_completeness, &(struct completeness){run, plan}, NULL, err) !=
            STATUS_OK ||
        check_pools(run, plan, run->member, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct stored_name chosen = {0};
    run->source_id = stored_parse(plan->objects[0]->key, op_arena(run->op), &chosen) ? chosen.id : 0;
    list_pools(run, plan);
    list_volume_keys(run, plan, &chosen);
    run->has_begun = true;
    run->key = plan->objects[0]->key;
    request.key = plan->objects[0]->key;
    request.source = "";
    op_set_metadata(run->op, "key", json_string(plan->objects[0]->key));
    op_set_metadata(run->op, "stage", json_string("restoring"));
    if (call_recovery(run, &request, &operation, err) != STATUS_OK ||
        rehearse__await(run, &operation, INT64_MAX, err) != STATUS_OK ||
        rehearse__outcome(operation, err) != STATUS_OK) {
        return error_prefix(err, "Failed to restore the backup");
    }
    return STATUS_OK;
}
