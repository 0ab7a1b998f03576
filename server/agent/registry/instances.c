/* Containers of this host: the table of what is known (instance/watcher.c notices what becomes of them). Operations on a container are in lifecycle.c; one at
 * a time works on it (host_job.h). */
#include "exit_reason.h"
#include "registry.h"
#include "registry_state.h"
#include "server/model/keys/project_name.h"
#include "server/model/syntax.h"
#include <dirent.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { START_FILE_BYTES_MAX = 1 << 20 };

const char *instance__status_name(int status)
{
    switch (status) {
    case INSTANCE_STOPPED: return "Stopped";
    case INSTANCE_RUNNING: return "Running";
    case INSTANCE_STARTING: return "Starting";
    case INSTANCE_STOPPING: return "Stopping";
    case INSTANCE_FREEZING: return "Freezing";
    case INSTANCE_FROZEN: return "Frozen";
    default: return "Error";
    }
}

char *instances__key(const char *project, const char *name)
{
    return project_instance_key(project, name);
}

char *host_container_name(const char *project, const char *name)
{
    return instances__key(project, name);
}

char *instances__id(const InstanceSpec *spec)
{
    return str_empty(spec->volume) ? instances__key(spec->project, spec->name) : xstrdup(spec->volume);
}

static const char *project_of(const InstanceSpec *spec)
{
    return str_empty(spec->project) ? "default" : spec->project;
}

int instances__check_spec(const InstanceSpec *spec, struct error *err)
{
    if (!spec)
        return error_set(err, STATUS_INVALID_ARGUMENT, "Request has no instance");
    if (!str_empty(spec->project) && project_name_check(spec->project, err))
        return err->code;
    for (size_t i = 0; i < spec->n_devices; i++)
        if (!spec->devices[i]->value)
            return error_set(err, STATUS_INVALID_ARGUMENT, "Device \"%s\" has no options", spec->devices[i]->key);
    if (!str_empty(spec->volume) && !uuid_valid(spec->volume))
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid volume ID");
    return instance_name_check(spec->name, err);
}

/* ---- the table; registry lock held ---- */

struct instance *instances__find(struct host *host, const char *key)
{
    struct instance *one = NULL;
    HASH_FIND_STR(host->registry->instances, key, one);
    return one;
}

static struct instance *add(struct host *host, const char *key, const char *project, const char *name)
{
    struct instance *one = xcalloc(1, sizeof(*one));
    one->key = xstrdup(key);
    one->project = xstrdup(project);
    one->name = xstrdup(name);
    one->status = INSTANCE_STOPPED;
    one->runtime = runtime_default(host);
    one->pidfd = -1;
    one->changed_at = time_unix_ns();
    HASH_ADD_KEYPTR(hh, host->registry->instances, one->key, strlen(one->key), one);
    return one;
}

void instances__forget_started(struct instance *one)
{
    for (size_t i = 0; i < one->started_count; i++) {
        free(one->started[i].key);
        free(one->started[i].value);
    }
    free(one->started);
    one->started = NULL;
    one->started_count = 0;
}

void instances__unwatch(struct host *host, struct instance *one)
{
    if (one->pidfd < 0)
        return;
    registry__unwatch_fd(host, one->pidfd);
    close(one->pidfd);
    one->pidfd = -1;
}

void instances__drop(struct host *host, struct instance *one)
{
    instances__unwatch(host, one);
    HASH_DEL(host->registry->instances, one);
    instances__forget_started(one);
    free(one->owners);
    json_decref(one->groups);
    free(one->key);
    free(one->project);
    free(one->name);
    free(one);
}

void instances__set_status(struct host *host, struct instance *one, int status, int64_t pid)
{
    bool same = one->status == status && one->pid == pid;
    if (pid != one->pid || pid <= 0)
        instances__unwatch(host, one);
    if (pid > 0 && pid != one->pid) {
        json_decref(one->groups);
        one->groups = one->runtime->list_cgroups(pid);
    }
    one->status = status;
    one->pid = pid;
    one->init_pid = one->runtime->watches_init ? pid : 0;
    one->generation++;
    one->unsettled = false;
    one->halted = one->halted && status == INSTANCE_STOPPED;
    if (pid > 0 && one->pidfd < 0) {
        one->pidfd = (int)syscall(SYS_pidfd_open, (pid_t)pid, 0);
        if (one->pidfd < 0 || !registry__watch_fd(host, one->pidfd)) {
            one->settle_at = 0;
            one->unsettled = true; /* it ended before we could watch it: the watcher finds out what became of it */
            log_info("host.watch", "instance=%s pid=%lld errno=%d", one->key, (long long)pid, errno);
            registry__wake_poll(host);
        }
    }
    registry__notify(host);
    if (same)
        return;
    one->changed_at = time_unix_ns();
    struct status_event *event = xcalloc(1, sizeof(*event));
    *event = (struct status_event){NULL, xstrdup(one->project), xstrdup(one->name), status, pid, one->changed_at, one->halted};
    *host->registry->events_tail = event;
    host->registry->events_tail = &event->next;
    registry__wake_poll(host);
}

void instances__unsettle(struct host *host, struct instance *one, int64_t after_ms)
{
    instances__set_status(host, one, INSTANCE_ERROR, 0);
    one->unsettled = true;
    one->settle_at = time_mono_ms() + after_ms;
    registry__wake_poll(host);
}

bool instances__is_other(const struct instance *one, const InstanceSpec *spec)
{
    return one->volume[0] && !str_empty(spec->volume) && !str_eq(one->volume, spec->volume);
}

void instances__set_volume(struct instance *one, const char *volume)
{
    snprintf(one->volume, sizeof(one->volume), "%s", volume ? volume : "");
}

int instances__add(struct host *host, const InstanceSpec *spec, const char *key, struct instance **out, struct error *err)
{
    if (HASH_COUNT(host->registry->instances) >= HOST_INSTANCES_MAX)
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "More than %d instances on this member", HOST_INSTANCES_MAX);
    *out = add(host, key, project_of(spec), spec->name);
    return STATUS_OK;
}

void instances__change(struct host *host, struct instance *one, int status, int64_t pid)
{
    registry__lock(host);
    instances__set_status(host, one, status, pid);
    registry__unlock(host);
}

int instances__look(struct host *host, const struct instance *one, int64_t *pid)
{
    registry__lock(host);
    int status = one->status;
    if (pid)
        *pid = one->pid;
    registry__unlock(host);
    return status;
}

int instances__status(struct host *host, const InstanceSpec *spec, int64_t *pid)
{
    char *key = instances__key(spec->project, spec->name);
    registry__lock(host);
    struct instance *one = instances__find(host, key);
    if (one && instances__is_other(one, spec))
        one = NULL;
    int status = one ? one->status : INSTANCE_STOPPED;
    if (pid)
        *pid = one ? one->pid : 0;
    registry__unlock(host);
    free(key);
    return status;
}

bool instances__alive(int status)
{
    return status == INSTANCE_RUNNING || status == INSTANCE_FROZEN || status == INSTANCE_STOPPING || status == INSTANCE_FREEZING;
}

int instances__status_of(const struct runtime_status *status)
{
    return status->state == RUNTIME_FROZEN ? INSTANCE_FROZEN : status->state == RUNTIME_RUNNING ? INSTANCE_RUNNING : INSTANCE_STOPPED;
}

void instances__note_run(struct host *host, const char *key)
{
    registry__lock(host);
    const struct instance *one = instances__find(host, key);
    const bool runs = one && instances__alive(one->status);
    json_t *groups = runs ? json_incref(one->groups) : NULL;
    registry__unlock(host);
    if (runs)
        exit_reason__record_running(host, key, groups);
    json_decref(groups);
}

/* ---- start of the daemon ---- */

static bool key_split(const char *key, char *project, char *name, size_t size)
{
    const char *line = strrchr(key, '_'); /* names of instances have no "_" */
    if (strlen(key) >= size)
        return false;
    snprintf(project, size, "%.*s", line ? (int)(line - key) : (int)strlen("default"), line ? key : "default");
    snprintf(name, size, "%s", line ? line + 1 : key);
    return host__name_ok(project) && instance_name_check(name, ERROR_IGNORED) == STATUS_OK;
}

static json_t *read_start_file(const struct host *host, const char *key)
{
    char *path = runtime_file(host, key, "start.json");
    struct buf text = {0};
    json_t *root = file_read(path, START_FILE_BYTES_MAX, &text, ERROR_IGNORED) ? NULL : json_loadb(text.data, text.len, 0, NULL);
    buf_free(&text);
    free(path);
    return root;
}

static void load_started(struct host *host, struct instance *one)
{
    json_t *root = read_start_file(host, one->key);
    const char *operation = json_string_value(json_object_get(root, "operation")), *key;
    const char *project = json_string_value(json_object_get(root, "project"));
    if (!str_empty(project)) { /* the key may have only its digest */
        free(one->project);
        one->project = xstrdup(project);
    }
    snprintf(one->operation, sizeof(one->operation), "%s", operation ? operation : "");
    instances__set_volume(one, json_string_value(json_object_get(root, "volume")));
    one->runtime = runtime_find(host, json_string_value(json_object_get(root, "type")), ERROR_IGNORED);
    json_t *value;
    json_object_foreach(json_object_get(root, "volatile"), key, value)
    {
        one->started = xrealloc(one->started, (one->started_count + 1) * sizeof(*one->started));
        one->started[one->started_count++] =
            (struct volatile_key){xstrdup(key), xstrdup(json_string_value(value) ? json_string_value(value) : "")};
    }
    json_decref(root);
}

const char *host_started_id(const struct host *host, const char *project, const char *name, struct arena *arena)
{
    char *key = instances__key(project, name);
    json_t *root = read_start_file(host, key);
    const char *uuid = json_string_value(json_object_get(root, "uuid"));
    const char *id = !str_empty(uuid) ? uuid : json_string_value(json_object_get(root, "volume"));
    id = arena_strdup(arena, id ? id : "");
    json_decref(root);
    free(key);
    return id;
}

/* Asks one runtime for the statuses of its instances. Returns how many are running. */
static size_t load_statuses(struct host *host, const struct runtime *runtime)
{
    json_t *keys = json_array();
    registry__lock(host);
    for (const struct instance *one = host->registry->instances; one; one = one->hh.next)
        if (one->runtime == runtime)
            json_array_append_new(keys, json_string(one->key));
    registry__unlock(host);
    struct runtime_status *found = xcalloc(json_array_size(keys) + 1, sizeof(*found));
    struct error why = ERROR_INIT;
    const bool failed = json_array_size(keys) && runtime->list(host, keys, found, &why);
    if (failed)
        log_warn("host.list", "text=\"%s\"", why.text); /* one monitor that hangs must not keep the member from starting */
    size_t running = 0;
    registry__lock(host);
    for (size_t i = 0; i < json_array_size(keys); i++) {
        struct instance *one = instances__find(host, json_string_value(json_array_get(keys, i)));
        if (!one)
            continue;
        if (failed || found[i].state == RUNTIME_CHANGING) { /* a start or stop of the daemon before this one may be half way */
            instances__unsettle(host, one, 0);
            continue;
        }
        instances__set_status(host, one, instances__status_of(&found[i]), found[i].pid);
        exit_reason__follow_reboot(host, one->key, found[i].pid);
        if (one->status == INSTANCE_STOPPED)
            one->halted = exit_reason__was_unrequested(host, runtime, one->key, false);
        else
            exit_reason__record_running(host, one->key, one->groups);
        running += one->status != INSTANCE_STOPPED;
    }
    registry__unlock(host);
    free(found);
    json_decref(keys);
    return running;
}

int instances__load(struct host *host, struct error *err)
{
    char *path = runtime_directory(host, NULL);
    DIR *dir = opendir(path);
    if (!dir) {
        error_errno(err, errno, "Failed to list %s", path);
        free(path);
        return err->code;
    }
    registry__lock(host);
    for (struct dirent *entry; (entry = readdir(dir));) {
        char project[256], name[256];
        if (entry->d_name[0] == '.' || !key_split(entry->d_name, project, name, sizeof(name)))
            continue;
        struct instance *one = add(host, entry->d_name, project, name);
        load_started(host, one);
        if (project_name_check(one->project, ERROR_IGNORED)) { /* a digest: the instance has never started */
            instances__drop(host, one);
            continue;
        }
        if (!one->runtime) {
            log_warn("host.list", "instance=%s text=\"this version has no runtime for its type\"", one->key);
            instances__drop(host, one);
        }
    }
    registry__unlock(host);
    closedir(dir);
    free(path);
    size_t running = 0;
    for (size_t i = 0; host->runtimes[i]; i++)
        running += load_statuses(host, host->runtimes[i]);
    log_info("host.start", "instances=%u running=%zu cgroup=%s", HASH_COUNT(host->registry->instances), running, host->kernel.cgroup2 ? "v2" : "v1");
    return STATUS_OK;
}

void host_instances(struct host *host, struct arena *arena, InstanceStatus ***out, size_t *count)
{
    registry__lock(host);
    *count = 0;
    *out = arena_alloc(arena, (HASH_COUNT(host->registry->instances) + 1) * sizeof(**out));
    struct instance *one, *next;
    HASH_ITER(hh, host->registry->instances, one, next)
    {
        InstanceStatus *status = arena_alloc(arena, sizeof(*status));
        covey__internal__v1__instance_status__init(status);
        status->project = arena_strdup(arena, one->project);
        status->name = arena_strdup(arena, one->name);
        status->status_code = one->status;
        status->pid = one->pid;
        status->init_pid = one->init_pid;
        status->type = (char *)one->runtime->type;
        status->changed_at = one->changed_at;
        status->halted = one->halted;
        status->started = one->operation[0] != '\0';
        (*out)[(*count)++] = status;
    }
    registry__unlock(host);
}
