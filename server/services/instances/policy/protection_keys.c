/* See protection_keys.h. */
#include "protection_keys.h"

#include "protection_record.h"
#include <string.h>

/* A final dot stands for all keys that begin so. An earlier boot.without_quorum could exclude today's replicas. */
static const char *const protecting[] = {"backups.",          "boot.without_quorum",       "protection.",
                                         "replica.",          "security.protection.start", "snapshots.expiry",
                                         "snapshots.expiry.", "snapshots.schedule",        "snapshots.schedule.",
                                         "volumes.follow"};

static bool protects(const char *key)
{
    for (size_t i = 0; i < sizeof protecting / sizeof *protecting; i++) {
        const char *one = protecting[i];
        if (one[strlen(one) - 1] == '.' ? str_prefix(key, one) : str_eq(key, one)) {
            return true;
        }
    }
    return false;
}

static void collect(const struct settings *config, struct settings *keys, struct arena *arena)
{
    for (size_t i = 0; i < config->count; i++) {
        if (protects(config->items[i].key)) {
            settings_set(keys, config->items[i].key, "set", arena);
        }
    }
}

static bool same_value(const char *a, const char *b)
{
    return str_empty(a) ? str_empty(b) : !str_empty(b) && str_eq(a, b);
}

/* The value that has the effect of an unset key, or NULL. A backup of a later version can have unknown keys. */
static const char *neutral_value(const struct key_table *table, const char *key)
{
    const struct config_key *row = key_find(table, NULL, key);
    const size_t length = strlen(key), suffix = strlen(".schedule");
    if (row != NULL && !str_empty(key_value(table, key, NULL))) {
        return key_value(table, key, NULL);
    }
    return row != NULL && length > suffix && str_eq(key + length - suffix, ".schedule") ? "@never" : NULL;
}

static const char *own_value(const struct protection_keys_change *change, const char *key)
{
    const char *today = settings_get(change->expanded, key), *own = settings_get(change->own, key);
    if (own != NULL || same_value(today, settings_get(change->inherited, key))) {
        return own;
    }
    return !str_empty(today) ? today : neutral_value(change->table, key);
}

static const char *append(const char *list, const char *key, const char *value, struct arena *arena)
{
    return arena_printf(arena, "%s%s%s%s%s", list, *list != '\0' ? ", " : "", key, str_empty(value) ? " unset" : "=",
                        str_empty(value) ? "" : value);
}

const char *protection_keys_keep(const struct protection_keys_change *change, struct settings *earlier,
                                 struct arena *arena)
{
    struct settings keys = {0};
    const char *kept = "", *changed = "";
    collect(change->expanded, &keys, arena);
    collect(change->inherited, &keys, arena);
    collect(earlier, &keys, arena);
    for (size_t i = 0; i < keys.count; i++) {
        const char *key = keys.items[i].key, *today = settings_get(change->expanded, key);
        const char *inherited = settings_get(change->inherited, key), *own = own_value(change, key);
        const char *then = settings_get(earlier, key) != NULL ? settings_get(earlier, key) : inherited;
        if (own == NULL && !same_value(today, inherited)) {
            changed = append(changed, key, inherited, arena);
        } else if (!same_value(today, then)) {
            kept = append(kept, key, today, arena);
        }
        settings_set(earlier, key, own, arena);
    }
    settings_set(earlier, PROTECTION_RECORD_KEY, settings_get(change->own, PROTECTION_RECORD_KEY), arena);
    if (*kept == '\0' && *changed == '\0') {
        return NULL;
    }
    return arena_printf(arena, "%s%s%s%s%s", *kept != '\0' ? "Today's protection keys stay: " : "", kept,
                        *kept != '\0' && *changed != '\0' ? ". " : "",
                        *changed != '\0' ? "The restored profiles set " : "", changed);
}
