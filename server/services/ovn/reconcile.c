/* One comparison of OVN with the cluster database; see reconcile.h.
 *
 * OVN is read first and the cluster database second, with a confirmation of the leadership. What is sent is therefore
 * at least as new as what it replaces, and the fence of rows.c refuses it if anything came in between. */
#include "reconcile.h"

#include "ovn.h"
#include "server/lib/ovsdb/ovsdb_values.h"
#include "server/services/config/watch.h"
#include "withdrawals.h"

#include <stdlib.h>

enum {
    ATTEMPTS_MAX = 4,     /* a scope may be widened, and a former leader's transaction may come in between */
    SCHEMA_MAJOR_MIN = 7, /* OVN 23.03 has the northbound schema 7.0.0 */
};

void ovn_ids_add(struct ovn_ids *ids, int64_t id, struct arena *arena)
{
    ids->items = arena_grow(arena, ids->items, ids->count, sizeof *ids->items);
    ids->items[ids->count++] = id;
}

/* ---- the connection ---- */

struct ovsdb_target ovn_northbound(struct arena *arena)
{
    return (struct ovsdb_target){.addresses = config_effective("network.ovn.northbound_connection", arena),
                                 .database = "OVN_Northbound",
                                 .ca_cert = config_effective("network.ovn.ca_cert", arena),
                                 .client_cert = config_effective("network.ovn.client_cert", arena),
                                 .client_key = config_effective("network.ovn.client_key", arena)};
}

struct ovsdb_target ovn_southbound(const char *addresses, struct arena *arena)
{
    struct ovsdb_target target = ovn_northbound(arena);
    target.addresses = addresses;
    target.database = "OVN_Southbound";
    target.request_ms = OVSDB_CONNECT_MS_MAX;
    return target;
}

void ovn_session_close(struct ovn_session *session)
{
    ovsdb_close(session->db);
    session->db = NULL;
    ovn_inventory_clear(&session->inventory);
}

static int open_session(struct ovn_session *session, struct arena *arena, struct error *err)
{
    if (session->db != NULL) {
        return STATUS_OK;
    }
    struct ovsdb_target target = ovn_northbound(arena);
    target.silence_ms = (int64_t)OVSDB_SILENCE_MS_MAX << session->repeats; /* The server may only be busy. */
    const int status = ovsdb_connect(&target, &session->db, err);
    session->unreachable = status != STATUS_OK;
    return status;
}

/* Closes the session if a request has ended its connection. Returns `status`. */
static int note_outcome(struct ovn_session *session, int status)
{
    session->interrupted = session->unreachable = status == STATUS_UNAVAILABLE || status == STATUS_UNKNOWN;
    if (session->unreachable) {
        ovn_session_close(session);
    }
    return status;
}

static int transact(struct ovn_session *session, json_t *take_operations, json_t **results, struct arena *arena,
                    struct error *err)
{
    if (open_session(session, arena, err) != STATUS_OK) {
        json_decref(take_operations);
        return (int)err->code;
    }
    return note_outcome(session, ovsdb_transact(session->db, take_operations, results, err));
}

int ovn_find_old_schema(struct ovn_session *session, char out[OVSDB_VERSION_BYTES], struct arena *arena,
                        struct error *err)
{
    char version[OVSDB_VERSION_BYTES];
    if (open_session(session, arena, err) != STATUS_OK ||
        note_outcome(session, ovsdb_schema_version(session->db, version, err)) != STATUS_OK) {
        return (int)err->code;
    }
    snprintf(out, OVSDB_VERSION_BYTES, "%s", strtol(version, NULL, 10) < SCHEMA_MAJOR_MIN ? version : "");
    return STATUS_OK;
}

int ovn_read_lineage(struct ovn_session *session, struct ovn_lineage *out, struct arena *arena, struct error *err)
{
    json_t *results = NULL;
    json_t *select = json_pack("[o]", ovsdb_select("NB_Global", NULL, "_uuid nb_cfg"));
    if (transact(session, select, &results, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const json_t *row = json_array_get(ovsdb_rows(results, 0), 0);
    const char *uuid = ovsdb_row_text(row, "_uuid");
    snprintf(out->row, sizeof out->row, "%s", uuid != NULL ? uuid : "");
    out->number = json_integer_value(json_object_get(row, "nb_cfg"));
    json_decref(results);
    return STATUS_OK;
}

/* One table at a time, which limits the size of the answers. */
int ovn_take_inventory(struct ovn_session *session, const char *cluster, struct arena *arena, struct error *err)
{
    ovn_inventory_clear(&session->inventory);
    for (int i = 0; i < OVN_TABLE_COUNT; i++) {
        const enum ovn_table table = (OVN_ADDRESS_SET + i) % OVN_TABLE_COUNT;
        json_t *results = NULL;
        if (transact(session, json_pack("[o]", ovn_select_table(cluster, table)), &results, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        ovn_inventory_add(&session->inventory, table, ovsdb_rows(results, 0));
        json_decref(results);
    }
    ovn_inventory_complete(&session->inventory);
    return STATUS_OK;
}

/* ---- one attempt ---- */

struct attempt {
    const struct ovn_scope *scope;
    struct arena *arena;
    struct ovn_stored stored;
    struct logical_network network;
    bool too_narrow;
};

static int read_network(struct sql *sql, void *ud, struct error *err)
{
    struct attempt *attempt = ud;
    return logical_network_load(sql, attempt->scope, attempt->arena, &attempt->network, &attempt->too_narrow, err);
}

static int build_rows(const struct attempt *attempt, struct ovn_rows *wanted, struct error *err)
{
    const struct logical_network *network = &attempt->network;
    if (network->id == 0) {
        return STATUS_OK;
    }
    if (attempt->scope->nic_count == 0) {
        ovn_want_topology(network, wanted);
        if (ovn_want_acls(network, wanted, err) != STATUS_OK || ovn_want_balancers(network, wanted, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return ovn_want_ports(network, wanted, err);
}

/* A route that several NICs share has no row of its own, and appears only as a subnet in their port security. */
static bool has_routes(const struct logical_network *network, const struct ovn_rows *wanted,
                       const struct ovn_stored *stored)
{
    const char *uuid = NULL;
    json_t *row = NULL;
    json_object_foreach(stored->tables[OVN_SWITCH_PORT], uuid, row)
    {
        const char *sources = ovsdb_row_text(row, "port_security");
        const char *slash = sources != NULL ? strchr(sources, '/') : NULL;
        if (slash != NULL && network->inner[FAMILY_IPV4].family != 0 && ovn_dhcp_key(network, FAMILY_IPV4) == NULL) {
            slash = strchr(slash + 1, '/'); /* Without DHCP, the first one is the network's subnet. */
        }
        if (slash != NULL) {
            return true;
        }
    }
    return json_object_size(wanted->tables[OVN_ROUTE]) + json_object_size(stored->tables[OVN_ROUTE]) > 0;
}

/* Leaves *out NULL if the scope is too narrow. */
static int find_difference(struct attempt *attempt, json_t **out, struct error *err)
{
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_network, attempt, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct ovn_rows wanted;
    ovn_rows_init(&wanted);
    if (attempt->scope->nic_count == 0 && attempt->network.id != 0) {
        ovn_withdrawals_inherit(attempt->network.id, attempt->stored.tables[OVN_BALANCER]);
    }
    json_t *withdrawn = ovn_withdrawn_addresses(attempt->network.id);
    attempt->network.withdrawn = withdrawn;
    const int status = attempt->too_narrow ? STATUS_OK : build_rows(attempt, &wanted, err);
    attempt->network.withdrawn = NULL;
    json_decref(withdrawn);
    /* The routes of NICs are also in address sets, and in the routers of peers. */
    if (attempt->scope->nic_count > 0 && has_routes(&attempt->network, &wanted, &attempt->stored)) {
        attempt->too_narrow = true;
    }
    if (status == STATUS_OK && !attempt->too_narrow) {
        *out = ovn_rows_difference(attempt->scope, &attempt->stored, &wanted);
    }
    ovn_rows_clear(&wanted);
    return status;
}

/* Former peers are known from their ports on the router. */
static void list_peers(const struct attempt *attempt, struct ovn_ids *peers, struct arena *arena)
{
    for (size_t i = 0; i < attempt->network.peer_count; i++) {
        ovn_ids_add(peers, attempt->network.peers[i].target->id, arena);
    }
    const char *uuid = NULL;
    json_t *row = NULL;
    json_object_foreach(attempt->stored.tables[OVN_ROUTER_PORT], uuid, row)
    {
        const char *key = ovn_stored_key(row);
        int64_t id = 0;
        if (str_prefix(key, OVN_KEY_PEER) && parse_i64(key + strlen(OVN_KEY_PEER), 1, INT64_MAX, &id) == 0) {
            ovn_ids_add(peers, id, arena);
        }
    }
}

/* ABORTED if another attempt is needed. With `listed`, the rows are found through the inventory. */
static int attempt_once(struct ovn_session *session, const struct ovn_scope *scope, bool listed, struct ovn_ids *peers,
                        struct arena *arena, struct error *err)
{
    struct attempt attempt = {.scope = scope, .arena = arena};
    json_t *selects = listed ? ovn_inventory_select(&session->inventory, scope->network) : ovn_select_scope(scope);
    json_t *results = NULL;
    json_t *operations = NULL;
    int status = transact(session, json_incref(selects), &results, arena, err);
    if (status != STATUS_OK) {
        json_decref(selects);
        return status;
    }
    ovn_stored_init(&attempt.stored, selects, results);
    json_decref(selects);
    json_decref(results);
    const enum ovn_listing listing =
        listed ? ovn_inventory_check(&session->inventory, scope->network, &attempt.stored) : LISTING_CURRENT;
    if (listing != LISTING_OUTDATED) {
        status = find_difference(&attempt, &operations, err);
    }
    if (status == STATUS_OK &&
        (operations == NULL || (listing == LISTING_UNFENCED && json_array_size(operations) == 0))) {
        status = error_set(err, STATUS_ABORTED, "The comparison needs more rows than it has read");
    } else if (json_array_size(operations) > 0) {
        log_debug("ovn.change", "network=%" PRId64 " nics=%zu operations=%zu", scope->network, scope->nic_count,
                  json_array_size(operations));
        list_peers(&attempt, peers, arena);
        crash_point("ovn-before-transaction");
        status = transact(session, json_incref(operations), NULL, arena, err);
        crash_point("ovn-after-transaction");
    }
    json_decref(operations);
    ovn_stored_clear(&attempt.stored);
    if (status != STATUS_OK && !session->unreachable && attempt.network.name != NULL) {
        error_prefix(err, "Network \"%s\"", attempt.network.name);
    }
    return status;
}

int ovn_reconcile(struct ovn_session *session, struct ovn_scope scope, struct ovn_ids *peers, struct arena *arena,
                  struct error *err)
{
    bool listed = scope.nic_count == 0 && session->inventory.complete;
    for (int attempts = 1;; attempts++) {
        *err = (struct error)ERROR_INIT;
        const int status = attempt_once(session, &scope, listed, peers, arena, err);
        /* OVN refuses a name that belongs to a row which was not read, such as the port of another NIC. */
        const bool refused_narrow = status == STATUS_FAILED_PRECONDITION && (scope.nic_count > 0 || listed);
        if ((status != STATUS_ABORTED && !refused_narrow) || attempts == ATTEMPTS_MAX) {
            return status;
        }
        if (listed && ++session->inventory.misses == OVN_INVENTORY_NETWORKS_MIN) {
            ovn_inventory_clear(&session->inventory);
        }
        scope.nic_count = 0;
        listed = false;
    }
}

/* ---- the active gateway ---- */

int ovn_find_southbound(struct sql *sql, const char **out, struct arena *arena, struct error *err)
{
    /* This member's own address is the one that it can reach for certain. */
    struct sql_stmt *row =
        sql_query(sql, "SELECT southbound FROM nodes_ovn WHERE southbound <> '' ORDER BY node_id = ?1 DESC LIMIT 1",
                  "i", (int64_t)daemon_id(the_daemon));
    *out = sql_next(row) ? arena_strdup(arena, sql_text(row, 0)) : NULL;
    return sql_done(row, err);
}

int ovn_read_southbound(struct sql *sql, void *ud, struct error *err)
{
    struct southbound_query *query = ud;
    const int status = ovn_usage_load(sql, &query->usage, err);
    if (status != STATUS_OK || !query->usage.recorded) {
        return status;
    }
    return ovn_find_southbound(sql, &query->southbound, query->arena, err);
}

/* The text in a column of the first matching row; "" if there is none. */
static int select_text(struct ovsdb *db, const char *table, json_t *where, const char *column, struct arena *arena,
                       const char **out, struct error *err)
{
    json_t *results = NULL;
    if (ovsdb_transact(db, json_pack("[o]", ovsdb_select(table, where, column)), &results, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *text = ovsdb_row_text(json_array_get(ovsdb_rows(results, 0), 0), column);
    *out = arena_strdup(arena, text != NULL ? text : "");
    json_decref(results);
    return STATUS_OK;
}

int ovn_active_chassis(int64_t network, struct arena *arena, const char **out, struct error *err)
{
    struct southbound_query query = {.arena = arena};
    *out = "";
    int status = daemon_read(the_daemon, DB_LOCAL, ovn_read_southbound, &query, NULL, err);
    if (status != STATUS_OK || query.southbound == NULL) {
        return status;
    }
    const struct ovsdb_target target = ovn_southbound(query.southbound, arena);
    char prefix[OVN_NAME_BYTES];
    ovn_network_prefix(query.usage.cluster, network, prefix);
    struct ovsdb *db = NULL;
    const char *chassis = "";
    status = ovsdb_connect(&target, &db, err);
    if (status == STATUS_OK) {
        status = select_text(db, "Port_Binding", ovsdb_where("logical_port", json_sprintf("cr-%s-lr-lrp-ext", prefix)),
                             "chassis", arena, &chassis, err);
    }
    if (status == STATUS_OK && uuid_valid(chassis)) {
        status = select_text(db, "Chassis", ovsdb_where("_uuid", ovsdb_uuid(chassis)), "hostname", arena, out, err);
    }
    ovsdb_close(db);
    return status;
}
