/* Sends hosts the names by which they link their volumes (server/agent/storage/links.c). Nothing depends on the links,
 * so a failure is only logged. On the leader, after the change; blocks. */
#include "backup_rows.h"
#include "volumes.h"

#include "server/cluster/agents.h"
#include "server/cluster/members.h"

void volume_names_tell(uint64_t member, Covey__Internal__V1__VolumeNames *names, struct arena *arena)
{
    struct error err = ERROR_INIT;
    if (agent_name_volumes(to_agent(member, arena, 0), names, NULL, &err) != STATUS_OK) {
        log_info("volume.names", "member=%llu error=\"%s\"", (unsigned long long)member, err.text);
    }
}

void volume_name_add(Covey__Internal__V1__VolumeNames *names, Covey__Internal__V1__VolumeKind kind, const char *id,
                     const char *name, struct arena *arena)
{
    Covey__Internal__V1__VolumeName *one = arena_alloc(arena, sizeof *one);
    covey__internal__v1__volume_name__init(one);
    one->kind = kind;
    one->id = (char *)id;
    one->name = (char *)name;
    names->names = arena_grow(arena, names->names, names->n_names, sizeof(void *));
    names->names[names->n_names++] = one;
}

struct naming {
    struct arena *arena;
    const struct volume *volume;
    Covey__Internal__V1__VolumeSpec *spec;
    struct backup *backups;
    size_t backup_count;
};

static int read_spec(struct sql *sql, void *ud, struct error *err)
{
    struct naming *in = ud;
    const struct backup_filter backups = {.volume = in->volume->id, .operation = ""};
    if (backups_load(sql, &backups, in->arena, &in->backups, &in->backup_count, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_spec(sql, in->volume, in->arena, &in->spec, err);
}

void volume_name_follow(const struct volume *volume)
{
    struct arena arena;
    struct naming in = {.arena = &arena, .volume = volume};
    Covey__Internal__V1__VolumeNames names = COVEY__INTERNAL__V1__VOLUME_NAMES__INIT;
    arena_init(&arena);
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_spec, &in, NULL, ERROR_IGNORED) == STATUS_OK) {
        names.pool = in.spec->pool;
        volume_name_add(&names, VOLUME_CUSTOM, volume->volume,
                        arena_printf(&arena, "%s_%s", volume->project, volume->name), &arena);
        for (size_t i = 0; i < in.backup_count; i++) {
            if (in.backups[i].member != volume->member) { /* the file has stayed behind in a move */
                continue;
            }
            volume_name_add(&names, VOLUME_BACKUP, in.backups[i].file,
                            arena_printf(&arena, "%s_%s/%s", volume->project, volume->name, in.backups[i].name),
                            &arena);
        }
        volume_names_tell(volume->member, &names, &arena);
    }
    arena_clear(&arena);
}
