/* LVM's physical volumes and RAID volumes, for a pool of the driver lvm, or where a RAID volume is in use. LVM's
 * programs read, and thus wake, every disk of the host. For a group without a fault, they run again only when a device
 * has changed. They take no locks, which a hung disk would make them keep. See inspection.h. */
#include "inspection.h"

#include "server/agent/system/sysfs.h"
#include "server/agent/system/tools.h"

#include <stdlib.h>
#include <string.h>

#define REPORT_OPTIONS "--nolocking", "--noheadings", "--separator", "|"

enum { COLUMNS_MAX = 6, DIGEST_SIZE = 65 };

struct row {
    const char *columns[COLUMNS_MAX];
};
struct table {
    struct row *rows;
    size_t count;
};
enum { PV_NAME, PV_UUID, PV_MISSING };
enum { LV_NAME, LV_PARENT, LV_TYPE, LV_ATTRIBUTES, LV_SYNC_ACTION, LV_DEVICES };
enum { ATTRIBUTE_TYPE = 0, ATTRIBUTE_HEALTH = 8 }; /* in lv_attr */

/* Removes the brackets around the names of hidden volumes. */
static struct table parse_table(const char *report, struct arena *arena)
{
    char *text = arena_strdup(arena, report);
    struct table table = {0};
    for (char *line = NULL; (line = strsep(&text, "\n")) != NULL && !str_empty(line);) {
        struct row row;
        for (size_t i = 0; i < COLUMNS_MAX; i++) {
            const char *column = line != NULL ? strsep(&line, "|") : "";
            column += strspn(column, " [");
            row.columns[i] = arena_strndup(arena, column, strcspn(column, "]"));
        }
        table.rows = arena_grow(arena, table.rows, table.count, sizeof row);
        table.rows[table.count++] = row;
    }
    return table;
}

static bool has_attribute(const struct row *volume, size_t index, char value)
{
    const char *attributes = volume->columns[LV_ATTRIBUTES];
    return strlen(attributes) > index && attributes[index] == value;
}

static bool is_image(const struct row *volume)
{
    const char type = volume->columns[LV_ATTRIBUTES][ATTRIBUTE_TYPE];
    return type == 'i' || type == 'I' || type == 'g'; /* the last has an integrity layer */
}

/* `devices` is like "/dev/sda(0),/dev/sdb(12)". */
static bool is_on(const struct row *volume, const char *path, struct arena *arena)
{
    return strstr(arena_printf(arena, ",%s", volume->columns[LV_DEVICES]), arena_printf(arena, ",%s(", path)) != NULL;
}

static struct row *find_volume(const struct table *volumes, const char *name)
{
    for (size_t i = 0; i < volumes->count; i++) {
        if (str_eq(volumes->rows[i].columns[LV_NAME], name)) {
            return &volumes->rows[i];
        }
    }
    return NULL;
}

/* An image with an integrity layer has its extents in two volumes without a parent. This gives them to the image. */
static void merge_integrity_layers(const struct table *volumes, struct arena *arena)
{
    for (struct row *part = volumes->rows; part < volumes->rows + volumes->count; part++) {
        const char *name = part->columns[LV_NAME], *suffix = strrchr(name, '_');
        if (!str_eq(suffix, "_iorig") && !str_eq(suffix, "_imeta")) {
            continue;
        }
        struct row *image = find_volume(volumes, arena_strndup(arena, name, (size_t)(suffix - name)));
        if (image != NULL) {
            image->columns[LV_DEVICES] =
                arena_printf(arena, "%s,%s", image->columns[LV_DEVICES], part->columns[LV_DEVICES]);
            part->columns[LV_ATTRIBUTES] = "";
        }
    }
}

static bool is_redundant(const struct row *volume)
{
    const char *type = volume != NULL ? volume->columns[LV_TYPE] : "";
    return str_eq(type, "mirror") || (str_prefix(type, "raid") && !str_prefix(type, "raid0"));
}

/* LVM keeps this empty volume for the repair of a thin pool's metadata. */
static bool is_metadata_spare(const struct row *volume)
{
    return strstr(volume->columns[LV_NAME], "_pmspare") != NULL;
}

/* Whether the volume lacks extents that no other image has. Thin pools and caches are judged by their parts. */
static bool has_lost_data(const struct table *volumes, const struct row *volume)
{
    const char *type = volume->columns[LV_TYPE];
    size_t images = 0, partial = 0;
    uint64_t lost = 0; /* a bit for each of the at most 64 images */
    if (!has_attribute(volume, ATTRIBUTE_HEALTH, 'p') || is_metadata_spare(volume)) {
        return false;
    }
    if (!is_redundant(volume)) {
        return (str_eq(type, "linear") || str_eq(type, "striped")) &&
               !is_redundant(find_volume(volumes, volume->columns[LV_PARENT]));
    }
    for (size_t i = 0; i < volumes->count; i++) {
        const struct row *part = &volumes->rows[i];
        if (is_image(part) && str_eq(part->columns[LV_PARENT], volume->columns[LV_NAME]) &&
            find_volume(volumes, part->columns[LV_NAME]) == part) { /* each segment has a row */
            const char *number = strrchr(part->columns[LV_NAME], '_');
            images++;
            if (has_attribute(part, ATTRIBUTE_HEALTH, 'p') && number != NULL) {
                partial++;
                lost |= UINT64_C(1) << strtoul(number + 1, NULL, 10) % 64;
            }
        }
    }
    if (str_eq(type, "raid1") || str_eq(type, "mirror")) {
        return partial == images;
    }
    if (str_prefix(type, "raid10")) { /* images 0 and 1 have the same data, and so on */
        return (lost & lost >> 1 & UINT64_C(0x5555555555555555)) != 0;
    }
    return partial > (str_prefix(type, "raid6") ? 2 : 1);
}

static bool is_damaged(const struct table *volumes)
{
    for (size_t i = 0; i < volumes->count; i++) {
        if (has_lost_data(volumes, &volumes->rows[i])) {
            return true;
        }
    }
    return false;
}

/* The commands that give the RAID volumes a new image for each missing one. */
static const char *advise_repair(const struct inspection *in, const char *group, const struct table *volumes)
{
    const char *text = arena_printf(in->arena, "Connect a new disk, and run \"vgextend %s NEW-DISK\"", group);
    for (size_t i = 0; i < volumes->count; i++) {
        const struct row *volume = &volumes->rows[i];
        if (is_redundant(volume) && has_attribute(volume, ATTRIBUTE_HEALTH, 'p')) {
            text = arena_printf(in->arena, "%s, \"lvconvert --repair --yes %s/%s NEW-DISK\"", text, group,
                                volume->columns[LV_NAME]);
        } else if (is_metadata_spare(volume) && has_attribute(volume, ATTRIBUTE_HEALTH, 'p')) {
            text = arena_printf(in->arena, "%s, \"lvremove --yes %s/%s\"", text, group, volume->columns[LV_NAME]);
        }
    }
    return text;
}

/* Returns the RAID volume of which this is an image on the device, or NULL. */
static const struct row *find_raid_on(const struct table *volumes, const struct row *image, const char *path,
                                      struct arena *arena)
{
    const struct row *raid = find_volume(volumes, image->columns[LV_PARENT]);
    return is_image(image) && is_redundant(raid) && is_on(image, path, arena) ? raid : NULL;
}

/* The same for a disk that has failed but is present. There, `lvconvert --repair` can replace the sound disk. */
static const char *advise_exchange(const struct inspection *in, const StorageDevice *device,
                                   const struct table *volumes)
{
    const char *text = arena_printf(in->arena, "Connect a new disk, and run \"vgextend %s NEW-DISK\"", device->group);
    for (size_t i = 0; i < volumes->count; i++) {
        const struct row *raid = find_raid_on(volumes, &volumes->rows[i], device->path, in->arena);
        const char *command = raid == NULL
                                  ? ""
                                  : arena_printf(in->arena, ", \"lvconvert --yes --replace %s %s/%s NEW-DISK\"",
                                                 device->path, device->group, raid->columns[LV_NAME]);
        if (strstr(text, command) == NULL) { /* each segment has a row */
            text = arena_printf(in->arena, "%s%s", text, command);
        }
    }
    return text;
}

static void set_rebuilding(const struct inspection *in, StorageDevice *device, const struct row *raid)
{
    const char *group = device->group;
    device_set_state(
        device, DEVICE_REBUILDING,
        arena_printf(in->arena, "is being rebuilt in the RAID volume %s/%s", group, raid->columns[LV_NAME]),
        arena_printf(in->arena, "Wait for the end of the copy; \"lvs -a %s\" shows its progress.", group));
}

static void judge_images(const struct inspection *in, const struct table *volumes, StorageDevice *device)
{
    const char *group = device->group;
    for (size_t i = 0; i < volumes->count; i++) {
        const struct row *image = &volumes->rows[i], *raid = find_raid_on(volumes, image, device->path, in->arena);
        if (raid == NULL) {
            continue;
        }
        const char *name = raid->columns[LV_NAME];
        if (has_attribute(image, ATTRIBUTE_HEALTH, 'r')) {
            device_set_state(device, DEVICE_FAILED,
                             arena_printf(in->arena, "has failed in the RAID volume %s/%s", group, name),
                             arena_printf(in->arena,
                                          "%s and \"vgreduce %s %s\". If the disk was only disconnected, run "
                                          "\"lvchange --refresh %s/%s\" instead.",
                                          advise_exchange(in, device, volumes), group, device->path, group, name));
            return;
        }
        if (has_attribute(image, ATTRIBUTE_TYPE, 'I') && str_eq(raid->columns[LV_SYNC_ACTION], "recover")) {
            set_rebuilding(in, device, raid);
        }
    }
}

static const char *advise_on_missing(const struct inspection *in, const StorageDevice *device, bool has_returned,
                                     const struct table *volumes)
{
    const char *group = device->group;
    const char *restore =
        arena_printf(in->arena, "If the disk is sound, run \"vgextend --restoremissing %s %s\"", group, device->path);
    if (is_damaged(volumes)) {
        return has_returned ? arena_printf(in->arena, "%s.", restore) : "";
    }
    const char *repair =
        arena_printf(in->arena, "%s and \"vgreduce --removemissing %s\".", advise_repair(in, group, volumes), group);
    return has_returned ? arena_printf(in->arena, "%s %s instead.", repair, restore) : repair;
}

static void inspect_physical_volume(struct inspection *in, const char *group, const struct row *row,
                                    const struct table *volumes)
{
    const char *place = arena_printf(in->arena, "lvm %s", row->columns[PV_UUID]);
    const char *path = row->columns[PV_NAME], *name = block_of_path(in, path);
    StorageDevice *device = inspection_add(in, "lvm", group, path[0] == '/' ? path : "");
    if (name != NULL) {
        block_identify(in, name, device);
        block_remember(place, device);
    } else {
        block_recall(in, place, device);
    }
    if (!str_empty(row->columns[PV_MISSING])) {
        device_set_state(device, DEVICE_MISSING, arena_printf(in->arena, "is missing from the volume group %s", group),
                         advise_on_missing(in, device, name != NULL, volumes));
        return;
    }
    judge_images(in, volumes, device);
    const char *replacement = arena_printf(
        in->arena,
        "Connect a new disk, and run \"vgextend %s NEW-DISK\", \"pvmove %s NEW-DISK\" and \"vgreduce %s %s\".", group,
        path, group, path);
    inspect_block(in, name, device_state_of_name(device->state) == DEVICE_FAILED ? device->fix : replacement);
}

/* Adds the faults of RAID volumes that no physical volume shows. After `vgreduce --removemissing --force`, an image is
 * on no disk at all. */
static void add_volume_faults(struct inspection *in, const char *group, const struct table *volumes)
{
    for (const struct row *raid = volumes->rows; raid < volumes->rows + volumes->count; raid++) {
        const char *name = arena_printf(in->arena, "%s/%s", group, raid->columns[LV_NAME]);
        if (is_redundant(raid) && has_attribute(raid, ATTRIBUTE_HEALTH, 'r')) {
            device_set_state(inspection_add(in, "lvm", group, ""), DEVICE_MISSING,
                             arena_printf(in->arena, "is missing from the RAID volume %s", name),
                             arena_printf(in->arena,
                                          "Connect a new disk, and run \"vgextend %s NEW-DISK\" unless the group has "
                                          "it. Then run \"lvconvert --repair --yes %s NEW-DISK\".",
                                          group, name));
        } else if (str_eq(raid->columns[LV_SYNC_ACTION], "recover")) {
            set_rebuilding(in, inspection_add(in, "lvm", group, ""), raid);
        }
    }
}

bool lvm_read_reports(struct inspection *in, const char *group, const char *physical, const char *logical)
{
    const struct table disks = parse_table(physical, in->arena), volumes = parse_table(logical, in->arena);
    const size_t first = in->report->health->n_devices;
    merge_integrity_layers(&volumes, in->arena);
    for (size_t i = 0; i < disks.count; i++) {
        inspect_physical_volume(in, group, &disks.rows[i], &volumes);
    }
    if (!inspection_has_fault(in, first)) {
        add_volume_faults(in, group, &volumes);
    }
    if (is_damaged(&volumes)) {
        inspection_add_damage(
            in, arena_printf(in->arena, "Logical volumes in the group %s have data on a missing disk.", group),
            arena_printf(in->arena, "\"lvs -a -S lv_health_status=partial %s\" lists the damaged volumes.", group));
    }
    return !inspection_has_fault(in, first);
}

/* ---- running LVM's programs ---- */

/* The last reports of each group. Their digest is empty if they have a fault. */
static pthread_mutex_t known_groups_lock = PTHREAD_MUTEX_INITIALIZER;
static struct known_group {
    char *name, *physical, *logical;
    char devices[DIGEST_SIZE]; /* see digest_devices() */
    struct known_group *next;
} * known_groups;

struct reports {
    const char *physical, *logical; /* NULL after a failure */
    char devices[DIGEST_SIZE];
    bool host_has_raid;
};

static bool is_image_mapping(const char *mapping)
{
    return strstr(mapping, "_rimage_") != NULL || strstr(mapping, "_mimage_") != NULL;
}

/* Digests the host's block devices and the kernel's state of all RAID volumes, which reads no disk. Returns false if
 * that state is not known. */
static bool digest_devices(const struct inspection *in, struct reports *out)
{
    json_t *names = sysfs_names(in->root, "/sys/class/block", "");
    struct buf text = {0};
    bool is_known = true;
    for (size_t i = 0; i < json_array_size(names); i++) {
        const char *name = json_string_value(json_array_get(names, i));
        json_t *holders = sysfs_names(in->root, arena_printf(in->arena, "/sys/class/block/%s/holders", name), "");
        const bool is_raid_image = is_image_mapping(block_attribute(in, name, "dm/name"));
        out->host_has_raid = out->host_has_raid || is_raid_image;
        buf_printf(&text, "\n%s %s %s", name, block_attribute(in, name, "size"),
                   block_attribute(in, name, "device/state"));
        for (size_t k = 0; k < json_array_size(holders); k++) {
            const char *holder = json_string_value(json_array_get(holders, k));
            buf_printf(&text, " %s", holder);
            if (is_raid_image && is_known) {
                const char *const argv[] = {"dmsetup", "status", block_attribute(in, holder, "dm/name"), NULL};
                struct buf status = {0};
                is_known = tool__run(argv, NULL, &status, ERROR_IGNORED) == STATUS_OK && status.data != NULL;
                buf_printf(&text, " %s", is_known ? status.data : "");
                buf_free(&status);
            }
        }
        json_decref(holders);
    }
    sha256_hex(text.data != NULL ? text.data : "", text.len, out->devices);
    buf_free(&text);
    json_decref(names);
    return is_known;
}

/* The caller holds the lock. */
static struct known_group *find_known_group(const char *name)
{
    struct known_group *group = known_groups;
    while (group != NULL && !str_eq(group->name, name)) {
        group = group->next;
    }
    return group;
}

/* Fills the reports if the devices have not changed since they were kept. */
static void recall_reports(const char *name, struct reports *reports, struct arena *arena)
{
    pthread_mutex_lock(&known_groups_lock);
    const struct known_group *group = find_known_group(name);
    if (group != NULL && str_eq(group->devices, reports->devices)) {
        reports->physical = arena_strdup(arena, group->physical);
        reports->logical = arena_strdup(arena, group->logical);
    }
    pthread_mutex_unlock(&known_groups_lock);
}

static void keep_reports(const char *name, const struct reports *reports)
{
    pthread_mutex_lock(&known_groups_lock);
    struct known_group *group = find_known_group(name);
    if (group == NULL) {
        group = xmalloc(sizeof *group);
        *group = (struct known_group){.name = xstrdup(name), .next = known_groups};
        known_groups = group;
    }
    free(group->physical);
    free(group->logical);
    group->physical = xstrdup(reports->physical);
    group->logical = xstrdup(reports->logical);
    memcpy(group->devices, reports->devices, sizeof group->devices);
    pthread_mutex_unlock(&known_groups_lock);
}

static void run_reports(struct inspection *in, const char *group, struct reports *out)
{
    const char *const list_physical[] = {"vgs", REPORT_OPTIONS, "-o", "pv_name,pv_uuid,pv_missing", group, NULL};
    const char *const list_logical[] = {
        "lvs", REPORT_OPTIONS, "-a", "-o", "lv_name,lv_parent,segtype,lv_attr,raid_sync_action,devices", group, NULL};
    out->physical = inspection_run(in, "lvm", group, list_physical);
    if (out->physical != NULL) {
        const bool has_one_disk = strchr(out->physical, '\n') == strrchr(out->physical, '\n');
        out->logical = has_one_disk && !out->host_has_raid ? "" : inspection_run(in, "lvm", group, list_logical);
    }
}

void lvm_inspect(struct inspection *in, const char *group)
{
    struct reports reports = {0};
    if (!inspection_visit(in, arena_printf(in->arena, "lvm %s", group))) {
        return;
    }
    if (digest_devices(in, &reports)) {
        recall_reports(group, &reports, in->arena);
    }
    if (reports.physical == NULL) {
        run_reports(in, group, &reports);
    }
    const bool has_answered = reports.logical != NULL;
    reports.physical = reports.physical != NULL ? reports.physical : "";
    reports.logical = has_answered ? reports.logical : "";
    if (!lvm_read_reports(in, group, reports.physical, reports.logical) || !has_answered) {
        reports.devices[0] = '\0'; /* a repair need not change any device */
    }
    keep_reports(group, &reports);
}

/* The name of a mapping is GROUP-VOLUME, with each dash in either doubled. */
void lvm_inspect_mapping(struct inspection *in, const char *name)
{
    const char *mapping = block_attribute(in, name, "dm/name");
    if (!str_prefix(block_attribute(in, name, "dm/uuid"), "LVM-") ||
        (!is_image_mapping(mapping) && strstr(mapping, "-missing_") == NULL)) {
        return;
    }
    char *group = arena_alloc(in->arena, strlen(mapping) + 1), *end = group;
    for (const char *at = mapping; *at != '\0' && (at[0] != '-' || at[1] == '-'); at += *at == '-' ? 2 : 1) {
        *end++ = *at;
    }
    lvm_inspect(in, group);
}
