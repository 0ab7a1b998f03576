/* What uses a network: the NICs of profiles and instances, the networks that have it as their uplink or parent, and
 * its established peers. Runs inside a transaction. */
#include "proto/core/hint.h"
#include "server/core/base/project.h"
#include "server/services/networks/networks.h"
#include "server/services/networks/ovn/peers.h"
#include "server/services/networks/read/nic_networks.h"

struct users {
    const struct stored_network *network;
    const struct caller *caller;
    struct arena *arena; /* NULL if they are only counted */
    char **urls;
    size_t count;
};

static int add_user(struct users *users, const char *path, const char *project, struct error *err)
{
    if (!rpc_sees(users->caller, project)) {
        return STATUS_OK;
    }
    if (users->count == NETWORK_USERS_MAX) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "The network has more than %d users", NETWORK_USERS_MAX);
    }
    if (users->arena != NULL) {
        users->urls = arena_grow(users->arena, users->urls, users->count, sizeof *users->urls);
        users->urls[users->count] = project_url(users->arena, path, project);
    }
    users->count++;
    return STATUS_OK;
}

static int abandon(struct sql_stmt *rows, const struct error *err)
{
    sql_done(rows, ERROR_IGNORED);
    return (int)err->code;
}

/* Selects the devices that have the name ?1 as their network or their parent interface, in the project ?2 or, if that
 * is the default project ?3, in any. */
#define NAMES_IT " c.key IN ('network', 'parent') AND c.value = ?1 AND ?2 IN (?3, projects.id)"
static const char devices_query[] =
    "SELECT url, project, project_id, max(key = 'network'), max(key = 'parent') FROM ("
    "SELECT '/1.0/profiles/' || url_segment(profiles.name) AS url, projects.name AS project,"
    " projects.id AS project_id, c.key,"
    " 0 AS kind FROM profiles_devices_config AS c JOIN profiles_devices AS d ON d.id = c.profile_device_id"
    " JOIN profiles ON profiles.id = d.profile_id JOIN projects ON projects.id = profiles.project_id WHERE" NAMES_IT
    " UNION ALL SELECT '/1.0/instances/' || instances.name, projects.name, projects.id, c.key, 1"
    " FROM instances_devices_config AS c JOIN instances_devices AS d ON d.id = c.instance_device_id"
    " JOIN instances ON instances.id = d.instance_id JOIN projects ON projects.id = instances.project_id WHERE" NAMES_IT
    " UNION ALL SELECT '/1.0/instances/' || instances.name, projects.name, projects.id, c.key, 1"
    " FROM profiles_devices_config AS c JOIN profiles_devices AS d ON d.id = c.profile_device_id"
    " JOIN instances_profiles AS u ON u.profile_id = d.profile_id JOIN instances ON instances.id = u.instance_id"
    " JOIN projects ON projects.id = instances.project_id WHERE" NAMES_IT
    " AND NOT EXISTS (SELECT 1 FROM instances_devices WHERE instance_id = instances.id AND name = d.name)"
    ") GROUP BY kind, project, url ORDER BY kind, project, url";

static int add_devices(struct sql *sql, struct users *users, struct error *err)
{
    const struct stored_network *network = users->network;
    int64_t project = 0;
    int64_t named = 0; /* the network that has this name for `project` */
    struct sql_stmt *rows =
        sql_query(sql, devices_query, "sii", network->row.name, network->project_id, (int64_t)HOST_NETWORKS_PROJECT_ID);
    while (sql_next(rows)) {
        if (sql_int(rows, 2) != project &&
            networks_find_named(sql, sql_int(rows, 2), network->row.name, &named, err) != STATUS_OK) {
            return abandon(rows, err);
        }
        project = sql_int(rows, 2);
        const bool by_name = sql_int(rows, 3) != 0 && named == network->row.id;
        const bool as_parent = sql_int(rows, 4) != 0 && network->row.type_id != NETWORK_OVN;
        if ((by_name || as_parent) && add_user(users, sql_text(rows, 0), sql_text(rows, 1), err) != STATUS_OK) {
            return abandon(rows, err);
        }
    }
    return sql_done(rows, err);
}

#define SELECT_NETWORKS                                                                                                \
    "SELECT '/1.0/networks/' || n.name, p.name FROM networks AS n JOIN projects AS p ON p.id = n.project_id"

static int add_networks(struct sql *sql, struct users *users, struct error *err)
{
    const struct phased_row *row = &users->network->row;
    struct sql_stmt *rows = NULL;
    if (row->type_id != NETWORK_OVN) {
        rows = sql_query(sql,
                         SELECT_NETWORKS " WHERE n.id <> ?3 AND EXISTS (SELECT 1 FROM networks_config"
                                         " WHERE network_id = n.id AND key = iif(n.type = ?2, 'network', 'parent')"
                                         " AND value = ?1) ORDER BY 2, 1",
                         "sii", row->name, (int64_t)NETWORK_OVN, row->id);
    } else {
        rows = sql_query(sql,
                         SELECT_NETWORKS " WHERE n.id IN (SELECT target_network_id FROM networks_peers"
                                         " WHERE network_id = ?1) ORDER BY 2, 1",
                         "i", row->id);
    }
    while (sql_next(rows)) {
        if (add_user(users, sql_text(rows, 0), sql_text(rows, 1), err) != STATUS_OK) {
            return abandon(rows, err);
        }
    }
    return sql_done(rows, err);
}

static int find_users(struct sql *sql, struct users *users, struct error *err)
{
    if (add_networks(sql, users, err) != STATUS_OK) {
        return (int)err->code;
    }
    return add_devices(sql, users, err);
}

int network_used_by(struct sql *sql, const struct stored_network *network, const struct caller *caller,
                    struct arena *arena, char ***urls, size_t *count, struct error *err)
{
    struct users users = {.network = network, .caller = caller, .arena = arena};
    const int status = find_users(sql, &users, err);
    *urls = users.urls;
    *count = users.count;
    return status;
}

/* Names only the users in the network's own project, which is all that a restricted client is sure to see. */
static int hint_users(struct sql *sql, const struct stored_network *network, size_t count, struct error *err)
{
    struct arena arena;
    arena_init(&arena);
    char *projects[] = {NULL, NULL};
    const struct caller owner = {.restricted = true, .projects = projects};
    struct users users = {.network = network, .caller = &owner, .arena = &arena};
    struct sql_stmt *row = sql_query(sql, "SELECT name FROM projects WHERE id = ?1", "i", network->project_id);
    projects[0] = sql_next(row) ? arena_strdup(&arena, sql_text(row, 0)) : NULL;
    if (sql_done(row, ERROR_IGNORED) == STATUS_OK && find_users(sql, &users, ERROR_IGNORED) == STATUS_OK) {
        error_hint_users(err, users.urls, users.count, count);
    }
    arena_clear(&arena);
    return (int)err->code;
}

int network_unused_check(struct sql *sql, const struct stored_network *network, struct error *err)
{
    struct users users = {.network = network};
    if (find_users(sql, &users, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (users.count == 0) {
        return network->row.type_id == NETWORK_OVN ? peers_check_unused(sql, network, err) : STATUS_OK;
    }
    error_because(err, CAUSE_IN_USE, STATUS_FAILED_PRECONDITION, "The network is currently in use");
    return hint_users(sql, network, users.count, err);
}

int network_check_name_unused(struct sql *sql, int64_t id, struct arena *arena, struct error *err)
{
    struct stored_network network;
    struct users users = {.network = &network};
    if (network_load_id(sql, id, &network, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (network.project_id == HOST_NETWORKS_PROJECT_ID) {
        return STATUS_OK;
    }
    if (add_devices(sql, &users, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (users.count > 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "NICs of the project already use the network \"%s\" of the project \"%s\"", network.row.name,
                         HOST_NETWORKS_PROJECT);
    }
    return STATUS_OK;
}
