/* GET /1.0/network-allocations: which addresses are in use in managed networks, and by what. Runs on the leader. */
#include "addresses.h"
#include "assigned_addresses.h"
#include "bridge_nics.h"
#include "proto/core/url.h"
#include "server/core/base/project.h"

#include <stdcountof.h>
#include <string.h>

static const char *const address_keys[] = {"ipv4.address", "ipv6.address"};

struct listed_network {
    struct stored_network stored;
    struct bridge_nics nics;
    struct phased_task *members;
    size_t member_count;
};

struct listing {
    struct arena *arena;
    const struct caller *caller;
    const char *project; /* NULL for all that the caller may see */
    struct listed_network *networks;
    size_t count;
    Covey__V1__ListNetworkAllocationsResponse *out;
};

/* Adds nothing if `address` is not an address, for example "none". */
static void add_allocation(const struct listing *listing, const struct listed_network *network, const char *type,
                           const char *address, const char *url, const char *hwaddr)
{
    struct subnet parsed;
    char text[SUBNET_TEXT_MAX];
    if (address == NULL || (subnet_parse(address, &parsed) != 0 && address_parse(address, &parsed) != 0)) {
        return;
    }
    subnet_text(&parsed, true, text);
    Covey__V1__NetworkAllocation *one = arena_alloc(listing->arena, sizeof *one);
    covey__v1__network_allocation__init(one);
    one->addresses = arena_strdup(listing->arena, text);
    one->used_by = (char *)url;
    one->type = (char *)type;
    one->hwaddr = (char *)hwaddr;
    one->network = (char *)network->stored.row.name;
    one->nat = !str_prefix(type, "network-") &&
               network_flag(&network->stored.config, strchr(text, ':') != NULL ? "ipv6.nat" : "ipv4.nat");
    Covey__V1__ListNetworkAllocationsResponse *out = listing->out;
    out->allocations = arena_grow(listing->arena, out->allocations, out->n_allocations, sizeof(void *));
    out->allocations[out->n_allocations++] = one;
}

/* `suffix` follows the network's own path. */
static const char *network_url(const struct listing *listing, const struct listed_network *network, const char *suffix)
{
    const char *path = arena_printf(listing->arena, "/1.0/networks/%s%s", network->stored.row.name, suffix);
    return project_url(listing->arena, path, network->stored.project);
}

static int add_listen_addresses(struct sql *sql, const struct listing *listing, const struct listed_network *network,
                                struct error *err)
{
    static const struct {
        const char *table, *type, *collection;
    } kinds[] = {{"networks_forwards", "network-forward", "forwards"},
                 {"networks_load_balancers", "network-load-balancer", "load-balancers"}};
    struct listener_view view;
    if (listener_view_load(sql, listing->caller, listing->project, &network->stored, &view, listing->arena, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < countof(kinds); i++) {
        const char *query = arena_printf(
            listing->arena, "SELECT listen_address FROM %s WHERE network_id = ?1 ORDER BY 1", kinds[i].table);
        struct sql_stmt *rows = sql_query(sql, query, "i", network->stored.row.id);
        while (sql_next(rows)) {
            if (!listener_view_shows(&view, sql_text(rows, 0))) {
                continue;
            }
            const char *suffix = arena_printf(listing->arena, "/%s/%s", kinds[i].collection, sql_text(rows, 0));
            add_allocation(listing, network, kinds[i].type, sql_text(rows, 0), network_url(listing, network, suffix),
                           "");
        }
        if (sql_done(rows, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static const char *instance_url(const struct listing *listing, const char *project, const char *name)
{
    return project_url(listing->arena, url_format(listing->arena, "/1.0/instances/%s", name), project);
}

static int add_nics(struct sql *sql, const struct listing *listing, struct listed_network *network, struct error *err)
{
    if (bridge_nics_read(sql, &network->stored, listing->caller, listing->project, &network->nics, listing->arena,
                         err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < network->nics.count; i++) {
        const struct bridge_nic *nic = &network->nics.items[i];
        const char *url = instance_url(listing, nic->project, nic->instance);
        for (size_t k = 0; k < countof(nic->fixed); k++) {
            add_allocation(listing, network, "instance", nic->fixed[k], url, nic->hwaddr);
        }
    }
    return STATUS_OK;
}

/* The database allocates the addresses of an overlay or an OVN network, so no member is asked. */
static int add_allocated(struct sql *sql, const struct listing *listing, const struct listed_network *network,
                         bool with_members, struct error *err)
{
    struct allocated_address *leases = NULL;
    size_t count = 0;
    if (addresses_list(sql, network->stored.row.id, listing->arena, &leases, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        const struct allocated_address *lease = &leases[i];
        if (lease->instance == NULL && with_members) {
            add_allocation(listing, network, "network", lease->address, network_url(listing, network, ""), "");
        } else if (lease->instance != NULL && rpc_sees(listing->caller, lease->project) &&
                   (listing->project == NULL || str_eq(listing->project, lease->project))) {
            add_allocation(listing, network, "instance", lease->address,
                           instance_url(listing, lease->project, lease->instance), lease->hwaddr);
        }
    }
    return STATUS_OK;
}

static int add_network(struct sql *sql, const struct listing *listing, struct listed_network *network,
                       struct error *err)
{
    const struct stored_network *stored = &network->stored;
    if (network_load_id(sql, stored->row.id, &network->stored, listing->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    bool hidden = listing->project == NULL && !rpc_sees(listing->caller, stored->project);
    if (phased_tasks_load(sql, &network_kind, &stored->row, PHASED_CREATED, &network->members, &network->member_count,
                          listing->arena, err) != STATUS_OK ||
        (listing->project != NULL &&
         network_hidden(sql, listing->project, stored->row.name, &hidden, err) != STATUS_OK)) {
        return (int)err->code;
    }
    /* As in the list of leases, a restricted client does not learn the addresses of another project's network. */
    const bool shown = !hidden && network_shows_config(listing->caller, stored->project);
    for (size_t i = 0; shown && i < countof(address_keys); i++) {
        add_allocation(listing, network, "network", settings_get(&stored->config, address_keys[i]),
                       network_url(listing, network, ""), "");
    }
    if (!hidden && add_listen_addresses(sql, listing, network, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (network->stored.driver->spans_cluster) {
        return add_allocated(sql, listing, network, shown, err);
    }
    return add_nics(sql, listing, network, err);
}

static int read_networks(struct sql *sql, void *ud, struct error *err)
{
    struct listing *listing = ud;
    int64_t owner = 0;
    listing->count = 0;
    listing->networks = NULL;
    covey__v1__list_network_allocations_response__init(listing->out);
    if (listing->project != NULL && network_owner(sql, listing->project, &owner, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *rows =
        sql_query(sql, "SELECT id FROM networks WHERE state = ?1 AND ?2 IN (0, project_id) ORDER BY name, project_id",
                  "ii", (int64_t)PHASED_CREATED, owner);
    while (sql_next(rows)) {
        listing->networks = arena_grow(listing->arena, listing->networks, listing->count, sizeof *listing->networks);
        listing->networks[listing->count++] = (struct listed_network){.stored.row.id = sql_int(rows, 0)};
    }
    int status = sql_done(rows, err);
    for (size_t i = 0; i < listing->count && status == STATUS_OK; i++) {
        status = add_network(sql, listing, &listing->networks[i], err);
    }
    return status;
}

static void add_lease(const struct listing *listing, const struct listed_network *network,
                      const Covey__V1__NetworkLease *lease)
{
    const struct bridge_nic *nic = bridge_nics_find(&network->nics, lease->hwaddr);
    struct subnet leased;
    struct subnet fixed;
    if (nic == NULL || address_parse(lease->address, &leased) != 0) {
        return;
    }
    if (address_parse(nic->fixed[strchr(lease->address, ':') != NULL], &fixed) != 0 ||
        !subnet_contains(&fixed, &leased)) {
        add_allocation(listing, network, "instance", lease->address, instance_url(listing, nic->project, nic->instance),
                       nic->hwaddr);
    }
}

static void add_leases(struct lease_survey *survey, const struct listing *listing, const struct listed_network *network)
{
    struct member_lease *leases = NULL;
    const size_t count = lease_survey_ask(survey, network->members, network->member_count, &leases);
    for (size_t i = 0; i < count; i++) {
        add_lease(listing, network, leases[i].lease);
    }
}

int network_list_allocations(struct rpc_call *call, const Covey__V1__ListNetworkAllocationsRequest *request,
                             Covey__V1__ListNetworkAllocationsResponse **response, struct error *err, void *ud)
{
    struct listing listing = {.arena = rpc_arena(call),
                              .caller = rpc_caller(call),
                              .project = request->all_projects ? NULL : project_or_default(request->project)};
    struct lease_survey survey = {.call = call};
    listing.out = arena_alloc(listing.arena, sizeof *listing.out);
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_networks, &listing, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < listing.count; i++) {
        if (listing.networks[i].stored.driver->manages_addresses && listing.networks[i].nics.count > 0) {
            add_leases(&survey, &listing, &listing.networks[i]);
        }
    }
    *response = listing.out;
    return STATUS_OK;
}
