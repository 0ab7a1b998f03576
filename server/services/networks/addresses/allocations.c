/* GET /1.0/network-allocations: which addresses are in use in managed networks, and by what. Runs on the leader. */
#include "addresses.h"
#include "proto/core/url.h"
#include "proto/rpc/response_warnings.h"
#include "proto/rpc/roles.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/base/project.h"

#include <stdlib.h>
#include <string.h>

static const char *const address_keys[] = {"ipv4.address", "ipv6.address"};

struct nic {
    const char *hwaddr, *url;
    const char *fixed[2]; /* in the order of address_keys */
};

struct listed_network {
    struct stored_network stored;
    struct nic *nics; /* sorted by hwaddr */
    size_t nic_count;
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
    uint64_t *silent; /* members that have not answered; each further question would wait as long */
    size_t silent_count;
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
    for (size_t i = 0; i < sizeof kinds / sizeof *kinds; i++) {
        const char *query = arena_printf(
            listing->arena, "SELECT listen_address FROM %s WHERE network_id = ?1 ORDER BY 1", kinds[i].table);
        struct sql_stmt *rows = sql_query(sql, query, "i", network->stored.row.id);
        while (sql_next(rows)) {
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

static int compare_nics(const void *a, const void *b)
{
    return strcasecmp(((const struct nic *)a)->hwaddr, ((const struct nic *)b)->hwaddr);
}

static const char *copy_column(const struct listing *listing, struct sql_stmt *rows, int column)
{
    return arena_strdup(listing->arena, sql_text(rows, column));
}

/* The NICs of instances in the network: their own devices, and those of their profiles that nothing overrides. */
static const char nics_query[] =
    "WITH own AS (SELECT instance_id, d.name, key, value FROM instances_devices AS d"
    "  JOIN instances_devices_config ON instance_device_id = d.id),"
    " inherited AS (SELECT u.instance_id, d.name, key, value FROM profiles_devices AS d"
    "  JOIN profiles_devices_config ON profile_device_id = d.id"
    "  JOIN instances_profiles AS u ON u.profile_id = d.profile_id"
    "  WHERE NOT EXISTS (SELECT 1 FROM instances_devices WHERE instance_id = u.instance_id AND name = d.name)"
    "  AND NOT EXISTS (SELECT 1 FROM instances_profiles AS later JOIN profiles_devices AS other"
    "   ON other.profile_id = later.profile_id AND other.name = d.name"
    "   WHERE later.instance_id = u.instance_id AND later.apply_order > u.apply_order))"
    " SELECT i.name, p.name, coalesce(max(iif(key = 'hwaddr', value, NULL)), (SELECT c.value FROM instances_config AS c"
    "  WHERE c.instance_id = i.id AND c.key = 'volatile.' || o.name || '.hwaddr'), ''),"
    "  max(iif(key = 'ipv4.address', value, '')), max(iif(key = 'ipv6.address', value, ''))"
    " FROM (SELECT * FROM own UNION ALL SELECT * FROM inherited) AS o JOIN instances AS i ON i.id = o.instance_id"
    " JOIN projects AS p ON p.id = i.project_id WHERE ?2 IS NULL OR p.name = ?2 GROUP BY i.id, o.name"
    " HAVING max(value = ?1 AND (key = 'parent' OR (key = 'network' AND NOT EXISTS"
    "  (SELECT 1 FROM networks WHERE project_id = p.id AND name = ?1 AND id <> ?3)))) ORDER BY 2, 1";

static int add_nics(struct sql *sql, const struct listing *listing, struct listed_network *network, struct error *err)
{
    struct sql_stmt *rows =
        sql_query(sql, nics_query, "ssi", network->stored.row.name, listing->project, network->stored.row.id);
    while (sql_next(rows)) {
        if (!rpc_sees(listing->caller, sql_text(rows, 1))) {
            continue;
        }
        const char *path = url_format(listing->arena, "/1.0/instances/%s", sql_text(rows, 0));
        const struct nic nic = {.hwaddr = copy_column(listing, rows, 2),
                                .url = project_url(listing->arena, path, sql_text(rows, 1)),
                                .fixed = {copy_column(listing, rows, 3), copy_column(listing, rows, 4)}};
        for (size_t i = 0; i < sizeof nic.fixed / sizeof *nic.fixed; i++) {
            add_allocation(listing, network, "instance", nic.fixed[i], nic.url, nic.hwaddr);
        }
        network->nics = arena_grow(listing->arena, network->nics, network->nic_count, sizeof *network->nics);
        network->nics[network->nic_count++] = nic;
    }
    if (network->nic_count > 0) {
        qsort(network->nics, network->nic_count, sizeof *network->nics, compare_nics);
    }
    return sql_done(rows, err);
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
            const char *path = url_format(listing->arena, "/1.0/instances/%s", lease->instance);
            add_allocation(listing, network, "instance", lease->address,
                           project_url(listing->arena, path, lease->project), lease->hwaddr);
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
    for (size_t i = 0; shown && i < sizeof address_keys / sizeof *address_keys; i++) {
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
    const struct nic wanted = {.hwaddr = lease->hwaddr};
    const struct nic *nic = bsearch(&wanted, network->nics, network->nic_count, sizeof *network->nics, compare_nics);
    struct subnet leased;
    struct subnet fixed;
    if (nic == NULL || str_empty(lease->hwaddr) || address_parse(lease->address, &leased) != 0) {
        return;
    }
    if (address_parse(nic->fixed[strchr(lease->address, ':') != NULL], &fixed) != 0 ||
        !subnet_contains(&fixed, &leased)) {
        add_allocation(listing, network, "instance", lease->address, nic->url, nic->hwaddr);
    }
}

static bool is_silent(const struct listing *listing, uint64_t member)
{
    for (size_t i = 0; i < listing->silent_count; i++) {
        if (listing->silent[i] == member) {
            return true;
        }
    }
    return false;
}

/* The leases of a member that does not answer are left out with a warning, as in the list of leases. */
static void add_leases(struct rpc_call *call, struct listing *listing, const struct listed_network *network)
{
    struct agent_get_network_leases_question *questions =
        arena_alloc(listing->arena, (network->member_count + 1) * sizeof *questions);
    const char **names = arena_alloc(listing->arena, (network->member_count + 1) * sizeof *names);
    size_t count = 0;
    for (size_t i = 0; i < network->member_count; i++) {
        const struct phased_task *part = &network->members[i];
        if (!is_silent(listing, part->member)) {
            names[count] = part->name;
            questions[count++] = (struct agent_get_network_leases_question){
                .member = part->member, .request = (const Covey__Internal__V1__NetworkSpec *)part->spec};
        }
    }
    agent_get_network_leases_each(to_agents(listing->arena, 0), questions, count);
    for (size_t i = 0; i < count; i++) {
        const Covey__V1__ListNetworkLeasesResponse *answer = questions[i].answer;
        const struct error *failure = &questions[i].err;
        for (size_t k = 0; answer != NULL && k < answer->n_leases; k++) {
            add_lease(listing, network, answer->leases[k]);
        }
        if (answer == NULL) {
            rpc_warn(call, "The DHCP leases on %s are missing: %s.", names[i],
                     rpc_views_server(listing->caller) ? failure->text : "it has not listed them");
        }
        if (failure->code == STATUS_UNAVAILABLE || failure->code == STATUS_DEADLINE_EXCEEDED) {
            listing->silent =
                arena_grow(listing->arena, listing->silent, listing->silent_count, sizeof *listing->silent);
            listing->silent[listing->silent_count++] = questions[i].member;
        }
    }
}

int network_list_allocations(struct rpc_call *call, const Covey__V1__ListNetworkAllocationsRequest *request,
                             Covey__V1__ListNetworkAllocationsResponse **response, struct error *err, void *ud)
{
    struct listing listing = {.arena = rpc_arena(call),
                              .caller = rpc_caller(call),
                              .project = request->all_projects ? NULL : project_or_default(request->project)};
    listing.out = arena_alloc(listing.arena, sizeof *listing.out);
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_networks, &listing, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < listing.count; i++) {
        if (listing.networks[i].stored.driver->manages_addresses && listing.networks[i].nic_count > 0) {
            add_leases(call, &listing, &listing.networks[i]);
        }
    }
    *response = listing.out;
    return STATUS_OK;
}
