/* See change_volumes.h. */
#include "change_volumes.h"

#include "give_up.h"
#include "proto/core/cleanup.h"
#include "send_volumes.h"
#include "server/cluster/agents.h"
#include "server/core/base/quota.h"
#include "server/model/devices/volume_source.h"
#include "server/model/sql_values.h"
#include "server/model/storage/volume_kinds.h"
#include "server/services/pools/pools.h"
#include "server/services/snapshots/references.h"
#include "server/services/volumes/admission.h"
#include "server/services/volumes/bindings.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

int change_release_base(struct sql *sql, const struct instance *instance, uint64_t member, int64_t pool,
                        const char *volume, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    Covey__Internal__V1__PoolSpec *spec = NULL;
    int status = pool_spec_of(sql, pool, member, &spec, &arena, err);
    if (status == STATUS_OK && replica_keeps_base(spec)) {
        const struct copy_owner owner = {.uuid = instance_uuid(instance), .project = "", .name = "", .pool_id = pool};
        char *base = xasprintf(VOLUME_BASE_PREFIX "%s", volume);
        status = copy_add(sql, owner, VOLUME_SNAPSHOT, member, base, "", err);
        free(base);
    }
    return status;
}

/* The name is free on all members, so that users need no --target for it. */
static int choose_left_name(struct sql *sql, struct volume *left, unsigned first, struct arena *arena,
                            struct error *err)
{
    const char *name = left->name;
    int64_t count = 1;
    for (unsigned i = first; count > 0; i++) {
        const char *end = i == 1 ? "-lost" : arena_printf(arena, "-lost%u", i);
        int length = (int)strnlen(name, VOLUME_NAME_BYTES_MAX - strlen(end));
        while (length > 0 && ((unsigned char)name[length] & 0xc0) == 0x80) { /* inside a UTF-8 character */
            length--;
        }
        left->name = arena_printf(arena, "%.*s%s", length, name, end);
        if (sql_get_int(sql, &count, err,
                        "SELECT count(*) FROM storage_volumes WHERE storage_pool_id = ?1 AND project_id = ?2"
                        " AND name = ?3 AND type = " SQL_VOLUME_CUSTOM,
                        "iis", left->pool_id, left->project_id, left->name) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* Schedules would expire the snapshots and backups from before the failure, or replace them with newer ones.
 * "@never" stays, or the volume would be backed up with the instance that attaches it. */
static struct settings without_schedules(const struct settings *config, struct arena *arena)
{
    struct settings kept = {0};
    for (size_t i = 0; i < config->count; i++) {
        const char *key = config->items[i].key;
        if ((!str_eq(key, "snapshots.schedule") && !str_eq(key, "backups.schedule")) ||
            str_eq(config->items[i].value, "@never")) {
            settings_set(&kept, key, config->items[i].value, arena);
        }
    }
    return kept;
}

int change_volumes_redirect(struct sql *sql, const struct instance *user, struct volume was, struct volume left,
                            struct arena *arena, struct error *err)
{
    const struct changed_volumes changed = {{&was, 1}, &left, user->id};
    struct volume_map map = {};
    struct spec own = {}, expanded = {};
    spec_overlay(&own, &user->own, arena);
    spec_overlay(&expanded, &user->expanded, arena);
    volume_map_add(&map, volume_ref_of(&was), volume_ref_of(&left), arena);
    volume_map_apply_expanded(&map, &own.devices, &expanded.devices, arena);
    if (spec_replace(sql, "instance", user->id, &user->own, &own, err) != STATUS_OK ||
        disks_store(sql, user->id, &expanded.devices, err) != STATUS_OK) {
        return (int)err->code;
    }
    return change_volumes_attach_in_snapshots(sql, &changed, err);
}

/* The lost copies of instances that shared the volume keep using the data on their member. */
static int redirect_lost_users(struct sql *sql, struct volume was, struct volume *left, struct arena *arena,
                               struct error *err)
{
    struct volume_user *users = NULL;
    size_t count = 0;
    if (volume_users(sql, &was, arena, &users, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        struct instance *user = NULL;
        if (users[i].instance != 0 && users[i].member == was.member &&
            instance_load_id(sql, users[i].instance, arena, &user, err) != STATUS_OK) {
            return (int)err->code;
        }
        const bool is_lost_copy = user != NULL && settings_get(&user->own.config, QUOTA_LEFT) != NULL;
        /* Any other user that still runs there would write to the lost copy. */
        if (user != NULL && !is_lost_copy && stale_run_record(sql, user, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (is_lost_copy && change_volumes_redirect(sql, user, was, *left, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int change_volumes_insert_lost(struct sql *sql, struct volume *left, int64_t instance, unsigned first,
                               struct arena *arena, struct error *err)
{
    left->config = without_schedules(&left->config, arena);
    settings_set(&left->config, QUOTA_LEFT, arena_printf(arena, "%lld", (long long)instance), arena);
    return choose_left_name(sql, left, first, arena, err) == STATUS_OK ? volume_insert(sql, left, 0, err)
                                                                       : (int)err->code;
}

int change_volumes_keep_lost(struct sql *sql, const struct volume *volume, int64_t instance, struct arena *arena,
                             struct volume *left, struct error *err)
{
    static const char *const moves[] = {
        "UPDATE storage_volumes_snapshots SET storage_volume_id = ?2 WHERE storage_volume_id = ?1",
        "UPDATE backups SET storage_volume_id = ?2 WHERE storage_volume_id = ?1",
    };
    *left = *volume;
    left->description =
        arena_printf(arena, "Data that failed member %s held for volume %s", volume->member_name, volume->name);
    if (change_volumes_insert_lost(sql, left, instance, 1, arena, err) != STATUS_OK ||
        redirect_lost_users(sql, *volume, left, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = STATUS_OK;
    for (size_t i = 0; i < countof(moves) && status == STATUS_OK; i++) {
        status = sql_exec(sql, err, moves[i], "ii", volume->id, left->id);
    }
    return status;
}

int change_volumes_add_snapshot(struct sql *sql, const struct replica_part *copy, int64_t volume, struct error *err)
{
    return sql_exec(sql, err,
                    "INSERT INTO storage_volumes_snapshots (storage_volume_id, name, description, volume,"
                    " creation_date, expiry_date, settings) SELECT ?1, name, description, ?3, creation_date,"
                    " expiry_date, settings FROM storage_volumes_snapshots WHERE id = ?2",
                    "iis", volume, copy->snapshot, copy->volume);
}

/* The volume keeps the snapshots of which the new member has copies. Other members keep their copies of those. */
static int take_snapshots(struct sql *sql, const struct replica_parts *parts, const struct replica_part *copy,
                          struct error *err)
{
    for (size_t i = 0; i < parts->count; i++) {
        const struct replica_part *part = &parts->items[i];
        if (part->kind != PART_SNAPSHOT || part->member != copy->member || part->of != copy->of) {
            continue;
        }
        if (change_volumes_add_snapshot(sql, part, part->of, err) != STATUS_OK ||
            sql_exec(sql, err,
                     "UPDATE instances_replicas_parts SET snapshot_id = ?3 WHERE instance_id = ?1 AND snapshot_id = ?2",
                     "iii", part->instance, part->snapshot, sql_last_id(sql)) != STATUS_OK ||
            replica_part_claim(sql, part, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int change_volumes(struct sql *sql, const struct instance *instance, uint64_t member, int64_t left, struct arena *arena,
                   struct changed_volumes *out, struct error *err)
{
    struct replica_parts parts;
    if (replica_parts_load(sql, instance->id, arena, &parts, err) != STATUS_OK) {
        return (int)err->code;
    }
    out->left_instance = left;
    out->left = arena_alloc(arena, (out->followers.count + 1) * sizeof *out->left);
    for (size_t i = 0; i < out->followers.count; i++) {
        const struct volume *volume = &out->followers.volumes[i];
        const struct replica_part *copy = replica_parts_find(&parts, member, volume->id, 0);
        covey_assert(copy != NULL); /* replicas_assess() refuses other members */
        if (sql_exec(sql, err, "UPDATE storage_volumes SET node_id = ?2, volume = ?3 WHERE id = ?1", "iis", volume->id,
                     (int64_t)member, copy->volume) != STATUS_OK ||
            change_volumes_keep_lost(sql, volume, left, arena, &out->left[i], err) != STATUS_OK ||
            take_snapshots(sql, &parts, copy, err) != STATUS_OK || replica_part_claim(sql, copy, err) != STATUS_OK ||
            change_release_base(sql, instance, member, copy->pool_id, copy->volume, err) != STATUS_OK) {
            return (int)err->code;
        }
        volume_note_change();
    }
    return STATUS_OK;
}

int change_volumes_give_up(struct sql *sql, struct changed_volumes *changed, struct arena *arena, struct error *err)
{
    changed->left = arena_alloc(arena, (changed->followers.count + 1) * sizeof *changed->left);
    for (size_t i = 0; i < changed->followers.count; i++) {
        const struct volume *volume = &changed->followers.volumes[i];
        /* The copy takes over the ID on disk, which only one row may have. */
        if (sql_exec(sql, err, "UPDATE storage_volumes SET volume = 'given-up' WHERE id = ?1", "i", volume->id) !=
                STATUS_OK ||
            change_volumes_keep_lost(sql, volume, changed->left_instance, arena, &changed->left[i], err) != STATUS_OK ||
            references_map_volume(sql, changed->left_instance, volume->id, changed->left[i].id, err) != STATUS_OK ||
            sql_exec(sql, err, "DELETE FROM storage_volumes WHERE id = ?1", "i", volume->id) != STATUS_OK ||
            replica_parts_drop_of(sql, volume->id, err) != STATUS_OK) {
            return (int)err->code;
        }
        volume_note_change();
    }
    return STATUS_OK;
}

/* A device of a profile becomes the instance's own. */
void change_volumes_attach_left(const struct changed_volumes *changed, const struct instance *instance,
                                struct spec *own, struct arena *arena)
{
    for (size_t i = 0; i < instance->expanded.devices.count; i++) {
        const struct device_settings *device = &instance->expanded.devices.items[i];
        const struct volume *volume = followers_attached_by(&changed->followers, device);
        if (volume != NULL) {
            struct settings options = {0};
            settings_overlay(&options, &device->options, arena);
            settings_set(&options, "source",
                         arena_printf(arena, "%s%s", changed->left[volume - changed->followers.volumes].name,
                                      volume_source_subpath(settings_get(&options, "source"))),
                         arena);
            devices_add(&own->devices, device->name, arena)->options = options;
        }
    }
}

int change_volumes_attach_in_snapshots(struct sql *sql, const struct changed_volumes *changed, struct error *err)
{
    for (size_t i = 0; i < changed->followers.count; i++) {
        if (references_map_volume(sql, changed->left_instance, changed->followers.volumes[i].id, changed->left[i].id,
                                  err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

struct taken_volume {
    struct arena *arena;
    int64_t id;
    struct volume *volume;
    Covey__Internal__V1__VolumeSpec *spec;
};

static int read_taken(struct sql *sql, void *ud, struct error *err)
{
    struct taken_volume *in = ud;
    if (volume_load(sql, in->id, in->arena, &in->volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_spec(sql, in->volume, in->arena, &in->spec, err);
}

void change_volumes_finish(const struct changed_volumes *changed, const struct caller *requestor, struct arena *arena)
{
    for (size_t i = 0; i < changed->followers.count; i++) {
        struct taken_volume taken = {.arena = arena, .id = changed->followers.volumes[i].id};
        struct error why = ERROR_INIT;
        int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_taken, &taken, NULL, &why);
        if (status == STATUS_OK) {
            const struct volume *volume = taken.volume;
            volume_describe(volume_url(volume, "custom", arena), volume->project);
            volume_name_follow(volume);
            volume_lifecycle(requestor, "storage-volume-updated", volume, NULL, NULL);
            /* The size may have changed since the replica was taken. */
            status = agent_resize_volume(to_agent(volume->member, arena, 0), taken.spec, NULL, &why);
        }
        if (status != STATUS_OK) {
            log_warn("replicas.volume", "volume=%s error=\"%s\"", changed->followers.volumes[i].name, why.text);
        }
    }
}
