/* See host_disks.h. */
#include "host_disks.h"

#include "server/agent/qemu/hardware/drives.h"
#include "server/agent/qemu/machine.h"
#include <dirent.h>
#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

json_t *host_disks__list(const struct part_owner *machine)
{
    json_t *parts = devices__recorded(machine->host, machine->key, "now"), *disks = json_array();
    for (size_t i = 0; i < json_array_size(parts); i++) {
        json_t *part = json_array_get(parts, i);
        if (parts__kind(part) == &drive_part && hardware__flag(part, "of_host")) {
            json_array_append(disks, part);
        }
    }
    json_decref(parts);
    return disks;
}

static bool is_open_in(int64_t pid, int fd)
{
    struct stat ours, theirs;
    char *path = xasprintf("/proc/%lld/fd", (long long)pid);
    DIR *list = fstat(fd, &ours) == 0 ? opendir(path) : NULL;
    bool found = false;
    for (const struct dirent *entry; list != NULL && !found && (entry = readdir(list)) != NULL;) {
        found = fstatat(dirfd(list), entry->d_name, &theirs, 0) == 0 && theirs.st_dev == ours.st_dev &&
                theirs.st_ino == ours.st_ino;
    }
    if (list != NULL) {
        closedir(list);
    }
    free(path);
    return found;
}

static int check_in_use(const struct part_owner *machine, const json_t *part, int fd, struct error *err)
{
    json_t *status = NULL;
    if (machine__status(machine->host, machine->key, &status, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool used = is_open_in(hardware__number(status, "pid"), fd);
    json_decref(status);
    return used ? STATUS_OK
                : error_set(err, STATUS_FAILED_PRECONDITION,
                            "Device \"%s\" cannot move live: %s was replaced after the machine had opened it",
                            part_text(part, "device"), part_text(part, "source"));
}

static int read_piece(const json_t *part, int fd, int64_t offset, struct host_disk_piece *out, struct error *err)
{
    char *data = xmalloc(HOST_DISK_PIECE_BYTES);
    size_t length = 0;
    out->disk_size = lseek(fd, 0, SEEK_END);
    ssize_t count = out->disk_size < 0 ? -1 : 1;
    while (count > 0 && length < HOST_DISK_PIECE_BYTES) {
        count = pread(fd, data + length, HOST_DISK_PIECE_BYTES - length, offset + (int64_t)length);
        length += count > 0 ? (size_t)count : 0;
    }
    const int status = count < 0 ? error_errno(err, errno, "Failed to read %s", part_text(part, "source")) : STATUS_OK;
    sha256_hex(data, length, out->sha256);
    free(data);
    return status;
}

static int digest_part(const struct part_owner *machine, const json_t *part, int64_t offset,
                       struct host_disk_piece *out, struct error *err)
{
    int fd = -1;
    if (!hardware__flag(part, "readonly")) { /* the machine has not followed its configuration yet */
        return error_set(err, STATUS_FAILED_PRECONDITION, "Device \"%s\" cannot move live: it is still writable",
                         part_text(part, "device"));
    }
    if (drives__open(part, false, &fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = check_in_use(machine, part, fd, err);
    if (status == STATUS_OK) {
        status = read_piece(part, fd, offset, out, err);
    }
    close(fd);
    return status;
}

int host_disks__digest(const struct part_owner *machine, const char *device, int64_t offset,
                       struct host_disk_piece *out, struct error *err)
{
    json_t *disks = host_disks__list(machine);
    size_t i = 0;
    while (i < json_array_size(disks) && !str_eq(part_text(json_array_get(disks, i), "device"), device)) {
        i++;
    }
    const int status = i < json_array_size(disks) ? digest_part(machine, json_array_get(disks, i), offset, out, err)
                                                  : error_set(err, STATUS_FAILED_PRECONDITION,
                                                              "Device \"%s\" is not a disk of the host", device);
    json_decref(disks);
    return status;
}
