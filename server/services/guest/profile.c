/* Applies a profile's change to the guests of its instances: emits events, opens or closes the socket, and renews
 * cloud-init's instance ID. Runs on the leader and may block. */
#include "guest.h"
#include "server/cluster/members.h"
#include "server/services/instances/apply.h"
#include "server/services/instances/guest_changes.h"
#include "server/services/instances/instance.h"
#include <string.h>

struct profile_change {
    struct arena *arena;
    int64_t profile;
    const struct spec *former;
    struct instance *before, *after; /* in the same order */
    size_t count;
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

static int renew_ids(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct profile_change *change = ud;
    (void)result;
    for (size_t i = 0; i < change->count; i++) {
        struct settings renewed = {0};
        if (!guest_begins_anew(&change->before[i].expanded, &change->after[i].expanded)) {
            continue;
        }
        guest_renew_id(&renewed, change->arena);
        int status = config_put(sql, change->after[i].id, GUEST_ID_KEY, settings_get(&renewed, GUEST_ID_KEY), err);
        if (status != STATUS_OK) {
            return status;
        }
    }
    return STATUS_OK;
}

static bool any_needs_new_id(const struct profile_change *change)
{
    for (size_t i = 0; i < change->count; i++) {
        if (guest_begins_anew(&change->before[i].expanded, &change->after[i].expanded)) {
            return true;
        }
    }
    return false;
}

static void notify_guest(void *ud, size_t index, struct arena *arena)
{
    const struct profile_change *change = ud;
    const struct instance *before = &change->before[index], *after = &change->after[index];
    static const char key[] = "security.devlxd";
    if (apply_follows(&before->expanded, &after->expanded)) {
        instance_follow_profiles(after, arena);
    }
    if (!code_alive(instance_status(the_daemon, after->member, after->project, after->name, NULL))) {
        return;
    }
    guest_tell_changes(after->project, after->name, &before->expanded, &after->expanded);
    if (!str_eq(settings_get(&before->expanded.config, key), settings_get(&after->expanded.config, key))) {
        guest_follow_socket(after->project, after->name);
    }
}

void guest_profile_changed(struct rpc_call *call, int64_t profile, const struct spec *former)
{
    struct error err = ERROR_INIT;
    struct profile_change change = {.arena = rpc_arena(call), .profile = profile, .former = former};
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_users, &change, NULL, &err);
    if (status == STATUS_OK && any_needs_new_id(&change)) {
        status = daemon_write_call(call, "instance-ids", renew_ids, &change, NULL, NULL, &err);
    }
    if (status != STATUS_OK) { /* the change itself has been committed */
        log_warn("guest.profile", "profile=%lld error=\"%s\"", (long long)profile, err.text);
        return;
    }
    members_each(change.count, notify_guest, &change);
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
    return !devices_same(&before->devices, &after->devices) || keys_differ(&before->config, &after->config) ||
           keys_differ(&after->config, &before->config);
}
