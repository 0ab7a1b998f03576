/* The ACLs of a network. A packet between two NICs must pass the sender's egress and the receiver's ingress rules.
 *
 * All rules belong to port groups: one for each ACL, and one for each kind of default. A change of a NIC's ACLs is
 * therefore only a change of memberships. */
#include "match.h"

#include "server/lib/ovsdb/ovsdb_values.h"
#include "server/model/networks/acl_rules.h"
#include "server/model/syntax.h"
#include <stdcountof.h>

enum priority {
    PRIORITY_DEFAULT = 100,
    PRIORITY_SERVICES = 200, /* a rule can override these */
    PRIORITY_ALLOW = 300,
    PRIORITY_REJECT = 400,
    PRIORITY_DROP = 500,
    PRIORITY_LINK = 600, /* what a NIC needs to have an address at all */
};

enum direction { INGRESS, EGRESS, DIRECTION_COUNT };

static const struct {
    const char *name, *pipeline, *port;
} directions[] = {{"ingress", "to-lport", "outport"}, {"egress", "from-lport", "inport"}};

static const struct action {
    const char *name, *verdict;
    enum priority priority;
} actions[] = {
    {"reject", "reject", PRIORITY_REJECT}, {"drop", "drop", PRIORITY_DROP}, {"allow", "allow-related", PRIORITY_ALLOW}};

static const struct action *find_action(const char *name)
{
    for (size_t i = 0; i < countof(actions); i++) {
        if (str_eq(actions[i].name, name)) {
            return &actions[i];
        }
    }
    return NULL;
}

struct entry {
    const char *key, *match, *verdict;
    const char *log_name; /* NULL if it is not logged */
    enum direction direction;
    enum priority priority;
};

static void want_entry(struct ovn_rows *rows, enum ovn_table table, const char *owner, const struct entry *entry)
{
    json_t *options = ovsdb_map();
    if (entry->direction == EGRESS) {
        ovsdb_map_add(options, "apply-after-lb", "true"); /* Rules see the target of a forward, not its address. */
    }
    json_t *name = entry->log_name != NULL ? json_string(entry->log_name) : ovsdb_set();
    ovn_rows_add(rows, OVN_ACL, entry->key,
                 json_pack("{s:o,s:i,s:s,s:s,s:s,s:b,s:o}", "name", name, "priority", (int)entry->priority, "direction",
                           directions[entry->direction].pipeline, "match", entry->match, "action", entry->verdict,
                           "log", entry->log_name != NULL, "options", options));
    ovn_rows_link(rows, table, owner, "acls", entry->key);
}

/* ---- standing ACLs ---- */

static void want_standing(const struct logical_network *network, struct ovn_rows *rows, enum direction direction,
                          enum priority priority, const char *name, const char *match)
{
    const char *key = arena_printf(network->arena, "%s-%s", name, directions[direction].name);
    want_entry(
        rows, OVN_SWITCH, OVN_KEY_INNER,
        &(struct entry){.key = key, .match = match, .verdict = "allow", .direction = direction, .priority = priority});
}

static void want_standing_for_family(const struct logical_network *network, struct ovn_rows *rows, size_t family)
{
    struct arena *arena = network->arena;
    const int version = family == FAMILY_IPV4 ? 4 : 6;
    const char *router = ovn_address_text(network, &network->inner[family]);
    want_standing(
        network, rows, EGRESS, PRIORITY_LINK, arena_printf(arena, "dhcp%d", version),
        family == FAMILY_IPV4
            ? arena_printf(arena, "ip4.dst == {255.255.255.255, %s} && udp.src == 68 && udp.dst == 67", router)
            : "ip6.dst == ff02::1:2 && udp.src == 546 && udp.dst == 547");
    const char *ping = arena_printf(arena, "ping%d", version);
    want_standing(network, rows, EGRESS, PRIORITY_SERVICES, ping,
                  arena_printf(arena, "ip%d.dst == %s && icmp%d.type == %d", version, router, version,
                               family == FAMILY_IPV4 ? 8 : 128));
    want_standing(network, rows, INGRESS, PRIORITY_SERVICES, ping,
                  arena_printf(arena, "ip%d.src == %s && icmp%d.type == %d", version, router, version,
                               family == FAMILY_IPV4 ? 0 : 129));
    const char *servers = ovn_dns_servers(network, family);
    if (*servers != '\0') {
        want_standing(network, rows, EGRESS, PRIORITY_SERVICES, arena_printf(arena, "dns%d", version),
                      arena_printf(arena, "ip%d.dst == {%s} && (udp.dst == 53 || tcp.dst == 53)", version, servers));
    }
}

static void want_standing_acls(const struct logical_network *network, struct ovn_rows *rows)
{
    want_standing(network, rows, EGRESS, PRIORITY_LINK, "link", "arp || nd || nd_rs || mldv1 || mldv2 || igmp");
    want_standing(network, rows, INGRESS, PRIORITY_LINK, "link",
                  arena_printf(network->arena, "arp || nd || (nd_ra && eth.src == %s)", network->hwaddr));
    /* The answers of `reject` must pass even a rule that rejects everything, or they would be rejected in turn. */
    want_standing(network, rows, INGRESS, PRIORITY_LINK, "rejections",
                  "tcp.flags == 0x014 || (ip.ttl == 255 && (icmp4.type == 3 || icmp6.type == 1))");
    for (size_t family = 0; family < FAMILY_COUNT; family++) {
        if (network->inner[family].family != 0) {
            want_standing_for_family(network, rows, family);
        }
    }
}

/* OVN exempts these answers itself, but not in the stage after load balancing, where the egress rules are. */
void ovn_want_probe_acl(const struct logical_network *network, struct ovn_rows *rows, size_t family)
{
    const int version = family == FAMILY_IPV4 ? 4 : 6;
    const struct subnet source = ovn_probe_source(&network->inner[family]);
    want_standing(network, rows, EGRESS, PRIORITY_LINK, arena_printf(network->arena, "probes%d", version),
                  arena_printf(network->arena, "eth.dst == $svc_monitor_mac && ip%d.dst == %s", version,
                               ovn_address_text(network, &source)));
}

/* ---- defaults ---- */

struct fallback {
    const struct action *action;
    bool logged;
    const char *key; /* of its port group */
};

static const char *default_option(const struct logical_network *network, const struct logical_port *port,
                                  enum direction direction, const char *suffix)
{
    char key[SETTING_KEY_MAX];
    snprintf(key, sizeof key, "security.acls.default.%s.%s", directions[direction].name, suffix);
    const char *value = settings_get(&port->options, key);
    return value != NULL ? value : settings_get(&network->config, key);
}

static struct fallback find_fallback(const struct logical_network *network, const struct logical_port *port,
                                     enum direction direction)
{
    const struct action *action = find_action(default_option(network, port, direction, "action"));
    struct fallback fallback = {.action = action != NULL ? action : &actions[0], /* reject */
                                .logged = ovn_is_true(default_option(network, port, direction, "logged"))};
    fallback.key = arena_printf(network->arena, "%s_%s%s", directions[direction].name, fallback.action->name,
                                fallback.logged ? "_logged" : "");
    return fallback;
}

static bool has_acls(const struct logical_network *network, const struct logical_port *port)
{
    return settings_get(&network->config, "security.acls") != NULL ||
           settings_get(&port->options, "security.acls") != NULL;
}

static void want_fallback(const struct logical_network *network, struct ovn_rows *rows, enum direction direction,
                          struct fallback fallback)
{
    if (ovn_rows_get(rows, OVN_PORT_GROUP, fallback.key) != NULL) {
        return;
    }
    struct arena *arena = network->arena;
    const char *group = arena_printf(arena, "%s_%s", network->prefix, fallback.key);
    const char *log_name = arena_printf(arena, "%s-%s", network->prefix, directions[direction].name);
    ovn_rows_add(rows, OVN_PORT_GROUP, fallback.key, json_pack("{s:s}", "name", group));
    want_entry(rows, OVN_PORT_GROUP, fallback.key,
               &(struct entry){.key = fallback.key,
                               .match = arena_printf(arena, "%s == @%s", directions[direction].port, group),
                               .verdict = fallback.action->verdict,
                               .log_name = fallback.logged ? log_name : NULL,
                               .direction = direction,
                               .priority = PRIORITY_DEFAULT});
}

/* ---- the ACLs of users ---- */

static const char *group_key(const struct logical_network *network, const struct ovn_acl *acl)
{
    return arena_printf(network->arena, "acl%" PRId64, acl->id);
}

void ovn_want_memberships(const struct logical_network *network, const struct logical_port *port, const char *port_key,
                          struct ovn_rows *rows)
{
    const struct settings *const sources[] = {&network->config, &port->options};
    char name[ACL_ITEM_BYTES];
    for (size_t i = 0; i < sizeof sources / sizeof(void *); i++) {
        for (const char *at = settings_get(sources[i], "security.acls"); config__next_item(&at, name, sizeof name);) {
            const struct ovn_acl *acl = ovn_find_acl(network, name);
            if (acl != NULL) {
                ovn_rows_link(rows, OVN_PORT_GROUP, group_key(network, acl), "ports", port_key);
            }
        }
    }
    for (int direction = 0; direction < DIRECTION_COUNT && has_acls(network, port); direction++) {
        ovn_rows_link(rows, OVN_PORT_GROUP, find_fallback(network, port, direction).key, "ports", port_key);
    }
}

struct rule_place {
    const struct ovn_acl *acl;
    enum direction direction;
    size_t index;
};

static int want_rule(const struct logical_network *network, struct ovn_rows *rows, struct rule_place place,
                     const json_t *rule, json_t *subjects, struct error *err)
{
    const char *state = json_string_value(json_object_get(rule, "state"));
    const struct action *action = find_action(json_string_value(json_object_get(rule, "action")));
    if (str_eq(state, "disabled")) {
        return STATUS_OK;
    }
    if (action == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid action");
    }
    struct buf match = {0};
    bool possible = false;
    buf_printf(&match, "%s == @%s", directions[place.direction].port, ovn_acl_group(network, place.acl));
    const int status = ovn_match_rule(network, rule, &match, &possible, subjects, err);
    if (status == STATUS_OK && possible) {
        char prefix[OVN_NAME_BYTES];
        ovn_acl_log_prefix(network->cluster, place.acl->id, prefix);
        const char *name =
            arena_printf(network->arena, "%s%s-%zu", prefix, directions[place.direction].name, place.index);
        want_entry(rows, OVN_PORT_GROUP, group_key(network, place.acl),
                   &(struct entry){.key = name,
                                   .match = match.data,
                                   .verdict = action->verdict,
                                   .log_name = str_eq(state, "logged") ? name : NULL,
                                   .direction = place.direction,
                                   .priority = action->priority});
    }
    buf_free(&match);
    return status;
}

static int want_acl(const struct logical_network *network, struct ovn_rows *rows, const struct ovn_acl *acl,
                    json_t *subjects, struct error *err)
{
    json_t *content = json_loads(acl->content, 0, NULL);
    if (content == NULL) {
        return error_set(err, STATUS_DATA_LOSS, "Network ACL \"%s\" is not valid JSON", acl->name);
    }
    ovn_rows_add(rows, OVN_PORT_GROUP, group_key(network, acl),
                 json_pack("{s:s}", "name", ovn_acl_group(network, acl)));
    for (int direction = 0; direction < DIRECTION_COUNT; direction++) {
        const json_t *rules = json_object_get(content, directions[direction].name);
        for (size_t i = 0; i < json_array_size(rules); i++) {
            if (want_rule(network, rows, (struct rule_place){acl, direction, i}, json_array_get(rules, i), subjects,
                          err) != STATUS_OK) {
                json_decref(content);
                return error_prefix(err, "Network ACL \"%s\", %s rule %zu", acl->name, directions[direction].name, i);
            }
        }
    }
    json_decref(content);
    return STATUS_OK;
}

int ovn_want_acls(const struct logical_network *network, struct ovn_rows *rows, struct error *err)
{
    want_standing_acls(network, rows);
    for (size_t i = 0; i < network->port_count; i++) {
        for (int direction = 0; direction < DIRECTION_COUNT && has_acls(network, &network->ports[i]); direction++) {
            want_fallback(network, rows, direction, find_fallback(network, &network->ports[i], direction));
        }
    }
    json_t *subjects = json_object();
    for (size_t i = 0; i < network->acl_count; i++) {
        if (network->acls[i].content != NULL &&
            want_acl(network, rows, &network->acls[i], subjects, err) != STATUS_OK) {
            json_decref(subjects);
            return (int)err->code;
        }
    }
    /* An ACL that is only named needs a group without rules. It has another key, so that no NIC joins it. */
    for (size_t i = 0; i < network->acl_count; i++) {
        const struct ovn_acl *acl = &network->acls[i];
        if (acl->content == NULL && json_object_get(subjects, acl->name) != NULL) {
            ovn_rows_add(rows, OVN_PORT_GROUP, arena_printf(network->arena, "unused%" PRId64, acl->id),
                         json_pack("{s:s}", "name", ovn_acl_group(network, acl)));
        }
    }
    json_decref(subjects);
    return STATUS_OK;
}
