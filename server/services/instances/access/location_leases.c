/* See location_leases.h. A lease is granted under JOB_LEASE. A job that does not coexist with that kind waits for
 * earlier leases when it begins. A failover waits for seconds anyway. */
#include "location_leases.h"

#include "server/cluster/cluster.h"
#include <pthread.h>
#include <unistd.h>

enum {
    LEASE_WAIT_MS = LOCATION_LEASE_MS + LOCATION_LEASE_MS / 10, /* allows for clock drift and rounding */
    GRANTED_SLOTS = 1024, /* instances that share a slot also wait for each other's leases */
    KEPT_MAX = 16,
};

/* ---- on the leader ---- */

static struct {
    pthread_mutex_t lock; /* protects the other fields */
    int64_t until_ms[GRANTED_SLOTS];
    uint64_t term;
    int64_t inherited_until_ms; /* the end of the leases that may have been granted before `term` */
} granted = {.lock = PTHREAD_MUTEX_INITIALIZER};

bool location_lease_grant(const struct instance *instance)
{
    /* Stopping an ephemeral instance deletes it, and stops do not wait. */
    if (instance->phase != PHASE_CREATED || instance->ephemeral) {
        return false;
    }
    AUTO(job_end) struct job *job = job_try(JOB_LEASE, instance->id);
    if (job == NULL) {
        return false;
    }
    pthread_mutex_lock(&granted.lock);
    granted.until_ms[instance->id % GRANTED_SLOTS] = time_mono_ms() + LEASE_WAIT_MS;
    pthread_mutex_unlock(&granted.lock);
    return true;
}

static void notice_term(struct daemon *daemon)
{
    const uint64_t term = daemon_leading_term(daemon);
    pthread_mutex_lock(&granted.lock);
    if (term != granted.term) {
        granted.term = term;
        granted.inherited_until_ms = time_mono_ms() + LEASE_WAIT_MS;
    }
    pthread_mutex_unlock(&granted.lock);
}

int location_leases_lead(struct daemon *daemon, struct error *err)
{
    notice_term(daemon);
    return STATUS_OK;
}

static void wait_for_leases(enum job_kind kind, int64_t id)
{
    if (job_kind_relation(kind, JOB_LEASE) == JOB_COEXISTS) {
        return;
    }
    notice_term(the_daemon); /* an operation may run before the controller has noticed the election */
    pthread_mutex_lock(&granted.lock);
    const int64_t own_ms = granted.until_ms[id % GRANTED_SLOTS];
    const int64_t until_ms = own_ms > granted.inherited_until_ms ? own_ms : granted.inherited_until_ms;
    pthread_mutex_unlock(&granted.lock);
    for (int64_t left_ms; (left_ms = until_ms - time_mono_ms()) > 0;) {
        usleep((useconds_t)left_ms * 1000);
    }
}

void location_leases_enforce(void)
{
    job_on_begin(wait_for_leases);
}

/* ---- on the member that has asked ---- */

static struct {
    pthread_mutex_t lock; /* protects `leases` */
    struct kept_lease {
        struct leased_location location; /* the answer is NULL until the slot is first used */
        struct arena arena;
    } leases[KEPT_MAX];
} kept = {.lock = PTHREAD_MUTEX_INITIALIZER};

static struct leased_location copy_location(const struct leased_location *location, struct arena *arena)
{
    const ProtobufCMessage *answer = codec_copy(&location->answer->base, arena);
    return (struct leased_location){(const Covey__Internal__V1__LocateInstanceResponse *)answer, location->until_ms};
}

void location_lease_keep(const struct leased_location *location)
{
    pthread_mutex_lock(&kept.lock);
    struct kept_lease *oldest = &kept.leases[0];
    for (size_t i = 1; i < KEPT_MAX; i++) {
        if (kept.leases[i].location.until_ms < oldest->location.until_ms) {
            oldest = &kept.leases[i];
        }
    }
    if (oldest->location.answer != NULL) {
        arena_clear(&oldest->arena);
    }
    arena_init(&oldest->arena);
    oldest->location = copy_location(location, &oldest->arena);
    pthread_mutex_unlock(&kept.lock);
}

bool location_lease_find(const char *project, const char *name, struct arena *arena, struct leased_location *out)
{
    bool found = false;
    pthread_mutex_lock(&kept.lock);
    const int64_t now_ms = time_mono_ms();
    for (size_t i = 0; i < KEPT_MAX && !found; i++) {
        const struct leased_location *location = &kept.leases[i].location;
        found = now_ms < location->until_ms && str_eq(location->answer->spec->project, project) &&
                str_eq(location->answer->spec->name, name);
        if (found) {
            *out = copy_location(location, arena);
        }
    }
    pthread_mutex_unlock(&kept.lock);
    return found;
}
