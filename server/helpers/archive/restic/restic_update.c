/* Prepares a clone of one restored volume, so that restic turns it into the next one and the two share their data.
 * restic compares the content of existing files and writes only what differs, but it rewrites every inode that it
 * visits. `restic diff` therefore narrows the visit. The rest of this file avoids restic's faults with existing
 * files. */
#include "restic.h"

#include "server/helpers/common/confine.h"
#include "server/model/instances/oci_rules.h"
#include "server/model/machines/machine_files.h"
#include <errno.h>
#include <fcntl.h>
#include <fts.h>
#include <linux/openat2.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    SELECTED_MAX = 1000, /* restic matches each file against each path; beyond this, it visits all files */
    HOLE_BYTES = 64 << 10,
    SECTOR_BYTES = 512,
    BENEATH = RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS,
};

#define DISK "rootfs/" MACHINE_DISK_NAME
#define REPLACEMENT "\xef\xbf\xbd" /* restic prints this for a byte that is not UTF-8 */

static bool is_within(const char *path, const char *directory)
{
    return str_prefix(path, directory) && (path[strlen(directory)] == '\0' || path[strlen(directory)] == '/');
}

bool restic__belongs(const char *path)
{
    return is_within(path, "/rootfs") || is_within(path, "/templates") || str_eq(path, "/metadata.yaml") ||
           str_eq(path, "/" OCI_CONFIG_FILE) || str_prefix(path, "/" TPM_STATE_PREFIX);
}

/* ---- the differences ---- */

struct comparison {
    struct arena *arena;
    struct restic_selection *selection;
    char *directory; /* differs, and nothing below it has been selected yet; owned */
    struct error failure;
};

static void select_path(struct comparison *in, const char *path)
{
    struct restic_selection *selection = in->selection;
    selection->all = selection->all || *path == '\0' || selection->count == SELECTED_MAX;
    for (size_t i = selection->count; i-- > 0 && !selection->all;) {
        if (is_within(path, selection->paths[i])) {
            return;
        }
    }
    if (!selection->all) {
        selection->paths = arena_grow(in->arena, selection->paths, selection->count, sizeof path);
        selection->paths[selection->count++] = arena_strdup(in->arena, path);
    }
}

/* restic restores the metadata of a directory with anything below it. Otherwise the directory itself is selected. */
static void finish_directory(struct comparison *in, const char *next)
{
    if (in->directory != NULL && !is_within(next, in->directory)) {
        select_path(in, in->directory);
    }
    free(in->directory);
    in->directory = NULL;
}

/* restic cannot replace every type by every other, and writes the holes of an existing file as zeros. */
static bool must_be_removed(const char *path, const char *modifier, const struct stat *st)
{
    const bool may_be_sparse = st->st_size < HOLE_BYTES || st->st_blocks * SECTOR_BYTES < st->st_size / 2;
    return strchr(modifier, 'T') != NULL || (strchr(modifier, 'M') != NULL && may_be_sparse && !str_eq(path, "/" DISK));
}

/* Returns whether the clone has had the entry, and removes it if necessary. */
static bool prepare_entry(struct comparison *in, const char *path, const char *modifier)
{
    const char *name = strrchr(path, '/') + 1;
    char *directory = xasprintf(".%.*s", (int)(name - path), path);
    const int parent = helper__open_within(AT_FDCWD, directory, O_PATH | O_DIRECTORY, 0, BENEATH);
    struct stat st;
    const bool exists = parent >= 0 && fstatat(parent, name, &st, AT_SYMLINK_NOFOLLOW) == 0;
    if (exists && must_be_removed(path, modifier, &st) && in->failure.code == STATUS_OK) {
        char *entry = xasprintf("/proc/self/fd/%d/%s", parent, name);
        if (S_ISDIR(st.st_mode)) {
            dir_remove_all(entry, &in->failure);
        } else if (unlink(entry) < 0) {
            error_errno(&in->failure, errno, "Failed to remove \"%.200s\"", path);
        }
        free(entry);
    }
    if (parent >= 0) {
        close(parent);
    }
    free(directory);
    return exists;
}

/* `modifier` has + (added), - (removed), T (type), M (content) or U (metadata). A directory precedes its entries. */
static void add_change(struct comparison *in, char *path, const char *modifier, bool is_directory)
{
    char *unreadable = strstr(path, REPLACEMENT);
    const bool is_replaced = strchr(modifier, 'T') != NULL;
    finish_directory(in, path);
    in->selection->disk_differs = in->selection->disk_differs || str_eq(path, "/" DISK);
    if (unreadable != NULL && is_replaced) {
        error_set(&in->failure, STATUS_FAILED_PRECONDITION, "A file whose name is not UTF-8 has changed its type");
    }
    /* The clone lacks sockets and may lack devices. Selecting those would not restore their directory. */
    const bool stays =
        unreadable == NULL && strpbrk(modifier, "+-") == NULL && prepare_entry(in, path, modifier) && !is_replaced;
    if (stays && is_directory) {
        in->directory = xstrdup(path);
        return;
    }
    if (unreadable != NULL) {
        *unreadable = '\0';
    }
    if (!stays) {
        *strrchr(path, '/') = '\0';
    }
    select_path(in, path);
}

static void read_change(void *ud, const char *line)
{
    json_t *change = json_loads(line, 0, NULL);
    char *path = xstrdup(helper__text(change, "path"));
    const size_t length = strlen(path);
    const bool is_directory = length > 0 && path[length - 1] == '/';
    path[length - is_directory] = '\0';
    if (restic__belongs(path)) {
        add_change(ud, path, helper__text(change, "modifier"), is_directory);
    }
    free(path);
    json_decref(change);
}

int restic__compare(struct restic_session *session, const char *base, const char *path, struct restic_selection *out,
                    struct error *err)
{
    struct comparison comparison = {.arena = &session->arena, .selection = out, .failure = ERROR_INIT};
    struct restic_run run = {.on_output = read_change, .ud = &comparison};
    RESTIC_ADD(session, &run, "diff", "--json", "--metadata", restic__subtree(session, base),
               restic__subtree(session, path));
    const int status = restic__run(session, &run, err);
    finish_directory(&comparison, "");
    if (status != STATUS_OK) {
        return status;
    }
    if (run.errors > 0) { /* restic has left out what it could not read */
        return error_set(err, STATUS_DATA_LOSS, "restic has failed: %s", run.first_error);
    }
    if (comparison.failure.code != STATUS_OK) {
        *err = comparison.failure;
        return (int)err->code;
    }
    return STATUS_OK;
}

/* ---- hard links ---- */

static int compare_backwards(const FTSENT **a, const FTSENT **b)
{
    return strcmp((*b)->fts_name, (*a)->fts_name);
}

/* When restic updates a file that has several names, it replaces the file, but then writes only the parts that
 * differed. It also never separates names. So only the name that restic reaches first stays, and restic links the
 * others again. All of them are selected, because the device or inode numbers of two volumes differ. */
int restic__break_links(struct error *err)
{
    char *const top[] = {".", NULL};
    FTS *walk = fts_open(top, FTS_PHYSICAL | FTS_NOCHDIR, compare_backwards);
    if (walk == NULL) {
        return error_errno(err, errno, "Failed to list the volume");
    }
    int status = STATUS_OK;
    for (const FTSENT *file; status == STATUS_OK && (file = fts_read(walk)) != NULL;) {
        struct stat st;
        if (file->fts_info == FTS_DNR || file->fts_info == FTS_ERR || file->fts_info == FTS_NS) {
            status = error_errno(err, file->fts_errno, "Failed to list \"%.200s\"", file->fts_path);
        } else if (file->fts_info == FTS_F && file->fts_statp->st_nlink > 1 &&
                   (lstat(file->fts_path, &st) < 0 || (st.st_nlink > 1 && unlink(file->fts_path) < 0))) {
            status = error_errno(err, errno, "Failed to remove \"%.200s\"", file->fts_path);
        }
    }
    if (status == STATUS_OK && errno != 0) { /* fts_read() clears it at the end of the tree */
        status = error_errno(err, errno, "Failed to list the volume");
    }
    fts_close(walk);
    return status;
}

/* ---- disks ---- */

/* Otherwise restic would write all of the part by which the disk has grown. */
int restic__resize_disk(int64_t bytes, struct error *err)
{
    const int disk = helper__open_within(AT_FDCWD, DISK, O_RDWR, 0, BENEATH);
    if (disk < 0) {
        return error_errno(err, errno, "Failed to open the disk");
    }
    const bool resized = lseek(disk, 0, SEEK_END) == bytes || ftruncate(disk, bytes) == 0;
    const int status = resized ? STATUS_OK : error_errno(err, errno, "Failed to resize the disk");
    close(disk);
    return status;
}

/* restic has written zeros where the guest had discarded data. */
int restic__punch_disk(struct error *err)
{
    static const char zeros[HOLE_BYTES];
    static char block[HOLE_BYTES];
    const int disk = helper__open_within(AT_FDCWD, DISK, O_RDWR, 0, BENEATH);
    if (disk < 0) {
        return error_errno(err, errno, "Failed to open the disk");
    }
    for (off_t at = 0; (at = lseek(disk, at, SEEK_DATA)) >= 0; at += HOLE_BYTES) {
        at -= at % HOLE_BYTES;
        if (pread(disk, block, HOLE_BYTES, at) == HOLE_BYTES && memcmp(block, zeros, HOLE_BYTES) == 0 &&
            fallocate(disk, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, at, HOLE_BYTES) < 0) {
            break; /* the zeros only take space */
        }
    }
    close(disk);
    return STATUS_OK;
}
