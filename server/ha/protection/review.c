/* Warns of requests that weaken the protection of an instance. It is the reviewer of server/core/base/review.h: each
 * write assesses the instances that it has touched, and the end of the request compares the first state of each with
 * its last. */
#include "server/core/base/review.h"

#include "assess.h"
#include "protection.h"
#include "server/model/sql_values.h"
#include "server/model/storage/storage_keys.h"
#include "server/services/pools/rules.h"
#include "touched.h"

#include <stdlib.h>
#include <uthash.h>

enum {
    NAMES_SHOWN_MAX = 5, /* in one warning; the other instances are counted */
    /* All other writes wait for a review. It therefore ends after this time, but not before so many instances. */
    REVIEW_MS = 1000,
    REVIEWED_MIN = 200,
};

struct reviewed_instance {
    int64_t id;
    struct protection before, after; /* `instance` is NULL in a state that has none, or in which it is unprotected */
    UT_hash_handle hh;
};

struct review {
    struct arena arena;
    struct touch *touches; /* of the running write */
    size_t touch_count;
    struct reviewed_instance *instances;
    size_t skipped;  /* instances for which the time did not suffice */
    bool incomplete; /* a state could not be read, or the search for instances took too long */
};

static void note_row(struct review **slot, const struct changed_row *row)
{
    const struct touch touch = touch_of_row(row);
    if (touch.kind == TOUCH_NONE) {
        return;
    }
    if (*slot == NULL) {
        *slot = xcalloc(1, sizeof **slot);
        arena_init(&(*slot)->arena);
    }
    struct review *review = *slot;
    review->touches = arena_grow(&review->arena, review->touches, review->touch_count, sizeof touch);
    review->touches[review->touch_count++] = touch;
}

static void destroy_review(struct review *review)
{
    HASH_CLEAR(hh, review->instances);
    arena_clear(&review->arena);
    free(review);
}

/* ---- after each write ---- */

/* One query spares an instance without any protection the loading of its configuration. */
static int may_be_protected(struct sql *sql, int64_t id, bool *may, struct error *err)
{
    int64_t found = 0;
    const int status =
        sql_get_int(sql, &found, err,
                    "SELECT EXISTS (SELECT 1 FROM instances_config WHERE instance_id = ?1 AND key IN (?2, ?3))"
                    " OR EXISTS (SELECT 1 FROM instances_profiles JOIN profiles_config USING (profile_id)"
                    "  WHERE instance_id = ?1 AND key IN (?2, ?3))"
                    " OR EXISTS (SELECT 1 FROM instances i JOIN storage_pools o ON o.id = i.storage_pool_id"
                    "  WHERE i.id = ?1 AND o." POOL_REMOTE ")",
                    "iss", id, "backups.schedule", "replica.members");
    *may = found != 0;
    return status;
}

/* An unprotected instance deserves a warning too if it gets a schedule that its project forbids. */
static int may_be_forbidden(struct sql *sql, int64_t id, bool *may, struct error *err)
{
    int64_t found = 0;
    const int status = sql_get_int(sql, &found, err,
                                   "SELECT count(*) FROM instances i JOIN projects_config c USING (project_id)"
                                   " WHERE i.id = ?1 AND c.key = 'restricted' AND NOT EXISTS (SELECT 1"
                                   "  FROM projects_config WHERE project_id = i.project_id"
                                   "  AND key = 'restricted.backups' AND value = 'allow')",
                                   "i", id);
    return status != STATUS_OK || found == 0 ? status : may_be_protected(sql, id, may, err);
}

static int assess_state(struct sql *sql, int64_t id, struct arena *arena, struct protection *out, struct error *err)
{
    const struct online_members unknown = {0}; /* a write may take no lock, and both states must be assessed alike */
    struct instance *instance = NULL;
    int64_t exists = 0;
    *out = (struct protection){0};
    const int status = sql_get_int(
        sql, &exists, err, "SELECT count(*) FROM instances WHERE id = ?1 AND phase = " SQL_PHASE_CREATED, "i", id);
    if (status != STATUS_OK || exists == 0) {
        return status;
    }
    if (instance_load_id(sql, id, arena, &instance, err) != STATUS_OK ||
        protection__assess(sql, instance, &unknown, arena, out, err) != STATUS_OK) {
        *out = (struct protection){0};
        return (int)err->code;
    }
    return STATUS_OK;
}

static int review_instance(struct review *review, struct sql *before, struct sql *after, int64_t id, struct error *err)
{
    struct reviewed_instance *one = NULL;
    HASH_FIND(hh, review->instances, &id, sizeof id, one);
    if (one == NULL) {
        bool may = false;
        one = arena_alloc(&review->arena, sizeof *one);
        *one = (struct reviewed_instance){.id = id};
        HASH_ADD(hh, review->instances, id, sizeof one->id, one);
        if (may_be_protected(before, id, &may, err) != STATUS_OK ||
            (!may && may_be_forbidden(after, id, &may, err) != STATUS_OK) ||
            (may && assess_state(before, id, &review->arena, &one->before, err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    return one->before.instance != NULL ? assess_state(after, id, &review->arena, &one->after, err) : STATUS_OK;
}

static int review_touched(struct review *review, struct sql *before, struct sql *after, struct error *err)
{
    struct id_list ids;
    const int64_t until_ms = time_mono_ms() + REVIEW_MS;
    struct search_limit limit = {.until_ms = until_ms, .steps_min = REVIEWED_MIN};
    if (touched_instances(before, after, review->touches, review->touch_count, &limit, &review->arena, &ids, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    review->incomplete = review->incomplete || limit.is_reached;
    for (size_t i = 0; i < ids.count; i++) {
        if (i >= REVIEWED_MIN && time_mono_ms() >= until_ms) {
            review->skipped += ids.count - i;
            break;
        }
        if (review_instance(review, before, after, ids.items[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* The write is not refused for the sake of its warnings. */
static void end_write(struct review *review, struct sql *before, struct sql *after)
{
    struct error err = ERROR_INIT;
    if (after != NULL && review->touch_count > 0 && review_touched(review, before, after, &err) != STATUS_OK) {
        log_warn("protection.review", "error=\"%s\"", err.text);
        review->incomplete = true;
    }
    review->touches = NULL;
    review->touch_count = 0;
}

/* ---- at the end of the request ---- */

struct finding { /* one sentence, with all instances to which it applies */
    const char *text;
    const char *names;
    size_t count;
    UT_hash_handle hh;
};

static const char *name_of(const struct instance *instance, struct arena *arena)
{
    if (str_eq(instance->project, "default")) {
        return arena_printf(arena, "\"%s\"", instance->name);
    }
    return arena_printf(arena, "\"%s\" in project \"%s\"", instance->name, instance->project);
}

static void add_finding(struct finding **findings, const char *text, const struct instance *instance,
                        struct arena *arena)
{
    struct finding *one = NULL;
    HASH_FIND_STR(*findings, text, one);
    if (one == NULL) {
        one = arena_alloc(arena, sizeof *one);
        *one = (struct finding){.text = text, .names = name_of(instance, arena)};
        HASH_ADD_KEYPTR(hh, *findings, one->text, strlen(one->text), one);
    } else if (one->count < NAMES_SHOWN_MAX) {
        one->names = arena_printf(arena, "%s, %s", one->names, name_of(instance, arena));
    }
    one->count++;
}

static const char *describe_finding(const struct finding *one, struct arena *arena)
{
    if (one->count == 1) {
        return arena_printf(arena, "Instance %s: %s", one->names, one->text);
    }
    if (one->count <= NAMES_SHOWN_MAX) {
        return arena_printf(arena, "Each of the instances %s: %s", one->names, one->text);
    }
    return arena_printf(arena, "Each of the instances %s and %zu more: %s", one->names, one->count - NAMES_SHOWN_MAX,
                        one->text);
}

static void conclude(struct review *review, const struct review_audience *audience, struct warning_texts *out)
{
    struct arena *arena = &review->arena;
    struct finding *findings = NULL;
    bool has_hidden = false;
    for (const struct reviewed_instance *one = review->instances; one != NULL; one = one->hh.next) {
        char **texts = NULL;
        size_t count = 0;
        if (one->before.instance == NULL || one->after.instance == NULL) {
            continue;
        }
        protection__compare(&one->before, &one->after, &texts, &count, arena);
        const bool visible = audience->sees(audience->ud, one->before.instance->project) ||
                             audience->sees(audience->ud, one->after.instance->project);
        has_hidden = has_hidden || (count > 0 && !visible);
        for (size_t i = 0; i < count && visible; i++) {
            add_finding(&findings, texts[i], one->after.instance, arena);
        }
    }
    if (has_hidden) {
        warning_texts_add(out, "This change weakens the protection of an instance in another project.");
    }
    if (review->skipped > 0) {
        warning_texts_add(
            out, arena_printf(arena,
                              "The protection of %zu more instances may have changed; there were too many to compare.",
                              review->skipped));
    }
    if (review->incomplete) {
        warning_texts_add(out, "The effect of this change on the protection of instances could not be determined.");
    }
    for (const struct finding *one = findings; one != NULL; one = one->hh.next) {
        warning_texts_add(out, describe_finding(one, arena));
    }
    HASH_CLEAR(hh, findings);
}

void protection__review_register(void)
{
    static const struct reviewer reviewer = {note_row, end_write, conclude, destroy_review};
    review_register(&reviewer);
}
