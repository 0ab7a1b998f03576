/* covey.v1.Networks: reading. Lists and objects are made on the member that was asked: the managed part comes from the leader (by an internal call that is
 * routed there), the interfaces from its own host. create.c and update.c change networks. Handlers run on worker threads. */
#include "server/services/networks/addresses/isolation_policy.h"
#include "proto/core/url.h"
#include "proto/rpc/response_warnings.h"
#include "proto/rpc/roles.h"
#include "server/core/base/conceal.h"
#include "server/services/networks/addresses/addresses.h"
#include "server/services/networks/addresses/lease_owners.h"
#include "server/services/networks/delivery/catch_up.h"
#include "networks.h"
#include "server/services/networks/delivery/lan_members.h"
#include "server/services/networks/delivery/overlay.h"
#include "server/services/networks/read/ovn_networks.h"
#include "server/services/networks/addresses/balancers.h"
#include "server/services/networks/ovn/peers.h"
#include "server/services/networks/manage/member_addresses.h"
#include "server/model/networks/host_addresses.h"
#include "server/services/networks/delivery/rules.h"

#include "server/agent/network/networks.h"
#include "server/core/base/cluster_calls.h"
#include "server/core/base/etag.h"
#include "server/core/base/project.h"
#include "server/core/base/restrictions.h"
#include "server/core/events/events.h"
#include "server/cluster/members.h"
#include "networks_member.h"
#include "server/cluster/join.h"
#include "server/core/base/list_window.h"
#include <stdlib.h>
#include <string.h>

struct lookup {
    struct arena *arena;
    const struct caller *caller;
    const char *name; /* NULL = all */
    const char *project, *reveal;
    uint64_t target; /* 0 = the cluster's view of it */
    bool full, all_projects;
    char **names; /* sorted; only these are needed, unless there are none */
    size_t name_count;
    Covey__V1__Network **networks;
    size_t count;
};

void network_lifecycle(struct rpc_call *call, const char *action, const char *project, const char *name, const char *old_name)
{
    const char *source = project_url(rpc_arena(call), url_format(rpc_arena(call), "/1.0/networks/%s", name), project);
    struct buf context = {0};
    if (old_name != NULL) {
        buf_puts(&context, "{\"old_name\":");
        buf_json_string(&context, old_name);
        buf_puts(&context, "}");
    }
    events_lifecycle(action, source, project, rpc_caller(call), old_name != NULL ? context.data : NULL, NULL);
    buf_free(&context);
}

/* ---- the managed part, on the leader ---- */

static int fill_locations(struct sql *sql, const struct lookup *in, const struct phased_row *row, Covey__V1__Network *network, struct error *err)
{
    int64_t state = row->state;
    int status = STATUS_OK;
    bool here = in->target == 0;
    struct sql_stmt *s = row->type_id == NETWORK_OVN
        ? sql_query(sql, "SELECT name, id, ?1 FROM nodes WHERE state <> ?2 ORDER BY name", "ii", row->state, (int64_t)MEMBER_PENDING)
        : sql_query(sql,
        "SELECT nodes.name, nodes.id, networks_nodes.state FROM networks_nodes JOIN nodes ON nodes.id = node_id WHERE network_id = ?1 ORDER BY nodes.name", "i", row->id);
    while (status == STATUS_OK && sql_next(s)) {
        if (network->n_locations == NETWORK_MEMBERS_MAX) {
            status = error_set(err, STATUS_RESOURCE_EXHAUSTED, "The network has more than %d members", NETWORK_MEMBERS_MAX);
            break;
        }
        network->locations = arena_grow(in->arena, network->locations, network->n_locations, sizeof *network->locations);
        network->locations[network->n_locations++] = arena_strdup(in->arena, sql_text(s, 0));
        if ((uint64_t)sql_int(s, 1) == in->target) {
            here = true;
            state = sql_int(s, 2);
        }
    }
    int done = sql_done(s, status == STATUS_OK ? err : ERROR_IGNORED);
    network->status = arena_strdup(in->arena, here ? phased_state_text(state) : "Unknown");
    return status == STATUS_OK ? done : status;
}

static int fill_network(struct sql *sql, struct lookup *in, int64_t id, Covey__V1__Network *network, struct error *err)
{
    struct stored_network stored;
    uint64_t member = in->target != 0 ? in->target : daemon_clustered(the_daemon) ? 0 : daemon_id(the_daemon);
    if (network_load_id(sql, id, &stored, in->arena, err) != STATUS_OK || fill_locations(sql, in, &stored.row, network, err) != STATUS_OK ||
        (member != 0 && phased_load_config(sql, &network_kind, id, (int64_t)member, &stored.config, in->arena, err) != STATUS_OK)) {
        return err->code;
    }
    if (!network_shows_config(in->caller, stored.project)) { /* addresses of the infrastructure are not a project's business */
        stored.config = (struct settings){0};
    }
    const struct reader reader = {
        !in->caller->restricted || (!str_eq(stored.project, HOST_NETWORKS_PROJECT) && rpc_role_in(in->caller, stored.project) >= RPC_ROLE_OPERATOR), in->reveal};
    const struct settings shown = conceal_settings(&network_keys, &stored.config, reader, in->arena);
    /* The ETag changes with a secret, but must not let a viewer test guesses. */
    network->config = settings_to_map(reader.may_change ? &stored.config : &shown, &covey__v1__network__config_entry__descriptor, &network->n_config, in->arena);
    network->etag = etag_make(in->arena, &network->base, "config,description");
    network->config = settings_to_map(&shown, &covey__v1__network__config_entry__descriptor, &network->n_config, in->arena);
    return network_used_by(sql, &stored, in->caller, in->arena, &network->used_by, &network->n_used_by, err);
}

/* Adds the networks that one project uses. */
static int by_text(const void *a, const void *b)
{
    return strcmp(*(const char *const *)a, *(const char *const *)b);
}

static bool is_needed(const struct lookup *in, const char *name)
{
    return in->name_count == 0 || bsearch(&name, in->names, in->name_count, sizeof *in->names, by_text) != NULL;
}

static int add_networks(struct sql *sql, struct lookup *in, const char *project, struct error *err)
{
    struct restrictions restrictions;
    int64_t id = 0, owner = 0;
    int status = STATUS_OK;
    if (project_id(sql, project, &id, err) != STATUS_OK || network_owner(sql, project, &owner, err) != STATUS_OK ||
        restrictions_load(sql, id, &restrictions, in->arena, err) != STATUS_OK) {
        return err->code;
    }
    struct sql_stmt *s =
        sql_query(sql, "SELECT id, name, type, description FROM networks WHERE project_id = ?2 AND (?1 IS NULL OR name = ?1) ORDER BY name", "si", in->name, owner);
    while (status == STATUS_OK && sql_next(s)) {
        if (!is_needed(in, sql_text(s, 1)) || !restriction_network(&restrictions, sql_text(s, 1), true)) {
            continue;
        }
        Covey__V1__Network *network = arena_alloc(in->arena, sizeof *network);
        covey__v1__network__init(network);
        network->name = arena_strdup(in->arena, sql_text(s, 1));
        network->type = arena_strdup(in->arena, network_type_name(sql_int(s, 2)));
        network->description = arena_strdup(in->arena, sql_text(s, 3));
        network->project = in->all_projects ? arena_strdup(in->arena, project) : network->project;
        network->managed = true;
        status = in->full ? fill_network(sql, in, sql_int(s, 0), network, err) : STATUS_OK;
        in->networks = arena_grow(in->arena, in->networks, in->count, sizeof(void *));
        in->networks[in->count++] = network;
    }
    int done = sql_done(s, status == STATUS_OK ? err : ERROR_IGNORED);
    return status == STATUS_OK ? done : status;
}

static int read_networks(struct sql *sql, void *ud, struct error *err)
{
    struct lookup *in = ud;
    int status = STATUS_OK;
    in->count = 0;
    if (!in->all_projects) {
        return add_networks(sql, in, in->project, err);
    }
    struct sql_stmt *s = sql_query(sql, "SELECT name FROM projects WHERE id IN (SELECT project_id FROM networks) ORDER BY name", "");
    while (status == STATUS_OK && sql_next(s)) {
        status = rpc_sees(in->caller, sql_text(s, 0)) ? add_networks(sql, in, sql_text(s, 0), err) : STATUS_OK;
    }
    int done = sql_done(s, status == STATUS_OK ? err : ERROR_IGNORED);
    return status == STATUS_OK ? done : status;
}

/* For members, on behalf of their callers: the managed networks as the database has them. */
static int read_managed(struct rpc_call *call, const Covey__V1__ReadNetworksRequest *request,
        Covey__V1__ListNetworksResponse **response, struct error *err, void *ud)
{
    struct lookup in = {.arena = rpc_arena(call), .caller = rpc_caller(call), .name = str_empty(request->name) ? NULL : request->name, .project = request->project, .reveal = request->reveal,
        .full = request->recursion != 0, .all_projects = request->all_projects};
    Covey__V1__ListNetworksResponse *out = arena_alloc(in.arena, sizeof *out);
    covey__v1__list_networks_response__init(out);
    if (request->n_names > 0) {
        in.names = arena_memdup(in.arena, request->names, request->n_names * sizeof *in.names);
        in.name_count = request->n_names;
        qsort(in.names, in.name_count, sizeof *in.names, by_text);
    }
    int status = target_resolve(the_daemon, request->target, &in.target, err);
    status = status == STATUS_OK ? daemon_read(the_daemon, DB_LINEARIZABLE, read_networks, &in, NULL, err) : status;
    out->networks = in.networks;
    out->n_networks = in.count;
    *response = out;
    return status;
}

static int ask_leader(struct rpc_call *call, const Covey__V1__ReadNetworksRequest *request, Covey__V1__ListNetworksResponse **out, struct error *err)
{
    struct rpc_options options = {.on_behalf_of = call};
    ProtobufCMessage *response = NULL;
    struct rpc_channel *self = member_channel(the_daemon, daemon_id(the_daemon), err); /* goes on to whoever leads */
    if (self == NULL) {
        return err->code;
    }
    int status = rpc_unary(self, "covey.v1.Networks", "ReadNetworks", &request->base, &response, rpc_arena(call), &options, err);
    rpc_channel_unref(self);
    *out = (Covey__V1__ListNetworksResponse *)response;
    return status;
}

/* ---- lists and objects, on the member that was asked ---- */

static Covey__V1__Network *unmanaged(struct arena *arena, const struct host_interface *interface)
{
    Covey__V1__Network *network = arena_alloc(arena, sizeof *network);
    covey__v1__network__init(network);
    network->name = interface->name;
    network->type = (char *)interface->kind;
    network->etag = etag_make(arena, &network->base, "config,description");
    return network;
}

static int by_name(const void *a, const void *b)
{
    const Covey__V1__Network *left = *(Covey__V1__Network *const *)a, *right = *(Covey__V1__Network *const *)b;
    const int order = strcmp(left->name, right->name);
    return order != 0 ? order : strcmp(left->project, right->project);
}

/* For a page, the names are read first, because they cost little, and then the networks that are in the window. */
static int list_managed(struct rpc_call *call, const Covey__V1__ListNetworksRequest *request, Covey__V1__ListNetworksResponse **out, struct error *err)
{
    struct list_window *window = list_window_of(call);
    Covey__V1__ReadNetworksRequest read = COVEY__V1__READ_NETWORKS_REQUEST__INIT;
    read.project = request->all_projects ? read.project : (char *)project_or_default(request->project);
    read.all_projects = request->all_projects;
    read.target = request->target;
    read.reveal = request->reveal;
    if (list_window_is_page(window)) {
        if (ask_leader(call, &read, out, err) != STATUS_OK) {
            return (int)err->code;
        }
        read.names = arena_alloc(rpc_arena(call), ((*out)->n_networks + 1) * sizeof *read.names);
        for (size_t i = 0; i < (*out)->n_networks; i++) {
            const Covey__V1__Network *network = (*out)->networks[i];
            if (list_window_select(window, LIST_KEY(network->project, network->name))) {
                read.names[read.n_names++] = network->name;
            }
        }
        if (read.n_names == 0) { /* they are all outside the window */
            return STATUS_OK;
        }
    }
    read.recursion = request->recursion;
    return ask_leader(call, &read, out, err);
}

/* A call arrives at another member than its target only while that is offline. */
static bool is_for_other_member(const char *target)
{
    uint64_t member = 0;
    return target_resolve(the_daemon, target, &member, ERROR_IGNORED) == STATUS_OK && member != 0 && member != daemon_id(the_daemon);
}

static int list_networks(struct rpc_call *call, const Covey__V1__ListNetworksRequest *request,
        Covey__V1__ListNetworksResponse **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    Covey__V1__ListNetworksResponse *managed = NULL;
    struct host_interface *interfaces = NULL;
    size_t count = 0;
    const char *project = project_or_default(request->project);
    int status = list_managed(call, request, &managed, err);
    if (is_for_other_member(request->target)) {
        rpc_warn(call, "The unmanaged interfaces of %s are missing, because that member is offline.", request->target);
    } else if (status == STATUS_OK) {
        status = network_interfaces(call, project, &interfaces, &count, err);
    }
    if (status != STATUS_OK) {
        return status;
    }
    Covey__V1__Network **all = arena_alloc(arena, (managed->n_networks + count + 1) * sizeof *all);
    size_t total = 0;
    for (size_t i = 0; i < managed->n_networks; i++) {
        all[total++] = managed->networks[i];
    }
    for (size_t i = 0; i < count; i++) {
        bool known = false;
        for (size_t k = 0; k < managed->n_networks && !known; k++) {
            const Covey__V1__Network *network = managed->networks[k];
            known = str_eq(network->name, interfaces[i].name) && str_eq(project_or_default(network->project), default_project);
        }
        if (!known) {
            all[total++] = unmanaged(arena, &interfaces[i]);
        }
    }
    for (size_t i = 0; i < total && request->all_projects; i++) {
        all[i]->project = (char *)project_or_default(all[i]->project);
    }
    qsort(all, total, sizeof *all, by_name);
    Covey__V1__ListNetworksResponse *out = arena_alloc(arena, sizeof *out);
    covey__v1__list_networks_response__init(out);
    if (request->recursion != 0) {
        out->networks = all;
        out->n_networks = total;
    }
    out->urls = arena_alloc(arena, (total + 1) * sizeof *out->urls);
    for (size_t i = 0; i < total; i++) {
        out->urls[out->n_urls++] = project_url(arena, url_format(arena, "/1.0/networks/%s", all[i]->name), request->all_projects ? all[i]->project : project);
    }
    *response = out;
    return STATUS_OK;
}

static int get_network(struct rpc_call *call, const Covey__V1__GetNetworkRequest *request,
        Covey__V1__Network **response, struct error *err, void *ud)
{
    Covey__V1__ListNetworksResponse *managed = NULL;
    struct host_interface *interfaces = NULL;
    size_t count = 0;
    const char *project = project_or_default(request->project);
    Covey__V1__ReadNetworksRequest read = COVEY__V1__READ_NETWORKS_REQUEST__INIT;
    read.name = request->name;
    read.project = (char *)project;
    read.target = request->target;
    read.reveal = request->reveal;
    read.recursion = 1;
    int status = ask_leader(call, &read, &managed, err);
    if (status != STATUS_OK) {
        return status;
    }
    if (managed->n_networks > 0) {
        *response = managed->networks[0];
        return STATUS_OK;
    }
    if (is_for_other_member(request->target)) {
        return error_because(err, CAUSE_MEMBER_OFFLINE, STATUS_UNAVAILABLE, "Cluster member %s is offline", request->target);
    }
    status = network_interfaces(call, project, &interfaces, &count, err);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        if (strcmp(interfaces[i].name, request->name) == 0) {
            *response = unmanaged(rpc_arena(call), &interfaces[i]);
            return STATUS_OK;
        }
    }
    return status == STATUS_OK ? error_because(err, CAUSE_NO_NETWORK, STATUS_NOT_FOUND, "Network not found") : status;
}

/* NOT_FOUND unless it is a network that the project may use, managed or not. */
static int check_seen(struct rpc_call *call, const char *name, const char *project, bool *is_ovn, struct error *err)
{
    Covey__V1__ListNetworksResponse *managed = NULL;
    struct host_interface *interfaces = NULL;
    size_t count = 0;
    Covey__V1__ReadNetworksRequest read = COVEY__V1__READ_NETWORKS_REQUEST__INIT;
    read.name = (char *)name;
    read.project = (char *)project;
    int status = ask_leader(call, &read, &managed, err);
    if (status != STATUS_OK || managed->n_networks > 0) {
        *is_ovn = status == STATUS_OK && str_eq(managed->networks[0]->type, network_type_name(NETWORK_OVN));
        return status;
    }
    status = network_interfaces(call, project, &interfaces, &count, err);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        if (strcmp(interfaces[i].name, name) == 0) {
            return STATUS_OK;
        }
    }
    return status == STATUS_OK ? error_because(err, CAUSE_NO_NETWORK, STATUS_NOT_FOUND, "Network not found") : status;
}

static int get_state(struct rpc_call *call, const Covey__V1__GetNetworkStateRequest *request,
        Covey__V1__NetworkInterfaceState **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    const char *project = project_or_default(request->project);
    const char *interface = host_network_interface(the_daemon->host, request->name, arena);
    bool is_ovn = false;
    /* An administrator needs no leader to see an interface of this host. */
    if (rpc_views_server(rpc_caller(call)) && str_eq(project, default_project) &&
        host_interface_state(interface, arena, response, ERROR_IGNORED) == STATUS_OK) {
        return STATUS_OK;
    }
    if (check_seen(call, request->name, project, &is_ovn, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (is_ovn) {
        return ask_cluster(call, "covey.v1.Networks", "ReadOvnNetworkState", &request->base, (ProtobufCMessage **)response, arena, err);
    }
    return host_interface_state(interface, arena, response, err);
}

/* ---- leases ---- */

struct leases {
    struct arena *arena;
    const char *name, *project;
    const struct caller *caller;
    struct stored_network network;
    struct phased_task *tasks;
    size_t count;
    Covey__V1__ListNetworkLeasesResponse *out;
    size_t capacity;
};

static int lease_add(struct leases *in, const char *hostname, const char *hwaddr, const char *address, const char *type, const char *location, struct error *err)
{
    enum { LEASES_MAX = 1000000 };
    Covey__V1__ListNetworkLeasesResponse *out = in->out;
    if (out->n_leases == LEASES_MAX) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "The network has more than %d leases", LEASES_MAX);
    }
    if (out->n_leases == in->capacity) {
        in->capacity = in->capacity > 0 ? in->capacity * 2 : 64;
        Covey__V1__NetworkLease **grown = arena_alloc(in->arena, in->capacity * sizeof *grown);
        if (out->n_leases > 0) {
            memcpy(grown, out->leases, out->n_leases * sizeof *grown);
        }
        out->leases = grown;
    }
    Covey__V1__NetworkLease *lease = out->leases[out->n_leases++] = arena_alloc(in->arena, sizeof *lease);
    covey__v1__network_lease__init(lease);
    lease->hostname = arena_strdup(in->arena, hostname);
    lease->hwaddr = arena_strdup(in->arena, hwaddr);
    lease->address = arena_strdup(in->arena, address);
    lease->type = arena_strdup(in->arena, type);
    lease->location = arena_strdup(in->arena, location);
    return STATUS_OK;
}

static int add_gateways(struct leases *in, struct error *err)
{
    static const char *const keys[] = {"ipv4.address", "ipv6.address"};
    int status = STATUS_OK;
    char *hostname = arena_printf(in->arena, "%s.gw", in->name);
    for (size_t i = 0; i < 2 && status == STATUS_OK; i++) {
        struct subnet subnet;
        char text[SUBNET_TEXT_MAX];
        const char *value = settings_get(&in->network.config, keys[i]);
        if (value != NULL && subnet_parse(value, &subnet) == 0 && !ipv6_is_bare_prefix(value)) {
            subnet_text(&subnet, false, text);
            status = lease_add(in, hostname, "", text, "gateway", "", err);
        }
    }
    return status;
}

/* Fixed addresses of the NICs of instances, their own ones only: a profile's would be everybody's. */
static int add_static(struct sql *sql, struct leases *in, struct error *err)
{
    bool clustered = daemon_clustered(the_daemon);
    int status = STATUS_OK;
    struct sql_stmt *s = sql_query(sql,
        "SELECT instances.name, coalesce(own.value, made.value, ''), address.value, nodes.name FROM instances_devices_config AS c"
        " JOIN instances_devices AS d ON d.id = c.instance_device_id JOIN instances ON instances.id = d.instance_id JOIN nodes ON nodes.id = instances.node_id"
        " JOIN instances_devices_config AS address ON address.instance_device_id = d.id AND address.key IN ('ipv4.address', 'ipv6.address')"
        " LEFT JOIN instances_devices_config AS own ON own.instance_device_id = d.id AND own.key = 'hwaddr'"
        " LEFT JOIN instances_config AS made ON made.instance_id = instances.id AND made.key = 'volatile.' || d.name || '.hwaddr'"
        " JOIN projects ON projects.id = instances.project_id WHERE c.key = 'network' AND c.value = ?1 AND projects.name = ?2 ORDER BY 1, 3",
        "ss", in->name, in->project);
    while (status == STATUS_OK && sql_next(s)) {
        status = lease_add(in, sql_text(s, 0), sql_text(s, 1), sql_text(s, 2), "static", clustered ? sql_text(s, 3) : "none", err);
    }
    int done = sql_done(s, status == STATUS_OK ? err : ERROR_IGNORED);
    return status == STATUS_OK ? done : status;
}

/* The database allocates the addresses of an overlay or an OVN network, so no member is asked. */
static int add_allocated(struct sql *sql, struct leases *in, struct error *err)
{
    struct allocated_address *leases = NULL;
    size_t count = 0;
    int status = addresses_list(sql, in->network.row.id, in->arena, &leases, &count, err);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        const struct allocated_address *lease = &leases[i];
        const char *location = daemon_clustered(the_daemon) ? lease->location : "none";
        if (lease->instance == NULL && rpc_views_server(in->caller)) {
            status = lease_add(in, arena_printf(in->arena, "%s.gw", in->name), "", lease->address, "gateway", location, err);
        } else if (lease->instance != NULL && str_eq(lease->project, in->project)) {
            status = lease_add(in, lease->instance, lease->hwaddr, lease->address, lease->fixed ? "static" : "dynamic", location, err);
        }
    }
    return status;
}

/* The routers of the OVN networks that have this network as their uplink. */
static int add_routers(struct sql *sql, struct leases *in, struct error *err)
{
    struct ovn_network *networks = NULL;
    size_t count = 0;
    int status = ovn_networks_on_uplink(sql, in->name, in->arena, &networks, &count, err);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        const char *hostname = arena_printf(in->arena, "%s-%s.uplink", networks[i].project, networks[i].name);
        for (size_t family = 0; family < FAMILY_COUNT && status == STATUS_OK; family++) {
            const char *address = settings_get(&networks[i].config, family_keys[family].router_address);
            status = address != NULL ? lease_add(in, hostname, "", address, "uplink", "", err) : STATUS_OK;
        }
    }
    return status;
}

static int read_leases(struct sql *sql, void *ud, struct error *err)
{
    struct leases *in = ud;
    in->out->n_leases = 0;
    if (network_load_visible(sql, in->project, in->name, &in->network, in->arena, err) != STATUS_OK ||
        (network_shows_config(in->caller, in->network.project) && add_gateways(in, err) != STATUS_OK) ||
        (rpc_views_server(in->caller) && !in->network.driver->logical && add_routers(sql, in, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (in->network.driver->spans_cluster) {
        return add_allocated(sql, in, err);
    }
    int status = phased_tasks_load(sql, &network_kind, &in->network.row, PHASED_CREATED, &in->tasks, &in->count, in->arena, err);
    return status == STATUS_OK ? add_static(sql, in, err) : status;
}

/* What members gave out, without what stands there as static already. A member that is away has its leases left out. */
static int add_dynamic(struct rpc_call *call, struct leases *in, struct error *err)
{
    bool clustered = daemon_clustered(the_daemon);
    int status = STATUS_OK;
    size_t fixed = in->out->n_leases;
    struct agent_question *questions = arena_alloc(in->arena, (in->count + 1) * sizeof *questions);
    for (size_t i = 0; i < in->count; i++) {
        questions[i] = (struct agent_question){.member = in->tasks[i].member, .request = in->tasks[i].spec};
    }
    agent_ask_each(questions, in->count, "GetNetworkLeases", 0, in->arena);
    for (size_t i = 0; i < in->count && status == STATUS_OK; i++) {
        if (questions[i].answer == NULL) {
            rpc_warn(call, "The DHCP leases on %s are missing: %s.", in->tasks[i].name, questions[i].err.text);
            continue;
        }
        const Covey__V1__ListNetworkLeasesResponse *found = (const Covey__V1__ListNetworkLeasesResponse *)questions[i].answer;
        for (size_t k = 0; k < found->n_leases && status == STATUS_OK; k++) {
            bool known = false;
            for (size_t f = 0; f < fixed && !known; f++) {
                known = strcmp(in->out->leases[f]->address, found->leases[k]->address) == 0;
            }
            if (!known) {
                status = lease_add(in, found->leases[k]->hostname, found->leases[k]->hwaddr, found->leases[k]->address, "dynamic", clustered ? in->tasks[i].name : "none", err);
            }
        }
    }
    return status;
}

static int keep_leases_of_project(struct sql *sql, void *ud, struct error *err)
{
    struct leases *in = ud;
    return leases_drop_foreign(sql, in->project, !rpc_views_server(in->caller), in->out, in->arena, err);
}

static int list_leases(struct rpc_call *call, const Covey__V1__ListNetworkLeasesRequest *request,
        Covey__V1__ListNetworkLeasesResponse **response, struct error *err, void *ud)
{
    struct leases in = {.arena = rpc_arena(call), .name = request->name, .project = project_or_default(request->project), .caller = rpc_caller(call)};
    in.out = arena_alloc(in.arena, sizeof *in.out);
    covey__v1__list_network_leases_response__init(in.out);
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_leases, &in, NULL, err);
    status = status == STATUS_OK ? add_dynamic(call, &in, err) : status;
    if (status == STATUS_OK && !in.network.driver->spans_cluster) {
        status = daemon_read(the_daemon, DB_LINEARIZABLE, keep_leases_of_project, &in, NULL, err);
    }
    *response = in.out;
    return status;
}

static const struct rpc_binding bindings[] = {
    RPC_METHOD(Api_Networks, ListNetworks, list_networks),
    RPC_METHOD(Api_Networks, GetNetwork, get_network),
    RPC_METHOD(Api_Networks, CreateNetwork, network_create),
    RPC_METHOD(Api_Networks, UpdateNetwork, network_update),
    RPC_METHOD(Api_Networks, RenameNetwork, network_rename),
    RPC_METHOD(Api_Networks, DeleteNetwork, network_delete),
    RPC_METHOD(Api_Networks, GetNetworkState, get_state),
    RPC_METHOD(Api_Networks, ListNetworkLeases, list_leases),
    RPC_METHOD(Api_Networks, ReadNetworks, read_managed),
    RPC_METHOD(Api_Networks, ReadOvnNetworkState, ovn_network_read_state),
    RPC_METHOD(Api_Networks, ListNetworkAllocations, network_list_allocations),
};

static const struct rpc_binding sync_bindings[] = {RPC_METHOD(Internal_Membership, SyncNetworks, network_sync)};

static void bind(struct daemon *daemon)
{
    rpc_bind("covey.v1.Networks", bindings, sizeof bindings / sizeof *bindings, NULL);
    rpc_bind("covey.internal.v1.Membership", sync_bindings, sizeof sync_bindings / sizeof *sync_bindings, NULL);
    lan_members_register();
    acls_bind();
    forwards_bind();
    balancers_bind();
    peers_bind();
    isolation_policy_bind();
    host_use_watch_members(member_addresses_list);
}

static void tick(struct daemon *daemon, bool serves)
{
    if (serves) {
        networks_follow_late_commits();
    }
    overlays_tick(daemon, serves);
    isolation_policy_tick(serves);
}

static const char *online_name(uint64_t id, struct arena *arena)
{
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *member = view_member_by_id(view, id);
    const char *name = member != NULL && member->online ? arena_strdup(arena, member->name) : NULL;
    view_unref(view);
    return name;
}

static void ready(struct daemon *daemon)
{
    host_networks_watch_members(daemon->host, online_name);
    networks_sync(daemon);
}

const struct noun networks_noun = {.bind = bind, .ready = ready, .blocked = ready, .tick = tick, .led = networks_sync_within,
    .joining = &networks_joining};
