/* The frame of a plan: loads its steps, lets protect.c or unprotect.c change their keys, and admits and stores the
 * result. */
#include "protection.h"

#include "server/services/instances/admission/admission.h"
#include "server/services/instances/apply/pending.h"
#include "server/services/instances/policy/protection_record.h"
#include "server/services/volumes/admission.h"
#include "server/services/volumes/own.h"
#include <stdlib.h>
#include <string.h>

/* No other key is ever changed, whatever a record says. Both lists are sorted. Only the records of earlier
 * versions have volumes.follow. */
static const char *const instance_key_names[] = {
    "backups.freeze",  "backups.keep",     "backups.schedule", "backups.target",
    "replica.members", "replica.schedule", VOLUMES_FOLLOW,     NULL};
static const char *const cluster_key_names[] = {FAILOVER_RESTORE_KEY, FAILOVER_THRESHOLD_KEY, NULL};

static const char *const *keys_of(const struct protection_step *step)
{
    return step->now.instance != NULL ? instance_key_names : cluster_key_names;
}

/* ---- records ---- */

struct settings protection__read_record(const char *text, struct arena *arena)
{
    struct settings record = {0};
    char *rest = arena_strdup(arena, text);
    for (const char *entry; (entry = strsep(&rest, ";")) != NULL;) {
        const char *value = strchr(entry, '=');
        if (value != NULL && record.count < SETTINGS_MAX) {
            settings_set(&record, arena_strndup(arena, entry, (size_t)(value - entry)), value, arena);
        }
    }
    return record;
}

/* Returns NULL for an empty record. */
static const char *record_text(const struct settings *record, struct arena *arena)
{
    const char *text = NULL;
    for (size_t i = 0; i < record->count; i++) {
        text = arena_printf(arena, "%s%s%s%s", i > 0 ? text : "", i > 0 ? ";" : "", record->items[i].key,
                            record->items[i].value);
    }
    return text;
}

bool protection__inherit(struct settings *to, const struct settings *from, struct arena *arena)
{
    bool any = false;
    for (const char *const *key = cluster_key_names; *key != NULL; key++) {
        const char *former = settings_get(from, *key);
        if (former != NULL && settings_get(to, *key) == NULL) {
            settings_set(to, *key, former, arena);
        }
        any = any || former != NULL;
    }
    return any;
}

void protection__set(struct protection_plan *plan, struct protection_step *step, const char *key, const char *value)
{
    const char *former = settings_get(&step->before, key);
    if (str_eq(settings_get(&step->next.expanded.config, key), value)) {
        return;
    }
    if (settings_get(&step->record, key) == NULL) {
        settings_set(&step->record, key, arena_printf(plan->arena, "=%s", former != NULL ? former : ""), plan->arena);
    }
    settings_set(&step->next.own.config, key, value, plan->arena);
    settings_set(&step->next.expanded.config, key, value, plan->arena);
}

void protection__revert(struct protection_plan *plan, struct protection_step *step, const struct settings *record)
{
    for (const char *const *key = keys_of(step); *key != NULL; key++) {
        const char *former = settings_get(record, *key);
        if (former != NULL) {
            settings_set(&step->next.own.config, *key, former + 1, plan->arena);
        }
    }
}

/* ---- loading ---- */

int protection__load(struct sql *sql, const char *project, const char *name, const struct online_members *online,
                     struct arena *arena, struct protection *out, struct error *err)
{
    struct instance *instance = NULL;
    if (instance_load(sql, project, name, arena, &instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    return protection__assess(sql, instance, online, arena, out, err);
}

int protection__count_members(struct sql *sql, int64_t *count, struct error *err)
{
    return sql_get_int(sql, count, err, "SELECT count(*) FROM nodes WHERE state <> ?1", "i", (int64_t)MEMBER_PENDING);
}

static void begin_step(struct protection_step *step, const char *name, struct arena *arena)
{
    step->shown = arena_alloc(arena, sizeof *step->shown);
    covey__v1__protection_step__init(step->shown);
    step->shown->instance = (char *)name;
}

static int load_step(struct sql *sql, const struct protection_plan *plan, const char *name,
                     struct protection_step *step, struct error *err)
{
    if (protection__load(sql, plan->project, name, &plan->online, plan->arena, &step->now, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct instance *now = step->now.instance;
    if (now->phase != PHASE_CREATED) {
        return error_because(err, CAUSE_IN_PROGRESS, STATUS_FAILED_PRECONDITION, "It is being created or deleted");
    }
    begin_step(step, now->name, plan->arena);
    if (step->now.is_unreachable && plan->request != NULL) {
        ADD_TEXT(step->shown, warnings, plan->arena,
                 "Its member %s is offline, so no copy is made before that returns.", now->member_name);
    }
    step->before = now->own.config;
    step->record = protection__read_record(settings_get(&now->own.config, PROTECTION_RECORD_KEY), plan->arena);
    step->next = *now;
    step->next.own = step->next.expanded = (struct spec){0};
    spec_overlay(&step->next.own, &now->own, plan->arena);
    spec_overlay(&step->next.expanded, &now->expanded, plan->arena);
    return STATUS_OK;
}

static int load_cluster(struct sql *sql, struct protection_plan *plan, struct error *err)
{
    struct protection_step *step = &plan->cluster;
    *step = (struct protection_step){0};
    begin_step(step, "", plan->arena);
    struct sql_stmt *rows = sql_query(sql, "SELECT key, value FROM config WHERE key IN (?1, ?2)", "ss",
                                      FAILOVER_RESTORE_KEY, FAILOVER_THRESHOLD_KEY);
    while (sql_next(rows)) {
        settings_set(&step->before, sql_text(rows, 0), sql_text(rows, 1), plan->arena);
    }
    settings_overlay(&step->next.own.config, &step->before, plan->arena);
    settings_overlay(&step->next.expanded.config, &step->before, plan->arena);
    if (sql_done(rows, err) != STATUS_OK) {
        return (int)err->code;
    }
    return protection__count_members(sql, &plan->member_count, err);
}

static bool is_repeated(const struct protection_plan *plan, size_t index)
{
    for (size_t i = 0; i < index; i++) {
        if (str_eq(plan->names[i], plan->names[index])) {
            return true;
        }
    }
    return false;
}

/* ---- the result ---- */

/* Adds the step to the plan, and its changes to `digest`. */
static void show_step(struct protection_plan *plan, const struct protection_step *step, struct buf *digest)
{
    struct settings changes = {0};
    for (const char *const *key = keys_of(step); *key != NULL; key++) {
        const char *value = settings_get(&step->next.own.config, *key);
        if (!str_eq(value, settings_get(&step->before, *key))) {
            changes.items = arena_grow(plan->arena, changes.items, changes.count, sizeof *changes.items);
            changes.items[changes.count++] = (struct setting){*key, value != NULL ? value : ""};
            buf_printf(digest, "%s/%s=%s\n", step->shown->instance, *key, value != NULL ? value : "");
        }
    }
    step->shown->config = settings_to_map(&changes, &covey__v1__protection_step__config_entry__descriptor,
                                          &step->shown->n_config, plan->arena);
    plan->shown->steps[plan->shown->n_steps++] = step->shown;
}

static void show_plan(struct protection_plan *plan)
{
    enum { DIGEST_SIZE = 65 };
    struct buf digest = {0};
    buf_puts(&digest, plan->project);
    plan->shown->steps = arena_alloc(plan->arena, (plan->step_count + 1) * sizeof(void *));
    for (size_t i = 0; i < plan->step_count; i++) {
        show_step(plan, &plan->steps[i], &digest);
    }
    if (plan->cluster.shown->n_effects + plan->cluster.shown->n_warnings > 0) {
        show_step(plan, &plan->cluster, &digest);
    }
    plan->shown->id = arena_alloc(plan->arena, DIGEST_SIZE);
    sha256_hex(digest.data, digest.len, plan->shown->id);
    buf_free(&digest);
}

int protection__plan(struct sql *sql, struct protection_plan *plan, struct error *err)
{
    plan->shown = arena_alloc(plan->arena, sizeof *plan->shown);
    covey__v1__protection_plan__init(plan->shown);
    plan->steps = arena_alloc(plan->arena, plan->name_count * sizeof *plan->steps);
    plan->step_count = 0;
    if (load_cluster(sql, plan, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < plan->name_count; i++) {
        if (!is_repeated(plan, i) &&
            load_step(sql, plan, plan->names[i], &plan->steps[plan->step_count++], err) != STATUS_OK) {
            return error_prefix(err, "Instance \"%.64s\"", plan->names[i]);
        }
    }
    if ((plan->request != NULL ? protection__choose : protection__choose_undo)(sql, plan, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < plan->step_count; i++) {
        struct instance next = plan->steps[i].next;
        const struct admission admission = {.change = "instance update",
                                            .now = plan->steps[i].now.instance,
                                            .next = &next,
                                            .admin = !plan->caller->restricted,
                                            .tenant = plan->caller->restricted};
        if (admission_check(sql, &admission, plan->arena, err) != STATUS_OK) {
            return error_prefix(err, "Instance \"%s\"", next.name);
        }
    }
    show_plan(plan);
    return STATUS_OK;
}

static int store_step(struct sql *sql, const struct protection_step *step, struct arena *arena, struct error *err)
{
    const char *record = record_text(&step->record, arena);
    struct instance next = step->next;
    if (step->now.is_unreachable && pending_add_missed(sql, step->now.instance, &next, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < step->shown->n_config; i++) {
        const char *key = step->shown->config[i]->key;
        if (config_put(sql, step->next.id, key, settings_get(&step->next.own.config, key), err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return str_eq(record, settings_get(&step->before, PROTECTION_RECORD_KEY))
               ? STATUS_OK
               : config_put(sql, step->next.id, PROTECTION_RECORD_KEY, record, err);
}

int protection__store(struct sql *sql, const struct protection_plan *plan, struct error *err)
{
    for (size_t i = 0; i < plan->step_count; i++) {
        if (store_step(sql, &plan->steps[i], plan->arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
