/* Applies a profile's change to its instances: renews cloud-init's instance ID, requests their passes, emits
 * events, and opens or closes the socket. Runs on the leader and may block. */
#include "guest.h"

#include "deferred_events.h"
#include "server/cluster/members.h"
#include "server/core/base/features.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/instances/apply/host_spec.h"
#include "server/services/instances/apply/pass.h"
#include "server/services/instances/apply/pending.h"
#include "server/services/instances/guest/guest_changes.h"
#include "server/services/instances/instance.h"
#include "server/services/instances/run/power.h"
#include "server/services/volumes/admission.h"
#include <string.h>

enum { EVENT_OVERHEAD_BYTES = 100 };

/* Guests that see the same changes of keys. They share each event, so a value is in the log only once. */
struct audience {
    const char *project, **names;
    size_t count;
    struct settings before, after;
    struct audience *next;
};

struct profile_change {
    struct arena *arena;
    int64_t profile;
    const struct spec *former;
    struct instance *before, *after; /* in the same order */
    size_t count;
    struct audience *audiences;
    bool too_large; /* the events do not fit into the transaction */
    bool defers;    /* all members know deferred_events.h */
};

/* Loads the instances with the former and with the current profile, from one state of the database, so that only
 * the profile differs. */
static int read_users(struct sql *sql, void *ud, struct error *err)
{
    struct profile_change *change = ud;
    struct instance_filter now = {.profile = change->profile};
    struct instance_filter then = {.profile = change->profile, .profile_as = change->former};
    size_t count = 0;
    change->count = 0;
    if (instances_load(sql, &then, true, change->arena, &change->before, &count, err) != STATUS_OK ||
        instances_load(sql, &now, true, change->arena, &change->after, &change->count, err) != STATUS_OK) {
        return err->code;
    }
    covey_assert(count == change->count);
    return STATUS_OK;
}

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
static size_t join_audience(struct profile_change *change, size_t index, bool shares)
{
    const struct instance *instance = &change->after[index];
    const struct settings *before = &change->before[index].expanded.config, *after = &instance->expanded.config;
    struct audience own = {.project = instance->project};
    size_t bytes = 0;
    own.before = changed_user_keys(before, after, &bytes, change->arena);
    own.after = changed_user_keys(after, before, &bytes, change->arena);
    if (bytes == 0) {
        return 0;
    }
    struct audience *found = shares ? change->audiences : NULL;
    while (found != NULL && !(str_eq(found->project, own.project) && settings_same(&found->before, &own.before) &&
                              settings_same(&found->after, &own.after))) {
        found = found->next;
    }
    if (found == NULL) {
        own.next = change->audiences;
        found = change->audiences = arena_memdup(change->arena, &own, sizeof own);
    }
    found->names = arena_grow(change->arena, (void *)found->names, found->count, sizeof *found->names);
    found->names[found->count++] = instance->name;
    return (found->count == 1 ? bytes : 0) + (strlen(instance->name) + 1) * (own.before.count + own.after.count);
}

static unsigned parts_of(const struct profile_change *change, size_t index)
{
    return change_parts(&change->before[index].expanded, &change->after[index].expanded);
}

/* Loads the instances, and decides whether their events fit into the log entry of the change. */
static int plan_events(struct sql *sql, void *ud, struct error *err)
{
    struct profile_change *change = ud;
    const bool shares = feature_require(sql, FEATURE_RELEASE_0_3, ERROR_IGNORED) == STATUS_OK;
    size_t bytes = 0;
    if (read_users(sql, change, err) != STATUS_OK ||
        feature_check(sql, FEATURE_DEFERRED_WORK, &change->defers, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < change->count && bytes <= GUEST_WRITE_BYTES_MAX; i++) {
        bytes += join_audience(change, i, shares);
        if ((parts_of(change, i) & CHANGE_DEVICES) != 0) {
            bytes += device_bytes(&change->before[i].expanded.devices);
        }
    }
    change->too_large = bytes > GUEST_WRITE_BYTES_MAX;
    return STATUS_OK;
}

static void emit_to_audiences(const struct profile_change *change)
{
    for (const struct audience *one = change->audiences; one != NULL; one = one->next) {
        struct buf names = {0};
        for (size_t i = 0; i < one->count; i++) {
            buf_printf(&names, "%s%s", i > 0 ? "/" : "", one->names[i]);
        }
        guest_emit_keys(one->project, names.data, &one->before, &one->after);
        buf_free(&names);
    }
}

/* An instance at rest needs only its size. A start that has begun already calls apply_note_start(). */
static int mark_pending(struct sql *sql, const struct instance *before, const struct instance *after, bool emits,
                        struct arena *arena, struct error *err)
{
    struct power power;
    unsigned parts = change_parts(&before->expanded, &after->expanded);
    if (parts == 0) {
        return STATUS_OK;
    }
    if (power_read(sql, after->id, arena, &power, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (power.state == POWER_OFF || power.state == POWER_STOPPED) {
        parts = change_parts_when_stopped(&before->expanded, &after->expanded);
    }
    return parts != 0 ? pending_add(sql, after->id, parts, emits ? &before->expanded.devices : NULL, err) : STATUS_OK;
}

static int store_effects(struct sql *sql, const struct instance *before, const struct instance *after, bool emits,
                         struct arena *arena, struct error *err)
{
    if (mark_pending(sql, before, after, emits, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!guest_begins_anew(&before->expanded, &after->expanded)) {
        return STATUS_OK;
    }
    struct settings renewed = {0};
    guest_renew_id(&renewed, arena);
    return config_put(sql, after->id, GUEST_ID_KEY, settings_get(&renewed, GUEST_ID_KEY), err);
}

int guest_profile_stored(struct sql *sql, int64_t profile, const struct spec *former, struct error *err)
{
    struct arena arena;
    arena_init(&arena);
    struct profile_change change = {.arena = &arena, .profile = profile, .former = former};
    int status = plan_events(sql, &change, err);
    const bool emits = status == STATUS_OK && !change.too_large;
    if (emits) {
        emit_to_audiences(&change);
    } else if (status == STATUS_OK && change.defers) {
        status = deferred_events_store(sql, profile, former, err);
    }
    for (size_t i = 0; i < change.count && status == STATUS_OK; i++) {
        status = store_effects(sql, &change.before[i], &change.after[i], emits, &arena, err);
    }
    arena_clear(&arena);
    return status;
}

static void publish_nics(void *ud, size_t index, struct arena *arena)
{
    const struct profile_change *change = ud;
    if ((parts_of(change, index) & CHANGE_DEVICES) != 0) {
        instance_nics_publish(change->after[index].id);
    }
}

/* A repeated call does not know which instances its change has affected. */
static int wait_for_hosts(struct rpc_call *call, const struct profile_change *change, struct error *err)
{
    const struct instance **awaited =
        (const struct instance **)arena_alloc(change->arena, (change->count + 1) * sizeof(void *));
    size_t count = 0;
    for (size_t i = 0; i < change->count; i++) {
        const struct instance *instance = &change->after[i];
        if (instance->pending != 0 && (change->former == NULL || parts_of(change, i) != 0)) {
            awaited[count++] = instance;
        }
    }
    return apply_wait(call, awaited, count, err);
}

static void notify_guest(void *ud, size_t index, struct arena *arena)
{
    const struct profile_change *change = ud;
    const struct instance *before = &change->before[index], *after = &change->after[index];
    static const char key[] = "security.devlxd";
    if (!code_alive(instance_status(the_daemon, after->member, after->project, after->name, NULL))) {
        return;
    }
    if (change->too_large && !change->defers) {
        guest_emit_keys(after->project, after->name, &before->expanded.config, &after->expanded.config);
        guest_emit_devices(after->project, after->name, &before->expanded.devices, &after->expanded.devices);
    }
    if (!str_eq(settings_get(&before->expanded.config, key), settings_get(&after->expanded.config, key))) {
        guest_follow_socket(after->project, after->name);
    }
}

int guest_profile_changed(struct rpc_call *call, int64_t profile, const struct spec *former, struct error *err)
{
    struct error why = ERROR_INIT;
    struct profile_change change = {.arena = rpc_arena(call), .profile = profile, .former = former};
    int status = STATUS_OK;
    deferred_events_hold(true);
    if (daemon_read(the_daemon, DB_LINEARIZABLE, plan_events, &change, NULL, &why) == STATUS_OK) {
        members_each(change.count, publish_nics, &change);
        status = wait_for_hosts(call, &change, err);
        members_each(change.count, notify_guest, &change);
        deferred_events_emit(&why);
    }
    deferred_events_hold(false);
    if (why.code != STATUS_OK) { /* the change itself has been committed, and periodic jobs do the rest */
        log_warn("guest.profile", "profile=%lld error=\"%s\"", (long long)profile, why.text);
    }
    return status;
}

/* The keys that a guest can notice. */
static bool affects_guest(const char *key)
{
    return str_prefix(key, "user.") || str_prefix(key, "cloud-init.") || str_prefix(key, "security.devlxd");
}

static bool keys_differ(const struct settings *a, const struct settings *b)
{
    for (size_t i = 0; i < a->count; i++) {
        if (affects_guest(a->items[i].key) && !str_eq(a->items[i].value, settings_get(b, a->items[i].key))) {
            return true;
        }
    }
    return false;
}

bool guest_concerns(const struct spec *before, const struct spec *after)
{
    return change_parts(before, after) != 0 || keys_differ(&before->config, &after->config) ||
           keys_differ(&after->config, &before->config);
}
