/* See profile_events.h. */
#include "profile_events.h"

#include "deferred_events.h"
#include "server/cluster/members.h"
#include "server/services/instances/apply/host_spec.h"
#include "server/services/instances/guest/guest_changes.h"
#include <string.h>

enum { EVENT_OVERHEAD_BYTES = 100 };

static bool is_guest_key(const char *key)
{
    return str_prefix(key, "user.") || str_prefix(key, "cloud-init.") || str_prefix(key, "security.devlxd");
}

static bool has_other_value(const struct settings *listed, const struct settings *other)
{
    for (size_t i = 0; i < listed->count; i++) {
        const struct setting *one = &listed->items[i];
        if (is_guest_key(one->key) && !str_eq(one->value, settings_get(other, one->key))) {
            return true;
        }
    }
    return false;
}

bool profile_events_concern(const struct settings *before, const struct settings *after)
{
    return has_other_value(before, after) || has_other_value(after, before);
}

/* ---- in the transaction ---- */

/* Guests that see the same changes of keys. They share each event, so a value is in the log only once. */
struct audience {
    const char *project, **names;
    size_t count;
    struct settings before, after;
    struct audience *next;
};

struct audiences {
    struct arena *arena;
    struct audience *first;
};

/* The `user.*` keys whose values differ in `other`; borrows their texts. Adds the size of their events to *bytes. */
static struct settings changed_user_keys(const struct settings *config, const struct settings *other, size_t *bytes,
                                         struct arena *arena)
{
    struct settings changed = {0};
    for (size_t i = 0; i < config->count; i++) {
        const struct setting *one = &config->items[i];
        if (str_prefix(one->key, "user.") && !str_eq(one->value, settings_get(other, one->key))) {
            *bytes += EVENT_OVERHEAD_BYTES + guest_text_bytes(one->key) + guest_text_bytes(one->value);
            changed.items = arena_grow(arena, changed.items, changed.count, sizeof *one);
            changed.items[changed.count++] = *one;
        }
    }
    return changed;
}

static size_t device_bytes(const struct device_set *devices)
{
    size_t bytes = 0;
    for (size_t i = 0; i < devices->count; i++) {
        const struct settings *options = &devices->items[i].options;
        for (size_t k = 0; k < options->count; k++) {
            bytes += strlen(options->items[k].key) + guest_text_bytes(options->items[k].value) + sizeof "\"\":";
        }
    }
    return bytes;
}

/* Returns the bytes that the instance adds to the events about keys. */
static size_t join_audience(struct audiences *audiences, const struct instance *before, const struct instance *after)
{
    struct arena *arena = audiences->arena;
    struct audience own = {.project = after->project};
    size_t bytes = 0;
    own.before = changed_user_keys(&before->expanded.config, &after->expanded.config, &bytes, arena);
    own.after = changed_user_keys(&after->expanded.config, &before->expanded.config, &bytes, arena);
    if (bytes == 0) {
        return 0;
    }
    struct audience *found = audiences->first;
    while (found != NULL && !(str_eq(found->project, own.project) && settings_same(&found->before, &own.before) &&
                              settings_same(&found->after, &own.after))) {
        found = found->next;
    }
    if (found == NULL) {
        own.next = audiences->first;
        found = audiences->first = arena_memdup(arena, &own, sizeof own);
    }
    found->names = arena_grow(arena, (void *)found->names, found->count, sizeof *found->names);
    found->names[found->count++] = after->name;
    return (found->count == 1 ? bytes : 0) + (strlen(after->name) + 1) * (own.before.count + own.after.count);
}

/* Returns false as soon as the events exceed one write. */
static bool gather_audiences(struct audiences *audiences, const struct change_plan *plan)
{
    size_t bytes = 0;
    for (size_t i = 0; i < plan->count && bytes <= GUEST_WRITE_BYTES_MAX; i++) {
        const struct instance *before = &plan->before[i], *after = &plan->after[i];
        bytes += join_audience(audiences, before, after);
        if ((change_parts(&before->expanded, &after->expanded) & CHANGE_DEVICES) != 0) {
            bytes += device_bytes(&before->expanded.devices);
        }
    }
    return bytes <= GUEST_WRITE_BYTES_MAX;
}

static void emit_to_audiences(const struct audiences *audiences)
{
    for (const struct audience *one = audiences->first; one != NULL; one = one->next) {
        AUTO(buf_free) struct buf names = {0};
        for (size_t i = 0; i < one->count; i++) {
            buf_printf(&names, "%s%s", i > 0 ? "/" : "", one->names[i]);
        }
        guest_emit_keys(one->project, names.data, &one->before, &one->after);
    }
}

int profile_events_store(struct sql *sql, int64_t profile, const struct spec *former, const struct change_plan *plan,
                         enum event_delivery *delivery, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    struct audiences audiences = {.arena = &arena};
    if (gather_audiences(&audiences, plan)) {
        *delivery = EVENTS_WITH_CHANGE;
        emit_to_audiences(&audiences);
        return STATUS_OK;
    }
    *delivery = EVENTS_DEFERRED;
    return deferred_events_store(sql, profile, former, err);
}

/* ---- after the commit ---- */

static void notify_guest(void *ud, size_t index, struct arena *arena)
{
    static const char key[] = "security.devlxd";
    const struct change_plan *plan = ud;
    const struct instance *before = &plan->before[index], *after = &plan->after[index];
    if (!code_alive(instance_status(the_daemon, after->member, after->project, after->name, NULL))) {
        return;
    }
    if (!str_eq(settings_get(&before->expanded.config, key), settings_get(&after->expanded.config, key))) {
        guest_follow_socket(after->project, after->name);
    }
}

void profile_events_finish(const struct change_plan *plan)
{
    struct error err = ERROR_INIT;
    members_each(plan->count, notify_guest, (void *)plan);
    if (deferred_events_emit(&err) != STATUS_OK) {
        log_warn("guest.profile", "error=\"%s\"", err.text);
    }
}
