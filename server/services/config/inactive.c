/* Values that a released version stored without effect, and the warnings that name them.
 *
 * Setting such a key also stores a marker, `active:KEY`, in the same table; a value without its marker is inactive.
 * A global marker has an empty value. */
#include "server.h"

#include "server/agent/system/conditions.h"
#include "server/core/base/advice.h"
#include "server/core/scheduler/scheduler.h"
#include "server/core/warnings/warnings.h"
#include "server/model/keys/server_keys.h"
#include <stdatomic.h>
#include <stdlib.h>

#define MARKER_PREFIX "active:"
enum { MARKER_BYTES_MAX = 128 };

static atomic_bool review_due;

static void marker_name(const char *key, char out[MARKER_BYTES_MAX])
{
    snprintf(out, MARKER_BYTES_MAX, MARKER_PREFIX "%s", key);
}

bool server__is_marker(const char *name)
{
    return str_prefix(name, MARKER_PREFIX);
}

static const char *local_value(const char *name, struct arena *arena)
{
    char *stored = local_config_get(the_daemon->local, name);
    const char *value = arena_strdup(arena, stored);
    free(stored);
    return value;
}

const char *server__stored_value(const struct config_key *key, bool *active, struct arena *arena)
{
    char marker[MARKER_BYTES_MAX];
    marker_name(key->name, marker);
    *active = !server_key_was_ignored(key->name);
    if (key->local) {
        *active = *active || !str_empty(local_value(marker, arena));
        return local_value(key->name, arena);
    }
    const struct view *view = view_get();
    const char *value = arena_strdup(arena, view_config(view, key->name));
    *active = *active || view_config(view, marker) != NULL;
    view_unref(view);
    return value;
}

int server__mark_global(struct sql *sql, const char *key, bool active, struct error *err)
{
    char marker[MARKER_BYTES_MAX];
    if (!server_key_was_ignored(key)) {
        return STATUS_OK;
    }
    marker_name(key, marker);
    if (!active) {
        return sql_exec(sql, err, "DELETE FROM config WHERE key = ?1", "s", marker);
    }
    return sql_exec(sql, err,
                    "INSERT INTO config (key, value) SELECT ?1, ''"
                    " WHERE NOT EXISTS (SELECT 1 FROM config WHERE key = ?1)",
                    "s", marker);
}

/* The cause and the fix for this member's keys or the global ones. The cause is "" if all are active. */
static struct condition describe_inactive(bool local, struct arena *arena)
{
    const char *names = NULL, *target = local ? advice_own_target(arena) : NULL;
    Advice *removals = NULL;
    for (size_t i = 0; i < server_keys.count; i++) {
        const struct config_key *key = &server_keys.keys[i];
        if (key->local != local || !server_key_was_ignored(key->name)) {
            continue;
        }
        bool active = false;
        const char *value = server__stored_value(key, &active, arena);
        if (!active && !str_empty(value) && !str_eq(value, key->fallback)) {
            names = names == NULL ? key->name : arena_printf(arena, "%s, %s", names, key->name);
            removals =
                advice_join(removals, " and ", ACTION(arena, CONFIG_UNSET, .part = key->name, .member = target), arena);
        }
    }
    if (names == NULL) {
        return (struct condition){.kind = WARNING_INACTIVE_KEYS, .cause = ""};
    }

    return (struct condition){
        .kind = WARNING_INACTIVE_KEYS,
        .cause = arena_printf(arena,
                              "An earlier version stored these keys without effect, and they stay inactive until they "
                              "are set again: %s. Use \"covey config set\"; with lxc or incus, unset the key first",
                              names),
        .advice =
            advise(arena, "To use a key, set it again with %p. If you need none of the keys, remove them with %p.",
                   ACTION(arena, CONFIG_SET, .member = target, .config = {{READER_CHOOSES, .placeholder = "VALUE"}}),
                   removals)};
}

void server__review_local_inactive(void)
{
    struct arena arena;
    arena_init(&arena);
    const struct condition inactive = describe_inactive(true, &arena);
    conditions_replace(inactive.kind, false, &inactive, str_empty(inactive.cause) ? 0 : 1);
    arena_clear(&arena);
}

int server__mark_local(const char *key, bool active, struct error *err)
{
    char marker[MARKER_BYTES_MAX];
    if (!server_key_was_ignored(key)) {
        return STATUS_OK;
    }
    marker_name(key, marker);
    return daemon_set_local_config(the_daemon, marker, active ? "true" : "", err);
}

static int read_warning(struct sql *sql, void *ud, struct error *err)
{
    return warning_active(sql, &(struct warning){.kind = WARNING_INACTIVE_KEYS}, ud, err);
}

static void review_global(void)
{
    struct arena arena;
    arena_init(&arena);
    const struct condition inactive = describe_inactive(false, &arena);
    const struct warning warning = {.kind = inactive.kind, .message = inactive.cause, .advice = inactive.advice};
    bool raised = false;
    if (!str_empty(warning.message)) {
        warnings_raise(the_daemon, &warning);
    } else if (scheduler_read(DB_LINEARIZABLE, read_warning, &raised) != STATUS_OK) {
        server__review_inactive();
    } else if (raised) {
        warnings_resolve(the_daemon, &warning);
    }
    arena_clear(&arena);
}

static bool review_is_due(int64_t elapsed_ms)
{
    return atomic_exchange(&review_due, false) || elapsed_ms == INT64_MAX;
}

void server__review_inactive(void)
{
    atomic_store(&review_due, true);
}

void server__inactive_bind(void)
{
    static const struct scheduler_job job = {.name = "inactive keys", .is_due = review_is_due, .run = review_global};
    scheduler_add(&job);
}
