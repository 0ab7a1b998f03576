/* See check.h. */
#include "check.h"

#include "covey/internal/v1/change.call.h"
#include "host_spec.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/services/instances/read/ovn_nics.h"
#include "server/services/volumes/backup_rows.h"
#include "server/services/volumes/devices.h"
#include <stdlib.h>

enum { CHECK_BATCH = 200 }; /* instances in one request */

typedef Covey__Internal__V1__CheckedChange CheckedChange;

struct subject {
    const struct instance *instance; /* as it is stored */
    const struct spec *expanded;     /* as it will be */
    CheckedChange change;
};

struct member_check {
    struct subject *subjects;
    size_t count;
    struct error err;
};

struct check {
    struct arena *arena;
    struct subject *subjects;
    size_t count;
    struct member_check *members;
    size_t member_count;
};

int change_check_shrink(struct sql *sql, const struct instance *instance, struct error *err)
{
    int64_t running = 0;
    if (sql_get_int(sql, &running, err, "SELECT count(*) FROM backups WHERE instance_id = ?1 AND operation <> ''", "i",
                    instance->id) != STATUS_OK) {
        return (int)err->code;
    }
    if (running > 0) {
        return error_because(err, CAUSE_IN_PROGRESS, STATUS_FAILED_PRECONDITION,
                             "The root disk of instance \"%s\" cannot shrink while a backup of it is being made",
                             instance->name);
    }
    return STATUS_OK;
}

/* ---- what the hosts receive ---- */

/* A host needs the pools for root disks, volumes and TPMs, and the OVN networks for NICs. */
static bool needs_pools(const struct device_set *devices)
{
    for (size_t i = 0; i < devices->count; i++) {
        const struct settings *options = &devices->items[i].options;
        if (settings_get(options, "pool") != NULL || settings_get(options, "network") != NULL ||
            str_eq(settings_get(options, "type"), "tpm")) {
            return true;
        }
    }
    return false;
}

/* Only the devices that change are checked, so that a source that has disappeared blocks no other change. */
static int describe_change(struct sql *sql, struct subject *one, struct arena *arena, struct error *err)
{
    const struct instance *instance = one->instance;
    const struct device_set *all = &one->expanded->devices;
    const unsigned parts = change_parts_when_stopped(&instance->expanded, one->expanded);
    struct device_set devices = devices_changed(&instance->expanded.devices, all, arena);
    Covey__Internal__V1__InstanceSpec *spec = host_spec_create(instance, &one->expanded->config, &devices, arena);
    covey__internal__v1__checked_change__init(&one->change);
    one->change.spec = spec;
    one->change.resizes = parts != 0;
    one->change.changed = change_items_message(&instance->expanded, one->expanded, arena);
    if ((parts & CHANGE_SHRINK) != 0 && change_check_shrink(sql, instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!needs_pools(&devices)) {
        return STATUS_OK;
    }
    if (instance_pool(sql, instance, arena, &spec->pool, err) != STATUS_OK ||
        instance_describe_ovn_nics(sql, instance->project_id, all, spec, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volumes_of_devices(sql, instance->project_id, instance->member, all, arena, &spec->volumes, &spec->n_volumes,
                              err);
}

/* ---- one member ---- */

static int check_on_member(struct subject *subjects, size_t count, struct arena *arena, struct error *err)
{
    const uint64_t member = subjects->instance->member;
    CheckedChange *changes[CHECK_BATCH];
    Covey__Internal__V1__CheckChangesRequest request = COVEY__INTERNAL__V1__CHECK_CHANGES_REQUEST__INIT;
    request.changes = changes;
    for (size_t done = 0; done < count; done += request.n_changes) {
        Covey__Internal__V1__CheckChangesResponse *response = NULL;
        request.n_changes = count - done < CHECK_BATCH ? count - done : CHECK_BATCH;
        for (size_t i = 0; i < request.n_changes; i++) {
            changes[i] = &subjects[done + i].change;
        }
        if (change_agent_check_changes(to_agent(member, arena, APPLY_CALL_MS), &request, &response, err) != STATUS_OK) {
            return (int)err->code;
        }
        request.growth = response->growth;
        request.n_growth = response->n_growth;
    }
    return STATUS_OK;
}

/* ---- one instance ---- */

static int read_changes(struct sql *sql, void *ud, struct error *err)
{
    const struct check *check = ud;
    for (size_t i = 0; i < check->count; i++) {
        if (describe_change(sql, &check->subjects[i], check->arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int change_check_instance(const struct instance *instance, const struct spec *expanded, struct arena *arena,
                          struct error *err)
{
    struct subject subject = {.instance = instance, .expanded = expanded};
    struct check check = {.arena = arena, .subjects = &subject, .count = 1};
    if (!change_needs_check(&instance->expanded, expanded)) {
        return STATUS_OK;
    }
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_changes, &check, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return check_on_member(&subject, 1, arena, err);
}

/* ---- a profile ---- */

static int by_member(const void *a, const void *b)
{
    const struct instance *x = ((const struct subject *)a)->instance, *y = ((const struct subject *)b)->instance;
    if (x->member != y->member) {
        return x->member < y->member ? -1 : 1;
    }
    return (x->id > y->id) - (x->id < y->id);
}

/* Lists the users whose hosts must check the change, by member. */
static void list_subjects(struct check *check, const struct change_plan *users)
{
    check->subjects = arena_alloc(check->arena, (users->count + 1) * sizeof *check->subjects);
    for (size_t i = 0; i < users->count; i++) {
        const struct subject one = {.instance = &users->before[i], .expanded = &users->after[i].expanded};
        if (one.instance->phase == PHASE_CREATED && change_needs_check(&one.instance->expanded, one.expanded)) {
            check->subjects[check->count++] = one;
        }
    }
    qsort(check->subjects, check->count, sizeof *check->subjects, by_member);
}

static void group_by_member(struct check *check)
{
    check->members = arena_alloc(check->arena, (check->count + 1) * sizeof *check->members);
    for (size_t i = 0; i < check->count; i++) {
        if (i == 0 || check->subjects[i].instance->member != check->subjects[i - 1].instance->member) {
            check->members[check->member_count++] =
                (struct member_check){.subjects = &check->subjects[i], .err = ERROR_INIT};
        }
        check->members[check->member_count - 1].count++;
    }
}

static void check_member(void *ud, size_t index, struct arena *arena)
{
    struct member_check *one = &((struct check *)ud)->members[index];
    check_on_member(one->subjects, one->count, arena, &one->err);
}

static bool is_refusal(const struct error *answer)
{
    return answer->code != STATUS_OK && answer->code != STATUS_UNAVAILABLE && answer->code != STATUS_DEADLINE_EXCEEDED;
}

/* A member does not say which instance it has refused, so it is asked again about those that the client sees. */
static int report_refusal(struct member_check *refused, const struct caller *caller, struct arena *arena,
                          struct error *err)
{
    struct error own = ERROR_INIT;
    size_t seen = 0;
    for (size_t i = 0; i < refused->count; i++) {
        if (rpc_sees(caller, refused->subjects[i].instance->project)) {
            refused->subjects[seen++] = refused->subjects[i];
        }
    }
    if (seen == refused->count) {
        own = refused->err;
    } else if (seen == 0 || check_on_member(refused->subjects, seen, arena, &own) == STATUS_OK || !is_refusal(&own)) {
        own = refused->err;
        change_plan_hide_refusal(&own);
    }
    *err = own;
    return (int)err->code;
}

int change_check_profile(const struct change_plan *users, const struct caller *caller, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    struct check check = {.arena = &arena};
    list_subjects(&check, users);
    if (check.count == 0) {
        return STATUS_OK;
    }
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_changes, &check, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    group_by_member(&check);
    members_each(check.member_count, check_member, &check);
    for (size_t i = 0; i < check.member_count; i++) {
        if (is_refusal(&check.members[i].err)) {
            return report_refusal(&check.members[i], caller, &arena, err);
        }
    }
    return STATUS_OK;
}
