/* See status_streams.h. */
#include "status_streams.h"
#include <stdlib.h>

typedef Covey__Internal__V1__ListInstancesResponse ListResponse;

struct status_stream {
    struct status_stream *next;
    struct rpc_call *call;
    bool fresh; /* has not received the full list yet */
    bool gone;
};

static void stream_closed(struct rpc_call *call, void *ud)
{
    struct host *host = ud;
    pthread_mutex_lock(&host->watcher->lock);
    for (struct status_stream *one = host->watcher->streams; one; one = one->next)
        if (one->call == call)
            one->gone = true;
    pthread_mutex_unlock(&host->watcher->lock);
}

int status_streams__open(struct rpc_call *call, const Covey__Internal__V1__ListInstancesRequest *request,
                         ListResponse **response, struct error *err, void *ud)
{
    struct host *host = ud;
    unsigned count = 0;
    pthread_mutex_lock(&host->watcher->lock);
    for (struct status_stream *one = host->watcher->streams; one; one = one->next)
        count++;
    if (count >= HOST_WATCHERS_MAX || host->stopping) {
        pthread_mutex_unlock(&host->watcher->lock);
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "More than %d watchers of instances", HOST_WATCHERS_MAX);
    }
    struct status_stream *watch = xcalloc(1, sizeof(*watch));
    *watch = (struct status_stream){host->watcher->streams, call, true, false};
    host->watcher->streams = watch;
    pthread_mutex_unlock(&host->watcher->lock);
    rpc_call_on_done(call, stream_closed, host); /* the watcher thread sends the first message */
    return RPC_LATER;
}

static int send_list(struct host *host, struct status_stream *watch, const struct status_event *event)
{
    struct arena arena;
    ListResponse list = COVEY__INTERNAL__V1__LIST_INSTANCES_RESPONSE__INIT;
    InstanceStatus status = COVEY__INTERNAL__V1__INSTANCE_STATUS__INIT, *one = &status;
    arena_init(&arena);
    if (watch->fresh) {
        host_instances(host, &arena, &list.instances, &list.n_instances);
    } else {
        status.project = event->project;
        status.name = event->name;
        status.status_code = event->status;
        status.pid = event->pid;
        status.changed_at = event->changed_at;
        list.instances = &one;
        list.n_instances = 1;
    }
    watch->fresh = false;
    int rc = rpc_try_send(watch->call, &list.base, ERROR_IGNORED);
    arena_clear(&arena);
    return rc;
}

/* Only the watcher thread removes entries, so it can walk the list without the lock while it sends. */
void status_streams__send(struct host *host, const struct status_event *event)
{
    pthread_mutex_lock(&host->watcher->lock);
    struct status_stream *first = host->watcher->streams;
    pthread_mutex_unlock(&host->watcher->lock);
    for (struct status_stream *one = first; one; one = one->next) {
        if (one->gone || (!event && !one->fresh))
            continue;
        if (send_list(host, one, event)) { /* a client that reconnects gets the full list again */
            struct error err = ERROR_INIT;
            error_set(&err, STATUS_RESOURCE_EXHAUSTED, "The watcher is too slow");
            rpc_finish(one->call, NULL, err.code, &err);
            one->gone = true;
        }
    }
    struct status_stream *dead = NULL;
    pthread_mutex_lock(&host->watcher->lock);
    for (struct status_stream **at = &host->watcher->streams; *at;) {
        struct status_stream *one = *at;
        if (!one->gone) {
            at = &one->next;
            continue;
        }
        *at = one->next;
        one->next = dead;
        dead = one;
    }
    pthread_mutex_unlock(&host->watcher->lock);
    while (dead) {
        struct status_stream *one = dead;
        dead = one->next;
        rpc_finish(one->call, NULL, STATUS_CANCELLED, NULL);
        rpc_call_unref(one->call);
        free(one);
    }
}

void status_streams__end_all(struct host *host)
{
    pthread_mutex_lock(&host->watcher->lock);
    struct status_stream *one = host->watcher->streams;
    host->watcher->streams = NULL;
    pthread_mutex_unlock(&host->watcher->lock);
    while (one) {
        struct status_stream *next = one->next;
        struct error err = ERROR_INIT;
        error_set(&err, STATUS_UNAVAILABLE, "This member is shutting down");
        rpc_finish(one->call, NULL, err.code, &err);
        rpc_call_unref(one->call);
        free(one);
        one = next;
    }
}
