/* Divides the backups of a target into groups, says when their maintenance is due, and reports its results. See
 * maintenance.h. */
#include "maintenance.h"

#include "proto/core/json_text.h"
#include "server/core/base/timestamp.h"
#include "server/core/scheduler/timetable.h"
#include "server/services/backups/repository.h"
#include "server/services/backups/target.h"
#include <stdlib.h>
#include <string.h>

enum {
    NAMED_MAX = 5,        /* backups in one message */
    LOOK_BACK_DAYS = 366, /* for a scheduled time; each minute costs a check */
    MS_PER_MINUTE = 60 * 1000,
};

/* ---- the groups ---- */

static int compare_key(const void *key, const void *backup)
{
    return strcmp(key, ((const struct stored *)backup)->key);
}

const struct stored *group_find_backup(const struct backup_group *group, const char *key)
{
    return group->backup_count == 0
               ? NULL
               : bsearch(key, group->backups, group->backup_count, sizeof *group->backups, compare_key);
}

/* Keys are ordered, so the search from the end mostly ends at once. The key has the cluster's ID as it was stored. */
struct backup_group *survey_group_of(struct target_survey *survey, const struct stored *backup, struct arena *arena)
{
    const char *path = backup->name.restic ? restic_path_of(backup->key, arena) : "";
    const char *cluster = arena_strndup(arena, backup->key, strcspn(backup->key, "/"));
    size_t i = survey->count;
    while (i > 0 && !(str_eq(survey->groups[i - 1].path, path) && str_eq(survey->groups[i - 1].cluster, cluster))) {
        i--;
    }
    if (i == 0) {
        survey->groups = arena_grow(arena, survey->groups, survey->count, sizeof *survey->groups);
        survey->groups[survey->count] = (struct backup_group){.cluster = cluster,
                                                              .path = path,
                                                              .project = *path != '\0' ? backup->name.project : "",
                                                              .oldest_ms = INT64_MAX};
        i = ++survey->count;
    }
    struct backup_group *group = &survey->groups[i - 1];
    group->oldest_ms = backup->name.created_ms < group->oldest_ms ? backup->name.created_ms : group->oldest_ms;
    return group;
}

struct backup_group *survey_find_repository(const struct target_survey *survey, const char *path)
{
    for (size_t i = 0; i < survey->count; i++) {
        if (str_eq(survey->groups[i].path, path)) {
            return &survey->groups[i];
        }
    }
    return NULL;
}

/* The snapshots are listed after the backups, so each backup has its own among them. */
static int inspect_repository(const struct bucket *bucket, struct backup_group *group, struct arena *arena,
                              struct error *err)
{
    if (!group_is_repository(group) || group->backup_count == 0) {
        return STATUS_OK;
    }
    const struct stored *last = &group->backups[0];
    for (size_t i = 1; i < group->backup_count; i++) {
        last = stored_order(&group->backups[i]) > stored_order(last) ? &group->backups[i] : last;
    }
    group->needs_other_key = !group->is_own && group->deleted_count > 0 && target_has_other_key(bucket, last, arena);
    if (group->state.source == STATE_UNREADABLE) {
        return STATUS_OK;
    }
    return repository_count_snapshots(bucket, group->path, arena, &group->snapshot_count, err);
}

int survey_read(const struct bucket *bucket, struct arena *arena, struct target_survey *out, struct error *err)
{
    struct stored_name own = {0};
    struct stored *backups = NULL;
    const char **markers = NULL;
    size_t backup_count = 0, marker_count = 0;
    *out = (struct target_survey){0};
    if (upload_identify(&own, arena, err) != STATUS_OK ||
        bucket_list_names(bucket, RESTIC_DELETED, arena, &markers, &marker_count, err) != STATUS_OK ||
        bucket_list(bucket, "", arena, &backups, &backup_count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < backup_count; i++) {
        struct backup_group *group = survey_group_of(out, &backups[i], arena);
        group->backups = arena_grow(arena, group->backups, group->backup_count, sizeof *group->backups);
        group->backups[group->backup_count++] = backups[i];
    }
    for (size_t i = 0; i < marker_count; i++) {
        struct stored deleted = {.key = markers[i] + strlen(RESTIC_DELETED)};
        if (stored_parse(deleted.key, arena, &deleted.name) && deleted.name.restic) {
            struct backup_group *group = survey_group_of(out, &deleted, arena);
            group->deleted = arena_grow(arena, group->deleted, group->deleted_count, sizeof deleted.key);
            group->deleted[group->deleted_count++] = deleted.key;
        }
    }
    for (size_t i = 0; i < out->count; i++) {
        struct error why = ERROR_INIT;
        const int status = group_load_state(bucket, &out->groups[i], arena, &why);
        if (status == STATUS_UNAVAILABLE || status == STATUS_DEADLINE_EXCEEDED || maintenance_is_interrupted(&why)) {
            *err = why;
            return status;
        }
        out->groups[i].is_own = str_eq(out->groups[i].cluster, own.cluster);
        if (inspect_repository(bucket, &out->groups[i], arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- schedules ---- */

/* Another cluster may still use its repository, so that is only pruned after a deletion. Without its key,
 * that is left to the other cluster. */
bool group_is_scheduled(const struct backup_group *group, enum maintenance_task task, int64_t *since_ms)
{
    const int64_t done_ms = group->state.done_ms[task];
    *since_ms = done_ms != 0 ? done_ms : group->oldest_ms;
    /* A time from a wrong clock must not suspend the schedule. Unconfirmed damage may only be a lack of the index. */
    if (done_ms > time_unix_ns() / 1000000 + CATALOG_CLOCK_TOLERANCE_MS ||
        (task == TASK_VERIFY && group->state.is_unconfirmed)) {
        *since_ms = 1;
    }
    if (task == TASK_PRUNE) {
        return group_is_repository(group) && (group->is_own || (group->deleted_count > 0 && !group->needs_other_key));
    }
    return group->is_own && group->backup_count > 0;
}

bool maintenance_is_due(const struct bucket *bucket, enum maintenance_task task, int64_t since_ms, int64_t until_ms)
{
    const char *schedule = task == TASK_VERIFY ? bucket->verify_schedule : bucket->prune_schedule;
    const int64_t first = since_ms / MS_PER_MINUTE + 1, last = until_ms / MS_PER_MINUTE;
    const int64_t earliest = last - (int64_t)LOOK_BACK_DAYS * 24 * 60;
    const struct timetable_round minutes = {.first_minute = first > earliest ? first : earliest, .last_minute = last};
    return !str_empty(schedule) && !str_eq(schedule, "@never") && timetable_due(&minutes, schedule, task, 0) != 0;
}

/* ---- reports ---- */

struct tally {
    size_t count;
    const char *keys;
};

static void tally_add(struct tally *tally, const char *key, struct arena *arena)
{
    if (tally->count++ < NAMED_MAX) {
        tally->keys = tally->count > 1 ? arena_printf(arena, "%s, %s", tally->keys, key) : key;
    }
}

static const char *describe_damage(const struct tally *damaged, const char *unrepaired, struct arena *arena)
{
    const char *extent =
        unrepaired != NULL ? arena_printf(arena, "damage of unknown extent (%.300s)", unrepaired) : NULL;
    if (damaged->count == 0) {
        return extent;
    }
    return arena_printf(arena, "%s%s%zu damaged backup%s: %s%s", extent != NULL ? extent : "",
                        extent != NULL ? " and " : "", damaged->count, damaged->count > 1 ? "s" : "", damaged->keys,
                        damaged->count > NAMED_MAX ? ", and those that \"covey backup list\" shows" : "");
}

/* A repository that was emptied or created again looks normal, until a verification compares its snapshots with the
 * backups. Another cluster's damage may be known under a key that this one lacks. */
static bool lacks_snapshots(const struct backup_group *group)
{
    size_t usable = 0;
    for (size_t i = 0; i < group->backup_count; i++) {
        usable += group->state.verdicts[i].kind != VERDICT_DAMAGED;
    }
    return group->is_own && group_is_repository(group) && group->state.source != STATE_UNREADABLE &&
           group->snapshot_count < usable;
}

struct survey_report survey_describe(const struct target_survey *survey, struct arena *arena)
{
    struct survey_report report = {.is_certain = true};
    struct tally damaged = {0};
    const char *unrepaired = NULL, *example = NULL;
    size_t unchecked = 0;
    for (size_t k = 0; k < survey->count; k++) {
        const struct backup_group *group = &survey->groups[k];
        const struct group_state *state = &group->state;
        const bool is_unrepaired = *state->unrepaired != '\0' && group->backup_count > 0;
        for (size_t i = 0; i < group->backup_count; i++) {
            const struct verdict *verdict = &state->verdicts[i];
            if (verdict->kind == VERDICT_DAMAGED) {
                tally_add(&damaged, group->backups[i].key, arena);
                report.is_certain = report.is_certain && !state->is_unconfirmed;
            } else if (verdict->failed && !is_unrepaired && unchecked++ == 0) {
                example = arena_printf(arena, "%s: %s", group->backups[i].key, verdict->reason);
            }
        }
        if (is_unrepaired) {
            unrepaired = state->unrepaired;
            report.is_certain = false;
        } else if (lacks_snapshots(group)) {
            unrepaired = arena_printf(arena, "the restic repository %s has fewer snapshots than backups", group->path);
            report.is_certain = false;
        }
        if (state->source == STATE_UNREADABLE) {
            report.obstacle = state->obstacle;
        }
    }
    report.damage = describe_damage(&damaged, unrepaired, arena);
    if (unchecked > 0) {
        report.unchecked = arena_printf(arena, "%zu backup%s that could not be checked%s %s", unchecked,
                                        unchecked > 1 ? "s" : "", unchecked > 1 ? ", such as" : ":", example);
    }
    return report;
}

static Covey__V1__BackupRepository *show_repository(const struct bucket *bucket, const struct backup_group *group,
                                                    struct arena *arena)
{
    Covey__V1__BackupRepository *shown = arena_alloc(arena, sizeof *shown);
    json_t *repository = restic_repository(bucket, group->path);
    covey__v1__backup_repository__init(shown);
    shown->cluster = (char *)group->cluster;
    shown->project = (char *)group->project;
    shown->location = arena_strdup(arena, json_text(repository, "location"));
    shown->backups = (int64_t)group->backup_count;
    shown->verified_at = timestamp_make(group->state.done_ms[TASK_VERIFY] * 1000000, arena);
    shown->problem = (char *)group->state.obstacle;
    shown->damaged = arena_alloc(arena, (group->backup_count + 1) * sizeof *shown->damaged);
    shown->unchecked = arena_alloc(arena, (group->backup_count + 1) * sizeof *shown->unchecked);
    for (size_t i = 0; i < group->backup_count; i++) {
        const struct verdict *verdict = &group->state.verdicts[i];
        if (verdict->kind == VERDICT_DAMAGED) {
            shown->damaged[shown->n_damaged++] = (char *)group->backups[i].key;
        } else if (verdict->failed) {
            shown->unchecked[shown->n_unchecked++] = (char *)group->backups[i].key;
            shown->problem = (char *)verdict->reason;
        }
    }
    json_decref(repository);
    return shown;
}

int list_backup_repositories(struct rpc_call *call, const Covey__V1__ListBackupRepositoriesRequest *request,
                             Covey__V1__ListBackupRepositoriesResponse **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct bucket bucket;
    struct target_survey survey;
    if (bucket_of_target(request->backup_target, arena, &bucket, err) != STATUS_OK ||
        survey_read(&bucket, arena, &survey, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__V1__ListBackupRepositoriesResponse *out = arena_alloc(arena, sizeof *out);
    covey__v1__list_backup_repositories_response__init(out);
    out->repositories = arena_alloc(arena, (survey.count + 1) * sizeof(void *));
    for (size_t i = 0; i < survey.count; i++) {
        if (group_is_repository(&survey.groups[i])) {
            out->repositories[out->n_repositories++] = show_repository(&bucket, &survey.groups[i], arena);
        }
    }
    *response = out;
    return STATUS_OK;
}
