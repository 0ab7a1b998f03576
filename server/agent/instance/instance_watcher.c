/* The thread that notices when a container's init dies, and tells of changes in their order. It never asks liblxc itself: a thread for
 * each question does, by the helper. */
#include "server/agent/devices/devices.h"
#include "server/agent/registry/ends.h"
#include "server/agent/registry/instances_private.h"
#include "server/agent/transfer/migrate.h"
#include "server/agent/transfer/streams.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <unistd.h>

enum { WATCH_EVENTS = 64, WATCH_TICK_MS = 1000, SETTLE_TRIES = 3 };

struct settle {
    char *key;
    json_t *groups;
    int64_t pid;
    uint64_t generation;
};

/* A thread's work: the init of a container died; is it stopped or did it reboot? A monitor that does not answer is asked again later. */
static void settle_run(struct host *host, void *arg)
{
    struct settle *settle = arg;
    int64_t pid = 0;
    int status = INSTANCE_ERROR;
    for (int i = 0; i < SETTLE_TRIES && status == INSTANCE_ERROR && !instances__stopping(host); i++) {
        json_t *in = instances__container_args(host, settle->key), *answer = NULL;
        struct error err = ERROR_INIT;
        json_object_set_new(in, "pid", json_integer(settle->pid));
        if (host__helper(host, "settle", in, HELPER_SETTLE_MS_MAX, &answer, &err))
            log_warn("host.settle", "instance=%s text=\"%s\"", settle->key, err.text);
        else
            status = instances__status_of(answer, &pid);
        json_decref(answer);
    }
    const bool alone = status == INSTANCE_STOPPED && ends__was_alone(host, settle->key, settle->pid > 0);
    pthread_mutex_lock(&host->lock);
    struct instance *one = instances__find(host, settle->key);
    bool ends = status == INSTANCE_STOPPED && one && one->generation == settle->generation && !one->busy;
    if (ends) { /* what it had on the host is gone before anybody hears that it has stopped */
        one->busy = true;
        pthread_mutex_unlock(&host->lock);
        devices__ended(host, settle->key);
        pthread_mutex_lock(&host->lock);
    }
    if (one && one->generation == settle->generation) { /* else someone knows better meanwhile */
        one->halted = alone;
        if (status == INSTANCE_ERROR)
            instances__unsettle(host, one, HOST_SETTLE_AGAIN_MS);
        else
            instances__set_status(host, one, status, pid);
    }
    if (ends)
        instances__release(host, one);
    const bool found = pid > 0 && settle->pid <= 0; /* its state was not known: it may have run all the time */
    bool rebooted = pid > 0 && pid != settle->pid, late = status == INSTANCE_STOPPED && !ends;
    bool works = one && (rebooted || late) && instances__take(host, one, ERROR_IGNORED) == STATUS_OK;
    one = works ? instances__find(host, settle->key) : NULL; /* it may have waited */
    pthread_mutex_unlock(&host->lock);
    if (one && found) {
        instances__note_run(host, one->key);
    } else if (one && rebooted) {
        limits__restore(host, one->key);
        devices__restore(host, one->key, pid);
        instances__note_run(host, one->key);
    } else if (one && instances__look(host, one, NULL) == INSTANCE_STOPPED) {
        devices__ended(host, one->key);
    }
    if (one)
        instances__leave(host, one);
    if (one && found)
        devices__resume_one(host, settle->key);
    if (status == INSTANCE_STOPPED)
        own_groups__remove(settle->groups); /* a monitor that was killed left them */
    json_decref(settle->groups);
    free(settle->key);
    free(settle);
}

/* host->lock held: a container whose init ended: the one behind this descriptor, or (fd -1) one that could not be watched. */
static struct settle *init_died(struct host *host, int fd)
{
    struct instance *one, *next;
    int64_t now = time_mono_ms();
    HASH_ITER(hh, host->instances, one, next)
    {
        if (fd < 0 ? !one->unsettled || one->settle_at > now : one->pidfd != fd)
            continue;
        one->unsettled = false;
        instances__unwatch(host, one);
        struct settle *settle = xcalloc(1, sizeof(*settle));
        *settle = (struct settle){xstrdup(one->key), json_incref(one->groups), one->pid, one->generation};
        return settle;
    }
    return NULL;
}

static void tell_events(struct host *host)
{
    for (;;) {
        pthread_mutex_lock(&host->lock);
        struct status_event *event = host->events;
        if (event && !(host->events = event->next))
            host->events_tail = &host->events;
        pthread_mutex_unlock(&host->lock);
        service__tell(host, event); /* also with NULL: new streams get their first message */
        if (!event)
            return;
        if (host->config.status_changed) {
            InstanceStatus status = COVEY__INTERNAL__V1__INSTANCE_STATUS__INIT;
            status.project = event->project;
            status.name = event->name;
            status.status_code = event->status;
            status.pid = event->pid;
            status.changed_at = event->changed_at;
            status.halted = event->halted;
            host->config.status_changed(host->config.ud, &status);
        }
        free(event->project);
        free(event->name);
        free(event);
    }
}

/* Asks what became of the container in a thread of its own; false if there was none to ask for. */
static bool settle_start(struct host *host, int fd)
{
    struct error err = ERROR_INIT;
    pthread_mutex_lock(&host->lock);
    struct settle *settle = host->stopping ? NULL : init_died(host, fd);
    pthread_mutex_unlock(&host->lock);
    if (settle && host__thread(host, settle_run, settle, &err)) {
        log_error("host.settle", "instance=%s text=\"%s\"", settle->key, err.text);
        settle_run(host, settle);
    }
    return settle != NULL;
}

void *instances__watcher(void *arg)
{
    struct host *host = arg;
    for (bool end = false; !end;) {
        struct epoll_event events[WATCH_EVENTS];
        int n = epoll_wait(host->epoll_fd, events, WATCH_EVENTS, WATCH_TICK_MS);
        for (int i = 0; i < n; i++) {
            uint64_t count;
            if (events[i].data.fd == host->wake_fd) {
                if (read(host->wake_fd, &count, sizeof(count)) < 0 && errno != EAGAIN)
                    log_warn("host.wake", "errno=%d", errno);
                continue;
            }
            if (!hotplug__event(host, events[i].data.fd))
                settle_start(host, events[i].data.fd);
        }
        while (settle_start(host, -1))
            ;
        tell_events(host);
        exec__tick(host);
        migrate__tick(host, false);
        streams__tick(host);
        pthread_mutex_lock(&host->lock);
        end = host->stopping;
        pthread_mutex_unlock(&host->lock);
    }
    tell_events(host);
    return NULL;
}
