/* See acl_passage.h. */
#include "acl_passage.h"

#include "port_lists.h"
#include "server/model/syntax.h"

static bool has_port(const char *list, int port)
{
    int64_t first = 0, last = 0;
    bool found = str_empty(list);
    while (!found && port_list_next_range(&list, &first, &last)) {
        found = first <= port && port <= last;
    }
    return found;
}

static bool has_address(const char *list, const struct subnet *address)
{
    char item[ACL_ITEM_BYTES], text[ACL_ITEM_BYTES];
    struct subnet first, last;
    bool found = str_empty(list);
    while (!found && config__next_item(&list, item, sizeof item)) {
        if (acl_subject_text(item, text) != address->family) {
            continue;
        }
        if (range_parse(text, &first, &last) == 0) {
            found = memcmp(first.address, address->address, sizeof first.address) <= 0 &&
                    memcmp(address->address, last.address, sizeof last.address) <= 0;
        } else if (subnet_parse(text, &first) == 0 || address_parse(text, &first) == 0) {
            found = subnet_contains(&first, address);
        }
    }
    return found;
}

/* The other names stand for NICs of the network and of its peers. */
static enum acl_clients match_sources(const char *list, int family)
{
    char item[ACL_ITEM_BYTES], text[ACL_ITEM_BYTES];
    enum acl_clients matched = str_empty(list) ? ACL_ALL_CLIENTS : ACL_NO_CLIENTS;
    while (matched != ACL_ALL_CLIENTS && config__next_item(&list, item, sizeof item)) {
        struct subnet subnet;
        if (acl_subject_text(item, text) == family) {
            matched = subnet_parse(text, &subnet) == 0 && subnet.prefix == 0 ? ACL_ALL_CLIENTS : ACL_SOME_CLIENTS;
        } else if (acl_subject_parse(item).kind == SUBJECT_EXTERNAL) {
            matched = ACL_ALL_CLIENTS;
        }
    }
    return matched;
}

static enum acl_clients match_rule(const Covey__V1__NetworkAclRule *rule, const char *protocol,
                                   const struct subnet *address, int port)
{
    if (str_eq(rule->state, "disabled") || (!str_empty(rule->protocol) && !str_eq(rule->protocol, protocol)) ||
        !has_port(rule->destination_port, port) || !has_address(rule->destination, address)) {
        return ACL_NO_CLIENTS;
    }
    const enum acl_clients matched = match_sources(rule->source, address->family);
    return matched == ACL_ALL_CLIENTS && !str_empty(rule->source_port) ? ACL_SOME_CLIENTS : matched;
}

/* Rules that drop or reject precede those that allow. */
struct acl_passage acl_passage_find(const struct acl_filter *filter, const char *protocol, const char *address,
                                    int port)
{
    struct subnet target;
    if (filter->count == 0 || packet_address_parse(address, &target) != 0) {
        return (struct acl_passage){.admits = ACL_ALL_CLIENTS};
    }
    enum acl_clients allowed = filter->allows_by_default ? ACL_ALL_CLIENTS : ACL_NO_CLIENTS;
    bool denies_some = false;
    for (size_t i = 0; i < filter->count; i++) {
        const Covey__V1__NetworkAcl *acl = filter->acls[i];
        for (size_t k = 0; k < acl->n_ingress; k++) {
            const enum acl_clients matched = match_rule(acl->ingress[k], protocol, &target, port);
            if (str_eq(acl->ingress[k]->action, "allow")) {
                allowed = matched < allowed ? matched : allowed;
            } else if (matched == ACL_ALL_CLIENTS) {
                return (struct acl_passage){.admits = ACL_NO_CLIENTS, .acl = acl->name, .is_denied = true};
            } else if (matched == ACL_SOME_CLIENTS) {
                denies_some = true;
            }
        }
    }
    if (allowed == ACL_NO_CLIENTS) {
        return (struct acl_passage){.admits = ACL_NO_CLIENTS, .acl = filter->acls[0]->name};
    }
    return (struct acl_passage){.admits = denies_some ? ACL_SOME_CLIENTS : allowed};
}
