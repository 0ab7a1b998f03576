/* See sync.h. */
#include "sync.h"

#include "server/core/base/cluster_calls.h"

#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>

#define SERVICE "covey.internal.v1.ZoneSource"

enum {
    ROUND_INTERVAL_MS = 1000,
    ROUND_GAP_MS = 20,  /* the shortest pause between two rounds */
    AWAITED_MAX = 1024, /* more than can wait at once; further zones get the version of the leader's last pass */
};

static struct {
    pthread_mutex_t lock; /* protects the rest; never held during a call */
    pthread_cond_t changed;
    int wake; /* -1 while disabled */
    bool running, requested, failing;
    uint64_t started, finished;
    char *awaited[AWAITED_MAX];
    size_t awaited_count;
    struct zone_set *set;
    char digest[65]; /* of the leader's list, if `set` has all of it */
} state = {.lock = PTHREAD_MUTEX_INITIALIZER, .changed = PTHREAD_COND_INITIALIZER, .wake = -1};

struct round {
    struct arena arena;
    Covey__Internal__V1__ListPublishedZonesRequest request;
    struct zone_set *before, *after; /* `after` stays NULL if nothing has changed */
    const char *digest;
};

static struct zone_data *fetch_zone(const char *name, struct error *err)
{
    Covey__Internal__V1__GetZoneContentRequest request = COVEY__INTERNAL__V1__GET_ZONE_CONTENT_REQUEST__INIT;
    ProtobufCMessage *response = NULL;
    struct zone_data *data = NULL;
    struct arena arena;
    arena_init(&arena);
    request.name = (char *)name;
    if (ask_cluster(NULL, SERVICE, "GetZoneContent", &request.base, &response, &arena, err) == STATUS_OK) {
        const Covey__Internal__V1__ZoneContent *content = (const Covey__Internal__V1__ZoneContent *)response;
        data = zone_data_create(content->version, content->records.data, content->records.len);
        if (data == NULL) {
            error_set(err, STATUS_DATA_LOSS, "The leader sent malformed records");
        }
    }
    arena_clear(&arena);
    return data;
}

/* A zone that cannot be fetched keeps its former content, and the next round tries again. */
static void fill_zones(struct round *round, const Covey__Internal__V1__PublishedZones *list)
{
    bool reachable = true;
    round->digest = list->digest;
    for (size_t i = 0; i < list->n_zones; i++) {
        struct dns_name name;
        if (!dns_name_parse(list->zones[i]->name, &name)) {
            continue;
        }
        struct zone_copy *copy = zone_set_find(round->after, &name);
        const struct zone_copy *old = zone_set_find(round->before, &name);
        struct zone_data *kept = old != NULL ? old->data : NULL;
        const bool current = kept != NULL && str_eq(kept->version, list->zones[i]->version);
        struct error err = ERROR_INIT;
        copy->data = !current && reachable ? fetch_zone(copy->text, &err) : NULL;
        if (copy->data == NULL) {
            copy->data = zone_data_ref(kept);
        }
        if (err.code != STATUS_OK) {
            log_info("dns.fetch", "zone=%s error=\"%s\"", copy->text, err.text);
            reachable = err.code != STATUS_UNAVAILABLE && err.code != STATUS_DEADLINE_EXCEEDED;
            round->digest = "";
        }
    }
}

static int run_round(struct round *round, struct error *err)
{
    ProtobufCMessage *response = NULL;
    if (ask_cluster(NULL, SERVICE, "ListPublishedZones", &round->request.base, &response, &round->arena, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    const Covey__Internal__V1__PublishedZones *list = (const Covey__Internal__V1__PublishedZones *)response;
    if (!str_eq(list->digest, round->request.known_digest)) {
        round->after = zone_set_create(list);
        fill_zones(round, list);
    }
    return STATUS_OK;
}

/* Waits until a round is due. Returns false if the thread must end. */
static bool begin_round(struct round *round)
{
    struct timespec until;
    time_deadline(&until, ROUND_INTERVAL_MS);
    pthread_mutex_lock(&state.lock);
    while (state.wake >= 0 && !state.requested &&
           pthread_cond_clockwait(&state.changed, &state.lock, CLOCK_MONOTONIC, &until) == 0) {
    }
    const bool enabled = state.running = state.wake >= 0;
    if (enabled) {
        *round = (struct round){.request = COVEY__INTERNAL__V1__LIST_PUBLISHED_ZONES_REQUEST__INIT,
                                .before = zone_set_ref(state.set)};
        arena_init(&round->arena);
        round->request.known_digest = arena_strdup(&round->arena, state.digest);
        round->request.awaited = (char **)arena_alloc(&round->arena, (state.awaited_count + 1) * sizeof(char *));
        for (size_t i = 0; i < state.awaited_count; i++) {
            round->request.awaited[round->request.n_awaited++] = arena_strdup(&round->arena, state.awaited[i]);
            free(state.awaited[i]);
        }
        state.awaited_count = 0;
        state.requested = false;
        state.started++;
    }
    pthread_mutex_unlock(&state.lock);
    return enabled;
}

static void end_round(struct round *round, const struct error *err)
{
    pthread_mutex_lock(&state.lock);
    const bool was_failing = state.failing;
    state.finished = state.started;
    if (state.wake >= 0) {
        state.failing = err->code != STATUS_OK;
        if (round->after != NULL) {
            zone_set_unref(state.set);
            state.set = zone_set_ref(round->after);
            snprintf(state.digest, sizeof state.digest, "%s", round->digest);
        }
        eventfd_write(state.wake, 1);
    }
    pthread_mutex_unlock(&state.lock);
    if (err->code != STATUS_OK && !was_failing) {
        log_warn("dns.sync", "error=\"%s\" text=\"serving the last known zones\"", err->text);
    }
    zone_set_unref(round->before);
    zone_set_unref(round->after);
    arena_clear(&round->arena);
}

static void *sync_main(void *ud)
{
    struct round round;
    while (begin_round(&round)) {
        struct error err = ERROR_INIT;
        run_round(&round, &err);
        end_round(&round, &err);
        background_pause(ROUND_GAP_MS); /* When the daemon stops, the service disables the rounds. */
    }
    return NULL;
}

void sync_enable(int wake)
{
    pthread_mutex_lock(&state.lock);
    state.wake = wake;
    state.requested = true;
    if (wake < 0) {
        zone_set_unref(state.set);
        state.set = NULL;
        state.digest[0] = '\0';
        state.failing = false;
    } else if (!state.running) {
        state.running = background_start("dns sync", sync_main, NULL) == 0;
    }
    pthread_cond_signal(&state.changed);
    pthread_mutex_unlock(&state.lock);
}

uint64_t sync_request(const char *zone)
{
    pthread_mutex_lock(&state.lock);
    const uint64_t round = state.failing || !state.running ? 0 : state.started + 1;
    bool listed = zone == NULL || round == 0 || state.awaited_count == AWAITED_MAX;
    for (size_t i = 0; i < state.awaited_count && !listed; i++) {
        listed = str_eq(state.awaited[i], zone);
    }
    if (!listed) {
        state.awaited[state.awaited_count++] = xstrdup(zone);
    }
    if (round != 0) {
        state.requested = true;
        pthread_cond_signal(&state.changed);
    }
    pthread_mutex_unlock(&state.lock);
    return round;
}

struct zone_set *sync_current(uint64_t *finished)
{
    pthread_mutex_lock(&state.lock);
    struct zone_set *set = zone_set_ref(state.set);
    *finished = state.finished;
    pthread_mutex_unlock(&state.lock);
    return set;
}
