/* Checks the dns.zone.* keys of a network against the zones. Runs inside the transaction that stores the keys. */
#include "server/core/base/project.h"
#include "server/model/networks/zone_keys.h"
#include "server/model/syntax.h"
#include "server/services/networks/networks.h"
#include "zones.h"

#include <stdcountof.h>
#include <sys/socket.h>

static const struct zone_key {
    const char *name;
    int family;
    const char *rule;
} keys[] = {
    {"dns.zone.forward", 0, "is a reverse zone"},
    {"dns.zone.reverse.ipv4", AF_INET, "does not end in in-addr.arpa"},
    {"dns.zone.reverse.ipv6", AF_INET6, "does not end in ip6.arpa"},
};

/* Other projects share the networks of `default`, so such a network may have a forward zone of each project. */
static int load_usable(struct sql *sql, const struct network_change *network, const struct zone_key *key,
                       const char *name, struct arena *arena, struct zone_row *zone, struct error *err)
{
    int64_t shared = 0;
    if (project_id(sql, default_project, &shared, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = zone_load(sql, name, arena, zone, err);
    if (status != STATUS_OK && status != STATUS_NOT_FOUND) {
        return status;
    }
    const bool any_project = key->family == 0 && network->project_id == shared;
    if (status == STATUS_NOT_FOUND || (zone->project_id != network->project_id && !any_project)) {
        error_because(err, CAUSE_NO_ZONE, STATUS_INVALID_ARGUMENT, "Network zone \"%s\" doesn't exist", name);
        return error_field(err, "config");
    }
    if (zone_reverse_family(name) != key->family) {
        return error_invalid(err, "config", "Network zone \"%s\" %s", name, key->rule);
    }
    return STATUS_OK;
}

static int check_key(struct sql *sql, const struct network_change *network, const struct zone_key *key,
                     struct arena *arena, struct error *err)
{
    struct zone_row *zones = NULL;
    char name[DOMAIN_NAME_MAX + 2];
    const char *list = settings_get(network->after, key->name);
    for (size_t count = 0; config__next_item(&list, name, sizeof name); count++) {
        zones = arena_grow(arena, zones, count, sizeof *zones);
        if (load_usable(sql, network, key, name, arena, &zones[count], err) != STATUS_OK) {
            return (int)err->code;
        }
        for (size_t i = 0; i < count; i++) {
            if (zones[i].project_id == zones[count].project_id) {
                return error_invalid(err, "config",
                                     "Only one zone of each project may be named, but \"%s\" and \"%s\" share one",
                                     zones[i].name, name);
            }
        }
    }
    return STATUS_OK;
}

static int check_network(struct sql *sql, const struct network_change *network, struct arena *arena, struct error *err)
{
    for (size_t i = 0; i < countof(keys); i++) {
        if (check_key(sql, network, &keys[i], arena, err) != STATUS_OK) {
            return error_prefix(err, "Invalid value for network \"%s\" option \"%s\"", network->name, keys[i].name);
        }
    }
    return STATUS_OK;
}

void zone_users_bind(void)
{
    network_check_register(check_network);
}
