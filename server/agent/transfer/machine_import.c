/* See machine_import.h. The state is copied into new regular files, so no link or special file reaches the programs
 * that open it later. */
#include "machine_import.h"

#include "proto/rpc/refusal.h"
#include "received_owners.h"
#include "server/agent/storage/disk.h"
#include "server/agent/storage/empty_root.h"
#include "server/agent/storage/machine_volume.h"
#include "server/agent/storage/volumes.h"
#include "server/agent/system/host_context.h"
#include "server/model/machines/disk_signature.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    STATE_FILES_MAX = 256,
    STATE_BYTES_MAX = 128 << 20, /* together; the firmware's variables have 64 MiB on arm64 */
    OPEN_ANY = O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_NOCTTY | O_CLOEXEC,
};

struct import {
    const char *folder;
    struct arena arena;
    struct id_ranges ids;
    int files;
    int64_t bytes;
    int tpm; /* the directory that is being filled */
};

typedef int entry_visitor(struct import *import, int directory, const char *name, struct error *err);

static const char *path_of(struct import *import, const char *name)
{
    return arena_printf(&import->arena, "%s/%s", import->folder, name);
}

/* Does nothing if `path` is not a directory. */
static int visit_entries(struct import *import, int parent, const char *path, entry_visitor *visit, struct error *err)
{
    const int fd = openat(parent, path, OPEN_ANY | O_DIRECTORY);
    if (fd < 0) {
        return errno == ENOENT || errno == ENOTDIR || errno == ELOOP
                   ? STATUS_OK
                   : error_errno(err, errno, "Failed to list the machine's files");
    }
    DIR *directory = fdopendir(fd);
    if (directory == NULL) {
        core_oom();
    }
    int status = STATUS_OK;
    for (const struct dirent *entry; status == STATUS_OK && (entry = readdir(directory)) != NULL;) {
        if (!str_eq(entry->d_name, ".") && !str_eq(entry->d_name, "..")) {
            status = visit(import, fd, entry->d_name, err);
        }
    }
    closedir(directory);
    return status;
}

/* ---- state ---- */

static int count_file(struct import *import, int64_t bytes, struct error *err)
{
    if (++import->files > STATE_FILES_MAX || bytes > STATE_BYTES_MAX - import->bytes) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "The machine's firmware variables and TPM state exceed %d files or %d MiB", STATE_FILES_MAX,
                         STATE_BYTES_MAX >> 20);
    }
    import->bytes += bytes;
    return STATUS_OK;
}

static int copy_content(const struct import *import, int from, int to, off_t bytes, struct error *err)
{
    off_t at = 0;
    while (at < bytes && sendfile(to, from, &at, (size_t)(bytes - at)) > 0) {
    }
    const uid_t uid = (uid_t)id_ranges_outside(&import->ids, false, 0);
    const gid_t gid = (gid_t)id_ranges_outside(&import->ids, true, 0);
    if (at < bytes || fchown(to, uid, gid) < 0 || fsync(to) < 0) {
        return error_errno(err, errno, "Failed to copy the machine's state");
    }
    return STATUS_OK;
}

/* Skips anything but a regular file. */
static int copy_file(struct import *import, int directory, const char *name, int target, const char *path,
                     struct error *err)
{
    struct stat st;
    if (fstatat(directory, name, &st, AT_SYMLINK_NOFOLLOW) < 0 || !S_ISREG(st.st_mode)) {
        return STATUS_OK;
    }
    if (count_file(import, st.st_size, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int from = openat(directory, name, OPEN_ANY);
    if (from < 0) {
        return error_errno(err, errno, "Failed to read the machine's state");
    }
    const int to = openat(target, path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    const int status = to >= 0 ? copy_content(import, from, to, st.st_size, err)
                               : error_errno(err, errno, "Failed to copy the machine's state");
    if (to >= 0) {
        close(to);
    }
    close(from);
    return status;
}

static int copy_tpm_file(struct import *import, int directory, const char *name, struct error *err)
{
    return copy_file(import, directory, name, import->tpm, name, err);
}

static int copy_tpm(struct import *import, int directory, const char *name, struct error *err)
{
    if (count_file(import, 0, err) != STATUS_OK ||
        machine_volume__open_directory(import->folder, name, &import->tpm, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = visit_entries(import, directory, name, copy_tpm_file, err);
    if (status == STATUS_OK && fsync(import->tpm) < 0) {
        status = error_errno(err, errno, "Failed to copy the machine's state");
    }
    close(import->tpm);
    return status;
}

/* Incus and later versions of LXD link the variables to a file beside them that is named after the firmware. */
static int copy_state(struct import *import, int directory, const char *name, struct error *err)
{
    char target[NAME_MAX + 1] = "";
    const bool is_link = readlinkat(directory, name, target, NAME_MAX) > 0;
    const char *file = !is_link ? name : strrchr(target, '/') != NULL ? strrchr(target, '/') + 1 : target;
    return copy_file(import, directory, file, AT_FDCWD,
                     arena_printf(&import->arena, "%s/rootfs/%s", import->folder, name), err);
}

/* ---- the volume ---- */

static int move_entry(int directory, const char *name, const char *path, struct error *err)
{
    return renameat(directory, name, AT_FDCWD, path) == 0
               ? STATUS_OK
               : error_errno(err, errno, "Failed to move the machine's %s into place", name);
}

static int adopt_entry(struct import *import, int directory, const char *name, struct error *err)
{
    struct stat st;
    if (str_eq(name, "metadata.yaml") || str_eq(name, "templates")) {
        return move_entry(directory, name, path_of(import, name), err);
    }
    if (str_eq(name, MACHINE_DISK_NAME) && disk__size(import->folder) < 0) {
        const bool is_plain = fstatat(directory, name, &st, AT_SYMLINK_NOFOLLOW) == 0 && S_ISREG(st.st_mode);
        return is_plain ? move_entry(directory, name, path_of(import, VOLUME_DISK), err) : STATUS_OK;
    }
    if (str_prefix(name, TPM_STATE_PREFIX)) {
        return copy_tpm(import, directory, name, err);
    }
    const bool is_state = str_prefix(name, MACHINE_NVRAM_NAME) || str_eq(name, MACHINE_PENDING_TEMPLATES_NAME);
    return is_state ? copy_state(import, directory, name, err) : STATUS_OK;
}

static int remove_state(struct import *import, int directory, const char *name, struct error *err)
{
    return str_eq(name, MACHINE_DISK_NAME)
               ? STATUS_OK
               : dir_remove_all(arena_printf(&import->arena, "%s/rootfs/%s", import->folder, name), err);
}

static int adopt_disk(struct import *import, struct error *err)
{
    const int64_t bytes = disk__size(import->folder);
    if (bytes < 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The machine's disk is missing");
    }
    if (disk__resize(import->folder, bytes, err) != STATUS_OK) { /* checks it, and sets its owner */
        return (int)err->code;
    }
    return chmod(path_of(import, VOLUME_DISK), 0600) == 0 ? STATUS_OK
                                                          : error_errno(err, errno, "Failed to set the disk's mode");
}

static int finish_import(struct host *host, struct import *import, struct error *err)
{
    const char *incoming = path_of(import, MACHINE_INCOMING);
    if (empty_root__create(import->folder, &import->ids, 0755, err) != STATUS_OK ||
        visit_entries(import, AT_FDCWD, path_of(import, "rootfs"), remove_state, err) != STATUS_OK ||
        dir_remove_all(path_of(import, "metadata.yaml"), err) != STATUS_OK ||
        dir_remove_all(path_of(import, "templates"), err) != STATUS_OK ||
        visit_entries(import, AT_FDCWD, incoming, adopt_entry, err) != STATUS_OK ||
        dir_remove_all(incoming, err) != STATUS_OK || adopt_disk(import, err) != STATUS_OK ||
        received_owners__adopt(host, import->folder, &import->ids, err) != STATUS_OK) {
        return (int)err->code;
    }
    return empty_root__create(import->folder, &import->ids, 0755, err); /* writes both directories to disk */
}

int machine_import__finish(struct host *host, const char *folder, struct error *err)
{
    struct import import = {.folder = folder};
    arena_init(&import.arena);
    id_ranges_plain(&import.ids, host->map.uid, host->map.gid, host->map.size);
    const int status = finish_import(host, &import, err);
    id_ranges_free(&import.ids);
    arena_clear(&import.arena);
    return status;
}

int machine_import__begin(const char *folder, struct error *err)
{
    char *incoming = xasprintf("%s/" MACHINE_INCOMING, folder);
    int status = dir_make(incoming, 0700, err);
    free(incoming);
    if (status != STATUS_OK || disk__size(folder) >= 0) {
        return status;
    }
    if (empty_root__create(folder, &(const struct id_ranges){0}, 0755, err) != STATUS_OK) {
        return (int)err->code;
    }
    return disk__resize(folder, machine_volume__round(1), err);
}

int machine_import__check_size(const InstanceSpec *spec, const char *folder, struct error *err)
{
    const int64_t size = machine_volume__round(volumes__root_device_size(spec)), bytes = disk__size(folder);
    if (size > 0 && bytes - MACHINE_DISK_SLACK_BYTES > size) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "The machine's disk has %lld bytes, more than the size of %lld that its root device has here",
                         (long long)bytes, (long long)size);
    }
    return STATUS_OK;
}

int machine_import__check_raw(const char *folder, struct error *err)
{
    uint8_t sector[DISK_SECTOR_BYTES];
    int fd = -1;
    if (machine_volume__open_disk(folder, false, &fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool is_raw = pread(fd, sector, sizeof sector, 0) != sizeof sector || disk_has_boot_signature(sector);
    const struct disk_signature *signature = is_raw ? NULL : disk_signature_find(sector);
    close(fd);
    if (signature == NULL) {
        return STATUS_OK;
    }
    error_set(err, STATUS_INVALID_ARGUMENT, "The machine's disk is not raw, but %s", signature->what);
    return error_hint_shell(err, "give the file to \"covey import\", which converts it");
}
