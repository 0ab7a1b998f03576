/* Begins and ends the suspensions of server/cluster/failover_suspension.h. Runs on the leader. */
#include "site.h"

#include "server/cluster/members.h"
#include "server/core/base/background_task.h"
#include "server/services/instances/instance.h"

#include "proto/core/time_units.h"
#include <inttypes.h>
#include <stdatomic.h>
#include <stdlib.h>

enum {
    WATCH_MS = 1000,
    JOIN_S = 60, /* a host that has not begun its shutdown by then stays on */
};

/* ---- the members' returns ---- */

struct suspended_member {
    uint64_t id;
    const char *boot;
    int64_t began_ns;
};

struct suspended_members {
    struct arena arena;
    struct suspended_member *items;
    size_t count;
};

static int read_suspended(struct sql *sql, void *ud, struct error *err)
{
    struct suspended_members *all = ud;
    struct sql_stmt *row = sql_query(sql, "SELECT node_id, boot, began_date FROM nodes_suspensions", "");
    for (all->count = 0; sql_next(row); all->count++) {
        all->items = arena_grow(&all->arena, all->items, all->count, sizeof *all->items);
        all->items[all->count] = (struct suspended_member){
            (uint64_t)sql_int(row, 0), arena_strdup(&all->arena, sql_text(row, 1)), sql_int(row, 2)};
    }
    return sql_done(row, err);
}

/* Another shutdown may have replaced the row meanwhile. */
static int write_return(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct suspended_member *member = ud;
    return sql_exec(sql, err, "DELETE FROM nodes_suspensions WHERE node_id = ?1 AND began_date = ?2", "ii",
                    (int64_t)member->id, member->began_ns);
}

static bool has_returned(const struct suspended_member *member, struct arena *arena)
{
    HostPower *host = NULL;
    if (!attach_member_ready(member->id) || site__inspect(member->id, &host, arena, ERROR_IGNORED) != STATUS_OK ||
        host->leaving) {
        return false;
    }
    return !str_eq(host->boot, member->boot) || llabs(time_unix_ns() - member->began_ns) / NS_PER_S >= JOIN_S;
}

static int64_t end_suspensions(void *ud)
{
    struct suspended_members all = {0};
    if (!daemon_leads(the_daemon) || site__shutdown_hosts() != NULL) {
        return BACKGROUND_DONE;
    }
    arena_init(&all.arena);
    bool repeats = daemon_read(the_daemon, DB_LINEARIZABLE, read_suspended, &all, NULL, ERROR_IGNORED) != STATUS_OK;
    for (size_t i = 0; i < all.count; i++) {
        if (has_returned(&all.items[i], &all.arena) &&
            daemon_write(the_daemon, NULL, write_return, &all.items[i], NULL, NULL, NULL, ERROR_IGNORED) == STATUS_OK) {
            log_info("site.returned", "member=%" PRIu64, all.items[i].id);
        } else {
            repeats = true;
        }
    }
    arena_clear(&all.arena);
    return repeats ? WATCH_MS : BACKGROUND_DONE;
}

static struct background_task watch_task = {.name = "site-returns", .run = end_suspensions};
static _Atomic uint64_t watched_term; /* 0 makes the next tick request the task */

void site__watch_suspensions(struct daemon *daemon, bool serves)
{
    const uint64_t term = daemon_leading_term(daemon);
    if (serves && daemon_leads(daemon) && daemon_clustered(daemon) && atomic_exchange(&watched_term, term) != term &&
        !background_task_request(&watch_task)) {
        atomic_store(&watched_term, 0);
    }
}

/* ---- the requests ---- */

/* Members that take no part are suspended too: they may have lost power first, and return with the others. */
static int write_suspensions(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const HostList *list = ud;
    if (sql_exec(sql, err,
                 "INSERT INTO nodes_suspensions (node_id, boot, began_date) SELECT id, '', ?1 FROM nodes"
                 " WHERE state <> ?2 ON CONFLICT (node_id) DO UPDATE SET began_date = ?1",
                 "ii", time_unix_ns(), (int64_t)MEMBER_PENDING) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < list->n_hosts; i++) {
        if (sql_exec(sql, err, "UPDATE nodes_suspensions SET boot = ?2 WHERE node_id = ?1", "is",
                     (int64_t)list->hosts[i]->member, list->hosts[i]->boot) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return site__end_reboot(sql, err);
}

int site__suspend_failover(struct rpc_call *call, const HostList *request, Covey__V1__Empty **response,
                           struct error *err, void *ud)
{
    HostList list = *request;
    if (list.n_hosts == 0) { /* a leader that has lost its quorum may not know that yet */
        return leads_still(err);
    }
    const int status = daemon_write_call(call, "suspend", write_suspensions, &list, NULL, NULL, err);
    atomic_store(&watched_term, 0);
    return status;
}

static int write_resumption(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const int64_t *member = ud;
    /* The absence is no longer planned. A refusal undoes both deletions. */
    if (sql_exec(sql, err, "DELETE FROM nodes_reboots WHERE node_id = ?1", "i", *member) != STATUS_OK ||
        sql_exec(sql, err, "DELETE FROM nodes_suspensions WHERE node_id = ?1", "i", *member) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_changes(sql) > 0 ? STATUS_OK
                                : error_set(err, STATUS_FAILED_PRECONDITION,
                                            "No shutdown of the cluster has suspended the member's failover");
}

int site__resume_failover(struct rpc_call *call, const Covey__V1__ResumeFailoverRequest *request,
                          Covey__V1__Empty **response, struct error *err, void *ud)
{
    if (!daemon_clustered(the_daemon)) {
        return error_because(err, CAUSE_NOT_CLUSTERED, STATUS_FAILED_PRECONDITION, "Server is not clustered");
    }
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *found = view_member_by_name(view, request->name);
    int64_t member = found != NULL ? (int64_t)found->id : 0;
    view_unref(view);
    if (member == 0) {
        return error_because(err, CAUSE_NO_MEMBER, STATUS_NOT_FOUND, "Cluster member not found");
    }
    if (attach_member_ready((uint64_t)member)) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The member is online, so a suspension ends automatically");
    }
    return daemon_write_call(call, "resume-failover", write_resumption, &member, NULL, NULL, err);
}
