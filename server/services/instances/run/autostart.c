/* Starts a member's instances when its daemon starts, through the leader. Thread: its own. */
#include "autostart.h"

#include "automatic_start.h"
#include "ceph_gate.h"
#include "checks.h"
#include "covey/internal/v1/instance.pb-c.h"
#include "halted.h"
#include "power.h"
#include "server/cluster/cluster.h"
#include "server/core/base/cluster_calls.h"
#include "server/core/base/timestamp.h"
#include "server/core/warnings/warnings.h"
#include "server/model/keys/key_table.h"
#include "server/services/instances/policy/start_protection.h"
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

enum {
    AUTOSTART_LOG_MS = 60000, /* between log lines while there is no leader, or this member does not count as online */
    AUTOSTART_RETRY_MIN_MS = 50,
    AUTOSTART_RETRY_MAX_MS = 1000,
    AUTOSTART_DELAY_MAX_S = 3600,
    AWAITED_UNKNOWN_MS = 10000, /* how long `waitready` waits while it is unknown what to start */
    AWAITED_STARTS_MS = 300000, /* and for the starts; less than the systemd unit's time limit */
};

struct candidate {
    const Covey__V1__Instance *instance;
    struct start_condition condition;
};

static _Atomic int64_t awaited_until_ms = INT64_MAX; /* 0: all have been started */

static atomic_bool restore_expected;

void instances_expect_restore(bool expected)
{
    atomic_store(&restore_expected, expected);
}

bool instances_starting(void)
{
    return time_mono_ms() < atomic_load(&awaited_until_ms);
}

static const char *config_of(const Covey__V1__Instance *instance, const char *key)
{
    for (size_t i = 0; i < instance->n_expanded_config; i++) {
        if (strcmp(instance->expanded_config[i]->key, key) == 0) {
            return instance->expanded_config[i]->value;
        }
    }
    return NULL;
}

static int64_t number_of(const Covey__V1__Instance *instance, const char *key)
{
    int64_t number = 0;
    const char *value = config_of(instance, key);
    return value != NULL && parse_i64(value, INT64_MIN, INT64_MAX, &number) == 0 ? number : 0;
}

static int by_priority(const void *a, const void *b)
{
    const Covey__V1__Instance *x = ((const struct candidate *)a)->instance,
                              *y = ((const struct candidate *)b)->instance;
    int64_t p = number_of(x, "boot.autostart.priority"), q = number_of(y, "boot.autostart.priority");
    return p != q ? (p > q ? -1 : 1) : strcmp(x->name, y->name);
}

static int compare_statuses(const void *a, const void *b)
{
    const Covey__Internal__V1__InstanceStatus *x = *(void *const *)a, *y = *(void *const *)b;
    const int order = strcmp(x->name, y->name);
    return order != 0 ? order : strcmp(x->project, y->project);
}

/* Finds an instance among this host's, which are sorted by compare_statuses(). Returns NULL if it is not there. */
static const Covey__Internal__V1__InstanceStatus *find_own(Covey__Internal__V1__InstanceStatus **own, size_t count,
                                                           const Covey__V1__Instance *instance)
{
    const Covey__Internal__V1__InstanceStatus wanted = {.project = instance->project, .name = instance->name},
                                              *key = &wanted;
    Covey__Internal__V1__InstanceStatus **found = bsearch(&key, own, count, sizeof(void *), compare_statuses);
    return found != NULL ? *found : NULL;
}

static int compare_states(const void *a, const void *b)
{
    const Covey__Internal__V1__PowerState *x = *(void *const *)a, *y = *(void *const *)b;
    const int order = strcmp(x->name, y->name);
    return order != 0 ? order : strcmp(x->project, y->project);
}

/* Derives the state of an instance that the leader has not listed. */
static struct power find_power(const Covey__Internal__V1__ListPowerStatesResponse *states,
                               const Covey__V1__Instance *instance, int64_t used_ns)
{
    const Covey__Internal__V1__PowerState wanted = {.project = instance->project, .name = instance->name},
                                          *key = &wanted;
    Covey__Internal__V1__PowerState **found = NULL;
    if (states->n_states > 0) {
        found = bsearch(&key, states->states, states->n_states, sizeof(void *), compare_states);
    }
    if (found == NULL) {
        return (struct power){.state = power_state_derive(config_of(instance, POWER_KEY), used_ns)};
    }
    return (struct power){.state = power_state_parse((*found)->state), .generation = (*found)->generation};
}

/* `own` is NULL if the host does not know the instance. Returns false if the instance is not to be started. */
static bool choose(struct daemon *daemon, const Covey__Internal__V1__ListPowerStatesResponse *states,
                   const Covey__Internal__V1__InstanceStatus *own, bool booted, struct candidate *out)
{
    const Covey__V1__Instance *instance = out->instance;
    struct start_condition *condition = &out->condition;
    if (instance->status_code != CODE_STOPPED || instance->n_profiles + instance->n_config == 0 ||
        key_bool(&instance_keys, START_PROTECTION_KEY, config_of(instance, START_PROTECTION_KEY))) {
        return false;
    }
    *condition = (struct start_condition){.member = daemon_id(daemon)};
    timestamp_read(instance->created_at, "created_at", &condition->created_ns, ERROR_IGNORED);
    timestamp_read(instance->last_used_at, "last_used_at", &condition->used_ns, ERROR_IGNORED);
    struct autostart_facts facts = {
        .power = find_power(states, instance, condition->used_ns),
        .autostart = config_of(instance, "boot.autostart"),
        .origin = config_of(instance, "volatile.evacuate.origin"),
        .location = instance->location,
        .booted = booted,
    };
    if (own != NULL) {
        facts.host =
            (struct power_report){.halted = own->halted, .final_stop = own->final_stop, .generation = own->generation};
        facts.started_here = own->started;
    }
    condition->generation = facts.power.generation;
    condition->event = power_at_daemon_start(&facts);
    return condition->event != POWER_NO_EVENT;
}

static int list_states(struct daemon *daemon, struct arena *arena, Covey__Internal__V1__ListPowerStatesResponse **out,
                       struct error *err)
{
    Covey__Internal__V1__ListPowerStatesRequest request = COVEY__INTERNAL__V1__LIST_POWER_STATES_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    request.member = daemon_id(daemon);
    const int status = call_own_dispatcher(&(struct rpc_options){0}, "covey.internal.v1.Power", "ListPowerStates",
                                           &request.base, &answer, arena, err);
    *out = (void *)answer;
    return status;
}

/* By the view; the leader refuses starts there in any case. */
static bool member_evacuated(struct daemon *daemon)
{
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *self = view_member_by_id(view, daemon_id(daemon));
    bool evacuated = self != NULL && self->state == MEMBER_EVACUATED;
    view_unref(view);
    return evacuated;
}

/* Selects the instances of this member that are to be started. Returns false if that is not possible yet. */
static bool autostart_list(struct daemon *daemon, bool booted, struct arena *arena, struct candidate **out,
                           size_t *count, struct error *err)
{
    Covey__Internal__V1__ListPowerStatesResponse *states = NULL;
    Covey__V1__ListInstancesRequest request = COVEY__V1__LIST_INSTANCES_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    char location[256];
    request.all_projects = true;
    request.recursion = 1;
    daemon_location(daemon, location, sizeof location);
    if (list_states(daemon, arena, &states, err) != STATUS_OK ||
        call_own_dispatcher(&(struct rpc_options){0}, "covey.v1.Instances", "ListInstances", &request.base, &answer,
                            arena, err) != STATUS_OK) {
        return false;
    }
    Covey__V1__ListInstancesResponse *list = (Covey__V1__ListInstancesResponse *)answer;
    Covey__Internal__V1__InstanceStatus **statuses = NULL;
    size_t status_count = 0;
    host_instances_for_leader(daemon->host, arena, &statuses, &status_count);
    qsort(statuses, status_count, sizeof(void *), compare_statuses);
    *out = arena_alloc(arena, (list->n_instances + 1) * sizeof **out);
    *count = 0;
    for (size_t i = 0; i < list->n_instances; i++) {
        Covey__V1__Instance *one = list->instances[i];
        if (strcmp(one->location, location) != 0) {
            continue;
        }
        const Covey__Internal__V1__InstanceStatus *own = find_own(statuses, status_count, one);
        if (one->status_code == CODE_ERROR && (own == NULL || own->status_code != CODE_ERROR)) {
            error_set(err, STATUS_UNAVAILABLE, "The leader has not received this member's report yet");
            return false;
        }
        (*out)[*count].instance = one;
        if (choose(daemon, states, own, booted, &(*out)[*count])) {
            ++*count;
        }
    }
    const bool postpones = atomic_load(&restore_expected); /* read before the view, which may change meanwhile */
    if (*count > 0 && member_evacuated(daemon)) {
        if (postpones) {
            error_set(err, STATUS_UNAVAILABLE, "This member may be about to be restored");
            return false;
        }
        log_info("instances.autostart", "instances=%zu text=\"not started: this member is evacuated\"", *count);
        *count = 0;
    }
    if (*count > 1) {
        qsort(*out, *count, sizeof **out, by_priority);
    }
    return true;
}

/* Waits for a leader that counts this member as online. The condition cancels a request that arrives twice. */
static int request_start(const struct candidate *candidate, struct arena *arena, Covey__V1__Operation **operation,
                         struct error *err)
{
    const Covey__V1__Instance *instance = candidate->instance;
    for (bool first = true;; first = false) {
        const int status = automatic_start_request(instance->project, instance->name, &candidate->condition,
                                                   RPC_DEADLINE_MS_DEFAULT, arena, operation, err);
        if ((status != STATUS_UNAVAILABLE && status != STATUS_UNKNOWN && status != STATUS_DEADLINE_EXCEEDED) ||
            !background_pause(AUTOSTART_RETRY_MAX_MS)) {
            return status;
        }
        if (first) {
            log_info("instances.autostart", "instance=%s project=%s error=\"%s\" text=\"retrying\"", instance->name,
                     instance->project, err->text);
        }
        *err = (struct error)ERROR_INIT;
        arena_clear(arena);
    }
}

static void autostart_one(struct daemon *daemon, const struct candidate *candidate)
{
    const Covey__V1__Instance *instance = candidate->instance;
    struct arena arena;
    struct error err = ERROR_INIT;
    Covey__V1__Operation *operation = NULL;
    arena_init(&arena);
    int status = request_start(candidate, &arena, &operation, &err);
    const bool gone = status == STATUS_NOT_FOUND; /* deleted or renamed since it was selected */
    if (status == STATUS_OK) {
        status = automatic_start_await(&operation, &arena, &err);
    }
    const char *failure = status != STATUS_OK ? err.text : operation->err;
    if (gone || str_eq(failure, AUTOMATIC_START_CANCELLED)) { /* an operation has only the text of its error */
        log_info("instances.autostart", "instance=%s project=%s text=\"%s\"", instance->name, instance->project,
                 failure);
    } else if (!str_empty(failure)) {
        const struct warning warning = {
            .kind = WARNING_AUTOSTART,
            .project = instance->project,
            .entity_url = instance_url(&arena, "instances", instance->project, instance->name),
            .message = failure,
        };
        log_warn("instances.autostart", "instance=%s project=%s error=\"%s\"", instance->name, instance->project,
                 failure);
        warnings_report(daemon, &warning, ERROR_IGNORED);
    } else if (status == STATUS_OK && automatic_start_is_queued(operation)) {
        log_info("instances.autostart", "instance=%s project=%s text=\"waiting for another operation\"", instance->name,
                 instance->project);
    } else {
        log_info("instances.autostart", "instance=%s project=%s", instance->name, instance->project);
    }
    arena_clear(&arena);
}

/* Returns the number of instances that must wait for Ceph, which it moves to the front of the list. */
static size_t start_in_order(struct daemon *daemon, struct candidate *list, size_t count, struct ceph_gate *gate)
{
    size_t postponed = 0;
    for (size_t i = 0; i < count && background_pause(0); i++) {
        if (!ceph_gate_admits(gate, list[i].instance)) {
            list[postponed++] = list[i];
            continue;
        }
        autostart_one(daemon, &list[i]);
        int64_t delay = i + 1 < count ? number_of(list[i].instance, "boot.autostart.delay") : 0;
        delay = delay > 0 ? delay : 0;
        background_pause((delay < AUTOSTART_DELAY_MAX_S ? delay : AUTOSTART_DELAY_MAX_S) * 1000);
    }
    return postponed;
}

static void *autostart_main(void *ud)
{
    struct daemon *daemon = ud;
    struct arena arena;
    struct candidate *list = NULL;
    const bool booted = host_boot_is_new(daemon->host);
    bool listed = false;
    size_t count = 0;
    struct error err = ERROR_INIT;
    int64_t next_log_ms = 0, pause_ms = AUTOSTART_RETRY_MIN_MS;
    arena_init(&arena);
    while (!(listed = autostart_list(daemon, booted, &arena, &list, &count, &err))) {
        arena_clear(&arena);
        count = 0;
        if (time_mono_ms() >= next_log_ms) {
            log_info("instances.autostart", "error=\"%s\"", err.text);
            next_log_ms = time_mono_ms() + AUTOSTART_LOG_MS;
        }
        err = (struct error)ERROR_INIT;
        if (!background_pause(pause_ms)) {
            break;
        }
        pause_ms = pause_ms * 2 < AUTOSTART_RETRY_MAX_MS ? pause_ms * 2 : AUTOSTART_RETRY_MAX_MS;
    }
    if (listed && background_pause(0)) { /* the next daemon must not undo the stops that users request from now on */
        host_boot_note_handled(daemon->host);
    }
    atomic_store(&awaited_until_ms, time_mono_ms() + AWAITED_STARTS_MS);
    struct ceph_gate gate = {.arena = &arena};
    size_t postponed = start_in_order(daemon, list, count, &gate);
    atomic_store(&awaited_until_ms, 0);
    host_note_autostart_done(daemon->host);
    while (postponed > 0 && ceph_gate_wait(&gate)) {
        postponed = start_in_order(daemon, list, postponed, &gate);
    }
    arena_clear(&arena);
    return NULL;
}

void instances_autostart(struct daemon *daemon)
{
    atomic_store(&awaited_until_ms, time_mono_ms() + AWAITED_UNKNOWN_MS);
    if (background_start("autostart", autostart_main, daemon) != 0) {
        atomic_store(&awaited_until_ms, 0);
        host_note_autostart_done(daemon->host);
    }
    instances_watch_halted();
    instances_watch_devices();
}
