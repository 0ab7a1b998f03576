/* Keeps Ceph serving while several hosts shut down at once, as a UPS makes them do; see ceph.h. The members tell each
 * other of their shutdowns in the monitors' key-value store, because covey's own quorum may end first. A member's key
 * is STOPPED, or the time at which it last confirmed that it is stopping instances. Runs on the daemon's main thread,
 * beside one thread for the confirmations. */
#include "internal.h"

#include "proto/core/time_units.h"
#include "server/agent/ceph/tool.h"
#include "server/agent/system/threads.h"
#include "server/agent/transfer/shared_pools.h"
#include <inttypes.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <unistd.h>

#define KEYS "covey/shutdown/"
#define STOPPED "stopped"

enum {
    CONFIRM_MS = 10 * 1000,
    CONFIRMED_S = 90,           /* a member that has been silent for longer is dead */
    YOUNG_MS = 60 * 1000,       /* the hosts of one UPS begin their shutdowns within this time */
    WAIT_MS = 22 * 60 * 1000,   /* from the start of the shutdown; as long as covey-shutdown.service waits */
    UNMAP_MS = 120 * 1000,      /* unmounting hangs while Ceph does not serve */
    UNMAP_UNANSWERED_MS = 5000, /* if not even the announcement has arrived */
    SILENCES_MAX = 2,           /* an election of the monitors can outlast one question */
    POLL_MS = 3000,
};

static struct {
    bool announced;
    pthread_t thread;
    int64_t begun_ms;
    struct arena arena;
    struct ceph_hosts hosts; /* as of the start, while the leader still knew who is online */
    atomic_bool unanswered;  /* the last confirmation has failed */
    struct waitable_lock lock;
    bool has_stopped; /* protected by the lock */
} own;

static const char *key_of(uint64_t member, struct arena *arena)
{
    return arena_printf(arena, KEYS "%" PRIu64, member);
}

static bool publish(const char *value)
{
    struct arena arena;
    struct error err = ERROR_INIT;
    arena_init(&arena);
    const char *key = key_of(daemon_id(the_daemon), &arena);
    if (ceph_tool_ask(CEPH_WORDS("ceph", "config-key", "set", key, value), &err) != STATUS_OK) {
        log_warn("ceph.shutdown", "text=\"the other members are not told\" error=\"%s\"", err.text);
    }
    arena_clear(&arena);
    return err.code == STATUS_OK;
}

int ceph__withdraw_shutdown(struct arena *arena, struct error *err)
{
    return ceph_tool_ask(CEPH_WORDS("ceph", "config-key", "rm", key_of(daemon_id(the_daemon), arena)), err);
}

static void *confirm_main(void *ud)
{
    for (bool ends = false; !ends;) {
        char *now = xasprintf("%" PRId64, time_unix_ns() / NS_PER_S);
        atomic_store(&own.unanswered, !publish(now));
        free(now);
        pthread_mutex_lock(&own.lock.mutex);
        if (!own.has_stopped) {
            waitable_lock_wait(&own.lock, CONFIRM_MS);
        }
        ends = own.has_stopped;
        pthread_mutex_unlock(&own.lock.mutex);
    }
    return NULL;
}

void ceph_announce_shutdown(void)
{
    if (!ceph_is_managed()) {
        return;
    }
    arena_init(&own.arena);
    waitable_lock_init(&own.lock);
    own.hosts = ceph__list_members(&own.arena);
    own.begun_ms = time_mono_ms();
    own.announced = pthread_create(&own.thread, NULL, confirm_main, NULL) == 0;
    if (!own.announced) {
        log_warn("ceph.shutdown", "text=\"the other members are not told\" error=\"Failed to start a thread\"");
    }
}

/* ---- after the instances ---- */

static void end_confirmations(void)
{
    pthread_mutex_lock(&own.lock.mutex);
    own.has_stopped = true;
    pthread_cond_broadcast(&own.lock.changed);
    pthread_mutex_unlock(&own.lock.mutex);
    pthread_join(own.thread, NULL);
}

/* Returns the phases of own.hosts, or NULL if Ceph does not answer. */
static const enum ceph_shutdown_phase *read_phases(struct arena *arena)
{
    json_t *keys = CEPH_QUERY(CEPH_QUERY_MS, ERROR_IGNORED, "config-key", "dump", KEYS);
    if (keys == NULL) {
        return NULL;
    }
    enum ceph_shutdown_phase *phases = arena_alloc(arena, (own.hosts.count + 1) * sizeof *phases);
    for (size_t i = 0; i < own.hosts.count; i++) {
        const char *value = json_string_value(json_object_get(keys, key_of(own.hosts.list[i].id, arena)));
        int64_t confirmed_s = 0;
        if (value == NULL) {
            phases[i] = CEPH_NO_SHUTDOWN;
        } else if (parse_i64(value, 0, INT64_MAX, &confirmed_s) == 0 &&
                   time_unix_ns() / NS_PER_S - confirmed_s < CONFIRMED_S) {
            phases[i] = CEPH_STOPS_INSTANCES;
        } else {
            phases[i] = CEPH_HAS_STOPPED;
        }
    }
    json_decref(keys);
    return phases;
}

/* Whether Ceph serves without all hosts that are shutting down. Each host announces its shutdown before it asks, so
 * of two that ask at once, at least one counts the other. */
static bool is_spared(const enum ceph_shutdown_phase *phases, struct arena *arena)
{
    struct ceph_state state;
    uint64_t *leaving = arena_alloc(arena, (own.hosts.count + 1) * sizeof *leaving);
    size_t count = 0;
    for (size_t i = 0; i < own.hosts.count; i++) {
        if (phases[i] != CEPH_NO_SHUTDOWN || own.hosts.list[i].id == daemon_id(the_daemon)) {
            leaving[count++] = own.hosts.list[i].id;
        }
    }
    return ceph_state_read(arena, &state, ERROR_IGNORED) == STATUS_OK &&
           ceph_outage_without(&state, leaving, count, arena) == NULL;
}

static const struct ceph_host *find_awaited(const enum ceph_shutdown_phase *phases)
{
    const bool is_young = time_mono_ms() - own.begun_ms < YOUNG_MS;
    return ceph_find_awaited_member(&own.hosts, phases, daemon_id(the_daemon), is_young);
}

/* Ceph falls silent when the other hosts have seen the last member stop before this one has. */
static void await_members(bool (*is_interrupted)(void))
{
    const struct ceph_host *logged = NULL;
    for (int silences = 0; silences < SILENCES_MAX && !is_interrupted(); usleep(POLL_MS * 1000)) {
        const enum ceph_shutdown_phase *phases = read_phases(&own.arena);
        silences = phases == NULL ? silences + 1 : 0;
        if (phases == NULL) {
            continue;
        }
        const struct ceph_host *awaited = find_awaited(phases);
        if (awaited == NULL || (logged == NULL && is_spared(phases, &own.arena))) {
            return;
        }
        if (time_mono_ms() - own.begun_ms >= WAIT_MS) {
            log_warn("ceph.shutdown", "member=%s text=\"no longer waiting for its instances\"", awaited->name);
            return;
        }
        if (awaited != logged) {
            log_info("ceph.shutdown", "member=%s text=\"keeping Ceph running for its instances\"", awaited->name);
            logged = awaited;
        }
    }
}

void ceph_finish_shutdown(bool (*is_interrupted)(void))
{
    if (!own.announced) {
        return;
    }
    if (!host_leave_shared_pools(the_daemon->host, atomic_load(&own.unanswered) ? UNMAP_UNANSWERED_MS : UNMAP_MS)) {
        log_warn("ceph.shutdown", "text=\"no longer waiting for the volumes\"");
    }
    end_confirmations();
    /* The last member asks first, because the others stop Ceph as soon as it has stopped. */
    const bool answers = !atomic_load(&own.unanswered);
    const bool has_daemons = ceph_config_has_daemons();
    const enum ceph_shutdown_phase *phases = answers && has_daemons ? read_phases(&own.arena) : NULL;
    const bool is_last = phases != NULL && find_awaited(phases) == NULL;
    if ((publish(STOPPED) || answers) && has_daemons && !is_last) {
        await_members(is_interrupted);
    }
    arena_clear(&own.arena);
}
