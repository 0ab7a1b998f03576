/* See queue.h. The list has at most one entry for each instance, oldest first. */
#include "queue.h"

#include "pace.h"
#include "replicas.h"
#include "server/core/scheduler/self_request.h"
#include <inttypes.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

enum {
    SENDERS_MAX = 16,      /* of each lane; other operations must find workers too */
    SEND_MS = 3600 * 1000, /* the time to wait for one update before its sender continues */
};

/* Frequent updates and the others have their own senders, so that neither can keep the others waiting. */
enum lane { LANE_ORDINARY, LANE_PACED, LANES };

struct update {
    struct update *next;
    int64_t instance;
    char *project, *name;
    int64_t minute;  /* of the request that waits, or 0 */
    struct run *run; /* NULL unless a request is under way; belongs to its sender */
};

struct run {
    struct update update; /* a copy, whose strings are in the sender's arena */
    const char *key, *request_id;
    char operation[37];
    bool is_released; /* the queue no longer counts it, nor its sender */
};

static struct {
    pthread_mutex_t lock; /* protects the other fields, and the entries */
    struct update *first;
    size_t senders[LANES];
} queue = {.lock = PTHREAD_MUTEX_INITIALIZER};

/* The caller holds the lock. Returns the link to the instance's entry, or the end of the list. */
static struct update **link_of(int64_t instance)
{
    struct update **at = &queue.first;
    while (*at != NULL && (*at)->instance != instance) {
        at = &(*at)->next;
    }
    return at;
}

static enum lane lane_of(const struct update *update)
{
    return update->minute == QUEUE_PACED ? LANE_PACED : LANE_ORDINARY;
}

static int request_update(const struct run *run, struct arena *arena)
{
    const struct update *update = &run->update;
    struct error err = ERROR_INIT;
    Covey__V1__InstanceReplicasRequest request = COVEY__V1__INSTANCE_REPLICAS_REQUEST__INIT;
    request.instance = update->name;
    request.project = update->project;
    const struct self_request asked = {.service = "covey.v1.Replicas",
                                       .method = "UpdateInstanceReplicas",
                                       .request = &request.base,
                                       .key = run->key,
                                       .scheduled = update->minute > 0,
                                       .is_routine = update->minute == QUEUE_PACED,
                                       .wait_ms = SEND_MS};
    const int status = self_request_send(&asked, arena, &err);
    /* A failed operation is FAILED_PRECONDITION. NOT_FOUND is about the row of the instance or of the operation. */
    if (status != STATUS_OK && status != STATUS_NOT_FOUND) {
        log_warn("replicas.schedule", "instance=%s project=%s error=\"%s\"", update->name, update->project, err.text);
    }
    return status;
}

/* Only the request of a minute takes effect once, even if another leader repeats it. */
static const char *make_key(const struct update *update, struct arena *arena)
{
    char unique[37];
    uuid_new(unique);
    return update->minute > 0 ? arena_printf(arena, "replica %" PRId64 " %" PRId64, update->instance, update->minute)
                              : arena_strdup(arena, unique);
}

/* Copies the oldest waiting request. Without one, the sender is counted as ended. */
static bool take_next(enum lane lane, struct run *out, struct arena *arena)
{
    pthread_mutex_lock(&queue.lock);
    struct update *update = queue.first;
    while (update != NULL && (update->run != NULL || lane_of(update) != lane)) {
        update = update->next;
    }
    if (update != NULL) {
        *out = (struct run){.update = {.instance = update->instance,
                                       .project = arena_strdup(arena, update->project),
                                       .name = arena_strdup(arena, update->name),
                                       .minute = update->minute},
                            .key = make_key(update, arena)};
        out->request_id = self_request_id(out->key, arena);
        update->run = out;
        update->minute = 0;
    } else {
        queue.senders[lane]--;
    }
    pthread_mutex_unlock(&queue.lock);
    return update != NULL;
}

static void *sender_main(void *ud);

/* The caller holds the lock. If no thread can be started, the entry waits for the next sender. */
static void start_sender(enum lane lane)
{
    static enum lane lanes[LANES] = {LANE_ORDINARY, LANE_PACED};
    if (queue.senders[lane] < SENDERS_MAX && background_start("replicas.send", sender_main, &lanes[lane]) == 0) {
        queue.senders[lane]++;
    }
}

/* Releases the lock, which the caller holds. A request that arrived meanwhile goes to the end of the list. */
static void finish_and_unlock(const struct run *run, bool is_updated)
{
    const struct update done = run->update;
    struct update **at = link_of(done.instance);
    struct update *update = *at;
    covey_assert(update != NULL && update->run == run);
    *at = update->next;
    update->next = NULL;
    update->run = NULL;
    if (update->minute != 0 && update->minute != done.minute) {
        *link_of(done.instance) = update;
        start_sender(lane_of(update));
    } else {
        free(update->project);
        free(update->name);
        free(update);
    }
    pthread_mutex_unlock(&queue.lock);
    if (lane_of(&done) == LANE_PACED) {
        pace_end(done.instance, is_updated ? PACE_UPDATED : PACE_FAILED, 0);
    }
}

static void *sender_main(void *ud)
{
    const enum lane lane = *(const enum lane *)ud;
    struct arena arena;
    struct run run = {0};
    arena_init(&arena);
    while (!run.is_released && take_next(lane, &run, &arena)) {
        const bool is_updated = background_pause(0) && request_update(&run, &arena) == STATUS_OK;
        pthread_mutex_lock(&queue.lock);
        if (run.is_released) {
            pthread_mutex_unlock(&queue.lock);
        } else {
            finish_and_unlock(&run, is_updated);
        }
        arena_clear(&arena);
    }
    return NULL;
}

static void set_request(struct update *update, const char *project, const char *name, int64_t minute)
{
    free(update->project);
    free(update->name);
    update->project = xstrdup(project);
    update->name = xstrdup(name);
    update->minute = minute;
    if (update->run == NULL) {
        start_sender(lane_of(update));
    }
}

void replicas_queue_add(int64_t instance, const char *project, const char *name, int64_t minute)
{
    pthread_mutex_lock(&queue.lock);
    struct update **at = link_of(instance);
    const bool skips_turn = *at != NULL && (minute == QUEUE_PACED || (*at)->minute == QUEUE_PACED);
    if (*at == NULL) {
        *at = xcalloc(1, sizeof **at);
        (*at)->instance = instance;
    }
    if (!skips_turn || minute != QUEUE_PACED) {
        set_request(*at, project, name, minute);
    }
    pthread_mutex_unlock(&queue.lock);
    if (skips_turn) {
        pace_end(instance, PACE_SKIPPED, 0);
    }
}

bool replicas_queue_has(int64_t instance)
{
    pthread_mutex_lock(&queue.lock);
    const bool found = *link_of(instance) != NULL;
    pthread_mutex_unlock(&queue.lock);
    return found;
}

/* ---- the operation's side ---- */

void replicas_queue_note_operation(int64_t instance, const char *request_id, const char *operation)
{
    pthread_mutex_lock(&queue.lock);
    const struct update *update = *link_of(instance);
    if (update != NULL && update->run != NULL && str_eq(update->run->request_id, request_id)) {
        snprintf(update->run->operation, sizeof update->run->operation, "%s", operation);
    }
    pthread_mutex_unlock(&queue.lock);
}

/* The caller holds the lock. */
static struct run *find_run(int64_t instance, const char *operation)
{
    const struct update *update = *link_of(instance);
    return update != NULL && update->run != NULL && str_eq(update->run->operation, operation) ? update->run : NULL;
}

bool replicas_queue_awaits(int64_t instance, const char *operation)
{
    pthread_mutex_lock(&queue.lock);
    const bool found = find_run(instance, operation) != NULL;
    pthread_mutex_unlock(&queue.lock);
    return found;
}

void replicas_queue_release(int64_t instance, const char *operation, bool is_updated)
{
    pthread_mutex_lock(&queue.lock);
    struct run *run = find_run(instance, operation);
    if (run == NULL) {
        pthread_mutex_unlock(&queue.lock);
        return;
    }
    run->is_released = true;
    queue.senders[lane_of(&run->update)]--;
    start_sender(lane_of(&run->update));
    finish_and_unlock(run, is_updated);
}
