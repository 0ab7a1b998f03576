/* See volume_visits.h. An exclusion is an entry in the same list as the visits. */
#include "volume_visits.h"

#include "covey/internal/v1/volume_visit.rpc.h"
#include "owners.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/limits.h"
#include "server/agent/system/threads.h"
#include "volume_access.h"
#include "volume_ids.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <unistd.h>
#include <utlist.h>

enum visit_role { VISIT_ACCESS, VISIT_EXCLUSION, VISIT_DETACHED };

struct volume_visit {
    struct volume_visit *next, *prev;
    struct host *host;
    const char *id;
    enum visit_role role;
    struct opened_volume volume;
    struct volume_reading reading;
};

static struct {
    pthread_once_t once;
    struct waitable_lock lock; /* protects the list and the roles; signalled when an entry leaves */
    struct volume_visit *list;
} visits = {.once = PTHREAD_ONCE_INIT};

static void init_lock(void)
{
    waitable_lock_init(&visits.lock);
}

static void lock_visits(void)
{
    pthread_once(&visits.once, init_lock);
    pthread_mutex_lock(&visits.lock.mutex);
}

/* The caller holds the lock. */
static bool volume_has(const char *id, enum visit_role role)
{
    const struct volume_visit *one = visits.list;
    while (one != NULL && (one->role != role || !str_eq(one->id, id))) {
        one = one->next;
    }
    return one != NULL;
}

/* The caller holds the lock. Returns false if the time has run out. */
static bool wait_until_without(const struct host *host, const char *id, enum visit_role role)
{
    const int64_t until_ms = time_mono_ms() + HOST_BUSY_WAIT_MS;
    while (volume_has(id, role) && time_mono_ms() < until_ms && !host->stopping) {
        waitable_lock_wait(&visits.lock, HOST_WAIT_SLICE_MS);
    }
    return !volume_has(id, role);
}

/* The caller holds the lock. */
static struct volume_visit *add_entry(struct host *host, const char *id, enum visit_role role)
{
    struct volume_visit *visit = xmalloc(sizeof *visit);
    *visit = (struct volume_visit){.host = host, .id = id, .role = role};
    DL_APPEND(visits.list, visit);
    return visit;
}

int volume_visit_begin(struct host *host, const char *id, struct volume_visit **out, struct error *err)
{
    lock_visits();
    *out = wait_until_without(host, id, VISIT_EXCLUSION) ? add_entry(host, id, VISIT_ACCESS) : NULL;
    pthread_mutex_unlock(&visits.lock.mutex);
    return *out != NULL ? STATUS_OK
                        : error_because(err, CAUSE_IN_PROGRESS, STATUS_UNAVAILABLE,
                                        "The storage volume is busy with another operation");
}

/* Until then, the files have the owners of two maps. */
static int finish_interrupted_shift(struct host *host, const char *path, struct error *err)
{
    char *plan = xasprintf("%s/" VOLUME_SHIFT, path);
    const bool interrupted = access(plan, F_OK) == 0;
    free(plan);
    if (interrupted && owners__shift(host, json_pack("{s:s}", "volume", path), err) != STATUS_OK) {
        return error_prefix(err, "Failed to complete the interrupted change of the files' owners");
    }
    return STATUS_OK;
}

int volume_visit_open(struct volume_visit *visit, const VolumeSpec *spec, struct error *err)
{
    covey_assert(str_eq(spec->id, visit->id) && visit->volume.spec == NULL);
    if (volume__open_existing(visit->host, spec, VOLUME_FILES, &visit->volume, err) != STATUS_OK ||
        volumes__read_begin(visit->volume.path, &visit->reading, err) != STATUS_OK ||
        finish_interrupted_shift(visit->host, visit->volume.path, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_ids__record_unmapped(visit->host, spec, visit->volume.path, err);
}

const char *volume_visit_path(const struct volume_visit *visit)
{
    covey_assert(visit->volume.path != NULL);
    return visit->volume.path;
}

bool volume_visit_is_awaited(const struct volume_visit *visit)
{
    lock_visits();
    const bool awaited = volume_has(visit->id, VISIT_EXCLUSION);
    pthread_mutex_unlock(&visits.lock.mutex);
    return awaited;
}

void volume_visit_detach(struct volume_visit *visit)
{
    lock_visits();
    visit->role = VISIT_DETACHED;
    pthread_cond_broadcast(&visits.lock.changed);
    pthread_mutex_unlock(&visits.lock.mutex);
}

void volume_visit_end(struct volume_visit *visit)
{
    if (visit == NULL) {
        return;
    }
    if (visit->volume.spec != NULL) {
        volumes__read_end(&visit->reading);
        volume__close(&visit->volume);
    }
    lock_visits();
    DL_DELETE(visits.list, visit); // NOLINT(clang-analyzer-core.NullDereference): it misreads utlist
    pthread_cond_broadcast(&visits.lock.changed);
    pthread_mutex_unlock(&visits.lock.mutex);
    free(visit);
}

int volume_visits__exclude(struct host *host, const char *id, struct volume_visit **out, struct error *err)
{
    lock_visits();
    *out = add_entry(host, id, VISIT_EXCLUSION);
    const bool alone = wait_until_without(host, id, VISIT_ACCESS);
    pthread_mutex_unlock(&visits.lock.mutex);
    if (alone) {
        return STATUS_OK;
    }
    volume_visit_end(*out);
    *out = NULL;
    return error_set(err, STATUS_FAILED_PRECONDITION,
                     "A client is still transferring files of the storage volume: try again when it has finished");
}

int volume_visits__end_all(struct host *host, const char *id, struct error *err)
{
    struct volume_visit *exclusion = NULL;
    const int status = volume_visits__exclude(host, id, &exclusion, err);
    volume_visit_end(exclusion);
    return status;
}

static int end_visits(struct rpc_call *call, const VolumeSpec *request, Covey__V1__Empty **response, struct error *err,
                      void *ud)
{
    return volume_visits__end_all(ud, request->id, err);
}

void volume_visits__bind(struct host *host)
{
    static const struct rpc_binding bindings[] = {RPC_METHOD(Internal_VolumeVisitAgent, EndVisits, end_visits)};
    rpc_bind("covey.internal.v1.VolumeVisitAgent", bindings, countof(bindings), host);
}
