/* See overlaps.h. */
#include "overlaps.h"

#include "proto/core/hint.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include <stdcountof.h>

static const struct family {
    const char *address, *gateway;
} families[] = {{"ipv4.address", "ipv4.gateway"}, {"ipv6.address", "ipv6.gateway"}};
enum { FAMILY_COUNT = countof(families) };

static bool find_subnet(const struct settings *config, const char *key, struct subnet *out)
{
    const char *value = config != NULL ? settings_get(config, key) : NULL;
    return value != NULL && subnet_parse(value, out) == 0;
}

/* Whether the key gives the network addresses that it did not have. */
static bool find_new_subnet(const struct settings *before, const struct settings *after, const char *key,
                            struct subnet *out)
{
    struct subnet old;
    return find_subnet(after, key, out) && !subnet_is_link_local(out) &&
           !(find_subnet(before, key, &old) && subnet_contains(&old, out));
}

static int hint_free_subnet(const char *key, struct error *err)
{
    return error_hint(err, "choose another subnet, or set %s to \"auto\"", key);
}

/* The subnets of the other bridges, and for a bridge those of physical networks. A physical network has the subnet of
 * its parent, which may be a managed bridge. */
#define SELECT_OTHER_SUBNETS                                                                                           \
    "SELECT n.name, c.value FROM networks n JOIN networks_config c ON c.network_id = n.id WHERE n.id <> ?1"            \
    " AND ((n.type = ?3 AND c.key = ?4) OR (?7 AND n.type = ?5 AND c.key = ?6)) AND NOT EXISTS"                        \
    " (SELECT 1 FROM networks_config p WHERE p.key = 'parent'"                                                         \
    " AND ((p.network_id = n.id AND p.value = ?2) OR (p.network_id = ?1 AND p.value = n.name))) ORDER BY n.name"

static int check_family(struct sql *sql, const struct network_change *change, const struct family *family,
                        struct error *err)
{
    const bool is_bridge = change->type == NETWORK_BRIDGE;
    const char *key = is_bridge ? family->address : family->gateway;
    struct subnet own, other;
    if (!find_new_subnet(change->before, change->after, key, &own)) {
        return STATUS_OK;
    }
    struct sql_stmt *row =
        sql_query(sql, SELECT_OTHER_SUBNETS, "isisisi", change->id, change->name, (int64_t)NETWORK_BRIDGE,
                  family->address, (int64_t)NETWORK_PHYSICAL, family->gateway, (int64_t)is_bridge);
    while (sql_next(row)) {
        if (subnet_parse(sql_text(row, 1), &other) == 0 && subnet_overlaps(&own, &other)) {
            error_invalid(err, "config", "The subnet %s in \"%s\" overlaps with %s of network \"%s\"",
                          settings_get(change->after, key), key, sql_text(row, 1), sql_text(row, 0));
            sql_done(row, ERROR_IGNORED);
            return is_bridge ? hint_free_subnet(key, err) : error_hint(err, "change that network's subnet first");
        }
    }
    return sql_done(row, err);
}

int overlaps_check_networks(struct sql *sql, const struct network_change *change, struct error *err)
{
    if (change->type != NETWORK_BRIDGE && change->type != NETWORK_PHYSICAL) {
        return STATUS_OK;
    }
    for (size_t i = 0; i < FAMILY_COUNT; i++) {
        if (check_family(sql, change, &families[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

struct bridge_change {
    const char *network;
    const struct settings *before, *after;
};

static int check_interface(const struct bridge_change *change, const char *member,
                           const Covey__Internal__V1__InterfaceSubnet *found, struct error *err)
{
    struct subnet own, other;
    /* An interface with the network's own name has an error of its own. */
    if (str_eq(found->interface, change->network) || subnet_parse(found->subnet, &other) != 0) {
        return STATUS_OK;
    }
    for (size_t i = 0; i < FAMILY_COUNT; i++) {
        const char *key = families[i].address;
        if (find_new_subnet(change->before, change->after, key, &own) && subnet_overlaps(&own, &other)) {
            error_invalid(err, "config", "The subnet %s in \"%s\" overlaps with %s of the interface \"%s\" on %s",
                          settings_get(change->after, key), key, found->subnet, found->interface, member);
            return hint_free_subnet(key, err);
        }
    }
    return STATUS_OK;
}

static int check_members(const struct bridge_change *change, const struct view *view, struct arena *arena,
                         struct error *err)
{
    Covey__Internal__V1__ListHostNetworksRequest request = COVEY__INTERNAL__V1__LIST_HOST_NETWORKS_REQUEST__INIT;
    const size_t count = view->message->n_members;
    struct agent_list_host_networks_question *questions = arena_alloc(arena, (count + 1) * sizeof *questions);
    request.subnets = true;
    for (size_t i = 0; i < count; i++) {
        questions[i] =
            (struct agent_list_host_networks_question){.member = view->message->members[i]->id, .request = &request};
    }
    agent_list_host_networks_each(to_agents(arena, 0), questions, count);
    for (size_t i = 0; i < count; i++) {
        const Covey__Internal__V1__HostNetworks *host = questions[i].answer;
        const char *member = daemon_clustered(the_daemon) ? view->message->members[i]->name : "this host";
        for (size_t k = 0; host != NULL && k < host->n_unmanaged; k++) {
            if (check_interface(change, member, host->unmanaged[k], err) != STATUS_OK) {
                return (int)err->code;
            }
        }
    }
    return STATUS_OK;
}

int overlaps_check_hosts(const char *network, const struct settings *before, const struct settings *after,
                         struct arena *arena, struct error *err)
{
    struct subnet subnet;
    if (!find_new_subnet(before, after, families[0].address, &subnet) &&
        !find_new_subnet(before, after, families[1].address, &subnet)) {
        return STATUS_OK;
    }
    const struct view *view = view_get();
    const int status = check_members(&(struct bridge_change){network, before, after}, view, arena, err);
    view_unref(view);
    return status;
}
