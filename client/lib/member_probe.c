/* See member_probe.h. */
#include "member_probe.h"

#include "covey/v1/connection.pb-c.h"
#include <stdio.h>
#include <sys/param.h>

enum {
    PATIENCE_MS = 2000,   /* for the favored member, and for a better one than a member that cannot serve */
    STAGGER_MS = 250,     /* until the next attempt joins one that has no result */
    PROBE_MS = 16 * 1000, /* longer than a channel tries to connect, so that a later call fails at once */
};

struct probe_race {
    pthread_mutex_t lock; /* protects the results */
    pthread_cond_t changed;
    struct probe *probes;
    size_t started;
};

static enum probe_result classify_answer(int status, const Covey__V1__ConnectionStatus *response)
{
    switch (status) {
    case STATUS_OK:
        return response->cannot_serve ? PROBE_CANNOT_SERVE : PROBE_SERVES;
    case STATUS_UNAUTHENTICATED: /* the call will replace its token */
        return PROBE_SERVES;
    case STATUS_UNAVAILABLE:
    case STATUS_UNKNOWN:
    case STATUS_DEADLINE_EXCEEDED:
    case STATUS_CANCELLED:
        return PROBE_SILENT;
    default:
        return PROBE_CANNOT_SERVE;
    }
}

static void on_answer(int status, const ProtobufCMessage *message, const struct error *err, void *ud)
{
    struct probe *probe = ud;
    struct probe_race *race = probe->own.race;
    const Covey__V1__ConnectionStatus *response = (const Covey__V1__ConnectionStatus *)message;
    pthread_mutex_lock(&race->lock);
    probe->result = classify_answer(status, response);
    if (status == STATUS_OK) {
        snprintf(probe->members_version, sizeof probe->members_version, "%s", response->members_version);
        snprintf(probe->sole_project, sizeof probe->sole_project, "%s", response->sole_project);
    }
    pthread_cond_signal(&race->changed);
    pthread_mutex_unlock(&race->lock);
}

/* Releases the lock meanwhile, because the answer may come on this thread. */
static void start_next_locked(struct probe_race *race, const struct probe_plan *plan)
{
    struct probe *probe = &race->probes[race->started];
    race->started++;
    probe->result = PROBE_PENDING;
    probe->own.race = race;
    pthread_mutex_unlock(&race->lock);
    if (probe->channel == NULL) {
        probe->channel = plan->open(probe->address, plan->ud);
    }
    const Covey__V1__Empty request = COVEY__V1__EMPTY__INIT;
    const struct rpc_options options = {.timeout_ms = PROBE_MS, .metadata = plan->metadata};
    probe->own.call = rpc_unary_start(probe->channel, registry_method_by_path("/covey.v1.Connections/CheckConnection"),
                                      &request.base, &options, on_answer, probe);
    pthread_mutex_lock(&race->lock);
}

static bool has_result_locked(const struct probe_race *race, enum probe_result result)
{
    for (size_t i = 0; i < race->started; i++) {
        if (race->probes[i].result == result) {
            return true;
        }
    }
    return false;
}

static void wait_locked(struct probe_race *race, int64_t until_ms)
{
    struct timespec deadline;
    time_deadline(&deadline, until_ms - time_mono_ms());
    pthread_cond_timedwait(&race->changed, &race->lock, &deadline);
}

static void race_locked(struct probe_race *race, size_t count, const struct probe_plan *plan)
{
    start_next_locked(race, plan);
    int64_t started_ms = time_mono_ms();
    const int64_t head_start_ms = MIN(plan->favors_first ? PATIENCE_MS : STAGGER_MS, (plan->until_ms - started_ms) / 3);
    while (!has_result_locked(race, PROBE_SERVES) && time_mono_ms() < plan->until_ms) {
        if (race->started < count) {
            const int64_t next_ms = started_ms + (race->started == 1 ? head_start_ms : STAGGER_MS);
            if (race->probes[race->started - 1].result == PROBE_PENDING && time_mono_ms() < next_ms) {
                wait_locked(race, MIN(next_ms, plan->until_ms));
            } else {
                start_next_locked(race, plan);
                started_ms = time_mono_ms();
            }
            continue;
        }
        const int64_t end_ms = has_result_locked(race, PROBE_CANNOT_SERVE) ? started_ms + PATIENCE_MS : plan->until_ms;
        if (!has_result_locked(race, PROBE_PENDING) || time_mono_ms() >= end_ms) {
            return;
        }
        wait_locked(race, MIN(end_ms, plan->until_ms));
    }
}

void probes_run(struct probe *probes, size_t count, const struct probe_plan *plan)
{
    covey_assert(count > 0);
    struct probe_race race = {.lock = PTHREAD_MUTEX_INITIALIZER, .probes = probes};
    pthread_condattr_t monotonic;
    pthread_condattr_init(&monotonic);
    pthread_condattr_setclock(&monotonic, CLOCK_MONOTONIC);
    pthread_cond_init(&race.changed, &monotonic);
    pthread_condattr_destroy(&monotonic);

    pthread_mutex_lock(&race.lock);
    race_locked(&race, count, plan);
    pthread_mutex_unlock(&race.lock);
    for (size_t i = 0; i < race.started; i++) {
        rpc_unary_cancel(probes[i].own.call);
    }
    pthread_mutex_lock(&race.lock);
    while (has_result_locked(&race, PROBE_PENDING)) {
        pthread_cond_wait(&race.changed, &race.lock);
    }
    pthread_mutex_unlock(&race.lock);
    for (size_t i = 0; i < race.started; i++) {
        rpc_unary_free(probes[i].own.call);
        probes[i].own.race = NULL;
    }
    pthread_cond_destroy(&race.changed);
    pthread_mutex_destroy(&race.lock);
}
