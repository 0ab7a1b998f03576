/* Decides which scheduled backups retention deletes. See backup_catalog.h. */
#include "backup_catalog.h"

#include "catalog_private.h"

/* Later backups neither count nor are deleted, so two overlapping runs cannot delete each other's. */
static bool competes(const struct stored *fresh, const struct stored *other)
{
    return stored_competes(&fresh->name, &other->name) && stored_same_name(&fresh->name, &other->name) &&
           other->order < fresh->order;
}

static bool is_attempt(const struct catalog_rule *rule, const struct stored *fresh, const struct stored *other)
{
    return rule->attempts_ms > 0 && other->name.created_ms >= rule->attempts_ms &&
           other->name.created_ms < fresh->name.created_ms;
}

static bool has_living_set(const struct catalog_rule *rule, const struct stored *volume)
{
    for (size_t i = 0; i < rule->running_count; i++) {
        if (rule->running_ms[i] == volume->name.created_ms) {
            return true;
        }
    }
    return volume->instance != NULL && !volume->instance->is_expired;
}

static void expire_unless_needed(const struct catalog_rule *rule, const struct hold_causes *causes,
                                 struct stored *backup)
{
    const bool stays_with_set = backup->name.kind == STORED_VOLUME && has_living_set(rule, backup);
    const bool is_cause = backup == causes->unread || backup == causes->empty || backup == causes->first_loss ||
                          backup == causes->last_loss || backup == causes->refilled;
    backup->is_expired = backup->hold == HOLD_NONE && !stays_with_set && !is_cause;
}

static struct retained retained_of(const struct catalog_rule *rule, const struct stored *backup)
{
    return (struct retained){.created_ms = backup->name.created_ms,
                             .east_s = rule->east_s(backup->name.created_ms),
                             .is_flawed = !backup->is_whole || catalog__unread_part(backup) != NULL,
                             .is_future = backup->is_future,
                             .is_inconsistent = catalog_is_inconsistent(backup)};
}

void catalog_expire(const struct backup_catalog *catalog, const struct catalog_rule *rule, struct arena *arena)
{
    const struct stored *fresh = catalog_entry(catalog, rule->fresh);
    if (fresh == NULL) { /* nothing is deleted in favor of a backup that the target does not list */
        return;
    }
    struct stored **history = NULL;
    const size_t length = catalog_history(catalog, &fresh->name, &history);
    struct stored **ruled = arena_alloc(arena, (length + 1) * sizeof(void *));
    struct retained *results = arena_alloc(arena, (length + 1) * sizeof *results);
    const struct hold_causes causes = catalog__hold_causes(history, length);
    size_t count = 1;
    results[0] = retained_of(rule, fresh);
    for (size_t i = 0; i < length; i++) {
        if (!competes(fresh, history[i])) {
            continue;
        }
        if (is_attempt(rule, fresh, history[i])) {
            expire_unless_needed(rule, &causes, history[i]);
        } else {
            ruled[count] = history[i];
            results[count++] = retained_of(rule, history[i]);
        }
    }
    retention_select(&rule->keep, results, count);
    for (size_t i = 1; i < count; i++) {
        if (!results[i].keep) {
            expire_unless_needed(rule, &causes, ruled[i]);
        }
    }
}
