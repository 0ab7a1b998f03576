/* ZFS pools, from `zpool status`. A pool can be ONLINE with a faulted disk, so each device is judged by itself. The
 * advice names devices by their GUIDs, which zpool accepts in every state. See inspection.h. */
#include "inspection.h"

#include <ctype.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

enum { WORDS_MAX = 5 };
enum { NAME, STATE, READ_ERRORS, WRITE_ERRORS, CHECKSUM_ERRORS };

struct vdev {
    const char *words[WORDS_MAX];
    const char *note; /* the rest of its line */
};

static struct vdev parse_vdev(char *line)
{
    struct vdev vdev;
    for (size_t i = 0; i < WORDS_MAX; i++) {
        line = line != NULL ? line + strspn(line, " \t") : NULL;
        const bool is_present =
            line != NULL && (i <= STATE || isdigit((unsigned char)line[0])); /* a spare has no counters */
        vdev.words[i] = is_present ? strsep(&line, " \t") : "";
    }
    vdev.note = line != NULL ? line + strspn(line, " \t") : "";
    return vdev;
}

/* Returns the lines after the heading of the table of devices, or NULL. */
static char *find_table(char *status)
{
    char *config = strstr(status, "\nconfig:");
    char *heading = config != NULL ? strstr(config, "CKSUM") : NULL;
    char *end = heading != NULL ? strchr(heading, '\n') : NULL;
    return end != NULL ? end + 1 : NULL;
}

static const char *find_line(const char *status, const char *label, struct arena *arena)
{
    const char *at = strstr(status, label);
    return at != NULL ? arena_strndup(arena, at + strlen(label), strcspn(at + strlen(label), "\n")) : "";
}

static void set_rebuilding(const struct inspection *in, StorageDevice *device)
{
    const char *pool = device->group;
    device_set_state(
        device, DEVICE_REBUILDING, arena_printf(in->arena, "is being rebuilt in the ZFS pool %s", pool),
        arena_printf(in->arena, "Wait for the end of the copy; \"zpool status %s\" shows its progress.", pool));
}

static void judge_device(const struct inspection *in, const struct vdev *vdev, const char *replacement,
                         StorageDevice *device)
{
    const char *state = vdev->words[STATE], *pool = device->group;
    const char *errors = device_describe_errors(device, in->arena);
    if (str_eq(state, "UNAVAIL") || str_eq(state, "REMOVED")) {
        device_set_state(device, DEVICE_MISSING, arena_printf(in->arena, "is missing from the ZFS pool %s", pool),
                         replacement);
    } else if (str_eq(state, "FAULTED") || str_eq(state, "OFFLINE")) {
        device_set_state(device, DEVICE_FAILED,
                         arena_printf(in->arena, "%s in the ZFS pool %s",
                                      str_eq(state, "OFFLINE") ? "is offline" : "has failed", pool),
                         replacement);
    } else if (errors != NULL && device->path[0] == '/' && !str_prefix(device->path, "/dev/")) { /* a loop file */
        device_set_state(device, DEVICE_FAULTY, arena_printf(in->arena, "%s in the ZFS pool %s", errors, pool),
                         arena_printf(in->arena,
                                      "Check the disk that holds the file, its free space and the host's memory. Then "
                                      "run \"zpool scrub -w %s\" and \"zpool clear %s\".",
                                      pool, pool));
    } else if (errors != NULL || str_eq(state, "DEGRADED")) {
        device_set_state(
            device, DEVICE_FAULTY,
            arena_printf(in->arena, "%s in the ZFS pool %s", errors != NULL ? errors : "is degraded", pool),
            arena_printf(in->arena, "%s To keep the disk instead, run \"zpool scrub -w %s\" and \"zpool clear %s\".",
                         replacement, pool, pool));
    } else if (strstr(vdev->note, "resilver") != NULL) {
        set_rebuilding(in, device);
    }
}

/* `section` is "cache" or "spares" for a device without data of its own, and otherwise NULL. */
static void inspect_device(struct inspection *in, const char *pool, const struct vdev *vdev, const char *guid,
                           const char *section)
{
    const char *place = arena_printf(in->arena, "zfs %s", guid);
    const bool has_path = vdev->words[NAME][0] == '/';
    StorageDevice *device = inspection_add(in, "zfs", pool, has_path ? vdev->words[NAME] : vdev->note + strlen("was "));
    const char *replacement =
        section != NULL
            ? arena_printf(in->arena,
                           "Run \"zpool remove %s %s\", and add a new disk with \"zpool add %s %s NEW-DISK\".", pool,
                           guid, pool, str_eq(section, "cache") ? "cache" : "spare")
            : arena_printf(in->arena, "Connect a new disk, and run \"zpool replace -w %s %s NEW-DISK\".", pool, guid);
    device->read_errors = strtoull(vdev->words[READ_ERRORS], NULL, 10);
    device->write_errors = strtoull(vdev->words[WRITE_ERRORS], NULL, 10);
    device->checksum_errors = strtoull(vdev->words[CHECKSUM_ERRORS], NULL, 10);
    judge_device(in, vdev, replacement, device);
    if (section == NULL && device_state_of_name(device->state) >= DEVICE_FAILED) {
        /* `zpool replace` refuses a disk that belongs to the pool. */
        device->fix =
            arena_printf(in->arena, "%s If the disk was only disconnected, run \"zpool online %s %s\" instead.",
                         device->fix, pool, guid);
    }
    if (!has_path || device_state_of_name(device->state) >= DEVICE_FAILED) {
        block_recall(in, place, device); /* its path may name another disk by now */
        return;
    }
    const char *name = block_of_path(in, device->path);
    in->depth++;
    if (name != NULL) { /* an unplugged disk stays ONLINE until ZFS notices, and must keep its identity */
        block_identify(in, name, device);
        block_remember(place, device);
        inspect_block(in, name, replacement);
    } else {
        inspect_path(in, device->path);
    }
    in->depth--;
}

/* `line` is like "scrub repaired 0B in 00:00:01 with 0 errors on Mon Jan  4 05:00:00 2027". A resilver replaces it. */
static Covey__V1__StorageScrub *parse_scrub(const char *line, struct arena *arena)
{
    Covey__V1__StorageScrub *scrub = arena_alloc(arena, sizeof *scrub);
    covey__v1__storage_scrub__init(scrub);
    const char *errors = strstr(line, " with "), *since = strstr(line, " since "), *on = strstr(line, " on ");
    const char *date = since != NULL ? since + strlen(" since ") : on != NULL ? on + strlen(" on ") : "";
    struct tm local = {.tm_isdst = -1};
    if (!str_prefix(line, "scrub ")) {
        scrub->state = "none";
        return scrub;
    }
    scrub->state = str_prefix(line, "scrub repaired")      ? "finished"
                   : str_prefix(line, "scrub in progress") ? "running"
                                                           : "interrupted";
    scrub->unrepaired_errors = errors != NULL ? strtoull(errors + strlen(" with "), NULL, 10) : 0;
    if (strptime(date, "%a %b %d %T %Y", &local) != NULL) {
        scrub->date = arena_alloc(arena, sizeof *scrub->date);
        google__protobuf__timestamp__init(scrub->date);
        scrub->date->seconds = mktime(&local);
    }
    return scrub;
}

static void read_damage(struct inspection *in, const char *pool, const char *status)
{
    const char *errors = find_line(status, "\nerrors: ", in->arena), *state = find_line(status, " state: ", in->arena);
    if (str_eq(state, "SUSPENDED") || str_eq(state, "UNAVAIL") || str_eq(state, "FAULTED")) {
        inspection_add_damage(
            in, arena_printf(in->arena, "The ZFS pool %s has lost too many disks.", pool),
            arena_printf(
                in->arena,
                "If they were only disconnected, connect them and run \"zpool clear %s\". Otherwise restart the host.",
                pool));
    } else if (strtoull(errors, NULL, 10) > 0 || str_prefix(errors, "Permanent errors")) {
        inspection_add_damage(in, arena_printf(in->arena, "The ZFS pool %s has data that it cannot repair.", pool),
                              arena_printf(in->arena,
                                           "\"zpool status -v %s\" lists the damaged files. When they are deleted or "
                                           "restored, also in snapshots, run \"zpool scrub -w %s\" twice, and then "
                                           "\"zpool clear %s\".",
                                           pool, pool, pool));
    }
}

void zfs_read_status(struct inspection *in, const char *pool, char *paths, char *guids)
{
    const char *section = NULL, *scan = find_line(paths, " scan: ", in->arena);
    const size_t first = in->report->health->n_devices;
    if (in->depth == 0) {
        in->report->health->scrub = parse_scrub(scan, in->arena);
    }
    read_damage(in, pool, paths);
    paths = find_table(paths);
    guids = find_table(guids);
    if (paths == NULL || guids == NULL) {
        inspection_fail(in, "zfs", pool, "zpool has listed no devices");
        return;
    }
    while (paths != NULL && guids != NULL && paths[0] == '\t') {
        const struct vdev vdev = parse_vdev(strsep(&paths, "\n")), numbered = parse_vdev(strsep(&guids, "\n"));
        if (!str_eq(vdev.words[STATE], numbered.words[STATE])) {
            inspection_fail(in, "zfs", pool, "the pool has changed during the check");
            return;
        }
        if (str_empty(vdev.words[STATE])) {
            section = str_eq(vdev.words[NAME], "cache") || str_eq(vdev.words[NAME], "spares") ? vdev.words[NAME] : NULL;
        } else if ((vdev.words[NAME][0] == '/' || str_prefix(vdev.note, "was /")) &&
                   !str_eq(vdev.words[STATE], "INUSE")) {
            inspect_device(in, pool, &vdev, numbered.words[NAME], section);
        }
    }
    /* zpool marks a disk only once data has been copied to it, which can follow a long scan. */
    if (str_prefix(scan, "resilver in progress") && !inspection_has_fault(in, first)) {
        set_rebuilding(in, inspection_add(in, "zfs", pool, ""));
    }
}

void zfs_inspect(struct inspection *in, const char *dataset)
{
    const char *pool = arena_strndup(in->arena, dataset, strcspn(dataset, "/@"));
    if (!inspection_visit(in, arena_printf(in->arena, "zfs %s", pool))) {
        return;
    }
    char *paths = inspection_run(in, "zfs", pool, (const char *const[]){"zpool", "status", "-Pp", pool, NULL});
    char *guids = paths != NULL
                      ? inspection_run(in, "zfs", pool, (const char *const[]){"zpool", "status", "-g", pool, NULL})
                      : NULL;
    if (guids != NULL) {
        zfs_read_status(in, pool, paths, guids);
    }
}
