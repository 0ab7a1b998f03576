/* See capture.h. The copies are mirrors, whose failure a guest never sees, and which can be ended at any instant once
 * they are in sync. The supervisor talks to the guest's agent (GUEST_COMMAND_HOLD). */
#include "capture.h"

#include "proto/core/passing.h"
#include "server/agent/qemu/state/mirrors.h"
#include "server/agent/qemu/state/state_stream.h"
#include "server/agent/runtime/unsettled_move.h"
#include "server/agent/system/step.h"
#include "server/helpers/machine/guest_commands.h"
#include "server/model/keys/key_table.h"
#include "server/model/machines/machine_system.h"
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

/* In the run-time directory, because the request for a copy does not describe the machine. */
#define NO_FREEZE_FILE "no-freeze"

enum {
    FOLLOW_MS = 1000,
    HOLD_MS_MAX = 2 * GUEST_GREETING_MS_MAX + GUEST_FREEZE_MS_MAX + 5000, /* one agent may be silent */
    THAW_MS_MAX = 10 * 1000,
};

/* ---- the key and the fault ---- */

/* NULL removes the file. */
static int store_file(const struct host *host, const char *key, const char *name, const char *text, struct error *err)
{
    char *path = runtime_file(host, key, "%s", name);
    int status = STATUS_OK;
    if (text != NULL) {
        status = file_write_passing(path, text, strlen(text), 0600, err);
    } else if (unlink(path) < 0 && errno != ENOENT) {
        status = error_errno(err, errno, "Failed to remove %s", path);
    }
    free(path);
    return status;
}

static bool may_freeze(const struct host *host, const char *key)
{
    char *path = runtime_file(host, key, NO_FREEZE_FILE);
    const bool absent = access(path, F_OK) < 0;
    free(path);
    return absent;
}

/* A freeze of Windows announces a full backup, which breaks the chain of the guest's own backups. */
static bool wants_freeze(const InstanceSpec *spec)
{
    const char *value = config__get(spec, "agent.freeze");
    return str_empty(value) ? !machine_system_is_windows(config__get(spec, "image.os"))
                            : key_bool(&instance_keys, "agent.freeze", value);
}

static int configure(struct host *host, const char *key, const InstanceSpec *spec, struct error *err)
{
    const bool wanted = wants_freeze(spec);
    if (wanted == may_freeze(host, key)) {
        return STATUS_OK;
    }
    if (store_file(host, key, CAPTURE_FAULT_FILE, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return store_file(host, key, NO_FREEZE_FILE, wanted ? NULL : "", err);
}

int machine_capture__begin_run(struct host *host, const char *key, const InstanceSpec *spec, struct error *err)
{
    if (store_file(host, key, CAPTURE_FAULT_FILE, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return configure(host, key, spec, err);
}

/* `fault` is NULL after a success. */
static void report(const struct host *host, const char *key, const struct runtime_hold *hold, const char *fault)
{
    struct error err = ERROR_INIT;
    if (fault != NULL) {
        log_info("machine.freeze", "instance=%s text=\"%s\"", key, fault);
    }
    if (hold->reports && store_file(host, key, CAPTURE_FAULT_FILE, fault, &err) != STATUS_OK) {
        log_warn("machine.freeze", "instance=%s error=\"%s\"", key, err.text);
    }
}

/* ---- the copies ---- */

static int start_copy(struct host *host, const char *key, const char *volume, const char *target, struct error *err)
{
    const struct part_owner machine = {host, key, 0};
    json_t *disks = mirrors__list_disks(&machine), *disk = NULL;
    for (size_t i = json_array_size(disks); i-- > 0;) { /* the root disk precedes the firmware's variables */
        disk = str_eq(part_text(json_array_get(disks, i), "directory"), volume) ? json_array_get(disks, i) : disk;
    }
    int status = STATUS_OK;
    if (disk == NULL) {
        status = error_set(err, STATUS_FAILED_PRECONDITION, "The running machine does not have the volume's disk");
    } else {
        json_object_set_new(disk, "directory", json_string(target));
        status = mirrors__start_full(&machine, disk, err);
    }
    json_decref(disks);
    return status;
}

static int follow_copies(struct host *host, const char *key, struct runtime_copies *copies, struct error *err)
{
    const struct part_owner machine = {host, key, 0};
    struct mirror_progress progress;
    state_stream__wait(&machine, &copies->seen, FOLLOW_MS);
    if (mirrors__look(&machine, &progress, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (progress.count == 0 || progress.ended > 0) {
        return error_set(err, STATUS_ABORTED, "The copy of a disk has ended early");
    }
    copies->in_sync = progress.in_sync == progress.count;
    copies->bytes = progress.copied_bytes;
    return STATUS_OK;
}

static int finish_copies(struct host *host, const char *key, struct error *err)
{
    return mirrors__finish(&(struct part_owner){host, key, 0}, false, err);
}

static int remove_copies(struct host *host, const char *key, struct error *err)
{
    struct error why = ERROR_INIT;
    if (mirrors__remove(&(struct part_owner){host, key, 0}, &why) == STATUS_OK || why.cause == CAUSE_NOBODY_THERE) {
        return STATUS_OK;
    }
    *err = why;
    return (int)err->code;
}

/* ---- the freeze ---- */

/* During a live move, the guest could arrive frozen at a supervisor without the lease. */
static int request_hold(struct host *host, const char *key, bool freezes, struct runtime_hold *hold, struct error *err)
{
    int ends[2];
    json_t *answer = NULL;
    if (unsettled_move__admit(host, key, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0, ends) < 0) {
        return error_errno(err, errno, "Failed to create a socket");
    }
    hold->lease = ends[0];
    int status = qemu__call(host, key, json_pack("{s:s, s:b}", "command", GUEST_COMMAND_HOLD, "freeze", freezes),
                            ends[1], HOLD_MS_MAX, &answer, err);
    close(ends[1]);
    hold->frozen = hardware__flag(answer, "frozen");
    if (status == STATUS_OK && !hold->frozen) {
        status = error_set(err, STATUS_FAILED_PRECONDITION, "%s", part_text(answer, "reason"));
    }
    json_decref(answer);
    return status;
}

static void hold_guest(struct host *host, const char *key, struct runtime_hold *hold)
{
    struct error why = ERROR_INIT;
    const bool freezes = hold->freezes && may_freeze(host, key);
    hold->lease = -1;
    if (request_hold(host, key, freezes, hold, &why) != STATUS_OK && freezes) {
        report(host, key, hold, why.text);
    }
}

static bool is_frozen(const struct runtime_hold *hold)
{
    return hold->frozen && !control_wait_readable(hold->lease, 0);
}

static void release_guest(struct host *host, const char *key, struct runtime_hold *hold)
{
    if (hold->lease < 0) {
        return;
    }
    bool lasted = is_frozen(hold);
    /* After this wait, the supervisor keeps trying. It closes the lease after a thaw, and first sends a byte if the
     * guest has then reported that it had thawed earlier. */
    if (send(hold->lease, "", 1, MSG_NOSIGNAL) == 1 && lasted &&
        control_wait_readable(hold->lease, (int64_t)THAW_MS_MAX * host_patience)) {
        char byte = 0;
        lasted = recv(hold->lease, &byte, 1, MSG_DONTWAIT) != 1;
    }
    close(hold->lease);
    hold->lease = -1;
    if (hold->frozen) {
        report(host, key, hold, lasted ? NULL : "The guest was thawed before the copy was complete");
    }
    hold->frozen = lasted;
}

const struct runtime_capture machine_capture = {.configure = configure,
                                                .start_copy = start_copy,
                                                .follow_copies = follow_copies,
                                                .finish_copies = finish_copies,
                                                .remove_copies = remove_copies,
                                                .hold = hold_guest,
                                                .is_frozen = is_frozen,
                                                .release = release_guest};
