/* See rows.h. */
#include "rows.h"

#include "server/lib/ovsdb/ovsdb_values.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define ID_CLUSTER "covey-cluster"
#define ID_NETWORK "covey-network"
#define ID_NIC "covey-nic"
#define ID_KEY "covey-key"
#define ID_CHANGE "covey-change"

enum { LINKS_MAX = 5, NUMBER_BYTES = 24, SELECT_BYTES = 256 };

/* How a table takes part in a scope of NICs. */
enum nic_role {
    NIC_UNRELATED,
    NIC_OWNED,  /* NICs have rows in it */
    NIC_SHARED, /* its rows refer to those of NICs, or the other way round; only their IDs are read */
};

struct link {
    const char *column;
    enum ovn_table target;
};

static const struct table {
    const char *name, *columns;
    bool root; /* OVSDB removes a row of any other table together with the last reference to it */
    enum nic_role role;
    struct link links[LINKS_MAX + 1];
} tables[OVN_TABLE_COUNT] = {
    [OVN_ROUTER] = {"Logical_Router",
                    "name options",
                    true,
                    NIC_SHARED,
                    {{"ports", OVN_ROUTER_PORT},
                     {"static_routes", OVN_ROUTE},
                     {"policies", OVN_POLICY},
                     {"nat", OVN_NAT},
                     {"load_balancer", OVN_BALANCER}}},
    [OVN_ROUTER_PORT] = {"Logical_Router_Port",
                         "name mac networks options ipv6_ra_configs peer",
                         false,
                         NIC_UNRELATED,
                         {{"ha_chassis_group", OVN_CHASSIS_GROUP}}},
    [OVN_ROUTE] = {"Logical_Router_Static_Route", "ip_prefix nexthop output_port", false, NIC_OWNED, {{0}}},
    [OVN_POLICY] = {"Logical_Router_Policy", "priority match action", false, NIC_UNRELATED, {{0}}},
    [OVN_NAT] = {"NAT", "type external_ip logical_ip options", false, NIC_OWNED, {{0}}},
    [OVN_SWITCH] =
        {"Logical_Switch",
         "name",
         true,
         NIC_SHARED,
         {{"ports", OVN_SWITCH_PORT}, {"acls", OVN_ACL}, {"load_balancer", OVN_BALANCER}, {"dns_records", OVN_DNS}}},
    [OVN_SWITCH_PORT] = {"Logical_Switch_Port",
                         "name type addresses port_security options",
                         false,
                         NIC_OWNED,
                         {{"dhcpv4_options", OVN_DHCP}, {"dhcpv6_options", OVN_DHCP}}},
    [OVN_DHCP] = {"DHCP_Options", "cidr options", true, NIC_SHARED, {{0}}},
    [OVN_DNS] = {"DNS", "records", true, NIC_OWNED, {{0}}},
    [OVN_PORT_GROUP] = {"Port_Group", "name", true, NIC_SHARED, {{"ports", OVN_SWITCH_PORT}, {"acls", OVN_ACL}}},
    [OVN_ACL] = {"ACL", "name priority direction match action log options", false, NIC_UNRELATED, {{0}}},
    [OVN_ADDRESS_SET] = {"Address_Set", "name addresses", true, NIC_SHARED, {{0}}},
    [OVN_BALANCER] = {"Load_Balancer",
                      "name protocol vips ip_port_mappings options",
                      true,
                      NIC_UNRELATED,
                      {{"health_check", OVN_HEALTH_CHECK}}},
    [OVN_HEALTH_CHECK] = {"Load_Balancer_Health_Check", "vip options", false, NIC_UNRELATED, {{0}}},
    [OVN_CHASSIS_GROUP] = {"HA_Chassis_Group", "name", true, NIC_UNRELATED, {{"ha_chassis", OVN_CHASSIS}}},
    [OVN_CHASSIS] = {"HA_Chassis", "chassis_name priority", false, NIC_UNRELATED, {{0}}},
};

/* The object under a key, which is created if it is missing. */
static json_t *member_object(json_t *parent, const char *key)
{
    json_t *child = json_object_get(parent, key);
    if (child == NULL) {
        child = json_object();
        json_object_set_new(parent, key, child);
    }
    return child;
}

/* ---- wanted rows ---- */

void ovn_rows_init(struct ovn_rows *rows)
{
    *rows = (struct ovn_rows){0};
    for (int table = 0; table < OVN_TABLE_COUNT; table++) {
        rows->tables[table] = json_object();
    }
}

void ovn_rows_clear(struct ovn_rows *rows)
{
    for (int table = 0; table < OVN_TABLE_COUNT; table++) {
        json_decref(rows->tables[table]);
    }
}

void ovn_rows_add(struct ovn_rows *rows, enum ovn_table table, const char *key, json_t *columns)
{
    covey_assert(columns != NULL);
    json_t *row = member_object(rows->tables[table], key);
    json_object_set_new(row, "columns", columns);
    json_object_set_new(row, "nic", json_integer(rows->nic));
}

json_t *ovn_rows_get(const struct ovn_rows *rows, enum ovn_table table, const char *key)
{
    return json_object_get(json_object_get(rows->tables[table], key), "columns");
}

void ovn_rows_link(struct ovn_rows *rows, enum ovn_table table, const char *key, const char *column, const char *target)
{
    json_t *links = member_object(member_object(rows->tables[table], key), "links");
    json_object_set_new(member_object(links, column), target, json_true());
}

/* ---- stored rows ---- */

static void map_add_number(json_t *map, const char *key, int64_t number)
{
    char text[NUMBER_BYTES];
    snprintf(text, sizeof text, "%" PRId64, number);
    ovsdb_map_add(map, key, text);
}

/* `network` and `nic` are left out if they are 0. */
static json_t *owner_ids(const char *cluster, int64_t network, int64_t nic)
{
    json_t *ids = ovsdb_map();
    ovsdb_map_add(ids, ID_CLUSTER, cluster);
    if (network != 0) {
        map_add_number(ids, ID_NETWORK, network);
    }
    if (nic != 0) {
        map_add_number(ids, ID_NIC, nic);
    }
    return ids;
}

static json_t *where_owned(const struct ovn_scope *scope, int64_t nic)
{
    return ovsdb_where_includes("external_ids", owner_ids(scope->cluster, scope->network, nic));
}

static json_t *select_complete(const struct table *table, json_t *where)
{
    char columns[SELECT_BYTES];
    int length = snprintf(columns, sizeof columns, "_uuid external_ids %s", table->columns);
    for (const struct link *link = table->links; link->column != NULL; link++) {
        length += snprintf(columns + length, sizeof columns - (size_t)length, " %s", link->column);
    }
    return ovsdb_select(table->name, where, columns);
}

json_t *ovn_select_scope(const struct ovn_scope *scope)
{
    json_t *selects = json_array();
    for (const struct table *table = tables; table < tables + OVN_TABLE_COUNT; table++) {
        if (scope->nic_count == 0) {
            json_array_append_new(selects, select_complete(table, where_owned(scope, 0)));
        } else if (table->role == NIC_SHARED) {
            json_array_append_new(selects, ovsdb_select(table->name, where_owned(scope, 0), "_uuid external_ids"));
        }
        for (size_t i = 0; i < scope->nic_count && table->role == NIC_OWNED; i++) {
            json_array_append_new(selects, select_complete(table, where_owned(scope, scope->nics[i])));
        }
    }
    return selects;
}

json_t *ovn_select_table(const char *cluster, enum ovn_table table)
{
    return ovsdb_select(tables[table].name, where_owned(&(struct ovn_scope){.cluster = cluster}, 0),
                        "_uuid external_ids");
}

json_t *ovn_select_row(enum ovn_table table, const char *uuid)
{
    return select_complete(&tables[table], ovsdb_where("_uuid", ovsdb_uuid(uuid)));
}

void ovn_stored_init(struct ovn_stored *stored, const json_t *selects, const json_t *results)
{
    for (int table = 0; table < OVN_TABLE_COUNT; table++) {
        stored->tables[table] = json_object();
        for (size_t i = 0; i < json_array_size(selects); i++) {
            if (!str_eq(json_string_value(json_object_get(json_array_get(selects, i), "table")), tables[table].name)) {
                continue;
            }
            const json_t *rows = ovsdb_rows(results, i);
            for (size_t k = 0; k < json_array_size(rows); k++) {
                json_t *row = json_array_get(rows, k);
                const char *uuid = ovsdb_row_text(row, "_uuid");
                if (uuid != NULL) {
                    json_object_set(stored->tables[table], uuid, row);
                }
            }
        }
    }
}

void ovn_stored_clear(struct ovn_stored *stored)
{
    for (int table = 0; table < OVN_TABLE_COUNT; table++) {
        json_decref(stored->tables[table]);
    }
}

const char *ovn_stored_key(const json_t *row)
{
    const char *key = ovsdb_map_get(json_object_get(row, "external_ids"), ID_KEY);
    return key != NULL ? key : "";
}

int64_t ovn_stored_network(const json_t *row)
{
    const char *text = ovsdb_map_get(json_object_get(row, "external_ids"), ID_NETWORK);
    int64_t id = 0;
    return text != NULL && parse_i64(text, 1, INT64_MAX, &id) == 0 ? id : 0;
}

const char *ovn_stored_fence(const json_t *row)
{
    const char *value = ovsdb_map_get(json_object_get(row, "external_ids"), ID_CHANGE);
    return value != NULL ? value : "";
}

/* ---- the difference ---- */

struct comparison {
    const struct ovn_scope *scope;
    const struct ovn_stored *stored;
    const struct ovn_rows *wanted;
    json_t *references[OVN_TABLE_COUNT]; /* key -> the UUID of the row that has this key after the transaction */
    json_t *operations;
    bool incomplete; /* a row is missing that is outside the scope */
};

static bool is_shared(const struct comparison *comparison, enum ovn_table table)
{
    return comparison->scope->nic_count > 0 && tables[table].role == NIC_SHARED;
}

/* Of several stored rows with one key, only the first is kept. */
static bool is_kept(const struct comparison *comparison, enum ovn_table table, const char *uuid)
{
    const char *key = ovn_stored_key(json_object_get(comparison->stored->tables[table], uuid));
    return str_eq(ovsdb_uuid_text(json_object_get(comparison->references[table], key)), uuid);
}

static void assign_references(struct comparison *comparison, enum ovn_table table)
{
    json_t *references = comparison->references[table] = json_object();
    const char *name = NULL;
    json_t *row = NULL;
    json_object_foreach(comparison->stored->tables[table], name, row)
    {
        const char *key = ovn_stored_key(row);
        if (json_object_get(references, key) == NULL &&
            (is_shared(comparison, table) || ovn_rows_get(comparison->wanted, table, key) != NULL)) {
            json_object_set_new(references, key, ovsdb_uuid(name));
        }
    }
    json_object_foreach(comparison->wanted->tables[table], name, row)
    {
        if (json_object_get(references, name) != NULL) {
            continue;
        }
        char uuid_name[2 * NUMBER_BYTES];
        snprintf(uuid_name, sizeof uuid_name, "row%d_%zu", (int)table, json_object_size(references));
        json_object_set_new(references, name, ovsdb_named_uuid(uuid_name));
        comparison->incomplete = comparison->incomplete || json_object_get(row, "columns") == NULL;
    }
}

/* The references to the rows that `targets` has as keys, except for UUIDs that `present` has as keys. */
static json_t *missing_references(struct comparison *comparison, const struct link *link, json_t *targets,
                                  const json_t *present)
{
    json_t *set = ovsdb_set();
    const char *key = NULL;
    json_t *unused = NULL;
    json_object_foreach(targets, key, unused)
    {
        json_t *reference = json_object_get(comparison->references[link->target], key);
        const char *uuid = ovsdb_uuid_text(reference);
        if (reference == NULL) {
            comparison->incomplete = true;
        } else if (uuid == NULL || json_object_get(present, uuid) == NULL) {
            ovsdb_set_add(set, json_incref(reference));
        }
    }
    return set;
}

static json_t *wanted_targets(const json_t *wanted, const struct link *link)
{
    return json_object_get(json_object_get(wanted, "links"), link->column);
}

static void insert_row(struct comparison *comparison, enum ovn_table table, const char *key, const json_t *wanted,
                       const char *uuid_name)
{
    const struct ovn_scope *scope = comparison->scope;
    json_t *row = json_copy(json_object_get(wanted, "columns"));
    json_t *ids = owner_ids(scope->cluster, scope->network, json_integer_value(json_object_get(wanted, "nic")));
    ovsdb_map_add(ids, ID_KEY, key);
    json_object_set_new(row, "external_ids", ids);
    for (const struct link *link = tables[table].links; link->column != NULL; link++) {
        json_object_set_new(row, link->column,
                            missing_references(comparison, link, wanted_targets(wanted, link), NULL));
    }
    json_array_append_new(comparison->operations, ovsdb_insert(tables[table].name, uuid_name, row));
}

static void mutate_row(struct comparison *comparison, enum ovn_table table, const char *uuid, const char *column,
                       const char *mutator, json_t *set)
{
    if (ovsdb_set_size(set) == 0) {
        json_decref(set);
        return;
    }
    json_t *where = ovsdb_where("_uuid", ovsdb_uuid(uuid));
    json_array_append_new(comparison->operations, ovsdb_mutate(tables[table].name, where, column, mutator, set));
}

/* The references of a shared row are not read, since there is one for each NIC of the network. All rows of the scope
 * are then inserted or deleted, which does nothing for those that are right already. */
static void update_link(struct comparison *comparison, enum ovn_table table, const char *uuid, const struct link *link,
                        json_t *targets)
{
    const json_t *column = json_object_get(json_object_get(comparison->stored->tables[table], uuid), link->column);
    json_t *candidates = comparison->stored->tables[link->target];
    json_t *present = json_object();
    for (size_t i = 0; i < ovsdb_set_size(column); i++) {
        const char *target = ovsdb_uuid_text(ovsdb_set_get(column, i));
        if (target != NULL && json_object_get(candidates, target) != NULL) {
            json_object_set(present, target, json_object_get(candidates, target));
        }
    }
    json_t *surplus = ovsdb_set();
    json_t *suspects = is_shared(comparison, table) ? candidates : present;
    const char *target = NULL;
    json_t *row = NULL;
    json_object_foreach(suspects, target, row)
    {
        if (!is_kept(comparison, link->target, target) || json_object_get(targets, ovn_stored_key(row)) == NULL) {
            ovsdb_set_add(surplus, ovsdb_uuid(target));
        }
    }
    mutate_row(comparison, table, uuid, link->column, "delete", surplus);
    mutate_row(comparison, table, uuid, link->column, "insert", missing_references(comparison, link, targets, present));
    json_decref(present);
}

static void update_row(struct comparison *comparison, enum ovn_table table, const char *uuid, const json_t *stored)
{
    const json_t *wanted = json_object_get(comparison->wanted->tables[table], ovn_stored_key(stored));
    json_t *columns = json_object_get(wanted, "columns");
    json_t *changed = json_object();
    const char *column = NULL;
    json_t *value = NULL;
    json_object_foreach(columns, column, value)
    {
        if (!ovsdb_equal(value, json_object_get(stored, column))) {
            json_object_set(changed, column, value);
        }
    }
    if (json_object_size(changed) > 0) {
        json_t *where = ovsdb_where("_uuid", ovsdb_uuid(uuid));
        json_array_append_new(comparison->operations, ovsdb_update(tables[table].name, where, json_incref(changed)));
    }
    json_decref(changed);
    for (const struct link *link = tables[table].links; link->column != NULL; link++) {
        update_link(comparison, table, uuid, link, wanted_targets(wanted, link));
    }
}

static void delete_row(struct comparison *comparison, enum ovn_table table, const char *uuid)
{
    if (tables[table].root) {
        json_t *where = ovsdb_where("_uuid", ovsdb_uuid(uuid));
        json_array_append_new(comparison->operations, ovsdb_delete(tables[table].name, where));
        return;
    }
    /* OVSDB checks the references to deleted rows before it removes this one. */
    for (const struct link *link = tables[table].links; link->column != NULL; link++) {
        update_link(comparison, table, uuid, link, NULL);
    }
}

static void compare_table(struct comparison *comparison, enum ovn_table table)
{
    const char *name = NULL;
    json_t *row = NULL;
    json_object_foreach(comparison->stored->tables[table], name, row)
    {
        if (is_kept(comparison, table, name)) {
            update_row(comparison, table, name, row);
        } else if (!is_shared(comparison, table)) {
            delete_row(comparison, table, name);
        }
    }
    json_object_foreach(comparison->wanted->tables[table], name, row)
    {
        const json_t *reference = json_object_get(comparison->references[table], name);
        if (ovsdb_uuid_text(reference) == NULL && json_object_get(row, "columns") != NULL) {
            insert_row(comparison, table, name, row, json_string_value(json_array_get(reference, 1)));
        }
    }
}

/* Every transaction writes a new random value into the network's address sets, and requires that they have the value
 * that was read. A former leader's late transaction therefore aborts. Every network has address sets, and a change of
 * them is the cheapest one for ovn-northd. */
static void add_fence(struct comparison *comparison)
{
    const char *table = tables[OVN_ADDRESS_SET].name;
    json_t *sets = comparison->stored->tables[OVN_ADDRESS_SET];
    json_t *operations = comparison->operations;
    if (json_object_size(sets) == 0) {
        json_array_insert_new(operations, 0,
                              ovsdb_wait(table, where_owned(comparison->scope, 0), "external_ids", json_array(), 0));
        return;
    }
    char value[OVN_FENCE_BYTES];
    random_hex(value, OVN_FENCE_BYTES / 2);
    const char *uuid = NULL;
    json_t *row = NULL;
    json_object_foreach(sets, uuid, row)
    {
        json_t *where = ovsdb_where("_uuid", ovsdb_uuid(uuid));
        json_t *expected = json_pack("[{s:O*}]", "external_ids", json_object_get(row, "external_ids"));
        json_t *entry = ovsdb_map();
        ovsdb_map_add(entry, ID_CHANGE, value);
        json_array_insert_new(operations, 0, ovsdb_wait(table, json_incref(where), "external_ids", expected, 0));
        json_array_append_new(
            operations, ovsdb_mutate(table, json_incref(where), "external_ids", "delete", json_string(ID_CHANGE)));
        json_array_append_new(operations, ovsdb_mutate(table, where, "external_ids", "insert", entry));
    }
}

json_t *ovn_rows_difference(const struct ovn_scope *scope, const struct ovn_stored *stored,
                            const struct ovn_rows *wanted)
{
    struct comparison comparison = {.scope = scope, .stored = stored, .wanted = wanted, .operations = json_array()};
    for (int table = 0; table < OVN_TABLE_COUNT; table++) {
        assign_references(&comparison, table);
    }
    for (int table = 0; table < OVN_TABLE_COUNT; table++) {
        compare_table(&comparison, table);
    }
    for (int table = 0; table < OVN_TABLE_COUNT; table++) {
        json_decref(comparison.references[table]);
    }
    if (comparison.incomplete) {
        covey_assert(scope->nic_count > 0);
        json_decref(comparison.operations);
        return NULL;
    }
    if (json_array_size(comparison.operations) > 0) {
        add_fence(&comparison);
    }
    return comparison.operations;
}
