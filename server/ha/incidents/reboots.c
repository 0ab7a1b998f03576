/* See reboots.h. */
#include "reboots.h"

#include "covey/internal/v1/overview.rpc.h"
#include "covey/internal/v1/site.pb-c.h"
#include "server/cluster/cluster.h"
#include "server/cluster/noun.h"
#include "server/core/base/background_task.h"
#include "server/core/base/cluster_calls.h"
#include "server/core/operations/operations.h"
#include "server/core/warnings/list.h"
#include "server/ha/evacuation/steps.h"

#include "proto/core/cleanup.h"
#include <pthread.h>
#include <stdcountof.h>
#include <stdlib.h>

#define SERVICE "covey.internal.v1.Reboots"
#define ANNOUNCED_KEY "reboot_announced" /* in the local database, until the leader knows of the return */

enum { CALL_MS = 5000, RETRY_MS = 1000 };

typedef Covey__Internal__V1__RecordRebootRequest RecordRebootRequest;

/* ---- on the leader ---- */

static int write_reboot(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const RecordRebootRequest *request = ud;
    return sql_exec(sql, err,
                    request->returned
                        ? "UPDATE nodes_reboots SET returned_date = ?2 WHERE node_id = ?1 AND returned_date = 0"
                        : "INSERT INTO nodes_reboots (node_id, began_date) SELECT id, ?2 FROM nodes WHERE id = ?1"
                          " ON CONFLICT (node_id) DO UPDATE SET began_date = ?2, returned_date = 0",
                    "ii", (int64_t)request->member, time_unix_ns());
}

static int record_reboot(struct rpc_call *call, const RecordRebootRequest *request, Covey__V1__Empty **response,
                         struct error *err, void *ud)
{
    RecordRebootRequest copy = *request;
    return daemon_write(the_daemon, NULL, write_reboot, &copy, NULL, NULL, NULL, err);
}

int reboot_find_turn(struct sql *sql, uint64_t *member, struct error *err)
{
    *member = 0;
    struct sql_stmt *row = sql_query(sql,
                                     "SELECT o.request, r.position FROM cluster_reboots r JOIN operations o"
                                     " ON o.uuid = r.operation WHERE r.restores AND r.phase <> ?1 AND o.status < ?2",
                                     "ii", (int64_t)REBOOT_BETWEEN_HOSTS, (int64_t)OP_SUCCESS);
    if (sql_next(row)) {
        size_t size = 0;
        const void *bytes = sql_blob(row, 0, &size);
        const size_t position = (size_t)sql_int(row, 1);
        Covey__Internal__V1__HostList *list = covey__internal__v1__host_list__unpack(NULL, size, bytes);
        *member = list != NULL && position < list->n_hosts ? list->hosts[position]->member : 0;
        covey__internal__v1__host_list__free_unpacked(list, NULL);
    }
    return sql_done(row, err);
}

/* ---- on the member ---- */

/* Keeps the report of a return from following the next announcement. */
static struct {
    pthread_mutex_t lock; /* held during a report */
    bool shutting_down;
} order = {.lock = PTHREAD_MUTEX_INITIALIZER};

static int report(bool returned, struct error *err)
{
    RecordRebootRequest request = COVEY__INTERNAL__V1__RECORD_REBOOT_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    request.member = daemon_id(the_daemon);
    request.returned = returned;
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    return call_own_dispatcher(&(struct rpc_options){.timeout_ms = CALL_MS}, SERVICE, "RecordReboot", &request.base,
                               &answer, &arena, err);
}

void reboot_announce(void)
{
    struct error err = ERROR_INIT;
    if (!daemon_clustered(the_daemon) || cluster_of_one()) {
        return;
    }
    const bool has_leader = daemon_leader_id(the_daemon) != 0 || attach_known_leader() != 0;
    pthread_mutex_lock(&order.lock);
    order.shutting_down = true;
    if (local_state_set(the_daemon->local, ANNOUNCED_KEY, "true", &err) != STATUS_OK ||
        (has_leader && report(false, &err) != STATUS_OK)) {
        log_warn("shutdown.announce", "text=\"this shutdown will count as a failure\" error=\"%s\"", err.text);
    }
    pthread_mutex_unlock(&order.lock);
}

bool reboot_is_unfinished(void)
{
    char *announced = local_state_get(the_daemon->local, ANNOUNCED_KEY);
    const bool is_unfinished = announced != NULL;
    free(announced);
    return is_unfinished;
}

static int64_t report_return(void *ud)
{
    struct error err = ERROR_INIT;
    pthread_mutex_lock(&order.lock);
    const bool is_done =
        order.shutting_down || ((!daemon_clustered(the_daemon) || report(true, &err) == STATUS_OK) &&
                                local_state_set(the_daemon->local, ANNOUNCED_KEY, NULL, &err) == STATUS_OK);
    pthread_mutex_unlock(&order.lock);
    return is_done ? BACKGROUND_DONE : RETRY_MS;
}

static void begin_serving(struct daemon *daemon)
{
    static struct background_task task = {.name = "reboot-return", .run = report_return};
    if (reboot_is_unfinished()) {
        (void)background_task_request(&task); /* the next start tries again */
    }
}

static void bind_methods(struct daemon *daemon)
{
    static const struct rpc_binding bindings[] = {RPC_METHOD(Internal_Reboots, RecordReboot, record_reboot)};
    rpc_bind(SERVICE, bindings, countof(bindings), NULL);
}

const struct noun reboots_noun = {.bind = bind_methods, .ready = begin_serving};
