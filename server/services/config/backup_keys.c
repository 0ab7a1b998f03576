/* See backup_keys.h. */
#include "backup_keys.h"

#include "proto/core/hint.h"
#include "proto/core/json_text.h"
#include "proto/rpc/refusal.h"
#include "server/model/backups/encryption_keys.h"
#include "target_references.h"
#include <stdcountof.h>
#include <string.h>

#define TARGET_PREFIX "backups.target."

static const char *field_of(const json_t *config, const char *target, const char *field, struct arena *arena)
{
    return json_text(config, arena_printf(arena, TARGET_PREFIX "%s.%s", target, field));
}

/* A target can be defined with one key after another, and stores nothing until it is complete. */
static bool is_complete(const json_t *config, const char *target, struct arena *arena)
{
    static const char *const of_bucket[] = {"url", "bucket", "access_key", "secret_key"};
    bool is_bucket = true;
    for (size_t i = 0; i < countof(of_bucket); i++) {
        is_bucket = is_bucket && *field_of(config, target, of_bucket[i], arena) != '\0';
    }
    return is_bucket || *field_of(config, target, "directory", arena) != '\0';
}

static bool lacks_key(const json_t *config, const char *target, struct arena *arena)
{
    return is_complete(config, target, arena) && *field_of(config, target, "encryption_key", arena) == '\0';
}

static int check_unused(struct sql *sql, const struct backup_keys_change *change, const char *target, struct error *err)
{
    int64_t users = 0;
    if (str_eq(target, change->abandoned) || !is_complete(change->before, target, change->arena) ||
        is_complete(change->after, target, change->arena)) {
        return STATUS_OK;
    }
    if (sql_get_int(sql, &users, err,
                    "SELECT EXISTS (SELECT 1 FROM instances_config WHERE key = ?1 AND value = ?2)"
                    " OR EXISTS (SELECT 1 FROM profiles_config WHERE key = ?1 AND value = ?2)"
                    " OR EXISTS (SELECT 1 FROM storage_volumes_config WHERE key = ?1 AND value = ?2)",
                    "ss", TARGET_KEY, target) != STATUS_OK) {
        return (int)err->code;
    }
    if (users == 0 && !str_eq(json_text(change->after, TARGET_DATABASE_KEY), target)) {
        return STATUS_OK;
    }
    error_because(err, CAUSE_IN_USE, STATUS_FAILED_PRECONDITION,
                  "Backup target \"%.64s\" is in use, and needs a directory, or url, bucket, access_key and secret_key",
                  target);
    return error_hint(err, "keep those keys, or first %s",
                      users > 0 ? "set another " TARGET_KEY " on the instances, profiles and volumes that use it"
                                : "unset " TARGET_DATABASE_KEY);
}

/* A target from before version 0.6 may lack the key already. It keeps working, and a condition reports it. */
static int check_has_key(const struct backup_keys_change *change, const char *target, struct error *err)
{
    if (!lacks_key(change->after, target, change->arena) || lacks_key(change->before, target, change->arena)) {
        return STATUS_OK;
    }
    error_invalid(err, arena_printf(change->arena, "config." TARGET_PREFIX "%s.encryption_key", target),
                  "Backup target \"%.64s\" needs an encryption key", target);
    return error_hint(err,
                      "set " TARGET_PREFIX "%s.encryption_key to the output of \"openssl rand -hex 32\", or to "
                      "\"" ENCRYPTION_NONE "\" for unencrypted backups",
                      target);
}

static bool is_plain_restic(const json_t *config, const char *target, struct arena *arena)
{
    return str_eq(field_of(config, target, "format", arena), "restic") &&
           str_eq(field_of(config, target, "encryption_key", arena), ENCRYPTION_NONE);
}

static int check_format(const struct backup_keys_change *change, const char *target, struct error *err)
{
    return is_plain_restic(change->after, target, change->arena)
               ? error_invalid(err, arena_printf(change->arena, "config." TARGET_PREFIX "%s.encryption_key", target),
                               "Backup target \"%.64s\" needs an encryption_key for format=restic", target)
               : STATUS_OK;
}

static int retire_keys(struct sql *sql, const struct backup_keys_change *change, const char *target, struct error *err)
{
    struct arena *arena = change->arena;
    const char *name = arena_printf(arena, RETIRED_KEYS_PREFIX "%s", target), *given = json_text(change->after, name);
    const char *active = field_of(change->after, target, "encryption_key", arena);
    const char *retired = str_eq(target, change->forgetting) ? "" : json_text(change->before, name);
    if (*encryption_keys_without(retired, encryption_keys_join(active, given, arena), arena) != '\0') {
        error_set(err, STATUS_FAILED_PRECONDITION, "Backups in \"%.64s\" may need the keys in %s", target, name);
        error_field(err, "config.%s", name);
        if (!is_complete(change->before, target, arena)) {
            return error_hint_shell(err, "if you need none of those backups, edit the removed target with the options "
                                         "--forget-retired-keys --force");
        }
        return error_hint_shell(err, "\"covey backup target edit %s --forget-retired-keys\" removes them if none does",
                                target);
    }
    const char *former = field_of(change->before, target, "encryption_key", arena);
    const char *kept = encryption_keys_without(encryption_keys_join(former, given, arena), active, arena);
    if (str_eq(kept, given)) {
        return STATUS_OK;
    }
    if (*kept == '\0') {
        return sql_exec(sql, err, "DELETE FROM config WHERE key = ?1", "s", name);
    }
    return sql_exec(sql, err,
                    "INSERT INTO config (key, value) VALUES (?1, ?2) ON CONFLICT (key) DO UPDATE SET value = ?2", "ss",
                    name, kept);
}

static bool has_any_key(const json_t *config, const char *target, struct arena *arena)
{
    const char *prefix = arena_printf(arena, TARGET_PREFIX "%s.", target), *key = NULL;
    const json_t *value = NULL;
    json_object_foreach((json_t *)config, key, value)
    {
        if (str_prefix(key, prefix) && strchr(key + strlen(prefix), '.') == NULL) {
            return true;
        }
    }
    return false;
}

static int end_if_removed(struct sql *sql, const struct backup_keys_change *change, const char *target,
                          struct error *err)
{
    if (!has_any_key(change->before, target, change->arena) || has_any_key(change->after, target, change->arena)) {
        return STATUS_OK;
    }
    return target_references_end(sql, target, change->arena, err);
}

static int pin_former_only(struct sql *sql, const struct backup_keys_change *change, struct error *err)
{
    const char *only = NULL;
    if (change->only_before == NULL) {
        return STATUS_OK;
    }
    if (target_find_only(sql, change->arena, &only, err) != STATUS_OK) {
        return (int)err->code;
    }
    return str_eq(only, change->only_before) ? STATUS_OK : target_references_pin(sql, change->only_before, err);
}

/* Adds the targets that have a key in `config` with another value in `other`. */
static void add_changed_targets(json_t *targets, const json_t *config, const json_t *other)
{
    const char *key = NULL;
    const json_t *value = NULL;
    json_object_foreach((json_t *)config, key, value)
    {
        if (json_equal(value, json_object_get(other, key))) {
            continue;
        }
        const char *dot = strrchr(key, '.');
        if (str_prefix(key, RETIRED_KEYS_PREFIX)) {
            json_object_set_new(targets, key + strlen(RETIRED_KEYS_PREFIX), json_true());
        } else if (str_prefix(key, TARGET_PREFIX) && dot > key + strlen(TARGET_PREFIX)) {
            const char *name = key + strlen(TARGET_PREFIX);
            json_object_setn_new(targets, name, (size_t)(dot - name), json_true());
        }
    }
}

int backup_keys_guard(struct sql *sql, const struct backup_keys_change *change, struct error *err)
{
    json_auto_t *targets = json_object();
    const char *target = NULL;
    const json_t *unused = NULL;
    add_changed_targets(targets, change->before, change->after);
    add_changed_targets(targets, change->after, change->before);
    if (pin_former_only(sql, change, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_object_foreach(targets, target, unused)
    {
        if (check_unused(sql, change, target, err) != STATUS_OK || check_has_key(change, target, err) != STATUS_OK ||
            check_format(change, target, err) != STATUS_OK || retire_keys(sql, change, target, err) != STATUS_OK ||
            end_if_removed(sql, change, target, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
