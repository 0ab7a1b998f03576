/* See apply.h. */
#include "apply.h"

#include "apply_order.h"
#include "apply_spec.h"
#include "proto/core/speedup.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/base/repair_round.h"
#include "server/core/scheduler/scheduler.h"
#include "server/model/device_rules.h"
#include "server/services/instances/rules.h"
#include "server/services/volumes/attach.h"
#include "server/services/volumes/backup_rows.h"
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

enum {
    APPLY_BATCH = 200,         /* instances in one request */
    APPLY_CALL_MS = 60 * 1000, /* for one such request */
    /* The waits for busy instances end before the call, so that a failed change is not made later. */
    REQUIRED_WAIT_MS = 45 * 1000,
    DEFERRABLE_WAIT_MS = 30 * 1000, /* if the sweep can make the change */
    SWEEP_WAIT_MS = 5 * 1000,       /* changes on the member wait for the sweep */
    MISSED_MAX = 256,               /* members that were unreachable during a sweep */
};

/* ---- the size of the root ---- */

static const char *root_size_text(const struct spec *expanded)
{
    const struct device_settings *root = root_device(&expanded->devices);
    return root != NULL ? settings_get(&root->options, "size") : NULL;
}

static bool resizes_root(const struct spec *before, const struct spec *after)
{
    return !str_eq(root_size_text(before), root_size_text(after));
}

/* INT64_MAX: the root has no size. */
static int64_t root_size(const struct spec *expanded)
{
    const char *size = root_size_text(expanded);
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

/* JOB_UPDATE excludes moves and copies, and the beginning of a backup (JOB_READ_DATA). A backup that has begun has its
 * row, also under the next leader. */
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

struct apply_mode {
    bool running_only, keeps_roots;
    uint32_t busy_wait_ms;
};

/* A busy instance does not stop the remaining batches, nor does a refusal with running_only. Returns the first
 * refusal, unless the member is unreachable. */
static int apply_on_member(uint64_t member, Covey__Internal__V1__InstanceSpec **specs, size_t count,
                           struct apply_mode mode, Covey__Internal__V1__InstanceKeys **last, struct arena *arena,
                           struct error *err)
{
    Covey__Internal__V1__InstanceKeys *answer = NULL;
    int result = STATUS_OK;
    bool goes_on = true;
    for (size_t done = 0; done < count && goes_on; done += APPLY_BATCH) {
        struct error one = ERROR_INIT;
        Covey__Internal__V1__ApplyInstancesRequest request = COVEY__INTERNAL__V1__APPLY_INSTANCES_REQUEST__INIT;
        request.specs = specs + done;
        request.n_specs = count - done < APPLY_BATCH ? count - done : APPLY_BATCH;
        request.running_only = mode.running_only;
        request.keeps_roots = mode.keeps_roots;
        request.busy_wait_ms = mode.busy_wait_ms;
        int status = agent_apply_instances(to_agent(member, arena, APPLY_CALL_MS), &request, &answer, &one);
        goes_on = status == STATUS_OK || one.cause == CAUSE_BUSY || (mode.running_only && !is_unreachable(status));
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

static int apply_one(const struct instance *instance, const struct device_set *known, const struct spec *expanded,
                     bool keeps_root, struct settings *keys, struct arena *arena, struct error *err)
{
    Covey__Internal__V1__InstanceKeys *decided = NULL;
    Covey__Internal__V1__InstanceSpec *spec = apply_spec_create(instance, known, expanded, arena);
    struct pool_user_list sized = {.arena = arena};
    apply_spec_note_pool_user(&sized, instance, expanded, spec);
    if (check_shrink(instance, expanded, err) != STATUS_OK || apply_spec_load_pools(&sized, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct apply_mode mode = {.keeps_roots = keeps_root, .busy_wait_ms = REQUIRED_WAIT_MS};
    int status = apply_on_member(instance->member, &spec, 1, mode, &decided, arena, err);
    if (status == STATUS_UNIMPLEMENTED) { /* a member of an older version validates at the next start */
        status = code_alive(instance_live_status(instance, spec, arena)) && apply_needed(&instance->expanded, expanded)
                     ? error_because(err, CAUSE_UPGRADE_PENDING, STATUS_FAILED_PRECONDITION,
                                     "Limits of running instances can be changed when member \"%s\" is upgraded",
                                     instance->member_name)
                     : STATUS_OK;
    }
    if (status == STATUS_OK && decided != NULL) {
        changes_from_map(keys, decided->volatile_, decided->n_volatile_, arena);
    }
    return status;
}

static bool resizes_machine(const struct instance *instance, const struct spec *expanded)
{
    return instance->type == INSTANCE_TYPE_MACHINE && resizes_root(&instance->expanded, expanded);
}

int apply_instance(const struct instance *instance, const struct spec *expanded, struct settings *keys,
                   struct arena *arena, struct error *err)
{
    return apply_one(instance, &instance->expanded.devices, expanded, resizes_machine(instance, expanded), keys, arena,
                     err);
}

int apply_growth(const struct instance *instance, const struct spec *expanded, struct arena *arena, struct error *err)
{
    struct settings keys = {0};    /* the caller has them from apply_instance() */
    struct device_set known = {0}; /* the other devices may be in use by now, and must not be validated again */
    if (!resizes_machine(instance, expanded)) {
        return STATUS_OK;
    }
    const struct device_settings *root = root_device(&expanded->devices);
    for (size_t i = 0; i < expanded->devices.count; i++) {
        const struct device_settings *device = &expanded->devices.items[i];
        if (device != root) {
            devices_add(&known, device->name, arena)->options = device->options;
        }
    }
    return apply_one(instance, &known, expanded, false, &keys, arena, err);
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
    AUTO(volumes_attach_end) struct volume_attachment volumes = {0};
    if (volumes_attach_begin(spec, instance->member, NULL, arena, &volumes, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = agent_follow_devices(to_agent(instance->member, arena, APPLY_CALL_MS), spec, &decided, err);
    if (status == STATUS_UNIMPLEMENTED) {
        return error_because(err, CAUSE_UPGRADE_PENDING, STATUS_FAILED_PRECONDITION,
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
    size_t resized;            /* the first of the specs, whose root changes size */
    size_t resized_containers; /* the first of those */
    int status;
    struct error err;
    bool must_resize; /* those have accepted the change, except for the resize itself */
    bool misses_size; /* one of those was busy, and the sweep would not resize its root */
};

struct apply_round {
    struct arena arena;
    struct member_work *members;
    size_t count;
    bool running_only;
};

/* Applies the specs from `begin` to `end`, which are among the resized ones. */
static void apply_to_resized(struct member_work *work, size_t begin, size_t end, bool keeps_roots, struct arena *arena)
{
    const struct apply_mode mode = {.keeps_roots = keeps_roots, .busy_wait_ms = REQUIRED_WAIT_MS};
    work->err = (struct error)ERROR_INIT;
    work->status = apply_on_member(work->member, work->specs + begin, end - begin, mode, NULL, arena, &work->err);
    work->misses_size = work->err.cause == CAUSE_BUSY;
}

static void apply_to_others(struct member_work *work, bool running_only, struct arena *arena)
{
    const struct apply_mode mode = {.running_only = running_only,
                                    .keeps_roots = true,
                                    .busy_wait_ms = running_only ? SWEEP_WAIT_MS : DEFERRABLE_WAIT_MS};
    work->err = (struct error)ERROR_INIT;
    work->status = apply_on_member(work->member, work->specs + work->resized, work->count - work->resized, mode, NULL,
                                   arena, &work->err);
}

/* Applies everything but the sizes of roots. apply_release() ends the change. */
static void change_member(void *ud, size_t index, struct arena *arena)
{
    struct member_work *work = &((struct apply_round *)ud)->members[index];
    apply_order_begin_change(work->member);
    apply_to_resized(work, 0, work->resized, true, arena);
    /* A member that is only slow must still get the sizes. */
    if (work->status == STATUS_OK ||
        (work->status == STATUS_DEADLINE_EXCEEDED && member_online(the_daemon, work->member))) {
        work->must_resize = work->resized > 0;
        apply_to_others(work, false, arena);
    }
}

static void resize_containers(void *ud, size_t index, struct arena *arena)
{
    struct member_work *work = &((struct apply_round *)ud)->members[index];
    if (work->must_resize) {
        apply_to_resized(work, 0, work->resized_containers, false, arena);
    }
}

static void resize_machines(void *ud, size_t index, struct arena *arena)
{
    struct member_work *work = &((struct apply_round *)ud)->members[index];
    if (work->must_resize) {
        apply_to_resized(work, work->resized_containers, work->resized, false, arena);
    }
}

static int find_refusal(const struct apply_round *round, struct error *err)
{
    for (size_t i = 0; i < round->count; i++) {
        const struct member_work *work = &round->members[i];
        if (work->status != STATUS_OK && (!is_unreachable(work->status) || work->misses_size)) {
            *err = work->err;
            return work->status;
        }
    }
    return STATUS_OK;
}

/* Roots are resized only after all members have accepted the rest, because a refusal could not undo their growth. */
static int change_members(struct apply_round *round, struct held_instances *held, struct error *err)
{
    bool resizes = false;
    members_each(round->count, change_member, round);
    held->members = xcalloc(round->count + 1, sizeof *held->members);
    for (size_t i = 0; i < round->count; i++) {
        held->members[held->member_count++] = round->members[i].member;
        resizes |= round->members[i].must_resize;
    }
    const int status = find_refusal(round, err);
    if (status != STATUS_OK || !resizes) {
        return status;
    }
    members_each(round->count, resize_containers, round); /* one may still refuse its size */
    if (find_refusal(round, err) != STATUS_OK) {
        return (int)err->code;
    }
    members_each(round->count, resize_machines, round);
    return find_refusal(round, err);
}

static void sweep_member(void *ud, size_t index, struct arena *arena)
{
    struct apply_round *round = ud;
    if (!apply_order_enter(round->members[index].member)) {
        apply_later();
        return;
    }
    apply_to_others(&round->members[index], true, arena);
    apply_order_leave(round->members[index].member);
}

struct target {
    const struct instance *instance;
    const struct device_set *known; /* devices that need no validation; NULL: none needs it */
    bool is_resized;
};

static int by_member(const void *a, const void *b)
{
    const struct target *x = a, *y = b;
    if (x->instance->member != y->instance->member) {
        return x->instance->member < y->instance->member ? -1 : 1;
    }
    if (x->is_resized != y->is_resized) {
        return x->is_resized ? -1 : 1;
    }
    return (x->instance->type == INSTANCE_TYPE_MACHINE) - (y->instance->type == INSTANCE_TYPE_MACHINE);
}

static bool is_concerned(const struct apply_round *round, const struct instance *instance)
{
    return instance->phase == PHASE_CREATED &&
           (!round->running_only ||
            instance_status(the_daemon, instance->member, instance->project, instance->name, NULL) != CODE_STOPPED);
}

/* `before` has the same instances without the change, or is NULL if no device changes. */
static int group_by_member(struct apply_round *round, const struct instance *list, const struct instance *before,
                           size_t count, struct error *err)
{
    struct pool_user_list sized = {.arena = &round->arena};
    struct target *targets = arena_alloc(&round->arena, (count + 1) * sizeof *targets);
    Covey__Internal__V1__InstanceSpec **specs = arena_alloc(&round->arena, (count + 1) * sizeof(void *));
    round->members = arena_alloc(&round->arena, (count + 1) * sizeof *round->members);
    for (size_t i = 0; i < count; i++) {
        targets[i] = (struct target){.instance = &list[i]};
        if (before != NULL) {
            targets[i].known = &before[i].expanded.devices;
            targets[i].is_resized = resizes_root(&before[i].expanded, &list[i].expanded);
        }
    }
    qsort(targets, count, sizeof *targets, by_member);
    for (size_t i = 0; i < count; i++) {
        const struct instance *instance = targets[i].instance;
        if (!is_concerned(round, instance)) {
            continue;
        }
        if (round->count == 0 || round->members[round->count - 1].member != instance->member) {
            round->members[round->count++] = (struct member_work){.member = instance->member, .specs = specs};
        }
        round->members[round->count - 1].count++;
        round->members[round->count - 1].resized += targets[i].is_resized;
        round->members[round->count - 1].resized_containers +=
            targets[i].is_resized && instance->type != INSTANCE_TYPE_MACHINE;
        *specs = apply_spec_create(instance, targets[i].known, &instance->expanded, &round->arena);
        apply_spec_note_pool_user(&sized, instance, &instance->expanded, *specs++);
    }
    return apply_spec_load_pools(&sized, err);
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

struct profile_users {
    bool changes_devices;               /* otherwise `before` stays empty */
    struct instance_list before, after; /* in the same order */
};

static int read_profile_users(struct sql *sql, void *ud, struct error *err)
{
    struct profile_users *users = ud;
    if (users->changes_devices && read_users(sql, &users->before, err) != STATUS_OK) {
        return (int)err->code;
    }
    return read_users(sql, &users->after, err);
}

static int claim_resized(struct profile_users users, struct job **job, struct error *err)
{
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_profile_users, &users, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct instance *before = users.before.list, *after = users.after.list;
    struct job_request request = {.wait = JOB_WAIT_USER};
    size_t *resized = arena_alloc(users.after.arena, (users.after.count + 1) * sizeof *resized);
    for (size_t i = 0; i < users.after.count; i++) {
        if (root_size(&before[i].expanded) != root_size(&after[i].expanded)) {
            resized[request.count] = i;
            job_request_add(&request, (struct job_claim){.kind = JOB_UPDATE, .id = after[i].id}, users.after.arena);
        }
    }
    if (job_begin(&request, job, err) != STATUS_OK) {
        return error_prefix(err, "Instance \"%s\" uses this profile", after[resized[request.refused]].name);
    }
    for (size_t i = 0; i < request.count; i++) {
        if (check_shrink(&before[resized[i]], &after[resized[i]].expanded, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

void apply_release(struct held_instances *held)
{
    job_end(&held->job);
    for (size_t i = 0; i < held->member_count; i++) {
        apply_order_end_change(held->members[i]);
    }
    free(held->members);
    *held = (struct held_instances){0};
}

int apply_profile(int64_t profile, const struct spec *now, const struct spec *next, struct held_instances *held,
                  struct error *err)
{
    struct apply_round round = {0};
    arena_init(&round.arena);
    struct profile_users users = {.changes_devices = !devices_same(&now->devices, &next->devices),
                                  .before = {.filter = {.profile = profile}, .arena = &round.arena},
                                  .after = {.filter = {.profile = profile, .profile_as = next}, .arena = &round.arena}};
    int status = users.changes_devices ? claim_resized(users, &held->job, err) : STATUS_OK;
    if (status == STATUS_OK) {
        status = daemon_read(the_daemon, DB_LINEARIZABLE, read_profile_users, &users, NULL, err);
    }
    if (status == STATUS_OK) {
        status = group_by_member(&round, users.after.list, users.before.list, users.after.count, err);
    }
    if (status == STATUS_OK) {
        status = change_members(&round, held, err);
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
    int64_t *awaited; /* instances whose job may start them with the limits from before */
    size_t awaited_count;
} last;

static bool limits_are_comparable(int64_t instance)
{
    AUTO(job_end) struct job *job = job_try(JOB_COMPARE_LIMITS, instance);
    return job != NULL;
}

static bool sweep_due(unsigned now, uint64_t repair)
{
    bool due = now != last.changes || repair != last.repair ||
               (last.failure.code != STATUS_OK && time_mono_ms() >= last.retry_ms);
    for (size_t i = 0; i < last.missed_count && !due; i++) {
        due = member_online(the_daemon, last.missed[i]);
    }
    for (size_t i = 0; i < last.awaited_count && !due; i++) {
        due = limits_are_comparable(last.awaited[i]);
    }
    return repair != 0 && due;
}

/* A start, restore or move may have read the limits before they changed, so the sweep is repeated when it has ended. */
static void note_awaited(const struct instance_list *users)
{
    last.awaited = xrealloc(last.awaited, (users->count + 1) * sizeof *last.awaited);
    last.awaited_count = 0;
    for (size_t i = 0; i < users->count; i++) {
        if (!limits_are_comparable(users->list[i].id)) {
            last.awaited[last.awaited_count++] = users->list[i].id;
        }
    }
}

static void sweep_members(unsigned now, uint64_t repair)
{
    struct error err = ERROR_INIT;
    struct apply_round round = {.running_only = true};
    arena_init(&round.arena);
    struct instance_list users = {.arena = &round.arena};
    apply_order_begin_sweep();
    const bool read = daemon_read(the_daemon, DB_LINEARIZABLE, read_users, &users, NULL, &err) == STATUS_OK;
    if (read) {
        note_awaited(&users);
    }
    if (read && group_by_member(&round, users.list, NULL, users.count, &err) == STATUS_OK) {
        members_each(round.count, sweep_member, &round);
        last.changes = now;
        last.repair = repair;
        last.missed_count = 0;
        last.failure = (struct error)ERROR_INIT;
        last.retry_ms = time_mono_ms() + speedup_shorten(SCHEDULER_RETRY_MS);
    } else {
        apply_later(); /* the next sweep repeats this one */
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
