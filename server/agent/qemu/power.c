/* Stops, pauses and finds machines. A machine exists as long as its supervisor, which holds the lock CONTROL_LOCK. */
#include "machine.h"
#include "server/agent/devices/device_process.h"
#include "server/agent/qemu/state/state_file.h"
#include "server/agent/runtime/unsettled_move.h"
#include "server/agent/system/limits.h"
#include "server/agent/system/step.h"
#include "server/model/machines/machine_time.h"
#include <signal.h>
#include <stdlib.h>
#include <sys/pidfd.h>
#include <unistd.h>

enum {
    STATUS_MS_MAX = 5 * 1000,
    SUPERVISOR_EXIT_MS_MAX = 5 * 1000, /* after that, the supervisor is killed too */
    PID_BYTES_MAX = 32,
};

int machine__status(const struct host *host, const char *key, json_t **out, struct error *err)
{
    return qemu__call(host, key, json_pack("{s:s}", "command", "status"), -1, STATUS_MS_MAX, out, err);
}

/* Returns a pidfd, or -1 if the machine has stopped. */
static int open_supervisor(const struct host *host, const char *key)
{
    char *lock = runtime_file(host, key, CONTROL_LOCK);
    const int supervisor = device_process_find(lock);
    free(lock);
    return supervisor;
}

/* Returns a pidfd, or -1. It is only used to wait, so a PID that was reused does no harm. */
static int open_qemu(const struct host *host, const char *key)
{
    char *lock = runtime_file(host, key, CONTROL_LOCK);
    struct buf text = {0};
    int64_t pid = 0;
    const bool known = file_read(lock, PID_BYTES_MAX, &text, ERROR_IGNORED) == STATUS_OK && text.data != NULL &&
                       parse_i64(text.data, 1, INT32_MAX, &pid) == 0;
    buf_free(&text);
    free(lock);
    return known ? pidfd_open((pid_t)pid, 0) : -1;
}

static bool exits_within(int pidfd, int64_t ms)
{
    return pidfd < 0 || control_wait_readable(pidfd, ms * host_patience);
}

/* A guest that is still booting misses the power button, so the caller is always asked to repeat the request. */
int machine__shutdown(struct host *host, const char *key, int64_t pid, struct runtime_shutdown *out, struct error *err)
{
    struct error why = ERROR_INIT;
    json_t *answer = NULL;
    int status = machine__status(host, key, &answer, &why);
    const int64_t running = json_integer_value(json_object_get(answer, "pid"));
    json_decref(answer);
    *out = (struct runtime_shutdown){0};
    if (status == STATUS_OK && (pid == 0 || pid == running)) {
        *out = (struct runtime_shutdown){.pid = running, .ignored = true};
        status = qemu__qmp(host, key, "system_powerdown", NULL, -1, NULL, &why);
    }
    if (status == STATUS_OK || why.cause == CAUSE_NOBODY_THERE || status == STATUS_UNAVAILABLE) {
        return STATUS_OK;
    }
    *err = why;
    return status;
}

int machine__kill(struct host *host, const char *key, struct error *err)
{
    const int supervisor = open_supervisor(host, key);
    bool stopped = true;
    if (supervisor >= 0) {
        const int qemu = open_qemu(host, key);
        const int64_t memory_ms = machine_memory_ms(machine__estimate_memory(host, key));
        pidfd_send_signal(supervisor, SIGTERM, NULL, 0);
        pidfd_send_signal(supervisor, SIGCONT, NULL, 0);
        /* A large machine needs time to free its memory, and the supervisor waits for that. */
        if (!exits_within(supervisor, SUPERVISOR_EXIT_MS_MAX)) {
            pidfd_send_signal(supervisor, SIGKILL, NULL, 0);
            stopped =
                exits_within(qemu, HELPER_STOP_MS_MAX + memory_ms) && exits_within(supervisor, SUPERVISOR_EXIT_MS_MAX);
        }
        if (qemu >= 0) {
            close(qemu);
        }
        close(supervisor);
    }
    if (!stopped) {
        return error_set(err, STATUS_DEADLINE_EXCEEDED, "QEMU was killed but has not exited: its storage may hang");
    }
    return STATUS_OK;
}

int machine__freeze(struct host *host, const char *key, struct error *err)
{
    if (unsettled_move__admit(host, key, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return qemu__qmp(host, key, "stop", NULL, -1, NULL, err);
}

int machine__thaw(struct host *host, const char *key, struct error *err)
{
    struct error why = ERROR_INIT;
    if (unsettled_move__admit(host, key, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (qemu__qmp(host, key, "cont", NULL, -1, NULL, &why) == STATUS_OK || why.cause == CAUSE_NOBODY_THERE) {
        return STATUS_OK;
    }
    *err = why;
    return (int)err->code;
}

/* No start is under way when this is called. A machine that has never run was therefore left by a daemon that died,
 * with only some of its devices, and is killed. */
static int find_status(struct host *host, const char *key, struct runtime_status *out, struct error *err)
{
    *out = (struct runtime_status){RUNTIME_STOPPED, 0};
    const int supervisor = open_supervisor(host, key);
    if (supervisor < 0) {
        return STATUS_OK;
    }
    json_t *answer = NULL;
    int status = machine__status(host, key, &answer, err);
    const char *state = json_string_value(json_object_get(answer, "state"));
    if (status != STATUS_OK) {
        if (status != STATUS_DEADLINE_EXCEEDED && exits_within(supervisor, STATUS_MS_MAX)) {
            status = STATUS_OK; /* it was about to exit */
        }
    } else if (str_eq(state, "starting") || state_file__is_loading(host, key)) {
        status = machine__kill(host, key, err);
    } else {
        *out = (struct runtime_status){str_eq(state, "paused") ? RUNTIME_FROZEN : RUNTIME_RUNNING,
                                       json_integer_value(json_object_get(answer, "pid"))};
    }
    json_decref(answer);
    close(supervisor);
    return status;
}

/* Supervisors that hang delay the daemon's start only once; the watcher probes the remaining ones separately. */
int machine__list(struct host *host, json_t *keys, struct runtime_status *out, struct error *err)
{
    bool hangs = false;
    for (size_t i = 0; i < json_array_size(keys); i++) {
        const char *key = json_string_value(json_array_get(keys, i));
        if (hangs || find_status(host, key, &out[i], ERROR_IGNORED) != STATUS_OK) {
            hangs = true;
            out[i] = (struct runtime_status){RUNTIME_CHANGING, 0};
        }
    }
    return STATUS_OK;
}

int machine__probe(struct host *host, const char *key, int64_t pid, struct runtime_status *out, struct error *err)
{
    const int supervisor = open_supervisor(host, key);
    json_t *answer = NULL;
    int status = STATUS_OK;
    *out = (struct runtime_status){RUNTIME_STOPPED, 0};
    if (supervisor < 0) {
        return STATUS_OK;
    }
    if (pid <= 0) {
        status = find_status(host, key, out, err);
    } else if (machine__status(host, key, &answer, ERROR_IGNORED) == STATUS_OK &&
               json_integer_value(json_object_get(answer, "pid")) != pid) {
        /* A later start has begun, and will record its own status. */
        *out = (struct runtime_status){RUNTIME_CHANGING, 0};
    } else if (!exits_within(supervisor, STATUS_MS_MAX)) {
        status = error_set(err, STATUS_DEADLINE_EXCEEDED, "QEMU has exited, but its supervisor has not");
    }
    json_decref(answer);
    close(supervisor);
    return status;
}
