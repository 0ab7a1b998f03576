/* See disks.h. All facts about a disk come from one descriptor, through which it is also erased. */
#include "disks.h"

#include "tool.h"
#include <errno.h>
#include <fcntl.h>
#include <glob.h>
#include <inttypes.h>
#include <linux/fs.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <unistd.h>

#define LABEL "bluestore block device\n" /* followed by the OSD's UUID */
#define SIZE_MIN (INT64_C(5) << 30)      /* as for ceph-volume */

enum { HEAD_BYTES = 1 << 20, ATTRIBUTE_BYTES_MAX = 4096, UUID_LENGTH = 36 };

/* Returns the first line of a file in /sys or /proc, or "". */
static const char *read_attribute(const char *path, struct arena *arena)
{
    struct buf text = {0};
    (void)file_read(path, ATTRIBUTE_BYTES_MAX, &text, ERROR_IGNORED); /* not every disk has every attribute */
    size_t length = text.len > 0 ? strcspn(text.data, "\n") : 0;
    while (length > 0 && text.data[length - 1] == ' ') {
        length--;
    }
    const char *line = length > 0 ? arena_strndup(arena, text.data, length) : "";
    buf_free(&text);
    return str_plain(line) && utf8_valid(line, length) ? line : "";
}

static char *find_stable_path(const char *path, dev_t device, struct arena *arena)
{
    glob_t links = {0};
    struct stat info;
    const char *found = NULL;
    if (!str_prefix(path, "/dev/disk/by-id/")) {
        (void)glob("/dev/disk/by-id/*", 0, NULL, &links); /* a failure leaves no paths */
        (void)glob("/dev/disk/by-path/*", GLOB_APPEND, NULL, &links);
    }
    for (size_t i = 0; i < links.gl_pathc && found == NULL; i++) {
        if (stat(links.gl_pathv[i], &info) == 0 && S_ISBLK(info.st_mode) && info.st_rdev == device) {
            found = links.gl_pathv[i];
        }
    }
    char *name = arena_strdup(arena, found != NULL ? found : path);
    globfree(&links);
    return name;
}

/* A name for the descriptor that other programs can open. */
static const char *descriptor_path(int fd, struct arena *arena)
{
    return arena_printf(arena, "/proc/%d/fd/%d", getpid(), fd);
}

static int read_contents(int fd, struct arena *arena, CephDiskFacts *facts, struct error *err)
{
    char *head = arena_alloc(arena, HEAD_BYTES + 1);
    (void)posix_fadvise(fd, 0, HEAD_BYTES, POSIX_FADV_DONTNEED); /* OSDs write past the page cache */
    if (pread(fd, head, HEAD_BYTES, 0) != HEAD_BYTES) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "cannot be read");
    }
    const char *types =
        ceph_tool_text(CEPH_WORDS("wipefs", "--no-act", "--noheadings", "--output", "TYPE", descriptor_path(fd, arena)),
                       NULL, arena, err);
    if (types == NULL) {
        return error_prefix(err, "cannot be inspected");
    }
    facts->content = arena_strndup(arena, types, strcspn(types, " \n"));
    facts->blank = str_empty(facts->content) && head[0] == 0 && memcmp(head, head + 1, HEAD_BYTES - 1) == 0;
    char *uuid = arena_strndup(arena, head + strlen(LABEL), UUID_LENGTH);
    if (!str_prefix(head, LABEL) || !uuid_valid(uuid)) {
        return STATUS_OK;
    }
    const bool unfinished = access(arena_printf(arena, CEPH_UNFINISHED "/%s", uuid), F_OK) == 0;
    facts->osd_uuid = unfinished ? "" : uuid;
    facts->content = unfinished ? "" : "ceph_bluestore";
    facts->blank = unfinished;
    return STATUS_OK;
}

/* The error continues the disk's name. */
static int read_facts(int fd, struct arena *arena, CephDiskFacts *facts, struct error *err)
{
    struct stat info;
    uint64_t size = 0, sequence = 0;
    int read_only = 0;
    const char *boot = read_attribute("/proc/sys/kernel/random/boot_id", arena);
    if (fstat(fd, &info) != 0 || !S_ISBLK(info.st_mode) || ioctl(fd, BLKGETSIZE64, &size) != 0 ||
        ioctl(fd, BLKROGET, &read_only) != 0 || ioctl(fd, BLKGETDISKSEQ, &sequence) != 0 || str_empty(boot)) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "cannot be identified, which needs Linux 5.15");
    }
    if (read_only != 0 || size < SIZE_MIN) {
        return error_set(err, STATUS_FAILED_PRECONDITION, read_only != 0 ? "is read-only" : "is smaller than 5 GiB");
    }
    const char *sys = arena_printf(arena, "/sys/dev/block/%u:%u", major(info.st_rdev), minor(info.st_rdev));
    facts->identity = arena_printf(arena, "%s/%" PRIu64 "/%s/%" PRIu64, boot, sequence,
                                   read_attribute(arena_printf(arena, "%s/start", sys), arena), size);
    facts->size = (int64_t)size;
    facts->model = (char *)read_attribute(arena_printf(arena, "%s/device/model", sys), arena);
    facts->stable_path = find_stable_path(facts->path, info.st_rdev, arena);
    return read_contents(fd, arena, facts, err);
}

static CephDiskFacts *new_facts(const char *path, struct arena *arena)
{
    CephDiskFacts *facts = arena_alloc(arena, sizeof *facts);
    covey__internal__v1__ceph_disk_facts__init(facts);
    facts->path = facts->stable_path = arena_strdup(arena, path);
    return facts;
}

CephDiskFacts *ceph_disk_inspect(const char *path, struct arena *arena)
{
    struct error why = ERROR_INIT;
    struct stat info;
    CephDiskFacts *facts = new_facts(path, arena);
    if (path[0] == '/' && access(path, F_OK) != 0) {
        facts->problem = "does not exist";
        return facts;
    }
    if (path[0] != '/' || stat(path, &info) != 0 || !S_ISBLK(info.st_mode)) {
        facts->problem = "is not the absolute path of a block device";
        return facts;
    }
    int fd = open(path, O_RDONLY | O_EXCL | O_CLOEXEC);
    facts->busy = fd < 0 && errno == EBUSY;
    fd = facts->busy ? open(path, O_RDONLY | O_CLOEXEC) : fd;
    if (fd < 0) {
        facts->problem = arena_printf(arena, "cannot be opened: %s", strerror(errno));
        return facts;
    }
    if (read_facts(fd, arena, facts, &why) != STATUS_OK) {
        facts = new_facts(path, arena);
        facts->problem = arena_strdup(arena, why.text);
    }
    close(fd);
    return facts;
}

/* Loop, RBD and device-mapper devices have no `device`. */
size_t ceph_disk_list_spare(struct arena *arena, char ***out)
{
    glob_t disks = {0};
    size_t count = 0;
    (void)glob("/sys/block/*/device", 0, NULL, &disks); /* a failure leaves no paths */
    *out = (char **)arena_alloc(arena, (disks.gl_pathc + 1) * sizeof **out);
    for (size_t i = 0; i < disks.gl_pathc; i++) {
        const char *name = disks.gl_pathv[i] + strlen("/sys/block/");
        name = arena_strndup(arena, name, strcspn(name, "/"));
        if (str_prefix(name, "rbd") ||
            !str_eq(read_attribute(arena_printf(arena, "/sys/block/%s/removable", name), arena), "0")) {
            continue;
        }
        const CephDiskFacts *facts = ceph_disk_inspect(arena_printf(arena, "/dev/%s", name), arena);
        if (facts->blank && !facts->busy) {
            (*out)[count++] = facts->stable_path;
        }
    }
    globfree(&disks);
    return count;
}

static int check_erasable(int fd, const Covey__V1__CephNewDisk *disk, const char *former_osd, struct arena *arena,
                          struct error *err)
{
    CephDiskFacts *facts = new_facts(disk->path, arena);
    if (read_facts(fd, arena, facts, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!str_eq(facts->identity, disk->identity)) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "may no longer be the disk of the plan, because the host has "
                         "rebooted or its devices have changed; run the command again");
    }
    if ((!str_empty(facts->content) && !disk->wipe) ||
        (!str_empty(facts->osd_uuid) && !str_eq(facts->osd_uuid, former_osd))) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "now contains data (%s)", facts->content);
    }
    return STATUS_OK;
}

static int erase(int fd, struct arena *arena, struct error *err)
{
    /* Without --force, wipefs would refuse because of this process's own exclusive descriptor. */
    if (TOOL(err, "wipefs", "--all", "--force", descriptor_path(fd, arena)) != STATUS_OK) {
        return (int)err->code;
    }
    if (pwrite(fd, arena_alloc(arena, HEAD_BYTES), HEAD_BYTES, 0) != HEAD_BYTES || fsync(fd) != 0) {
        return error_errno(err, errno, "Failed to write to the disk");
    }
    (void)ioctl(fd, BLKRRPART); /* drops the former partitions; fails on a device that cannot have any */
    return STATUS_OK;
}

int ceph_disk_erase(const Covey__V1__CephNewDisk *disk, const char *former_osd, struct arena *arena, int *fd,
                    struct error *err)
{
    const int exclusive = open(disk->path, O_RDWR | O_EXCL | O_CLOEXEC);
    if (exclusive < 0) {
        return error_errno(err, errno, "Nothing was erased: cannot open %s exclusively", disk->path);
    }
    int status = STATUS_OK;
    if (check_erasable(exclusive, disk, former_osd, arena, err) != STATUS_OK) {
        const struct error why = *err;
        status = error_set(err, why.code, "Nothing was erased: %s %.800s", disk->path, why.text);
    } else if (erase(exclusive, arena, err) != STATUS_OK) {
        status = error_prefix(err, "Failed to erase %s", disk->path);
    } else if ((*fd = open(descriptor_path(exclusive, arena), O_RDONLY | O_CLOEXEC)) < 0) {
        status = error_errno(err, errno, "Failed to open %s", disk->path);
    }
    close(exclusive);
    return status;
}
