/* The TPM of a virtual machine. swtpm serves it, and keeps its state in the root volume. */
#include "hardware_parts.h"
#include "state_stream.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

int machine_tpm__describe(struct device_view *view, const struct device *device, struct error *err)
{
    for (size_t i = 0; i < json_array_size(view->parts); i++) {
        if (parts__kind(json_array_get(view->parts, i)) == &machine_tpm_part) {
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "Failed to start device \"%s\": A virtual machine can have only one TPM", device->name);
        }
    }
    const char *state = tpms__state(view, device, err);
    if (state == NULL) {
        return (int)err->code;
    }
    return hardware__add_fixed(
        view, json_pack("{s:s, s:s, s:s}", "device", device->name, "kind", machine_tpm_part.name, "state", state), err);
}

void machine_tpm__plan(const struct part_owner *owner, const json_t *part, struct qemu_plan *plan)
{
    char *socket = hardware__file(owner, part, "sock");
    qemu__add_option(plan, "-chardev", "socket,id=tpm,fd=%d", qemu__add_descriptor(plan, socket, "connect"));
    qemu__add_option(plan, "-tpmdev", "emulator,id=tpm,chardev=tpm");
    qemu__add_option(plan, "-device", "tpm-crb,tpmdev=tpm");
    free(socket);
}

/* Returns the part, which the caller releases, or NULL. */
static json_t *find_tpm(const struct part_owner *machine)
{
    json_t *parts = devices__recorded(machine->host, machine->key, "now"), *found = NULL;
    for (size_t i = 0; i < json_array_size(parts) && found == NULL; i++) {
        found =
            parts__kind(json_array_get(parts, i)) == &machine_tpm_part ? json_incref(json_array_get(parts, i)) : NULL;
    }
    json_decref(parts);
    return found;
}

/* Returns an errno value. */
static int flush_files(DIR *directory)
{
    for (const struct dirent *entry; (entry = readdir(directory)) != NULL;) {
        const int fd = openat(dirfd(directory), entry->d_name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
        const int reason = fd >= 0 && fsync(fd) < 0 ? errno : 0; /* "." and ".." too */
        if (fd >= 0) {
            close(fd);
        }
        if (reason != 0) {
            return reason;
        }
    }
    return 0;
}

int machine_tpm__flush(const struct part_owner *machine, struct error *err)
{
    json_t *part = find_tpm(machine);
    if (part == NULL) {
        return STATUS_OK;
    }
    DIR *directory = opendir(part_text(part, "state"));
    const int reason = directory != NULL ? flush_files(directory) : errno;
    if (directory != NULL) {
        closedir(directory);
    }
    json_decref(part);
    return reason == 0 ? STATUS_OK : error_errno(err, reason, "Failed to flush the state of the TPM");
}

int machine_tpm__refuse_pivot(const struct part_owner *machine, struct error *err)
{
    json_t *part = find_tpm(machine);
    const int status = part == NULL
                           ? STATUS_OK
                           : error_set(err, STATUS_FAILED_PRECONDITION,
                                       "With the TPM \"%s\", a running virtual machine can change its pool only "
                                       "when it also moves to another member",
                                       part_text(part, "device"));
    json_decref(part);
    return status;
}

static int start_tpm(const struct part_owner *owner, const json_t *part, struct error *err)
{
    return hardware__start_server(owner, part, "serve-tpm", err);
}

const struct part_kind machine_tpm_part = {.name = "swtpm",
                                           .by_start = true,
                                           .attach = hardware__refuse_change,
                                           .detach = hardware__refuse_change,
                                           .ended = hardware__stop_server,
                                           .prepare = start_tpm,
                                           .find_fault = hardware__find_server_fault};
