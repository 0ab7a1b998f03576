/* The damaged files of a btrfs pool. Only the kernel's log names them, but it also has files that were repaired or
 * deleted since, so each counts only if reading it still fails. See inspection.h. */
#include "inspection.h"

#include "proto/core/cleanup.h"
#include "server/agent/storage/bases.h"
#include "server/agent/storage/drivers/layout.h"

#include <btrfsutil.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/btrfs.h>
#include <linux/openat2.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

enum {
    RECORD_BYTES = 8192,
    BLOCK_BYTES = 64 << 10, /* the largest sector of btrfs */
    READS_MAX = 32,         /* each can take a failing disk seconds; the next files follow when these are gone */
};

struct suspect {
    uint64_t subvolume, inode, offset;
};

struct suspects {
    struct suspect *items;
    size_t count;
};

/* Reads the number after the first of the two words that the text has. */
static bool read_number(const char *text, const char *word, const char *other, uint64_t *out)
{
    const char *at = strstr(text, word);
    const size_t length = strlen(at != NULL ? word : other);
    at = at != NULL ? at : strstr(text, other);
    *out = at != NULL ? strtoull(at + length, NULL, 10) : 0;
    return at != NULL;
}

/* A scrub logs "root 258 inode 300 offset 0", on some kernels with commas. A read logs "root 258 ino 300 off 0". */
static void add_suspect(struct suspects *suspects, const char *record, struct arena *arena)
{
    struct suspect found;
    if (strstr(record, "BTRFS") == NULL || !read_number(record, " root ", " root=", &found.subvolume) ||
        !read_number(record, " ino ", " inode ", &found.inode) ||
        !read_number(record, " off ", " offset ", &found.offset)) {
        return;
    }
    for (struct suspect *known = suspects->items; known < suspects->items + suspects->count; known++) {
        if (known->subvolume == found.subvolume && known->inode == found.inode) {
            known->offset = found.offset;
            return;
        }
    }
    suspects->items = arena_grow(arena, suspects->items, suspects->count, sizeof found);
    suspects->items[suspects->count++] = found;
}

static bool names_device(const char *record, const json_t *blocks)
{
    const char *name = strstr(record, "(device ");
    for (size_t i = 0; name != NULL && i < json_array_size(blocks); i++) {
        const char *block = json_string_value(json_array_get(blocks, i)), *rest = name + strlen("(device ");
        if (str_prefix(rest, block) && (rest[strlen(block)] == ')' || rest[strlen(block)] == ' ')) {
            return true;
        }
    }
    return false;
}

static struct suspects read_log(const json_t *blocks, struct arena *arena)
{
    struct suspects suspects = {0};
    char record[RECORD_BYTES];
    AUTO(close_descriptor) const int fd = open("/dev/kmsg", O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    while (fd >= 0) {
        const ssize_t length = read(fd, record, sizeof record - 1);
        if (length > 0) {
            record[length] = '\0';
            if (names_device(record, blocks)) {
                add_suspect(&suspects, record, arena);
            }
        } else if (length == 0 || errno != EPIPE) { /* EPIPE: the log has dropped a record meanwhile */
            break;
        }
    }
    return suspects;
}

/* Returns the path from the top of the file system, with a leading slash, or NULL if the file is gone. */
static char *find_path(int pool, const struct suspect *suspect, struct arena *arena)
{
    struct btrfs_ioctl_ino_lookup_args lookup = {.treeid = suspect->subvolume, .objectid = suspect->inode};
    AUTO(free_memory) char *subvolume = NULL;
    if (suspect->subvolume == 0 ||
        btrfs_util_subvolume_path_fd(pool, suspect->subvolume, &subvolume) != BTRFS_UTIL_OK ||
        ioctl(pool, BTRFS_IOC_INO_LOOKUP, &lookup) != 0 || lookup.name[0] == '\0') {
        return NULL;
    }
    return arena_printf(arena, "/%s%s%.*s", subvolume, str_empty(subvolume) ? "" : "/", (int)strlen(lookup.name) - 1,
                        lookup.name);
}

/* An instance can exchange its files at any time, so only a regular file with that inode is opened. */
static bool is_unreadable(int pool, const char *path, const struct suspect *suspect, struct arena *arena)
{
    struct open_how how = {.flags = O_PATH | O_CLOEXEC, .resolve = RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS};
    AUTO(close_descriptor) const int place = (int)syscall(SYS_openat2, pool, path, &how, sizeof how);
    struct stat file;
    if (place < 0 || fstat(place, &file) != 0 || !S_ISREG(file.st_mode) || file.st_ino != suspect->inode) {
        return false;
    }
    AUTO(close_descriptor)
    const int fd =
        open(arena_printf(arena, "/proc/self/fd/%d", place), O_RDONLY | O_DIRECT | O_NOATIME | O_NONBLOCK | O_CLOEXEC);
    AUTO(free_memory) char *block = aligned_alloc(BLOCK_BYTES, BLOCK_BYTES);
    if (fd < 0 || block == NULL) {
        return false;
    }
    const size_t sector = file.st_blksize > 0 && file.st_blksize < BLOCK_BYTES ? (size_t)file.st_blksize : BLOCK_BYTES;
    return pread(fd, block, sector, (off_t)(suspect->offset / sector * sector)) < 0 && errno == EIO;
}

/* `path` is like "containers/ID/rootfs/etc/hosts". Its bytes are an instance's, and need not be printable. */
static void report_file(struct inspection *in, const char *path)
{
    DiskReport *report = in->report;
    Covey__Internal__V1__DamagedFile *file = arena_alloc(in->arena, sizeof *file);
    char *copy = arena_strdup(in->arena, path);
    for (char *at = copy; *at != '\0'; at++) {
        if (*at < ' ' || *at > '~' || *at == '"') {
            *at = '?';
        }
    }
    const char *id = strchr(copy, '/') + 1, *rest = strchrnul(id, '/');
    covey__internal__v1__damaged_file__init(file);
    file->volume = arena_strndup(in->arena, id, (size_t)(rest - id));
    for (enum base_side side = 0; side < BASE_SIDES && !file->in_base; side++) {
        const char *owner = bases__owner(file->volume, side);
        file->in_base = owner != NULL;
        file->volume = owner != NULL ? (char *)owner : file->volume;
    }
    file->in_image = str_prefix(copy, volumes__folder(VOLUME_FOLDERS - 1));
    file->path = (char *)(str_prefix(rest, "/rootfs/") ? rest + strlen("/rootfs") : "");
    report->damaged_files = arena_grow(in->arena, report->damaged_files, report->n_damaged_files, sizeof(void *));
    report->damaged_files[report->n_damaged_files++] = file;
}

static bool begins_with_volume(const char *path)
{
    for (size_t kind = 0; kind < VOLUME_FOLDERS; kind++) {
        const char *folder = volumes__folder(kind);
        if (str_prefix(path, folder) && path[strlen(folder)] == '/') {
            return true;
        }
    }
    return false;
}

void btrfs_find_damaged_files(struct inspection *in, int pool, const json_t *blocks)
{
    const struct suspects suspects = read_log(blocks, in->arena);
    for (size_t i = 0; i < suspects.count && in->report->n_damaged_files < READS_MAX; i++) {
        /* The pool can be any directory of the file system. */
        for (const char *at = find_path(pool, &suspects.items[i], in->arena); at != NULL; at = strchr(at + 1, '/')) {
            if (begins_with_volume(at + 1) && is_unreadable(pool, at + 1, &suspects.items[i], in->arena)) {
                report_file(in, at + 1);
                break;
            }
        }
    }
}
