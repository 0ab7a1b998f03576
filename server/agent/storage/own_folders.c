/* When image files or backups are on a custom volume, `images` or `backups` in the state directory is a link to a
 * directory of that name in the volume. Each such volume is recorded in own-volumes/, so that it can be mounted after a
 * reboot. It belongs to root alone, because a container that once had it attached may still have it open and must not
 * change its files.
 *
 * A move copies everything, briefly blocks new files, copies the changes, and swaps two names atomically. The directory
 * is therefore always complete in one place. The other place is `.next-NAME`, which startup removes. */
#include "own_folders.h"

#include "proto/rpc/codec.h"
#include "server/agent/system/tools.h"
#include "storage_state.h"
#include "volume_access.h"
#include "volume_visits.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define RECORDS "own-volumes"
enum { RECORD_BYTES_MAX = 1 << 20 };
static const char *const folders[] = {"images", "backups"};
enum { FOLDERS = countof(folders) };

static char *here_path(const struct host *host, const char *folder, const char *prefix)
{
    return xasprintf("%s/%s%s", host->state_dir, prefix, folder);
}

static char *record_path(const struct host *host, const char *id)
{
    return xasprintf("%s/" RECORDS "/%s", host->state_dir, id);
}

/* Reads the target of a link, or "" if the path is not a link. */
static void read_link(const char *path, char target[PATH_MAX])
{
    ssize_t length = readlink(path, target, PATH_MAX - 1);
    target[length > 0 ? length : 0] = '\0';
}

static bool is_on_volume(const struct host *host, const char *folder, const char *id)
{
    char target[PATH_MAX];
    char *here = here_path(host, folder, ""), *part = xasprintf("/%s/rootfs/%s", id, folder);
    read_link(here, target);
    const size_t length = strlen(target), end = strlen(part);
    const bool same = length > end && strcmp(target + length - end, part) == 0;
    free(here);
    free(part);
    return same;
}

/* ---- the volume ---- */

struct volume_claim {
    struct host *host;
    const VolumeSpec *volume;
    const char *folder;
    char *place; /* the directory on the volume */
};

static bool is_expected_entry(const char *name, bool recorded)
{
    bool ours = strcmp(name, ".") == 0 || strcmp(name, "..") == 0 || strcmp(name, "lost+found") == 0 ||
                strcmp(name, ".zfs") == 0;
    for (size_t i = 0; i < FOLDERS && recorded; i++) {
        ours = ours || strcmp(name, folders[i]) == 0;
    }
    return ours;
}

static int check_empty(const char *root, bool recorded, struct error *err)
{
    DIR *dir = opendir(root);
    if (dir == NULL) {
        return error_errno(err, errno, "Failed to list %s", root);
    }
    const struct dirent *entry = readdir(dir);
    while (entry != NULL && is_expected_entry(entry->d_name, recorded)) {
        entry = readdir(dir);
    }
    int status = entry == NULL ? STATUS_OK : error_set(err, STATUS_FAILED_PRECONDITION, "Storage volume is not empty");
    closedir(dir);
    return status;
}

/* Records how to find the volume again, and the original owner and mode of its root. */
static int record_volume(const struct volume_claim *in, const char *path, const struct stat *st, struct error *err)
{
    struct buf text = {0};
    char *folder = xasprintf("%s/" RECORDS, in->host->state_dir);
    codec_to_json(&in->volume->base, &text);
    json_t *about =
        json_pack("{s:o, s:I, s:I, s:I}", "volume", json_loadb(text.data, text.len, 0, NULL), "uid",
                  (json_int_t)st->st_uid, "gid", (json_int_t)st->st_gid, "mode", (json_int_t)(st->st_mode & 07777));
    char *content = about != NULL ? json_dumps(about, JSON_COMPACT) : NULL;
    covey_assert(content != NULL);
    int status = dir_make(folder, 0700, err);
    if (status == STATUS_OK) {
        status = file_write_atomic(path, content, strlen(content), 0600, err);
    }
    free(content);
    json_decref(about);
    free(folder);
    buf_free(&text);
    return status;
}

static int recreate_directory(const char *path, struct error *err)
{
    if (dir_remove_all(path, err) != STATUS_OK) {
        return (int)err->code;
    }
    return mkdir(path, 0700) == 0 ? STATUS_OK : error_errno(err, errno, "Failed to create %s", path);
}

static int take_over_root(const struct volume_claim *in, const char *root, const char *record, struct error *err)
{
    struct stat st;
    const bool recorded = access(record, F_OK) == 0;
    if (stat(root, &st) != 0) {
        return error_errno(err, errno, "Failed to inspect %s", root);
    }
    if (check_empty(root, recorded, err) != STATUS_OK ||
        (!recorded && record_volume(in, record, &st, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (chown(root, 0, 0) < 0 || chmod(root, 0700) < 0) {
        return error_errno(err, errno, "Failed to give the volume to root");
    }
    return recreate_directory(in->place, err);
}

static int claim_volume(void *ud, const char *path, struct error *err)
{
    struct volume_claim *in = ud;
    char *root = xasprintf("%s/rootfs", path), *record = record_path(in->host, in->volume->id);
    in->place = xasprintf("%s/%s", root, in->folder);
    const int status = take_over_root(in, root, record, err);
    free(root);
    free(record);
    return status;
}

static int restore_owner(void *ud, const char *path, struct error *err)
{
    const json_t *about = ud;
    char *root = xasprintf("%s/rootfs", path);
    const uid_t uid = (uid_t)json_integer_value(json_object_get(about, "uid"));
    const gid_t gid = (gid_t)json_integer_value(json_object_get(about, "gid"));
    const mode_t mode = (mode_t)json_integer_value(json_object_get(about, "mode"));
    int status = chown(root, uid, gid) < 0 || chmod(root, mode) < 0
                     ? error_errno(err, errno, "Failed to restore the owner of %s", root)
                     : STATUS_OK;
    free(root);
    return status;
}

static int do_nothing(void *ud, const char *path, struct error *err)
{
    return STATUS_OK;
}

/* Mounts all recorded volumes. With `left`, restores the owner of those that are no longer used, and deletes their
 * records. */
static void visit_records(struct host *host, bool left)
{
    char *all = xasprintf("%s/" RECORDS, host->state_dir);
    DIR *dir = opendir(all);
    for (const struct dirent *entry; dir != NULL && (entry = readdir(dir)) != NULL;) {
        bool used = false;
        for (size_t i = 0; i < FOLDERS; i++) {
            used = used || is_on_volume(host, folders[i], entry->d_name);
        }
        if (!host__name_ok(entry->d_name) || (left && used)) {
            continue;
        }
        struct error err = ERROR_INIT;
        struct arena arena;
        struct buf text = {0};
        arena_init(&arena);
        char *path = record_path(host, entry->d_name);
        int status = file_read(path, RECORD_BYTES_MAX, &text, &err);
        json_t *about = status == STATUS_OK ? json_loadb(text.data, text.len, 0, NULL) : NULL;
        const VolumeSpec *volume = (const VolumeSpec *)(const void *)codec_from_json(
            &covey__internal__v1__volume_spec__descriptor, json_object_get(about, "volume"), &arena, &err);
        status = volume != NULL ? volumes__read(host, volume, left ? restore_owner : do_nothing, about, &err)
                                : (int)err.code;
        if (status != STATUS_OK) {
            log_warn("host.own_volume", "volume=%s error=\"%s\"", entry->d_name, err.text);
        }
        if (left && (status == STATUS_OK || status == STATUS_NOT_FOUND)) {
            unlink(path);
        }
        json_decref(about);
        buf_free(&text);
        free(path);
        arena_clear(&arena);
    }
    if (dir != NULL) {
        closedir(dir);
    }
    free(all);
}

/* ---- moving ---- */

/* Removes the unused place: a link and its target, or a directory. */
static void clear_next(const char *next)
{
    struct error err = ERROR_INIT;
    char target[PATH_MAX];
    read_link(next, target);
    if (target[0] == '/' && dir_remove_all(target, &err) != STATUS_OK) {
        log_warn("host.own_folder", "path=%s error=\"%s\"", target, err.text);
    }
    if (target[0] != '\0' ? unlink(next) < 0 : dir_remove_all(next, &err) != STATUS_OK) {
        log_warn("host.own_folder", "path=%s errno=%d error=\"%s\"", next, errno, err.text);
    }
}

static int copy_directory(const char *from, const char *to, struct error *err)
{
    char *source = xasprintf("%s/", from), *target = xasprintf("%s/", to);
    const char *const argv[] = {"rsync", "--archive", "--delete", "--fsync", source, target, NULL};
    int status = tool__run_for(argv, NULL, NULL, HELPER_TRANSFER_MS_MAX, err);
    free(source);
    free(target);
    return status;
}

/* Fails while a file is being written. The names of such files begin with a dot. */
static int check_no_writers(const char *here, const char *folder, struct error *err)
{
    DIR *dir = opendir(here);
    int status = STATUS_OK;
    if (dir == NULL) {
        return error_errno(err, errno, "Failed to list %s", here);
    }
    for (const struct dirent *entry; status == STATUS_OK && (entry = readdir(dir)) != NULL;) {
        if (entry->d_name[0] == '.' && strcmp(entry->d_name, ".") != 0 && strcmp(entry->d_name, "..") != 0) {
            status = error_set(err, STATUS_FAILED_PRECONDITION,
                               "Some %s are being received or created: try again later", folder);
        }
    }
    closedir(dir);
    return status;
}

/* Whether the directory's volume is gone or cannot be mounted, so that nothing can be copied from it. */
static bool is_lost(struct host *host, const char *here)
{
    char target[PATH_MAX];
    read_link(here, target);
    if (target[0] != '\0' && access(here, F_OK) < 0) {
        visit_records(host, false); /* the volume may only need mounting */
    }
    return target[0] != '\0' && access(here, F_OK) < 0;
}

/* Copies the remaining changes to `place`, unless that is NULL, and swaps the two names. */
static int swap_places(struct host *host, const char *here, const char *next, const char *place, const char *folder,
                       struct error *err)
{
    pthread_rwlock_wrlock(&host->storage->own_folders);
    int status = STATUS_OK;
    if (place != NULL &&
        (check_no_writers(here, folder, err) != STATUS_OK || copy_directory(here, place, err) != STATUS_OK)) {
        status = (int)err->code;
    } else if (renameat2(AT_FDCWD, next, AT_FDCWD, here, RENAME_EXCHANGE) < 0) {
        status = error_errno(err, errno, "Failed to exchange %s and %s", here, next);
    }
    pthread_rwlock_unlock(&host->storage->own_folders);
    return status;
}

/* Creates the new place under the name `next`: a link into the volume, or a directory. */
static int prepare_next(struct volume_claim *to, const char *next, struct error *err)
{
    if (to->volume == NULL) {
        return recreate_directory(next, err);
    }
    if (volume_visits__end_all(to->host, to->volume->id, err) != STATUS_OK ||
        volumes__read(to->host, to->volume, claim_volume, to, err) != STATUS_OK) {
        return (int)err->code;
    }
    return symlink(to->place, next) == 0 ? STATUS_OK : error_errno(err, errno, "Failed to create %s", next);
}

static int copy_and_swap(struct volume_claim *to, const char *here, const char *next, bool empty, struct error *err)
{
    if ((!empty && dir_make(here, 0700, err) != STATUS_OK) || prepare_next(to, next, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *place = to->volume != NULL ? to->place : next;
    if (!empty && copy_directory(here, place, err) != STATUS_OK) {
        return (int)err->code;
    }
    crash_point("own-folder:copied");
    const int status = swap_places(to->host, here, next, empty ? NULL : place, to->folder, err);
    crash_point("own-folder:moved");
    return status;
}

static int move_directory(struct host *host, const char *folder, const VolumeSpec *volume, bool *lost,
                          struct error *err)
{
    struct volume_claim to = {.host = host, .volume = volume, .folder = folder};
    char *here = here_path(host, folder, ""), *next = here_path(host, folder, ".next-");
    clear_next(next);
    const bool empty = is_lost(host, here);
    const int status = copy_and_swap(&to, here, next, empty, err);
    *lost = empty && status == STATUS_OK;
    clear_next(next);
    free(to.place);
    free(here);
    free(next);
    return status;
}

int host_folder_move(struct host *host, const char *folder, const VolumeSpec *volume, bool *lost, struct error *err)
{
    static pthread_mutex_t moving = PTHREAD_MUTEX_INITIALIZER;
    char target[PATH_MAX];
    char *here = here_path(host, folder, "");
    pthread_mutex_lock(&moving);
    read_link(here, target);
    const bool done = volume != NULL ? is_on_volume(host, folder, volume->id) : target[0] == '\0';
    *lost = false;
    int status = done ? STATUS_OK : move_directory(host, folder, volume, lost, err);
    visit_records(host, true);
    pthread_mutex_unlock(&moving);
    free(here);
    return status;
}

/* ---- startup ---- */

void own_folders__find(struct host *host)
{
    visit_records(host, false);
    for (size_t i = 0; i < FOLDERS; i++) {
        char *next = here_path(host, folders[i], ".next-");
        struct stat st;
        if (lstat(next, &st) == 0) {
            clear_next(next);
        }
        free(next);
    }
    visit_records(host, true);
}

void own_folders__give_up(struct host *host)
{
    struct error err = ERROR_INIT;
    char *records = xasprintf("%s/" RECORDS, host->state_dir);
    for (size_t i = 0; i < FOLDERS; i++) {
        char target[PATH_MAX];
        char *here = here_path(host, folders[i], "");
        read_link(here, target);
        if (target[0] != '\0' && (unlink(here) < 0 || dir_make(here, 0700, &err) != STATUS_OK)) {
            log_warn("host.own_folder", "path=%s errno=%d", here, errno);
        }
        free(here);
    }
    if (dir_remove_all(records, &err) != STATUS_OK) {
        log_warn("host.own_folder", "path=%s error=\"%s\"", records, err.text);
    }
    free(records);
}

void own_folders__pin(struct host *host)
{
    pthread_rwlock_rdlock(&host->storage->own_folders);
}

void own_folders__unpin(struct host *host)
{
    pthread_rwlock_unlock(&host->storage->own_folders);
}
