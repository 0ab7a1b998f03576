/* An object that is restored without its host stays the same object. It keeps its row ID, by which the targets file its
 * backups. A volume keeps its other users, and an instance keeps its addresses, which forwards, ACLs and other guests
 * name. See recover.h. */
#include "recover.h"

#include "server/core/base/project.h"
#include "server/services/instances/rules.h"

struct former_address {
    int64_t network, ipv4;
    const char *device;
};

struct former_identity {
    struct former_address *addresses; /* an IPv6 address follows from the MAC address */
    size_t address_count;
    bool had_contents;
};

/* One of the two IDs is 0. */
static int read_contents(struct sql *sql, int64_t instance, int64_t volume, bool *had, struct error *err)
{
    int64_t count = 0;
    if (sql_get_int(sql, &count, err,
                    "SELECT count(*) FROM backup_contents WHERE instance_id = ?1 OR storage_volume_id = ?2", "ii",
                    instance, volume) != STATUS_OK) {
        return (int)err->code;
    }
    *had = count > 0;
    return STATUS_OK;
}

static int save_instance(struct sql *sql, struct recovery *recovery, struct error *err)
{
    const int64_t id = recovery->lost.instance->id;
    struct former_identity *former = arena_alloc(recovery->arena, sizeof *former);
    *former = (struct former_identity){0};
    recovery->root->former = former;
    if (read_contents(sql, id, 0, &former->had_contents, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *row = sql_query(sql,
                                     "SELECT network_id, ipv4, device FROM networks_addresses"
                                     " WHERE instance_id = ?1 AND ipv4 IS NOT NULL",
                                     "i", id);
    while (sql_next(row)) {
        const struct former_address one = {sql_int(row, 0), sql_int(row, 1),
                                           arena_strdup(recovery->arena, sql_text(row, 2))};
        former->addresses = arena_grow(recovery->arena, former->addresses, former->address_count, sizeof one);
        former->addresses[former->address_count++] = one;
    }
    return sql_done(row, err);
}

int recovery__save_identity(struct sql *sql, struct recovery *recovery, struct error *err)
{
    for (size_t i = 0; i < recovery->volume_count; i++) {
        struct recovery_volume *part = &recovery->volumes[i];
        if (read_contents(sql, 0, part->lost_id, &part->had_contents, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return recovery->lost.instance != NULL ? save_instance(sql, recovery, err) : STATUS_OK;
}

/* ---- a volume ---- */

int recovery__insert_volume(struct sql *sql, struct recovery_volume *part, struct error *err)
{
    if (part->lost_id == 0) {
        return volume_insert(sql, &part->next, 0, err);
    }
    struct volume bare = part->next;
    bare.config = (struct settings){0}; /* so that no row refers to the provisional ID */
    if (volume_insert(sql, &bare, 0, err) != STATUS_OK ||
        sql_exec(sql, err, "UPDATE storage_volumes SET id = ?2 WHERE id = ?1", "ii", bare.id, part->lost_id) !=
            STATUS_OK ||
        (part->had_contents && sql_exec(sql, err, "INSERT INTO backup_contents (storage_volume_id) VALUES (?1)", "i",
                                        part->lost_id) != STATUS_OK)) {
        return (int)err->code;
    }
    part->next.id = part->lost_id;
    part->next.created_ns = bare.created_ns;
    return volume_store_config(sql, part->next.id, &part->next.config, err);
}

static int bind_gone_disks(struct sql *sql, int64_t instance, const struct recovery_volume *part, struct arena *arena,
                           struct error *err)
{
    const struct volume_ref named = {.pool = part->import.place.pool, .name = part->import.place.name};
    struct spec own, expanded;
    if (disks_load_settings(sql, instance, &own, &expanded, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < expanded.devices.count; i++) {
        struct device_settings *disk = &expanded.devices.items[i];
        if (disk_volume(disk) == DISK_GONE && disk_attaches(disk, named)) {
            disk_set_volume(disk, part->next.id, arena);
        }
    }
    return disks_store(sql, instance, &expanded.devices, err);
}

/* An instance on another member may have lost a namesake, so only those on the volume's former member count. */
int recovery__bind_former_users(struct sql *sql, const struct recovery *recovery, const struct recovery_volume *part,
                                struct error *err)
{
    struct user {
        int64_t instance, project;
    } *users = NULL;
    size_t count = 0;
    const struct volume *lost = recovery__lost_volume(recovery, part->lost_id);
    const struct volume_filter *place = &part->import.place;
    if (recovery->is_copy || !str_eq(place->pool, lost != NULL ? lost->pool : part->former_pool) ||
        !str_eq(place->name, lost != NULL ? lost->name : part->former_name)) {
        return STATUS_OK;
    }
    struct sql_stmt *row = sql_query(sql,
                                     "SELECT DISTINCT i.id, i.project_id FROM instances_disks d"
                                     " JOIN instances i ON i.id = d.instance_id JOIN nodes n ON n.id = i.node_id"
                                     " WHERE d.storage_volume_id IS NULL AND n.name = ?1",
                                     "s", lost != NULL ? lost->member_name : recovery->former_member);
    while (sql_next(row)) {
        users = arena_grow(recovery->arena, users, count, sizeof *users);
        users[count++] = (struct user){sql_int(row, 0), sql_int(row, 1)};
    }
    if (sql_done(row, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        if (project_of_feature(sql, users[i].project, "features.storage.volumes") == part->next.project_id &&
            bind_gone_disks(sql, users[i].instance, part, recovery->arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- an instance ---- */

struct succession {
    struct creation creation; /* first, because the hooks of a source get only this */
    const struct recovery *recovery;
};

/* A NIC may have received its MAC address after the backup. */
static void keep_hwaddrs(struct sql *sql, struct creation *creation)
{
    const struct settings *config = &((const struct succession *)creation)->recovery->lost.instance->own.config;
    source_backup.keep_volatile(sql, creation);
    for (size_t i = 0; i < config->count; i++) {
        if (config_is_mac_key(config->items[i].key)) {
            settings_set(&creation->own.config, config->items[i].key, config->items[i].value, creation->arena);
        }
    }
}

/* The hook of the NICs runs next. It checks and grants these addresses, or frees them if the backup lacks their NIC. */
static int insert_former_rows(struct sql *sql, struct creation *creation, int64_t id, const char *operation,
                              struct error *err)
{
    const struct former_identity *former = ((const struct succession *)creation)->recovery->root->former;
    for (size_t i = 0; i < former->address_count; i++) {
        const struct former_address *one = &former->addresses[i];
        if (sql_exec(sql, err,
                     "INSERT INTO networks_addresses (network_id, instance_id, device, ipv4, granted)"
                     " VALUES (?1, ?2, ?3, ?4, 0)",
                     "iisi", one->network, id, one->device, one->ipv4) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return former->had_contents ? sql_exec(sql, err, "INSERT INTO backup_contents (instance_id) VALUES (?1)", "i", id)
                                : STATUS_OK;
}

int recovery__insert_instance(struct sql *sql, const struct recovery *recovery, const char *operation,
                              struct error *err)
{
    struct succession work = {recovery->root->creation, recovery};
    struct instance_source source = source_backup;
    struct op_spec unused = {0};
    source.insert = NULL; /* the volumes of the snapshots already have their IDs */
    if (recovery->lost.instance != NULL) {
        work.creation.former_id = recovery->lost.instance->id;
        source.keep_volatile = keep_hwaddrs;
        source.insert = insert_former_rows;
    }
    work.creation.source = &source;
    work.creation.op = &unused;
    return creation_prepare(sql, &work.creation, operation, err);
}
