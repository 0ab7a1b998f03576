/* See targets.h. */
#include "targets.h"

#include "assigned_addresses.h"
#include "proto/core/cleanup.h"
#include "proto/core/hint.h"
#include "proto/core/json_text.h"
#include "proto/core/url.h"
#include "proto/rpc/refusal.h"
#include "server/core/base/project.h"
#include "server/core/events/events.h"
#include "server/model/networks/named_targets.h"
#include "server/model/sql_values.h"
#include "server/services/networks/delivery/rules.h"
#include "server/services/ovn/ovn.h"

#include <stdlib.h>
#include <string.h>

/* A forward or a load balancer. */
struct listener {
    int64_t forward, balancer; /* the ID of its row; the other is 0 */
    int64_t network, project_id;
    const char *address, *stored_content, *network_name, *project;
    bool is_ovn;
};

struct listeners {
    struct listener *items;
    size_t count;
};

#define SELECT_FROM(table, ids, condition)                                                                             \
    "SELECT " ids ", n.id, p.id, l.listen_address, l.content, n.name, p.name, n.type FROM " table " AS l"              \
    " CROSS JOIN networks AS n ON n.id = l.network_id CROSS JOIN projects AS p ON p.id = n.project_id"                 \
    " WHERE " condition
#define SELECT_LISTENERS(of_forwards, of_balancers)                                                                    \
    SELECT_FROM("networks_forwards", "l.id, 0", of_forwards)                                                           \
    " UNION ALL " SELECT_FROM("networks_load_balancers", "0, l.id", of_balancers)
/* The listeners that have a target which meets the condition. */
#define SELECT_BY_TARGET(condition)                                                                                    \
    SELECT_LISTENERS("l.id IN (SELECT forward_id FROM networks_targets WHERE " condition ")",                          \
                     "l.id IN (SELECT balancer_id FROM networks_targets WHERE " condition ")")
#define HAS_ENDED "(instance_id IS NULL AND kept_project_id IS NULL)"

static int read_listeners(struct sql_stmt *rows, struct listeners *out, struct arena *arena, struct error *err)
{
    while (sql_next(rows)) {
        out->items = arena_grow(arena, out->items, out->count, sizeof *out->items);
        out->items[out->count++] = (struct listener){.forward = sql_int(rows, 0),
                                                     .balancer = sql_int(rows, 1),
                                                     .network = sql_int(rows, 2),
                                                     .project_id = sql_int(rows, 3),
                                                     .address = arena_strdup(arena, sql_text(rows, 4)),
                                                     .stored_content = arena_strdup(arena, sql_text(rows, 5)),
                                                     .network_name = arena_strdup(arena, sql_text(rows, 6)),
                                                     .project = arena_strdup(arena, sql_text(rows, 7)),
                                                     .is_ovn = sql_int(rows, 8) == NETWORK_OVN};
    }
    return sql_done(rows, err);
}

static bool is_ipv6(const struct listener *listener)
{
    return strchr(listener->address, ':') != NULL;
}

static int find_assignee(struct sql *sql, const struct listener *listener, const char **project, struct arena *arena,
                         struct error *err)
{
    *project = NULL;
    return listener->is_ovn ? STATUS_OK : assigned_addresses_find_owner(sql, listener->address, project, arena, err);
}

/* ---- deriving the content from the rows ---- */

/* The address of the instance `i` in the network ?1; ?2 says whether it is for IPv6. */
#define INSTANCE_ADDRESS                                                                                               \
    "(SELECT iif(?2, a.ipv6, " SQL_NIC_IPV4 ") FROM networks_addresses AS a WHERE a.instance_id = i.id"                \
    " AND +a.network_id = ?1 AND iif(?2, a.ipv6, a.ipv4) IS NOT NULL ORDER BY a.device LIMIT 1)"

/* Returns a new object that has, for the label of each row, its "row", its instance's "id" and "address", and the
 * "label" that it should have now, which is empty if it has ended. A target also ends when its instance leaves the
 * project to which the listen address is assigned. */
static json_t *load_targets(struct sql *sql, const struct listener *listener, struct error *err)
{
    const char *assignee = NULL;
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    if (find_assignee(sql, listener, &assignee, &arena, err) != STATUS_OK) {
        return NULL;
    }
    json_t *targets = json_object();
    struct sql_stmt *rows =
        sql_query(sql,
                  "SELECT t.label, t.id, i.id, " INSTANCE_ADDRESS ","
                  " iif(p.id = ?3, '', p.name || '/') || coalesce(i.name, t.kept_name) FROM networks_targets AS t"
                  " LEFT JOIN instances AS i ON i.id = t.instance_id"
                  " LEFT JOIN projects AS p ON p.id = coalesce(i.project_id, t.kept_project_id)"
                  " AND p.name = coalesce(?6, p.name) WHERE t.forward_id = ?4 OR t.balancer_id = ?5",
                  "ioiiis", listener->network, is_ipv6(listener), listener->project_id, listener->forward,
                  listener->balancer, assignee);
    while (sql_next(rows)) {
        json_object_set_new(targets, sql_text(rows, 0),
                            json_pack("{s:I,s:I,s:s,s:s}", "row", (json_int_t)sql_int(rows, 1), "id",
                                      (json_int_t)sql_int(rows, 2), "address", sql_text(rows, 3), "label",
                                      sql_text(rows, 4)));
    }
    if (sql_done(rows, err) != STATUS_OK) {
        json_decref(targets);
        return NULL;
    }
    return targets;
}

/* Gives the names in the content their present form, and withdraws those that have ended. Of the rows that the content
 * needs, one for each name gets the key "needed". Returns whether a target was withdrawn. */
static bool derive_content(json_t *content, const json_t *targets)
{
    json_auto_t *named = targets_find_named(content);
    json_auto_t *ended = json_array();
    json_t *derived = json_object();
    for (size_t i = 0; i < json_array_size(named); i++) {
        json_t *object = json_array_get(named, i);
        json_t *target = json_object_get(targets, json_text(object, "target_address"));
        const char *label = json_text(target, "label");
        if (*label == '\0') {
            json_array_append(ended, object);
            continue;
        }
        json_object_set_new(object, "target_address", json_string(label));
        if (json_object_get(derived, label) == NULL) {
            json_object_set_new(target, "needed", json_true());
            json_object_set_new(derived, label,
                                json_pack("{s:O,s:O}", "id", json_object_get(target, "id"), "address",
                                          json_object_get(target, "address")));
        }
    }
    targets_withdraw(content, ended);
    if (json_object_size(derived) > 0) {
        json_object_set(content, "targets", derived);
    } else {
        json_object_del(content, "targets");
    }
    json_decref(derived);
    return json_array_size(ended) > 0;
}

static int store_labels(struct sql *sql, json_t *targets, struct error *err)
{
    const char *former = NULL;
    const json_t *target = NULL;
    json_object_foreach(targets, former, target)
    {
        const int64_t row = json_integer_value(json_object_get(target, "row"));
        const char *label = json_text(target, "label");
        int status = STATUS_OK;
        if (json_object_get(target, "needed") == NULL) {
            status = sql_exec(sql, err, "DELETE FROM networks_targets WHERE id = ?1", "i", row);
        } else if (!str_eq(label, former)) {
            status = sql_exec(sql, err, "UPDATE networks_targets SET label = ?2 WHERE id = ?1", "is", row, label);
        }
        if (status != STATUS_OK) {
            return status;
        }
    }
    return STATUS_OK;
}

struct refresh {
    bool has_changed, has_withdrawn, is_deleted;
};

static int store_content(struct sql *sql, const struct listener *listener, const json_t *content, struct refresh *done,
                         struct error *err)
{
    done->is_deleted = done->has_withdrawn && listener->balancer != 0 &&
                       json_array_size(json_object_get(content, "ports")) == 0 &&
                       json_array_size(json_object_get(content, "backends")) == 0;
    if (done->is_deleted) {
        done->has_changed = true;
        return sql_exec(sql, err, "DELETE FROM networks_load_balancers WHERE id = ?1", "i", listener->balancer);
    }
    char *text = json_dumps(content, JSON_COMPACT);
    if (text == NULL) {
        core_oom();
    }
    const char *update = listener->forward != 0 ? "UPDATE networks_forwards SET content = ?2 WHERE id = ?1"
                                                : "UPDATE networks_load_balancers SET content = ?2 WHERE id = ?1";
    done->has_changed = !str_eq(text, listener->stored_content);
    const int status =
        done->has_changed ? sql_exec(sql, err, update, "is", listener->forward + listener->balancer, text) : STATUS_OK;
    free(text);
    return status;
}

static int refresh(struct sql *sql, const struct listener *listener, json_t *content, struct refresh *done,
                   struct error *err)
{
    json_auto_t *targets = load_targets(sql, listener, err);
    if (targets == NULL) {
        return (int)err->code;
    }
    done->has_withdrawn = derive_content(content, targets);
    if (!done->has_withdrawn && json_object_size(targets) == 0) {
        return STATUS_OK;
    }
    if (store_labels(sql, targets, err) != STATUS_OK) {
        return (int)err->code;
    }
    return store_content(sql, listener, content, done, err);
}

/* ---- a change of a forward or load balancer ---- */

/* The error does not tell whether the instance exists, which a restricted client may not know. */
static int bind_name(struct sql *sql, const struct listener *listener, const char *label, struct arena *arena,
                     struct error *err)
{
    const char *slash = strchr(label, '/');
    const char *project = slash != NULL ? arena_strndup(arena, label, (size_t)(slash - label)) : listener->project;
    if (sql_exec(sql, err,
                 "INSERT INTO networks_targets (forward_id, balancer_id, label, instance_id)"
                 " SELECT nullif(?3, 0), nullif(?4, 0), ?5, i.id FROM projects AS p"
                 " JOIN instances AS i ON i.project_id = p.id WHERE p.name = ?6 AND i.name = ?7"
                 " AND " INSTANCE_ADDRESS " IS NOT NULL",
                 "ioiisss", listener->network, is_ipv6(listener), listener->forward, listener->balancer, label, project,
                 slash != NULL ? slash + 1 : label) != STATUS_OK) {
        return (int)err->code;
    }
    if (sql_changes(sql) > 0) {
        return STATUS_OK;
    }
    error_set(err, STATUS_INVALID_ARGUMENT,
              "Invalid target address \"%.130s\": no instance of that name has an %s address in network \"%s\"", label,
              is_ipv6(listener) ? "IPv6" : "IPv4", listener->network_name);
    return error_hint(err, "write PROJECT/NAME for an instance outside the project \"%s\"", listener->project);
}

static int bind_new_names(struct sql *sql, const struct listener *listener, const json_t *named, struct arena *arena,
                          struct error *err)
{
    json_auto_t *known = load_targets(sql, listener, err);
    if (known == NULL) {
        return (int)err->code;
    }
    for (size_t i = 0; i < json_array_size(named); i++) {
        const char *label = json_text(json_array_get(named, i), "target_address");
        if (json_object_get(known, label) == NULL && bind_name(sql, listener, label, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        json_object_set_new(known, label, json_true());
    }
    return STATUS_OK;
}

#define AT_ADDRESS "l.network_id = ?1 AND l.listen_address = ?2"

int targets_bind(struct sql *sql, const struct stored_network *network, const char *listen, struct error *err)
{
    struct listeners found = {0};
    struct refresh done = {0};
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    struct sql_stmt *rows = sql_query(sql, SELECT_LISTENERS(AT_ADDRESS, AT_ADDRESS), "is", network->row.id, listen);
    if (read_listeners(rows, &found, &arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    covey_assert(found.count > 0);
    json_auto_t *content = json_loads(found.items[0].stored_content, 0, NULL);
    json_auto_t *named = targets_find_named(content);
    const char *assignee = NULL;
    if (find_assignee(sql, &found.items[0], &assignee, &arena, err) != STATUS_OK ||
        (assignee != NULL && assigned_addresses_check_targets(assignee, listen, content, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (json_array_size(named) > 0 && !network->driver->spans_cluster) {
        error_set(err, STATUS_INVALID_ARGUMENT,
                  "Invalid target address \"%.130s\": only an overlay or an OVN network can name an instance",
                  json_text(json_array_get(named, 0), "target_address"));
        return error_hint_shell(err, "use its address[, which \"covey list\" shows]");
    }
    if (bind_new_names(sql, &found.items[0], named, &arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return refresh(sql, &found.items[0], content, &done, err);
}

/* ---- a change of an instance, a network or a project ---- */

static void emit_withdrawal(const struct listener *listener, bool is_deleted, struct arena *arena)
{
    const bool is_forward = listener->forward != 0;
    const char *path = url_format(arena, "/1.0/networks/%s/%s/%s", listener->network_name,
                                  is_forward ? "forwards" : "load-balancers", listener->address);
    const char *action = is_deleted ? "network-load-balancer-deleted" : "network-load-balancer-updated";
    events_lifecycle(is_forward ? "network-forward-updated" : action, project_url(arena, path, listener->project),
                     listener->project, NULL, NULL, NULL);
}

static int follow_listener(struct sql *sql, const struct listener *listener, struct arena *arena, struct error *err)
{
    struct refresh done = {0};
    json_auto_t *content = json_loads(listener->stored_content, 0, NULL);
    if (content == NULL) {
        return STATUS_OK; /* Whoever reads the listener reports that; it must not block the instance. */
    }
    const int status = refresh(sql, listener, content, &done, err);
    if (status != STATUS_OK || !done.has_changed) {
        return status;
    }
    if (listener->is_ovn) {
        ovn_network_changed(listener->network);
    } else {
        rules_forward_changed(listener->network_name, listener->address);
    }
    if (done.has_withdrawn) {
        emit_withdrawal(listener, done.is_deleted, arena);
    }
    return STATUS_OK;
}

static int follow_listeners(struct sql *sql, struct sql_stmt *rows, struct error *err)
{
    struct listeners affected = {0};
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    int status = read_listeners(rows, &affected, &arena, err);
    for (size_t i = 0; i < affected.count && status == STATUS_OK; i++) {
        status = follow_listener(sql, &affected.items[i], &arena, err);
    }
    return status;
}

int targets_follow_instance(struct sql *sql, int64_t instance, struct error *err)
{
    if (sql_exec(sql, err,
                 "UPDATE networks_targets SET instance_id = iif(passes_on, ?1, NULL), kept_project_id = iif(passes_on"
                 " AND (SELECT phase FROM instances WHERE id = ?1) = " SQL_PHASE_CREATING ", kept_project_id, NULL)"
                 " WHERE instance_id IS NULL"
                 " AND (kept_project_id, kept_name) = (SELECT project_id, name FROM instances WHERE id = ?1)",
                 "i", instance) != STATUS_OK) {
        return (int)err->code;
    }
    return follow_listeners(sql, sql_query(sql, SELECT_BY_TARGET("instance_id = ?1 OR " HAS_ENDED), "i", instance),
                            err);
}

#define NAMES_IN_NETWORK "l.network_id = ?1 AND instr(l.content, '\"targets\":{')"

int targets_follow_network(struct sql *sql, int64_t network, struct error *err)
{
    return follow_listeners(sql, sql_query(sql, SELECT_LISTENERS(NAMES_IN_NETWORK, NAMES_IN_NETWORK), "i", network),
                            err);
}

int targets_follow_project(struct sql *sql, int64_t project, struct error *err)
{
    return follow_listeners(sql, sql_query(sql, SELECT_BY_TARGET("kept_project_id = ?1"), "i", project), err);
}

int targets_keep(struct sql *sql, int64_t instance, struct error *err)
{
    return sql_exec(sql, err,
                    "UPDATE networks_targets SET (kept_project_id, kept_name) ="
                    " (SELECT project_id, name FROM instances WHERE id = ?1) WHERE instance_id = ?1",
                    "i", instance);
}

int targets_withdraw_ended(struct sql *sql, struct error *err)
{
    return follow_listeners(sql, sql_query(sql, SELECT_BY_TARGET(HAS_ENDED), ""), err);
}
