/* Schedules the health checks of running applications, and keeps their results. A check runs in a short-lived thread.
 * The settings and the state are also in a file, from which the next daemon continues. */
#include "application.h"

#include "health_check.h"
#include "proto/core/passing.h"
#include "server/agent/registry/registry.h"
#include "server/agent/registry/statuses.h"
#include "server/agent/system/conditions.h"
#include "server/agent/system/threads.h"
#include "server/helpers/init/plan.h"
#include "start.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <uthash.h>

enum {
    CHECKS_MAX = 64, /* at the same time; the others wait */
    TICK_MS = 1000,  /* a thread starts this early, and waits for its time itself */
    PAUSE_MS = 20,
};

struct entry {
    char *key, *project, *name;
    json_t *settings; /* never changed, so a thread can use its own reference without the lock */
    struct health health;
    char detail[HEALTH_DETAIL_BYTES];
    int64_t due_ms;
    uint64_t serial; /* of the run and the settings that a result must belong to */
    bool checking;
    UT_hash_handle hh;
};

static struct {
    pthread_mutex_t lock; /* protects the rest; taken before the registry's */
    struct entry *entries;
    uint64_t serial;
    size_t checks;
    void (*changed)(void);
} table = {.lock = PTHREAD_MUTEX_INITIALIZER};

static const char *const state_names[] = {"starting", "healthy", "unhealthy"};

/* ---- entries; the lock is held ---- */

static struct entry *find_entry(const char *key)
{
    struct entry *entry = NULL;
    HASH_FIND_STR(table.entries, key, entry);
    return entry;
}

static char *record_path(const struct host *host, const char *key)
{
    return runtime_file(host, key, APPLICATION_DIRECTORY "/health.json");
}

static void set_condition(const struct entry *entry, bool unhealthy)
{
    /* Viewers read conditions, but not the check's output. */
    const struct condition condition = {.kind = WARNING_APPLICATION_UNHEALTHY,
                                        .object = CONDITION_INSTANCE,
                                        .project = entry->project,
                                        .name = entry->name,
                                        .cause = "Its health check fails; \"covey info\" shows the output."};
    (unhealthy ? condition_set : condition_clear)(&condition);
}

/* Call this when the state or the settings have changed. */
static void publish(const struct host *host, const struct entry *entry)
{
    struct error err = ERROR_INIT;
    json_t *record = json_pack("{s:O, s:i, s:I, s:s}", "settings", entry->settings, "state", (int)entry->health.state,
                               "started", (json_int_t)entry->health.started_ms, "detail", entry->detail);
    char *text = json_dumps(record, JSON_COMPACT), *path = record_path(host, entry->key);
    if (file_write_passing(path, text, strlen(text), 0600, &err) != STATUS_OK) {
        log_warn("application.health", "instance=%s error=\"%s\"", entry->key, err.text);
    }
    free(text);
    free(path);
    json_decref(record);
    set_condition(entry, entry->health.state == HEALTH_UNHEALTHY);
    if (entry->health.state != HEALTH_HEALTHY && table.changed != NULL) {
        table.changed();
    }
}

static void remove_entry(struct entry *entry)
{
    set_condition(entry, false);
    HASH_DEL(table.entries, entry); // NOLINT(clang-analyzer-unix.Malloc): it misreads uthash
    json_decref(entry->settings);
    free(entry->key);
    free(entry->project);
    free(entry->name);
    free(entry);
}

/* Takes `settings`. Replaces an entry of the same instance. */
static struct entry *add_entry(const char *project, const char *name, json_t *settings, struct health health)
{
    struct entry *entry = xcalloc(1, sizeof *entry);
    const int64_t now_ms = time_mono_ms();
    *entry = (struct entry){.key = instances__key(project, name),
                            .project = xstrdup(project),
                            .name = xstrdup(name),
                            .settings = settings,
                            .health = health,
                            .due_ms = now_ms + health_pause_ms(&health, settings, now_ms),
                            .serial = ++table.serial};
    struct entry *former = find_entry(entry->key);
    if (former != NULL) {
        remove_entry(former);
    }
    HASH_ADD_KEYPTR(hh, table.entries, entry->key, strlen(entry->key), entry);
    return entry;
}

static int status_of(struct host *host, const struct entry *entry)
{
    InstanceSpec spec = COVEY__INTERNAL__V1__INSTANCE_SPEC__INIT;
    spec.project = entry->project;
    spec.name = entry->name;
    return instances__status(host, &spec, NULL);
}

/* ---- settings ---- */

bool health__follow(struct host *host, const InstanceSpec *spec, bool started)
{
    char *key = instances__key(spec->project, spec->name);
    json_t *image = application__started_image(host, key), *settings = health_check_settings(host, spec, image);
    pthread_mutex_lock(&table.lock);
    struct entry *entry = find_entry(key);
    if (settings == NULL && entry != NULL) {
        char *path = record_path(host, key);
        unlink(path);
        free(path);
        remove_entry(entry);
    } else if (settings != NULL && (started || entry == NULL)) {
        const struct health health = {.state = HEALTH_STARTING, .started_ms = time_mono_ms()};
        publish(host, add_entry(spec->project, spec->name, json_incref(settings), health));
    } else if (settings != NULL && json_equal(settings, entry->settings) == 0) {
        json_decref(entry->settings);
        entry->settings = json_incref(settings);
        entry->serial = ++table.serial;
        entry->checking = false;
        entry->due_ms = time_mono_ms();
        publish(host, entry);
    }
    pthread_mutex_unlock(&table.lock);
    const bool has_check = settings != NULL;
    json_decref(settings);
    json_decref(image);
    free(key);
    return has_check;
}

static void load_one(struct host *host, const InstanceStatus *instance)
{
    char *key = instances__key(instance->project, instance->name), *path = record_path(host, key);
    json_t *record = json_load_file(path, 0, NULL), *settings = NULL;
    const char *detail = NULL;
    json_int_t started_ms = 0;
    int state = 0;
    if (json_unpack(record, "{s:o, s:i, s:I, s:s}", "settings", &settings, "state", &state, "started", &started_ms,
                    "detail", &detail) == 0 &&
        state >= HEALTH_STARTING && state <= HEALTH_UNHEALTHY) {
        const struct health health = {.state = (enum health_state)state, .started_ms = started_ms};
        struct entry *entry = add_entry(instance->project, instance->name, json_incref(settings), health);
        snprintf(entry->detail, sizeof entry->detail, "%s", detail);
        publish(host, entry);
    }
    json_decref(record);
    free(path);
    free(key);
}

void health__load(struct host *host)
{
    struct arena arena;
    InstanceStatus **all = NULL;
    size_t count = 0;
    arena_init(&arena);
    host_instances(host, &arena, &all, &count);
    pthread_mutex_lock(&table.lock);
    for (size_t i = 0; i < count; i++) {
        if (all[i]->status_code != INSTANCE_STOPPED) {
            load_one(host, all[i]);
        }
    }
    pthread_mutex_unlock(&table.lock);
    arena_clear(&arena);
}

/* ---- checks ---- */

struct check {
    char *key;
    json_t *settings;
    uint64_t serial;
    int64_t due_ms;
};

static void record_result(struct host *host, struct entry *entry, bool passed, const char *detail)
{
    const enum health_state before = entry->health.state;
    const int64_t now_ms = time_mono_ms();
    if (!host->stopping && status_of(host, entry) == INSTANCE_RUNNING) { /* otherwise the result says nothing */
        health_apply(&entry->health, entry->settings, passed, now_ms);
        snprintf(entry->detail, sizeof entry->detail, "%s", detail);
    }
    entry->due_ms = now_ms + health_pause_ms(&entry->health, entry->settings, now_ms);
    if (entry->health.state != before) {
        log_info("application.health", "instance=%s health=%s", entry->key, state_names[entry->health.state]);
        publish(host, entry);
    }
}

static void free_check(struct check *check)
{
    json_decref(check->settings);
    free(check->key);
    free(check);
}

/* Goes on while the next check is due before the next tick, and threads are not scarce. */
static void run_checks(struct host *host, void *arg)
{
    struct check *check = arg;
    for (bool again = true; again;) {
        char detail[HEALTH_DETAIL_BYTES] = "";
        while (time_mono_ms() < check->due_ms && !host->stopping) {
            usleep(PAUSE_MS * 1000);
        }
        const bool passed = !host->stopping && health_check_run(host, check->key, check->settings, detail);
        pthread_mutex_lock(&table.lock);
        struct entry *entry = find_entry(check->key);
        again = entry != NULL && entry->serial == check->serial;
        if (again) {
            record_result(host, entry, passed, detail);
            check->due_ms = entry->due_ms;
            again = entry->checking = !host->stopping && table.checks < CHECKS_MAX / 2 &&
                                      entry->due_ms - time_mono_ms() < TICK_MS &&
                                      status_of(host, entry) == INSTANCE_RUNNING;
        }
        table.checks -= again ? 0 : 1;
        pthread_mutex_unlock(&table.lock);
    }
    free_check(check);
}

static void start_check(struct host *host, struct entry *entry)
{
    struct check *check = xcalloc(1, sizeof *check);
    *check = (struct check){xstrdup(entry->key), json_incref(entry->settings), entry->serial, entry->due_ms};
    entry->checking = host__thread(host, run_checks, check, ERROR_IGNORED) == STATUS_OK; /* or at the next tick */
    if (entry->checking) {
        table.checks++;
    } else {
        free_check(check);
    }
}

static int compare_due(const struct entry *a, const struct entry *b)
{
    return a->due_ms < b->due_ms ? -1 : a->due_ms > b->due_ms;
}

void health__tick(struct host *host)
{
    struct entry *entry = NULL, *next = NULL;
    pthread_mutex_lock(&table.lock);
    HASH_SORT(table.entries, compare_due); /* so that none starves */
    HASH_ITER(hh, table.entries, entry, next)
    {
        const int status = status_of(host, entry);
        if (status == INSTANCE_STOPPED) {
            remove_entry(entry);
        } else if (status == INSTANCE_RUNNING && !entry->checking && table.checks < CHECKS_MAX &&
                   entry->due_ms - time_mono_ms() < TICK_MS) {
            start_check(host, entry);
        }
    }
    pthread_mutex_unlock(&table.lock);
}

/* ---- reports ---- */

/* Returns the exit status of a stopped application, or -1. `detail` may be NULL. */
static int describe(const struct host *host, const char *project, const char *name, int64_t status, char **health,
                    char *detail)
{
    char *key = instances__key(project, name);
    pthread_mutex_lock(&table.lock);
    const struct entry *entry = status != INSTANCE_STOPPED ? find_entry(key) : NULL;
    *health = entry != NULL ? (char *)state_names[entry->health.state] : "";
    if (entry != NULL && detail != NULL) {
        memcpy(detail, entry->detail, sizeof entry->detail);
    }
    pthread_mutex_unlock(&table.lock);
    const int exit_status = status == INSTANCE_STOPPED ? application__exit_status(host, key) : -1;
    free(key);
    return exit_status;
}

void health__describe_state(const struct host *host, const InstanceSpec *spec, struct arena *arena,
                            Covey__V1__InstanceState *state)
{
    state->health_detail = arena_alloc(arena, HEALTH_DETAIL_BYTES);
    const int status =
        describe(host, spec->project, spec->name, state->status_code, &state->health, state->health_detail);
    if (status >= 0) {
        state->_exit_status_case = COVEY__V1__INSTANCE_STATE___EXIT_STATUS_EXIT_STATUS;
        state->exit_status = status;
    }
}

void health__describe_status(const struct host *host, struct arena *arena, InstanceStatus *status)
{
    const int exit_status = describe(host, status->project, status->name, status->status_code, &status->health, NULL);
    if (exit_status >= 0) {
        status->_exit_status_case = COVEY__INTERNAL__V1__INSTANCE_STATUS___EXIT_STATUS_EXIT_STATUS;
        status->exit_status = exit_status;
    }
    if (exit_status > 0 && status->halted && str_empty(status->crash)) {
        status->crash = arena_printf(arena, "Its program exited with status %d", exit_status);
    }
}

void host_list_unhealthy(struct arena *arena, InstanceStatus ***out, size_t *count)
{
    *count = 0;
    pthread_mutex_lock(&table.lock);
    *out = arena_alloc(arena, (HASH_COUNT(table.entries) + 1) * sizeof(void *));
    for (const struct entry *entry = table.entries; entry != NULL; entry = entry->hh.next) {
        if (entry->health.state != HEALTH_HEALTHY) {
            InstanceStatus *one = (*out)[(*count)++] = arena_alloc(arena, sizeof *one);
            covey__internal__v1__instance_status__init(one);
            one->project = arena_strdup(arena, entry->project);
            one->name = arena_strdup(arena, entry->name);
        }
    }
    pthread_mutex_unlock(&table.lock);
}

void host_watch_health(void (*changed)(void))
{
    pthread_mutex_lock(&table.lock);
    table.changed = changed;
    pthread_mutex_unlock(&table.lock);
}
