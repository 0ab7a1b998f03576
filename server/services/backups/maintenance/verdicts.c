/* Stores the state of each group as one JSON object in the target. See verdicts.h and maintenance.h.
 *
 * "verdicts" lists each distinct verdict with the digests of its backups' keys. A state of version 0.3 has
 * only "damaged", a list of keys, and "unrepaired". */
#include "maintenance.h"

#include "proto/core/json_text.h"
#include "server/services/backups/repository.h"
#include "server/services/backups/target.h"
#include <stdlib.h>
#include <string.h>

enum {
    DIGEST_DIGITS = 16,
    /* These keep the object below BUCKET_SMALL_BYTES_MAX. */
    INTACT_MAX = 80000, /* backups without a finding; further ones count as not verified */
    REASONS_MAX = 100,  /* further ones are replaced by MORE_REASONS */
};

#define LOST_REASON "Its restic repository was lost"
#define MORE_REASONS "\"covey backup verify\" shows the reason"

static const struct verdict unverified = {.kind = VERDICT_NOT_CHECKED, .reason = "It has not been verified yet"};

static const char *state_key(const struct backup_group *group, struct arena *arena)
{
    return group_is_repository(group)
               ? arena_printf(arena, BUCKET_RESTIC_DIRECTORY "state/%s", group->path + strlen(BUCKET_RESTIC_DIRECTORY))
               : arena_printf(arena, "%s/verification", group->cluster);
}

/* ---- reading ---- */

static void set_all(struct backup_group *group, struct verdict verdict)
{
    for (size_t i = 0; i < group->backup_count; i++) {
        group->state.verdicts[i] = verdict;
    }
}

static struct verdict parse_verdict(const json_t *entry, struct arena *arena)
{
    struct verdict verdict = {.reason = arena_strdup(arena, json_text(entry, "reason")),
                              .failed = json_is_true(json_object_get(entry, "failed")),
                              .attempted = true};
    for (enum verdict_kind kind = VERDICT_GOOD; kind <= VERDICT_DAMAGED; kind++) {
        if (str_eq(json_text(entry, "kind"), verdict_name(kind))) {
            verdict.kind = kind;
        }
    }
    return verdict;
}

static void read_verdicts(const json_t *entries, struct backup_group *group, struct arena *arena)
{
    struct verdict *distinct = arena_alloc(arena, (json_array_size(entries) + 1) * sizeof *distinct);
    json_t *by_digest = json_object();
    char digest[65];
    for (size_t i = 0; i < json_array_size(entries); i++) {
        const char *digests = json_text(json_array_get(entries, i), "backups");
        distinct[i] = parse_verdict(json_array_get(entries, i), arena);
        for (size_t at = 0, length = strlen(digests); at + DIGEST_DIGITS <= length; at += DIGEST_DIGITS) {
            json_object_setn_new(by_digest, digests + at, DIGEST_DIGITS, json_integer((json_int_t)i));
        }
    }
    for (size_t i = 0; i < group->backup_count; i++) {
        sha256_hex(group->backups[i].key, strlen(group->backups[i].key), digest);
        const json_t *number = json_object_getn(by_digest, digest, DIGEST_DIGITS);
        if (number != NULL) {
            group->state.verdicts[i] = distinct[json_integer_value(number)];
        }
    }
    json_decref(by_digest);
}

static void read_state_of_0_3(const json_t *object, struct backup_group *group, struct arena *arena)
{
    const json_t *keys = json_object_get(object, "damaged");
    struct group_state *state = &group->state;
    json_t *damaged = json_object();
    state->is_unconfirmed = json_array_size(keys) > 0 || *state->unrepaired != '\0';
    for (size_t i = 0; i < json_array_size(keys); i++) {
        json_object_set_new(damaged, json_string_value(json_array_get(keys, i)), json_true());
    }
    for (size_t i = 0; i < group->backup_count; i++) {
        if (json_object_get(damaged, group->backups[i].key) != NULL) {
            state->verdicts[i] = (struct verdict){
                VERDICT_DAMAGED, "An earlier version has reported damage, which \"covey backup verify\" must confirm",
                .attempted = true};
        } else if (*state->unrepaired != '\0') {
            state->verdicts[i] = (struct verdict){VERDICT_NOT_CHECKED, state->unrepaired, true, true};
        }
    }
    json_decref(damaged);
}

static void read_state(const json_t *object, struct backup_group *group, struct arena *arena)
{
    struct group_state *state = &group->state;
    state->done_ms[TASK_VERIFY] = json_integer_value(json_object_get(object, "verified_ms"));
    state->done_ms[TASK_PRUNE] = json_integer_value(json_object_get(object, "pruned_ms"));
    state->verifications = json_integer_value(json_object_get(object, "verifications"));
    state->failed_parts = json_integer_value(json_object_get(object, "failed_parts"));
    state->unrepaired = arena_strdup(arena, json_text(object, "unrepaired"));
    state->is_unconfirmed = json_is_true(json_object_get(object, "unconfirmed"));
    if (json_object_get(object, "verdicts") != NULL) {
        read_verdicts(json_object_get(object, "verdicts"), group, arena);
    } else {
        read_state_of_0_3(object, group, arena);
    }
}

/* A refused request has the same status as a wrong key. */
static enum state_source source_after(const struct bucket *bucket, const char *key, int status, struct arena *arena)
{
    const struct stored object = {.key = key, .name.encrypted = *bucket->encryption_keys != '\0'};
    if (status == STATUS_OK || status == STATUS_NOT_FOUND) {
        return status == STATUS_OK ? STATE_READ : STATE_ABSENT;
    }
    if (status == STATUS_DATA_LOSS) {
        return STATE_DAMAGED;
    }
    return status == STATUS_FAILED_PRECONDITION && target_has_other_key(bucket, &object, arena) ? STATE_OTHER_KEY
                                                                                                : STATE_UNREADABLE;
}

static void set_unreadable(struct backup_group *group, const char *cause, struct arena *arena)
{
    const char *reason = arena_printf(arena, "The results of the last verification cannot be read: %s", cause);
    group->state = (struct group_state){.source = STATE_UNREADABLE, .obstacle = reason, .unrepaired = ""};
    group->state.verdicts = arena_alloc(arena, (group->backup_count + 1) * sizeof(struct verdict));
    set_all(group, (struct verdict){.kind = VERDICT_NOT_CHECKED, .reason = reason});
}

static int load_stored(const struct bucket *bucket, struct backup_group *group, struct arena *arena, struct error *err)
{
    struct error why = ERROR_INIT;
    struct buf text = {0};
    const char *key = state_key(group, arena);
    const int status = bucket_get(bucket, key, &text, &why);
    json_t *object = status == STATUS_OK ? json_loadb(text.len > 0 ? text.data : "", text.len, 0, NULL) : NULL;
    buf_free(&text);
    const enum state_source source =
        status == STATUS_OK && object == NULL ? STATE_DAMAGED : source_after(bucket, key, status, arena);
    if (source == STATE_UNREADABLE) {
        set_unreadable(group, why.text, arena);
        *err = why;
        return status;
    }
    group->state = (struct group_state){.source = source, .obstacle = ""};
    group->state.verdicts = arena_alloc(arena, (group->backup_count + 1) * sizeof(struct verdict));
    set_all(group, unverified);
    read_state(object, group, arena);
    json_decref(object);
    return STATUS_OK;
}

void group_set_lost(struct backup_group *group)
{
    set_all(group, (struct verdict){.kind = VERDICT_DAMAGED, .reason = LOST_REASON, .attempted = true});
    group->state.unrepaired = "";
    group->state.is_unconfirmed = false;
}

static void set_without_config(struct backup_group *group)
{
    for (size_t i = 0; i < group->backup_count; i++) {
        if (group->state.verdicts[i].kind != VERDICT_DAMAGED) {
            group->state.verdicts[i] =
                (struct verdict){VERDICT_NOT_CHECKED, "Its restic repository has lost the file \"config\"",
                                 .failed = true, .attempted = true};
        }
    }
}

int group_load_state(const struct bucket *bucket, struct backup_group *group, struct arena *arena, struct error *err)
{
    enum repository_presence presence = REPOSITORY_PRESENT;
    if (load_stored(bucket, group, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (group_is_repository(group) && group->backup_count > 0 &&
        repository_find(bucket, group->path, arena, &presence, err) != STATUS_OK) {
        set_unreadable(group, err->text, arena);
        return (int)err->code;
    }
    if (presence == REPOSITORY_GONE) {
        group_set_lost(group);
    } else if (presence == REPOSITORY_WITHOUT_CONFIG) {
        set_without_config(group);
    }
    return STATUS_OK;
}

/* A state under a lost key is no obstacle, because the backups that it describes need that key too. */
static const char *find_obstacle(const struct bucket *bucket, const struct target_survey *survey, struct arena *arena)
{
    for (size_t i = 0; i < survey->count; i++) {
        const struct group_state *state = &survey->groups[i].state;
        if (state->source == STATE_UNREADABLE) {
            return state->obstacle;
        }
        if (state->source == STATE_DAMAGED) {
            return arena_printf(arena,
                                "The results of the last verification are damaged; run \"covey backup verify %s\"",
                                bucket->name);
        }
    }
    return NULL;
}

const struct verdict *verdicts_read(const struct bucket *bucket, const struct stored *backups, size_t count,
                                    struct arena *arena, const char **obstacle)
{
    struct verdict *verdicts = arena_alloc(arena, (count + 1) * sizeof *verdicts);
    struct place {
        size_t group, backup;
    } *places = arena_alloc(arena, (count + 1) * sizeof *places);
    struct target_survey survey = {0};
    for (size_t i = 0; i < count; i++) {
        struct backup_group *group = survey_group_of(&survey, &backups[i], arena);
        places[i] = (struct place){(size_t)(group - survey.groups), group->backup_count};
        group->backups = arena_grow(arena, group->backups, group->backup_count, sizeof *group->backups);
        group->backups[group->backup_count++] = backups[i];
    }
    struct error failure = ERROR_INIT;
    for (size_t i = 0; i < survey.count; i++) {
        if (failure.code == STATUS_UNAVAILABLE || failure.code == STATUS_DEADLINE_EXCEEDED) {
            set_unreadable(&survey.groups[i], failure.text, arena); /* each request would wait as long */
        } else {
            group_load_state(bucket, &survey.groups[i], arena, &failure); /* the verdicts have its error */
        }
    }
    for (size_t i = 0; i < count; i++) {
        verdicts[i] = survey.groups[places[i].group].state.verdicts[places[i].backup];
    }
    *obstacle = find_obstacle(bucket, &survey, arena);
    return verdicts;
}

/* ---- storing ---- */

struct verdict_class {
    struct verdict verdict;
    struct buf digests;
};

static bool is_same_verdict(const struct verdict *a, const struct verdict *b)
{
    return a->kind == b->kind && a->failed == b->failed && str_eq(a->reason, b->reason);
}

static size_t find_class(const struct verdict_class *classes, size_t count, const struct verdict *verdict)
{
    size_t i = 0;
    while (i < count && !is_same_verdict(&classes[i].verdict, verdict)) {
        i++;
    }
    return i;
}

static json_t *encode_verdicts(const struct backup_group *group, struct arena *arena)
{
    struct verdict_class *classes = NULL;
    size_t count = 0, intact = 0;
    char digest[65];
    for (size_t i = 0; i < group->backup_count; i++) {
        struct verdict verdict = group->state.verdicts[i];
        const bool has_finding = verdict.failed || verdict.kind == VERDICT_DAMAGED;
        if (!verdict.attempted || (!has_finding && ++intact > INTACT_MAX)) {
            continue;
        }
        if (has_finding && count >= REASONS_MAX && find_class(classes, count, &verdict) == count) {
            verdict.reason = MORE_REASONS;
        }
        const size_t at = find_class(classes, count, &verdict);
        if (at == count) {
            classes = arena_grow(arena, classes, count, sizeof *classes);
            classes[count++] = (struct verdict_class){.verdict = verdict};
        }
        sha256_hex(group->backups[i].key, strlen(group->backups[i].key), digest);
        buf_add(&classes[at].digests, digest, DIGEST_DIGITS);
    }
    json_t *entries = json_array();
    for (struct verdict_class *one = classes; json_array_size(entries) < count; one++) {
        const char *reason = one->verdict.reason;
        json_array_append_new(entries, json_pack("{s:s, s:s, s:b, s:s}", "kind", verdict_name(one->verdict.kind),
                                                 "reason", utf8_valid(reason, strlen(reason)) ? reason : MORE_REASONS,
                                                 "failed", one->verdict.failed, "backups", one->digests.data));
        buf_free(&one->digests);
    }
    return entries;
}

int group_store_state(const struct bucket *bucket, const struct backup_group *group, struct error *err)
{
    const struct group_state *state = &group->state;
    struct arena arena;
    arena_init(&arena);
    json_t *object = json_pack(
        "{s:I, s:I, s:I, s:I, s:o, s:s, s:b}", "verified_ms", (json_int_t)state->done_ms[TASK_VERIFY], "pruned_ms",
        (json_int_t)state->done_ms[TASK_PRUNE], "verifications", (json_int_t)state->verifications, "failed_parts",
        (json_int_t)state->failed_parts, "verdicts", encode_verdicts(group, &arena), "unrepaired", state->unrepaired,
        "unconfirmed", state->is_unconfirmed);
    char *text = json_dumps(object, JSON_COMPACT);
    if (text == NULL) {
        core_oom();
    }
    const int status = bucket_put(bucket, state_key(group, &arena), text, strlen(text), err);
    free(text);
    json_decref(object);
    arena_clear(&arena);
    return status == STATUS_OK ? STATUS_OK : error_prefix(err, "Failed to store the results");
}

int group_delete_state(const struct bucket *bucket, const struct backup_group *group, struct arena *arena,
                       struct error *err)
{
    return group->state.source == STATE_ABSENT ? STATUS_OK : bucket_delete(bucket, state_key(group, arena), arena, err);
}

int verdict_forget(const struct bucket *bucket, const struct stored *backup, struct arena *arena, struct error *err)
{
    struct target_survey survey;
    if (survey_read(bucket, arena, &survey, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct backup_group *group = survey_group_of(&survey, backup, arena);
    const struct stored *listed = group_find_backup(group, backup->key);
    if (listed == NULL || !group->state.verdicts[listed - group->backups].attempted) {
        return STATUS_OK;
    }
    group->state.verdicts[listed - group->backups] = unverified;
    const int status = group_store_state(bucket, group, err);
    restic_watch_deletion();
    return status;
}
