/* See lan.h. */
#include "lan.h"

#include "client/cli/core/questions.h"
#include "host_interfaces.h"

/* ---- this host ---- */

static const char *describe_network(const FormFacts *facts, const char *name)
{
    for (size_t i = 0; i < facts->n_networks; i++) {
        if (str_eq(facts->networks[i]->key, name)) {
            return facts->networks[i]->value;
        }
    }
    return NULL;
}

static bool has_address(const json_t *interface, const char *text)
{
    const json_t *addresses = json_object_get(interface, "addr_info");
    union ip_address wanted;
    union ip_address own;
    for (size_t i = 0; i < json_array_size(addresses) && ip_parse(text, 0, &wanted); i++) {
        if (ip_parse(json_text(json_array_get(addresses, i), "local"), 0, &own) && ip_equal(&own, &wanted)) {
            return true;
        }
    }
    return false;
}

/* The LAN's bridge has the default route, or else the member's address, or else is the only one with an uplink. */
void form_lan_inspect(struct form *form, FormFacts *facts)
{
    json_t *interfaces = host_interfaces_read(ERROR_IGNORED); /* The plan reports a missing program. */
    const json_t *routed = host_interface_of_default_route(interfaces);
    int best = 0;
    for (size_t i = 0; i < json_array_size(interfaces); i++) {
        const json_t *bridge = json_array_get(interfaces, i);
        const json_t *uplink = NULL;
        char *name = arena_strdup(&form->arena, json_text(bridge, "ifname"));
        if (!str_eq(host_interface_kind(bridge), "bridge") || str_prefix(describe_network(facts, name), "bridge ")) {
            continue;
        }
        facts->bridges = arena_grow(&form->arena, facts->bridges, facts->n_bridges, sizeof *facts->bridges);
        facts->bridges[facts->n_bridges++] = name;
        const int unrouted = has_address(bridge, facts->address) ? 2 : 1;
        const int rank = bridge == routed ? 3 : unrouted;
        if (host_bridge_uplinks(interfaces, bridge, &uplink) > 0 && rank >= best) {
            facts->lan_bridge = rank > best ? name : "";
            best = rank;
        }
    }
    json_decref(interfaces);
}

/* ---- the plan ---- */

static bool has_bridge(const FormFacts *facts, const char *name)
{
    for (size_t i = 0; i < facts->n_bridges; i++) {
        if (str_eq(facts->bridges[i], name)) {
            return true;
        }
    }
    return false;
}

/* The host's counterpart of a bridge of the first host, or "". */
static const char *find_parent(const struct plan *plan, const FormFacts *facts, const char *bridge)
{
    if (str_eq(bridge, plan->hosts[0].facts->lan_bridge) && *facts->lan_bridge != '\0') {
        return facts->lan_bridge;
    }
    return has_bridge(facts, bridge) ? bridge : "";
}

static int find_lans(struct form *form, struct plan *plan, struct error *err)
{
    const FormFacts *first = plan->hosts[0].facts;
    const char *target = json_object_size(plan->members) > 0 ? form->name : "";
    for (size_t i = 0; i < first->n_networks; i++) {
        const char *name = first->networks[i]->key;
        json_t *network = NULL;
        if (!str_prefix(first->networks[i]->value, "physical ")) {
            continue;
        }
        if (client_call(form->daemon, "Networks/GetNetwork", json_pack("{s:s,s:s}", "name", name, "target", target),
                        &network, err) != STATUS_OK) {
            return (int)err->code;
        }
        const char *parent = json_text(json_object_get(network, "config"), "parent");
        if (has_bridge(first, parent)) {
            json_object_set_new(plan->lans, name, json_string(parent));
        }
        json_decref(network);
    }
    return STATUS_OK;
}

static void plan_new_lan(struct plan *plan)
{
    plan->create_lan = true;
    json_object_set_new(plan->lans, FORM_DEFAULT_LAN, json_string(plan->hosts[0].facts->lan_bridge));
}

/* Returns a host on which the name belongs to another managed network, or NULL. */
static const FormFacts *find_namesake(const struct plan *plan)
{
    for (size_t i = 0; i < plan->host_count; i++) {
        if (!str_empty(describe_network(plan->hosts[i].facts, FORM_DEFAULT_LAN))) {
            return plan->hosts[i].facts;
        }
    }
    return plan->create_network && str_eq(plan->network, FORM_DEFAULT_LAN) ? plan->hosts[0].facts : NULL;
}

static void check_request(struct plan *plan)
{
    const FormFacts *namesake = find_namesake(plan);
    if (json_object_size(plan->members) > 0) {
        plan_add_problem(plan, plan->hosts[0].facts->name,
                         "only a new cluster gets a LAN; create a physical network with \"covey network create\"");
    } else if (namesake != NULL) {
        plan_add_problem(plan, namesake->name, "it has another network named \"" FORM_DEFAULT_LAN "\"");
    } else {
        plan_new_lan(plan);
    }
}

int form_lan_check(struct form *form, struct plan *plan, struct error *err)
{
    plan->lans = json_object();
    if (find_lans(form, plan, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (form->wants_lan && json_object_get(plan->lans, FORM_DEFAULT_LAN) == NULL) {
        check_request(plan);
    }
    for (size_t i = 0; i < plan->host_count; i++) {
        const FormFacts *facts = plan->hosts[i].facts;
        void *at = json_object_iter(plan->lans);
        while (at != NULL && *find_parent(plan, facts, json_string_value(json_object_iter_value(at))) != '\0') {
            at = json_object_iter_next(plan->lans, at);
        }
        if (at != NULL && *facts->version != '\0') {
            plan_add_problem(plan, facts->name,
                             "it has no bridge for the network \"%s\"; \"covey admin bridge-config\" there prints the "
                             "configuration of one",
                             json_object_iter_key(at));
        }
    }
    return STATUS_OK;
}

static bool all_have_bridges(const struct plan *plan)
{
    for (size_t i = 0; i < plan->host_count; i++) {
        if (*plan->hosts[i].facts->lan_bridge == '\0') {
            return false;
        }
    }
    return true;
}

static bool could_offer(const struct plan *plan)
{
    return json_object_size(plan->members) == 0 && json_object_size(plan->lans) == 0 && find_namesake(plan) == NULL;
}

int form_lan_offer(struct form *form, struct plan *plan, struct error *err)
{
    bool accepted = false;
    if (form->confirmed || !cli_stdin_is_terminal(form->cli) || !could_offer(plan) || !all_have_bridges(plan)) {
        return STATUS_OK;
    }
    printf("\nEvery host has a bridge (%s on %s). A further network, \"" FORM_DEFAULT_LAN "\", can give\n"
           "instances addresses from your LAN's DHCP server.\n",
           plan->hosts[0].facts->lan_bridge, form->name);
    if (cli_ask_bool(form->cli, "Create the network " FORM_DEFAULT_LAN "? (yes/no) [default=yes]: ", "yes", &accepted,
                     err) != STATUS_OK) {
        return error_set(err, STATUS_CANCELLED, "The question was not answered, and nothing was changed; see --yes");
    }
    if (accepted) {
        plan_new_lan(plan);
    }
    return STATUS_OK;
}

void form_lan_add_parents(const struct plan *plan, const FormFacts *facts, Covey__Internal__V1__FormationOrder *order,
                          struct arena *arena)
{
    order->parents = arena_alloc(arena, (json_object_size(plan->lans) + 1) * sizeof(void *));
    for (void *at = json_object_iter(plan->lans); at != NULL; at = json_object_iter_next(plan->lans, at)) {
        Covey__Internal__V1__FormationOrder__ParentsEntry *entry = arena_alloc(arena, sizeof *entry);
        covey__internal__v1__formation_order__parents_entry__init(entry);
        entry->key = arena_strdup(arena, json_object_iter_key(at));
        entry->value = arena_strdup(arena, find_parent(plan, facts, json_string_value(json_object_iter_value(at))));
        order->parents[order->n_parents++] = entry;
    }
}

void form_lan_report(struct form *form, const struct plan *plan)
{
    if (plan->create_lan) {
        cli_say(form->cli, "To put an instance on your LAN, launch it with --network " FORM_DEFAULT_LAN ".\n");
    } else if (!form->confirmed && could_offer(plan) && !all_have_bridges(plan)) {
        cli_say(form->cli,
                "For instances on your LAN, every host needs a bridge; see \"covey admin bridge-config\".\n");
    }
}
