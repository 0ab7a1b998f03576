/* An object that is restored without its host stays the same object. It keeps its row ID, by which the targets file its
 * backups. A volume keeps its other users, and an instance keeps its addresses, which forwards, ACLs and other guests
 * name. See recover.h. */
#include "recover.h"

#include "server/services/instances/rules.h"

struct former_address {
    int64_t network, ipv4;
    const char *device;
};

struct lost_disk {
    int64_t instance;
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

static int save_disks(struct sql *sql, struct recovery_volume *part, struct arena *arena, struct error *err)
{
    struct sql_stmt *row = sql_query(
        sql, "SELECT instance_id, device FROM instances_disks WHERE storage_volume_id = ?1", "i", part->lost_id);
    part->disks = NULL;
    part->disk_count = 0;
    while (sql_next(row)) {
        part->disks = arena_grow(arena, part->disks, part->disk_count, sizeof *part->disks);
        part->disks[part->disk_count++] = (struct lost_disk){sql_int(row, 0), arena_strdup(arena, sql_text(row, 1))};
    }
    return sql_done(row, err);
}

int recovery__save_identity(struct sql *sql, struct recovery *recovery, struct error *err)
{
    for (size_t i = 0; i < recovery->volume_count; i++) {
        struct recovery_volume *part = &recovery->volumes[i];
        if (read_contents(sql, 0, part->lost_id, &part->had_contents, err) != STATUS_OK ||
            save_disks(sql, part, recovery->arena, err) != STATUS_OK) {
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
    for (const struct lost_disk *disk = part->disks; disk < part->disks + part->disk_count; disk++) {
        if (sql_exec(sql, err,
                     "UPDATE instances_disks SET storage_volume_id = ?3"
                     " WHERE instance_id = ?1 AND device = ?2 AND storage_volume_id IS NULL",
                     "isi", disk->instance, disk->device, part->lost_id) != STATUS_OK) {
            return (int)err->code;
        }
    }
    part->next.id = part->lost_id;
    part->next.created_ns = bare.created_ns;
    return volume_store_config(sql, part->next.id, &part->next.config, err);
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
