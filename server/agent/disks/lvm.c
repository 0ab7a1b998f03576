/* LVM's physical volumes and RAID volumes. Its programs read every disk, so they run only for a pool of the driver
 * lvm, or where a RAID volume is in use. They take no locks, which a hung disk would make them keep.
 * See inspection.h. */
#include "inspection.h"

#include <stdlib.h>
#include <string.h>

#define REPORT_OPTIONS "--nolocking", "--noheadings", "--separator", "|"

enum { COLUMNS_MAX = 6 };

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
static struct table parse_table(char *text, struct arena *arena)
{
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
    return has_attribute(volume, ATTRIBUTE_TYPE, 'i') || has_attribute(volume, ATTRIBUTE_TYPE, 'I');
}

/* `devices` is like "/dev/sda(0),/dev/sdb(12)". */
static bool is_on(const struct row *volume, const char *path, struct arena *arena)
{
    return strstr(arena_printf(arena, ",%s", volume->columns[LV_DEVICES]), arena_printf(arena, ",%s(", path)) != NULL;
}

static const struct row *find_volume(const struct table *volumes, const char *name)
{
    for (size_t i = 0; i < volumes->count; i++) {
        if (str_eq(volumes->rows[i].columns[LV_NAME], name)) {
            return &volumes->rows[i];
        }
    }
    return NULL;
}

static bool is_redundant(const struct row *volume)
{
    const char *type = volume != NULL ? volume->columns[LV_TYPE] : "";
    return str_eq(type, "mirror") || (str_prefix(type, "raid") && !str_prefix(type, "raid0"));
}

/* Whether the volume lacks extents that no other image has. Thin pools and caches are judged by their parts. */
static bool has_lost_data(const struct table *volumes, const struct row *volume)
{
    const char *type = volume->columns[LV_TYPE];
    size_t images = 0, partial = 0;
    if (!has_attribute(volume, ATTRIBUTE_HEALTH, 'p')) {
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
            images++;
            partial += has_attribute(part, ATTRIBUTE_HEALTH, 'p');
        }
    }
    if (str_eq(type, "raid1") || str_eq(type, "mirror")) {
        return partial == images;
    }
    return partial > (str_prefix(type, "raid6") ? 2 : str_eq(type, "raid10") ? images / 2 : 1);
}

/* The commands that give the RAID volumes a new image for each one that has failed or is missing. */
static const char *advise_repair(const struct inspection *in, const char *group, const struct table *volumes)
{
    const char *text = arena_printf(in->arena, "Connect a new disk, and run \"vgextend %s NEW-DISK\"", group);
    for (size_t i = 0; i < volumes->count; i++) {
        const struct row *volume = &volumes->rows[i];
        if (is_redundant(volume) &&
            (has_attribute(volume, ATTRIBUTE_HEALTH, 'p') || has_attribute(volume, ATTRIBUTE_HEALTH, 'r'))) {
            text = arena_printf(in->arena, "%s, \"lvconvert --repair --yes %s/%s\"", text, group,
                                volume->columns[LV_NAME]);
        }
    }
    return text;
}

static void judge_images(const struct inspection *in, const struct table *volumes, StorageDevice *device)
{
    const char *group = device->group;
    for (size_t i = 0; i < volumes->count; i++) {
        const struct row *image = &volumes->rows[i], *raid = find_volume(volumes, image->columns[LV_PARENT]);
        if (!is_image(image) || !is_redundant(raid) || !is_on(image, device->path, in->arena)) {
            continue;
        }
        const char *name = raid->columns[LV_NAME];
        if (has_attribute(image, ATTRIBUTE_HEALTH, 'r')) {
            device_set_state(device, DEVICE_FAILED,
                             arena_printf(in->arena, "has failed in the RAID volume %s/%s", group, name),
                             arena_printf(in->arena,
                                          "%s and \"vgreduce %s %s\". If the disk was only disconnected, run "
                                          "\"lvchange --refresh %s/%s\" instead.",
                                          advise_repair(in, group, volumes), group, device->path, group, name));
            return;
        }
        if (has_attribute(image, ATTRIBUTE_TYPE, 'I') && str_eq(raid->columns[LV_SYNC_ACTION], "recover")) {
            device_set_state(
                device, DEVICE_REBUILDING,
                arena_printf(in->arena, "is being rebuilt in the RAID volume %s/%s", group, name),
                arena_printf(in->arena, "Wait for the end of the copy; \"lvs -a %s\" shows its progress.", group));
        }
    }
}

static void inspect_physical_volume(struct inspection *in, const char *group, const struct row *row,
                                    const struct table *volumes)
{
    const char *place = arena_printf(in->arena, "lvm %s", row->columns[PV_UUID]);
    const char *path = row->columns[PV_NAME], *name = block_of_path(in, path);
    StorageDevice *device = inspection_add(in, "lvm", group, name != NULL ? path : "");
    if (name != NULL) {
        block_identify(in, name, device);
        block_remember(place, device);
    } else {
        block_recall(in, place, device);
    }
    if (!str_empty(row->columns[PV_MISSING])) {
        device_set_state(device, DEVICE_MISSING, arena_printf(in->arena, "is missing from the volume group %s", group),
                         arena_printf(in->arena, "%s and \"vgreduce --removemissing %s\".",
                                      advise_repair(in, group, volumes), group));
        if (name != NULL) {
            device->fix =
                arena_printf(in->arena, "%s If the disk is sound, run \"vgextend --restoremissing %s %s\" instead.",
                             device->fix, group, path);
        }
        return;
    }
    judge_images(in, volumes, device);
    inspect_block(in, name,
                  arena_printf(in->arena,
                               "Connect a new disk, and run \"vgextend %s NEW-DISK\", \"pvmove %s NEW-DISK\" and "
                               "\"vgreduce %s %s\".",
                               group, path, group, path));
}

void lvm_inspect(struct inspection *in, const char *group)
{
    if (!inspection_visit(in, arena_printf(in->arena, "lvm %s", group))) {
        return;
    }
    const char *const list_physical[] = {"vgs", REPORT_OPTIONS, "-o", "pv_name,pv_uuid,pv_missing", group, NULL};
    const char *const list_logical[] = {
        "lvs", REPORT_OPTIONS, "-a", "-o", "lv_name,lv_parent,segtype,lv_attr,raid_sync_action,devices", group, NULL};
    const struct table physical = parse_table(inspection_run(in, "lvm", group, list_physical), in->arena);
    const struct table volumes =
        parse_table(physical.count > 1 ? inspection_run(in, "lvm", group, list_logical) : NULL, in->arena);
    for (size_t i = 0; i < physical.count; i++) {
        inspect_physical_volume(in, group, &physical.rows[i], &volumes);
    }
    for (size_t i = 0; i < volumes.count; i++) {
        if (has_lost_data(&volumes, &volumes.rows[i])) {
            inspection_add_damage(
                in, arena_printf(in->arena, "Logical volumes in the group %s have data on a missing disk.", group),
                arena_printf(in->arena,
                             "If the disk was only disconnected, connect it and restart the host. \"lvs -a -S "
                             "lv_health_status=partial %s\" lists the volumes.",
                             group));
        }
    }
}

/* The name of a mapping is GROUP-VOLUME, with each dash in either doubled. */
void lvm_inspect_mapping(struct inspection *in, const char *name)
{
    const char *mapping = block_attribute(in, name, "dm/name");
    if (!str_prefix(block_attribute(in, name, "dm/uuid"), "LVM-") ||
        (strstr(mapping, "_rimage_") == NULL && strstr(mapping, "_mimage_") == NULL &&
         strstr(mapping, "-missing_") == NULL)) {
        return;
    }
    char *group = arena_alloc(in->arena, strlen(mapping) + 1), *end = group;
    for (const char *at = mapping; *at != '\0' && (at[0] != '-' || at[1] == '-'); at += *at == '-' ? 2 : 1) {
        *end++ = *at;
    }
    lvm_inspect(in, group);
}
