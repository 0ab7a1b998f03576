/* See quiesce.h. Markers in the run-time directory record that an instance was paused, and that its disks are being
 * copied, so that the next daemon undoes what is left of that if this one dies. */
#include "quiesce.h"

#include "owners.h"
#include "proto/core/passing.h"
#include "proto/rpc/rpc.h"
#include "root_jobs.h"
#include "server/agent/registry/registry.h"
#include "server/agent/runtime/abilities.h"
#include "server/agent/runtime/unsettled_move.h"
#include "server/agent/system/step.h"
#include "server/helpers/common/markers.h"
#include "server/model/backups/consistency.h"
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define COPY_MARKER "copying"

enum { STALL_MS_MAX = 120 * 1000 }; /* of the copies, without any progress */

static char *mark_path(const struct host *host, const char *key)
{
    return runtime_file(host, key, QUIESCE_MARKER);
}

/* Tells this daemon's markers from those of the next one. The caller frees the result. */
static char *mark_owner(void)
{
    return xasprintf("%d", (int)getpid());
}

static int write_mark(const char *mark, struct error *err)
{
    AUTO(free_memory) char *owner = mark_owner();
    return file_write_passing(mark, owner, strlen(owner), 0600, err);
}

/* Logs a failure, and keeps the marker in that case. */
static bool thaw_instance(struct host *host, const char *key, const char *mark)
{
    struct error err = ERROR_INIT;
    int status = instances__runtime(host, key)->thaw(host, key, &err);
    if (status == STATUS_OK && unlink(mark) < 0 && errno != ENOENT) {
        status = error_errno(&err, errno, "Failed to remove %s", mark);
    }
    if (status != STATUS_OK) {
        log_error("instance.thaw", "instance=%s text=\"%s\"", key, err.text);
    }
    return status == STATUS_OK;
}

/* A failure to thaw must not keep the instance from being killed. The marker must not outlive the paused run. */
static void undo_pause(struct host *host, const struct instance *one)
{
    AUTO(free_memory) char *mark = mark_path(host, one->key);
    if (access(mark, F_OK) == 0 &&
        (instances__look(host, one, NULL) == INSTANCE_STOPPED || !thaw_instance(host, one->key, mark))) {
        unlink(mark);
    }
}

int quiesce__begin_in(struct host_job *job, const InstanceSpec *spec, struct quiesce *out, struct error *err)
{
    struct host *host = job->host;
    if (owners__finish(job, spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    *out = (struct quiesce){.host = host, .job = job, .one = job->instance, .consistency = ""};
    const int now = instances__look(host, out->one, NULL);
    if (instances__alive(now) && out->one->runtime->capture != NULL) {
        out->consistency = CONSISTENCY_CRASH;
        out->capture = now != INSTANCE_FROZEN ? out->one->runtime->capture : NULL;
    }
    return STATUS_OK;
}

int quiesce__begin(struct host *host, struct host_job_request request, struct quiesce *out, struct error *err)
{
    AUTO(host_job_end) struct host_job *job = NULL;
    *out = (struct quiesce){.host = host, .consistency = ""};
    if (root_job_begin(host, request, &job, err) != STATUS_OK ||
        quiesce__begin_in(job, request.spec, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    out->owns_job = true;
    job = NULL;
    return STATUS_OK;
}

/* ---- the copies of a machine's disks ---- */

/* The marker stays after a failure. A live move has mirrors of its own, and removes all at its end. */
static int remove_copies(struct host *host, const char *key, struct error *err)
{
    const struct runtime_capture *capture = instances__runtime(host, key)->capture;
    char *marker = runtime_file(host, key, COPY_MARKER);
    int status = STATUS_OK;
    if (capture != NULL && access(marker, F_OK) == 0) {
        status = unsettled_move__admit(host, key, NULL, err) == STATUS_OK ? capture->remove_copies(host, key, err)
                                                                          : (int)err->code;
    }
    if (status == STATUS_OK) {
        unlink(marker); /* if it stays, a later removal finds nothing */
    }
    free(marker);
    return status;
}

static void try_removing_copies(struct host *host, const char *key)
{
    struct error err = ERROR_INIT;
    if (remove_copies(host, key, &err) != STATUS_OK) {
        log_warn("machine.copy", "instance=%s text=\"%s\"", key, err.text);
    }
}

static int begin_copies(struct quiesce *quiesce, struct error *err)
{
    const char *key = quiesce->one->key;
    if (unsettled_move__admit(quiesce->host, key, NULL, err) != STATUS_OK ||
        remove_copies(quiesce->host, key, err) != STATUS_OK) {
        return (int)err->code;
    }
    char *marker = runtime_file(quiesce->host, key, COPY_MARKER);
    const int status = file_write_passing(marker, "", 0, 0600, err);
    free(marker);
    quiesce->copies = status == STATUS_OK;
    return status;
}

int quiesce__copy_disk(struct quiesce *quiesce, const char *volume, const char *target, struct error *err)
{
    covey_assert(quiesce->capture != NULL);
    if (!quiesce->copies && begin_copies(quiesce, err) != STATUS_OK) {
        return (int)err->code;
    }
    return quiesce->capture->start_copy(quiesce->host, quiesce->one->key, volume, target, err);
}

int quiesce__await_copies(struct quiesce *quiesce, struct rpc_call *call, struct error *err)
{
    struct runtime_copies copies = {0};
    int64_t bytes = -1, until_ms = 0;
    while (quiesce->copies && !copies.in_sync) {
        crash_point("quiesce:copying");
        if (quiesce->host->stopping) {
            return error_set(err, STATUS_UNAVAILABLE, "The daemon is shutting down");
        }
        if (call != NULL && rpc_call_cancelled(call)) {
            return error_set(err, STATUS_CANCELLED, "The copy was cancelled");
        }
        if (quiesce->capture->follow_copies(quiesce->host, quiesce->one->key, &copies, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (copies.bytes != bytes) {
            bytes = copies.bytes;
            until_ms = time_mono_ms() + (int64_t)STALL_MS_MAX * host_patience;
        } else if (!copies.in_sync && time_mono_ms() > until_ms) {
            return error_set(err, STATUS_DEADLINE_EXCEEDED, "The copy of a disk has made no progress for %d s",
                             STALL_MS_MAX / 1000);
        }
    }
    return STATUS_OK;
}

/* ---- the instant ---- */

static void hold_guest(struct quiesce *quiesce, struct runtime_hold hold)
{
    if (quiesce->capture == NULL) {
        return;
    }
    quiesce->hold = hold;
    quiesce->holds = true;
    quiesce->capture->hold(quiesce->host, quiesce->one->key, &quiesce->hold);
    quiesce->consistency = quiesce->hold.frozen ? CONSISTENCY_FILE_SYSTEM : CONSISTENCY_CRASH;
}

static void release_guest(struct quiesce *quiesce)
{
    if (quiesce->holds) {
        quiesce->capture->release(quiesce->host, quiesce->one->key, &quiesce->hold);
        quiesce->holds = false;
        if (!quiesce->hold.frozen && str_eq(quiesce->consistency, CONSISTENCY_FILE_SYSTEM)) {
            quiesce->consistency = CONSISTENCY_CRASH;
        }
    }
}

void quiesce__freeze_guest(struct quiesce *quiesce)
{
    hold_guest(quiesce, (struct runtime_hold){.freezes = true, .reports = true});
    crash_point("quiesce:guest-frozen");
}

void quiesce__flush_guest(struct quiesce *quiesce)
{
    hold_guest(quiesce, (struct runtime_hold){.freezes = true});
    quiesce__hold_guest(quiesce);
}

void quiesce__hold_guest(struct quiesce *quiesce)
{
    release_guest(quiesce);
    hold_guest(quiesce, (struct runtime_hold){0});
}

static void forget_mark(struct quiesce *quiesce)
{
    free(quiesce->mark);
    quiesce->mark = NULL;
}

static bool has_stopped(const struct quiesce *quiesce, int64_t pid)
{
    struct runtime_status now;
    return quiesce->one->runtime->probe(quiesce->host, quiesce->one->key, pid, &now, ERROR_IGNORED) == STATUS_OK &&
           now.state == RUNTIME_STOPPED;
}

/* Returns whether that has thawed the instance. */
static bool end_pause(struct quiesce *quiesce, bool thaws)
{
    return quiesce->pause.guard != 0 && quiesce->one->runtime->end_pause(&quiesce->pause, thaws);
}

static int freeze_instance(struct quiesce *quiesce, struct error *err)
{
    const struct runtime *runtime = quiesce->one->runtime;
    if (runtime->pause == NULL) {
        return runtime->freeze(quiesce->host, quiesce->one->key, err);
    }
    AUTO(free_memory) char *owner = mark_owner();
    end_pause(quiesce, false);
    return runtime->pause(quiesce->host, quiesce->one->key, owner, &quiesce->pause, err);
}

static int pause_instance(struct quiesce *quiesce, int64_t init_pid, struct error *err)
{
    char *mark = mark_path(quiesce->host, quiesce->one->key);
    if (write_mark(mark, err) != STATUS_OK) {
        free(mark);
        return (int)err->code;
    }
    quiesce->mark = mark;
    crash_point("quiesce:before-freeze");
    const int status = freeze_instance(quiesce, err);
    if (status == STATUS_OK || init_pid <= 0 || !has_stopped(quiesce, init_pid)) {
        return status;
    }
    unlink(mark); /* the container has exited, and cannot start while it is held */
    forget_mark(quiesce);
    *err = (struct error)ERROR_INIT;
    return STATUS_OK;
}

int quiesce__pause(struct quiesce *quiesce, struct error *err)
{
    int64_t init_pid = 0;
    if (quiesce->one == NULL || quiesce->stopped) {
        return STATUS_OK;
    }
    const int now = instances__look_init(quiesce->host, quiesce->one, &init_pid);
    if (now == INSTANCE_ERROR) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The instance's state is unknown: stop it by force first");
    }
    quiesce->has_processes = init_pid > 0;
    if (instances__alive(now) && now != INSTANCE_FROZEN && pause_instance(quiesce, init_pid, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (quiesce->has_processes && now == INSTANCE_FROZEN) {
        (void)freeze_instance(quiesce, ERROR_IGNORED); /* only for its guard: the user may resume the container */
    }
    if (quiesce->has_processes) {
        host_job_share(quiesce->job);
    }
    crash_point("quiesce:paused");
    return quiesce->copies ? quiesce->capture->finish_copies(quiesce->host, quiesce->one->key, err) : STATUS_OK;
}

int quiesce__set_user_pause(const struct host_job *job, bool is_paused, struct error *err)
{
    struct instance *one = job->instance;
    AUTO(free_memory) char *mark = mark_path(job->host, one->key);
    if (!instances__alive(instances__look(job->host, one, NULL))) {
        return error_because(err, CAUSE_NOT_RUNNING, STATUS_FAILED_PRECONDITION, "The container isn't running");
    }
    if (is_paused && unlink(mark) < 0 && errno != ENOENT) {
        return error_errno(err, errno, "Failed to remove %s", mark);
    }
    if (!is_paused && write_mark(mark, err) != STATUS_OK) {
        return (int)err->code;
    }
    registry__lock(job->host);
    if (instances__alive(one->status)) {
        instances__set_status(job->host, one, is_paused ? INSTANCE_FROZEN : INSTANCE_RUNNING, one->pid);
    }
    registry__unlock(job->host);
    return STATUS_OK;
}

/* A user may have paused or resumed the container meanwhile. */
static void reread_mark(struct quiesce *quiesce)
{
    host_job_unshare(quiesce->job);
    forget_mark(quiesce);
    quiesce->mark = mark_path(quiesce->host, quiesce->one->key);
    if (access(quiesce->mark, F_OK) < 0 && errno == ENOENT) {
        forget_mark(quiesce);
    }
}

/* A kill thaws the processes, and some may write before they die. */
int quiesce__check_pause(const struct quiesce *quiesce, struct error *err)
{
    if (quiesce->has_processes && host_job_was_interrupted(quiesce->job)) {
        return error_set(err, STATUS_ABORTED, "The instance was stopped by force while it was being copied: try again");
    }
    return STATUS_OK;
}

/* QEMU closes the files of the copies only while the guest runs. */
void quiesce__resume(struct quiesce *quiesce)
{
    if (quiesce->holds && !quiesce->capture->is_frozen(&quiesce->hold)) {
        quiesce->consistency = CONSISTENCY_CRASH;
    }
    const bool was_killed = quiesce->job != NULL && host_job_was_interrupted(quiesce->job);
    if (quiesce__check_pause(quiesce, ERROR_IGNORED) != STATUS_OK) {
        quiesce->consistency = CONSISTENCY_NONE;
    }
    if (quiesce->job != NULL && quiesce->has_processes) {
        reread_mark(quiesce);
    }
    quiesce->has_processes = false;
    if (end_pause(quiesce, quiesce->mark != NULL && !was_killed)) {
        if (unlink(quiesce->mark) < 0 && errno != ENOENT) {
            log_error("instance.thaw", "path=%s errno=%d", quiesce->mark, errno);
        }
    } else if (quiesce->mark != NULL && was_killed) {
        undo_pause(quiesce->host, quiesce->one);
    } else if (quiesce->mark != NULL) {
        thaw_instance(quiesce->host, quiesce->one->key, quiesce->mark);
    }
    forget_mark(quiesce);
    release_guest(quiesce);
    if (quiesce->copies) {
        try_removing_copies(quiesce->host, quiesce->one->key);
        quiesce->copies = false;
    }
}

bool quiesce__notice_stop(struct quiesce *quiesce)
{
    if (quiesce->capture == NULL || !has_stopped(quiesce, 0)) {
        return false;
    }
    quiesce__resume(quiesce);
    quiesce->stopped = true;
    quiesce->capture = NULL;
    quiesce->consistency = "";
    return true;
}

void quiesce__offer(struct quiesce *quiesce)
{
    covey_assert(quiesce->owns_job && !quiesce->copies && !quiesce->hold.freezes);
    host_job_offer(quiesce->job, undo_pause);
}

bool quiesce__reclaim(struct quiesce *quiesce)
{
    if (quiesce->job != NULL && !host_job_reclaim(quiesce->job)) {
        end_pause(quiesce, false);
        release_guest(quiesce);
        forget_mark(quiesce);
        host_job_end(&quiesce->job);
        *quiesce = (struct quiesce){0};
    }
    return quiesce->job != NULL;
}

void quiesce__end(struct quiesce *quiesce)
{
    if (quiesce->one == NULL) {
        return;
    }
    quiesce__resume(quiesce);
    if (quiesce->owns_job) {
        host_job_end(&quiesce->job);
    }
    *quiesce = (struct quiesce){0};
}

int quiesce__begin_paused(struct host *host, struct host_job_request request, struct quiesce *out, struct error *err)
{
    struct error why = ERROR_INIT;
    if (quiesce__begin(host, request, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    quiesce__freeze_guest(out);
    if (quiesce__pause(out, &why) == STATUS_OK || quiesce__notice_stop(out)) {
        return STATUS_OK;
    }
    quiesce__end(out);
    *err = why;
    return (int)err->code;
}

/* ---- after a crash ---- */

static void record_thawed(struct host *host, const char *key)
{
    registry__lock(host);
    struct instance *one = instances__find(host, key);
    if (one != NULL && one->status == INSTANCE_FROZEN) {
        instances__set_status(host, one, INSTANCE_RUNNING, one->pid);
    }
    registry__unlock(host);
}

static bool has_ended(struct host *host, const char *key)
{
    registry__lock(host);
    const struct instance *one = instances__find(host, key);
    const bool is_stopped = one != NULL && one->status == INSTANCE_STOPPED;
    registry__unlock(host);
    return is_stopped;
}

/* A machine that a user has frozen has no mark, but gives up its disks when it writes its state. */
static void recover_frozen(struct host *host, const char *key)
{
    struct error err = ERROR_INIT;
    registry__lock(host);
    const struct instance *one = instances__find(host, key);
    const struct runtime *runtime = one != NULL && one->status == INSTANCE_FROZEN ? one->runtime : NULL;
    registry__unlock(host);
    if (runtime != NULL && runtime->saving != NULL &&
        unsettled_move__admit(host, key, NULL, ERROR_IGNORED) == STATUS_OK &&
        runtime->saving->resume(host, key, true, &err) != STATUS_OK) {
        log_warn("machine.state", "instance=%s text=\"%s\"", key, err.text);
    }
}

void quiesce__recover(struct host *host)
{
    json_t *keys = instances__keys(host);
    for (size_t i = 0; i < json_array_size(keys); i++) {
        const char *key = json_string_value(json_array_get(keys, i));
        char *mark = mark_path(host, key);
        if (has_ended(host, key)) { /* the marker must not outlive the paused run */
            unlink(mark);
        } else if (access(mark, F_OK) == 0 && thaw_instance(host, key, mark)) {
            record_thawed(host, key);
        }
        free(mark);
        recover_frozen(host, key);
        try_removing_copies(host, key);
    }
    json_decref(keys);
}
