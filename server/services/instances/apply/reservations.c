/* See reservations.h. */
#include "reservations.h"

#include "host_spec.h"
#include "pending.h"
#include "server/agent/network/ip_addresses.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/networks/addresses/devices.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/own.h"
#include "server/services/volumes/volumes.h"
#include <stdcountof.h>

struct reserving {
    const struct instance *before, *after;
    struct arena *arena;
    bool has_reserved;
};

/* ---- volumes ---- */

/* The volume that the device of this name attaches; *out is NULL if there is none. */
static int find_volume(struct sql *sql, const struct instance *instance, const char *device, struct arena *arena,
                       struct volume **out, struct error *err)
{
    struct device_set alone = {.items = devices_find(&instance->expanded.devices, device)};
    size_t count = 0;
    alone.count = alone.items != NULL ? 1 : 0;
    return volumes_attached(sql, instance->project_id, instance->member, &alone, arena, out, &count, err);
}

static int check_follows(struct sql *sql, const struct instance *instance, int64_t volume, struct arena *arena,
                         bool *follows, struct error *err)
{
    struct volume *all = NULL;
    size_t count = 0;
    if (volumes_that_follow(sql, instance->project_id, instance->id, instance->member, &instance->expanded, arena, &all,
                            &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    *follows = volumes_contain(all, count, volume);
    return STATUS_OK;
}

/* Reserves the device's volume if the change detaches it, or ends its replication. */
static int reserve_volume(struct sql *sql, struct reserving *in, const struct device_settings *disk, struct error *err)
{
    struct volume *former = NULL, *next = NULL;
    bool followed = false, follows = false;
    if (device_is_same(disk, devices_find(&in->after->expanded.devices, disk->name)) &&
        str_eq(settings_get(&in->before->expanded.config, VOLUMES_FOLLOW),
               settings_get(&in->after->expanded.config, VOLUMES_FOLLOW))) {
        return STATUS_OK;
    }
    if (find_volume(sql, in->before, disk->name, in->arena, &former, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (former == NULL) {
        return STATUS_OK;
    }
    if (find_volume(sql, in->after, disk->name, in->arena, &next, err) != STATUS_OK ||
        check_follows(sql, in->before, former->id, in->arena, &followed, err) != STATUS_OK ||
        check_follows(sql, in->after, former->id, in->arena, &follows, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (next != NULL && next->id == former->id && (follows || !followed)) {
        return STATUS_OK;
    }
    in->has_reserved = true;
    return sql_exec(sql, err,
                    "INSERT OR IGNORE INTO instances_reserved_volumes (instance_id, device, storage_volume_id)"
                    " VALUES (?1, ?2, ?3)",
                    "isi", in->before->id, disk->name, former->id);
}

/* ---- addresses ---- */

static bool keeps_addresses(const struct reserving *in, const struct device_settings *nic)
{
    static const char *const options[] = {"type",         "network",          "parent",
                                          "vlan",         "hwaddr",           "ipv4.address",
                                          "ipv6.address", "maas.subnet.ipv4", "maas.subnet.ipv6"};
    const struct device_settings *next = devices_find(&in->after->expanded.devices, nic->name);
    if (next == NULL) {
        return false;
    }
    for (size_t i = 0; i < countof(options); i++) {
        if (!str_eq(settings_get(&nic->options, options[i]), settings_get(&next->options, options[i]))) {
            return false;
        }
    }
    const char *key = arena_printf(in->arena, "volatile.%s.hwaddr", nic->name);
    const char *generated = settings_get(&in->before->own.config, key);
    return generated == NULL || str_eq(generated, settings_get(&in->after->own.config, key));
}

/* Appends the addresses that an overlay or an OVN network has given the NIC. */
static int list_allocated(struct sql *sql, const struct reserving *in, const char *device, struct nic_addresses *list,
                          struct error *err)
{
    struct sql_stmt *rows = sql_query(
        sql, "SELECT network_id, ipv4, ipv6 FROM networks_addresses WHERE instance_id = ?1 AND device = ?2 AND granted",
        "is", in->before->id, device);
    while (sql_next(rows)) {
        char ipv4[SUBNET_TEXT_MAX] = "";
        if (!sql_null(rows, 1)) {
            ipv4_text((uint32_t)sql_int(rows, 1), ipv4);
        }
        const char *const texts[] = {ipv4, sql_text(rows, 2)};
        for (size_t i = 0; i < countof(texts); i++) {
            if (str_empty(texts[i])) {
                continue;
            }
            list->items = arena_grow(in->arena, list->items, list->count, sizeof *list->items);
            list->items[list->count++] = (struct nic_address){.network = sql_int(rows, 0),
                                                              .parent = "",
                                                              .text = arena_strdup(in->arena, texts[i]),
                                                              .scope = ADDRESS_IN_NETWORK};
        }
    }
    return sql_done(rows, err);
}

/* Admission compares no addresses of a NIC without a bridge or network, but MAAS may have given it one. */
static void list_unmanaged(const struct reserving *in, const struct device_settings *nic, struct nic_addresses *list)
{
    const char *parent = settings_get(&nic->options, "parent"), *hwaddr = settings_get(&nic->options, "hwaddr");
    if (hwaddr == NULL) {
        hwaddr = settings_get(&in->before->own.config, arena_printf(in->arena, "volatile.%s.hwaddr", nic->name));
    }
    if (hwaddr != NULL && networks_of_device(nic) == NULL) {
        list->items = arena_grow(in->arena, list->items, list->count, sizeof *list->items);
        list->items[list->count++] =
            (struct nic_address){.parent = parent != NULL ? parent : "", .text = hwaddr, .scope = ADDRESS_IN_CLUSTER};
    }
}

static int reserve_addresses(struct sql *sql, struct reserving *in, const struct device_settings *nic,
                             struct error *err)
{
    struct nic_addresses list = {0};
    if (keeps_addresses(in, nic)) {
        return STATUS_OK;
    }
    list_unmanaged(in, nic, &list);
    if (instance_list_nic_addresses(sql, in->before, nic, in->arena, &list, err) != STATUS_OK ||
        list_allocated(sql, in, nic->name, &list, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < list.count; i++) {
        const struct nic_address *one = &list.items[i];
        if (sql_exec(sql, err,
                     "INSERT OR IGNORE INTO instances_reserved_addresses (instance_id, device, network_id, parent,"
                     " address, scope) VALUES (?1, ?2, ?3, ?4, ?5, ?6)",
                     "isissi", in->before->id, nic->name, one->network, one->parent, one->text,
                     (int64_t)one->scope) != STATUS_OK) {
            return (int)err->code;
        }
        in->has_reserved = true;
    }
    return STATUS_OK;
}

int reservations_have_address(struct sql *sql, int64_t instance, bool *has_address, struct error *err)
{
    struct sql_stmt *row =
        sql_query(sql, "SELECT 1 FROM instances_reserved_addresses WHERE instance_id = ?1", "i", instance);
    *has_address = sql_next(row);
    return sql_done(row, err);
}

/* ---- all devices ---- */

static int reserve_device(struct sql *sql, struct reserving *in, const struct device_settings *device,
                          struct error *err)
{
    if (volume_of_device(device, in->arena) != NULL) {
        return reserve_volume(sql, in, device, err);
    }
    return str_eq(settings_get(&device->options, "type"), "nic") ? reserve_addresses(sql, in, device, err) : STATUS_OK;
}

int reservations_add(struct sql *sql, const struct instance *before, struct instance *after, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    struct reserving in = {.before = before, .after = after, .arena = &arena};
    for (size_t i = 0; i < before->expanded.devices.count; i++) {
        if (reserve_device(sql, &in, &before->expanded.devices.items[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (!in.has_reserved) {
        return STATUS_OK;
    }
    after->pending |= CHANGE_DEVICES;
    return pending_add(sql, before->id, CHANGE_DEVICES, NULL, err);
}

static bool is_left(const struct item_outcome *outcome, const char *device)
{
    for (size_t i = 0; i < outcome->left_count; i++) {
        if (outcome->left[i].part == CHANGE_DEVICES && str_eq(outcome->left[i].name, device)) {
            return true;
        }
    }
    return false;
}

static int release_device(struct sql *sql, int64_t instance, const char *device, struct error *err)
{
    if (sql_exec(sql, err, "DELETE FROM instances_reserved_volumes WHERE instance_id = ?1 AND device = ?2", "is",
                 instance, device) != STATUS_OK ||
        sql_exec(sql, err, "DELETE FROM instances_reserved_addresses WHERE instance_id = ?1 AND device = ?2", "is",
                 instance, device) != STATUS_OK) {
        return (int)err->code;
    }
    /* Outside systems have kept the addresses too. */
    return sql_changes(sql) > 0 ? instance_nics_hook(sql, NIC_CHANGE, instance, err) : STATUS_OK;
}

int reservations__release(struct sql *sql, int64_t instance, const struct item_outcome *outcome, struct arena *arena,
                          struct error *err)
{
    const char **devices = NULL;
    size_t count = 0;
    struct sql_stmt *rows = sql_query(sql,
                                      "SELECT device FROM instances_reserved_volumes WHERE instance_id = ?1 UNION"
                                      " SELECT device FROM instances_reserved_addresses WHERE instance_id = ?1",
                                      "i", instance);
    while (sql_next(rows)) {
        devices = (const char **)arena_grow(arena, (void *)devices, count, sizeof *devices);
        devices[count++] = arena_strdup(arena, sql_text(rows, 0));
    }
    if (sql_done(rows, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        if (!is_left(outcome, devices[i]) && release_device(sql, instance, devices[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
