/* See watcher.h. The watcher thread never queries a runtime itself: each query runs in a thread of its own. */
#include "watcher.h"

#include "exec.h"
#include "instance.h"
#include "server/agent/devices/device_check.h"
#include "server/agent/devices/devices.h"
#include "server/agent/devices/host_sources.h"
#include "server/agent/registry/exit_reason.h"
#include "server/agent/registry/registry.h"
#include "server/agent/system/threads.h"
#include "status_streams.h"
#include <stdlib.h>
#include <string.h>

enum { WATCH_TICK_MS = 1000, SETTLE_TRIES = 3 };

struct status_query {
    char *key;
    json_t *groups;
    int64_t pid;
    uint64_t generation;
    const struct runtime *runtime;
};

static int probe_status(struct host *host, const struct status_query *query, int64_t *pid)
{
    int status = INSTANCE_ERROR;
    for (int i = 0; i < SETTLE_TRIES && status == INSTANCE_ERROR && !host->stopping; i++) {
        struct runtime_status answer;
        struct error err = ERROR_INIT;
        if (query->runtime->probe(host, query->key, query->pid, &answer, &err) != STATUS_OK) {
            log_warn("host.settle", "instance=%s text=\"%s\"", query->key, err.text);
            continue;
        }
        status = instances__status_of(&answer);
        *pid = answer.pid;
    }
    return status;
}

/* Returns NULL if the status has been updated since the query began. The caller holds the registry lock. */
static struct instance *find_unchanged(struct host *host, const struct status_query *query)
{
    struct instance *one = instances__find(host, query->key);
    return one != NULL && one->generation == query->generation ? one : NULL;
}

static bool is_unchanged(struct host *host, const struct status_query *query)
{
    registry__lock(host);
    const bool unchanged = find_unchanged(host, query) != NULL;
    registry__unlock(host);
    return unchanged;
}

/* Releases the devices of a stopped container before anyone learns of the stop, unless the container is busy. Returns
 * whether it has released them. */
static bool publish_status(struct host *host, const struct status_query *query, int status, int64_t pid)
{
    AUTO(host_job_end) struct host_job *job = NULL;
    const struct host_job_request request = {.key = query->key, .until_ms = HOST_JOB_NO_WAIT};
    const bool alone =
        status == INSTANCE_STOPPED && exit_reason__was_unrequested(host, query->runtime, query->key, query->pid > 0);
    const bool releases = status == INSTANCE_STOPPED &&
                          host_job_begin(host, request, &job, ERROR_IGNORED) == STATUS_OK && is_unchanged(host, query);
    if (releases) {
        devices__ended(host, query->key);
    }
    registry__lock(host);
    struct instance *one = find_unchanged(host, query);
    if (one != NULL) {
        one->halted = alone;
        if (status == INSTANCE_ERROR) {
            instances__unsettle(host, one, HOST_SETTLE_AGAIN_MS);
        } else {
            instances__set_status(host, one, status, pid);
        }
    }
    registry__unlock(host);
    return releases;
}

/* After a stop, or with a new `pid`. Nobody would repeat this, so it waits as long as a copy can take. Returns false if
 * the container is gone, or runs with another `pid`. */
static bool follow_status(struct host *host, const struct status_query *query, int64_t pid)
{
    AUTO(host_job_end) struct host_job *job = NULL;
    const struct host_job_request request = {.key = query->key, .until_ms = time_mono_ms() + HELPER_TRANSFER_MS_MAX};
    int64_t current_pid = 0;
    if (host_job_begin(host, request, &job, ERROR_IGNORED) != STATUS_OK) {
        return false;
    }
    if (instances__look(host, job->instance, &current_pid) == INSTANCE_STOPPED) {
        devices__ended(host, query->key);
    } else if (pid <= 0 || pid != current_pid) {
        return false;             /* a start or another query has taken care of the present run */
    } else if (query->pid <= 0) { /* its status was unknown, so it may have been running all along */
        exit_reason__follow_reboot(host, query->key, pid);
        instances__note_run(host, query->key);
    } else {
        exit_reason__forget_temporary_stop(host, query->key);
        limits__restore(host, query->key);
        devices__restore(host, query->key, query->runtime->watches_init ? pid : 0);
        instances__note_run(host, query->key);
    }
    return true;
}

/* Finds out whether a container whose init exited has stopped or rebooted. A monitor that does not answer is queried
 * again later. */
static void run_status_query(struct host *host, void *arg)
{
    struct status_query *query = arg;
    int64_t pid = 0;
    const int status = probe_status(host, query, &pid);
    crash_point("watcher:probed");
    const bool has_released = publish_status(host, query, status, pid);
    /* A forced stop releases the devices itself. A needless job would end the file sessions that have begun since. */
    const bool has_news = status == INSTANCE_STOPPED ? !has_released && device_record__exists(host, query->key)
                                                     : pid > 0 && pid != query->pid;
    if (has_news && follow_status(host, query, pid) && pid > 0 && query->pid <= 0) {
        devices__resume(host, query->key, limits__restore);
    }
    if (status == INSTANCE_STOPPED) {
        query->runtime->remove_cgroups(query->groups); /* a killed monitor leaves them behind */
    }
    json_decref(query->groups);
    free(query->key);
    free(query);
}

/* Finds the container whose init has this pidfd or, with -1, an unsettled one that is due. The caller holds the
 * registry lock. */
static struct status_query *find_exited(struct host *host, int fd)
{
    int64_t now = time_mono_ms();
    for (struct instance *one = instances__first(host); one != NULL; one = one->hh.next) {
        if (fd < 0 ? !one->unsettled || one->settle_at > now : one->pidfd != fd)
            continue;
        one->unsettled = false;
        instances__unwatch(host, one);
        struct status_query *query = xcalloc(1, sizeof(*query));
        *query =
            (struct status_query){xstrdup(one->key), json_incref(one->groups), one->pid, one->generation, one->runtime};
        return query;
    }
    return NULL;
}

static void report_events(struct host *host)
{
    for (;;) {
        struct status_event *event = registry__next_event(host);
        status_streams__send(host, event); /* also without an event, so that new streams get their first message */
        if (event == NULL) {
            return;
        }
        if (host->config.status_changed != NULL) {
            InstanceStatus status = COVEY__INTERNAL__V1__INSTANCE_STATUS__INIT;
            status.project = event->project;
            status.name = event->name;
            status.status_code = event->status;
            status.pid = event->pid;
            status.changed_at = event->changed_at;
            status.halted = event->halted;
            host->config.status_changed(host->config.ud, &status);
        }
        status_event_free(event);
    }
}

/* Queries the container's status in a new thread. Returns false if there is no such container. */
static bool start_status_query(struct host *host, int fd)
{
    struct error err = ERROR_INIT;
    registry__lock(host);
    struct status_query *query = host->stopping ? NULL : find_exited(host, fd);
    registry__unlock(host);
    if (query && host__thread(host, run_status_query, query, &err)) {
        log_error("host.settle", "instance=%s text=\"%s\"", query->key, err.text);
        run_status_query(host, query);
    }
    return query != NULL;
}

static void *watcher_main(void *arg)
{
    struct host *host = arg;
    do {
        int fds[REGISTRY_POLL_FDS_MAX];
        const size_t count = registry__poll(host, WATCH_TICK_MS, fds);
        for (size_t i = 0; i < count; i++) {
            if (!hotplug__event(host, fds[i]) && !host_sources__event(fds[i])) {
                start_status_query(host, fds[i]);
            }
        }
        while (start_status_query(host, -1)) {
        }
        report_events(host);
        exec__tick(host);
        host->watcher->tick(host);
    } while (!host->stopping);
    report_events(host);
    return NULL;
}

static void resume_containers(struct host *host, void *arg)
{
    json_t *keys = instances__keys(host);
    for (size_t i = 0; i < json_array_size(keys) && !host->stopping; i++) {
        devices__resume(host, json_string_value(json_array_get(keys, i)), limits__restore);
    }
    json_decref(keys);
}

void watcher__init(struct host *host)
{
    host->watcher = xcalloc(1, sizeof *host->watcher);
    pthread_mutex_init(&host->watcher->lock, NULL);
}

int watcher__start(struct host *host, void (*tick)(struct host *host), struct error *err)
{
    host->watcher->tick = tick;
    const int failed = pthread_create(&host->watcher->thread, NULL, watcher_main, host);
    return failed == 0 ? STATUS_OK
                       : error_set(err, STATUS_RESOURCE_EXHAUSTED, "Failed to start a thread: %s", strerror(failed));
}

void watcher__resume_all(struct host *host)
{
    struct error err = ERROR_INIT;
    if (host__thread(host, resume_containers, NULL, &err) != STATUS_OK) {
        log_warn("host.devices", "text=\"%s\"", err.text);
    }
}

void watcher__join(struct host *host)
{
    pthread_join(host->watcher->thread, NULL);
}

void watcher__free(struct host *host)
{
    status_streams__end_all(host);
    pthread_mutex_destroy(&host->watcher->lock);
    free(host->watcher);
}
