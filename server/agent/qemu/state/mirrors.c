/* See mirrors.h. */
#include "mirrors.h"

#include "server/agent/qemu/hardware/drive_rbd.h"
#include "server/agent/qemu/hardware/drives.h"
#include "server/agent/qemu/machine.h"
#include "server/agent/storage/machine_volume.h"
#include "server/agent/system/step.h"
#include "state_stream.h"
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define COPY_PREFIX "copy-"

enum { LOOK_MS = 100, END_MS_MAX = 30 * 1000 };

static int query(const struct part_owner *machine, const char *command, json_t *arguments, json_t **result,
                 struct error *err)
{
    return qemu__qmp(machine->host, machine->key, command, arguments, -1, result, err);
}

/* ---- the disks ---- */

static bool is_variables(const json_t *disk)
{
    return str_eq(part_text(disk, "name"), DRIVES_VARIABLES);
}

/* Returns the number of the set of descriptors with which QEMU was started, or 0 with BIOS. */
static int64_t find_variables(const struct part_owner *machine)
{
    json_t *status = NULL;
    machine__status(machine->host, machine->key, &status, ERROR_IGNORED); /* the caller's next request reports it */
    const int64_t set = hardware__number(json_object_get(status, "machine"), "variables_set");
    json_decref(status);
    return set;
}

void mirrors__close_first_variables(const struct part_owner *machine)
{
    const int64_t set = find_variables(machine);
    if (set > 0) {
        hardware__drop_file(machine, set);
    }
}

json_t *mirrors__list_disks(const struct part_owner *machine)
{
    json_t *parts = devices__recorded(machine->host, machine->key, "now"), *disks = json_array();
    for (size_t i = 0; i < json_array_size(parts); i++) {
        const json_t *part = json_array_get(parts, i);
        char id[HARDWARE_ID_BYTES];
        if (parts__kind(part) != &drive_part || json_object_get(part, "directory") == NULL ||
            (hardware__flag(part, "readonly") && !hardware__flag(part, "root"))) {
            continue;
        }
        json_t *disk = json_copy((json_t *)part);
        hardware__id(part, id);
        json_object_set_new(disk, "name", json_string(id));
        json_array_append_new(disks, disk);
        if (hardware__flag(part, "root") && find_variables(machine) > 0) {
            json_array_append_new(disks, json_pack("{s:s, s:s, s:b}", "name", DRIVES_VARIABLES, "directory",
                                                   part_text(part, "directory"), "root", true));
        }
    }
    json_decref(parts);
    return disks;
}

int mirrors__open_disk(const json_t *disk, bool writable, int *fd, struct error *err)
{
    const char *volume = part_text(disk, "directory");
    return is_variables(disk) ? machine_volume__open_file(volume, MACHINE_NVRAM_NAME, fd, err)
                              : machine_volume__open_disk(volume, writable, fd, err);
}

int mirrors__measure_disk(const struct part_owner *machine, const json_t *disk, int64_t *size, struct error *err)
{
    struct drive_node node;
    const int status = drives__find_node(machine, part_text(disk, "name"), &node, err);
    *size = node.size;
    return status;
}

int mirrors__flush(const json_t *disks, struct error *err)
{
    for (size_t i = 0; i < json_array_size(disks); i++) {
        int fd = -1;
        if (mirrors__open_disk(json_array_get(disks, i), false, &fd, err) != STATUS_OK) {
            return (int)err->code;
        }
        const int reason = fdatasync(fd) < 0 ? errno : 0;
        close(fd);
        if (reason != 0) {
            return error_errno(err, reason, "Failed to flush the copy of a disk");
        }
    }
    return STATUS_OK;
}

/* ---- the jobs ---- */

/* A copy keeps its name when the machine pivots to it, so each needs a new one. */
static void name_copy(char out[DRIVES_NODE_BYTES])
{
    enum { RANDOM_BYTES = 8 };
    char hex[2 * RANDOM_BYTES + 1];
    random_hex(hex, RANDOM_BYTES);
    snprintf(out, DRIVES_NODE_BYTES, COPY_PREFIX "%s", hex);
}

enum extent { FURTHER_WRITES, WHOLE_DISK };

static int start_job(const struct part_owner *machine, const json_t *disk, const char *copy, enum extent extent,
                     struct error *err)
{
    enum { BUFFER_BYTES = 128 << 20, GRANULE_BYTES = 1 << 20 };
    struct drive_node node;
    if (drives__find_node(machine, part_text(disk, "name"), &node, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *arguments =
        json_pack("{s:s, s:s, s:s, s:s, s:s, s:b}", "job-id", copy, "device", node.name, "target", copy, "sync",
                  extent == WHOLE_DISK ? "full" : "none", "copy-mode", "write-blocking", "auto-dismiss", false);
    if (extent == WHOLE_DISK) {
        json_object_set_new(arguments, "buf-size", json_integer(BUFFER_BYTES));
        json_object_set_new(arguments, "granularity", json_integer(GRANULE_BYTES));
    }
    return hardware__run(machine, "blockdev-mirror", arguments, err);
}

int mirrors__start_remote(const struct part_owner *machine, const json_t *disk, int socket, struct error *err)
{
    char copy[DRIVES_NODE_BYTES];
    name_copy(copy);
    if (qemu__qmp(machine->host, machine->key, "getfd", json_pack("{s:s}", "fdname", "copy"), socket, NULL, err) !=
            STATUS_OK ||
        hardware__run(machine, "blockdev-add",
                      json_pack("{s:s, s:s, s:s, s:{s:s, s:s}}", "driver", "nbd", "node-name", copy, "discard", "unmap",
                                "server", "type", "fd", "str", "copy"),
                      err) != STATUS_OK) {
        return (int)err->code;
    }
    return start_job(machine, disk, copy, FURTHER_WRITES, err);
}

static int add_variables(const struct part_owner *machine, const json_t *disk, const char *node, struct error *err)
{
    int64_t set = 0;
    int fd = -1;
    if (mirrors__open_disk(disk, true, &fd, err) != STATUS_OK ||
        hardware__pass_file(machine, fd, &set, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = hardware__run(machine, "blockdev-add",
                                     json_pack("{s:s, s:s, s:o}", "driver", "file", "node-name", node, "filename",
                                               json_sprintf("/dev/fdset/%lld", (long long)set)),
                                     err);
    hardware__drop_file(machine, set);
    return status;
}

/* The mirror must write to it. A read-only device stays so, because QEMU has given it no permission to write. */
static int add_drive(const struct part_owner *machine, const json_t *disk, const char *node, struct error *err)
{
    int64_t size = 0;
    if (mirrors__measure_disk(machine, disk, &size, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *writable = json_copy((json_t *)disk);
    json_object_del(writable, "readonly");
    const int status = drives__add_back_end(machine, writable, node, size, err);
    json_decref(writable);
    return status;
}

static int await_sync(const struct part_owner *machine, size_t count, struct error *err)
{
    const int64_t until = time_mono_ms() + (int64_t)END_MS_MAX * host_patience;
    for (int64_t seen = 0; time_mono_ms() < until; state_stream__wait(machine, &seen, LOOK_MS)) {
        struct mirror_progress progress;
        if (mirrors__look(machine, &progress, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (progress.count != count || progress.ended > 0) {
            return error_set(err, STATUS_ABORTED, "The copy of a disk has ended early");
        }
        if (progress.in_sync == count) {
            return STATUS_OK;
        }
    }
    return error_set(err, STATUS_DEADLINE_EXCEEDED, "QEMU did not accept the copy of a disk within %d s",
                     END_MS_MAX / 1000);
}

int mirrors__start_local(const struct part_owner *machine, const json_t *disks, struct error *err)
{
    for (size_t i = 0; i < json_array_size(disks); i++) {
        const json_t *disk = json_array_get(disks, i);
        char copy[DRIVES_NODE_BYTES];
        name_copy(copy);
        if ((is_variables(disk) ? add_variables : add_drive)(machine, disk, copy, err) != STATUS_OK ||
            start_job(machine, disk, copy, FURTHER_WRITES, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return await_sync(machine, json_array_size(disks), err);
}

int mirrors__start_full(const struct part_owner *machine, const json_t *disk, struct error *err)
{
    char copy[DRIVES_NODE_BYTES];
    name_copy(copy);
    if (add_drive(machine, disk, copy, err) != STATUS_OK) {
        return (int)err->code;
    }
    return start_job(machine, disk, copy, WHOLE_DISK, err);
}

static bool has_ended(const json_t *job)
{
    return str_eq(part_text(job, "status"), "concluded");
}

static int sum_jobs(const json_t *jobs, struct mirror_progress *out, struct error *err)
{
    *out = (struct mirror_progress){.count = json_array_size(jobs)};
    for (size_t i = 0; i < json_array_size(jobs); i++) {
        const json_t *job = json_array_get(jobs, i);
        if (json_object_get(job, "error") != NULL) {
            return error_set(err, STATUS_ABORTED, "Failed to copy a disk: %s", part_text(job, "error"));
        }
        out->in_sync += hardware__flag(job, "ready");
        out->ended += has_ended(job);
        out->copied_bytes += hardware__number(job, "offset");
    }
    return STATUS_OK;
}

int mirrors__look(const struct part_owner *machine, struct mirror_progress *out, struct error *err)
{
    json_t *jobs = NULL;
    *out = (struct mirror_progress){0};
    if (query(machine, "query-block-jobs", NULL, &jobs, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = sum_jobs(jobs, out, err);
    json_decref(jobs);
    return status;
}

enum ending { END_IN_SYNC, END_WITH_PIVOT, END_AT_ONCE };

/* A job may refuse because it has just ended, or is about to. Its result then shows how. */
static void request_end(const struct part_owner *machine, const json_t *job, enum ending ending)
{
    json_t *arguments = json_pack("{s:s}", "device", part_text(job, "device"));
    if (ending == END_AT_ONCE) {
        json_object_set_new(arguments, "force", json_true());
    }
    hardware__run(machine, ending == END_WITH_PIVOT ? "block-job-complete" : "block-job-cancel", arguments,
                  ERROR_IGNORED);
}

/* Returns the jobs once all have ended. */
static int end_jobs(const struct part_owner *machine, enum ending ending, json_t **out, struct error *err)
{
    const int64_t until = time_mono_ms() + (int64_t)END_MS_MAX * host_patience;
    for (int64_t seen = 0; time_mono_ms() < until; state_stream__wait(machine, &seen, LOOK_MS)) {
        json_t *jobs = NULL;
        bool running = false;
        if (query(machine, "query-block-jobs", NULL, &jobs, err) != STATUS_OK) {
            return (int)err->code;
        }
        for (size_t i = 0; i < json_array_size(jobs); i++) {
            if (!has_ended(json_array_get(jobs, i))) {
                request_end(machine, json_array_get(jobs, i), ending);
                running = true;
            }
        }
        if (!running) {
            *out = jobs;
            return STATUS_OK;
        }
        json_decref(jobs);
    }
    return error_set(err, STATUS_DEADLINE_EXCEEDED, "The copy of a disk did not end within %d s", END_MS_MAX / 1000);
}

/* A job that is cancelled before it is in sync ends with an error. */
int mirrors__finish(const struct part_owner *machine, bool pivot, struct error *err)
{
    struct mirror_progress unused;
    json_t *jobs = NULL;
    if (end_jobs(machine, pivot ? END_WITH_PIVOT : END_IN_SYNC, &jobs, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = sum_jobs(jobs, &unused, err);
    json_decref(jobs);
    return status;
}

/* QEMU refuses to delete a node that is in use. */
static int close_unused(const struct part_owner *machine, struct error *err)
{
    json_t *nodes = NULL;
    if (query(machine, "query-named-block-nodes", json_pack("{s:b}", "flat", true), &nodes, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        const char *name = part_text(json_array_get(nodes, i), "node-name");
        if ((str_prefix(name, COPY_PREFIX) || str_prefix(name, drive_part.name)) &&
            hardware__run(machine, "blockdev-del", json_pack("{s:s}", "node-name", name), ERROR_IGNORED) == STATUS_OK) {
            drive_rbd__release(machine, name);
        }
    }
    json_decref(nodes);
    return STATUS_OK;
}

int mirrors__remove(const struct part_owner *machine, struct error *err)
{
    json_t *jobs = NULL;
    int status = end_jobs(machine, END_AT_ONCE, &jobs, err);
    for (size_t i = 0; i < json_array_size(jobs) && status == STATUS_OK; i++) {
        status = hardware__run(machine, "job-dismiss",
                               json_pack("{s:s}", "id", part_text(json_array_get(jobs, i), "device")), err);
    }
    json_decref(jobs);
    if (status != STATUS_OK) {
        return status;
    }
    return close_unused(machine, err);
}
