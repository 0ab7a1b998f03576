/* The registry's lock, its queue of status changes, and the descriptors that the watcher thread waits for. */
#include "registry.h"

#include "registry_state.h"
#include "server/agent/system/threads.h"
#include <errno.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <unistd.h>

int registry__init(struct host *host, struct error *err)
{
    struct registry *registry = xcalloc(1, sizeof *registry);
    host->registry = registry;
    waitable_lock_init(&registry->lock);
    registry->events_tail = &registry->events;
    registry->epoll_fd = epoll_create1(EPOLL_CLOEXEC);
    registry->wake_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    if (registry->epoll_fd < 0 || registry->wake_fd < 0 || !registry__watch_fd(host, registry->wake_fd)) {
        return error_errno(err, errno, "Failed to watch containers");
    }
    return STATUS_OK;
}

void registry__free(struct host *host)
{
    struct registry *registry = host->registry;
    while (registry->instances != NULL) {
        instances__drop(host, registry->instances);
    }
    for (struct status_event *event; (event = registry__next_event(host)) != NULL;) {
        status_event_free(event);
    }
    if (registry->epoll_fd >= 0) {
        close(registry->epoll_fd);
    }
    if (registry->wake_fd >= 0) {
        close(registry->wake_fd);
    }
    waitable_lock_destroy(&registry->lock);
    free(registry);
}

void registry__lock(struct host *host)
{
    pthread_mutex_lock(&host->registry->lock.mutex);
}

void registry__unlock(struct host *host)
{
    pthread_mutex_unlock(&host->registry->lock.mutex);
}

void registry__wait(struct host *host, int64_t ms)
{
    waitable_lock_wait(&host->registry->lock, ms);
}

void registry__notify(struct host *host)
{
    pthread_cond_broadcast(&host->registry->lock.changed);
}

void registry__wake_poll(struct host *host)
{
    const uint64_t count = 1;
    if (write(host->registry->wake_fd, &count, sizeof count) < 0 && errno != EAGAIN) {
        log_warn("host.wake", "errno=%d", errno);
    }
}

void registry__wake_all(struct host *host)
{
    registry__lock(host);
    registry__notify(host);
    registry__unlock(host);
    registry__wake_poll(host);
}

bool registry__watch_fd(struct host *host, int fd)
{
    struct epoll_event event = {.events = EPOLLIN, .data.fd = fd};
    return epoll_ctl(host->registry->epoll_fd, EPOLL_CTL_ADD, fd, &event) == 0;
}

void registry__unwatch_fd(struct host *host, int fd)
{
    epoll_ctl(host->registry->epoll_fd, EPOLL_CTL_DEL, fd, NULL);
}

size_t registry__poll(struct host *host, int ms, int fds[REGISTRY_POLL_FDS_MAX])
{
    const struct registry *registry = host->registry;
    struct epoll_event events[REGISTRY_POLL_FDS_MAX];
    const int ready = epoll_wait(registry->epoll_fd, events, REGISTRY_POLL_FDS_MAX, ms);
    size_t count = 0;
    for (int i = 0; i < ready; i++) {
        uint64_t wakes;
        if (events[i].data.fd != registry->wake_fd) {
            fds[count++] = events[i].data.fd;
        } else if (read(registry->wake_fd, &wakes, sizeof wakes) < 0 && errno != EAGAIN) {
            log_warn("host.wake", "errno=%d", errno);
        }
    }
    return count;
}

struct status_event *registry__next_event(struct host *host)
{
    struct registry *registry = host->registry;
    registry__lock(host);
    struct status_event *event = registry->events;
    if (event != NULL) {
        registry->events = event->next;
    }
    if (registry->events == NULL) {
        registry->events_tail = &registry->events;
    }
    registry__unlock(host);
    return event;
}

void status_event_free(struct status_event *event)
{
    free(event->project);
    free(event->name);
    free(event);
}

struct instance *instances__first(struct host *host)
{
    return host->registry->instances;
}

int instances__look_init(struct host *host, const struct instance *one, int64_t *init_pid)
{
    registry__lock(host);
    const int status = one->status;
    *init_pid = one->init_pid;
    registry__unlock(host);
    return status;
}

const struct runtime *instances__runtime(struct host *host, const char *key)
{
    registry__lock(host);
    const struct instance *one = instances__find(host, key);
    const struct runtime *runtime = one != NULL ? one->runtime : runtime_default(host);
    registry__unlock(host);
    return runtime;
}

json_t *instances__keys(struct host *host)
{
    json_t *keys = json_array();
    registry__lock(host);
    for (const struct instance *one = instances__first(host); one != NULL; one = one->hh.next) {
        json_array_append_new(keys, json_string(one->key));
    }
    registry__unlock(host);
    return keys;
}
