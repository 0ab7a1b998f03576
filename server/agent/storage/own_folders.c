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
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define RECORDS "own-volumes"
enum { RECORD_BYTES_MAX = 1 << 20 };
static const char *const folders[] = {"images", "backups"};
enum { FOLDERS = sizeof folders / sizeof *folders };

static char *here_path(const struct host *host, const char *folder, const char *prefix)
{
    return xasprintf("%s/%s%s", host->state_dir, prefix, folder);
}

static char *record_path(const struct host *host, const char *id)
{
    return xasprintf("%s/" RECORDS "/%s", host->state_dir, id);
}

/* Reads the target of a link, or "" if the path is not a link. */
static void link_read(const char *path, char target[PATH_MAX])
{
    ssize_t length = readlink(path, target, PATH_MAX - 1);
    target[length > 0 ? length : 0] = '\0';
}

static bool lies_on(const struct host *host, const char *folder, const char *id)
{
    char target[PATH_MAX];
    char *here = here_path(host, folder, ""), *part = xasprintf("/%s/rootfs/%s", id, folder);
    link_read(here, target);
    const size_t length = strlen(target), end = strlen(part);
    const bool same = length > end && strcmp(target + length - end, part) == 0;
    free(here);
    free(part);
    return same;
}

/* ---- the volume ---- */

struct claim {
    struct host *host;
    const VolumeSpec *volume;
    const char *folder;
    char *place; /* the directory on the volume */
};

static bool is_ours(const char *name, bool recorded)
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
    while (entry != NULL && is_ours(entry->d_name, recorded)) {
        entry = readdir(dir);
    }
    int status = entry == NULL ? STATUS_OK : error_set(err, STATUS_FAILED_PRECONDITION, "Storage volume is not empty");
    closedir(dir);
    return status;
}

/* Records how to find the volume again, and the original owner and mode of its root. */
static int record(const struct claim *in, const char *path, const struct stat *st, struct error *err)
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
    status = status == STATUS_OK ? file_write_atomic(path, content, strlen(content), 0600, err) : status;
    free(content);
    json_decref(about);
    free(folder);
    buf_free(&text);
    return status;
}

static int make_place(const char *path, struct error *err)
{
    if (dir_remove_all(path, err) != STATUS_OK) {
        return (int)err->code;
    }
    return mkdir(path, 0700) == 0 ? STATUS_OK : error_errno(err, errno, "Failed to make %s", path);
}

static int claim(void *ud, const char *path, struct error *err)
{
    struct claim *in = ud;
    struct stat st;
    char *root = xasprintf("%s/rootfs", path), *about = record_path(in->host, in->volume->id);
    const bool recorded = access(about, F_OK) == 0;
    int status =
        stat(root, &st) == 0 ? check_empty(root, recorded, err) : error_errno(err, errno, "Failed to look at %s", root);
    status = status == STATUS_OK && !recorded ? record(in, about, &st, err) : status;
    if (status == STATUS_OK && (chown(root, 0, 0) < 0 || chmod(root, 0700) < 0)) {
        status = error_errno(err, errno, "Failed to take the volume's files");
    }
    in->place = xasprintf("%s/%s", root, in->folder);
    status = status == STATUS_OK ? make_place(in->place, err) : status;
    free(root);
    free(about);
    return status;
}

static int give_back(void *ud, const char *path, struct error *err)
{
    const json_t *about = ud;
    char *root = xasprintf("%s/rootfs", path);
    const uid_t uid = (uid_t)json_integer_value(json_object_get(about, "uid"));
    const gid_t gid = (gid_t)json_integer_value(json_object_get(about, "gid"));
    const mode_t mode = (mode_t)json_integer_value(json_object_get(about, "mode"));
    int status = chown(root, uid, gid) < 0 || chmod(root, mode) < 0
                     ? error_errno(err, errno, "Failed to give back %s", root)
                     : STATUS_OK;
    free(root);
    return status;
}

static int mounted(void *ud, const char *path, struct error *err)
{
    return STATUS_OK;
}

/* Mounts all recorded volumes. With `left`, restores the owner of those that are no longer used, and deletes their
 * records. */
static void each_record(struct host *host, bool left)
{
    char *all = xasprintf("%s/" RECORDS, host->state_dir);
    DIR *dir = opendir(all);
    for (const struct dirent *entry; dir != NULL && (entry = readdir(dir)) != NULL;) {
        bool used = false;
        for (size_t i = 0; i < FOLDERS; i++) {
            used = used || lies_on(host, folders[i], entry->d_name);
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
        status = volume != NULL ? volumes__read(host, volume, left ? give_back : mounted, about, &err) : (int)err.code;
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
    link_read(next, target);
    if (target[0] == '/' && dir_remove_all(target, &err) != STATUS_OK) {
        log_warn("host.own_folder", "path=%s error=\"%s\"", target, err.text);
    }
    if (target[0] != '\0' ? unlink(next) < 0 : dir_remove_all(next, &err) != STATUS_OK) {
        log_warn("host.own_folder", "path=%s errno=%d error=\"%s\"", next, errno, err.text);
    }
}

static int copy(const char *from, const char *to, struct error *err)
{
    char *source = xasprintf("%s/", from), *target = xasprintf("%s/", to);
    const char *const argv[] = {"rsync", "--archive", "--delete", "--fsync", source, target, NULL};
    int status = tool__run_for(argv, NULL, NULL, HELPER_TRANSFER_MS_MAX, err);
    free(source);
    free(target);
    return status;
}

/* Fails while a file is being written. The names of such files begin with a dot. */
static int check_rest(const char *here, const char *folder, struct error *err)
{
    DIR *dir = opendir(here);
    int status = STATUS_OK;
    if (dir == NULL) {
        return error_errno(err, errno, "Failed to list %s", here);
    }
    for (const struct dirent *entry; status == STATUS_OK && (entry = readdir(dir)) != NULL;) {
        if (entry->d_name[0] == '.' && strcmp(entry->d_name, ".") != 0 && strcmp(entry->d_name, "..") != 0) {
            status = error_set(err, STATUS_FAILED_PRECONDITION, "Some %s are being received or made: try again later",
                               folder);
        }
    }
    closedir(dir);
    return status;
}

/* Whether the directory's volume is gone or cannot be mounted, so that nothing can be copied from it. */
static bool is_lost(struct host *host, const char *here)
{
    char target[PATH_MAX];
    link_read(here, target);
    if (target[0] != '\0' && access(here, F_OK) < 0) {
        each_record(host, false); /* the volume may only need mounting */
    }
    return target[0] != '\0' && access(here, F_OK) < 0;
}

/* Copies the remaining changes to `place`, unless that is NULL, and swaps the two names. */
static int change_over(struct host *host, const char *here, const char *next, const char *place, const char *folder,
                       struct error *err)
{
    pthread_rwlock_wrlock(&host->storage->own_folders);
    int status = place != NULL ? check_rest(here, folder, err) : STATUS_OK;
    status = status == STATUS_OK && place != NULL ? copy(here, place, err) : status;
    if (status == STATUS_OK && renameat2(AT_FDCWD, next, AT_FDCWD, here, RENAME_EXCHANGE) < 0) {
        status = error_errno(err, errno, "Failed to exchange %s and %s", here, next);
    }
    pthread_rwlock_unlock(&host->storage->own_folders);
    return status;
}

static int move(struct host *host, const char *folder, const VolumeSpec *volume, bool *lost, struct error *err)
{
    struct claim to = {.host = host, .volume = volume, .folder = folder};
    char *here = here_path(host, folder, ""), *next = here_path(host, folder, ".next-");
    clear_next(next);
    const bool empty = is_lost(host, here);
    int status = empty ? STATUS_OK : dir_make(here, 0700, err);
    if (status == STATUS_OK && volume != NULL) {
        status = volumes__read(host, volume, claim, &to, err);
        if (status == STATUS_OK && symlink(to.place, next) < 0) {
            status = error_errno(err, errno, "Failed to make %s", next);
        }
    } else if (status == STATUS_OK) {
        status = make_place(next, err);
    }
    const char *place = empty ? NULL : volume != NULL ? to.place : next;
    status = status == STATUS_OK && !empty ? copy(here, place, err) : status;
    crash_point("own-folder:copied");
    status = status == STATUS_OK ? change_over(host, here, next, place, folder, err) : status;
    crash_point("own-folder:moved");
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
    link_read(here, target);
    const bool done = volume != NULL ? lies_on(host, folder, volume->id) : target[0] == '\0';
    *lost = false;
    int status = done ? STATUS_OK : move(host, folder, volume, lost, err);
    each_record(host, true);
    pthread_mutex_unlock(&moving);
    free(here);
    return status;
}

/* ---- startup ---- */

void own_folders__find(struct host *host)
{
    each_record(host, false);
    for (size_t i = 0; i < FOLDERS; i++) {
        char *next = here_path(host, folders[i], ".next-");
        struct stat st;
        if (lstat(next, &st) == 0) {
            clear_next(next);
        }
        free(next);
    }
    each_record(host, true);
}

void own_folders__give_up(struct host *host)
{
    struct error err = ERROR_INIT;
    char *records = xasprintf("%s/" RECORDS, host->state_dir);
    for (size_t i = 0; i < FOLDERS; i++) {
        char target[PATH_MAX];
        char *here = here_path(host, folders[i], "");
        link_read(here, target);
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
