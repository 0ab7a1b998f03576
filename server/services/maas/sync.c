/* See sync.h. */
#include "sync.h"

#include "audit.h"
#include "device.h"
#include "maas.h"
#include "server/core/base/daemon.h"
#include "server/core/operations/jobs.h"
#include <stdatomic.h>
#include <stdlib.h>
#include <strings.h>

enum {
    ATTEMPTS_MAX = 3, /* when connections break; a request that timed out is not repeated */
    BRIEF_WAIT_MS = 3000,
};

/* A thread that works on the device of an instance. */
struct holder {
    int64_t instance;
    struct holder *next;
};

/* A call of maas_sync_briefly(). The last of its two threads frees it. */
struct brief_sync {
    int64_t instance;
    bool compares, done, abandoned;
};

static struct {
    pthread_mutex_t lock; /* protects `holders`, and the flags of each brief_sync */
    pthread_cond_t changed;
    struct holder *holders;
} state = {.lock = PTHREAD_MUTEX_INITIALIZER, .changed = PTHREAD_COND_INITIALIZER};

static atomic_bool stalled; /* MAAS was unavailable or slow, and has not answered since */

static bool is_held(int64_t instance)
{
    for (const struct holder *holder = state.holders; holder != NULL; holder = holder->next) {
        if (holder->instance == instance) {
            return true;
        }
    }
    return false;
}

/* The wait ends because each request of the present holder has a time limit. */
static void hold(struct holder *holder)
{
    pthread_mutex_lock(&state.lock);
    while (is_held(holder->instance)) {
        pthread_cond_wait(&state.changed, &state.lock);
    }
    holder->next = state.holders;
    state.holders = holder;
    pthread_mutex_unlock(&state.lock);
}

static void release(const struct holder *holder)
{
    pthread_mutex_lock(&state.lock);
    struct holder **link = &state.holders;
    while (*link != holder) {
        link = &(*link)->next;
    }
    *link = holder->next;
    pthread_cond_broadcast(&state.changed);
    pthread_mutex_unlock(&state.lock);
}

struct loaded {
    int64_t instance;
    struct arena *arena;
    struct maas_row *rows;
    size_t count;
};

static int read_rows(struct sql *sql, void *ud, struct error *err)
{
    struct loaded *loaded = ud;
    return maas_rows_load(sql, loaded->instance, &loaded->rows, &loaded->count, loaded->arena, err);
}

/* `wanted` replaces the stored state, unless it is NULL. */
static int apply_once(struct maas_client *client, int64_t instance, const struct maas_wanted *wanted,
                      struct arena *arena, struct error *err)
{
    struct loaded loaded = {.instance = instance, .arena = arena};
    struct maas_row row = {.instance = instance, .identity = {"", "", "", "", "", 0}, .applied = "", .refused = ""};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_rows, &loaded, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (loaded.count > 0) {
        row = loaded.rows[0];
    }
    if (wanted != NULL) {
        row.wanted = *wanted;
    }
    if ((loaded.count == 0 && wanted == NULL) || !maas_row_is_pending(&row, client->url)) {
        return STATUS_OK;
    }
    const int status = maas_device_apply(client, &row, arena, err);
    atomic_store(&stalled, maas_gave_no_answer(status) && !err->not_leader);
    return status;
}

static int apply_held(struct maas_client *client, int64_t instance, const struct maas_wanted *wanted, struct error *err)
{
    struct error failure;
    int status = STATUS_OK;
    unsigned attempts = 0;
    do {
        struct arena arena;
        arena_init(&arena);
        failure = (struct error)ERROR_INIT;
        status = apply_once(client, instance, wanted, &arena, &failure);
        arena_clear(&arena);
    } while (status == STATUS_UNAVAILABLE && !failure.not_leader && ++attempts < ATTEMPTS_MAX);
    if (status != STATUS_OK) {
        *err = failure;
    }
    return status;
}

int maas_sync(struct maas_client *client, int64_t instance, bool skip_busy, struct error *err)
{
    struct holder holder = {.instance = instance};
    hold(&holder);
    /* A job that begins later waits for `holder` before it calls MAAS, and a slow MAAS must not delay other jobs. */
    struct job *job = skip_busy ? job_try(JOB_INSPECT, instance) : NULL;
    const bool skipped = skip_busy && job == NULL;
    job_end(&job);
    const int status = skipped ? STATUS_OK : apply_held(client, instance, NULL, err);
    release(&holder);
    return status;
}

/* Devices that await deletion may hold the name or an address that `wanted` needs. */
static int delete_predecessors(struct maas_client *client, int64_t instance, const struct maas_wanted *wanted,
                               struct error *err)
{
    struct loaded deletions = {.instance = MAAS_DELETIONS, .arena = &client->arena};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_rows, &deletions, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < deletions.count; i++) {
        const struct maas_row *row = &deletions.rows[i];
        struct error failure = ERROR_INIT;
        const bool likely_exists = !str_empty(row->identity.system_id) && str_empty(row->refused);
        if (row->instance != instance && (likely_exists || strcasecmp(row->identity.hostname, wanted->name) == 0) &&
            maas_sync(client, row->instance, !str_empty(row->wanted.name), &failure) == STATUS_DEADLINE_EXCEEDED) {
            *err = failure; /* other failures are left to the queue */
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int maas_sync_required(int64_t instance, const struct maas_wanted *wanted, struct error *err)
{
    struct maas_client client;
    maas_client_init_leading(&client);
    int status = delete_predecessors(&client, instance, wanted, err);
    if (status == STATUS_OK) {
        struct holder holder = {.instance = instance};
        hold(&holder);
        status = apply_held(&client, instance, wanted, err);
        release(&holder);
    }
    maas_client_clear(&client);
    if (status == STATUS_NOT_FOUND) {
        err->code = STATUS_FAILED_PRECONDITION; /* MAAS's status for a taken address, not a missing instance */
    } else if (status == STATUS_DEADLINE_EXCEEDED) {
        err->code = STATUS_UNAVAILABLE;
    }
    return status == STATUS_OK ? STATUS_OK : (int)err->code;
}

static void *run_brief_sync(void *ud)
{
    struct brief_sync *brief = ud;
    struct maas_client client;
    maas_client_init_leading(&client);
    if (brief->compares && maas_audit(&client, brief->instance, ERROR_IGNORED) != STATUS_OK) {
        maas__queue_audit();
    }
    maas_sync(&client, brief->instance, false, ERROR_IGNORED); /* the queue repeats it and raises the warning */
    maas_client_clear(&client);
    pthread_mutex_lock(&state.lock);
    const bool abandoned = brief->abandoned;
    brief->done = true;
    pthread_cond_broadcast(&state.changed);
    pthread_mutex_unlock(&state.lock);
    if (abandoned) {
        free(brief);
    }
    return NULL;
}

void maas_sync_resume(void)
{
    atomic_store(&stalled, false);
}

void maas_sync_briefly(int64_t instance, bool compares)
{
    struct timespec until;
    struct brief_sync *brief = xcalloc(1, sizeof *brief);
    brief->instance = instance;
    brief->compares = compares;
    if (atomic_load(&stalled) || background_start("maas sync", run_brief_sync, brief) != 0) {
        if (compares) {
            maas__queue_audit();
        }
        free(brief);
        return;
    }
    time_deadline(&until, BRIEF_WAIT_MS);
    pthread_mutex_lock(&state.lock);
    while (!brief->done && pthread_cond_clockwait(&state.changed, &state.lock, CLOCK_MONOTONIC, &until) == 0) {
    }
    const bool done = brief->done;
    if (!done) {
        brief->abandoned = true;
        atomic_store(&stalled, true);
    }
    pthread_mutex_unlock(&state.lock);
    if (done) {
        free(brief);
    }
}
