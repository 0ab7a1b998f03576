/* See targets.h. */
#include "targets.h"

#include "proto/core/hint.h"
#include "server/model/networks/named_targets.h"
#include "server/services/networks/delivery/rules.h"
#include "server/services/ovn/ovn.h"

#include <stdlib.h>
#include <string.h>

/* A forward or a load balancer. */
struct listener {
    int64_t network;
    const char *address;
    json_t *content;
};

struct target {
    int64_t id;
    const char *name, *address;
};

/* ?1 is the network, and ?2 whether the address is for IPv6. The project is left out if it is the network's. */
#define SELECT_TARGET                                                                                                  \
    "SELECT i.id, iif(p.id = (SELECT project_id FROM networks WHERE id = ?1), '', p.name || '/') || i.name,"           \
    " (SELECT iif(?2, a.ipv6, " SQL_NIC_IPV4 ") FROM networks_addresses AS a WHERE a.instance_id = i.id"               \
    " AND +a.network_id = ?1 AND iif(?2, a.ipv6, a.ipv4) IS NOT NULL ORDER BY a.device LIMIT 1)"                       \
    " FROM projects AS p JOIN instances AS i ON i.project_id = p.id WHERE "

static int read_target(struct sql_stmt *row, struct target *out, struct arena *arena, struct error *err)
{
    if (sql_next(row)) {
        *out = (struct target){.id = sql_int(row, 0),
                               .name = arena_strdup(arena, sql_text(row, 1)),
                               .address = arena_strdup(arena, sql_text(row, 2))};
    }
    return sql_done(row, err);
}

/* Finds the instance `id`, or else the one that has the name now. */
static int find_target(struct sql *sql, const struct listener *listener, const char *name, int64_t id,
                       struct target *out, struct arena *arena, struct error *err)
{
    const int64_t ipv6 = strchr(listener->address, ':') != NULL;
    const char *slash = strchr(name, '/');
    *out = (struct target){.name = arena_strdup(arena, name), .address = ""};
    const int status =
        read_target(sql_query(sql, SELECT_TARGET "i.id = ?3", "iii", listener->network, ipv6, id), out, arena, err);
    if (status != STATUS_OK || out->id != 0) {
        return status;
    }
    return read_target(sql_query(sql,
                                 SELECT_TARGET "i.name = ?4 AND p.name = coalesce(?3, (SELECT o.name FROM networks AS n"
                                               " JOIN projects AS o ON o.id = n.project_id WHERE n.id = ?1))",
                                 "iiss", listener->network, ipv6,
                                 slash != NULL ? arena_strndup(arena, name, (size_t)(slash - name)) : NULL,
                                 slash != NULL ? slash + 1 : name),
                       out, arena, err);
}

/* Brings the names in the content, and its "targets", up to date. */
static int refresh(struct sql *sql, const struct listener *listener, struct arena *arena, struct error *err)
{
    const json_t *before = json_object_get(listener->content, "targets");
    json_t *named = targets_find_named(listener->content);
    json_t *targets = json_object();
    int status = STATUS_OK;
    for (size_t i = 0; i < json_array_size(named) && status == STATUS_OK; i++) {
        json_t *object = json_array_get(named, i);
        const char *name = json_string_value(json_object_get(object, "target_address"));
        const int64_t id = json_integer_value(json_object_get(json_object_get(before, name), "id"));
        struct target target;
        status = find_target(sql, listener, name, id, &target, arena, err);
        json_object_set_new(object, "target_address", json_string(target.name));
        json_object_set_new(targets, target.name,
                            json_pack("{s:I,s:s}", "id", (json_int_t)target.id, "address", target.address));
    }
    json_object_set_new(listener->content, "targets", targets);
    json_decref(named);
    return status;
}

static char *dump_content(const json_t *content, struct arena *arena)
{
    char *text = json_dumps(content, JSON_COMPACT);
    if (text == NULL) {
        core_oom();
    }
    char *copy = arena_strdup(arena, text);
    free(text);
    return copy;
}

/* ---- a change of a forward or load balancer ---- */

/* Does not tell whether the instance exists, which a restricted client may not know. */
static int refuse_name(const struct stored_network *network, const struct listener *listener, const char *name,
                       struct error *err)
{
    const char *family = strchr(listener->address, ':') != NULL ? "IPv6" : "IPv4";
    error_set(err, STATUS_INVALID_ARGUMENT,
              "Invalid target address \"%.130s\": no instance of that name has an %s address in network \"%s\"", name,
              family, network->row.name);
    return error_hint(err, "write PROJECT/NAME for an instance outside the project \"%s\"", network->project);
}

static int check_new_names(struct sql *sql, const struct stored_network *network, const struct listener *listener,
                           struct error *err)
{
    const char *name = NULL;
    const json_t *target = NULL;
    struct sql_stmt *row =
        sql_query(sql,
                  "SELECT content FROM networks_forwards WHERE network_id = ?1 AND listen_address = ?2 UNION ALL"
                  " SELECT content FROM networks_load_balancers WHERE network_id = ?1 AND listen_address = ?2",
                  "is", listener->network, listener->address);
    json_t *stored = sql_next(row) ? json_loads(sql_text(row, 0), 0, NULL) : NULL;
    int status = sql_done(row, err);
    json_object_foreach(json_object_get(listener->content, "targets"), name, target)
    {
        if (status == STATUS_OK && str_empty(json_string_value(json_object_get(target, "address"))) &&
            json_object_get(json_object_get(stored, "targets"), name) == NULL) {
            status = refuse_name(network, listener, name, err);
        }
    }
    json_decref(stored);
    return status;
}

static int bind_names(struct sql *sql, const struct stored_network *network, const struct listener *listener,
                      const char *first_name, struct arena *arena, struct error *err)
{
    if (!network->driver->spans_cluster) {
        error_set(err, STATUS_INVALID_ARGUMENT,
                  "Invalid target address \"%.130s\": only an overlay or an OVN network can name an instance",
                  first_name);
        return error_hint(err, "use its address, which \"covey list\" shows");
    }
    if (refresh(sql, listener, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return check_new_names(sql, network, listener, err);
}

int targets_bind(struct sql *sql, const struct stored_network *network, const char *listen, char **content,
                 struct arena *arena, struct error *err)
{
    const struct listener listener = {network->row.id, listen, json_loads(*content, 0, NULL)};
    json_t *named = targets_find_named(listener.content);
    const char *first = json_string_value(json_object_get(json_array_get(named, 0), "target_address"));
    int status = STATUS_OK;
    if (first != NULL) {
        status = bind_names(sql, network, &listener, first, arena, err);
        *content = dump_content(listener.content, arena);
    }
    json_decref(named);
    json_decref(listener.content);
    return status;
}

/* ---- a change of an instance ---- */

struct stored_listener {
    const char *update; /* the statement for its table */
    const char *address, *content, *network_name;
    bool is_ovn;
};

/* The listeners of the network ?1 that may concern the instance ?2: by its ID, by its name, or by an address that it
 * has taken over from an instance which was removed with its member. */
#define SELECT_AFFECTED(table, number)                                                                                 \
    "SELECT " number ", listen_address, content, n.name, n.type FROM " table " JOIN networks AS n"                     \
    " ON n.id = network_id WHERE network_id = ?1 AND instr(content, '\"targets\":{') AND (?2 = 0"                      \
    " OR instr(content, '\"id\":' || ?2 || ',')"                                                                       \
    " OR instr(content, (SELECT name FROM instances WHERE id = ?2) || '\":{\"id\"')"                                   \
    " OR EXISTS (SELECT 1 FROM networks_addresses AS a WHERE instance_id = ?2"                                         \
    " AND (instr(content, " SQL_NIC_IPV4 " || '\"}') OR instr(content, a.ipv6 || '\"}'))))"

static int load_affected(struct sql *sql, int64_t network, int64_t instance, struct stored_listener **out,
                         size_t *count, struct arena *arena, struct error *err)
{
    static const char *const updates[] = {
        "UPDATE networks_forwards SET content = ?3 WHERE network_id = ?1 AND listen_address = ?2",
        "UPDATE networks_load_balancers SET content = ?3 WHERE network_id = ?1 AND listen_address = ?2"};
    struct sql_stmt *rows = sql_query(
        sql, SELECT_AFFECTED("networks_forwards", "0") " UNION ALL " SELECT_AFFECTED("networks_load_balancers", "1"),
        "ii", network, instance);
    while (sql_next(rows)) {
        *out = arena_grow(arena, *out, *count, sizeof **out);
        (*out)[(*count)++] = (struct stored_listener){.update = updates[sql_int(rows, 0) != 0],
                                                      .address = arena_strdup(arena, sql_text(rows, 1)),
                                                      .content = arena_strdup(arena, sql_text(rows, 2)),
                                                      .network_name = arena_strdup(arena, sql_text(rows, 3)),
                                                      .is_ovn = sql_int(rows, 4) == NETWORK_OVN};
    }
    return sql_done(rows, err);
}

static int follow_listener(struct sql *sql, int64_t network, const struct stored_listener *stored, struct arena *arena,
                           struct error *err)
{
    const struct listener listener = {network, stored->address, json_loads(stored->content, 0, NULL)};
    if (listener.content == NULL) {
        return STATUS_OK; /* Whoever reads the listener reports that; it must not block the instance. */
    }
    const int status = refresh(sql, &listener, arena, err);
    const char *content = dump_content(listener.content, arena);
    json_decref(listener.content);
    if (status != STATUS_OK || str_eq(content, stored->content)) {
        return status;
    }
    if (stored->is_ovn) {
        ovn_network_changed(network);
    } else {
        rules_forward_changed(stored->network_name, stored->address);
    }
    return sql_exec(sql, err, stored->update, "iss", network, stored->address, content);
}

int targets_follow(struct sql *sql, int64_t network, int64_t instance, struct error *err)
{
    struct stored_listener *affected = NULL;
    size_t count = 0;
    struct arena arena;
    arena_init(&arena);
    int status = load_affected(sql, network, instance, &affected, &count, &arena, err);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        status = follow_listener(sql, network, &affected[i], &arena, err);
    }
    arena_clear(&arena);
    return status;
}
