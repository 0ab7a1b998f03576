/* See match.h. Subjects are matched by address and not by logical port: the output port of egress traffic is not known
 * yet, and a chassis knows only its own members of a port group. */
#include "match.h"

#include "server/model/networks/acl_rules.h"
#include "server/model/networks/port_lists.h"
#include "server/model/syntax.h"

#include "proto/core/json_text.h"
#include <sys/socket.h>

/* The alternatives of one criterion. Single values of a field are collected into one set. */
struct alternatives {
    struct buf terms;
    struct buf values[FAMILY_COUNT];
};

static struct buf *next_term(struct alternatives *alternatives)
{
    buf_puts(&alternatives->terms, alternatives->terms.len > 0 ? " || " : "");
    return &alternatives->terms;
}

static struct buf *next_value(struct buf *values)
{
    buf_puts(values, values->len > 0 ? ", " : "");
    return values;
}

/* Appends the criterion to `out` and releases it. Returns false if it has no alternative. */
static bool finish(struct alternatives *alternatives, const char *const protocols[FAMILY_COUNT], const char *side,
                   struct buf *out)
{
    for (int i = 0; i < FAMILY_COUNT; i++) {
        if (alternatives->values[i].len > 0) {
            buf_printf(next_term(alternatives), "%s.%s == {%s}", protocols[i], side, alternatives->values[i].data);
        }
        buf_free(&alternatives->values[i]);
    }
    const bool any = alternatives->terms.len > 0;
    if (any) {
        buf_printf(out, " && (%s)", alternatives->terms.data);
    }
    buf_free(&alternatives->terms);
    return any;
}

static int invalid(const json_t *rule, const char *name, struct error *err)
{
    return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid %s \"%.64s\"", name, json_text(rule, name));
}

/* ---- subjects ---- */

const char *ovn_acl_group(const struct logical_network *network, const struct ovn_acl *acl)
{
    return arena_printf(network->arena, "%s_acl%" PRId64, network->prefix, acl->id);
}

static void add_address(struct alternatives *alternatives, const char *item, const char *side)
{
    char text[ACL_ITEM_BYTES];
    const bool ipv4 = acl_subject_text(item, text) == AF_INET;
    char *last = strchr(text, '-');
    if (last == NULL) {
        buf_puts(next_value(&alternatives->values[ipv4 ? FAMILY_IPV4 : FAMILY_IPV6]), text);
        return;
    }
    *last++ = '\0';
    buf_printf(next_term(alternatives), "(%s <= ip%d.%s <= %s)", text, ipv4 ? 4 : 6, side, last);
}

static void add_address_sets(struct alternatives *alternatives, const char *name, const char *side)
{
    buf_printf(next_term(alternatives), "ip4.%s == $%s_ip4 || ip6.%s == $%s_ip6", side, name, side, name);
}

static void add_peer(const struct logical_network *network, struct alternatives *alternatives,
                     const struct acl_subject *subject, const char *side)
{
    for (size_t i = 0; i < network->peer_count && str_eq(subject->network, network->name); i++) {
        if (str_eq(network->peers[i].name, subject->name)) {
            add_address_sets(alternatives,
                             arena_printf(network->arena, "%s_" OVN_KEY_PEER "%" PRId64, network->prefix,
                                          network->peers[i].target->id),
                             side);
        }
    }
}

/* Returns false for an item that is not valid. */
static bool add_subject(const struct logical_network *network, struct alternatives *alternatives, const char *item,
                        const char *side, json_t *subjects)
{
    const struct acl_subject subject = acl_subject_parse(item);
    const struct ovn_acl *acl = NULL;
    switch (subject.kind) {
    case SUBJECT_ADDRESS:
        add_address(alternatives, item, side);
        return true;
    case SUBJECT_ACL:
        acl = ovn_find_acl(network, subject.name);
        if (acl != NULL) {
            add_address_sets(alternatives, ovn_acl_group(network, acl), side);
            json_object_set_new(subjects, acl->name, json_true());
        }
        return true;
    case SUBJECT_INTERNAL:
        add_address_sets(alternatives, arena_printf(network->arena, "%s_routes", network->prefix), side);
        buf_puts(next_value(&alternatives->values[FAMILY_IPV6]), "fe80::/64");
        if (str_eq(side, "dst")) {
            buf_puts(next_term(alternatives), "eth.mcast");
        }
        return true;
    case SUBJECT_EXTERNAL:
        buf_printf(next_term(alternatives), "eth.%s == %s", side, network->hwaddr);
        return true;
    case SUBJECT_PEER:
        add_peer(network, alternatives, &subject, side);
        return true;
    default:
        return false;
    }
}

static int match_subjects(const struct logical_network *network, const json_t *rule, const char *name, const char *side,
                          struct buf *out, bool *possible, json_t *subjects, struct error *err)
{
    const char *at = json_text(rule, name);
    if (*at == '\0') {
        return STATUS_OK;
    }
    struct alternatives alternatives = {0};
    char item[2 * ACL_ITEM_BYTES];
    bool valid = true;
    while (valid && config__next_item(&at, item, sizeof item)) {
        valid = add_subject(network, &alternatives, item, side, subjects);
    }
    if (!finish(&alternatives, (const char *const[]){"ip4", "ip6"}, side, out)) {
        *possible = false;
    }
    return valid ? STATUS_OK : invalid(rule, name, err);
}

/* ---- protocols ---- */

static int match_ports(const json_t *rule, const char *name, const char *protocol, const char *side, struct buf *out,
                       struct error *err)
{
    struct alternatives alternatives = {0};
    const char *at = json_text(rule, name);
    int64_t first = 0;
    int64_t last = 0;
    while (port_list_next_range(&at, &first, &last)) {
        if (first == last) {
            buf_printf(next_value(&alternatives.values[0]), "%" PRId64, first);
        } else {
            buf_printf(next_term(&alternatives), "(%" PRId64 " <= %s.%s <= %" PRId64 ")", first, protocol, side, last);
        }
    }
    finish(&alternatives, (const char *const[]){protocol, protocol}, side, out);
    return *at == '\0' ? STATUS_OK : invalid(rule, name, err);
}

static int match_icmp(const json_t *rule, const char *name, const char *protocol, const char *part, struct buf *out,
                      struct error *err)
{
    int64_t number = 0;
    if (*json_text(rule, name) == '\0') {
        return STATUS_OK;
    }
    if (parse_i64(json_text(rule, name), 0, ICMP_MAX, &number) != 0) {
        return invalid(rule, name, err);
    }
    buf_printf(out, " && %s.%s == %" PRId64, protocol, part, number);
    return STATUS_OK;
}

static int match_protocol(const json_t *rule, struct buf *out, struct error *err)
{
    const char *protocol = json_text(rule, "protocol");
    const bool ports = str_eq(protocol, "tcp") || str_eq(protocol, "udp");
    if (!ports && !str_eq(protocol, "icmp4") && !str_eq(protocol, "icmp6")) {
        buf_puts(out, " && ip");
        return *protocol == '\0' ? STATUS_OK : invalid(rule, "protocol", err);
    }
    buf_printf(out, " && %s", protocol);
    if (ports) {
        return match_ports(rule, "source_port", protocol, "src", out, err) == STATUS_OK
                   ? match_ports(rule, "destination_port", protocol, "dst", out, err)
                   : (int)err->code;
    }
    return match_icmp(rule, "icmp_type", protocol, "type", out, err) == STATUS_OK
               ? match_icmp(rule, "icmp_code", protocol, "code", out, err)
               : (int)err->code;
}

int ovn_match_rule(const struct logical_network *network, const json_t *rule, struct buf *out, bool *possible,
                   json_t *subjects, struct error *err)
{
    *possible = true;
    if (match_protocol(rule, out, err) != STATUS_OK ||
        match_subjects(network, rule, "source", "src", out, possible, subjects, err) != STATUS_OK) {
        return (int)err->code;
    }
    return match_subjects(network, rule, "destination", "dst", out, possible, subjects, err);
}
