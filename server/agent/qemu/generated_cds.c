/* See generated_cds.h. */
#include "generated_cds.h"

#include "iso.h"
#include "ovf_cd.h"
#include "proto/core/passing.h"
#include "server/agent/storage/machine_volume.h"
#include "server/model/machines/machine_state_keys.h"
#include "server/model/machines/ovf_environment.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define COPY_PREFIX MACHINE_STATE_NAME ".cd."

enum { CD_BYTES_MAX = 128 << 20, DIGEST_BYTES = 65, PATH_BYTES = 64 };

/* ---- writing ---- */

static int write_cd(const struct device_view *view, const char *source, const char *path, struct error *err)
{
    if (str_eq(source, DEVICE_OVF)) {
        return ovf_cd__write(view, path, err);
    }
    if (str_eq(source, DEVICE_CLOUD_INIT)) {
        return cloud_init_disk__write(view, path, err);
    }
    char *share = runtime_file(view->host, view->key, QEMU_CONFIG_SHARE);
    const int status = iso__write(view->host, share, "incus-agent", path, err);
    free(share);
    return status;
}

int generated_cds__describe(const struct device_view *view, const char *source, json_t *part, struct error *err)
{
    const struct part_owner owner = {view->host, view->key, 0};
    const bool is_agent = str_eq(source, DEVICE_AGENT);
    char *path = hardware__file(&owner, part, is_agent ? "agent.iso" : "iso");
    const json_t *now = devices__now(view, part_text(part, "device"), drive_part.name);
    json_object_set_new(part, "source", json_string(path));
    json_object_set_new(part, "cdrom", json_true());
    if (is_agent) { /* the loader of Incus's images looks for this */
        json_object_set_new(part, "serial", json_string("incus_agent"));
    }
    const int status =
        view->dry_run || str_eq(part_text(now, "source"), path) ? STATUS_OK : write_cd(view, source, path, err);
    free(path);
    return status == STATUS_OK ? STATUS_OK
                               : error_prefix(err, "Failed to start device \"%s\"", part_text(part, "device"));
}

/* ---- the copies ---- */

static bool is_generated(const json_t *part)
{
    return parts__kind(part) == &drive_part && json_object_get(part, "directory") == NULL &&
           !hardware__flag(part, "of_host");
}

static int open_copy(const char *volume, const json_t *part, int *fd, struct error *err)
{
    char id[HARDWARE_ID_BYTES], name[sizeof COPY_PREFIX + HARDWARE_ID_BYTES];
    hardware__id(part, id);
    snprintf(name, sizeof name, COPY_PREFIX "%s", id);
    return machine_volume__open_file(volume, name, fd, err);
}

static int write_copy(const char *volume, const json_t *part, const struct buf *cd, struct error *err)
{
    int fd = -1;
    if (open_copy(volume, part, &fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    errno = ENOSPC; /* a short write sets none */
    const int status = ftruncate(fd, 0) == 0 && write(fd, cd->data, cd->len) == (ssize_t)cd->len && fsync(fd) == 0
                           ? STATUS_OK
                           : error_errno(err, errno, "Failed to write to the root volume");
    close(fd);
    return status;
}

static int store_cd(const char *volume, const json_t *part, json_t *digests, struct error *err)
{
    struct buf cd = {0};
    char digest[DIGEST_BYTES];
    const bool stored = file_read(part_text(part, "source"), CD_BYTES_MAX, &cd, err) == STATUS_OK &&
                        write_copy(volume, part, &cd, err) == STATUS_OK;
    sha256_hex(cd.data, cd.len, digest);
    buf_free(&cd);
    json_object_set_new(digests, part_text(part, "device"), json_string(digest));
    return stored ? STATUS_OK : error_prefix(err, "Failed to keep the CD of device \"%s\"", part_text(part, "device"));
}

int generated_cds__store(const struct part_owner *machine, json_t *layout, struct error *err)
{
    json_t *parts = devices__recorded(machine->host, machine->key, "now"), *digests = json_object();
    const char *volume = part_text(hardware__find_root(parts), "directory");
    int status = STATUS_OK;
    for (size_t i = 0; i < json_array_size(parts) && status == STATUS_OK; i++) {
        if (is_generated(json_array_get(parts, i))) {
            status = store_cd(volume, json_array_get(parts, i), digests, err);
        }
    }
    json_object_set_new(layout, "cds", digests);
    json_decref(parts);
    return status;
}

static int read_copy(const char *volume, const json_t *part, struct buf *out, struct error *err)
{
    char path[PATH_BYTES];
    int fd = -1;
    if (open_copy(volume, part, &fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    snprintf(path, sizeof path, "/proc/self/fd/%d", fd);
    const int status = file_read(path, CD_BYTES_MAX, out, err);
    close(fd);
    return status;
}

/* A state that version 0.2 saved has no copies. Its machine gets the new CD. */
static int restore_cd(const struct runtime_start *start, const json_t *part, struct error *err)
{
    const json_t *layout = start->arrival->layout;
    struct buf cd = {0};
    char digest[DIGEST_BYTES];
    int status = read_copy(start->volume, part, &cd, err);
    sha256_hex(cd.data, cd.len, digest);
    if (status == STATUS_OK && str_eq(digest, part_text(json_object_get(layout, "cds"), part_text(part, "device")))) {
        status = file_write_passing(part_text(part, "source"), cd.data, cd.len, 0600, err);
    } else if (status == STATUS_OK && json_object_get(layout, "cds") != NULL) {
        status = error_set(err, STATUS_FAILED_PRECONDITION,
                           "The virtual machine cannot continue without the CD that device \"%s\" had",
                           part_text(part, "device"));
    }
    buf_free(&cd);
    return status;
}

int generated_cds__restore(const struct runtime_start *start, struct error *err)
{
    if (start->arrival == NULL) {
        return STATUS_OK;
    }
    const json_t *parts = start->view->parts;
    for (size_t i = 0; i < json_array_size(parts); i++) {
        if (is_generated(json_array_get(parts, i)) && restore_cd(start, json_array_get(parts, i), err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (start->arrival->move != NULL) { /* saved state needs them until it is loaded */
        generated_cds__discard(start->volume);
    }
    return STATUS_OK;
}

/* A copy that remains only takes space until the next attempt. */
void generated_cds__discard(const char *volume)
{
    char *path = xasprintf("%s/rootfs", volume);
    const int fd = open(path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    DIR *list = fd >= 0 ? fdopendir(fd) : NULL;
    for (const struct dirent *entry; list != NULL && (entry = readdir(list)) != NULL;) {
        if (str_prefix(entry->d_name, COPY_PREFIX)) {
            unlinkat(fd, entry->d_name, 0);
        }
    }
    if (list != NULL) {
        closedir(list);
    } else if (fd >= 0) {
        close(fd);
    }
    free(path);
}
