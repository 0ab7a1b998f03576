/* The walk of inspection.h, and its report. */
#include "inspection.h"

#include "server/agent/system/mounts.h"
#include "server/agent/system/sysfs.h"
#include "server/agent/system/tools.h"
#include "server/model/instances/oci_rules.h"
#include "smart.h"

#include <fnmatch.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#define DELETED_SUFFIX " (deleted)" /* of a path in sysfs */

enum {
    TOOL_MS = 60 * 1000,
    SMART_WAIT_MS = 3000, /* the next inspection shows a later answer */
};

/* ---- the report ---- */

void inspection_begin(struct inspection *in, const char *root, struct arena *arena)
{
    *in = (struct inspection){.arena = arena, .root = root, .report = arena_alloc(arena, sizeof *in->report)};
    covey__internal__v1__disk_report__init(in->report);
    in->report->health = arena_alloc(arena, sizeof *in->report->health);
    covey__v1__storage_health__init(in->report->health);
}

StorageDevice *inspection_add(struct inspection *in, const char *layer, const char *group, const char *path)
{
    Covey__V1__StorageHealth *health = in->report->health;
    StorageDevice *device = arena_alloc(in->arena, sizeof *device);
    covey__v1__storage_device__init(device);
    device->layer = (char *)layer;
    device->group = arena_strdup(in->arena, group);
    device->path = arena_strdup(in->arena, path);
    device_set_state(device, DEVICE_OK, "", "");
    health->devices = arena_grow(in->arena, health->devices, health->n_devices, sizeof(void *));
    health->devices[health->n_devices++] = device;
    return device;
}

void device_set_state(StorageDevice *device, enum device_state state, const char *detail, const char *fix)
{
    device->state = (char *)device_state_name(state);
    device->detail = (char *)detail;
    device->fix = (char *)fix;
}

const char *device_describe_errors(const StorageDevice *device, struct arena *arena)
{
    static const char *const kinds[] = {NULL,
                                        "read",
                                        "write",
                                        "read and write",
                                        "checksum",
                                        "read and checksum",
                                        "write and checksum",
                                        "read, write and checksum"};
    const char *kind = kinds[(device->read_errors > 0 ? 1 : 0) + (device->write_errors > 0 ? 2 : 0) +
                             (device->checksum_errors > 0 ? 4 : 0)];
    return kind != NULL ? arena_printf(arena, "has had %s errors", kind) : NULL;
}

/* Appends a sentence unless the text has it already. */
static char *add_sentence(const char *text, const char *sentence, struct arena *arena)
{
    if (strstr(text, sentence) != NULL) {
        return (char *)text;
    }
    return arena_printf(arena, "%s%s%s", text, str_empty(text) ? "" : " ", sentence);
}

bool inspection_has_fault(const struct inspection *in, size_t first)
{
    for (size_t i = first; i < in->report->health->n_devices; i++) {
        if (device_state_of_name(in->report->health->devices[i]->state) >= DEVICE_REBUILDING) {
            return true;
        }
    }
    return false;
}

void inspection_add_damage(struct inspection *in, const char *evidence, const char *fix)
{
    Covey__V1__StorageHealth *health = in->report->health;
    health->damage = add_sentence(health->damage, evidence, in->arena);
    health->damage_fix = add_sentence(health->damage_fix, fix, in->arena);
}

void inspection_fail(struct inspection *in, const char *layer, const char *group, const char *reason)
{
    const char *detail = arena_printf(in->arena, "is not checked: %s", reason);
    device_set_state(inspection_add(in, layer, group, ""), DEVICE_UNCHECKED, detail, "");
    in->report->health->error = arena_printf(in->arena, "%s %s", group, detail);
    in->report->incomplete = true;
}

char *inspection_run(struct inspection *in, const char *layer, const char *group, const char *const argv[])
{
    struct error err = ERROR_INIT;
    struct buf out = {0};
    char *text = NULL;
    if (!host__has_tool(argv[0])) {
        inspection_fail(in, layer, group, arena_printf(in->arena, "%s is not installed", argv[0]));
    } else if (tool__run_for(argv, NULL, &out, TOOL_MS, &err) != STATUS_OK) {
        inspection_fail(in, layer, group, err.text);
    } else {
        text = arena_strdup(in->arena, out.data != NULL ? out.data : "");
    }
    buf_free(&out);
    return text;
}

const char *inspection_word(const struct inspection *in, const char *name)
{
    json_t *words = json_pack("[s]", name);
    char *quoted = command_join(words, 0);
    const char *word = arena_strdup(in->arena, str_empty(quoted) ? name : quoted);
    free(quoted);
    json_decref(words);
    return word;
}

/* ---- the walk ---- */

bool inspection_visit(struct inspection *in, const char *key)
{
    for (size_t i = 0; i < in->visited_count; i++) {
        if (str_eq(in->visited[i], key)) {
            return false;
        }
    }
    in->visited = arena_grow(in->arena, in->visited, in->visited_count, sizeof(void *));
    in->visited[in->visited_count++] = key;
    return true;
}

void inspect_path(struct inspection *in, const char *path)
{
    char resolved[PATH_MAX];
    struct stat file;
    if (realpath(path, resolved) == NULL || stat(resolved, &file) < 0) {
        return; /* a loop device's file can be deleted, or belong to another mount namespace */
    }
    const struct mount *mount = mounts_find(mounts_read(in->arena), resolved);
    if (mount != NULL && str_eq(mount->type, "btrfs")) {
        btrfs_inspect(in, S_ISDIR(file.st_mode) ? resolved : mount->directory, mount->directory);
    } else if (mount != NULL && str_eq(mount->type, "zfs")) {
        zfs_inspect(in, mount->source);
    } else {
        inspect_block(in, block_of_number(in, file.st_dev), "");
    }
}

/* The partitions of one disk can be in several arrays, and all of them need the new disk. */
static void add_leaf(struct inspection *in, const char *name, const char *replacement)
{
    for (size_t i = 0; i < in->leaf_count; i++) {
        if (str_eq(in->leaves[i].name, name)) {
            in->leaves[i].replacement = add_sentence(in->leaves[i].replacement, replacement, in->arena);
            return;
        }
    }
    in->leaves = arena_grow(in->arena, in->leaves, in->leaf_count, sizeof *in->leaves);
    in->leaves[in->leaf_count++] = (struct leaf){arena_strdup(in->arena, name), replacement};
}

static void inspect_lower_devices(struct inspection *in, const char *name, const char *replacement)
{
    json_t *names = sysfs_names(in->root, arena_printf(in->arena, "/sys/class/block/%s/slaves", name), "");
    for (size_t i = 0; i < json_array_size(names); i++) {
        const char *lower = arena_strdup(in->arena, json_string_value(json_array_get(names, i)));
        const char *place = arena_printf(in->arena, "block %s", lower);
        StorageDevice identity = COVEY__V1__STORAGE_DEVICE__INIT;
        if (block_exists(in, lower)) {
            identity.path = arena_printf(in->arena, "/dev/%s", lower);
            block_identify(in, lower, &identity);
            block_remember(place, &identity);
            inspect_block(in, lower, replacement);
        } else if (inspection_visit(in, place)) { /* its name stays reserved while the mapping uses it */
            StorageDevice *device = inspection_add(in, "disk", "", arena_printf(in->arena, "/dev/%s", lower));
            block_recall(in, place, device);
            device_set_state(device, DEVICE_MISSING, "has disappeared", replacement);
        }
    }
    if (json_array_size(names) == 0 && !str_prefix(name, "dm-")) {
        add_leaf(in, name, replacement);
    }
    json_decref(names);
}

/* The kernel keeps a deleted file only until its loop device is detached. Other programs delete theirs on purpose, so
 * this reports only the files of pools. */
static void inspect_loop_file(struct inspection *in, const char *name, const char *file)
{
    if (fnmatch("*/disks/*.img" DELETED_SUFFIX, file, 0) != 0) {
        inspect_path(in, file);
        return;
    }
    const char *detail = arena_printf(
        in->arena, "has its data in the deleted file %.*s, so all of it will be lost at the host's next reboot",
        (int)(strlen(file) - strlen(DELETED_SUFFIX)), file);
    device_set_state(inspection_add(in, "disk", "", arena_printf(in->arena, "/dev/%s", name)), DEVICE_FAILED, detail,
                     "Do not reboot yet. Move the pool's instances and volumes to another member or pool, or back them "
                     "up. Then reboot the host; the doctor then explains how to create the pool again.");
}

void inspect_block(struct inspection *in, const char *name, const char *replacement)
{
    if (name == NULL || !inspection_visit(in, arena_printf(in->arena, "%s %s", name, replacement))) {
        return;
    }
    const char *parent = block_parent(in, name), *file = block_attribute(in, name, "loop/backing_file");
    in->depth++;
    if (parent != NULL) {
        inspect_block(in, parent, replacement);
    } else if (!str_empty(block_attribute(in, name, "md/level"))) {
        md_inspect(in, name, replacement);
    } else if (!str_empty(file)) {
        inspect_loop_file(in, name, file);
    } else {
        lvm_inspect_mapping(in, name);
        inspect_lower_devices(in, name, replacement);
    }
    in->depth--;
}

/* ---- the disks ---- */

/* SCSI and NVMe devices that the kernel has given up remain in sysfs. */
static bool is_given_up(const struct inspection *in, const char *name)
{
    const char *state = block_attribute(in, name, "device/state");
    return str_eq(state, "offline") || str_eq(state, "dead");
}

static void add_disks(struct inspection *in)
{
    const int64_t deadline_ms = time_mono_ms() + SMART_WAIT_MS;
    StorageDevice **disks = arena_alloc(in->arena, (in->leaf_count + 1) * sizeof(void *));
    for (size_t i = 0; i < in->leaf_count; i++) {
        const struct leaf *leaf = &in->leaves[i];
        disks[i] = inspection_add(in, "disk", "", arena_printf(in->arena, "/dev/%s", leaf->name));
        block_identify(in, leaf->name, disks[i]);
        if (is_given_up(in, leaf->name)) {
            device_set_state(disks[i], DEVICE_FAILED, "was taken offline by the kernel", leaf->replacement);
        } else {
            smart_request(in, leaf->name, disks[i]);
        }
    }
    for (size_t i = 0; i < in->leaf_count; i++) {
        if (device_state_of_name(disks[i]->state) != DEVICE_FAILED) {
            smart_await(in, &in->leaves[i], disks[i], deadline_ms);
        }
    }
}

void inspection_end(struct inspection *in)
{
    Covey__V1__StorageHealth *health = in->report->health;
    add_disks(in);
    if (health->n_devices == 0 && str_empty(health->error)) {
        health->error = "it is not on a local disk";
    }
    if (!str_empty(health->damage)) {
        health->state = "damaged";
    } else if (inspection_has_fault(in, 0)) {
        health->state = "degraded";
    } else {
        health->state = str_empty(health->error) ? "healthy" : "unknown";
    }
}
