/* What happens without a request: starting instances when a member starts, and the leader's sweep that removes what interrupted deletions and creations
 * left. Threads of its own. */
#include "lifecycle.h"
#include "admission_audit.h"
#include "apply.h"
#include "automatic_start.h"
#include "halted.h"
#include "rules.h"
#include "server/agent/registry/statuses.h"
#include "server/services/volumes/volumes.h"
#include "server/core/base/cluster_calls.h"
#include "server/core/base/timestamp.h"
#include "server/core/scheduler/scheduler.h"
#include "server/core/warnings/warnings.h"

#include "server/cluster/cluster.h"
#include <inttypes.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    AUTOSTART_WAIT_MS = 300000,  /* for a leader and for this member to count as online */
    AUTOSTART_RETRY_MIN_MS = 50,
    AUTOSTART_RETRY_MAX_MS = 1000,
    AUTOSTART_ONE_MS = 180000,   /* for one start */
    AUTOSTART_DELAY_MAX_S = 3600,
    AWAITED_UNKNOWN_MS = 10000,  /* callers of Ready wait so long while it is not known what to start, */
    AWAITED_STARTS_MS = 300000,  /* and so long for what starts: less than the systemd unit's patience */
    SWEEP_MAX = 256,             /* instances in one round */
};

/* ---- autostart ---- */

static _Atomic int64_t awaited_until_ms = INT64_MAX; /* 0: all have been started */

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

/* `own`: as this member knows it, NULL = not at all. */
static bool wants_start(const struct host *host, const Covey__V1__Instance *instance, const Covey__Internal__V1__InstanceStatus *own)
{
    if (instance->status_code != CODE_STOPPED || instance->n_profiles + instance->n_config == 0) {
        return false;
    }
    const struct autostart_facts facts = {
        .autostart = config_of(instance, "boot.autostart"),
        .origin = config_of(instance, "volatile.evacuate.origin"),
        .location = instance->location,
        .ran = str_eq(config_of(instance, "volatile.last_state.power"), "RUNNING") &&
               !host_has_final_stop(host, instance->project, instance->name),
        .started_here = own != NULL && own->started,
        .halted = own != NULL && own->halted,
    };
    return autostart_wanted(&facts);
}

static int by_priority(const void *a, const void *b)
{
    const Covey__V1__Instance *x = *(Covey__V1__Instance *const *)a, *y = *(Covey__V1__Instance *const *)b;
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
static const Covey__Internal__V1__InstanceStatus *find_own(Covey__Internal__V1__InstanceStatus **own, size_t count, const Covey__V1__Instance *instance)
{
    const Covey__Internal__V1__InstanceStatus wanted = {.project = instance->project, .name = instance->name}, *key = &wanted;
    Covey__Internal__V1__InstanceStatus **found = bsearch(&key, own, count, sizeof(void *), compare_statuses);
    return found != NULL ? *found : NULL;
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

/* The instances of this member that are to be started, when everything that counts is known: true. */
static bool autostart_list(struct daemon *daemon, struct arena *arena, Covey__V1__Instance ***out, size_t *count)
{
    Covey__V1__ListInstancesRequest request = COVEY__V1__LIST_INSTANCES_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    struct error err = ERROR_INIT;
    char location[256];
    request.all_projects = true;
    request.recursion = 1;
    daemon_location(daemon, location, sizeof location);
    if (call_own_dispatcher(&(struct rpc_options){0}, "covey.v1.Instances", "ListInstances", &request.base, &answer,
                            arena, &err) != STATUS_OK) {
        log_info("instances.autostart", "error=\"%s\"", err.text);
        return false;
    }
    Covey__V1__ListInstancesResponse *list = (Covey__V1__ListInstancesResponse *)answer;
    Covey__Internal__V1__InstanceStatus **statuses = NULL;
    size_t status_count = 0;
    host_instances(daemon->host, arena, &statuses, &status_count);
    qsort(statuses, status_count, sizeof(void *), compare_statuses);
    *out = list->instances;
    *count = 0;
    for (size_t i = 0; i < list->n_instances; i++) {
        Covey__V1__Instance *one = list->instances[i];
        if (strcmp(one->location, location) != 0) {
            continue;
        }
        const Covey__Internal__V1__InstanceStatus *own = find_own(statuses, status_count, one);
        if (one->status_code == CODE_ERROR && (own == NULL || own->status_code != CODE_ERROR)) {
            return false; /* the leader has not heard from this member yet: the error is its ignorance, not the host's finding */
        }
        if (wants_start(daemon->host, one, own)) {
            (*out)[(*count)++] = one;
        }
    }
    if (*count > 0 && member_evacuated(daemon)) {
        log_info("instances.autostart", "instances=%zu text=\"not started: this member is evacuated\"", *count);
        *count = 0;
    }
    if (*count > 1) {
        qsort(*out, *count, sizeof **out, by_priority);
    }
    return true;
}

static void autostart_one(struct daemon *daemon, const Covey__V1__Instance *instance)
{
    struct arena arena;
    struct error err = ERROR_INIT;
    Covey__V1__Operation *operation = NULL;
    struct start_condition condition = {.member = daemon_id(daemon)};
    timestamp_read(instance->created_at, "created_at", &condition.created_ns, ERROR_IGNORED);
    timestamp_read(instance->last_used_at, "last_used_at", &condition.used_ns, ERROR_IGNORED);
    arena_init(&arena);
    int status = automatic_start_request(instance->project, instance->name, &condition, RPC_DEADLINE_MS_DEFAULT, &arena,
                                         &operation, &err);
    const bool gone = status == STATUS_NOT_FOUND; /* deleted or renamed since it was selected */
    if (status == STATUS_OK) {
        Covey__V1__WaitOperationRequest wait = COVEY__V1__WAIT_OPERATION_REQUEST__INIT;
        const struct rpc_options options = {.timeout_ms = AUTOSTART_ONE_MS};
        ProtobufCMessage *answer = NULL;
        wait.id = operation->id;
        status = call_own_dispatcher(&options, "covey.v1.Operations", "WaitOperation", &wait.base, &answer, &arena,
                                     &err);
        operation = (Covey__V1__Operation *)answer;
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
        log_warn("instances.autostart", "instance=%s project=%s error=\"%s\"", instance->name, instance->project, failure);
        warnings_report(daemon, &warning, ERROR_IGNORED);
    } else {
        log_info("instances.autostart", "instance=%s project=%s", instance->name, instance->project);
    }
    arena_clear(&arena);
}

static void *autostart_main(void *ud)
{
    struct daemon *daemon = ud;
    struct arena arena;
    Covey__V1__Instance **list = NULL;
    size_t count = 0;
    int64_t until = time_mono_ms() + AUTOSTART_WAIT_MS, pause_ms = AUTOSTART_RETRY_MIN_MS;
    arena_init(&arena);
    while (!autostart_list(daemon, &arena, &list, &count)) {
        arena_clear(&arena);
        count = 0;
        if (time_mono_ms() >= until) {
            log_error("instances.autostart", "error=\"given up: no answer of a leader\"");
            break;
        }
        if (!background_pause(pause_ms)) {
            break;
        }
        pause_ms = pause_ms * 2 < AUTOSTART_RETRY_MAX_MS ? pause_ms * 2 : AUTOSTART_RETRY_MAX_MS;
    }
    atomic_store(&awaited_until_ms, time_mono_ms() + AWAITED_STARTS_MS);
    for (size_t i = 0; i < count && background_pause(0); i++) {
        autostart_one(daemon, list[i]);
        int64_t delay = i + 1 < count ? number_of(list[i], "boot.autostart.delay") : 0;
        delay = delay > 0 ? delay : 0;
        background_pause((delay < AUTOSTART_DELAY_MAX_S ? delay : AUTOSTART_DELAY_MAX_S) * 1000);
    }
    atomic_store(&awaited_until_ms, 0);
    arena_clear(&arena);
    return NULL;
}

void instances_autostart(struct daemon *daemon)
{
    atomic_store(&awaited_until_ms, time_mono_ms() + AWAITED_UNKNOWN_MS);
    if (background_start("autostart", autostart_main, daemon) != 0) {
        atomic_store(&awaited_until_ms, 0);
    }
    instances_watch_halted();
}

/* ---- the leader's sweep ---- */

struct leftover {
    int64_t id;
    char project[256], name[64];
    enum { MARKED, UNCLEAR } kind; /* to be removed; its deletion has ended without a word of how */
};
struct sweep {
    struct leftover list[SWEEP_MAX];
    size_t count;
    int64_t after; /* a round goes on behind this id, so that instances that cannot be removed do not keep others waiting */
    int64_t id;    /* for take_back() */
    bool orphans;
};

static int look(struct sql *sql, void *ud, struct error *err)
{
    struct sweep *sweep = ud;
    int64_t orphans = 0;
    sweep->count = 0;
    struct sql_stmt *s = sql_query(sql, "SELECT i.id, p.name, i.name, i.operation FROM instances i JOIN projects p ON p.id = i.project_id"
                                        " WHERE i.phase = 2 AND i.id > ?1 AND (i.operation = '' OR i.operation NOT IN (SELECT uuid FROM operations))"
                                        " ORDER BY i.id", "i", sweep->after);
    while (sweep->count < SWEEP_MAX && sql_next(s)) { /* the others in a later round */
        struct leftover *one = &sweep->list[sweep->count++];
        one->id = sql_int(s, 0);
        snprintf(one->project, sizeof one->project, "%s", sql_text(s, 1));
        snprintf(one->name, sizeof one->name, "%s", sql_text(s, 2));
        one->kind = sql_text(s, 3)[0] == '\0' ? MARKED : UNCLEAR;
    }
    int status = sql_done(s, err);
    status = status == STATUS_OK ? sql_get_int(sql, &orphans, err, "SELECT count(*) FROM instances WHERE phase = 1 AND operation <> ''"
                                                                    " AND operation NOT IN (SELECT uuid FROM operations)", "") : status;
    sweep->orphans = orphans > 0;
    return status;
}

/* The creation has ended and could not write its last step: it is removed. */
static int settle_orphans(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return sql_exec(sql, err, "UPDATE instances SET phase = 2, operation = '' WHERE phase = 1 AND operation <> '' AND operation NOT IN (SELECT uuid FROM operations)", "");
}

/* Nothing of the instance is gone. */
static int take_back(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct sweep *sweep = ud;
    return sql_exec(sql, err, "UPDATE instances SET phase = 0, operation = '' WHERE id = ?1 AND phase = 2 AND operation NOT IN (SELECT uuid FROM operations)", "i", sweep->id);
}

static void sweep_one(struct sweep *sweep, const struct leftover *one)
{
    struct arena arena;
    struct error err = ERROR_INIT;
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    arena_init(&arena);
    int status = instance_find(one->project, one->name, &arena, &instance, &spec, &err);
    if (status != STATUS_OK || instance->id != one->id || !member_online(the_daemon, instance->member) || instance_busy(one->id)) {
        arena_clear(&arena);
        return;
    }
    bool remove = one->kind == MARKED;
    sweep->id = one->id;
    if (one->kind == UNCLEAR) { /* it goes on if it has begun */
        remove = instance_is_gone(instance, spec, &err);
        if (!remove && err.code == STATUS_OK) {
            daemon_write(the_daemon, NULL, take_back, sweep, NULL, NULL, NULL, &err);
        }
        if (err.code != STATUS_OK) {
            log_info("instances.sweep", "instance=%s project=%s error=\"%s\"", one->name, one->project, err.text);
        }
    }
    if (remove && instance_enter(one->id, "delete", false, &err) == STATUS_OK) {
        status = instance_find(one->project, one->name, &arena, &instance, &spec, &err); /* a move may have ended meanwhile */
        status = status == STATUS_OK && instance->id != one->id ? STATUS_NOT_FOUND : status;
        if (status == STATUS_OK) {
            const bool failed = one->kind == MARKED && !instance->ephemeral; /* its creation: of a deletion the row names the operation */
            status = failed ? instance_remove_failed(instance, spec, NULL, &err) : instance_remove(instance, spec, NULL, &err);
        }
        if (status == STATUS_OK && (instance->ephemeral || one->kind == UNCLEAR)) {
            instance_event("instance-deleted", instance, NULL, NULL);
        } else if (status != STATUS_OK) {
            log_warn("instances.sweep", "instance=%s project=%s error=\"%s\"", one->name, one->project, err.text);
        }
        instance_leave(one->id);
    }
    arena_clear(&arena);
}

static void run_sweep(void)
{
    static struct sweep sweep;
    struct error err = ERROR_INIT;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, look, &sweep, NULL, &err) != STATUS_OK) {
        return;
    }
    instances_settle_halted();
    if (sweep.orphans && daemon_write(the_daemon, NULL, settle_orphans, NULL, NULL, NULL, NULL, &err) != STATUS_OK) {
        log_info("instances.sweep", "error=\"%s\"", err.text);
    }
    for (size_t i = 0; i < sweep.count; i++) {
        sweep_one(&sweep, &sweep.list[i]);
    }
    sweep.after = sweep.count == SWEEP_MAX ? sweep.list[SWEEP_MAX - 1].id : 0;
    volumes_sweep();
    copies_sweep(); /* the volumes of those too */
    apply_sweep();
    instances_settle_devices();
    admission_audit_sweep();
}

void instances_sweep_register(void)
{
    static const struct scheduler_job job = {
        .name = "sweep", .interval_ms = INSTANCE_SWEEP_MS, .run = run_sweep, .settles = true, .while_blocked = true};
    scheduler_add(&job);
}
