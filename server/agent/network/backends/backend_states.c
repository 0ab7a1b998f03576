/* See backend_states.h. */
#include "backend_states.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    /* For a backend that is neither online nor failed. TCP would repeat its first packet ever more rarely. */
    SHORT_TIMEOUT_MS = 1000,
    /* The pause between the probes of an awaited backend is a part of the time that it has been awaited. */
    AWAITED_PAUSE_DIVISOR = 10,
    TCP_PAUSE_MS_MIN = 100,
    UDP_PAUSE_MS_MIN = 1000, /* Linux reports a closed port only once a second, and silence counts as an answer */
    DRAINING_PAUSE_MS = 1000,
    DRAINING_FAILURES = 3, /* then it has stopped, even if no release arrives */
};

/* ---- transitions ---- */

int backend_rank(const struct backend *backend)
{
    return (int)(backend->state == BACKEND_FAILED ? BACKEND_AWAITED : backend->state);
}

const char *backend_status(const struct backend *backend)
{
    static const char *const names[] = {[BACKEND_ONLINE] = "online",
                                        [BACKEND_UNKNOWN] = "unknown",
                                        [BACKEND_DRAINING] = "draining",
                                        [BACKEND_AWAITED] = "offline",
                                        [BACKEND_FAILED] = "offline"};
    return names[backend->state];
}

static void set_state(struct balancer_state *balancer, struct backend *backend, enum backend_state state,
                      int64_t now_ms)
{
    const int rank = backend_rank(backend);
    backend->state = state;
    backend->streak = 0;
    backend->since_ms = now_ms;
    balancer->changed = balancer->changed || rank != backend_rank(backend);
}

static void probe_again(struct backend_states *states, struct backend *backend, int64_t due_ms)
{
    backend->serial = ++states->serial;
    backend->due_ms = due_ms;
}

int64_t backend_begin_probe(const struct balancer_state *balancer, struct backend *backend)
{
    backend->due_ms = INT64_MAX;
    return backend->state == BACKEND_ONLINE || backend->state == BACKEND_FAILED ? balancer->settings.timeout_ms
                                                                                : SHORT_TIMEOUT_MS;
}

static enum backend_state next_state(const struct balancer_settings *settings, struct backend *backend, bool answered,
                                     int64_t now_ms)
{
    backend->streak = answered == (backend->state == BACKEND_FAILED) ? backend->streak + 1 : 0;
    switch (backend->state) {
    case BACKEND_ONLINE:
        return backend->streak >= settings->failure_count ? BACKEND_FAILED : BACKEND_ONLINE;
    case BACKEND_FAILED:
        return backend->streak >= settings->success_count ? BACKEND_ONLINE : BACKEND_FAILED;
    case BACKEND_DRAINING:
        if (backend->streak < DRAINING_FAILURES && now_ms < backend->held_until_ms) {
            return BACKEND_DRAINING;
        }
        break;
    case BACKEND_UNKNOWN:
    case BACKEND_AWAITED:
        break;
    }
    return answered ? BACKEND_ONLINE : BACKEND_AWAITED;
}

static int64_t next_probe_ms(const struct balancer_settings *settings, const struct backend *backend, int64_t begun_ms)
{
    if (backend->state == BACKEND_DRAINING) {
        return begun_ms + DRAINING_PAUSE_MS;
    }
    if (backend->state != BACKEND_AWAITED) {
        return settings->checks_health ? begun_ms + settings->interval_ms : INT64_MAX;
    }
    const int64_t shortest_ms = backend->udp ? UDP_PAUSE_MS_MIN : TCP_PAUSE_MS_MIN;
    const int64_t pause_ms = (begun_ms - backend->since_ms) / AWAITED_PAUSE_DIVISOR;
    return begun_ms + (pause_ms < shortest_ms             ? shortest_ms
                       : pause_ms < settings->interval_ms ? pause_ms
                                                          : settings->interval_ms);
}

void backend_end_probe(struct balancer_state *balancer, struct backend *backend, bool answered, int64_t begun_ms,
                       int64_t now_ms)
{
    enum backend_state next = next_state(&balancer->settings, backend, answered, now_ms);
    if (backend->state == BACKEND_DRAINING && next != BACKEND_DRAINING) {
        backend->held_until_ms = 0;
    }
    if (next == BACKEND_ONLINE && now_ms < backend->held_until_ms) {
        next = BACKEND_DRAINING; /* It was down when the draining began. */
    }
    if (next != backend->state) {
        set_state(balancer, backend, next, now_ms);
    }
    backend->due_ms = next_probe_ms(&balancer->settings, backend, begun_ms);
}

void backend_drain(struct backend_states *states, struct balancer_state *balancer, struct backend *backend,
                   int64_t hold_ms, int64_t now_ms)
{
    backend->held_until_ms = now_ms + hold_ms;
    if (backend_rank(backend) < BACKEND_DRAINING) {
        set_state(balancer, backend, BACKEND_DRAINING, now_ms);
        probe_again(states, backend, now_ms + DRAINING_PAUSE_MS);
    }
}

void backend_states_end_stale_drains(struct backend_states *states, uint64_t term)
{
    for (struct balancer_state *balancer = states->balancers; balancer != NULL; balancer = balancer->hh.next) {
        for (struct backend *backend = balancer->backends; backend != NULL; backend = backend->hh.next) {
            if (backend->held_term != 0 && backend->held_term < term) {
                backend->held_until_ms = 0;
            }
        }
    }
}

void backend_release(struct backend_states *states, struct balancer_state *balancer, struct backend *backend,
                     int64_t now_ms)
{
    backend->held_until_ms = 0;
    set_state(balancer, backend, BACKEND_AWAITED, now_ms);
    probe_again(states, backend, now_ms);
}

/* ---- the table ---- */

struct balancer_state *backend_states_find(const struct backend_states *states, const char *network, const char *listen)
{
    struct balancer_state *balancer = NULL;
    char *key = xasprintf("%s %s", network, listen);
    HASH_FIND_STR(states->balancers, key, balancer);
    free(key);
    return balancer;
}

static struct backend *find_in(const struct backend *backends, const char *key)
{
    struct backend *backend = NULL;
    HASH_FIND_STR(backends, key, backend);
    return backend;
}

struct backend *backend_find(const struct balancer_state *balancer, const char *key)
{
    return balancer != NULL ? find_in(balancer->backends, key) : NULL;
}

static void free_backends(struct backend *backends)
{
    struct backend *next = backends;
    HASH_CLEAR(hh, backends);
    while (next != NULL) {
        struct backend *backend = next;
        next = backend->hh.next;
        free(backend->key);
        free(backend);
    }
}

static void free_balancer(struct balancer_state *balancer)
{
    free_backends(balancer->backends);
    free(balancer->key);
    free(balancer->network);
    free(balancer->listen);
    free(balancer);
}

void backend_states_clear(struct backend_states *states)
{
    struct balancer_state *next = states->balancers;
    HASH_CLEAR(hh, states->balancers);
    while (next != NULL) {
        struct balancer_state *balancer = next;
        next = balancer->hh.next;
        free_balancer(balancer);
    }
}

/* `old` is NULL for a new backend. */
static struct backend *create_backend(const struct balancer_endpoint *endpoint, const struct backend *old,
                                      int64_t now_ms)
{
    struct backend *backend = xcalloc(1, sizeof *backend);
    *backend = old != NULL ? *old : (struct backend){.state = BACKEND_UNKNOWN, .since_ms = now_ms};
    backend->key = xstrdup(endpoint->key);
    backend->udp = str_eq(endpoint->listen->protocol, "udp");
    backend->port = endpoint->port;
    snprintf(backend->address, sizeof backend->address, "%s", endpoint->address);
    return backend;
}

static void replace_backends(struct backend_states *states, struct balancer_state *state,
                             const Covey__V1__NetworkLoadBalancer *balancer, int64_t now_ms)
{
    struct arena arena;
    arena_init(&arena);
    const struct balancer_endpoints endpoints = balancer_list_endpoints(balancer, false, &arena);
    struct backend *old = state->backends;
    state->backends = NULL;
    state->settings = balancer_read_settings(balancer);
    for (size_t i = 0; i < endpoints.count; i++) {
        const char *key = endpoints.items[i].key;
        if (backend_find(state, key) != NULL) {
            continue;
        }
        struct backend *backend = create_backend(&endpoints.items[i], find_in(old, key), now_ms);
        HASH_ADD_KEYPTR(hh, state->backends, backend->key, strlen(backend->key), backend);
        if (backend->state == BACKEND_FAILED && !state->settings.checks_health) {
            set_state(state, backend, BACKEND_AWAITED, now_ms);
        }
        probe_again(states, backend,
                    backend->state != BACKEND_ONLINE || state->settings.checks_health ? now_ms : INT64_MAX);
    }
    free_backends(old);
    arena_clear(&arena);
}

void backend_states_update(struct backend_states *states, const char *network, const char *listen,
                           const Covey__V1__NetworkLoadBalancer *balancer, int64_t now_ms)
{
    struct balancer_state *state = backend_states_find(states, network, listen);
    if (balancer == NULL) {
        if (state != NULL) {
            HASH_DEL(states->balancers, state);
            free_balancer(state);
        }
        return;
    }
    if (state == NULL) {
        state = xcalloc(1, sizeof *state);
        state->key = xasprintf("%s %s", network, listen);
        state->network = xstrdup(network);
        state->listen = xstrdup(listen);
        HASH_ADD_KEYPTR(hh, states->balancers, state->key, strlen(state->key), state);
    }
    replace_backends(states, state, balancer, now_ms);
}

json_t *backend_states_save(const struct backend_states *states)
{
    json_t *saved = json_object();
    for (const struct balancer_state *balancer = states->balancers; balancer != NULL; balancer = balancer->hh.next) {
        json_t *keys = json_array();
        for (const struct backend *backend = balancer->backends; backend != NULL; backend = backend->hh.next) {
            if (backend_rank(backend) >= BACKEND_DRAINING) {
                json_array_append_new(keys, json_string(backend->key));
            }
        }
        if (json_array_size(keys) > 0) {
            json_object_set(saved, balancer->key, keys);
        }
        json_decref(keys);
    }
    return saved;
}

void backend_states_restore(struct backend_states *states, const json_t *saved, int64_t now_ms)
{
    for (struct balancer_state *balancer = states->balancers; balancer != NULL; balancer = balancer->hh.next) {
        const json_t *keys = json_object_get(saved, balancer->key);
        for (size_t i = 0; i < json_array_size(keys); i++) {
            const char *key = json_string_value(json_array_get(keys, i));
            struct backend *backend = key != NULL ? backend_find(balancer, key) : NULL;
            if (backend != NULL) {
                backend_release(states, balancer, backend, now_ms);
            }
        }
    }
}
