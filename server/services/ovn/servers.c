/* See servers.h. */
#include "servers.h"
#include "server/model/advice.h"

#include <stdio.h>

static bool is_split(const struct ovsdb_server *list, size_t count)
{
    const char *cluster = NULL;
    for (size_t i = 0; i < count; i++) {
        if (cluster != NULL && list[i].cluster != NULL && !str_eq(cluster, list[i].cluster)) {
            return true;
        }
        cluster = list[i].cluster != NULL ? list[i].cluster : cluster;
    }
    return false;
}

static const char *describe_split(const struct ovsdb_server *list, size_t count, const char *name, struct arena *arena)
{
    const char *servers = "";
    for (size_t i = 0; i < count; i++) {
        if (list[i].cluster != NULL) { /* OVN's tools abbreviate an ID to four digits. */
            servers = arena_printf(arena, "%s%s%s (%.4s)", servers, *servers != '\0' ? ", " : "", list[i].address,
                                   *list[i].cluster != '\0' ? list[i].cluster : "none");
        }
    }
    return arena_printf(arena,
                        "The servers of OVN's %s database belong to different clusters, so changes may not reach the "
                        "members. Their cluster IDs are: %s.",
                        name, servers);
}

/* If no server answers, either the database is down, which other conditions report, or this member has no access. */
static const char *describe_loss(const struct ovsdb_server *list, size_t count, const char *name, struct arena *arena)
{
    const char *addresses = "";
    size_t lost = 0;
    for (size_t i = 0; i < count; i++) {
        if (!list[i].serves) {
            addresses = arena_printf(arena, "%s%s%s", addresses, lost > 0 ? ", " : "", list[i].address);
            lost++;
        }
    }
    return lost == 0 || lost == count
               ? ""
               : arena_printf(arena, "OVN's %s database lacks %zu of %zu servers, and needs a majority of them: %s.",
                              name, lost, count, addresses);
}

/* A relay has no cluster, and a standalone database an empty one. */
static bool is_pair(const struct ovsdb_server *list, size_t count)
{
    return count == 2 && !str_empty(list[0].cluster) && str_eq(list[0].cluster, list[1].cluster);
}

void ovn_servers_check(struct ovn_servers *servers, const struct ovsdb_target *target, const char *name,
                       struct arena *arena)
{
    struct ovsdb_server *list = NULL;
    const size_t count = ovsdb_survey(target, arena, &list);
    servers->is_split = is_split(list, count);
    const char *cause = (servers->is_split ? describe_split : describe_loss)(list, count, name, arena);
    servers->is_pair = is_pair(list, count);
    if (servers->is_pair) {
        cause = arena_printf(arena,
                             "Only two servers of OVN's %s database are listed. With only two, the loss of "
                             "either one stops it.",
                             name);
    }
    snprintf(servers->cause, sizeof servers->cause, "%s", cause);
    ovn_stall_observe(&servers->loss, 0, *cause != '\0', time_mono_ms());
}

bool ovn_servers_describe(const struct ovn_servers *servers, const char *name, struct arena *arena,
                          struct condition *out)
{
    if (!servers->is_split && !servers->loss.stalled) {
        return false;
    }
    *out = (struct condition){.kind = WARNING_OVN_SERVERS, .part = name, .cause = arena_strdup(arena, servers->cause)};
    if (servers->is_split) {
        out->escalation = 1;
        out->advice = PLAIN_ADVICE(
            "Run \"systemctl stop ovn-central\" on the host that has founded a new cluster, such as one that "
            "was reinstalled. Then replace it like a dead host, as the manual describes.");
    } else if (servers->is_pair) {
        out->advice = PLAIN_ADVICE("Run the databases on three hosts, and list all three in "
                                   "network.ovn.northbound_connection and in each member's external_ids:ovn-remote.");
    }
    return true;
}
