/* Checks the addresses that an administrator assigns to a project or takes from it. See assigned_addresses.h. */
#include "assigned_addresses.h"

#include "failover_addresses.h"
#include "proto/core/hint.h"
#include "proto/rpc/refusal.h"
#include "server/core/base/keys.h"
#include "server/core/base/project.h"
#include "server/core/base/rehearsal.h"
#include "server/core/base/restrictions.h"
#include "server/model/networks/ovn_rules.h"
#include "server/model/sql_values.h"
#include "server/model/syntax.h"

#include <string.h>
#include <sys/socket.h>

/* An address, with the listener that a network of the hosts has on it. */
struct candidate {
    const char *text;
    struct subnet address;
    const struct family_keys *keys;
    const char *network, *content; /* NULL without a listener */
};

static int load_candidate(struct sql *sql, const char *text, struct candidate *out, struct arena *arena,
                          struct error *err)
{
    *out = (struct candidate){.text = text};
    address_parse(text, &out->address); /* the key's validator has accepted it */
    out->keys = &family_keys[out->address.family == AF_INET ? FAMILY_IPV4 : FAMILY_IPV6];
    struct sql_stmt *row = sql_query(sql,
                                     "SELECT name, content FROM (SELECT network_id, content FROM networks_forwards"
                                     " WHERE listen_address = ?1 UNION ALL SELECT network_id, content"
                                     " FROM networks_load_balancers WHERE listen_address = ?1)"
                                     " JOIN networks ON networks.id = network_id WHERE type <> ?2",
                                     "si", text, (int64_t)NETWORK_OVN);
    if (sql_next(row)) {
        out->network = arena_strdup(arena, sql_text(row, 0));
        out->content = arena_strdup(arena, sql_text(row, 1));
    }
    return sql_done(row, err);
}

static int refuse(const char *address, const char *reason, struct error *err)
{
    return error_invalid(err, "config." ASSIGNED_ADDRESSES_KEY, "The address %s cannot be assigned, because it %s",
                         address, reason);
}

/* ---- other users of the address ---- */

/* The list has addresses, subnets or ranges. */
static bool list_covers(const char *list, const struct subnet *address)
{
    char item[2 * SUBNET_TEXT_MAX];
    while (config__next_item(&list, item, sizeof item)) {
        struct subnet first, last;
        if ((subnet_parse(item, &first) == 0 || address_parse(item, &first) == 0) && subnet_contains(&first, address)) {
            return true;
        }
        if (range_parse(item, &first, &last) == 0 && first.family == address->family &&
            memcmp(first.address, address->address, sizeof first.address) <= 0 &&
            memcmp(address->address, last.address, sizeof last.address) <= 0) {
            return true;
        }
    }
    return false;
}

/* The subnets of a project's own OVN networks are invisible on the hosts. A gateway's prefix is that of the LAN. */
static int check_networks(struct sql *sql, const struct candidate *one, struct arena *arena, struct error *err)
{
    const struct family_keys *keys = one->keys;
    const char *reason = NULL;
    struct sql_stmt *rows =
        sql_query(sql,
                  "SELECT iif(key = ?1, substr(value, 1, instr(value, '/') - 1), value), key, name FROM networks_config"
                  " JOIN networks ON networks.id = network_id WHERE key IN (?1, ?2, ?3, ?4, ?5)"
                  " OR (key = ?6 AND project_id = ?7)",
                  "ssssssi", keys->gateway, keys->router_address, keys->nat_address, keys->ovn_ranges, keys->routes,
                  keys->address, (int64_t)HOST_NETWORKS_PROJECT_ID);
    while (reason == NULL && sql_next(rows)) {
        if (list_covers(sql_text(rows, 0), &one->address)) {
            reason = arena_printf(arena, "is in %s of the network \"%s\"", sql_text(rows, 1), sql_text(rows, 2));
        }
    }
    if (sql_done(rows, err) != STATUS_OK) {
        return (int)err->code;
    }
    return reason != NULL ? refuse(one->text, reason, err) : STATUS_OK;
}

static int check_unused(struct sql *sql, const char *project, const struct candidate *one, struct arena *arena,
                        struct error *err)
{
    bool is_member = false;
    struct sql_stmt *rows = sql_query(sql,
                                      "SELECT name, value FROM projects CROSS JOIN projects_config"
                                      " ON project_id = projects.id AND key = ?1 WHERE name <> ?2",
                                      "ss", ASSIGNED_ADDRESSES_KEY, project);
    const char *other = NULL;
    while (other == NULL && sql_next(rows)) {
        other = list_names(sql_text(rows, 1), one->text) ? arena_strdup(arena, sql_text(rows, 0)) : NULL;
    }
    if (sql_done(rows, err) != STATUS_OK || failover_address_is_member(sql, one->text, &is_member, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (other != NULL) {
        return refuse(one->text, arena_printf(arena, "belongs to the project \"%s\"", other), err);
    }
    if (is_member) {
        return refuse(one->text, "is the address of a cluster member", err);
    }
    json_auto_t *content = one->content != NULL ? json_loads(one->content, 0, NULL) : NULL;
    if (assigned_addresses_check_targets(project, one->text, content, ERROR_IGNORED) != STATUS_OK) {
        return refuse(one->text, "already leads to other targets than this project's named instances", err);
    }
    return check_networks(sql, one, arena, err);
}

/* ---- before the transaction ---- */

struct probe {
    const char *project, *list;
    struct arena *arena;
    const char *addresses[NETWORK_LIST_MAX]; /* those to probe */
    size_t count;
};

/* A member holds the failover address of a listener, which was probed when the listener got it. */
static int read_probe(struct sql *sql, void *ud, struct error *err)
{
    struct probe *probe = ud;
    struct stored_failover_address *held = NULL;
    size_t held_count = 0;
    const char *stored = "";
    char text[SUBNET_TEXT_MAX];
    probe->count = 0;
    if (assigned_addresses_read(sql, probe->project, &stored, probe->arena, err) != STATUS_OK ||
        failover_addresses_load(sql, probe->arena, &held, &held_count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (const char *at = probe->list; config__next_item(&at, text, sizeof text);) {
        struct candidate one;
        bool is_known = list_names(stored, text);
        if (!is_known && (load_candidate(sql, text, &one, probe->arena, err) != STATUS_OK ||
                          check_unused(sql, probe->project, &one, probe->arena, err) != STATUS_OK)) {
            return (int)err->code;
        }
        for (size_t i = 0; i < held_count && !is_known; i++) {
            is_known = str_eq(held[i].address, text);
        }
        if (!is_known) {
            covey_assert(probe->count < NETWORK_LIST_MAX);
            probe->addresses[probe->count++] = arena_strdup(probe->arena, text);
        }
    }
    return STATUS_OK;
}

int assignment_probe(const char *project, const char *list, struct arena *arena, struct error *err)
{
    struct probe probe = {.project = project, .list = list, .arena = arena};
    size_t refused = 0;
    if (str_empty(list) || rehearsal_active() || config_restore_unconfirmed()) {
        return STATUS_OK;
    }
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_probe, &probe, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *reason = failover_addresses_find_obstacle(probe.addresses, probe.count, &refused, arena);
    if (reason == NULL) {
        return STATUS_OK;
    }
    refuse(probe.addresses[refused], reason, err);
    return error_hint(err, "choose a free address of the hosts' LAN");
}

/* ---- in the transaction ---- */

static int check_overlay(struct sql *sql, int64_t project, const struct candidate *one, struct arena *arena,
                         struct error *err)
{
    struct restrictions rules;
    bool has_overlay = false;
    if (restrictions_load_for(sql, project, true, &rules, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *rows = sql_query(
        sql,
        "SELECT name FROM networks AS n JOIN networks_config AS m ON m.network_id = n.id"
        " AND m.key = 'bridge.mode' AND m.value = 'overlay' JOIN networks_config AS a ON a.network_id = n.id"
        " AND a.key = ?1 AND instr(a.value, '/') WHERE state = " SQL_PHASED_CREATED " AND name = coalesce(?2, name)",
        "ss", one->keys->address, one->network);
    while (!has_overlay && sql_next(rows)) {
        has_overlay = restriction_network(&rules, sql_text(rows, 0), true);
    }
    if (sql_done(rows, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (has_overlay) {
        return STATUS_OK;
    }
    if (one->network != NULL) {
        return refuse(one->text,
                      arena_printf(arena, "is in use on \"%s\", which is no overlay of the project", one->network),
                      err);
    }
    refuse(one->text, arena_printf(arena, "needs an overlay with %s that the project may use", one->keys->address),
           err);
    error_hint_shell(err,
                     "create one[ with \"covey network create NAME bridge.mode=overlay\"] and give it to the project");
    return error_hint_shell(err, ", or open the ports of a bridge[ with \"covey network forward\"]");
}

static int check_removed(struct sql *sql, const char *before, const char *after, struct arena *arena, struct error *err)
{
    char text[SUBNET_TEXT_MAX];
    while (config__next_item(&before, text, sizeof text)) {
        struct candidate one = {0};
        if (!list_names(after, text) && load_candidate(sql, text, &one, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (one.network != NULL) {
            error_because(err, CAUSE_IN_USE, STATUS_FAILED_PRECONDITION, "The project still uses the address %s", text);
            return error_hint(err, "first delete its forward or load balancer in the network \"%s\"", one.network);
        }
    }
    return STATUS_OK;
}

int assignment_check(struct sql *sql, const char *project, const char *before, struct arena *arena, struct error *err)
{
    const char *after = "";
    char text[SUBNET_TEXT_MAX];
    int64_t id = 0;
    bool has_own = false;
    if (project_id(sql, project, &id, err) != STATUS_OK || network_project_by_id(sql, id, &has_own, err) != STATUS_OK ||
        assigned_addresses_read(sql, project, &after, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (const char *at = after; config__next_item(&at, text, sizeof text);) {
        struct candidate one;
        if (has_own) {
            refuse(text, "needs an overlay, but the project has features.networks", err);
            return error_hint(err, "restricted.networks.subnets has the addresses of its OVN networks");
        }
        /* A restored configuration gets its projects before its networks. */
        if (!list_names(before, text) &&
            (load_candidate(sql, text, &one, arena, err) != STATUS_OK ||
             check_unused(sql, project, &one, arena, err) != STATUS_OK ||
             (!config_restore_unconfirmed() && check_overlay(sql, id, &one, arena, err) != STATUS_OK))) {
            return (int)err->code;
        }
    }
    return check_removed(sql, before, after, arena, err);
}

#define AT_CANDIDATE                                                                                                   \
    " WHERE listen_address = ?1 AND network_id = (SELECT id FROM networks WHERE name = ?2 AND project_id = ?3)"

int assignment_release(struct sql *sql, const char *project, struct arena *arena, struct error *err)
{
    const int64_t hosts = HOST_NETWORKS_PROJECT_ID;
    const char *list = "";
    char text[SUBNET_TEXT_MAX];
    if (assigned_addresses_read(sql, project, &list, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    while (config__next_item(&list, text, sizeof text)) {
        struct candidate one;
        if (load_candidate(sql, text, &one, arena, err) != STATUS_OK ||
            sql_exec(sql, err, "DELETE FROM networks_forwards" AT_CANDIDATE, "ssi", text, one.network, hosts) !=
                STATUS_OK ||
            sql_exec(sql, err, "DELETE FROM networks_load_balancers" AT_CANDIDATE, "ssi", text, one.network, hosts) !=
                STATUS_OK) {
            return (int)err->code;
        }
        if (one.network != NULL) {
            rules_forward_changed(one.network, text);
        }
    }
    return STATUS_OK;
}
