/* Examines the disks of each member that has connected, because its host may have booted with an older state of them
 * (docs/design/failover.md). A new leader examines all members. Thread: the scheduler's. */
#include "verify.h"

#include "lost_disks.h"
#include "proto/core/cleanup.h"
#include "proto/core/speedup.h"
#include "queue.h"
#include "replicas.h"
#include "server/cluster/members.h"
#include "server/core/scheduler/scheduler.h"
#include "server/services/instances/move/source_places.h"
#include "server/services/instances/run/power.h"
#include "server/services/placement/candidates.h"
#include "server/services/volumes/guard.h"
#include <inttypes.h>
#include <jansson.h>
#include <sys/param.h>

enum {
    ROUND_MS = 2000,
    RETRY_MS = 60 * 1000, /* the first pause after a pool has not answered */
};

struct replicated {
    struct arena *arena;
    uint64_t member;
    int64_t *instances;
    size_t count;
};

static int read_replicated(struct sql *sql, void *ud, struct error *err)
{
    struct replicated *in = ud;
    struct sql_stmt *row = sql_query(sql,
                                     "SELECT DISTINCT i.id FROM instances_replicas r JOIN instances i"
                                     " ON i.id = r.instance_id WHERE i.node_id = ?1 AND r.sources <> ''",
                                     "i", (int64_t)in->member);
    while (sql_next(row)) {
        in->instances = arena_grow(in->arena, in->instances, in->count, sizeof *in->instances);
        in->instances[in->count++] = sql_int(row, 0);
    }
    return sql_done(row, err);
}

struct older_instance {
    struct arena *arena;
    int64_t id;
};

/* Until an update has kept the newer replicas, nothing reports the loss, and new backups count as newer than them. The
 * files of an instance that has failed may be damaged. Like any repair, this ignores the schedule. */
static int request_update(struct sql *sql, void *ud, struct error *err)
{
    const struct older_instance *in = ud;
    struct instance *one = NULL;
    struct power power = {};
    if (instance_load_id(sql, in->id, in->arena, &one, err) != STATUS_OK ||
        power_read(sql, in->id, in->arena, &power, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (replicas_wanted(one) > 0 && str_empty(power.error)) {
        replicas_queue_add(one->id, one->project, one->name, QUEUE_REPAIR);
    }
    return STATUS_OK;
}

/* Returns whether the member has answered everything. */
static bool examine_member(uint64_t member)
{
    AUTO(arena_clear) struct arena arena;
    struct replicated replicated = {.arena = &arena, .member = member};
    arena_init(&arena);
    bool is_complete = replicas_probe_member(member);
    if (scheduler_read(DB_LOCAL, read_replicated, &replicated) != STATUS_OK) {
        return false;
    }
    int status = STATUS_OK;
    for (size_t i = 0; i < replicated.count && status != STATUS_DEADLINE_EXCEEDED && member_connected(member); i++) {
        struct older_instance one = {.arena = &arena, .id = replicated.instances[i]};
        bool is_older = false;
        status = source_places_catch_up(one.id, &arena, &is_older, ERROR_IGNORED);
        if (is_older) {
            status = scheduler_read(DB_LOCAL, request_update, &one);
        }
        is_complete = is_complete && status == STATUS_OK;
    }
    return status != STATUS_DEADLINE_EXCEEDED && lost_disks_examine(member, &arena) && is_complete;
}

static void examine_returned(void)
{
    static json_t *examined; /* by member: when its last examination began, and whether that was complete */
    AUTO(arena_clear) struct arena arena;
    struct online_members online;
    json_t *next = json_object();
    arena_init(&arena);
    online_members(&online, &arena);
    for (size_t i = 0; i < online.count; i++) {
        const char *key = arena_printf(&arena, "%" PRIu64 " %" PRIu64, daemon_term(the_daemon), online.ids[i]);
        json_t *last = json_object_get(examined, key);
        const int64_t now_ms = time_mono_ms(), elapsed_ms = now_ms - json_integer_value(json_array_get(last, 0));
        if (!attach_member_ready(online.ids[i])) {
            continue;
        }
        /* The pauses double, because each call to a hung pool blocks a thread of the member. */
        const int64_t connected_ms = attach_member_connected_ms(online.ids[i]);
        const int64_t pause_ms = MAX(speedup_shorten(RETRY_MS), connected_ms - elapsed_ms);
        if (last == NULL || connected_ms < elapsed_ms ||
            (json_is_false(json_array_get(last, 1)) && elapsed_ms >= pause_ms)) {
            json_object_set_new(next, key, json_pack("[I, b]", (json_int_t)now_ms, (int)examine_member(online.ids[i])));
        } else {
            json_object_set(next, key, last);
        }
    }
    json_decref(examined);
    examined = next;
}

void returned_disks_register(void)
{
    static const struct scheduler_job job = {
        .name = "returned-disks", .interval_ms = ROUND_MS, .run = examine_returned};
    scheduler_add(&job);
    volume_guard_replicas_with(source_places_guard_volume);
}
