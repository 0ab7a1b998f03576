/* See protection_keys.h. */
#include "protection_keys.h"

#include "protection_record.h"
#include <stdcountof.h>
#include <string.h>

/* A final dot stands for all keys that begin so. An earlier boot.without_quorum could exclude today's replicas. */
static const char *const protecting[] = {"backups.",           "boot.without_quorum", "protection.",
                                         "replica.",           "snapshots.expiry",    "snapshots.expiry.",
                                         "snapshots.schedule", "snapshots.schedule.", "volumes.follow"};

/* The firmware's settings are left out: they must match its variables and the boot loader, which go back in time. */
static bool confines(const char *key, const char *type)
{
    return (str_prefix(key, "security.") || words_contain("raw.apparmor raw.idmap raw.lxc raw.seccomp", key)) &&
           !words_contain("security.csm security.secureboot", key) && key_find(&instance_keys, type, key) != NULL;
}

static bool protects(const char *key, const char *type)
{
    if (type != NULL && confines(key, type)) {
        return true;
    }
    for (size_t i = 0; i < countof(protecting); i++) {
        const char *one = protecting[i];
        if (one[strlen(one) - 1] == '.' ? str_prefix(key, one) : str_eq(key, one)) {
            return true;
        }
    }
    return false;
}

static void collect(const struct settings *config, const char *type, struct settings *keys, struct arena *arena)
{
    for (size_t i = 0; i < config->count; i++) {
        if (protects(config->items[i].key, type)) {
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
    if (row != NULL && row->type->kind == VALUE_BOOL && str_prefix(key, "security.")) {
        return "false";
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
    collect(change->expanded, change->type, &keys, arena);
    collect(change->inherited, change->type, &keys, arena);
    collect(earlier, change->type, &keys, arena);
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

/* ---- devices ---- */

static bool same_option(const struct device_settings *a, const struct device_settings *b, const char *option)
{
    const char *value = settings_get(&a->options, option);
    return value != NULL && str_eq(value, settings_get(&b->options, option));
}

/* The device of the same name and type, or else a NIC on the same network, which may have been renamed. */
static const struct device_settings *find_today(const struct device_set *today, const struct device_settings *then)
{
    const struct device_settings *namesake = devices_find(today, then->name);
    if (namesake != NULL && same_option(namesake, then, "type")) {
        return namesake;
    }
    for (size_t i = 0; i < today->count && str_eq(settings_get(&then->options, "type"), "nic"); i++) {
        const struct device_settings *one = &today->items[i];
        if (same_option(one, then, "type") && (same_option(one, then, "network") || same_option(one, then, "parent"))) {
            return one;
        }
    }
    return NULL;
}

static void collect_options(const struct settings *options, struct settings *keys, struct arena *arena)
{
    for (size_t i = 0; i < options->count; i++) {
        if (str_prefix(options->items[i].key, "security.")) {
            settings_set(keys, options->items[i].key, "set", arena);
        }
    }
}

static const char *keep_options(const struct device_set *today, struct device_settings then, struct device_set *earlier,
                                const char *kept, struct arena *arena)
{
    const struct device_settings *now = find_today(today, &then);
    struct settings keys = {0}, options = {0};
    const char *list = "";
    if (now == NULL) {
        return kept;
    }
    collect_options(&now->options, &keys, arena);
    collect_options(&then.options, &keys, arena);
    settings_overlay(&options, &then.options, arena);
    for (size_t i = 0; i < keys.count; i++) {
        const char *key = keys.items[i].key, *value = settings_get(&now->options, key);
        if (!same_value(value, settings_get(&options, key))) {
            settings_set(&options, key, value, arena);
            list = append(list, key, value, arena);
        }
    }
    if (*list == '\0') {
        return kept;
    }
    devices_add(earlier, then.name, arena)->options = options;
    return arena_printf(arena, "%s%sToday's options of device %s stay: %s", kept != NULL ? kept : "",
                        kept != NULL ? ". " : "", then.name, list);
}

const char *protection_options_keep(const struct device_set *today, const struct device_set *inherited,
                                    struct device_set *earlier, const char *kept, struct arena *arena)
{
    for (size_t i = 0; i < earlier->count; i++) {
        kept = keep_options(today, earlier->items[i], earlier, kept, arena);
    }
    for (size_t i = 0; i < inherited->count; i++) {
        if (devices_find(earlier, inherited->items[i].name) == NULL) {
            kept = keep_options(today, inherited->items[i], earlier, kept, arena);
        }
    }
    return kept;
}
