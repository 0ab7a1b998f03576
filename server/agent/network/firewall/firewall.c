/* See firewall.h. */
#include "firewall.h"

#include "inbound.h"
#include "server/agent/network/backends/backend_probes.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define CHAIN_START "  chain "

struct firewall {
    char *common, *bridge; /* the inet table without the chains of its forwards; the bridge table. NULL if unknown. */
    json_t *forwards;      /* the chains of each forward, by listen address */
    bool damaged;
};

/* The difference between the installed inet table and the wanted one. */
struct patch {
    struct arena arena;
    struct buf chains;
    const char **listen; /* the forwards in `chains` */
    size_t listen_count;
    struct nft_branch *removed;
    size_t removed_count;
};

struct firewall *firewall__create(void)
{
    struct firewall *firewall = xcalloc(1, sizeof *firewall);
    firewall->forwards = json_object();
    return firewall;
}

static void forget_tables(struct firewall *firewall)
{
    free(firewall->common);
    free(firewall->bridge);
    firewall->common = firewall->bridge = NULL;
    json_object_clear(firewall->forwards);
}

void firewall__destroy(struct firewall *firewall)
{
    forget_tables(firewall);
    json_decref(firewall->forwards);
    free(firewall);
}

static const char *next_line(const char *line)
{
    const char *end = strchr(line, '\n');
    return end != NULL ? end + 1 : "";
}

/* ---- the wanted chains ---- */

static const struct forward_overlay *overlay_of(const struct firewall_plan *plan)
{
    return plan->overlay.network != NULL ? &plan->overlay : NULL;
}

/* The result borrows from `acls`, which the caller frees. */
static struct acl_target find_acls(const struct network *network, struct buf *acls)
{
    char name[ACL_ITEM_BYTES];
    for (const char *at = network__get(network, "security.acls"); config__next_item(&at, name, sizeof name);) {
        const Covey__V1__NetworkAcl *acl = rule_store_acl(network->all->rules, name);
        if (acl != NULL) {
            buf_add(acls, (const void *)&acl, sizeof(void *));
        }
    }
    return (struct acl_target){.network = network->name,
                               .config = network->config,
                               .count = network->count,
                               .acls = (const Covey__V1__NetworkAcl *const *)acls->data,
                               .acl_count = acls->len / sizeof(void *),
                               .own_ipv4 = network->own_ipv4,
                               .own_ipv6 = network->own_ipv6,
                               .accept_bridged = network->driver->spans_cluster};
}

static bool has_forwards(const struct network *network)
{
    return rule_store_forwards(network->all->rules, network->name) != NULL;
}

/* The caller frees the result. */
static char *format_common(const struct network *network, const struct firewall_plan *plan)
{
    struct buf text = {0};
    struct buf acls = {0};
    const struct acl_target target = find_acls(network, &acls);
    if (has_forwards(network)) {
        forward_hooks(network->name, overlay_of(plan), &text);
    }
    inbound__add_chain(network, &target, &text);
    buf_puts(&text, plan->inet.len > 0 ? plan->inet.data : "");
    acl_chains(&target, &text); /* last, where the kernel also lists those that a patch adds */
    buf_free(&acls);
    return buf_take(&text);
}

/* ---- the difference: these functions also record it as installed ---- */

static struct nft_branch *add_removal(struct patch *patch)
{
    patch->removed = arena_grow(&patch->arena, patch->removed, patch->removed_count, sizeof *patch->removed);
    patch->removed[patch->removed_count] = (struct nft_branch){0};
    return &patch->removed[patch->removed_count++];
}

static void compare_common(struct firewall *firewall, const char *wanted, struct patch *patch)
{
    if (firewall->common != NULL && str_eq(firewall->common, wanted)) {
        return;
    }
    for (const char *line = firewall->common; line != NULL && *line != '\0'; line = next_line(line)) {
        if (str_prefix(line, CHAIN_START) &&
            strstr(wanted, arena_strndup(&patch->arena, line, strcspn(line, "{"))) == NULL) {
            const char *name = line + strlen(CHAIN_START);
            struct nft_branch *removed = add_removal(patch);
            snprintf(removed->chain, sizeof removed->chain, "%.*s", (int)strcspn(name, " "), name);
        }
    }
    buf_puts(&patch->chains, wanted);
    free(firewall->common);
    firewall->common = xstrdup(wanted);
}

static void compare_forward(const struct network *network, const struct firewall_plan *plan, const char *listen,
                            struct patch *patch)
{
    json_t *forwards = network->firewall->forwards;
    const Covey__V1__NetworkForward *forward = rule_store_forward(network->all->rules, network->name, listen);
    const char *installed = json_string_value(json_object_get(forwards, listen));
    if (forward == NULL) {
        for (size_t i = 0; installed != NULL && i < FORWARD_PART_COUNT; i++) {
            forward_part_find(listen, i, add_removal(patch));
        }
        json_object_del(forwards, listen);
        return;
    }
    struct buf wanted = {0};
    const struct balancer_state *state = backend_states_find(&network->all->backends->states, network->name, listen);
    if (state != NULL) {
        balancer_chains(rule_store_balancer(network->all->rules, network->name, listen), state, overlay_of(plan),
                        &wanted);
    } else {
        forward_chains(forward, overlay_of(plan), &wanted);
    }
    if (!str_eq(installed, wanted.data)) {
        buf_add(&patch->chains, wanted.data, wanted.len);
        patch->listen = arena_grow(&patch->arena, (void *)patch->listen, patch->listen_count, sizeof *patch->listen);
        patch->listen[patch->listen_count++] = forward->listen_address;
        json_object_set_new(forwards, listen, json_string(wanted.data));
    }
    buf_free(&wanted);
}

static void compare_forwards(const struct network *network, const struct firewall_plan *plan, json_t *only,
                             struct patch *patch)
{
    json_t *addresses = json_copy(only != NULL ? only : network->firewall->forwards);
    const char *listen = NULL;
    const json_t *value = NULL;
    for (const struct stored_rule *rule = only == NULL ? rule_store_forwards(network->all->rules, network->name) : NULL;
         rule != NULL; rule = rule->hh.next) {
        json_object_set_new(addresses, rule->key, json_true());
    }
    json_object_foreach(addresses, listen, value)
    {
        compare_forward(network, plan, listen, patch);
    }
    json_decref(addresses);
}

/* ---- installing ---- */

static int update_inet_table(const struct network *network, const struct firewall_plan *plan, const char *common,
                             json_t *forwards, struct error *err)
{
    const struct nft_table table = {"inet", network->name};
    const bool replace = network->firewall->common == NULL;
    struct patch patch = {0};
    struct buf body = {0};
    int status = STATUS_OK;
    arena_init(&patch.arena);
    compare_forwards(network, plan, replace ? NULL : forwards, &patch);
    compare_common(network->firewall, common, &patch);
    if (patch.chains.len > 0) {
        if (has_forwards(network)) {
            forward_maps(patch.listen, patch.listen_count, &body);
        }
        buf_add(&body, patch.chains.data, patch.chains.len);
    }
    if (replace) {
        status = nft__replace_table(table, body.data, err);
    } else if (body.len > 0 || patch.removed_count > 0) {
        status = nft__patch_table(table, body.data, patch.removed, patch.removed_count, err);
    }
    buf_free(&body);
    buf_free(&patch.chains);
    arena_clear(&patch.arena);
    return status;
}

/* A table without forwards is small, so it is replaced. So is one whose patch fails, which someone may have changed. */
static int apply_inet_table(const struct network *network, const struct firewall_plan *plan, json_t *forwards,
                            struct error *err)
{
    struct firewall *firewall = network->firewall;
    char *common = format_common(network, plan);
    const bool had_forwards = json_object_size(firewall->forwards) > 0;
    const bool patchable = firewall->common != NULL &&
                           (has_forwards(network) ? had_forwards : !had_forwards && str_eq(firewall->common, common));
    struct error patching = ERROR_INIT;
    int status = STATUS_OK;
    if (!patchable || update_inet_table(network, plan, common, forwards, &patching) != STATUS_OK) {
        if (patchable) {
            log_warn("network.firewall", "network=%s text=\"%s\"", network->name, patching.text);
        }
        free(firewall->common);
        firewall->common = NULL;
        json_object_clear(firewall->forwards);
        status = update_inet_table(network, plan, common, NULL, err);
    }
    free(common);
    return status;
}

static int apply_bridge_table(const struct network *network, const struct firewall_plan *plan, struct error *err)
{
    struct firewall *firewall = network->firewall;
    if (plan->bridge.len == 0 ? firewall->bridge == NULL : str_eq(firewall->bridge, plan->bridge.data)) {
        return STATUS_OK;
    }
    free(firewall->bridge);
    firewall->bridge = plan->bridge.len > 0 ? xstrdup(plan->bridge.data) : NULL;
    return nft__replace_table((struct nft_table){"bridge", network->name}, firewall->bridge, err);
}

int firewall__apply(const struct network *network, json_t *forwards, struct error *err)
{
    struct firewall_plan plan = {0};
    if (!network->driver->plan_firewall(network, &plan)) {
        return STATUS_OK;
    }
    inbound__add_bridge_chain(network, &plan.bridge);
    int status = apply_inet_table(network, &plan, forwards, err);
    if (status == STATUS_OK) {
        status = apply_bridge_table(network, &plan, err);
    }
    network->firewall->damaged = status != STATUS_OK;
    if (status != STATUS_OK) {
        forget_tables(network->firewall);
    }
    buf_free(&plan.inet);
    buf_free(&plan.bridge);
    json_decref((json_t *)plan.overlay.local_addresses);
    return status;
}

int firewall__remove(const struct network *network, struct error *err)
{
    forget_tables(network->firewall);
    network->firewall->damaged = false;
    if (nft__replace_table((struct nft_table){"inet", network->name}, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* A standard bridge seldom has this table, and needs no kernel that supports it. */
    const struct nft_table bridge = {"bridge", network->name};
    size_t count = 0;
    if (!network->driver->spans_cluster &&
        (nft__count_rules(bridge, &count, ERROR_IGNORED) != STATUS_OK || count == 0)) {
        return STATUS_OK;
    }
    return nft__replace_table(bridge, NULL, err);
}

/* ---- losses ---- */

static size_t count_rules(const char *chains)
{
    size_t count = 0;
    for (const char *line = chains; line != NULL && *line != '\0'; line = next_line(line)) {
        count += str_prefix(line, "    ") && !str_prefix(line, "    type ");
    }
    return count;
}

int firewall__verify(const struct network *network, struct error *err)
{
    struct firewall *firewall = network->firewall;
    size_t inet = 0;
    size_t bridge = 0;
    if (firewall->common == NULL) {
        return STATUS_OK;
    }
    if (nft__count_rules((struct nft_table){"inet", network->name}, &inet, err) != STATUS_OK ||
        (firewall->bridge != NULL &&
         nft__count_rules((struct nft_table){"bridge", network->name}, &bridge, err) != STATUS_OK)) {
        return (int)err->code;
    }
    size_t installed = count_rules(firewall->common);
    const char *listen = NULL;
    const json_t *chains = NULL;
    json_object_foreach(firewall->forwards, listen, chains)
    {
        installed += count_rules(json_string_value(chains));
    }
    /* More rules are the administrator's, and stay until the next change. */
    if (inet < installed || bridge < count_rules(firewall->bridge)) {
        log_warn("network.lost", "network=%s text=\"Firewall rules were deleted\"", network->name);
        forget_tables(firewall);
        firewall->damaged = true;
    }
    return STATUS_OK;
}

bool firewall__is_damaged(const struct network *network)
{
    return network->firewall->damaged;
}
