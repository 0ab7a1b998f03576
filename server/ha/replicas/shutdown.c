/* See shutdown.h. */
#include "shutdown.h"

#include "replicas.h"
#include "server/cluster/cluster.h"
#include "server/core/base/keys.h"
#include "server/core/scheduler/self_request.h"
#include <pthread.h>
#include <stdatomic.h>

enum { SENDERS = 4, MINUTE_MS = 60000, MINUTES_MAX = 24 * 60 };

static int count_replicas(struct sql *sql, void *ud, struct error *err)
{
    return sql_get_int(sql, ud, err, "SELECT count(*) FROM instances_replicas", "");
}

void replicas_shutdown_begin(void)
{
    struct error err = ERROR_INIT;
    int64_t replicas = 0;
    if (!daemon_clustered(the_daemon)) {
        return;
    }
    /* The replicas of other members matter too, because the quorum may leave with this one. A member without a copy of
     * the database has no vote. */
    daemon_read(the_daemon, DB_LOCAL, count_replicas, &replicas, NULL, ERROR_IGNORED);
    if (guard_announce_shutdown(replicas > 0, &err) != STATUS_OK) {
        log_warn("replicas.shutdown", "text=\"the shutdown could not be announced\" error=\"%s\"", err.text);
    }
}

struct last_updates {
    Covey__Internal__V1__ReplicatedInstance **instances;
    size_t count;
    atomic_size_t next;
    int64_t until_ms;
};

static int send_one(const Covey__Internal__V1__ReplicatedInstance *instance, int64_t wait_ms, struct arena *arena,
                    struct error *err)
{
    struct self_request request = {.service = "covey.internal.v1.Replicas",
                                   .method = "SendLastChanges",
                                   .request = &instance->base,
                                   .wait_ms = wait_ms};
    if (wait_ms <= 0) {
        return error_set(err, STATUS_DEADLINE_EXCEEDED, "The time limit of the shutdown has passed");
    }
    return self_request_send(&request, arena, err);
}

static void *send_main(void *ud)
{
    struct last_updates *all = ud;
    struct arena arena;
    arena_init(&arena);
    for (size_t i; (i = atomic_fetch_add(&all->next, 1)) < all->count;) {
        struct error err = ERROR_INIT;
        const int status = send_one(all->instances[i], all->until_ms - time_mono_ms(), &arena, &err);
        arena_clear(&arena);
        if (status != STATUS_OK && status != STATUS_ALREADY_EXISTS) {
            log_warn("replicas.shutdown", "instance=%s project=%s error=\"%s\"", all->instances[i]->name,
                     all->instances[i]->project, err.text);
        }
        if (status == STATUS_UNAVAILABLE) { /* there is no leader */
            break;
        }
    }
    return NULL;
}

static void send_all(struct last_updates *all)
{
    pthread_t threads[SENDERS - 1];
    size_t started = 0;
    while (started < SENDERS - 1 && started + 1 < all->count &&
           pthread_create(&threads[started], NULL, send_main, all) == 0) {
        started++;
    }
    send_main(all);
    while (started > 0) {
        pthread_join(threads[--started], NULL);
    }
}

void replicas_shutdown_end(bool send)
{
    const int64_t minutes = config_int("core.shutdown_timeout");
    replicas_shutdown_end_by(send ? time_mono_ms() + (minutes < MINUTES_MAX ? minutes : MINUTES_MAX) * MINUTE_MS : 0);
}

void replicas_shutdown_end_by(int64_t until_ms)
{
    struct last_updates all = {.until_ms = until_ms};
    struct error err = ERROR_INIT;
    struct arena arena;
    arena_init(&arena);
    if (guard_announce_stop(&all.instances, &all.count, &arena, &err) != STATUS_OK) {
        log_warn("replicas.shutdown", "text=\"the last changes cannot be sent\" error=\"%s\"", err.text);
    } else if (until_ms != 0) {
        send_all(&all);
    }
    arena_clear(&arena);
}
