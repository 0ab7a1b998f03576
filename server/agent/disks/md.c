/* Linux's software RAID, from sysfs alone. See inspection.h. */
#include "inspection.h"

#include "server/agent/system/sysfs.h"

#include <stdlib.h>
#include <string.h>

struct array {
    const char *name, *path;
    const char *id;          /* stays the same if the array gets another name */
    const char *replacement; /* the advice of the layer above */
    int64_t slots, tolerance;
    bool *is_known; /* for each slot: a device in the report stands for it */
    int64_t working, failed;
};

/* How many devices the array can certainly lose. */
static int64_t tolerance_of(const char *level, int64_t slots)
{
    if (str_eq(level, "raid1")) {
        return slots - 1;
    }
    if (str_eq(level, "raid6")) {
        return 2;
    }
    return str_eq(level, "raid4") || str_eq(level, "raid5") || str_eq(level, "raid10") ? 1 : 0;
}

static const char *place_of(const struct inspection *in, const struct array *array, int64_t slot)
{
    return arena_printf(in->arena, "md %s %d", array->id, (int)slot);
}

static const char *advise_addition(const struct inspection *in, const struct array *array, bool has_failed_device)
{
    if (array->tolerance == 0) {
        return array->replacement;
    }
    const char *removal =
        has_failed_device ? arena_printf(in->arena, "Run \"mdadm %s --remove failed\". ", array->path) : "";
    return arena_printf(in->arena,
                        "%sConnect a new disk, partition it like the others, and run \"mdadm %s --add NEW-DISK\".",
                        removal, array->path);
}

/* The old disk stays in use until the new one has all data. */
static const char *advise_exchange(const struct inspection *in, const struct array *array, const char *path)
{
    if (array->tolerance == 0) {
        return array->replacement;
    }
    return arena_printf(in->arena,
                        "Connect a new disk, partition it like the others, and run \"mdadm %s --add NEW-DISK --replace "
                        "%s\". When the copy is complete, run \"mdadm %s --remove failed\".",
                        array->path, path, array->path);
}

static void inspect_member(struct inspection *in, struct array *array, const char *entry)
{
    const char *name = arena_strdup(in->arena, entry + strlen("dev-"));
    const char *state = block_attribute(in, array->name, arena_printf(in->arena, "md/%s/state", entry));
    const int64_t slot = sysfs_number(in->root, -1, "/sys/class/block/%s/md/%s/slot", array->name, entry);
    const char *own_place = arena_printf(in->arena, "md %s %s", array->id, name);
    StorageDevice *device = inspection_add(in, "md", array->path, arena_printf(in->arena, "/dev/%s", name));
    const char *exchange = advise_exchange(in, array, device->path);
    const bool exists = block_exists(in, name), has_slot = slot >= 0 && slot < array->slots;
    device->read_errors = (uint64_t)sysfs_number(in->root, 0, "/sys/class/block/%s/md/%s/errors", array->name, entry);
    if (exists) {
        block_identify(in, name, device);
        block_remember(own_place, device);
    } else {
        block_recall(in, own_place, device);
    }
    /* A device in use is also "faulty" until its new bad blocks are recorded. */
    if (!exists || (strstr(state, "faulty") != NULL && strstr(state, "in_sync") == NULL)) {
        device_set_state(device, exists ? DEVICE_FAILED : DEVICE_MISSING,
                         arena_printf(in->arena, "has failed in the md array %s", array->path),
                         advise_addition(in, array, true));
        array->failed++;
        return;
    }
    if (has_slot) {
        array->is_known[slot] = true;
        array->working += strstr(state, "in_sync") != NULL;
        block_remember(place_of(in, array, slot), device);
    }
    if (has_slot && strstr(state, "in_sync") == NULL) {
        device_set_state(device, DEVICE_REBUILDING,
                         arena_printf(in->arena, "is being rebuilt in the md array %s", array->path),
                         "Wait for the end of the copy; \"cat /proc/mdstat\" shows its progress.");
    } else if (!str_empty(block_attribute(in, array->name, arena_printf(in->arena, "md/%s/bad_blocks", entry)))) {
        /* md keeps such a device in the array, and the list outlasts a boot, unlike "write_error". */
        device_set_state(device, DEVICE_FAULTY,
                         arena_printf(in->arena, "has blocks without a valid copy in the md array %s", array->path),
                         exchange);
    } else if (device->read_errors > 0 || strstr(state, "write_error") != NULL) {
        device_set_state(device, DEVICE_FAULTY,
                         arena_printf(in->arena, "has had errors in the md array %s", array->path),
                         arena_printf(in->arena,
                                      "%s To keep the disk instead, run \"echo 0 >/sys/block/%s/md/%s/errors; echo "
                                      "-write_error >/sys/block/%s/md/%s/state\".",
                                      exchange, array->name, entry, array->name, entry));
    }
    inspect_block(in, name, exchange);
}

static bool is_reported(const struct inspection *in, const struct array *array, const StorageDevice *former)
{
    const Covey__V1__StorageHealth *health = in->report->health;
    for (size_t i = 0; i < health->n_devices; i++) {
        const StorageDevice *other = health->devices[i];
        if (str_eq(other->group, array->path) && device_state_of_name(other->state) >= DEVICE_FAILED &&
            str_eq(other->path, former->path) && str_eq(other->serial, former->serial)) {
            return true;
        }
    }
    return false;
}

/* A failed device loses its slot, so only the empty slots beyond the number of failed devices are missing disks. */
static void add_empty_slots(struct inspection *in, const struct array *array)
{
    int64_t missing = -array->failed;
    for (int64_t slot = 0; slot < array->slots; slot++) {
        missing += !array->is_known[slot];
    }
    for (int64_t slot = 0; slot < array->slots; slot++) {
        StorageDevice former = COVEY__V1__STORAGE_DEVICE__INIT;
        block_recall(in, place_of(in, array, slot), &former);
        if (!array->is_known[slot] && !is_reported(in, array, &former) && missing-- > 0) {
            StorageDevice *device = inspection_add(in, "md", array->path, former.path);
            device->serial = former.serial;
            device->model = former.model;
            device_set_state(
                device, DEVICE_MISSING,
                arena_printf(in->arena, "is missing from slot %d of the md array %s", (int)slot, array->path),
                advise_addition(in, array, false));
        }
    }
}

void md_inspect(struct inspection *in, const char *name, const char *replacement)
{
    const char *level = block_attribute(in, name, "md/level"), *uuid = block_attribute(in, name, "md/uuid");
    struct array array = {.name = name,
                          .path = arena_printf(in->arena, "/dev/%s", name),
                          .id = str_empty(uuid) ? name : uuid,
                          .replacement = replacement,
                          .slots = strtol(block_attribute(in, name, "md/raid_disks"), NULL, 10)};
    if (!inspection_visit(in, array.path) || array.slots <= 0) {
        return;
    }
    array.tolerance = tolerance_of(level, array.slots);
    array.is_known = arena_alloc(in->arena, (size_t)array.slots * sizeof(bool));
    json_t *entries = sysfs_names(in->root, arena_printf(in->arena, "/sys/class/block/%s/md", name), "dev-");
    for (size_t i = 0; i < json_array_size(entries); i++) {
        inspect_member(in, &array, json_string_value(json_array_get(entries, i)));
    }
    json_decref(entries);
    add_empty_slots(in, &array);
    /* Whether a RAID 10 survives depends on which devices are left, and then the kernel says so. */
    if (str_eq(block_attribute(in, name, "md/array_state"), "broken") ||
        (!str_eq(level, "raid10") && array.slots - array.working > array.tolerance)) {
        inspection_add_damage(in, arena_printf(in->arena, "The md array %s has lost too many disks.", array.path),
                              arena_printf(in->arena,
                                           "If its disks were only disconnected, connect them and restart the host; "
                                           "\"mdadm --detail %s\" lists them.",
                                           array.path));
    }
}
