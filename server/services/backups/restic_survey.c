/* Finds the repositories of a target, and keeps the state of their maintenance. That is stored in the target, so a new
 * leader or a new cluster knows which backups are damaged. See restic.h. */
#include "restic.h"

#include "server/core/base/timestamp.h"
#include "server/core/scheduler/timetable.h"
#include <stdlib.h>
#include <string.h>

enum {
    NAMED_MAX = 5,        /* damaged backups in one message */
    STORED_MAX = 2000,    /* damaged backups in the state; each key has at most 1,024 bytes */
    LOOK_BACK_DAYS = 366, /* for a scheduled time; each minute costs a check */
    MS_PER_MINUTE = 60 * 1000,
};

static char *state_key(const struct restic_survey *repository)
{
    return xasprintf(BUCKET_RESTIC_DIRECTORY "state/%s", repository->path + strlen(BUCKET_RESTIC_DIRECTORY));
}

static int compare_key(const void *key, const void *backup)
{
    return strcmp(key, ((const struct stored *)backup)->key);
}

const struct stored *restic_find_backup(const struct restic_survey *repository, const char *key)
{
    return repository->backup_count == 0
               ? NULL
               : bsearch(key, repository->backups, repository->backup_count, sizeof *repository->backups, compare_key);
}

/* ---- the state ---- */

static void read_state(const json_t *state, struct restic_survey *repository, struct arena *arena)
{
    struct restic_state *out = &repository->state;
    const json_t *key = NULL;
    size_t i = 0;
    out->done_ms[RESTIC_VERIFY] = json_integer_value(json_object_get(state, "verified_ms"));
    out->done_ms[RESTIC_PRUNE] = json_integer_value(json_object_get(state, "pruned_ms"));
    out->verifications = json_integer_value(json_object_get(state, "verifications"));
    out->unrepaired = arena_strdup(arena, backup_text(state, "unrepaired"));
    out->damaged = arena_alloc(arena, (repository->backup_count + 1) * sizeof *out->damaged);
    for (; *out->unrepaired != '\0' && out->damaged_count < repository->backup_count; out->damaged_count++) {
        out->damaged[out->damaged_count] = repository->backups[out->damaged_count].key;
    }
    json_array_foreach(json_object_get(state, "damaged"), i, key)
    {
        const struct stored *backup =
            json_is_string(key) ? restic_find_backup(repository, json_string_value(key)) : NULL;
        if (backup != NULL && out->damaged_count < repository->backup_count) {
            out->damaged[out->damaged_count++] = backup->key;
        }
    }
}

/* A state that is damaged, or encrypted with a former key, counts as none. A verification is then due. */
int restic_load_state(const struct bucket *bucket, struct restic_survey *repository, struct arena *arena,
                      struct error *err)
{
    struct error why = ERROR_INIT;
    struct buf text = {0};
    char *key = state_key(repository);
    const int status = bucket_get(bucket, key, &text, &why);
    json_t *state = status == STATUS_OK ? json_loadb(text.data, text.len, 0, NULL) : NULL;
    read_state(state, repository, arena);
    json_decref(state);
    buf_free(&text);
    free(key);
    if (status == STATUS_OK || status == STATUS_NOT_FOUND || status == STATUS_DATA_LOSS ||
        status == STATUS_FAILED_PRECONDITION) {
        return STATUS_OK;
    }
    *err = why;
    return status;
}

int restic_store_state(const struct bucket *bucket, const struct restic_survey *repository, struct error *err)
{
    const struct restic_state *state = &repository->state;
    const bool too_many = *state->unrepaired == '\0' && state->damaged_count > STORED_MAX;
    json_t *damaged = json_array();
    for (size_t i = 0; i < state->damaged_count && !too_many && *state->unrepaired == '\0'; i++) {
        json_array_append_new(damaged, json_string(state->damaged[i]));
    }
    json_t *object = json_pack("{s:I, s:I, s:I, s:o, s:s}", "verified_ms", (json_int_t)state->done_ms[RESTIC_VERIFY],
                               "pruned_ms", (json_int_t)state->done_ms[RESTIC_PRUNE], "verifications",
                               (json_int_t)state->verifications, "damaged", damaged, "unrepaired",
                               too_many ? "too many backups are damaged to store their list" : state->unrepaired);
    char *text = json_dumps(object, JSON_COMPACT), *key = state_key(repository);
    if (text == NULL) {
        core_oom();
    }
    const int status = bucket_put(bucket, key, text, strlen(text), err);
    free(key);
    free(text);
    json_decref(object);
    return status;
}

/* ---- the repositories ---- */

struct surveying {
    struct arena *arena;
    const char *own_cluster;
    struct restic_survey *list;
    size_t count;
};

/* Keys are ordered, so the search from the end mostly ends at once. */
static struct restic_survey *repository_for(struct surveying *in, const char *key, const struct stored_name *name)
{
    const char *path = restic_path_of(key, in->arena);
    size_t i = in->count;
    while (i > 0 && !str_eq(in->list[i - 1].path, path)) {
        i--;
    }
    if (i == 0) {
        in->list = arena_grow(in->arena, in->list, in->count, sizeof *in->list);
        in->list[in->count] = (struct restic_survey){.path = path,
                                                     .cluster = name->cluster,
                                                     .project = name->project,
                                                     .is_own = str_eq(name->cluster, in->own_cluster),
                                                     .oldest_ms = INT64_MAX};
        i = ++in->count;
    }
    struct restic_survey *repository = &in->list[i - 1];
    repository->oldest_ms = name->created_ms < repository->oldest_ms ? name->created_ms : repository->oldest_ms;
    return repository;
}

int restic_survey(const struct bucket *bucket, struct arena *arena, struct restic_survey **out, size_t *count,
                  struct error *err)
{
    struct stored_name own = {0}, name = {0};
    struct stored *backups = NULL;
    const char **markers = NULL;
    size_t backup_count = 0, marker_count = 0;
    if (upload_identify(&own, arena, err) != STATUS_OK ||
        bucket_list_names(bucket, RESTIC_DELETED, arena, &markers, &marker_count, err) != STATUS_OK ||
        bucket_list(bucket, "", arena, &backups, &backup_count, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct surveying in = {.arena = arena, .own_cluster = own.cluster};
    for (size_t i = 0; i < backup_count; i++) {
        if (backups[i].name.restic) {
            struct restic_survey *one = repository_for(&in, backups[i].key, &backups[i].name);
            one->backups = arena_grow(arena, one->backups, one->backup_count, sizeof *one->backups);
            one->backups[one->backup_count++] = backups[i];
        }
    }
    for (size_t i = 0; i < marker_count; i++) {
        const char *key = markers[i] + strlen(RESTIC_DELETED);
        if (stored_parse(key, arena, &name) && name.restic) {
            struct restic_survey *one = repository_for(&in, key, &name);
            one->deleted = arena_grow(arena, one->deleted, one->deleted_count, sizeof key);
            one->deleted[one->deleted_count++] = key;
        }
    }
    for (size_t i = 0; i < in.count; i++) {
        if (restic_load_state(bucket, &in.list[i], arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    *out = in.list;
    *count = in.count;
    return STATUS_OK;
}

/* ---- schedules ---- */

/* Another cluster may still use its repository, so that is only pruned after a deletion. */
bool restic_is_scheduled(const struct restic_survey *repository, enum restic_task task, int64_t *since_ms)
{
    const int64_t done_ms = repository->state.done_ms[task];
    *since_ms = done_ms != 0 ? done_ms : repository->oldest_ms;
    return task == RESTIC_VERIFY ? repository->is_own && repository->backup_count > 0
                                 : repository->is_own || repository->deleted_count > 0;
}

bool restic_is_due(const struct bucket *bucket, enum restic_task task, int64_t since_ms, int64_t until_ms)
{
    const char *schedule = task == RESTIC_VERIFY ? bucket->verify_schedule : bucket->prune_schedule;
    const int64_t first = since_ms / MS_PER_MINUTE + 1, last = until_ms / MS_PER_MINUTE;
    const int64_t earliest = last - (int64_t)LOOK_BACK_DAYS * 24 * 60;
    const struct timetable_round minutes = {.first_minute = first > earliest ? first : earliest, .last_minute = last};
    return !str_empty(schedule) && !str_eq(schedule, "@never") && timetable_due(&minutes, schedule, task, 0) != 0;
}

/* ---- reports ---- */

const char *restic_describe_damage(const struct restic_survey *repositories, size_t count, struct arena *arena)
{
    const char *names = "", *unrepaired = "";
    size_t damaged = 0;
    for (const struct restic_survey *one = repositories; one < repositories + count; one++) {
        for (size_t i = 0; i < one->state.damaged_count; i++) {
            if (damaged++ < NAMED_MAX) {
                names = arena_printf(arena, "%s%s%s", names, damaged > 1 ? ", " : "", one->state.damaged[i]);
            }
        }
        if (*one->state.unrepaired != '\0' && one->state.damaged_count > 0) {
            unrepaired = arena_printf(arena, " (the extent of the damage is unknown: %.200s)", one->state.unrepaired);
        }
    }
    if (damaged == 0) {
        return NULL;
    }
    return arena_printf(arena, "%zu damaged backup%s%s: %s%s", damaged, damaged > 1 ? "s" : "", unrepaired, names,
                        damaged > NAMED_MAX ? ", and those that \"covey backup target show\" lists" : "");
}

int list_backup_repositories(struct rpc_call *call, const Covey__V1__ListBackupRepositoriesRequest *request,
                             Covey__V1__ListBackupRepositoriesResponse **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct bucket bucket;
    struct restic_survey *list = NULL;
    size_t count = 0;
    if (bucket_of_target(request->backup_target, arena, &bucket, err) != STATUS_OK ||
        restic_survey(&bucket, arena, &list, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__V1__ListBackupRepositoriesResponse *out = arena_alloc(arena, sizeof *out);
    covey__v1__list_backup_repositories_response__init(out);
    out->repositories = arena_alloc(arena, (count + 1) * sizeof(void *));
    for (const struct restic_survey *one = list; out->n_repositories < count; one++) {
        Covey__V1__BackupRepository *shown = arena_alloc(arena, sizeof *shown);
        json_t *repository = restic_repository(&bucket, one->path);
        covey__v1__backup_repository__init(shown);
        shown->cluster = (char *)one->cluster;
        shown->project = (char *)one->project;
        shown->location = arena_strdup(arena, restic_text(repository, "location"));
        shown->backups = (int64_t)one->backup_count;
        shown->verified_at = timestamp_make(one->state.done_ms[RESTIC_VERIFY] * 1000000, arena);
        shown->damaged = (char **)one->state.damaged;
        shown->n_damaged = one->state.damaged_count;
        out->repositories[out->n_repositories++] = shown;
        json_decref(repository);
    }
    *response = out;
    return STATUS_OK;
}
