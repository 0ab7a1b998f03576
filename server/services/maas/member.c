/* Each member's part: it checks the maas.* keys when they are set, reports the name of its machine to the leader, and
 * warns while it cannot use MAAS. */
#include "maas.h"

#include "client.h"
#include "covey/internal/v1/maas.rpc.h"
#include "rows.h"
#include "server/core/base/background_task.h"
#include "server/core/base/cluster_calls.h"
#include "server/core/warnings/warnings.h"
#include "server/services/config/watch.h"
#include <stdatomic.h>
#include <stdcountof.h>
#include <string.h>

enum { RETRY_MS = 15000, GAP_MS = 250 };

static atomic_bool keys_checked; /* an update that this member serves has passed check_keys() */

/* MAAS knows a machine by the first label of its host name. */
static const char *machine_name(const char *configured, struct arena *arena)
{
    const char *host = the_daemon->hostname;
    return !str_empty(configured) ? configured : arena_strndup(arena, host, strcspn(host, "."));
}

static int check_connection(const char *url, const char *api_key, const char *machine, struct error *err)
{
    struct maas_client client;
    struct maas_machine found;
    maas_client_init(&client, url, api_key);
    int status = maas_probe(&client, err);
    if (status != STATUS_OK) {
        error_prefix(err, "Unable to connect to MAAS at '%s'", client.url);
    } else {
        status = maas_find_machine(&client, machine_name(machine, &client.arena), &found, err);
    }
    maas_client_clear(&client);
    return status;
}

/* ---- the machine's name ---- */

struct machine_report {
    const Covey__Internal__V1__ReportMachineRequest *request;
    int64_t stored;
};

static int read_machine(struct sql *sql, void *ud, struct error *err)
{
    struct machine_report *in = ud;
    return sql_get_int(sql, &in->stored, err, "SELECT count(*) FROM maas_machines WHERE node_id = ?1 AND name = ?2",
                       "is", (int64_t)in->request->member, in->request->name);
}

static int write_machine(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct machine_report *in = ud;
    return sql_exec(sql, err,
                    "INSERT INTO maas_machines (node_id, name) VALUES (?1, ?2)"
                    " ON CONFLICT (node_id) DO UPDATE SET name = ?2",
                    "is", (int64_t)in->request->member, in->request->name);
}

static int report_machine(struct rpc_call *call, const Covey__Internal__V1__ReportMachineRequest *request,
                          Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct machine_report in = {.request = request};
    if (str_empty(request->name) || !str_plain(request->name)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "name: must be a host name");
    }
    const int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_machine, &in, NULL, err);
    if (status != STATUS_OK || in.stored != 0) {
        return status;
    }
    return daemon_write(the_daemon, NULL, write_machine, &in, NULL, NULL, NULL, err);
}

/* One report at a time, so that an earlier name cannot arrive after a later one. */
static int send_machine(struct arena *arena, struct error *err)
{
    static pthread_mutex_t sending = PTHREAD_MUTEX_INITIALIZER;
    Covey__Internal__V1__ReportMachineRequest request = COVEY__INTERNAL__V1__REPORT_MACHINE_REQUEST__INIT;
    ProtobufCMessage *response = NULL;
    request.member = daemon_id(the_daemon);
    pthread_mutex_lock(&sending);
    request.name = (char *)machine_name(config_effective("maas.machine", arena), arena);
    const int status =
        ask_cluster(NULL, "covey.internal.v1.Maas", "ReportMachine", &request.base, &response, arena, err);
    pthread_mutex_unlock(&sending);
    return status;
}

/* ---- the member's task ---- */

/* Returns how long to wait before the next attempt, or BACKGROUND_DONE. */
static int64_t refresh(struct arena *arena)
{
    enum { REPORT_RETRY_MS = 1000 };
    struct error err = ERROR_INIT;
    if (!maas_configured()) {
        return BACKGROUND_DONE; /* the leader resolves the warning */
    }
    if (send_machine(arena, ERROR_IGNORED) != STATUS_OK) {
        return REPORT_RETRY_MS;
    }
    const int status =
        check_connection(config_effective("maas.api.url", arena), config_effective("maas.api.key", arena),
                         config_effective("maas.machine", arena), &err);
    const bool warns = status != STATUS_OK && maas_configured();
    const struct warning warning = {.kind = WARNING_MAAS_UNREACHABLE, .message = warns ? err.text : ""};
    return warnings_report(the_daemon, &warning, ERROR_IGNORED) == STATUS_OK && status == STATUS_OK ? BACKGROUND_DONE
                                                                                                    : RETRY_MS;
}

static int64_t run_refresh(void *ud)
{
    struct arena arena;
    arena_init(&arena);
    const int64_t retry_ms = refresh(&arena);
    arena_clear(&arena);
    return retry_ms;
}

void maas__member_refresh(void)
{
    static struct background_task task = {.name = "maas member", .run = run_refresh, .gap_ms = GAP_MS};
    if (maas_configured()) {
        background_task_request(&task);
    }
}

/* ---- the keys ---- */

static int check_keys(const struct settings *values, struct error *err)
{
    const char *url = settings_get(values, "maas.api.url"), *api_key = settings_get(values, "maas.api.key");
    if (url == NULL || api_key == NULL) {
        return STATUS_OK;
    }
    if (check_connection(url, api_key, settings_get(values, "maas.machine"), err) != STATUS_OK) {
        err->code = STATUS_INVALID_ARGUMENT;
        return error_prefix(err, "Invalid MAAS configuration (maas.api.url, maas.api.key, maas.machine)");
    }
    atomic_store(&keys_checked, true);
    return STATUS_OK;
}

static void keys_changed(const struct settings *values)
{
    /* The member that serves the update reports at once, so that the next instance has the new parent. */
    if (atomic_exchange(&keys_checked, false) && maas_configured()) {
        struct arena arena;
        arena_init(&arena);
        send_machine(&arena, ERROR_IGNORED); /* the member's thread repeats it */
        arena_clear(&arena);
    }
    maas__member_refresh();
    maas__queue_review();
}

void maas__member_bind(void)
{
    static const struct config_watcher watcher = {.prefix = "maas.", .check = check_keys, .changed = keys_changed};
    static const struct rpc_binding bindings[] = {RPC_METHOD(Internal_Maas, ReportMachine, report_machine)};
    config_watch(&watcher);
    rpc_bind("covey.internal.v1.Maas", bindings, countof(bindings), NULL);
}
