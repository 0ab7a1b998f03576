/* See apply.h. */
#include "apply.h"

#include "apply_order.h"
#include "proto/core/speedup.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/base/repair_round.h"
#include "server/core/scheduler/scheduler.h"
#include "server/model/device_rules.h"
#include "server/services/instances/read/ovn_nics.h"
#include "server/services/instances/rules.h"
#include "server/services/volumes/backup_rows.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/remote.h"
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

enum {
    APPLY_BATCH = 200,         /* instances in one request */
    APPLY_CALL_MS = 60 * 1000, /* for one such request */
    MISSED_MAX = 256,          /* members that were unreachable during a sweep */
};

/* ---- the part of a configuration that hosts read ---- */

static bool host_key(const char *key)
{
    static const char *const others[] = {"linux.kernel_modules", "raw.apparmor", "raw.lxc", "raw.idmap",
                                         "security.privileged",  "agent.freeze"};
    for (size_t i = 0; i < sizeof others / sizeof *others; i++) {
        if (strcmp(key, others[i]) == 0) {
            return true;
        }
    }
    return (str_prefix(key, "limits.") && !str_prefix(key, "limits.kernel.")) || str_prefix(key, "security.idmap.") ||
           str_prefix(key, "healthcheck.") || str_prefix(key, "security.syscalls.intercept.");
}

static bool keys_differ(const struct settings *a, const struct settings *b)
{
    for (size_t i = 0; i < a->count; i++) {
        if (host_key(a->items[i].key) && !str_eq(a->items[i].value, settings_get(b, a->items[i].key))) {
            return true;
        }
    }
    return false;
}

bool apply_needed(const struct spec *before, const struct spec *after)
{
    for (size_t i = 0; i < after->devices.count; i++) {
        const struct device_settings *now = &after->devices.items[i], *old = devices_find(&before->devices, now->name);
        if (old == NULL || !settings_same(&old->options, &now->options)) {
            return true;
        }
    }
    return keys_differ(&before->config, &after->config) || keys_differ(&after->config, &before->config);
}

/* Includes only that part, because cloud-init texts would make a request for many instances too long. Only new and
 * changed devices are included: a source that has disappeared since must not block other changes. */
static Covey__Internal__V1__InstanceSpec *host_spec(const struct instance *instance, const struct device_set *known,
                                                    const struct spec *expanded, struct arena *arena)
{
    Covey__Internal__V1__InstanceSpec *spec = arena_alloc(arena, sizeof *spec);
    struct settings config = {0};
    struct device_set devices = {0};
    covey__internal__v1__instance_spec__init(spec);
    for (size_t i = 0; i < expanded->config.count; i++) {
        if (host_key(expanded->config.items[i].key)) {
            settings_set(&config, expanded->config.items[i].key, expanded->config.items[i].value, arena);
        }
    }
    for (size_t i = 0; known != NULL && i < expanded->devices.count; i++) {
        const struct device_settings *now = &expanded->devices.items[i], *old = devices_find(known, now->name);
        if (old == NULL || !settings_same(&old->options, &now->options)) {
            devices_add(&devices, now->name, arena)->options = now->options;
        }
    }
    const char *uuid = settings_get(&instance->own.config, "volatile.uuid");
    spec->project = (char *)instance->project;
    spec->name = (char *)instance->name;
    spec->type = (char *)instance_type_name(instance->type);
    spec->uuid = (char *)(uuid != NULL ? uuid : "");
    spec->volume = (char *)(instance->volume == NULL ? "" : *instance->volume != '\0' ? instance->volume : spec->uuid);
    spec->config =
        settings_to_map(&config, &covey__internal__v1__instance_spec__config_entry__descriptor, &spec->n_config, arena);
    spec->devices = devices_to_map(&devices, &covey__internal__v1__instance_spec__devices_entry__descriptor,
                                   &spec->n_devices, arena);
    return spec;
}

/* A host needs the pools to resize a root disk and to validate volumes and TPMs, and the OVN networks to validate
 * NICs. */
struct pool_user {
    const struct instance *instance;
    const struct device_set *devices;
    Covey__Internal__V1__InstanceSpec *spec;
};
struct pool_user_list {
    struct arena *arena;
    struct pool_user *items;
    size_t count;
};

static void note_pool_user(struct pool_user_list *list, const struct instance *instance, const struct spec *expanded,
                           Covey__Internal__V1__InstanceSpec *spec)
{
    bool wanted = false;
    for (size_t i = 0; i < spec->n_devices; i++) {
        const struct device_settings *device = devices_find(&expanded->devices, spec->devices[i]->key);
        wanted = wanted || settings_get(&device->options, "pool") != NULL ||
                 settings_get(&device->options, "network") != NULL ||
                 str_eq(settings_get(&device->options, "type"), "tpm"); /* it keeps its state beside the root */
    }
    if (wanted) {
        list->items = arena_grow(list->arena, list->items, list->count, sizeof *list->items);
        list->items[list->count++] = (struct pool_user){instance, &expanded->devices, spec};
    }
}

static int read_pools(struct sql *sql, void *ud, struct error *err)
{
    struct pool_user_list *list = ud;
    for (size_t i = 0; i < list->count; i++) {
        const struct pool_user *one = &list->items[i];
        if (instance_pool(sql, one->instance, list->arena, &one->spec->pool, err) != STATUS_OK ||
            instance_describe_ovn_nics(sql, one->instance->project_id, one->devices, one->spec, list->arena, err) !=
                STATUS_OK ||
            volumes_of_devices(sql, one->instance->project_id, one->instance->member, one->devices, list->arena,
                               &one->spec->volumes, &one->spec->n_volumes, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int load_pools(struct pool_user_list *list, struct error *err)
{
    return list->count > 0 ? daemon_read(the_daemon, DB_LINEARIZABLE, read_pools, list, NULL, err) : STATUS_OK;
}

/* INT64_MAX: the root has no size. */
static int64_t root_size(const struct spec *expanded)
{
    const struct device_settings *root = root_device(&expanded->devices);
    const char *size = root != NULL ? settings_get(&root->options, "size") : NULL;
    int64_t bytes = 0;
    return size != NULL && size_parse(size, &bytes) == 0 && bytes > 0 ? bytes : INT64_MAX;
}

static int read_backup_running(struct sql *sql, void *ud, struct error *err)
{
    const struct instance *instance = ud;
    int64_t running = 0;
    bool known = false;
    if (backups_known(sql, &known, err) != STATUS_OK ||
        (known &&
         sql_get_int(sql, &running, err, "SELECT count(*) FROM backups WHERE instance_id = ?1 AND operation <> ''", "i",
                     instance->id) != STATUS_OK)) {
        return (int)err->code;
    }
    if (running > 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "The root disk of instance \"%s\" cannot shrink while a backup of it is being made",
                         instance->name);
    }
    return STATUS_OK;
}

/* The instance is locked, which excludes moves and copies. Backups read its root without that lock. */
static int check_shrink(const struct instance *instance, const struct spec *next, struct error *err)
{
    if (root_size(next) >= root_size(&instance->expanded)) {
        return STATUS_OK;
    }
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_backup_running, (void *)instance, NULL, err);
}

/* ---- calls to the hosts ---- */

/* The sweep later applies what an unreachable member has missed. */
static bool is_unreachable(int status)
{
    return status == STATUS_UNAVAILABLE || status == STATUS_DEADLINE_EXCEEDED;
}

/* A busy instance does not stop the remaining batches, nor does a refusal with running_only. Returns the first
 * refusal, unless the member is unreachable. */
static int apply_on_member(uint64_t member, Covey__Internal__V1__InstanceSpec **specs, size_t count, bool running_only,
                           Covey__Internal__V1__InstanceKeys **last, struct arena *arena, struct error *err)
{
    Covey__Internal__V1__InstanceKeys *answer = NULL;
    int result = STATUS_OK;
    bool goes_on = true;
    for (size_t done = 0; done < count && goes_on; done += APPLY_BATCH) {
        struct error one = ERROR_INIT;
        Covey__Internal__V1__ApplyInstancesRequest request = COVEY__INTERNAL__V1__APPLY_INSTANCES_REQUEST__INIT;
        request.specs = specs + done;
        request.n_specs = count - done < APPLY_BATCH ? count - done : APPLY_BATCH;
        request.running_only = running_only;
        int status = agent_apply_instances(to_agent(member, arena, APPLY_CALL_MS), &request, &answer, &one);
        goes_on = status == STATUS_OK || one.cause == CAUSE_BUSY || (running_only && !is_unreachable(status));
        if (status != STATUS_OK && (result == STATUS_OK || err->cause == CAUSE_BUSY || !goes_on)) {
            *err = one;
            result = status;
        }
    }
    if (last != NULL) {
        *last = answer;
    }
    return result;
}

int apply_instance(const struct instance *instance, const struct spec *expanded, struct settings *keys,
                   struct arena *arena, struct error *err)
{
    Covey__Internal__V1__InstanceKeys *decided = NULL;
    Covey__Internal__V1__InstanceSpec *spec = host_spec(instance, &instance->expanded.devices, expanded, arena);
    struct pool_user_list sized = {.arena = arena};
    note_pool_user(&sized, instance, expanded, spec);
    if (check_shrink(instance, expanded, err) != STATUS_OK || load_pools(&sized, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = apply_on_member(instance->member, &spec, 1, false, &decided, arena, err);
    if (status == STATUS_UNIMPLEMENTED) { /* a member of an older version validates at the next start */
        status = code_alive(instance_live_status(instance, spec, arena)) && apply_needed(&instance->expanded, expanded)
                     ? error_set(err, STATUS_FAILED_PRECONDITION,
                                 "Limits of running instances can be changed when member \"%s\" is upgraded",
                                 instance->member_name)
                     : STATUS_OK;
    }
    if (status == STATUS_OK && decided != NULL) {
        changes_from_map(keys, decided->volatile_, decided->n_volatile_, arena);
    }
    return status;
}

bool apply_follows(const struct spec *before, const struct spec *after)
{
    static const char priority[] = "limits.network.priority"; /* it applies to the interfaces */
    return !devices_same(&before->devices, &after->devices) ||
           !str_eq(settings_get(&before->config, priority), settings_get(&after->config, priority));
}

int apply_devices(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec, struct settings *keys,
                  struct arena *arena, struct error *err)
{
    Covey__Internal__V1__InstanceKeys *decided = NULL;
    struct remote_volumes volumes;
    int status = remote_volumes_come(spec->volumes, spec->n_volumes, instance->member, arena, &volumes, err);
    if (status == STATUS_OK) {
        status = agent_follow_devices(to_agent(instance->member, arena, APPLY_CALL_MS), spec, &decided, err);
        remote_volumes_leave(&volumes);
    }
    if (status == STATUS_UNIMPLEMENTED) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Devices of running instances can be changed when member \"%s\" is upgraded",
                         instance->member_name);
    }
    if (status == STATUS_OK && decided != NULL) {
        changes_from_map(keys, decided->volatile_, decided->n_volatile_, arena);
    }
    return status;
}

struct member_work {
    uint64_t member;
    Covey__Internal__V1__InstanceSpec **specs;
    size_t count;
    int status;
    struct error err;
};

struct apply_round {
    struct arena arena;
    struct member_work *members;
    size_t count;
    bool running_only;
    const struct device_set *known; /* devices that need no validation; NULL: none needs it */
};

static void apply_for_member(struct apply_round *round, size_t index, struct arena *arena)
{
    struct member_work *work = &round->members[index];
    work->err = (struct error)ERROR_INIT;
    work->status =
        apply_on_member(work->member, work->specs, work->count, round->running_only, NULL, arena, &work->err);
}

/* apply_release() ends the change. */
static void change_member(void *ud, size_t index, struct arena *arena)
{
    struct apply_round *round = ud;
    apply_order_begin_change(round->members[index].member);
    apply_for_member(round, index, arena);
}

static void sweep_member(void *ud, size_t index, struct arena *arena)
{
    struct apply_round *round = ud;
    if (!apply_order_enter(round->members[index].member)) {
        apply_later();
        return;
    }
    apply_for_member(round, index, arena);
    apply_order_leave(round->members[index].member);
}

static int by_member(const void *a, const void *b)
{
    const struct instance *x = a, *y = b;
    return x->member < y->member ? -1 : x->member > y->member;
}

static bool is_concerned(const struct apply_round *round, const struct instance *instance)
{
    return instance->phase == PHASE_CREATED &&
           (!round->running_only ||
            instance_status(the_daemon, instance->member, instance->project, instance->name, NULL) != CODE_STOPPED);
}

static int group_by_member(struct apply_round *round, struct instance *list, size_t count, struct error *err)
{
    struct pool_user_list sized = {.arena = &round->arena};
    Covey__Internal__V1__InstanceSpec **specs = arena_alloc(&round->arena, (count + 1) * sizeof(void *));
    round->members = arena_alloc(&round->arena, (count + 1) * sizeof *round->members);
    if (count > 0) {
        qsort(list, count, sizeof *list, by_member);
    }
    for (size_t i = 0; i < count; i++) {
        if (!is_concerned(round, &list[i])) {
            continue;
        }
        if (round->count == 0 || round->members[round->count - 1].member != list[i].member) {
            round->members[round->count++] = (struct member_work){.member = list[i].member, .specs = specs};
        }
        round->members[round->count - 1].count++;
        *specs = host_spec(&list[i], round->known, &list[i].expanded, &round->arena);
        note_pool_user(&sized, &list[i], &list[i].expanded, *specs++);
    }
    return load_pools(&sized, err);
}

struct instance_list {
    struct instance_filter filter;
    struct arena *arena;
    struct instance *list;
    size_t count;
};

static int read_users(struct sql *sql, void *ud, struct error *err)
{
    struct instance_list *users = ud;
    return instances_load(sql, &users->filter, true, users->arena, &users->list, &users->count, err);
}

struct resized {
    struct instance_list before, after; /* in the same order */
};

static int read_resized(struct sql *sql, void *ud, struct error *err)
{
    struct resized *users = ud;
    return read_users(sql, &users->before, err) == STATUS_OK ? read_users(sql, &users->after, err) : (int)err->code;
}

static int lock_resized(int64_t profile, const struct spec *next, struct held_instances *held, struct arena *arena,
                        struct error *err)
{
    struct resized users = {.before = {.filter = {.profile = profile}, .arena = arena},
                            .after = {.filter = {.profile = profile, .profile_as = next}, .arena = arena}};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_resized, &users, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    held->ids = xcalloc(users.after.count + 1, sizeof *held->ids);
    for (size_t i = 0; i < users.after.count; i++) {
        const struct instance *instance = &users.after.list[i];
        if (root_size(&users.before.list[i].expanded) == root_size(&instance->expanded)) {
            continue;
        }
        if (instance_enter(instance->id, "update", false, err) != STATUS_OK) {
            return error_prefix(err, "Instance \"%s\" uses this profile", instance->name);
        }
        held->ids[held->count++] = instance->id;
        if (check_shrink(&users.before.list[i], &instance->expanded, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

void apply_release(struct held_instances *held)
{
    for (size_t i = 0; i < held->count; i++) {
        instance_leave(held->ids[i]);
    }
    for (size_t i = 0; i < held->member_count; i++) {
        apply_order_end_change(held->members[i]);
    }
    free(held->ids);
    free(held->members);
    *held = (struct held_instances){0};
}

int apply_profile(int64_t profile, const struct spec *now, const struct spec *next, struct held_instances *held,
                  struct error *err)
{
    struct apply_round round = {.known = &now->devices};
    arena_init(&round.arena);
    struct instance_list users = {.filter = {.profile = profile, .profile_as = next}, .arena = &round.arena};
    int status =
        devices_same(&now->devices, &next->devices) ? STATUS_OK : lock_resized(profile, next, held, &round.arena, err);
    if (status == STATUS_OK) {
        status = daemon_read(the_daemon, DB_LINEARIZABLE, read_users, &users, NULL, err);
    }
    if (status == STATUS_OK && (status = group_by_member(&round, users.list, users.count, err)) == STATUS_OK) {
        members_each(round.count, change_member, &round);
        held->members = xcalloc(round.count + 1, sizeof *held->members);
        for (size_t i = 0; i < round.count; i++) {
            held->members[held->member_count++] = round.members[i].member;
        }
    }
    for (size_t i = 0; i < round.count && status == STATUS_OK; i++) {
        /* The sweep would not tell a busy machine about the new size of its root. */
        const bool misses_size = held->count > 0 && round.members[i].err.cause == CAUSE_BUSY;
        if (round.members[i].status != STATUS_OK && (!is_unreachable(round.members[i].status) || misses_size)) {
            *err = round.members[i].err;
            status = round.members[i].status;
        }
    }
    arena_clear(&round.arena);
    return status;
}

/* ---- the sweep ---- */

static atomic_uint changes = 1; /* raised by apply_later */

void apply_later(void)
{
    atomic_fetch_add(&changes, 1);
}

/* The state of the last sweep. Only the sweep's thread uses it. */
static struct {
    unsigned changes;
    uint64_t repair;             /* each repair round begins with all members */
    uint64_t missed[MISSED_MAX]; /* members that were unreachable */
    size_t missed_count;
    struct error failure; /* of any other member */
    int64_t retry_ms;
} last;

static bool sweep_due(unsigned now, uint64_t repair)
{
    bool due = now != last.changes || repair != last.repair ||
               (last.failure.code != STATUS_OK && time_mono_ms() >= last.retry_ms);
    for (size_t i = 0; i < last.missed_count && !due; i++) {
        due = member_online(the_daemon, last.missed[i]);
    }
    return repair != 0 && due;
}

/* An instance that is starting may have read its limits before they changed, and is not yet among the running ones. */
static bool any_starting(const struct instance_list *users)
{
    static const char *const actions[] = {"start", "restart", "restore"};
    for (size_t i = 0; i < users->count; i++) {
        for (size_t k = 0; k < sizeof actions / sizeof *actions; k++) {
            if (busy_with(BUSY_INSTANCE, users->list[i].id, actions[k])) {
                return true;
            }
        }
    }
    return false;
}

static void sweep_members(unsigned now, uint64_t repair)
{
    struct error err = ERROR_INIT;
    struct apply_round round = {.running_only = true};
    arena_init(&round.arena);
    struct instance_list users = {.arena = &round.arena};
    apply_order_begin_sweep();
    const bool read = daemon_read(the_daemon, DB_LINEARIZABLE, read_users, &users, NULL, &err) == STATUS_OK;
    if (read && any_starting(&users)) {
        apply_later();
    }
    if (read && group_by_member(&round, users.list, users.count, &err) == STATUS_OK) {
        members_each(round.count, sweep_member, &round);
        last.changes = now;
        last.repair = repair;
        last.missed_count = 0;
        last.failure = (struct error)ERROR_INIT;
        last.retry_ms = time_mono_ms() + speedup_shorten(SCHEDULER_RETRY_MS);
    } else {
        scheduler_fail(&err);
    }
    for (size_t i = 0; i < round.count; i++) {
        const struct member_work *work = &round.members[i];
        if (work->status != STATUS_OK && is_unreachable(work->status) && last.missed_count < MISSED_MAX) {
            last.missed[last.missed_count++] = work->member;
        } else if (work->status != STATUS_OK) {
            log_warn("instances.limits", "member=%llu error=\"%s\"", (unsigned long long)work->member, work->err.text);
            if (work->status != STATUS_UNIMPLEMENTED) { /* an older member applies limits at the next start */
                last.failure = work->err;
            }
        }
    }
    arena_clear(&round.arena);
}

void apply_sweep(void)
{
    const unsigned now = atomic_load(&changes);
    const uint64_t repair = repair_round(the_daemon);
    if (sweep_due(now, repair)) {
        sweep_members(now, repair);
    }
    if (last.failure.code != STATUS_OK) { /* also in the rounds between two attempts */
        scheduler_fail(&last.failure);
    }
}
