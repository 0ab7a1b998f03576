/* See assigned_addresses.h. */
#include "assigned_addresses.h"

#include "proto/core/hint.h"
#include "proto/core/json_text.h"
#include "proto/rpc/roles.h"
#include "server/core/base/restrictions.h"
#include "server/model/networks/named_targets.h"

#include <string.h>

#define FROM_ASSIGNMENTS                                                                                               \
    " FROM projects AS p CROSS JOIN projects_config AS c ON c.project_id = p.id"                                       \
    " AND c.key = '" ASSIGNED_ADDRESSES_KEY "'"

int assigned_addresses_read(struct sql *sql, const char *project, const char **list, struct arena *arena,
                            struct error *err)
{
    struct sql_stmt *row = sql_query(sql, "SELECT c.value" FROM_ASSIGNMENTS " WHERE p.name = ?1", "s", project);
    *list = sql_next(row) ? arena_strdup(arena, sql_text(row, 0)) : "";
    return sql_done(row, err);
}

int assigned_addresses_find_owner(struct sql *sql, const char *address, const char **project, struct arena *arena,
                                  struct error *err)
{
    struct sql_stmt *row = sql_query(
        sql, "SELECT p.name" FROM_ASSIGNMENTS " WHERE instr(',' || replace(c.value, ' ', '') || ',', ',' || ?1 || ',')",
        "s", address);
    *project = sql_next(row) ? arena_strdup(arena, sql_text(row, 0)) : NULL;
    return sql_done(row, err);
}

static bool names_instance_of(const char *project, const char *target)
{
    if (!target_is_name(target)) {
        return false;
    }
    return strchr(target, '/') == NULL ? str_eq(project, HOST_NETWORKS_PROJECT)
                                       : str_prefix(target, project) && target[strlen(project)] == '/';
}

int assigned_addresses_check_targets(const char *project, const char *address, const json_t *content, struct error *err)
{
    json_auto_t *targets = targets_find_all(content);
    for (size_t i = 0; i < json_array_size(targets); i++) {
        const char *target = json_text(json_array_get(targets, i), "target_address");
        if (!names_instance_of(project, target)) {
            error_set(err, STATUS_INVALID_ARGUMENT,
                      "Invalid target address \"%.130s\": %s can lead only to named instances of the project \"%s\"",
                      target, address, project);
            return error_hint(err, "write each target as %s/INSTANCE", project);
        }
    }
    return STATUS_OK;
}

/* ---- reading listeners ---- */

int listener_view_load(struct sql *sql, const struct caller *caller, const char *project,
                       const struct stored_network *network, struct listener_view *out, struct arena *arena,
                       struct error *err)
{
    *out = (struct listener_view){.shows_names = caller == NULL || network_shows_config(caller, network->project),
                                  .assigned = ""};
    out->shows_all = out->shows_names || rpc_sees(caller, network->project);
    if (out->shows_names || network->driver->logical) {
        return STATUS_OK;
    }
    return assigned_addresses_read(sql, project, &out->assigned, arena, err);
}

bool listener_view_shows(const struct listener_view *view, const char *address)
{
    return view->shows_all || list_names(view->assigned, address);
}

enum target_form listener_view_form(const struct listener_view *view, const char *address)
{
    return view->shows_names || list_names(view->assigned, address) ? TARGETS_NAMED : TARGETS_SUBSTITUTED;
}

/* ---- changing listeners ---- */

/* *is_guest tells that only the address permits the change. The refusal does not depend on who has the address. */
static int check_writer(struct sql *sql, const struct caller *caller, const char *project, const char *address,
                        bool *is_guest, struct arena *arena, struct error *err)
{
    const char *assigned = "";
    bool has_own = false;
    if (network_project(sql, project, &has_own, err) != STATUS_OK ||
        assigned_addresses_read(sql, project, &assigned, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    *is_guest = caller->restricted && !has_own;
    if (!*is_guest || list_names(assigned, address)) {
        return STATUS_OK;
    }
    error_because(err, CAUSE_RESTRICTED, STATUS_PERMISSION_DENIED,
                  "not authorized; the address \"%.64s\" is not assigned to the project \"%s\"", address, project);
    return *assigned != '\0' ? error_hint(err, "the project has %.300s", assigned)
                             : error_hint(err, "an administrator can add it to the project's " ASSIGNED_ADDRESSES_KEY);
}

int listener_check_writer(struct sql *sql, const struct caller *caller, const char *project, const char *address,
                          struct arena *arena, struct error *err)
{
    bool is_guest = false;
    return check_writer(sql, caller, project, address, &is_guest, arena, err);
}

int listener_load_network(struct sql *sql, const struct caller *caller, const char *project, const char *network,
                          const char *address, struct stored_network *out, struct arena *arena, struct error *err)
{
    bool is_guest = false;
    if (check_writer(sql, caller, project, address, &is_guest, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!is_guest) {
        return network_load_for_write(sql, caller, project, network, out, arena, err);
    }
    if (network_load_visible(sql, project, network, out, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!out->driver->spans_cluster || out->driver->logical) {
        return error_invalid(err, "network", "An assigned address needs an overlay, which the network \"%s\" is not",
                             out->row.name);
    }
    return STATUS_OK;
}
