/* Reports instances that share their DNS name with another one on their member. No request and no evacuation does
 * that, but a failover does if nothing else can keep the instance running. A job of the leader. */
#include "server/agent/system/conditions.h"
#include "server/core/base/table_watch.h"
#include "server/core/scheduler/scheduler.h"
#include "server/model/advice.h"
#include "server/services/instances/admission/move_check.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/networks/networks.h"
#include "server/services/networks/read/nic_networks.h"
#include "steps.h"

#include <stdatomic.h>

enum {
    CHECK_INTERVAL_MS = 60000,
    CHECK_PAUSE_MS = 2000, /* after a check, however often instances change */
};

static atomic_bool changed;

struct namesakes {
    struct arena arena;
    struct condition *found;
    size_t count;
};

/* Whether the instance would keep its conflict with only its NICs in networks that span the members. */
static int find_wide_conflict(struct sql *sql, const struct instance *instance, bool *found, struct arena *arena,
                              struct error *err)
{
    const struct device_set *all = &instance->expanded.devices;
    struct instance wide = *instance;
    wide.expanded.devices = (struct device_set){.items = arena_alloc(arena, all->count * sizeof *all->items)};
    for (const struct device_settings *device = all->items; device < all->items + all->count; device++) {
        struct stored_network network;
        if (networks_load_for_nic(sql, instance->project_id, device, &network, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (network.driver != NULL && network.driver->spans_cluster) {
            wide.expanded.devices.items[wide.expanded.devices.count++] = *device;
        }
    }
    *found = instance_check_neighbours(sql, &wide, arena, ERROR_IGNORED) != STATUS_OK;
    return STATUS_OK;
}

/* Sets *advice only if a move would end the conflict. */
static int advise_move(struct sql *sql, const struct instance *instance, Advice **advice, struct arena *arena,
                       struct error *err)
{
    struct placement_query query;
    bool is_wide = false;
    if (find_wide_conflict(sql, instance, &is_wide, arena, err) != STATUS_OK ||
        move_check_decide(sql, instance, &query, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (const struct placement_member *member = query.members; !is_wide && member < query.members + query.count;
         member++) {
        struct instance there = *instance;
        there.member = member->id;
        if (member->id != instance->member && move_check_accepts(member) &&
            instance_check_new_addresses(sql, &there, NULL, &there.expanded.devices, arena, ERROR_IGNORED) ==
                STATUS_OK) {
            *advice = advise(arena, "Rename one of the two instances, or run %p.",
                             ACTION(arena, MOVE, .project = instance->project, .instance = instance->name,
                                    .member = member->name, .flags = "stateless"));
            break;
        }
    }
    return STATUS_OK;
}

static int check_instance(struct sql *sql, int64_t id, struct namesakes *in, struct error *err)
{
    struct instance *instance = NULL;
    struct error conflict = ERROR_INIT;
    if (instance_load_id(sql, id, &in->arena, &instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = instance_check_neighbours(sql, instance, &in->arena, &conflict);
    if (status != STATUS_INVALID_ARGUMENT) {
        *err = conflict;
        return status;
    }
    Advice *advice = NULL;
    if (advise_move(sql, instance, &advice, &in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->found = arena_grow(&in->arena, in->found, in->count, sizeof *in->found);
    in->found[in->count++] =
        (struct condition){.kind = WARNING_NAME_CONFLICT,
                           .object = CONDITION_INSTANCE,
                           .project = instance->project,
                           .name = instance->name,
                           .by_leader = true,
                           .advice = advice,
                           .member = instance->member,
                           .cause = arena_printf(&in->arena, "It conflicts with an instance of the same name on %s: %s",
                                                 instance->member_name, conflict.text)};
    return STATUS_OK;
}

static int read_namesakes(struct sql *sql, void *ud, struct error *err)
{
    struct namesakes *in = ud;
    int64_t *ids = NULL;
    size_t count = 0;
    in->count = 0;
    struct sql_stmt *rows = sql_query(sql,
                                      "SELECT id FROM instances WHERE (node_id, lower(name)) IN (SELECT node_id,"
                                      " lower(name) FROM instances GROUP BY 1, 2 HAVING count(*) > 1)",
                                      "");
    while (sql_next(rows)) {
        ids = arena_grow(&in->arena, ids, count, sizeof *ids);
        ids[count++] = sql_int(rows, 0);
    }
    int status = sql_done(rows, err);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        status = check_instance(sql, ids[i], in, err);
    }
    return status;
}

static void run_check(void)
{
    struct namesakes in = {0};
    struct error err = ERROR_INIT;
    arena_init(&in.arena);
    if (daemon_read(the_daemon, DB_LOCAL, read_namesakes, &in, NULL, &err) == STATUS_OK) {
        conditions_replace(WARNING_NAME_CONFLICT, true, in.found, in.count);
    } else {
        log_info("namesakes", "error=\"%s\"", err.text);
        scheduler_fail(&err);
    }
    arena_clear(&in.arena);
}

static bool is_check_due(int64_t elapsed_ms)
{
    return elapsed_ms >= CHECK_PAUSE_MS && atomic_exchange(&changed, false);
}

static void on_change(void)
{
    atomic_store(&changed, true);
}

void namesakes_bind(void)
{
    static const char *const tables[] = {"instances", "networks_config", NULL};
    static const struct table_watch watch = {tables, on_change};
    static const struct scheduler_job job = {
        .name = "namesakes", .interval_ms = CHECK_INTERVAL_MS, .is_due = is_check_due, .run = run_check};
    table_watch_add(&watch);
    scheduler_add(&job);
}
