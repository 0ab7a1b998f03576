/* See sharing.h. The desired power states decide, because an evacuation's stops do not change them. A plan, its
 * operation and a run that a new leader resumes therefore agree. */
#include "sharing.h"

#include "server/model/storage/hidden_user.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/own.h"
#include "server/services/volumes/volumes.h"

static uint64_t member_of(const struct instance *instance, const struct placement_assumptions *assumed)
{
    for (size_t i = 0; assumed != NULL && i < assumed->count; i++) {
        if (assumed->moves[i].instance == instance->id) {
            return assumed->moves[i].to;
        }
    }
    return instance->member;
}

static bool is_autostarted(const struct instance *instance, const struct sharing *sharing)
{
    return sharing->autostarts && !instance_stays_stopped(instance) &&
           evacuation_starts(false, instance->power.state, &instance->expanded.config);
}

/* An instance that should run has precedence over one that only boot.autostart would start. */
static bool competes(const struct instance *self, const struct instance *other, const struct sharing *sharing)
{
    if (member_of(other, sharing->assumed) == sharing->to) {
        return false;
    }
    if (other->member != self->member) { /* after a failed start there, it does not use the volume */
        return power_should_run(other->power.state) && str_empty(other->power.error);
    }
    return power_should_run(other->power.state) ||
           (!power_should_run(self->power.state) && is_autostarted(other, sharing));
}

int sharing_find_obstacle(struct sql *sql, const struct instance *instance, struct sharing *sharing,
                          struct arena *arena, struct error *err)
{
    struct volume_sharer *sharers = NULL;
    struct instance *self = NULL;
    size_t count = 0;
    sharing->obstacle = NULL;
    if (volumes_find_sharers(sql, instance->project_id, instance->id, &instance->expanded.devices, arena, &sharers,
                             &count, err) != STATUS_OK ||
        (count > 0 && instance_load_id(sql, instance->id, arena, &self, err) != STATUS_OK)) { /* with its power state */
        return (int)err->code;
    }
    if (self == NULL || !(power_should_run(self->power.state) || is_autostarted(self, sharing))) {
        return STATUS_OK;
    }
    for (size_t i = 0; i < count && sharing->obstacle == NULL; i++) {
        struct instance *other = NULL;
        if (instance_load_id(sql, sharers[i].instance, arena, &other, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (competes(self, other, sharing)) {
            sharing->obstacle = arena_printf(
                arena, "it shares the volume \"%s\" with %s, and only one member at a time can use that volume",
                sharers[i].volume,
                other->project_id == self->project_id ? arena_printf(arena, "\"%s\"", other->name)
                                                      : VOLUME_HIDDEN_USER);
        }
    }
    return STATUS_OK;
}

struct lookup {
    struct held *held;
    struct sharing *sharing;
};

static int read_obstacle(struct sql *sql, void *ud, struct error *err)
{
    const struct lookup *in = ud;
    return sharing_find_obstacle(sql, in->held->instance, in->sharing, &in->held->arena, err);
}

int held_find_obstacle(struct held *held, struct sharing *sharing, struct error *err)
{
    struct lookup in = {held, sharing};
    sharing->obstacle = NULL;
    return held->spec->n_volumes > 0 ? daemon_read(the_daemon, DB_LINEARIZABLE, read_obstacle, &in, NULL, err)
                                     : STATUS_OK;
}

struct reduction {
    struct held *held;
    struct spec *out;
};

static int read_without_followers(struct sql *sql, void *ud, struct error *err)
{
    const struct reduction *in = ud;
    const struct instance *instance = in->held->instance;
    struct volume *followers = NULL;
    size_t count = 0;
    const int status = volumes_that_follow(sql, instance->project_id, instance->id, instance->member,
                                           &instance->expanded, &in->held->arena, &followers, &count, err);
    in->out->devices = volumes_other_devices(&instance->expanded.devices, followers, count, &in->held->arena);
    return status;
}

int held_without_followers(struct held *held, struct spec *out, struct error *err)
{
    *out = held->instance->expanded;
    if (!volumes_any_attached(&out->devices, &held->arena)) {
        return STATUS_OK;
    }
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_without_followers, &(struct reduction){held, out}, NULL, err);
}
