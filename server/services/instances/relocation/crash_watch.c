/* See crash_watch.h. */
#include "crash_watch.h"

#include "server/cluster/members.h"
#include "server/services/instances/run/halted.h"
#include <pthread.h>
#include <semaphore.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

enum { POLL_NS = 250000000, SECOND_NS = 1000000000 };

struct crash_watch {
    const struct instance *instance;
    pthread_t thread;
    sem_t ended;
};

static int restart_if_due(struct crash_watch *watch, struct arena *arena, struct error *err)
{
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    if (instance_find(watch->instance->project, watch->instance->name, arena, &instance, &spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!instance_claim_restart(instance, spec, arena)) {
        return STATUS_OK;
    }
    log_info("instance.autorestart", "instance=%s project=%s", instance->name, instance->project);
    if (instance_start(NULL, instance, spec, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    instance_event("instance-started", instance, NULL, NULL);
    return STATUS_OK;
}

/* Returns false when the watch has been stopped. */
static bool pause_watch(struct crash_watch *watch)
{
    struct timespec until;
    clock_gettime(CLOCK_MONOTONIC, &until);
    until.tv_sec += (until.tv_nsec + POLL_NS) / SECOND_NS;
    until.tv_nsec = (until.tv_nsec + POLL_NS) % SECOND_NS;
    return sem_clockwait(&watch->ended, CLOCK_MONOTONIC, &until) != 0;
}

static void *watch_main(void *ud)
{
    struct crash_watch *watch = ud;
    const struct instance *instance = watch->instance;
    struct arena arena;
    arena_init(&arena);
    while (pause_watch(watch)) {
        struct error err = ERROR_INIT;
        if (instance_status(the_daemon, instance->member, instance->project, instance->name, NULL) == CODE_STOPPED &&
            restart_if_due(watch, &arena, &err) != STATUS_OK) {
            log_warn("instance.autorestart", "instance=%s project=%s error=\"%s\"", instance->name, instance->project,
                     err.text);
        }
        arena_clear(&arena);
    }
    return NULL;
}

int crash_watch_start(const struct instance *instance, struct crash_watch **out, struct error *err)
{
    *out = NULL;
    if (config_flag(&instance->expanded.config, "boot.autorestart", false) == 0) {
        return STATUS_OK;
    }
    struct crash_watch *watch = xcalloc(1, sizeof *watch);
    watch->instance = instance;
    sem_init(&watch->ended, 0, 0);
    const int failure = pthread_create(&watch->thread, NULL, watch_main, watch);
    if (failure != 0) {
        free(watch);
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "Cannot start a thread: %s", strerrordesc_np(failure));
    }
    *out = watch;
    return STATUS_OK;
}

void crash_watch_stop(struct crash_watch *watch)
{
    if (watch == NULL) {
        return;
    }
    sem_post(&watch->ended);
    pthread_join(watch->thread, NULL);
    sem_destroy(&watch->ended);
    free(watch);
}
