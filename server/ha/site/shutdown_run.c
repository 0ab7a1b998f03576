/* See shutdown_run.h. A host asks systemd to power off as soon as it learns of the shutdown, and does its work when
 * systemd stops the daemon. No member coordinates that work, so each host finishes whichever others lose power. */
#include "shutdown_run.h"

#include "host_power.h"
#include "server/cluster/members.h"
#include "server/ha/incidents/reboots.h"
#include "server/ha/replicas/shutdown.h"
#include "server/services/ceph/ceph.h"
#include "server/services/instances/run/shutdown.h"
#include "site.h"

#include <pthread.h>
#include <stdatomic.h>
#include <unistd.h>

enum {
    POLL_MS = 250,
    SILENCE_MS = 15000, /* a host that has not answered for this long is taken to be off */
};

typedef Covey__Internal__V1__ShutdownProgress ShutdownProgress;

struct shutdown_peer {
    const HostBoot *host;
    int64_t priority, silent_since_ms; /* the latter is 0 while it answers */
    bool abandoned;                    /* it is no longer asked */
    atomic_bool finished;
};

static struct {
    pthread_mutex_t lock; /* held from the request to systemd until `list` is set, so that the stop finds the list */
    struct arena arena;
    HostList *_Atomic list; /* set once, after the next three */
    struct shutdown_peer *peers;
    size_t peer_count;
    int64_t until_ms;
    _Atomic int64_t priority; /* these two are its ShutdownProgress */
    atomic_bool finished;
    bool (*is_interrupted)(void); /* belongs to the main thread */
} own = {.lock = PTHREAD_MUTEX_INITIALIZER, .priority = INT64_MAX};

/* ---- joining ---- */

static int begin_locked(const HostList *list, struct error *err)
{
    const uint64_t self = daemon_id(the_daemon);
    const char *boot = "";
    for (size_t i = 0; i < list->n_hosts; i++) {
        if (list->hosts[i]->member == self) {
            boot = list->hosts[i]->boot;
        }
    }
    if (host_power_request(HOST_POWER_OFF, boot, err) != STATUS_OK) {
        return (int)err->code;
    }
    arena_init(&own.arena);
    HostList *copy = (HostList *)codec_copy(&list->base, &own.arena);
    own.peers = arena_alloc(&own.arena, copy->n_hosts * sizeof *own.peers);
    for (size_t i = 0; i < copy->n_hosts; i++) {
        if (copy->hosts[i]->member != self) {
            own.peers[own.peer_count++] = (struct shutdown_peer){.host = copy->hosts[i], .priority = INT64_MAX};
        }
    }
    own.until_ms = time_mono_ms() + copy->timeout_s * 1000;
    atomic_store(&own.list, copy);
    return STATUS_OK;
}

const HostList *site__shutdown_hosts(void)
{
    return atomic_load(&own.list);
}

int site__begin_shutdown(const HostList *list, struct error *err)
{
    pthread_mutex_lock(&own.lock);
    const int status = site__shutdown_hosts() == NULL ? begin_locked(list, err) : STATUS_OK;
    pthread_mutex_unlock(&own.lock);
    return status;
}

int site__join_shutdown(struct rpc_call *call, const JoinShutdownRequest *request, ShutdownProgress **response,
                        struct error *err, void *ud)
{
    if (request->list == NULL) {
        return error_invalid(err, "list", "The list of hosts is required");
    }
    if (site__begin_shutdown(request->list, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < own.peer_count; i++) { /* the caller may be off before it is asked again */
        if (own.peers[i].host->member == request->finished_member) {
            atomic_store(&own.peers[i].finished, true);
        }
    }
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    covey__internal__v1__shutdown_progress__init(*response);
    (*response)->priority = atomic_load(&own.priority);
    (*response)->finished = atomic_load(&own.finished);
    return STATUS_OK;
}

int site_shutdown_check_start(struct error *err)
{
    return site__shutdown_hosts() == NULL ? STATUS_OK
                                          : error_set(err, STATUS_UNAVAILABLE, "The cluster is shutting down");
}

/* ---- waiting for the other hosts ---- */

/* The question also passes the shutdown on, in case the member that began it could not. */
static void ask_peer(void *ud, size_t index, struct arena *arena)
{
    const JoinShutdownRequest *request = ud;
    struct shutdown_peer *peer = &own.peers[index];
    const int64_t asked_ms = time_mono_ms();
    ProtobufCMessage *answer = NULL;
    struct error err = ERROR_INIT;
    if (peer->abandoned) {
        return;
    }
    if (site__call(peer->host->member, "JoinShutdown", &request->base, &answer, arena, &err) == STATUS_OK) {
        const ShutdownProgress *progress = (const ShutdownProgress *)answer;
        peer->silent_since_ms = 0;
        peer->priority = progress->priority;
        if (progress->finished) {
            atomic_store(&peer->finished, true);
        }
    } else if (peer->silent_since_ms == 0) {
        peer->silent_since_ms = asked_ms;
    } else if (time_mono_ms() - peer->silent_since_ms >= SILENCE_MS) {
        log_warn("site.shutdown", "member=%s text=\"no longer waiting\" error=\"%s\"", peer->host->name, err.text);
        peer->abandoned = true;
    }
}

static const struct shutdown_peer *find_slower_peer(void)
{
    for (struct shutdown_peer *peer = own.peers; peer < own.peers + own.peer_count; peer++) {
        if (!peer->abandoned && !atomic_load(&peer->finished) &&
            (atomic_load(&own.finished) || peer->priority > atomic_load(&own.priority))) {
            return peer;
        }
    }
    return NULL;
}

/* Waits until the others have come as far as this host. */
static void await_peers(int64_t until_ms)
{
    JoinShutdownRequest request = COVEY__INTERNAL__V1__JOIN_SHUTDOWN_REQUEST__INIT;
    const struct shutdown_peer *logged = NULL;
    request.list = atomic_load(&own.list);
    request.finished_member = atomic_load(&own.finished) ? daemon_id(the_daemon) : 0;
    while (time_mono_ms() < until_ms && !own.is_interrupted()) {
        members_each(own.peer_count, ask_peer, &request);
        const struct shutdown_peer *slower = find_slower_peer();
        if (slower == NULL) {
            return;
        }
        if (slower != logged) {
            log_info("site.shutdown", "member=%s text=\"waiting for that host\"", slower->host->name);
            logged = slower;
        }
        usleep(POLL_MS * 1000);
    }
    log_warn("site.shutdown", "text=\"no time is left to wait for other hosts\"");
}

/* Half of the time is kept for the replicas, because the last changes matter more than the order. */
static void await_turn(int64_t priority)
{
    atomic_store(&own.priority, priority);
    await_peers(own.until_ms - site__shutdown_hosts()->timeout_s * 1000 / 2);
}

/* ---- the stop ---- */

static bool skips_recovery(void)
{
    return true;
}

bool site_shutdown_run(bool (*is_interrupted)(void))
{
    host_power_note_stop();
    pthread_mutex_lock(&own.lock);
    const bool has_begun = site__shutdown_hosts() != NULL;
    pthread_mutex_unlock(&own.lock);
    if (!has_begun) {
        atomic_store(&own.finished, true); /* a shutdown that arrives later must not wait for this host */
        return false;
    }
    own.is_interrupted = is_interrupted;
    log_info("site.shutdown", "hosts=%zu text=\"stopping the instances\"", own.peer_count + 1);
    replicas_shutdown_begin();
    ceph_announce_shutdown();
    reboot_announce();
    instances_stop_in_turns(the_daemon, await_turn);
    atomic_store(&own.priority, INT64_MIN);
    replicas_shutdown_end_by(own.until_ms);
    ceph_prepare_shutdown(skips_recovery);
    atomic_store(&own.finished, true);
    await_peers(own.until_ms); /* they need the quorum, and this host's pools for their replicas */
    log_info("site.shutdown", "text=\"ready to power off\"");
    return true;
}
