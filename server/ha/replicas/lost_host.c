/* See lost_host.h. */
#include "lost_host.h"

#include "replicas.h"
#include "server/core/base/quota.h"
#include "server/model/backups/copy_age.h"
#include "server/services/instances/policy/rest_mark.h"
#include "server/services/volumes/devices.h"

#include "proto/core/time_units.h"
#include <inttypes.h>

enum { HOUR_S = 3600, HOURS_SHOWN_MIN = 2 };

/* The settings prove nothing, because they can change while the member is down. A replica does: the member has put the
 * instance under its lease before that was made. */
int lost_host_fences(struct sql *sql, const struct instance *instance, bool *fences, struct error *err)
{
    int64_t replicas = 0, lease_ms = 0;
    if (sql_get_int(sql, &replicas, err, "SELECT count(*) FROM instances_replicas WHERE instance_id = ?1", "i",
                    instance->id) != STATUS_OK ||
        lease_read_longest(sql, instance->member, &lease_ms, err) != STATUS_OK) {
        return (int)err->code;
    }
    *fences = replicas > 0 && lease_ms != 0;
    return STATUS_OK;
}

int lost_host_add_sharers(struct sql *sql, const struct volume *volume, int64_t except, struct sharers *out,
                          struct arena *arena, struct error *err)
{
    struct volume_user *users = NULL;
    size_t count = 0;
    if (volume_users(sql, volume, arena, &users, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        const int64_t id = users[i].instance;
        struct instance *other = NULL;
        bool fenced = false;
        if (id == 0 || id == except || (i > 0 && users[i - 1].instance == id)) {
            continue;
        }
        if (instance_load_id(sql, id, arena, &other, err) != STATUS_OK ||
            lost_host_fences(sql, other, &fenced, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (settings_get(&other->own.config, QUOTA_LEFT) != NULL) {
            continue;
        }
        if (rest_mark(&other->power) == 0) {
            out->active = other->name;
            out->unfenced = fenced ? out->unfenced : other->name;
        }
        sentences_add(&out->notes,
                      arena_printf(arena,
                                   "Instance %s uses volume %s/%s, and can then start only on a member that has a "
                                   "volume of that name",
                                   other->name, volume->pool, volume->name),
                      arena);
    }
    return STATUS_OK;
}

int lost_host_loss_s(struct sql *sql, uint64_t member, int64_t copy_ns, int64_t *seconds, struct error *err)
{
    const int64_t now_ns = time_unix_ns();
    int64_t heard_ns = 0;
    if (sql_get_int(sql, &heard_ns, err,
                    "SELECT CASE WHEN online OR heartbeat <= 0 THEN ?2 ELSE heartbeat END FROM nodes WHERE id = ?1",
                    "ii", (int64_t)member, now_ns) != STATUS_OK) {
        return (int)err->code;
    }
    if (copy_is_future(copy_ns, now_ns)) {
        *seconds = LOSS_UNKNOWN;
    } else {
        *seconds = heard_ns > copy_ns ? (heard_ns - copy_ns) / NS_PER_S + 1 : 1;
    }
    return STATUS_OK;
}

const char *loss_text(int64_t seconds, struct arena *arena)
{
    if (seconds == LOSS_UNKNOWN) {
        return "the changes of an unknown time";
    }
    if (seconds / HOUR_S < HOURS_SHOWN_MIN) {
        return arena_printf(arena, "about %" PRId64 " s of changes", seconds);
    }
    return arena_printf(arena, "about %" PRId64 " s (%" PRId64 " hours) of changes", seconds, seconds / HOUR_S);
}

/* Others can write to a custom volume. Changes by clients are recorded only for instances with replicas. */
const char *backup_loss_text(const struct instance *instance, int64_t seconds, struct arena *arena)
{
    bool is_unused = instance != NULL && instance->used_ns <= 0 && rest_mark(&instance->power) != 0;
    for (size_t i = 0; is_unused && i < instance->expanded.devices.count; i++) {
        is_unused = volume_of_device(&instance->expanded.devices.items[i], arena) == NULL;
    }
    return is_unused ? "only later changes by clients, such as pushed files (the instance has not run)"
                     : loss_text(seconds, arena);
}
