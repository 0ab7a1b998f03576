/* See filter_rules.h. */
#include "filter_rules.h"
#include "nat_rules.h"
#include "server/model/port_lists.h"
#include <arpa/inet.h>
#include <ctype.h>
#include <stdio.h>
#include <string.h>

enum { ICMP_MAX = 255, NAME_MAX_ACL = 63, ITEM_BYTES = 128 };

typedef Covey__V1__NetworkAclRule Rule;
typedef Covey__V1__NetworkForward Forward;

/* ---- lists with commas ---- */

static bool next_item(const char **at, char out[ITEM_BYTES])
{
    *at += strspn(*at, ", ");
    size_t length = strcspn(*at, ", ");
    snprintf(out, ITEM_BYTES, "%.*s", (int)(length < ITEM_BYTES ? length : 0), *at);
    *at += length;
    return length > 0;
}

/* A list without any item stays as it is, to be refused: an empty one would match everything. */
static char *without_blanks(const char *list, struct arena *arena)
{
    struct buf text = {0};
    for (const char *at = list + strspn(list, ", "); *at != '\0'; at += strspn(at, ", ")) {
        const size_t length = strcspn(at, ", ");
        buf_printf(&text, "%s%.*s", text.len > 0 ? "," : "", (int)length, at);
        at += length;
    }
    char *copy = arena_strdup(arena, text.len > 0 ? text.data : list + strspn(list, " "));
    buf_free(&text);
    return copy;
}

static int parse_network(char *item, struct subnet *out)
{
    char *slash = strchr(item, '/');
    struct subnet address;
    int64_t prefix = 0;
    *slash++ = '\0';
    const int64_t written_bits = strchr(item, ':') != NULL ? 128 : 32;
    if (packet_address_parse(item, &address) != 0 || parse_i64(slash, 0, written_bits, &prefix) != 0) {
        return -1;
    }
    const int64_t mapping_bits = written_bits - address.prefix; /* 96 of ::ffff:a.b.c.d */
    if (prefix >= mapping_bits) {
        prefix -= mapping_bits;
    } else if (address_parse(item, &address) != 0) {
        return -1;
    }
    address.prefix = (unsigned)prefix;
    subnet_network(&address, out);
    return 0;
}

/* Writes an address, a network or a range as nft takes it. Returns AF_INET or AF_INET6; 0 if it is none of these. */
static int subject_text(const char *item, char out[ITEM_BYTES])
{
    char text[ITEM_BYTES];
    struct subnet first;
    struct subnet last;
    snprintf(text, sizeof text, "%s", item);
    if (strchr(text, '/') != NULL) {
        if (parse_network(text, &first) != 0) {
            return 0;
        }
        subnet_text(&first, true, out);
        return first.family;
    }
    char *dash = strchr(text, '-');
    if (dash != NULL) {
        *dash++ = '\0';
    }
    if (packet_address_parse(text, &first) != 0 || packet_address_parse(dash != NULL ? dash : text, &last) != 0 ||
        first.family != last.family || memcmp(first.address, last.address, sizeof first.address) > 0) {
        return 0;
    }
    subnet_text(&first, false, out);
    if (!subnet_contains(&first, &last)) {
        const size_t length = strlen(out);
        out[length] = '-';
        subnet_text(&last, false, out + length + 1);
    }
    return first.family;
}

/* ---- checks of ACLs ---- */

static bool is_one_of(const char *value, const char *const *choices)
{
    for (size_t i = 0; choices[i] != NULL; i++) {
        if (str_eq(choices[i], value)) {
            return true;
        }
    }
    return false;
}

int acl_name_check(const char *name, struct error *err)
{
    size_t length = strlen(name), letters = 0;
    bool good = length > 0 && length <= NAME_MAX_ACL && name[0] != '-' && name[length - 1] != '-';
    for (size_t i = 0; i < length; i++) {
        good = good && isascii((unsigned char)name[i]) && (isalnum((unsigned char)name[i]) || name[i] == '-');
        letters += isalpha((unsigned char)name[i]) != 0;
    }
    return good && letters > 0
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT,
                           "Invalid name \"%.64s\": only letters, digits and \"-\" are possible, as in a host name",
                           name);
}

static int check_addresses(char **list, const char *what, struct arena *arena, struct error *err)
{
    char item[ITEM_BYTES];
    char text[ITEM_BYTES];
    *list = without_blanks(*list, arena);
    for (const char *at = *list; *at != '\0';) {
        const char *start = at;
        if (!next_item(&at, item) || subject_text(item, text) == 0) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid %s \"%.64s\": not an address, a network or a range",
                             what, *item != '\0' ? item : start);
        }
    }
    return STATUS_OK;
}

/* empty: whether it may be left out. */
static int check_ports(const char *what, const char *list, bool empty, struct error *err)
{
    return port_list_count(list) > 0 || (empty && *list == '\0')
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT,
                           "Invalid %s \"%.64s\": not a number of 0 to %d, a range or a list", what, list, PORT_MAX);
}

static int check_icmp(const char *what, const char *number, struct error *err)
{
    int64_t value = 0;
    return *number == '\0' || parse_i64(number, 0, ICMP_MAX, &value) == 0
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT, "Invalid %s \"%.64s\": not a number of 0 to %d", what, number,
                           ICMP_MAX);
}

static int check_rule(Rule *rule, struct arena *arena, struct error *err)
{
    static const char *const actions[] = {"allow", "reject", "drop", NULL},
                             *const states[] = {"enabled", "disabled", "logged", NULL},
                             *const protocols[] = {"", "tcp", "udp", "icmp4", "icmp6", NULL};
    const bool icmp = str_prefix(rule->protocol, "icmp"),
               ports = str_eq(rule->protocol, "tcp") || str_eq(rule->protocol, "udp");
    rule->state = str_empty(rule->state) ? arena_strdup(arena, "enabled") : rule->state;
    if (!is_one_of(rule->action, actions)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Action must be one of: allow, reject, drop");
    }
    if (!is_one_of(rule->state, states)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "State must be one of: enabled, disabled, logged");
    }
    if (!is_one_of(rule->protocol, protocols)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Protocol must be one of: icmp4, icmp6, tcp, udp");
    }
    if (check_addresses(&rule->source, "source", arena, err) != STATUS_OK ||
        check_addresses(&rule->destination, "destination", arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    rule->source_port = without_blanks(rule->source_port, arena);
    rule->destination_port = without_blanks(rule->destination_port, arena);
    if (!ports && (*rule->source_port || *rule->destination_port)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Ports need protocol tcp or udp");
    }
    if (check_ports("source_port", rule->source_port, true, err) != STATUS_OK ||
        check_ports("destination_port", rule->destination_port, true, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!icmp && (*rule->icmp_type || *rule->icmp_code)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "ICMP type and code need protocol icmp4 or icmp6");
    }
    return check_icmp("icmp_type", rule->icmp_type, err) == STATUS_OK ? check_icmp("icmp_code", rule->icmp_code, err)
                                                                      : (int)err->code;
}

static int check_rules(Rule **rules, size_t count, const char *direction, struct arena *arena, struct error *err)
{
    if (count > ACL_RULES_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "More than %d %s rules", ACL_RULES_MAX, direction);
    }
    for (size_t i = 0; i < count; i++) {
        if (check_rule(rules[i], arena, err) != STATUS_OK) {
            return error_prefix(err, "Invalid %s rule %zu", direction, i);
        }
        for (size_t k = 0; k < i; k++) {
            const Rule *a = rules[i], *b = rules[k];
            if (str_eq(a->action, b->action) && str_eq(a->source, b->source) &&
                str_eq(a->destination, b->destination) && str_eq(a->protocol, b->protocol) &&
                str_eq(a->source_port, b->source_port) && str_eq(a->destination_port, b->destination_port) &&
                str_eq(a->icmp_type, b->icmp_type) && str_eq(a->icmp_code, b->icmp_code) &&
                str_eq(a->description, b->description) && str_eq(a->state, b->state)) {
                return error_set(err, STATUS_INVALID_ARGUMENT, "Duplicate of %s rule %zu", direction, k);
            }
        }
    }
    return STATUS_OK;
}

static int check_own_key(const char *key, struct error *err)
{
    return str_prefix(key, "user.") && strlen(key) > strlen("user.") && strlen(key) <= 255
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT, "Invalid option \"%.100s\"", key);
}

int acl_check(Covey__V1__NetworkAcl *acl, struct arena *arena, struct error *err)
{
    for (size_t i = 0; i < acl->n_config; i++) {
        if (check_own_key(acl->config[i]->key, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return check_rules(acl->ingress, acl->n_ingress, "ingress", arena, err) == STATUS_OK
               ? check_rules(acl->egress, acl->n_egress, "egress", arena, err)
               : (int)err->code;
}

/* ---- checks of forwards ---- */

static const char *target_of(const Forward *forward)
{
    for (size_t i = 0; i < forward->n_config; i++) {
        if (str_eq(forward->config[i]->key, "target_address") && !str_empty(forward->config[i]->value)) {
            return forward->config[i]->value;
        }
    }
    return NULL;
}

static int check_target(const char *target, int family, const char *own, struct error *err)
{
    struct subnet address, network;
    if (packet_address_parse(target, &address) != 0 || address.family != family) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Invalid target address \"%.64s\": it must be of the same family as the listen address",
                         target);
    }
    return own == NULL || (subnet_parse(own, &network) == 0 && subnet_contains(&network, &address))
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT, "Target address \"%.64s\" is not within the network's subnet",
                           target);
}

static int check_port(Covey__V1__NetworkForwardPort *port, const Forward *forward, struct arena *arena,
                      struct error *err)
{
    port->listen_port = without_blanks(port->listen_port, arena);
    port->target_port = without_blanks(port->target_port, arena);
    int64_t listen = port_list_count(port->listen_port), target = port_list_count(port->target_port);
    if (!str_eq(port->protocol, "tcp") && !str_eq(port->protocol, "udp")) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid protocol \"%.16s\": it is tcp or udp", port->protocol);
    }
    if (check_ports("listen_port", port->listen_port, false, err) != STATUS_OK ||
        check_ports("target_port", port->target_port, true, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (listen > PORT_COUNT_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid listen_port: more than %d ports", PORT_COUNT_MAX);
    }
    if (target > 1 && target != listen) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Mismatch of listen and target ports: %lld and %lld",
                         (long long)listen, (long long)target);
    }
    if (str_eq(target_of(forward), port->target_address)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Target address is the same as the default target address");
    }
    return STATUS_OK;
}

/* Notes at what the forward's port `number`, from 1 on, listens; false: another one does so already. */
static bool take_ports(uint16_t *takers, const Covey__V1__NetworkForwardPort *port, uint16_t number)
{
    struct port_walk walk = port_walk_begin(port->listen_port);
    for (int64_t at; (at = port_walk_next(&walk)) >= 0; takers[at] = number) {
        if (takers[at] != 0 && takers[at] != number) {
            return false;
        }
    }
    return true;
}

int forward_check(Forward *forward, const char *ipv4, const char *ipv6, struct arena *arena, struct error *err)
{
    struct subnet listen;
    if (packet_address_parse(forward->listen_address, &listen) != 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid listen address \"%.64s\"", forward->listen_address);
    }
    const char *network = listen.family == AF_INET ? ipv4 : ipv6, *target = target_of(forward);
    if (target != NULL && check_target(target, listen.family, network, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < forward->n_config; i++) {
        if (!str_eq(forward->config[i]->key, "target_address") &&
            check_own_key(forward->config[i]->key, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (forward->n_ports > FORWARD_PORTS_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "More than %d ports", FORWARD_PORTS_MAX);
    }
    uint16_t *tcp = arena_alloc(arena, (PORT_MAX + 1) * sizeof *tcp),
             *udp = arena_alloc(arena, (PORT_MAX + 1) * sizeof *udp); /* which of its ports listens there */
    for (size_t i = 0; i < forward->n_ports; i++) {
        if (check_port(forward->ports[i], forward, arena, err) != STATUS_OK ||
            check_target(forward->ports[i]->target_address, listen.family, network, err) != STATUS_OK) {
            return error_prefix(err, "Invalid port specification %zu", i);
        }
        if (!take_ports(str_eq(forward->ports[i]->protocol, "tcp") ? tcp : udp, forward->ports[i], (uint16_t)(i + 1))) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "Duplicate listen port \"%s\" for protocol \"%s\"",
                             forward->ports[i]->listen_port, forward->ports[i]->protocol);
        }
    }
    return STATUS_OK;
}

/* ---- ACLs as chains ---- */

/* Adds `ip saddr { … }` with the items of this family; false: the list has others only. */
static bool add_addresses(struct buf *out, const char *list, int family, const char *field)
{
    char item[ITEM_BYTES];
    char text[ITEM_BYTES];
    struct buf items = {0};
    for (const char *at = list; next_item(&at, item);) {
        if (subject_text(item, text) == family) {
            buf_printf(&items, "%s%s", items.len > 0 ? ", " : "", text);
        }
    }
    bool any = items.len > 0;
    if (any) {
        buf_printf(out, " %s %s { %s }", family == AF_INET ? "ip" : "ip6", field, items.data);
    }
    buf_free(&items);
    return any || str_empty(list);
}

static void add_protocol(struct buf *out, const Rule *rule)
{
    const char *icmp = str_eq(rule->protocol, "icmp4") ? "icmp" : "icmpv6";
    int64_t number = 0;
    if (str_prefix(rule->protocol, "icmp")) {
        buf_printf(out, " meta l4proto %s", str_eq(icmp, "icmp") ? "icmp" : "ipv6-icmp");
        if (parse_i64(rule->icmp_type, 0, ICMP_MAX, &number) == 0) {
            buf_printf(out, " %s type %d", icmp, (int)number);
        }
        if (parse_i64(rule->icmp_code, 0, ICMP_MAX, &number) == 0) {
            buf_printf(out, " %s code %d", icmp, (int)number);
        }
    } else if (*rule->protocol) {
        buf_printf(out, " meta l4proto %s", rule->protocol);
        if (*rule->source_port) {
            buf_printf(out, " %s sport ", rule->protocol);
            nft_add_ports(out, rule->source_port);
        }
        if (*rule->destination_port) {
            buf_printf(out, " %s dport ", rule->protocol);
            nft_add_ports(out, rule->destination_port);
        }
    }
}

static void add_verdict(struct buf *out, const char *network, const char *action, bool logged)
{
    if (logged) {
        buf_printf(out, " log prefix \"covey %s %s \"", network, action);
    }
    buf_printf(out, " %s\n", str_eq(action, "allow") ? "accept" : action);
}

/* `side`: iifname for what instances send, oifname for what is sent to them. */
static void add_rule(struct buf *out, const char *network, const char *side, const Rule *rule)
{
    static const int families[] = {AF_INET, AF_INET6};
    const bool any = !*rule->source && !*rule->destination;
    for (size_t i = 0; i < (any ? 1 : 2); i++) {
        struct buf line = {0};
        if (!any && str_eq(rule->protocol, families[i] == AF_INET ? "icmp6" : "icmp4")) {
            continue; /* no packet matches, and nft refuses the mixture */
        }
        bool fits = any || (add_addresses(&line, rule->source, families[i], "saddr") &&
                            add_addresses(&line, rule->destination, families[i], "daddr"));
        if (fits && !str_eq(rule->state, "disabled")) {
            buf_printf(out, "    %s \"%s\"%s", side, network, line.len > 0 ? line.data : "");
            add_protocol(out, rule);
            add_verdict(out, network, rule->action, str_eq(rule->state, "logged"));
        }
        buf_free(&line);
    }
}

static void add_defaults(struct buf *out, const char *network, const struct device_option *config, size_t count)
{
    static const struct {
        const char *side, *action, *logged;
    } defaults[] = {{"oifname", "security.acls.default.ingress.action", "security.acls.default.ingress.logged"},
                    {"iifname", "security.acls.default.egress.action", "security.acls.default.egress.logged"}};
    for (size_t i = 0; i < sizeof defaults / sizeof *defaults; i++) {
        buf_printf(out, "    %s \"%s\"", defaults[i].side, network);
        add_verdict(out, network, network_get(config, count, defaults[i].action),
                    network_get_bool(config, count, defaults[i].logged));
    }
}

/* Instances need DHCP, DNS and neighbour discovery whatever the rules say. These exceptions hold between them and the
 * bridge's own services only, never for routed packets. */
static void add_hooks(struct buf *out, const char *network, const struct device_option *config, size_t count)
{
    static const char *const keys[] = {"ipv4.address", "ipv6.address"};
    static const char discovery[] = "icmpv6 type { nd-router-solicit, nd-router-advert, nd-neighbor-solicit, "
                                    "nd-neighbor-advert, mld2-listener-report } accept";
    buf_printf(out, "  chain acl_to_host {\n    %s\n", discovery);
    for (size_t i = 0; i < sizeof keys / sizeof *keys; i++) {
        const char *value = network_get(config, count, keys[i]);
        char text[SUBNET_TEXT_MAX];
        struct subnet own;
        if (value == NULL || subnet_parse(value, &own) != 0) {
            continue;
        }
        subnet_text(&own, false, text);
        if (own.family == AF_INET) {
            buf_printf(out, "    ip daddr %s meta l4proto { tcp, udp } th dport 53 accept\n", text);
            buf_printf(out, "    ip daddr { %s, 255.255.255.255 } udp dport 67 accept\n", text);
        } else {
            buf_printf(out, "    ip6 daddr { %s, fe80::/10 } meta l4proto { tcp, udp } th dport 53 accept\n", text);
            buf_printf(out, "    ip6 daddr { %s, fe80::/10, ff02::1:2 } udp dport 547 accept\n", text);
        }
    }
    buf_printf(out,
               "    jump acl\n  }\n"
               "  chain acl_from_host {\n    %s\n"
               "    udp sport . udp dport { 67 . 68, 547 . 546 } accept\n    jump acl\n  }\n"
               /* br_netfilter shows the frames between two ports of the bridge to the forward hook. */
               "  chain acl_bridged {\n    %s\n"
               "    udp sport . udp dport { 68 . 67, 67 . 68, 546 . 547, 547 . 546 } accept\n  }\n",
               discovery, discovery);
    buf_printf(out,
               "  chain acl_input {\n    type filter hook input priority filter; policy accept;\n"
               "    iifname \"%s\" jump acl_to_host\n  }\n"
               "  chain acl_output {\n    type filter hook output priority filter; policy accept;\n"
               "    oifname \"%s\" jump acl_from_host\n  }\n"
               "  chain acl_forward {\n    type filter hook forward priority filter; policy accept;\n"
               "    iifname \"%s\" oifname \"%s\" jump acl_bridged\n"
               "    iifname \"%s\" jump acl\n    oifname \"%s\" jump acl\n  }\n",
               network, network, network, network, network, network);
}

void acl_chains(const char *network, const struct device_option *config, size_t count,
                const Covey__Internal__V1__NetworkRules *rules, struct buf *out)
{
    static const char *const actions[] = {"drop", "reject", "allow"}; /* in this order, wherever they stand */
    const char *names = network_get(config, count, "security.acls");
    char name[ITEM_BYTES];
    if (names == NULL) {
        return;
    }
    buf_puts(out, "  chain acl {\n    ct state established,related accept\n");
    for (size_t i = 0; i < sizeof actions / sizeof *actions; i++) {
        for (const char *at = names; next_item(&at, name);) {
            for (size_t k = 0; rules != NULL && k < rules->n_acls; k++) {
                const Covey__V1__NetworkAcl *acl = rules->acls[k];
                for (size_t r = 0; str_eq(acl->name, name) && r < acl->n_ingress + acl->n_egress; r++) {
                    const bool in = r < acl->n_ingress;
                    const Rule *rule = in ? acl->ingress[r] : acl->egress[r - acl->n_ingress];
                    if (str_eq(rule->action, actions[i])) {
                        add_rule(out, network, in ? "oifname" : "iifname", rule);
                    }
                }
            }
        }
    }
    add_defaults(out, network, config, count);
    buf_puts(out, "  }\n");
    add_hooks(out, network, config, count);
}

/* ---- forwards as chains ---- */

void forward_chains(const char *network, const Covey__Internal__V1__NetworkRules *rules, struct buf *out)
{
    struct nat_rules nat = {0};
    for (size_t i = 0; rules != NULL && i < rules->n_forwards; i++) {
        const Forward *forward = rules->forwards[i]->forward;
        if (!str_eq(rules->forwards[i]->network, network) || forward == NULL) {
            continue;
        }
        for (size_t k = 0; k < forward->n_ports; k++) {
            const Covey__V1__NetworkForwardPort *port = forward->ports[k];
            nat_rules_add(&nat, &(struct nat_mapping){.listen = forward->listen_address,
                                                      .target = port->target_address,
                                                      .protocol = port->protocol,
                                                      .listen_ports = port->listen_port,
                                                      .target_ports = port->target_port});
        }
        if (target_of(forward) != NULL) {
            nat_rules_add(&nat, &(struct nat_mapping){.listen = forward->listen_address, .target = target_of(forward)});
        }
    }
    nat_rules_finish(&nat, out);
}
