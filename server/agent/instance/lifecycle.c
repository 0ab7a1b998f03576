/* Operations on a container of this host: create, delete, start, stop, freeze. One at a time works on it (host_job.h); a clean stop gives that up while
 * it waits, so that a forced one can come. Thread: the call's; may block. */
#include "instance.h"
#include "logs.h"
#include "templates.h"
#include "proto/rpc/refusal.h"
#include "proto/core/passing.h"
#include "covey/version.h"
#include "server/agent/devices/devices.h"
#include "server/agent/images/images.h"
#include "server/agent/network/networks.h"
#include "server/agent/registry/exit_reason.h"
#include "server/agent/registry/statuses.h"
#include "server/agent/registry/registry.h"
#include "server/agent/runtime/unsettled_move.h"
#include "server/agent/storage/drivers/ceph_health.h"
#include "server/agent/storage/empty_root.h"
#include "server/agent/storage/idmaps.h"
#include "server/agent/storage/image_volumes.h"
#include "server/agent/storage/links.h"
#include "server/agent/storage/volumes.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/step.h"
#include "server/agent/application/application.h"
#include "server/agent/system/helper_cancel.h"
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

/* ---- create, delete ---- */

/* A path below the state folder for this container; caller frees. */
static char *place(struct host *host, const char *folder, const char *key)
{
    return xasprintf("%s/%s/%s", host->state_dir, folder, key);
}

static int check_root_and_runtime(struct host *host, const InstanceSpec *spec, struct error *err)
{
    if (instances__check_spec(spec, err) != STATUS_OK)
        return (int)err->code;
    if (!spec->pool)
        return error_because(err, CAUSE_NO_ROOT_DISK, STATUS_INVALID_ARGUMENT, "Failed getting root disk: No root device could be found");
    return runtime_find(host, spec->type, err) != NULL ? STATUS_OK : (int)err->code;
}

/* The next daemon would take the volume of that start for the instance's, and refuse all work on the present one. */
static int forget_last_start(const struct host *host, const char *key, struct error *err)
{
    AUTO(free_memory) char *path = runtime_file(host, key, "start.json");
    if (unlink(path) < 0) {
        return errno == ENOENT ? STATUS_OK : error_errno(err, errno, "Failed to remove %s", path);
    }
    return file_sync_parent(path, err);
}

int instances__make(struct host *host, const InstanceSpec *spec, const struct volume_content *content, struct error *err)
{
    AUTO(host_job_end) struct host_job *job = NULL;
    int rc = check_root_and_runtime(host, spec, err);
    if (rc || (rc = host_job_begin(host, (struct host_job_request){.kind = HOST_JOB_CREATE, .spec = spec}, &job, err)))
        return rc;
    struct instance *one = job->instance;
    char *id = instances__id(spec), *run = runtime_directory(host, one->key), *logs = place(host, "logs", id);
    if (instances__alive(instances__look(host, one, NULL)))
        rc = error_set(err, STATUS_ALREADY_EXISTS, "Instance \"%s\" already exists on this member and is running", spec->name);
    else if (!(rc = helpers_check_call(err))) /* the cleanup after a cancellation may have come first */
        rc = volumes__root_make(host, spec, content, err);
    /* The volume may have existed before, so after a failure only the leader can know whether to delete it. */
    if (!rc && !(rc = dir_make(run, 0711, err)))
        rc = dir_make(logs, 0700, err);
    if (!rc && instances__is_other(one, spec))
        rc = forget_last_start(host, one->key, err);
    if (!rc) {
        exit_reason__forget_final_stop(host, one->key); /* of an earlier stay on this member */
        instances__set_volume(one, spec->volume);
        links__set_root(host, spec);
        job->keeps_entry = true;
    }
    free(id);
    free(run);
    free(logs);
    return rc;
}

int instances__make_beside(struct host *host, const InstanceSpec *spec, const struct volume_content *content, struct error *err)
{
    if (volumes__root_make(host, spec, content, err))
        return err->code;
    char *id = instances__id(spec), *logs = place(host, "logs", id);
    int rc = dir_make(logs, 0700, err);
    if (!rc)
        links__set_root(host, spec);
    free(id);
    free(logs);
    return rc;
}

struct image_files {
    struct host *host;
    const InstanceSpec *spec;
    const char *fingerprint;
    char *image, *rootfs;
};

static int unpack_image(void *ud, const char *folder, struct error *err)
{
    const struct image_files *in = ud;
    json_t *args = json_pack("{s:s, s:s, s:s}", "image", in->image, "rootfs", in->rootfs ? in->rootfs : "", "target", folder);
    struct id_ranges ids;
    if (!args)
        return error_set(err, STATUS_INVALID_ARGUMENT, "Path is not UTF-8: %s", folder);
    idmap__new(in->host, in->spec, &ids, args);
    int rc = host__helper(in->host, "unpack", args, HELPER_UNPACK_MS_MAX, NULL, err);
    rc = rc ? rc : idmap__record(in->host, folder, &ids, err);
    id_ranges_free(&ids);
    return rc;
}

static int create_empty_root(void *ud, const char *folder, struct error *err)
{
    const struct image_files *in = ud;
    struct id_ranges ids;
    json_t *unused = json_object();
    idmap__new(in->host, in->spec, &ids, unused);
    json_decref(unused);
    int status = empty_root__create(folder, &ids, 0755, err);
    if (status == STATUS_OK)
        status = idmap__record(in->host, folder, &ids, err);
    id_ranges_free(&ids);
    return status;
}

/* The unpacked image in the pool, when the container starts with the host's usual ids: other owners would be made at its first start, file by file. */
static int image_volume(void *ud, const struct pool *pool, char **path, struct error *err)
{
    const struct image_files *in = ud;
    struct id_ranges ids, usual = {0};
    json_t *told = json_object();
    idmap__new(in->host, in->spec, &ids, told);
    id_ranges_plain(&usual, in->host->map.uid, in->host->map.gid, in->host->map.size);
    bool same = id_ranges_equal(&ids, &usual);
    json_decref(told);
    id_ranges_free(&ids);
    id_ranges_free(&usual);
    return same && !in->spec->unpacks_alone ? image_volumes__get(pool, in->fingerprint, unpack_image, ud, path, err) : STATUS_OK;
}

int instances__create_from_image(struct host *host, const InstanceSpec *spec, const char *fingerprint, struct error *err)
{
    struct image_files files = {.host = host, .spec = spec, .fingerprint = fingerprint};
    if (str_empty(fingerprint))
        return instances__make(host, spec, &(const struct volume_content){.fill = create_empty_root, .ud = &files}, err);
    const struct volume_content content = {image_volume, unpack_image, &files};
    int rc = images__paths(host, fingerprint, &files.image, &files.rootfs, err);
    if (!rc)
        rc = instances__make(host, spec, &content, err);
    free(files.image);
    free(files.rootfs);
    return rc;
}

enum { FORGET_TRIES = 3 };

/* What is kept under the container's name, for its run only: files of the runtime, names for the DHCP servers. */
static int forget_run(struct host *host, const char *key, struct error *err)
{
    char *run = runtime_directory(host, key);
    networks__forget_instance(host, key);
    int rc = STATUS_INTERNAL;
    for (int tries = 0; rc && tries < FORGET_TRIES; tries++) { /* a link for people may come in between (links.c) */
        *err = (struct error)ERROR_INIT;
        rc = dir_remove_all(run, err);
    }
    free(run);
    return rc;
}

/* Called when a root has been deleted. If the link still leads somewhere, that was a former root, as after a refresh. */
static int forget_deleted_run(struct host *host, const char *key, struct error *err)
{
    char *run = runtime_directory(host, key), *successor = links__read_run(run);
    const int status = forget_run(host, key, err);
    if (successor != NULL)
        links__set_run(run, successor);
    free(successor);
    free(run);
    return status;
}

int instances__delete(struct host *host, const InstanceSpec *spec, struct rpc_call *call, struct error *err)
{
    AUTO(host_job_end) struct host_job *job = NULL;
    struct error held = ERROR_INIT;
    int rc = host_job_begin(host, (struct host_job_request){.kind = HOST_JOB_ROOT, .spec = spec, .call = call}, &job, &held);
    if (rc && rc != STATUS_NOT_FOUND) { /* what is not known may still have left folders */
        *err = held;
        return rc;
    }
    const struct instance *one = job != NULL ? job->instance : NULL;
    crash_point("delete:begun");
    rc = ceph_health_check_not_full(spec->pool, err);
    if (!rc && spec->pool)
        rc = volumes__root_delete(host, spec, err); /* its own, also when the name is another instance's by now */
    if (!rc && one)
        rc = forget_deleted_run(host, one->key, err);
    if (!rc && one)
        logs__adopt(host, spec);
    char *id = instances__id(spec), *logs = place(host, "logs", id);
    if (!rc)
        rc = dir_remove_all(logs, err);
    if (!rc && one)
        job->keeps_entry = false;
    free(id);
    free(logs);
    return rc;
}

int instances__forget(struct host_job *job, const InstanceSpec *spec, struct error *err)
{
    struct host *host = job->host;
    char *volume = NULL;
    int rc = spec->pool ? volumes__find_root(host, spec, VOLUME_DIRECTORY, &volume, err) : STATUS_OK;
    logs__adopt(host, spec);
    if (!rc)
        rc = forget_run(host, job->instance->key, err);
    if (!rc)
        job->keeps_entry = false;
    free(volume);
    return rc;
}

int instances__give_away(struct host_job *job, const InstanceSpec *spec, const struct pool *pool, const char *volume, struct error *err)
{
    struct host *host = job->host;
    int rc = pool->driver->volume_release(pool, volume, err);
    rc = rc ? rc : forget_run(host, job->instance->key, err);
    char *id = instances__id(spec), *logs = place(host, "logs", id);
    rc = rc ? rc : dir_remove_all(logs, err);
    if (!rc)
        job->keeps_entry = false;
    free(id);
    free(logs);
    return rc;
}

/* ---- start ---- */

/* What only counts while the host runs. */
static int write_file(const char *dir, const char *name, const char *text, struct error *err)
{
    char *path = xasprintf("%s/%s", dir, name);
    int rc = file_write_passing(path, text, strlen(text), 0600, err);
    free(path);
    return rc;
}

/* Has the runtime configure the instance, and writes the record of this start. What its devices are comes into the view. */
static int start_files(struct runtime_start *start, struct error *err)
{
    struct device_view *view = start->view;
    struct host *host = view->host;
    const InstanceSpec *spec = view->spec;
    char *volume = NULL;
    int rc = volumes__root(host, spec, &volume, err);
    if (rc)
        return rc;
    start->volume = arena_strdup(view->arena, volume);
    free(volume);
    if ((rc = view->runtime->configure(start, err)) || (rc = limits__remember(host, spec, err)) ||
        (rc = templates__apply(host, spec, start->volume, &view->keys, &view->key_count, err)))
        return rc;
    json_t *record = json_pack("{s:s, s:s, s:s, s:{}}", "operation", spec->operation, "volume", spec->volume, "type", view->runtime->type, "volatile");
    json_object_set_new(record, "project", json_string(spec->project));
    json_object_set_new(record, "uuid", json_string(spec->uuid));
    json_object_set_new(record, "version", json_string(COVEY_VERSION));
    for (size_t i = 0; i < view->key_count; i++)
        json_object_set_new(json_object_get(record, "volatile"), view->keys[i].key, json_string(view->keys[i].value));
    char *dump = json_dumps(record, 0);
    rc = write_file(start->directory, "start.json", dump ? dump : "{}", err);
    free(dump);
    json_decref(record);
    return rc;
}

void instances__start_answer(const struct instance *one, struct arena *arena, Covey__Internal__V1__StartInstanceResponse **out)
{
    Covey__Internal__V1__StartInstanceResponse *response = arena_alloc(arena, sizeof(*response));
    covey__internal__v1__start_instance_response__init(response);
    response->pid = one->pid;
    response->volatile_ = arena_alloc(arena, (one->started_count + 1) * sizeof(*response->volatile_));
    for (size_t i = 0; i < one->started_count; i++) {
        Covey__Internal__V1__StartInstanceResponse__VolatileEntry *entry = arena_alloc(arena, sizeof(*entry));
        covey__internal__v1__start_instance_response__volatile_entry__init(entry);
        entry->key = arena_strdup(arena, one->started[i].key);
        entry->value = arena_strdup(arena, one->started[i].value);
        response->volatile_[response->n_volatile_++] = entry;
    }
    *out = response;
}

/* A process loses its namespaces early in its exit, before its network interfaces disappear. */
static bool has_exited(int64_t pid)
{
    char path[64];
    snprintf(path, sizeof path, "/proc/%lld/ns/net", (long long)pid);
    return access(path, F_OK) < 0 && errno == ENOENT;
}

/* Attaches the devices that the runtime does not provide, and stops the container if that fails. If the init has exited
 * meanwhile, the start succeeds as it would without these devices, and the watcher handles the exit or reboot. A `pid`
 * of 0 or less means that the init had already exited: the start succeeds too, and the container is cleaned up here. */
static int start_devices(const struct device_view *view, int64_t pid, struct error *err)
{
    struct error why = ERROR_INIT;
    crash_point("start:running");
    if (pid > 0 && devices__started(view->host, view->key, view->runtime->watches_init ? pid : 0, &why) == STATUS_OK)
        return STATUS_OK;
    if (pid > 0 && has_exited(pid)) {
        log_warn("host.devices", "instance=%s text=\"the init has exited: %s\"", view->key, why.text);
        return STATUS_OK;
    }
    view->runtime->kill(view->host, view->key, ERROR_IGNORED);
    if (pid <= 0) {
        devices__ended(view->host, view->key);
        return STATUS_OK;
    }
    *err = why;
    return (int)err->code;
}

static int refuse_unknown_state(struct error *err)
{
    return error_set(err, STATUS_UNAVAILABLE, "The instance may still be running, but its monitor does not answer: stop it by force first");
}

/* A container in state Error may be running: a start would take its devices and change its files. Has its monitor asked again, and waits for the answer. */
static int await_known_state(struct host *host, const InstanceSpec *spec, struct error *err)
{
    enum { ANSWER_WAIT_MS = 5000 };
    const int64_t until = time_mono_ms() + (int64_t)ANSWER_WAIT_MS * host_patience;
    char *key = instances__key(spec->project, spec->name);
    registry__lock(host);
    struct instance *one = instances__find(host, key);
    if (one && one->status == INSTANCE_ERROR && one->unsettled)
        instances__unsettle(host, one, 0);
    while ((one = instances__find(host, key)) && one->status == INSTANCE_ERROR && time_mono_ms() < until && !host->stopping)
        registry__wait(host, HOST_WAIT_SLICE_MS);
    const bool unknown = one && one->status == INSTANCE_ERROR;
    registry__unlock(host);
    free(key);
    return unknown ? refuse_unknown_state(err) : STATUS_OK;
}

int instances__begin_start(struct host *host, const InstanceSpec *spec, struct rpc_call *call, struct host_job **job, char **progress, struct error *err)
{
    if (check_root_and_runtime(host, spec, err) != STATUS_OK || await_known_state(host, spec, err) != STATUS_OK ||
        runtime_find(host, spec->type, err)->prepare_root(host, spec, progress, err) != STATUS_OK)
        return (int)err->code;
    if (*progress != NULL)
        return STATUS_OK;
    if (host->config.before_start && host->config.before_start(host->config.ud, spec, err) != STATUS_OK)
        return (int)err->code;
    return host_job_begin(host, (struct host_job_request){.kind = HOST_JOB_START, .spec = spec, .call = call}, job, err);
}

int instances__start(const struct host_job *job, const InstanceSpec *spec, const struct runtime_arrival *arrival, struct arena *arena,
                     Covey__Internal__V1__StartInstanceResponse **out, struct error *err)
{
    const bool waits = arrival && arrival->move;
    struct host *host = job->host;
    struct instance *one = job->instance;
    const struct runtime *runtime = runtime_find(host, spec->type, err);
    int rc = exit_reason__admit_generation(host, one->key, spec->generation, err);
    if (rc)
        return rc;
    exit_reason__forget_final_stop(host, one->key);
    if ((rc = await_known_state(host, spec, err))) /* an attempt with saved state may have left it unknown */
        return rc;
    int before = instances__look(host, one, NULL);
    if (before == INSTANCE_ERROR)
        return refuse_unknown_state(err);
    if (instances__alive(before)) {
        registry__lock(host);
        if (!str_empty(spec->operation) && str_eq(one->operation, spec->operation))
            instances__start_answer(one, arena, out);
        else if (spec->automatic_start)
            rc = error_set(err, STATUS_ABORTED, AUTOMATIC_START_CANCELLED);
        else
            rc = error_because(err, CAUSE_RUNNING, STATUS_FAILED_PRECONDITION, "The instance is already running");
        registry__unlock(host);
        return rc;
    }
    if ((rc = unsettled_move__admit(host, one->key, waits ? arrival->move : NULL, err)))
        return rc;
    crash_point("start:begun");
    logs__adopt(host, spec);
    struct error sized = ERROR_INIT;
    if (volumes__root_limit(host, spec, &sized)) /* a profile may have changed it while this member was away; nobody is kept from starting by that */
        log_warn("volume.size", "instance=%s text=\"%s\"", one->key, sized.text);
    char *id = instances__id(spec), *run = runtime_directory(host, one->key), *logs = place(host, "logs", id);
    struct device_view view = {.host = host, .runtime = runtime, .spec = spec, .key = one->key, .arena = arena, .waits = waits};
    struct runtime_start start = {.view = &view, .directory = run, .logs = logs, .arrival = arrival};
    registry__lock(host);
    one->runtime = runtime;
    instances__set_status(host, one, INSTANCE_STARTING, 0);
    registry__unlock(host);
    if (!(rc = start_files(&start, err)) && !(rc = runtime->start(&start, err)) && !waits)
        rc = start_devices(&view, start.pid, err);
    const int64_t pid = start.pid;
    const bool unclear = start.may_run;
    if (rc && !unclear) {
        nics__explain(host, one->key, view.parts, err);
        devices__ended(host, one->key);
    }
    json_decref(view.parts);
    buf_free(&start.config);
    exit_reason__forget_temporary_stop(host, one->key);
    if (!rc) /* before the watcher can see its init exit */
        exit_reason__record_running(host, one->key, NULL);
    else if (!unclear) /* an earlier run's exit says nothing about this failure */
        exit_reason__record_stop(host, one->key);
    registry__lock(host);
    one->halted = !rc && pid <= 0;
    instances__forget_started(one);
    one->started = view.keys;
    one->started_count = view.key_count;
    snprintf(one->operation, sizeof(one->operation), "%s", rc ? "" : spec->operation);
    if (rc && unclear)
        instances__unsettle(host, one, 0);
    else
        instances__set_status(host, one, rc || pid <= 0 ? INSTANCE_STOPPED : waits ? INSTANCE_FROZEN : INSTANCE_RUNNING, rc || pid <= 0 ? 0 : pid);
    if (!rc)
        instances__start_answer(one, arena, out);
    instances__set_volume(one, spec->volume);
    registry__unlock(host);
    if (!rc)
        instances__note_run(host, one->key);
    if (!rc && pid > 0)
        (*out)->checks_health = health__follow(host, spec, true);
    free(id);
    free(run);
    free(logs);
    return rc;
}

/* ---- stop, freeze ---- */

int instances__kill(const struct host_job *job, struct error *err)
{
    struct host *host = job->host;
    struct instance *one = job->instance;
    exit_reason__record_stop(host, one->key);
    if (instances__look(host, one, NULL) == INSTANCE_STOPPED)
        return STATUS_OK;
    registry__lock(host);
    instances__set_status(host, one, INSTANCE_STOPPING, one->pid);
    registry__unlock(host);
    int rc = one->runtime->kill(host, one->key, err);
    if (!rc)
        devices__ended(host, one->key);
    registry__lock(host);
    if (!rc)
        instances__set_status(host, one, INSTANCE_STOPPED, 0);
    else if (one->status == INSTANCE_STOPPING && one->pid > 0)
        instances__set_status(host, one, INSTANCE_RUNNING, one->pid);
    else if (one->status == INSTANCE_STOPPING)
        instances__unsettle(host, one, 0);
    registry__unlock(host);
    return rc;
}

/* The kernel drops a signal for which an init has no handler yet. Returns whether to try again. */
static bool halt_again(struct host *host, const char *key, int64_t pid)
{
    struct runtime_shutdown answer = {0};
    return instances__runtime(host, key)->shutdown(host, key, pid, &answer, ERROR_IGNORED) != STATUS_OK || answer.ignored;
}

/* `halted` is the answer of the runtime's shutdown. Waits without being busy until the init that it names is gone.
 * After a reboot from inside the host may not know it yet, but still the one before, `known`. */
static int wait_stopped(struct host *host, const char *key, int64_t known, const struct runtime_shutdown *halted, int64_t timeout_ms, struct rpc_call *call, struct error *err)
{
    enum { AGAIN_FIRST_MS = HOST_WAIT_SLICE_MS / 2, AGAIN_MS_MAX = 15 * 1000 };
    const int64_t asked = halted->pid;
    bool ignored = halted->ignored;
    int64_t pause_ms = AGAIN_FIRST_MS, again = time_mono_ms() + pause_ms;
    int64_t until = timeout_ms < 0 ? INT64_MAX : time_mono_ms() + timeout_ms;
    int rc = STATUS_OK;
    registry__lock(host);
    for (;;) {
        struct instance *one = instances__find(host, key);
        if (!one || one->status == INSTANCE_STOPPED)
            break;
        if (one->pid > 0 && one->pid != known && one->pid != asked) {
            rc = error_set(err, STATUS_FAILED_PRECONDITION, "The instance restarted instead of stopping");
            break;
        }
        int64_t left = until - time_mono_ms();
        bool gone = call && rpc_call_cancelled(call);
        if (left <= 0 || gone || host->stopping) {
            if (one->status == INSTANCE_STOPPING)
                instances__set_status(host, one, INSTANCE_RUNNING, one->pid);
            rc = gone ? error_set(err, STATUS_CANCELLED, "The stop was cancelled") : host->stopping
                     ? error_set(err, STATUS_UNAVAILABLE, "This member is shutting down")
                     : error_set(err, STATUS_DEADLINE_EXCEEDED, "Failed shutting down instance, it is still running after %lld s",
                                 (long long)((timeout_ms + 999) / 1000));
            break;
        }
        if (ignored && time_mono_ms() >= again) {
            registry__unlock(host);
            ignored = halt_again(host, key, asked);
            pause_ms = pause_ms < AGAIN_MS_MAX / 2 ? pause_ms * 2 : AGAIN_MS_MAX;
            again = time_mono_ms() + pause_ms;
            registry__lock(host);
            continue;
        }
        registry__wait(host, left < HOST_WAIT_SLICE_MS ? left : HOST_WAIT_SLICE_MS);
    }
    registry__unlock(host);
    return rc;
}

static void record_stop(struct host *host, const char *key, bool final_stop)
{
    if (final_stop)
        exit_reason__record_final_stop(host, key);
    exit_reason__record_stop(host, key);
}

int instances__stop(struct host_job **job, const Covey__Internal__V1__StopInstanceRequest *request, struct rpc_call *call, struct error *err)
{
    struct host *host = (*job)->host;
    struct instance *one = (*job)->instance;
    int rc = exit_reason__admit_generation(host, one->key, request->spec->generation, err);
    if (rc)
        return rc;
    int64_t pid = 0;
    int status = instances__look(host, one, &pid);
    if (!instances__alive(status) && status != INSTANCE_ERROR) {
        record_stop(host, one->key, request->final_stop); /* it may have exited just now, after a clean stop that timed out */
        devices__ended(host, one->key); /* the watcher may still be waiting for its turn to do that */
        registry__lock(host);
        one->halted = false;
        registry__unlock(host);
        return STATUS_OK;
    }
    const bool force = request->force || request->timeout_ms == 0;
    if (status == INSTANCE_FROZEN && !force) {
        error_because(err, CAUSE_NOT_RUNNING, STATUS_FAILED_PRECONDITION, "Instance is frozen");
        error_hint_shell(err, "run \"covey resume\" first");
        return error_offer(err, OPTION_KILL, ", or add {}");
    }
    record_stop(host, one->key, request->final_stop);
    char *key = xstrdup(one->key);
    if (force) {
        if ((rc = instances__kill(*job, err)))
            instances__note_run(host, key);
        if (rc && !request->final_stop) /* processes that wait for a disk exit when it answers */
            exit_reason__record_temporary_stop(host, key, pid);
        free(key);
        return rc;
    }
    if (!request->final_stop)
        exit_reason__record_temporary_stop(host, key, pid);
    struct runtime_shutdown answer = {0};
    registry__lock(host);
    if (pid > 0 && one->pid == pid) /* else it is not known what it does, and the watcher goes on asking */
        instances__set_status(host, one, INSTANCE_STOPPING, pid);
    registry__unlock(host);
    rc = one->runtime->shutdown(host, key, 0, &answer, err);
    registry__lock(host);
    if (rc && one->status == INSTANCE_STOPPING)
        instances__set_status(host, one, INSTANCE_RUNNING, one->pid);
    registry__unlock(host);
    host_job_end(job);
    if (!rc)
        rc = wait_stopped(host, key, pid, &answer, request->timeout_ms, call, err);
    if (rc != STATUS_CANCELLED && rc != STATUS_UNAVAILABLE && rc != STATUS_DEADLINE_EXCEEDED)
        exit_reason__forget_temporary_stop(host, key);
    if (rc)
        instances__note_run(host, key);
    free(key);
    return rc;
}

int instances__freeze(const struct host_job *job, bool unfreeze, struct error *err)
{
    struct host *host = job->host;
    struct instance *one = job->instance;
    int rc = STATUS_OK;
    int wanted = unfreeze ? INSTANCE_RUNNING : INSTANCE_FROZEN;
    int64_t pid = 0;
    int before = instances__look(host, one, &pid);
    if (!instances__alive(before)) {
        rc = error_because(err, CAUSE_NOT_RUNNING, STATUS_FAILED_PRECONDITION, "The %s isn't running", one->runtime->watches_init ? "container" : "instance");
    } else if (!(rc = unsettled_move__admit(host, one->key, NULL, err)) && before != wanted) {
        if (!unfreeze)
            instances__change(host, one, INSTANCE_FREEZING, pid);
        rc = unfreeze ? one->runtime->thaw(host, one->key, err) : one->runtime->freeze(host, one->key, err);
        registry__lock(host);
        if (one->pid == pid && one->status != INSTANCE_STOPPED)
            instances__set_status(host, one, rc ? before : wanted, pid);
        registry__unlock(host);
    }
    return rc;
}
