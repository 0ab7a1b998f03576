/* See guard.h. A lease begins when it is requested. It is measured by the boot clock, which also runs while the host is
 * suspended. covey-watchdog (server/helpers/watchdog/README.md) receives its end, and enforces it without this process.
 * One thread renews the lease while there are instances to guard. `lock` is held during a request to the leader, so a
 * starting instance waits for the response. */
#include "replicas.h"

#include "server/agent/registry/statuses.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/base/cluster_calls.h"
#include "server/core/base/phase.h"
#include "server/services/instances/run/automatic_start.h"
#include "server/services/pools/rules.h"
#include "watchdog.h"
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

enum {
    RENEW_MS = 2000,    /* for one request */
    RETRY_MS = 250,     /* after a failed request */
    RENEW_PARTS = 4,    /* a lease is renewed after a quarter of its length */
    ANNOUNCE_MS = 3000, /* for a shutdown; enough for an election */
    SHUTDOWN_POLL_MS = 20,
    UNLIMITED_GAP_MS = 5000,
    /* how long an instance stays guarded after its last use, because the leader may still be storing it */
    KEPT_MS = 120 * 1000,
    /* for a killed instance, whose storage may return later than the lease */
    RESTART_TRIES = 20,
    RESTART_GAP_MS = 15 * 1000,
    NOTHING_MS = 1, /* the longest lease of a member that runs nothing under one */
};

struct guarded {
    char *project, *name, *container;
    int64_t wanted_ms, restart_due_ms;
    bool killed;      /* when a lease expired, and not started since */
    unsigned restart; /* tries that are left to start it again */
    bool lost, stops; /* another member has it now; a thread is stopping it here */
};

static struct {
    pthread_mutex_t lock; /* protects the rest */
    struct guarded *list;
    size_t count;
    int64_t acting_ms; /* the longest lease that the watchdog may be enforcing; 0 = unlimited */
    int64_t until_ms;  /* by the boot clock; 0 = unlimited, -1 = no lease */
    bool asked;        /* a leader has sent this process the member's instances */
    bool met;          /* the watchdog runs the program that is installed now */
    bool renews;       /* the renewing thread runs */
    bool restarts;     /* a thread is restarting a killed instance */
    char run[37];      /* identifies this process */
} guard = {.lock = PTHREAD_MUTEX_INITIALIZER, .until_ms = -1};

/* A shutdown that has nothing to announce must not wait for the lock. */
static _Atomic Covey__Internal__V1__ShutdownStage stage;
static atomic_bool has_guarded;   /* any instance, since this process began */
static atomic_bool stopping_them; /* a shutdown is stopping the instances */

static int64_t boot_ms(void)
{
    struct timespec now;
    clock_gettime(CLOCK_BOOTTIME, &now);
    return (int64_t)now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

/* ---- the list; guard.lock held ---- */

static struct guarded *find_guarded(const char *project, const char *name)
{
    for (size_t i = 0; i < guard.count; i++) {
        if (strcmp(guard.list[i].project, project) == 0 && strcmp(guard.list[i].name, name) == 0) {
            return &guard.list[i];
        }
    }
    return NULL;
}

static struct guarded *add_guarded(const char *project, const char *name)
{
    struct guarded *one = find_guarded(project, name);
    if (one == NULL) {
        guard.list = xrealloc(guard.list, (guard.count + 1) * sizeof *guard.list);
        one = &guard.list[guard.count++];
        *one = (struct guarded){
            .project = xstrdup(project), .name = xstrdup(name), .container = host_container_name(project, name)};
    }
    one->wanted_ms = time_mono_ms();
    one->lost = false;
    atomic_store(&has_guarded, true);
    return one;
}

static void free_guarded(const struct guarded *one)
{
    free(one->project);
    free(one->name);
    free(one->container);
}

static void drop_guarded(struct guarded *one)
{
    free_guarded(one);
    *one = guard.list[--guard.count];
}

static Covey__Internal__V1__ReplicatedInstance **list_guarded(struct arena *arena)
{
    Covey__Internal__V1__ReplicatedInstance **list = arena_alloc(arena, (guard.count + 1) * sizeof(void *));
    for (size_t i = 0; i < guard.count; i++) {
        list[i] = arena_alloc(arena, sizeof *list[i]);
        covey__internal__v1__replicated_instance__init(list[i]);
        list[i]->project = arena_strdup(arena, guard.list[i].project);
        list[i]->name = arena_strdup(arena, guard.list[i].name);
    }
    return list;
}

static int64_t status_of(const struct guarded *one)
{
    struct arena arena;
    Covey__Internal__V1__InstanceStatus **all = NULL;
    size_t count = 0;
    int64_t status = CODE_STOPPED;
    arena_init(&arena);
    host_instances(the_daemon->host, &arena, &all, &count);
    for (size_t i = 0; i < count; i++) {
        if (strcmp(all[i]->name, one->name) == 0 && strcmp(all[i]->project, one->project) == 0) {
            status = all[i]->status_code;
        }
    }
    arena_clear(&arena);
    return status;
}

static bool is_stopped(const struct guarded *one)
{
    return status_of(one) == CODE_STOPPED;
}

/* ---- the watchdog; guard.lock held ---- */

/* A line "kNAME" reports a killed container. */
static void note_killed(char *answer)
{
    char *save = NULL;
    for (char *line = strtok_r(answer, "\n", &save); line != NULL; line = strtok_r(NULL, "\n", &save)) {
        for (size_t i = 0; i < guard.count && *line == 'k'; i++) {
            if (strcmp(guard.list[i].container, line + 1) == 0) {
                guard.list[i].killed = true;
                guard.list[i].restart = RESTART_TRIES;
                guard.list[i].restart_due_ms = 0;
                log_warn("replicas.killed", "instance=%s text=\"the lease expired\"", line + 1);
            }
        }
    }
}

/* Sends the watchdog guard.until_ms and the containers. It is not needed for an unlimited lease or an empty list. */
static int update_watchdog(struct error *err)
{
    static char answer[WATCHDOG_ANSWER_BYTES];
    struct buf message = {0};
    const bool needed = guard.until_ms != 0 && guard.count > 0;
    buf_printf(&message, "until %lld\n", (long long)(needed ? guard.until_ms : 0));
    for (size_t i = 0; i < guard.count && needed; i++) {
        buf_printf(&message, "%s\n", guard.list[i].container);
    }
    int status = message.len < WATCHDOG_MESSAGE_BYTES_MAX
                     ? STATUS_OK
                     : error_set(err, STATUS_RESOURCE_EXHAUSTED, "Too many replicated instances on this member");
    /* An earlier daemon may have started it, perhaps of an older version. */
    if (status == STATUS_OK && !guard.met) {
        watchdog_ask("again", answer, sizeof answer, ERROR_IGNORED);
        guard.met = true;
    }
    if (status == STATUS_OK) {
        status = watchdog_ask(message.data, answer, sizeof answer, err);
    }
    if (status == STATUS_UNAVAILABLE) {
        *err = (struct error)ERROR_INIT;
        status = !needed                            ? STATUS_OK
                 : watchdog_start(err) == STATUS_OK ? watchdog_ask(message.data, answer, sizeof answer, err)
                                                    : (int)err->code;
    }
    if (status == STATUS_OK) {
        note_killed(answer);
    }
    buf_free(&message);
    return status;
}

/* ---- the lease; guard.lock held ---- */

static bool lease_is_valid(void)
{
    return guard.until_ms == 0 || (guard.until_ms > 0 && boot_ms() < guard.until_ms);
}

static int request_lease(const Covey__Internal__V1__RenewLeaseRequest *request, struct arena *arena,
                         const Covey__Internal__V1__RenewLeaseResponse **out, struct error *err)
{
    const struct rpc_options options = {.timeout_ms = RENEW_MS};
    ProtobufCMessage *answer = NULL;
    struct rpc_channel *self = member_channel(the_daemon, daemon_id(the_daemon), err);
    if (self == NULL) {
        return (int)err->code;
    }
    int status =
        rpc_unary(self, "covey.internal.v1.Replicas", "RenewLease", &request->base, &answer, arena, &options, err);
    rpc_channel_unref(self);
    *out = (const Covey__Internal__V1__RenewLeaseResponse *)answer;
    return status;
}

/* Takes ownership of `ud`. It has its own thread, so that the lease is renewed while containers stop. */
static void *stop_main(void *ud)
{
    struct guarded *one = ud;
    struct arena arena;
    struct error err = ERROR_INIT;
    Covey__Internal__V1__InstanceSpec spec = COVEY__INTERNAL__V1__INSTANCE_SPEC__INIT;
    Covey__Internal__V1__StopInstanceRequest request = COVEY__INTERNAL__V1__STOP_INSTANCE_REQUEST__INIT;
    arena_init(&arena);
    spec.project = one->project;
    spec.name = one->name;
    request.spec = &spec;
    request.force = true;
    if (agent_stop_instance(to_agent(daemon_id(the_daemon), &arena, 0), &request, NULL, &err) != STATUS_OK) {
        log_error("replicas.lost", "instance=%s project=%s error=\"%s\"", one->name, one->project, err.text);
    }
    arena_clear(&arena);
    pthread_mutex_lock(&guard.lock);
    struct guarded *listed = find_guarded(one->project, one->name);
    if (listed != NULL) {
        listed->stops = false;
    }
    pthread_mutex_unlock(&guard.lock);
    free_guarded(one);
    free(one);
    return NULL;
}

static struct guarded *copy_of(const struct guarded *one)
{
    struct guarded *copy = xcalloc(1, sizeof *copy);
    copy->project = xstrdup(one->project);
    copy->name = xstrdup(one->name);
    return copy;
}

/* The instance has been moved, or another member has started it from a replica. It stays on the watchdog's list until
 * it has stopped, so that it is killed even if this process exits first. Each renewal checks again. */
static void stop_lost(struct guarded *one)
{
    const bool stopped = is_stopped(one);
    if (!one->lost && (!stopped || one->killed)) {
        log_warn("replicas.lost",
                 "instance=%s project=%s text=\"another member has the instance now, so it is not started here\"",
                 one->name, one->project);
    }
    if (stopped) {
        drop_guarded(one);
        return;
    }
    one->lost = true;
    one->wanted_ms = time_mono_ms();
    if (!one->stops) {
        struct guarded *copy = copy_of(one);
        one->stops = background_start("replicas.lost", stop_main, copy) == 0;
        if (!one->stops) { /* the daemon is stopping, so the watchdog kills it */
            free_guarded(copy);
            free(copy);
        }
    }
}

/* The list has the instances that the leader names, and those that were added here recently. */
static void apply_list(const Covey__Internal__V1__RenewLeaseResponse *answer)
{
    for (size_t i = 0; i < answer->n_instances; i++) {
        add_guarded(answer->instances[i]->project, answer->instances[i]->name);
    }
    for (size_t i = 0; i < answer->n_lost; i++) {
        struct guarded *one = find_guarded(answer->lost[i]->project, answer->lost[i]->name);
        if (one != NULL) {
            stop_lost(one);
        }
    }
    for (size_t i = guard.count; i-- > 0;) {
        if (time_mono_ms() - guard.list[i].wanted_ms > KEPT_MS) {
            drop_guarded(&guard.list[i]);
        }
    }
}

/* Adopts what an earlier daemon has left: a watchdog with its list, or containers without one. Returns the longest
 * lease under which they may be running. */
static int64_t adopt_earlier_state(void)
{
    static char answer[WATCHDOG_ANSWER_BYTES];
    long long until_ms = 0;
    struct arena arena;
    Covey__Internal__V1__InstanceStatus **all = NULL;
    size_t count = 0;
    bool runs = false;
    const bool there = watchdog_ask("look", answer, sizeof answer, ERROR_IGNORED) == STATUS_OK;
    arena_init(&arena);
    host_instances(the_daemon->host, &arena, &all, &count);
    for (size_t i = 0; i < count; i++) {
        char *container = host_container_name(all[i]->project, all[i]->name);
        const char flag = there ? watchdog_flag(answer, container) : 0;
        runs = runs || all[i]->status_code != CODE_STOPPED;
        if (flag != 0) {
            add_guarded(all[i]->project, all[i]->name)->killed = flag == 'k';
        }
        free(container);
    }
    arena_clear(&arena);
    if (!there || sscanf(answer, "until %lld\n", &until_ms) != 1 || until_ms == 0) {
        return runs ? 0 : NOTHING_MS;
    }
    return until_ms - boot_ms() > NOTHING_MS ? until_ms - boot_ms() : NOTHING_MS;
}

static int renew_once(bool *changed, struct error *err)
{
    struct arena arena;
    const Covey__Internal__V1__RenewLeaseResponse *answer = NULL;
    Covey__Internal__V1__RenewLeaseRequest request = COVEY__INTERNAL__V1__RENEW_LEASE_REQUEST__INIT;
    const int64_t sent_ms = boot_ms();
    arena_init(&arena);
    guard.acting_ms = guard.asked ? guard.acting_ms : adopt_earlier_state();
    request.member = daemon_id(the_daemon);
    request.acting_ms = guard.acting_ms;
    request.held = list_guarded(&arena);
    request.n_held = guard.count;
    request.stage = atomic_load(&stage);
    request.run = guard.run;
    int status = request_lease(&request, &arena, &answer, err);
    if (status == STATUS_OK && answer != NULL) {
        guard.asked = true;
        apply_list(answer);
        guard.until_ms = answer->length_ms == 0 ? 0 : sent_ms + answer->length_ms;
        status = update_watchdog(err);
        const int64_t acting_ms = status != STATUS_OK ? 0 : guard.count == 0 ? NOTHING_MS : answer->length_ms;
        *changed = acting_ms != guard.acting_ms;
        guard.acting_ms = acting_ms;
    }
    arena_clear(&arena);
    return status;
}

/* Renews twice if necessary, so that the leader has stored the length that this member enforces. */
static int renew(struct error *err)
{
    bool changed = false;
    int status = renew_once(&changed, err);
    if (status != STATUS_OK || !changed || guard.count == 0) {
        return status;
    }
    return renew_once(&changed, err);
}

/* ---- restarting killed instances that still belong to this member ---- */

/* Takes ownership of `ud`. It has its own thread, because the start needs the lock and a busy cluster responds slowly.
 */
static void *restart_main(void *ud)
{
    struct guarded *one = ud;
    struct arena arena;
    struct error err = ERROR_INIT;
    Covey__V1__Operation *operation = NULL;
    const struct start_condition condition = {
        .member = daemon_id(the_daemon), .used_ns = INT64_MAX, .generation = ANY_GENERATION, .event = POWER_AUTOSTART};
    arena_init(&arena);
    const bool stays = host_has_final_stop(the_daemon->host, one->project, one->name);
    if (!stays &&
        automatic_start_request(one->project, one->name, &condition, ASK_MS, &arena, &operation, &err) != STATUS_OK) {
        log_warn("replicas.restart", "instance=%s project=%s error=\"%s\"", one->name, one->project, err.text);
    }
    arena_clear(&arena);
    pthread_mutex_lock(&guard.lock);
    struct guarded *listed = find_guarded(one->project, one->name);
    if (listed != NULL && !listed->killed && (stays || err.code == STATUS_ABORTED)) {
        listed->restart = 0;
    }
    guard.restarts = false;
    pthread_mutex_unlock(&guard.lock);
    free_guarded(one);
    free(one);
    return NULL;
}

static void restart(const struct guarded *one)
{
    struct guarded *copy = copy_of(one);
    guard.restarts = background_start("restart", restart_main, copy) == 0;
    if (!guard.restarts) { /* the daemon is stopping */
        free_guarded(copy);
        free(copy);
    }
}

/* Restarts one instance at a time. A killed process that waits for its disk exits only when that disk answers, so the
 * tries begin then. */
static void restart_killed(void)
{
    pthread_mutex_lock(&guard.lock);
    for (size_t i = 0; i < guard.count && lease_is_valid() && !guard.restarts; i++) {
        struct guarded *one = &guard.list[i];
        if (one->restart == 0) {
            continue;
        }
        const int64_t status = status_of(one);
        if (one->lost || (!one->killed && (status == CODE_RUNNING || status == CODE_FROZEN))) {
            one->restart = 0;
        } else if (status == CODE_STOPPED && time_mono_ms() >= one->restart_due_ms) {
            one->restart--;
            one->restart_due_ms = time_mono_ms() + RESTART_GAP_MS;
            one->killed = false;
            restart(one);
        }
    }
    pthread_mutex_unlock(&guard.lock);
}

/* ---- the thread ---- */

static int64_t next_gap(int status)
{
    bool waits = status != STATUS_OK;
    for (size_t i = 0; i < guard.count; i++) {
        waits = waits || guard.list[i].restart > 0;
    }
    return waits ? RETRY_MS : guard.until_ms == 0 ? UNLIMITED_GAP_MS : guard.acting_ms / RENEW_PARTS;
}

static bool await_renewal(int64_t gap_ms)
{
    const int64_t due_ms = time_mono_ms() + gap_ms;
    if (background_pause(gap_ms)) {
        return true;
    }
    while (atomic_load(&stopping_them) && time_mono_ms() < due_ms) {
        usleep(SHUTDOWN_POLL_MS * 1000);
    }
    return atomic_load(&stopping_them);
}

/* A watchdog that hears nothing exits some minutes after its kills. Only it knows which instances to start again.
 * guard.lock held. */
static void keep_watchdog_alive(void)
{
    static char answer[WATCHDOG_ANSWER_BYTES];
    if (guard.count > 0 && !lease_is_valid()) {
        watchdog_ask("look", answer, sizeof answer, ERROR_IGNORED);
    }
}

static void *renew_main(void *ud)
{
    /* A call before the daemon's socket exists would fail, and so would other calls until gRPC reconnects. */
    int64_t gap_ms = daemon_phase() == DAEMON_STARTING ? RETRY_MS : 0;
    bool failing = false;
    while (await_renewal(gap_ms)) {
        struct error err = ERROR_INIT;
        pthread_mutex_lock(&guard.lock);
        const int status = renew(&err);
        if (status == STATUS_OK && guard.count == 0) {
            guard.renews = false;
            pthread_mutex_unlock(&guard.lock);
            return NULL;
        }
        keep_watchdog_alive();
        gap_ms = next_gap(status);
        if (guard.count > 0 && failing != (status != STATUS_OK)) {
            failing = !failing;
            log_info("replicas.lease", "given=%d text=\"%s\"", !failing, err.text);
        }
        pthread_mutex_unlock(&guard.lock);
        restart_killed();
    }
    return NULL;
}

/* guard.lock held. */
static void keep_renewing(void)
{
    guard.renews = guard.renews || background_start("lease", renew_main, NULL) == 0;
}

void guard_begin(struct daemon *daemon)
{
    pthread_mutex_lock(&guard.lock);
    uuid_new(guard.run);
    keep_renewing();
    pthread_mutex_unlock(&guard.lock);
}

/* ---- a planned shutdown ---- */

/* guard.lock held. */
static int announce(struct error *err)
{
    const int64_t until_ms = time_mono_ms() + ANNOUNCE_MS;
    for (;; usleep(RETRY_MS * 1000)) {
        *err = (struct error)ERROR_INIT;
        const int status = renew(err);
        if (status == STATUS_OK || time_mono_ms() >= until_ms) {
            return status;
        }
    }
}

int guard_announce_shutdown(bool always, struct error *err)
{
    atomic_store(&stage, SHUTDOWN_BEGUN);
    if (!always && !atomic_load(&has_guarded)) {
        return STATUS_OK;
    }
    atomic_store(&stopping_them, true);
    pthread_mutex_lock(&guard.lock);
    const int status = announce(err);
    pthread_mutex_unlock(&guard.lock);
    return status;
}

int guard_announce_stop(Covey__Internal__V1__ReplicatedInstance ***instances, size_t *count, struct arena *arena,
                        struct error *err)
{
    int status = STATUS_OK;
    *count = 0;
    atomic_store(&stopping_them, false);
    if (atomic_load(&stage) == SHUTDOWN_NONE || !atomic_load(&has_guarded)) {
        return STATUS_OK;
    }
    pthread_mutex_lock(&guard.lock);
    for (size_t i = 0; i < guard.count && status == STATUS_OK; i++) {
        if (!is_stopped(&guard.list[i])) {
            status = error_set(err, STATUS_FAILED_PRECONDITION, "Instance \"%s\" has not stopped", guard.list[i].name);
        }
    }
    if (status == STATUS_OK && guard.count > 0) {
        atomic_store(&stage, SHUTDOWN_STOPPED);
        status = announce(err);
        *instances = list_guarded(arena);
        *count = guard.count;
    }
    pthread_mutex_unlock(&guard.lock);
    return status;
}

/* ---- adding an instance ---- */

/* Puts the instance under the lease. After an error it must not run. */
static int require_lease(const char *project, const char *name, struct error *err)
{
    const bool first = guard.count == 0 && guard.asked;
    guard.acting_ms = first ? NOTHING_MS : guard.acting_ms;
    add_guarded(project, name);
    int status = guard.asked && !first && lease_is_valid() ? update_watchdog(err) : renew(err);
    if (status == STATUS_OK && !lease_is_valid()) {
        status = error_set(err, STATUS_UNAVAILABLE, "The lease expired before it arrived");
    }
    keep_renewing();
    return status == STATUS_OK ? STATUS_OK
                               : error_prefix(err, "This member has no lease for instances that can fail over");
}

/* Whether another member could start the instance, or give one of its volumes to another instance. */
static bool runs_by_lease(const Covey__Internal__V1__InstanceSpec *spec)
{
    int64_t members = 0;
    bool does = spec->pool != NULL && pool_driver_remote(spec->pool->driver);
    for (size_t i = 0; i < spec->n_config && !does; i++) {
        does = strcmp(spec->config[i]->key, REPLICA_MEMBERS) == 0 &&
               parse_i64(spec->config[i]->value, 1, INT64_MAX, &members) == 0;
    }
    for (size_t i = 0; i < spec->n_volumes && !does; i++) {
        does = pool_driver_exclusive(spec->volumes[i]->volume->pool->driver);
    }
    return does;
}

int guard_before_start(void *ud, const Covey__Internal__V1__InstanceSpec *spec, struct error *err)
{
    if (!daemon_clustered(the_daemon) || !runs_by_lease(spec)) {
        return STATUS_OK;
    }
    pthread_mutex_lock(&guard.lock);
    int status = atomic_load(&stage) == SHUTDOWN_STOPPED
                     ? error_set(err, STATUS_UNAVAILABLE, "The member is shutting down")
                     : require_lease(project_or_default(spec->project), spec->name, err);
    struct guarded *one = find_guarded(project_or_default(spec->project), spec->name);
    if (status == STATUS_OK && one != NULL && one->killed && status_of(one) != CODE_RUNNING) {
        one->killed = false; /* the killed run has ended, and another begins */
    }
    pthread_mutex_unlock(&guard.lock);
    return status;
}

/* Checks that the watchdog can find a running container. */
static int check_seen(const struct guarded *one, struct error *err)
{
    static char answer[WATCHDOG_ANSWER_BYTES];
    if (guard.until_ms == 0 || status_of(one) != CODE_RUNNING) { /* a starting container is checked next time */
        return STATUS_OK;
    }
    int status = watchdog_ask("look", answer, sizeof answer, err);
    if (status != STATUS_OK || watchdog_flag(answer, one->container) == 'r' || status_of(one) != CODE_RUNNING) {
        return status;
    }
    return error_set(err, STATUS_FAILED_PRECONDITION, "covey-watchdog cannot find the processes of \"%s\"", one->name);
}

int guard_instance(struct rpc_call *call, const Covey__Internal__V1__ReplicatedInstance *request,
                   Covey__V1__Empty **response, struct error *err, void *ud)
{
    pthread_mutex_lock(&guard.lock);
    int status = require_lease(request->project, request->name, err);
    const struct guarded *one = find_guarded(request->project, request->name);
    if (status == STATUS_OK) {
        status =
            one != NULL ? check_seen(one, err) : error_set(err, STATUS_NOT_FOUND, "The instance is not on this member");
    }
    pthread_mutex_unlock(&guard.lock);
    return status;
}
