/* Sends a host the names of an instance and its snapshots after they have changed, so that it can link the volumes. */
#include "server/model/keys/project_name.h"
#include "server/services/instances/read/snapshots.h"

#include "server/services/volumes/volumes.h"
#include <stdlib.h>
#include <string.h>

struct naming {
    struct arena *arena;
    int64_t id;
    struct instance *instance;
    Covey__Internal__V1__InstanceSpec *spec;
    struct snapshot *snapshots;
    size_t count;
};

static int read_names(struct sql *sql, void *ud, struct error *err)
{
    struct naming *in = ud;
    const struct snapshot_filter filter = {.instance = in->id, .operation = ""};
    if (instance_load_id(sql, in->id, in->arena, &in->instance, err) != STATUS_OK ||
        instance_agent_spec(sql, in->instance, in->arena, &in->spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    return snapshots_load(sql, &filter, in->arena, &in->snapshots, &in->count, err);
}

static const char *link_name(const struct instance *instance, struct arena *arena)
{
    char *key = project_instance_key(instance->project, instance->name);
    const char *name = arena_strdup(arena, key);
    free(key);
    return name;
}

static void add_snapshot(Covey__Internal__V1__VolumeNames *names, const char *instance, const struct snapshot *snapshot,
                         struct arena *arena)
{
    volume_name_add(names, VOLUME_SNAPSHOT, snapshot->volume, arena_printf(arena, "%s/%s", instance, snapshot->name),
                    arena);
}

void instance_name_snapshot(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                            const struct snapshot *snapshot, struct arena *arena)
{
    Covey__Internal__V1__VolumeNames names = COVEY__INTERNAL__V1__VOLUME_NAMES__INIT;
    names.pool = spec->pool;
    add_snapshot(&names, link_name(instance, arena), snapshot, arena);
    volume_names_tell(instance->member, &names, arena);
}

void instance_names_follow(int64_t id)
{
    struct arena arena;
    struct naming in = {.arena = &arena, .id = id};
    Covey__Internal__V1__VolumeNames names = COVEY__INTERNAL__V1__VOLUME_NAMES__INIT;
    arena_init(&arena);
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_names, &in, NULL, ERROR_IGNORED) == STATUS_OK &&
        in.spec->pool != NULL) {
        const struct instance *one = in.instance;
        const char *name = link_name(one, &arena);
        names.pool = in.spec->pool;
        volume_name_add(&names, VOLUME_ROOT, !str_empty(in.spec->volume) ? in.spec->volume : in.spec->uuid, name,
                        &arena);
        for (size_t i = 0; i < in.count; i++) {
            add_snapshot(&names, name, &in.snapshots[i], &arena);
        }
        volume_names_tell(one->member, &names, &arena);
    }
    arena_clear(&arena);
}
