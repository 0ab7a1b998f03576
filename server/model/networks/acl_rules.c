/* See acl_rules.h. */
#include "acl_rules.h"
#include "failover_rules.h"
#include "named_targets.h"
#include "ovn_rules.h"
#include "port_lists.h"
#include "proto/core/hint.h"
#include "server/model/keys/key_hints.h"
#include "server/model/syntax.h"

#include <arpa/inet.h>
#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

typedef Covey__V1__NetworkAclRule Rule;
typedef Covey__V1__NetworkForward Forward;

int packet_address_parse(const char *text, struct subnet *out)
{
    static const uint8_t mapped[12] = {[10] = 0xff, [11] = 0xff};
    if (address_parse(text, out) != 0) {
        return -1;
    }
    if (out->family == AF_INET6 && memcmp(out->address, mapped, sizeof mapped) == 0) {
        struct subnet ipv4 = {.family = AF_INET, .prefix = 32};
        memcpy(ipv4.address, out->address + sizeof mapped, 4);
        *out = ipv4;
    }
    return 0;
}

/* ---- lists with commas ---- */

static bool next_item(const char **at, char out[ACL_ITEM_BYTES])
{
    *at += strspn(*at, ", ");
    size_t length = strcspn(*at, ", ");
    snprintf(out, ACL_ITEM_BYTES, "%.*s", (int)(length < ACL_ITEM_BYTES ? length : 0), *at);
    *at += length;
    return length > 0;
}

char *list_without_blanks(const char *list, struct arena *arena)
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

int acl_subject_text(const char *item, char out[ACL_ITEM_BYTES])
{
    char text[ACL_ITEM_BYTES];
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
    return host_label_problem(name) == NULL && name[strspn(name, "0123456789-")] != '\0'
               ? STATUS_OK
               : error_invalid(err, "name",
                               "Invalid name \"%.64s\": it must be a host name of letters, digits and \"-\"", name);
}

struct acl_subject acl_subject_parse(const char *item)
{
    struct acl_subject subject = {SUBJECT_INVALID};
    char text[ACL_ITEM_BYTES];
    const bool is_selector = item[0] == '@' || item[0] == '#'; /* "#" is LXD's older spelling */
    const char *slash = strchr(item, '/');
    if (acl_subject_text(item, text) != 0) {
        subject.kind = SUBJECT_ADDRESS;
    } else if (is_selector && str_eq(item + 1, "internal")) {
        subject.kind = SUBJECT_INTERNAL;
    } else if (is_selector && str_eq(item + 1, "external")) {
        subject.kind = SUBJECT_EXTERNAL;
    } else if (item[0] == '@' && slash != NULL) {
        snprintf(subject.network, sizeof subject.network, "%.*s", (int)(slash - item - 1), item + 1);
        snprintf(subject.name, sizeof subject.name, "%s", slash + 1);
        if (ovn_network_name_check(subject.network, ERROR_IGNORED) == STATUS_OK &&
            acl_name_check(subject.name, ERROR_IGNORED) == STATUS_OK) {
            subject.kind = SUBJECT_PEER;
        }
    } else if (acl_name_check(item, ERROR_IGNORED) == STATUS_OK) {
        subject.kind = SUBJECT_ACL;
        snprintf(subject.name, sizeof subject.name, "%s", item);
    }
    return subject;
}

int acl_each_named_subject(const Covey__V1__NetworkAcl *acl,
                           int (*visit)(const struct acl_subject *subject, void *ud, struct error *err), void *ud,
                           struct error *err)
{
    for (size_t i = 0; i < acl->n_ingress + acl->n_egress; i++) {
        const bool ingress = i < acl->n_ingress;
        const size_t number = ingress ? i : i - acl->n_ingress;
        char item[ACL_ITEM_BYTES];
        const char *at = ingress ? acl->ingress[number]->source : acl->egress[number]->destination;
        while (next_item(&at, item)) {
            const struct acl_subject subject = acl_subject_parse(item);
            if (subject.kind != SUBJECT_ADDRESS && visit(&subject, ud, err) != STATUS_OK) {
                error_field(err, "%s[%zu]", ingress ? "ingress" : "egress", number);
                return error_prefix(err, "Invalid %s rule %zu: Invalid %s \"%s\"", ingress ? "ingress" : "egress",
                                    number, ingress ? "source" : "destination", item);
            }
        }
    }
    return STATUS_OK;
}

/* Only the remote side of a rule can have names: the local side is always the NIC to which the ACL applies. */
static int check_subjects(char **list, const char *what, bool is_remote, struct arena *arena, struct error *err)
{
    char item[ACL_ITEM_BYTES];
    *list = list_without_blanks(*list, arena);
    for (const char *at = *list; *at != '\0';) {
        const char *start = at;
        const enum acl_subject_kind kind = next_item(&at, item) ? acl_subject_parse(item).kind : SUBJECT_INVALID;
        if (kind == SUBJECT_ADDRESS || (kind != SUBJECT_INVALID && is_remote)) {
            continue;
        }
        const char *rest = is_remote ? ", the name of an ACL, @internal, @external or @NETWORK/PEER"
                           : kind != SUBJECT_INVALID
                               ? ". Named subjects are allowed only as an ingress source or an egress destination"
                               : "";
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Invalid %s \"%.64s\": it must be an address, a subnet or a range%s", what,
                         *item != '\0' ? item : start, rest);
    }
    return STATUS_OK;
}

int port_list_check(const char *what, const char *list, bool empty, struct error *err)
{
    return port_list_count(list) > 0 || (empty && *list == '\0')
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT,
                           "Invalid %s \"%.64s\": it must be a port from 0 to %d, a range or a list", what, list,
                           PORT_MAX);
}

static int check_icmp(const char *what, const char *number, struct error *err)
{
    int64_t value = 0;
    return *number == '\0' || parse_i64(number, 0, ICMP_MAX, &value) == 0
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT, "Invalid %s \"%.64s\": it must be a number from 0 to %d", what,
                           number, ICMP_MAX);
}

static int check_rule(Rule *rule, bool ingress, struct arena *arena, struct error *err)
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
    if (check_subjects(&rule->source, "source", ingress, arena, err) != STATUS_OK ||
        check_subjects(&rule->destination, "destination", !ingress, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    rule->source_port = list_without_blanks(rule->source_port, arena);
    rule->destination_port = list_without_blanks(rule->destination_port, arena);
    if (!ports && (*rule->source_port || *rule->destination_port)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Ports require the protocol tcp or udp");
    }
    if (port_list_check("source_port", rule->source_port, true, err) != STATUS_OK ||
        port_list_check("destination_port", rule->destination_port, true, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!icmp && (*rule->icmp_type || *rule->icmp_code)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "ICMP type and code require the protocol icmp4 or icmp6");
    }
    return check_icmp("icmp_type", rule->icmp_type, err) == STATUS_OK ? check_icmp("icmp_code", rule->icmp_code, err)
                                                                      : (int)err->code;
}

static int check_rules(Rule **rules, size_t count, const char *direction, struct arena *arena, struct error *err)
{
    if (count > ACL_RULES_MAX) {
        return error_invalid(err, direction, "An ACL can have at most %d %s rules", ACL_RULES_MAX, direction);
    }
    for (size_t i = 0; i < count; i++) {
        if (check_rule(rules[i], str_eq(direction, "ingress"), arena, err) != STATUS_OK) {
            error_prefix(err, "Invalid %s rule %zu", direction, i);
            return error_field(err, "%s[%zu]", direction, i);
        }
        for (size_t k = 0; k < i; k++) {
            const Rule *a = rules[i], *b = rules[k];
            if (str_eq(a->action, b->action) && str_eq(a->source, b->source) &&
                str_eq(a->destination, b->destination) && str_eq(a->protocol, b->protocol) &&
                str_eq(a->source_port, b->source_port) && str_eq(a->destination_port, b->destination_port) &&
                str_eq(a->icmp_type, b->icmp_type) && str_eq(a->icmp_code, b->icmp_code) &&
                str_eq(a->description, b->description) && str_eq(a->state, b->state)) {
                return error_invalid(err, direction, "Duplicate of %s rule %zu", direction, k);
            }
        }
    }
    return STATUS_OK;
}

int user_key_check(const char *key, struct error *err)
{
    if (key_find(&user_only_keys, NULL, key) != NULL) {
        return STATUS_OK;
    }
    error_set(err, STATUS_INVALID_ARGUMENT, "Invalid option \"%.100s\"", key);
    error_field(err, "config.%s", key);
    return key_hint_name(&user_only_keys, NULL, key, err);
}

static int check_listener_setting(const struct key_table *table, const char *key, const char *value, struct error *err)
{
    const struct config_key *row = NULL;
    const enum key_verdict verdict = key_validate(table, NULL, key, value, &row, err);
    if (verdict == KEY_UNKNOWN) {
        error_set(err, STATUS_INVALID_ARGUMENT, "Invalid option \"%.100s\"", key);
        return key_hint_name(table, NULL, key, err);
    }
    return verdict == KEY_VALID
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT, "Invalid value \"%.64s\" for option \"%s\": it must be %s",
                           value, key, row->type->rule);
}

int listener_key_check(const struct key_table *table, const char *key, const char *value, struct error *err)
{
    return check_listener_setting(table, key, value, err) == STATUS_OK ? STATUS_OK : error_field(err, "config.%s", key);
}

int acl_check(Covey__V1__NetworkAcl *acl, struct arena *arena, struct error *err)
{
    for (size_t i = 0; i < acl->n_config; i++) {
        if (user_key_check(acl->config[i]->key, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return check_rules(acl->ingress, acl->n_ingress, "ingress", arena, err) == STATUS_OK
               ? check_rules(acl->egress, acl->n_egress, "egress", arena, err)
               : (int)err->code;
}

/* ---- checks of forwards ---- */

const char *forward_default_target(const Forward *forward)
{
    for (size_t i = 0; i < forward->n_config; i++) {
        if (str_eq(forward->config[i]->key, "target_address") && !str_empty(forward->config[i]->value)) {
            return forward->config[i]->value;
        }
    }
    return NULL;
}

int forward_target_check(const char *target, int family, const char *own, struct error *err)
{
    struct subnet address, network;
    if (own != NULL && target_is_name(target)) {
        return STATUS_OK;
    }
    if (packet_address_parse(target, &address) != 0 || address.family != family) {
        error_set(err, STATUS_INVALID_ARGUMENT,
                  "Invalid target address \"%.64s\": it must be of the same family as the listen address", target);
        return error_hint(err, "use an %s address%s", family == AF_INET ? "IPv4" : "IPv6",
                          ip_valid(target) ? "" : ", or on an overlay or OVN network the name of an instance");
    }
    return own == NULL || (subnet_parse(own, &network) == 0 && subnet_contains(&network, &address))
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT, "Target address \"%.64s\" is not within the network's subnet",
                           target);
}

static int check_port(Covey__V1__NetworkForwardPort *port, struct arena *arena, struct error *err)
{
    port->listen_port = list_without_blanks(port->listen_port, arena);
    port->target_port = list_without_blanks(port->target_port, arena);
    int64_t listen = port_list_count(port->listen_port), target = port_list_count(port->target_port);
    if (!str_eq(port->protocol, "tcp") && !str_eq(port->protocol, "udp")) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid protocol \"%.16s\": it must be tcp or udp",
                         port->protocol);
    }
    if (port_list_check("listen_port", port->listen_port, false, err) != STATUS_OK ||
        port_list_check("target_port", port->target_port, true, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (listen > PORT_COUNT_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid listen_port: more than %d ports", PORT_COUNT_MAX);
    }
    if (target > 1 && target != listen) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Mismatch of listen and target ports: %lld and %lld",
                         (long long)listen, (long long)target);
    }
    return STATUS_OK;
}

/* Without the network, the targets are those that a member has received, and two names may have become one address. */
static int check_port_target(const Covey__V1__NetworkForwardPort *port, const Forward *forward, int family,
                             const char *network, struct error *err)
{
    if (network != NULL && str_eq(forward_default_target(forward), port->target_address)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Target address is the same as the default target address");
    }
    return forward_target_check(port->target_address, family, network, err);
}

/* Records the listen ports of the port specification `number`, which counts from 1. Returns false if another
 * specification has one of them. */
static bool claim_ports(uint16_t *claimants, const Covey__V1__NetworkForwardPort *port, uint16_t number)
{
    struct port_walk walk = port_walk_begin(port->listen_port);
    for (int64_t at; (at = port_walk_next(&walk)) >= 0; claimants[at] = number) {
        if (claimants[at] != 0 && claimants[at] != number) {
            return false;
        }
    }
    return true;
}

static int check_ports(const Forward *forward, int family, const char *network, uint16_t *claimants,
                       struct arena *arena, struct error *err)
{
    for (size_t i = 0; i < forward->n_ports; i++) {
        if (check_port(forward->ports[i], arena, err) != STATUS_OK ||
            check_port_target(forward->ports[i], forward, family, network, err) != STATUS_OK) {
            error_prefix(err, "Invalid port specification %zu", i);
            return error_field(err, "ports[%zu]", i);
        }
        if (!claim_ports(claimants + (str_eq(forward->ports[i]->protocol, "tcp") ? 0 : PORT_MAX + 1), forward->ports[i],
                         (uint16_t)(i + 1))) {
            return error_invalid(err, "ports", "Duplicate listen port \"%s\" for protocol \"%s\"",
                                 forward->ports[i]->listen_port, forward->ports[i]->protocol);
        }
    }
    return STATUS_OK;
}

int forward_check(Forward *forward, const char *ipv4, const char *ipv6, struct arena *arena, struct error *err)
{
    struct subnet listen;
    if (packet_address_parse(forward->listen_address, &listen) != 0) {
        return error_invalid(err, "listen_address", "Invalid listen address \"%.64s\"", forward->listen_address);
    }
    const char *network = listen.family == AF_INET ? ipv4 : ipv6, *target = forward_default_target(forward);
    if (target != NULL && forward_target_check(target, listen.family, network, err) != STATUS_OK) {
        return error_field(err, "config.target_address");
    }
    for (size_t i = 0; i < forward->n_config; i++) {
        if (listener_key_check(&forward_keys, forward->config[i]->key, forward->config[i]->value, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (forward->n_ports > FORWARD_PORTS_MAX) {
        return error_invalid(err, "ports", "A forward can have at most %d port specifications", FORWARD_PORTS_MAX);
    }
    /* For each port of TCP and then of UDP: the specification that listens on it. */
    uint16_t *claimants = forward->n_ports > 0 ? xcalloc(2 * ((size_t)PORT_MAX + 1), sizeof *claimants) : NULL;
    const int status = check_ports(forward, listen.family, network, claimants, arena, err);
    free(claimants);
    return status;
}
