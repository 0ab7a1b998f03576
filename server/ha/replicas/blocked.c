/* Failover while an upgrade blocks the cluster. No operation runs then, and no instance can start, but the upgrade may
 * be waiting for the removal of the dead member. The instances therefore only switch to their replicas, with the usual
 * writes. Each member starts those that were running once it serves (server/services/instances/run/due_start_step.c).
 *
 * Meanwhile, the row of a failover keeps the dead member from getting a lease. It is deleted with the member. If the
 * removal fails, the first leader that serves runs it. */
#include "failover.h"

#include "server/cluster/members.h"

static int write_record(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const Covey__Internal__V1__TakeOverRequest *request = ud;
    int64_t there = 0;
    char uuid[37];
    uint8_t bytes[64];
    covey_assert(covey__internal__v1__take_over_request__get_packed_size(request) <= sizeof bytes);
    if (sql_get_int(sql, &there, err,
                    "SELECT count(*) FROM operations WHERE type = ?2 AND node_id = ?1 AND status = ?3", "iii",
                    (int64_t)request->member, (int64_t)KIND_TAKEOVER, (int64_t)OP_RUNNING) != STATUS_OK) {
        return (int)err->code;
    }
    if (there > 0) {
        return STATUS_OK;
    }
    uuid_new(uuid);
    return sql_exec(sql, err,
                    "INSERT INTO operations (uuid, node_id, type, class, status, created_at, updated_at, request)"
                    " VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?6, ?7)",
                    "siiiiib", uuid, (int64_t)request->member, (int64_t)KIND_TAKEOVER, (int64_t)OP_TASK,
                    (int64_t)OP_RUNNING, time_unix_ns(), bytes,
                    covey__internal__v1__take_over_request__pack(request, bytes));
}

/* Lists the members that are alive, although they do not serve yet. */
static void living_members(struct online_members *out, struct arena *arena)
{
    online_members(out, arena); /* for what is known about their hosts */
    const struct view *view = view_get();
    out->lost_count = out->unreachable_count = 0;
    out->ids = arena_alloc(arena, (view->message->n_members + 1) * sizeof *out->ids);
    out->count = 0;
    for (size_t i = 0; i < view->message->n_members; i++) {
        if (member_online(the_daemon, view->message->members[i]->id)) {
            out->ids[out->count++] = view->message->members[i]->id;
        }
    }
    view_unref(view);
}

static int switch_instance(const struct failover_due *due, size_t index, struct error *err)
{
    struct failover_switch over = {.arena = due->arena, .instance = due->ids[index], .from = due->member, .gone = true};
    struct instance *now = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    living_members(&over.online, over.arena);
    if (daemon_write(the_daemon, NULL, failover_switch_write, &over, NULL, NULL, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!over.done) {
        return STATUS_OK;
    }
    if (instance_find(due->list[index].project, due->list[index].name, due->arena, &now, &spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    instance_names_follow(over.instance);
    failover_emit_events(&over, now, NULL);
    return STATUS_OK;
}

int failover_while_blocked(const Covey__Internal__V1__TakeOverRequest *request, struct arena *arena, struct error *err)
{
    struct failover_due due = {.arena = arena, .member = request->member, .gone = true};
    if (daemon_write(the_daemon, NULL, write_record, (void *)(uintptr_t)request, NULL, NULL, NULL, err) != STATUS_OK ||
        lease_await_end(request->member, request->gone, err) != STATUS_OK ||
        shared_take_blocked(request->member, arena, err) != STATUS_OK ||
        daemon_read(the_daemon, DB_LINEARIZABLE, failover_read_due, &due, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = STATUS_OK;
    for (size_t i = 0; i < due.count; i++) {
        struct error why = ERROR_INIT;
        if (switch_instance(&due, i, &why) != STATUS_OK && status == STATUS_OK) {
            *err = why;
            status = (int)why.code;
        }
    }
    return status;
}
