/* See names.h. */
#include "names.h"

#include "proto/core/hint.h"
#include "server/core/base/keys.h"
#include "server/core/base/local_time.h"
#include "server/model/keys/key_hints.h"
#include "server/model/keys/key_table.h"
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

int snapshot_pattern(const char *pattern, int64_t now_ns, char out[SNAPSHOT_NAME_BYTES_MAX + 1], size_t *index,
                     struct error *err)
{
    char zone[TIMEZONE_ABBREVIATION_BYTES];
    struct tm now;
    local_time_split(now_ns / 1000000000, &now, zone);
    return snapshot_pattern_expand(pattern, &now, now_ns % 1000000000, out, index, err);
}

/* Finds the highest number between `prefix` and `suffix` in the object's names, and adds one. This reads only the part
 * of the name index in which a digit follows the prefix (':' comes after '9'), and no rows. */
static int next_number(struct sql *sql, const struct snapshot_table *table, int64_t object, const char *prefix,
                       const char *suffix, struct arena *arena, int64_t *next, struct error *err)
{
    const size_t prefix_length = strlen(prefix);
    const char *text =
        arena_printf(arena, "SELECT name FROM %s WHERE %s = ?1 AND name >= ?2 || '0' AND name < ?2 || ':'", table->name,
                     table->object_column);
    struct sql_stmt *s = sql_query(sql, text, "is", object, prefix);
    *next = 0;
    while (sql_next(s)) {
        char *end = NULL;
        const int64_t number = strtoll(sql_text(s, 0) + prefix_length, &end, 10);
        if (strcmp(end, suffix) == 0 && number >= *next && number < INT64_MAX) {
            *next = number + 1;
        }
    }
    return sql_done(s, err);
}

int snapshot_name_new(struct sql *sql, const struct snapshot_table *table, int64_t object, const char *pattern,
                      int64_t now_ns, struct arena *arena, const char **out, struct error *err)
{
    char base[SNAPSHOT_NAME_BYTES_MAX + 1];
    size_t index = 0;
    if (snapshot_pattern(key_value(&instance_keys, "snapshots.pattern", pattern), now_ns, base, &index, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    const bool numbered = index != SIZE_MAX;
    if (!numbered) {
        bool taken = false;
        *out = arena_strdup(arena, base);
        const int status = snapshot_name_taken(sql, table, object, base, &taken, err);
        if (!taken) {
            return status;
        }
    }
    /* A name without a number that is taken continues as NAME-0, NAME-1 and so on. */
    const char *prefix = numbered ? arena_printf(arena, "%.*s", (int)index, base) : arena_printf(arena, "%s-", base);
    const char *suffix = numbered ? base + index : "";
    int64_t number = 0;
    if (next_number(sql, table, object, prefix, suffix, arena, &number, err) != STATUS_OK) {
        return (int)err->code;
    }
    *out = arena_printf(arena, "%s%" PRId64 "%s", prefix, number, suffix);
    return snapshot_name_check(*out, err) == STATUS_OK ? STATUS_OK : error_field(err, "name");
}

int snapshot_name_taken(struct sql *sql, const struct snapshot_table *table, int64_t object, const char *name,
                        bool *taken, struct error *err)
{
    int64_t count = 0;
    char *text = xasprintf("SELECT count(*) FROM %s WHERE %s = ?1 AND name = ?2", table->name, table->object_column);
    const int status = sql_get_int(sql, &count, err, text, "is", object, name);
    free(text);
    *taken = count > 0;
    return status;
}

int snapshot_expiry(const struct settings *config, const char *key, int64_t now_ns, int64_t *out, struct error *err)
{
    const char *expression = settings_get(config, key);
    *out = 0;
    if (str_empty(expression) || expiry_add(expression, now_ns, out) == 0) {
        return STATUS_OK;
    }
    error_set(err, STATUS_INVALID_ARGUMENT, "Invalid value for %s: \"%.64s\"", key, expression);
    return error_hint(err, EXPIRY_HINT);
}
