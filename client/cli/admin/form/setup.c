/* Surveys and sets up the first host through its daemon's API; see setup.h. */
#include "setup.h"

#include "client/cli/core/call.h"
#include "client/cli/core/conflicts.h"
#include "disks.h"
#include "inspect.h"
#include "proto/core/cleanup.h"
#include <stdcountof.h>
#include <string.h>

enum { TUNNEL_PORT_DEFAULT = 4789 };

static bool is_clustered(const struct plan *plan)
{
    return json_object_size(plan->members) > 0;
}

/* Returns a field of the preseed's `storage` or `network` section, or NULL. */
static json_t *preseed_field(const struct form *form, const char *section, const char *field)
{
    return json_object_get(json_object_get(form->preseed, section), field);
}

/* Sets *object to NULL if the object does not exist. */
static int get_optional(struct form *form, const char *method, const char *name, json_t **object, struct error *err)
{
    int status = client_call(form->daemon, method, json_pack("{s:s}", "name", name), object, err);
    if (status)
        *object = NULL;
    if (status != STATUS_NOT_FOUND)
        return status;
    *err = (struct error)ERROR_INIT;
    return STATUS_OK;
}

/* An interrupted creation leaves a pool or network pending or errored, and creating it again completes it. */
static bool needs_creation(const json_t *object)
{
    return !object || str_eq(json_text(object, "status"), "Pending") || str_eq(json_text(object, "status"), "Errored");
}

/* Returns the name of the profile's root disk or first NIC, or NULL. */
static const char *find_device(const json_t *profile, const char *type)
{
    const char *name;
    json_t *device;
    json_object_foreach(json_object_get(profile, "devices"), name, device)
    {
        if (str_eq(json_text(device, "type"), type) && (str_eq(type, "nic") || str_eq(json_text(device, "path"), "/")))
            return name;
    }
    return NULL;
}

/* Returns an option of the device that find_device() selects, or NULL if there is no such device. */
static const char *device_option(struct form *form, const json_t *profile, const char *type, const char *option)
{
    const char *name = find_device(profile, type);
    return name ? arena_strdup(&form->arena,
                               json_text(json_object_get(json_object_get(profile, "devices"), name), option))
                : NULL;
}

/* ---- the survey ---- */

static int survey_pool(struct form *form, const json_t *profile, struct plan *plan, struct error *err)
{
    const char *wanted = json_string_value(preseed_field(form, "storage", "name"));
    const char *current = device_option(form, profile, "disk", "pool");
    json_t *pool = NULL;
    /* A cluster that was formed with Ceph has its root disks there, but a host's --disk is still for the local pool. */
    if (!wanted && str_eq(current, "ceph") &&
        get_optional(form, "StoragePools/GetStoragePool", FORM_DEFAULT_POOL, &pool, err))
        return (int)err->code;
    form->pool = plan->pool = wanted ? wanted : current && !pool ? current : FORM_DEFAULT_POOL;
    json_decref(pool);
    plan->preseed = form->preseed;
    plan->driver = form->wants_xfs ? FORM_XFS : form_pool_driver(json_object_get(form->preseed, "storage"));
    plan->add_root_disk = !current || (!is_clustered(plan) && !str_eq(current, plan->pool));
    if (get_optional(form, "StoragePools/GetStoragePool", plan->pool, &pool, err))
        return (int)err->code;
    plan->create_pool = needs_creation(pool);
    if (pool && !plan->driver)
        plan->driver = arena_strdup(&form->arena, form_pool_driver(pool));
    json_decref(pool);
    return STATUS_OK;
}

static unsigned read_number(const json_t *config, const char *key, unsigned otherwise)
{
    int64_t number;
    return parse_i64(json_text(config, key), 1, UINT16_MAX, &number) == 0 ? (unsigned)number : otherwise;
}

/* An existing overlay may have a smaller MTU than this host, because of another member. */
static int read_overlay_mtu(struct form *form, struct plan *plan, struct error *err)
{
    json_t *state;
    if (get_optional(form, "Networks/GetNetworkState", plan->network, &state, err))
        return (int)err->code;
    plan->overlay_mtu = (unsigned)json_integer_value(json_object_get(state, "mtu"));
    json_decref(state);
    return STATUS_OK;
}

/* `address` is the member's cluster address. One that an overlay cannot use is reported when the network is created. */
static int add_tunnel_end(struct form *form, struct plan *plan, const char *member, const char *address,
                          struct error *err)
{
    json_t *network = NULL;
    union ip_address ip;
    json_t *request = json_pack("{s:s,s:s}", "name", plan->network, "target", is_clustered(plan) ? member : "");
    const int status = client_call(form->daemon, "Networks/GetNetwork", request, &network, err);
    if (status && status != STATUS_NOT_FOUND)
        return error_prefix(err, "Cannot read the network of %s", member);
    *err = (struct error)ERROR_INIT;
    const char *configured = json_text(json_object_get(network, "config"), "overlay.address");
    if (ip_parse(*configured ? configured : address, 0, &ip))
        json_object_set_new(plan->tunnel_ends, member, json_string(ip_text(&ip, 0, &form->arena)));
    json_decref(network);
    return STATUS_OK;
}

static int list_tunnel_ends(struct form *form, struct plan *plan, struct error *err)
{
    json_t *reply, *member;
    size_t index;
    int status = STATUS_OK;
    plan->tunnel_ends = json_object();
    if (!is_clustered(plan))
        return add_tunnel_end(form, plan, form->name, form->member_address, err);
    if (client_call(form->daemon, "Cluster/ListMembers", json_pack("{s:i}", "recursion", 1), &reply, err))
        return (int)err->code;
    json_array_foreach(json_object_get(reply, "members"), index, member)
    {
        const char *name = json_text(member, "server_name");
        if (status == STATUS_OK && !str_eq(json_text(member, "status"), "Offline"))
            status = add_tunnel_end(form, plan, name, json_text(plan->members, name), err);
    }
    json_decref(reply);
    return status;
}

static int survey_tunnel(struct form *form, const json_t *config, struct plan *plan, struct error *err)
{
    (void)parse_bool(json_text(config, "overlay.encryption"), &plan->encrypted); /* an unset key leaves it false */
    plan->overlay_mtu = plan->fixed_mtu = read_number(config, "bridge.mtu", 0);
    if (!plan->overlay)
        return STATUS_OK;
    plan->tunnel_port = read_number(config, "overlay.port", TUNNEL_PORT_DEFAULT);
    if (!plan->create_network && is_clustered(plan) && read_overlay_mtu(form, plan, err))
        return (int)err->code;
    return list_tunnel_ends(form, plan, err);
}

/* An existing cluster keeps the NIC of its default profile, because instances depend on it. */
static int survey_network(struct form *form, const json_t *profile, struct plan *plan, struct error *err)
{
    const char *wanted = json_string_value(preseed_field(form, "network", "name"));
    const char *current = device_option(form, profile, "nic", "network");
    const bool keep_nic = current && is_clustered(plan);
    json_t *network;
    if (json_is_false(preseed_field(form, "network", "enabled")) || (keep_nic && !wanted && !*current))
        return STATUS_OK;
    plan->network = wanted ? wanted : keep_nic ? current : FORM_DEFAULT_NETWORK;
    plan->add_nic = !keep_nic && !str_eq(current, plan->network);
    if (get_optional(form, "Networks/GetNetwork", plan->network, &network, err))
        return (int)err->code;
    const bool exists = json_is_true(json_object_get(network, "managed"));
    const json_t *config = exists ? json_object_get(network, "config") : preseed_field(form, "network", "config");
    plan->create_network = !exists || needs_creation(network);
    plan->overlay = plan->create_network || str_eq(json_text(config, "bridge.mode"), "overlay");
    plan->network_config = exists ? NULL : config;
    plan->may_encrypt = !exists && !json_object_get(config, "overlay.encryption");
    int status = survey_tunnel(form, config, plan, err);
    bool wants_encryption = false;
    (void)parse_bool(json_text(preseed_field(form, "network", "config"), "overlay.encryption"), &wants_encryption);
    if (status == STATUS_OK && wants_encryption && !plan->encrypted)
        status = error_set(err, STATUS_FAILED_PRECONDITION,
                           "The preseed has overlay.encryption=true, but the existing network \"%s\" is not encrypted; "
                           "first run \"covey network set %s overlay.encryption=true\"",
                           plan->network, plan->network);
    json_decref(network);
    return status;
}

int setup_survey(struct form *form, struct plan *plan, struct error *err)
{
    json_t *profile;
    if (client_call(form->daemon, "Profiles/GetProfile", json_pack("{s:s}", "name", "default"), &profile, err))
        return (int)err->code;
    const bool failed = survey_pool(form, profile, plan, err) || survey_network(form, profile, plan, err);
    json_decref(profile);
    return failed ? (int)err->code : STATUS_OK;
}

/* ---- the steps ---- */

static int configure_server(struct form *form, const struct plan *plan, struct error *err)
{
    json_t *server, *config = json_object();
    if (client_call(form->daemon, "Server/GetServer", NULL, &server, err)) {
        json_decref(config);
        return (int)err->code;
    }
    if (!is_clustered(plan)) {
        if (!*json_text(json_object_get(server, "config"), "core.https_address"))
            json_object_set_new(config, "core.https_address", json_string(form->member_address));
        json_object_set_new(config, "cluster.https_address", json_string(form->member_address));
        if (!*json_text(json_object_get(server, "config"), "cluster.evacuation_parallelism"))
            json_object_set_new(config, "cluster.evacuation_parallelism", json_string("4"));
    }
    json_decref(server);
    json_object_update(config, json_object_get(form->preseed, "config"));
    return client_call(form->daemon, "Server/UpdateServer",
                       json_pack("{s:o,s:s}", "config", config, "update_mask", "config"), NULL, err);
}

/* Creates a pool or network, or completes an errored one, which already has its configuration. Consumes the request. */
static int create_object(struct form *form, const char *get, const char *create, json_t *request, struct error *err)
{
    json_t *existing;
    if (get_optional(form, get, json_text(request, "name"), &existing, err)) {
        json_decref(request);
        return (int)err->code;
    }
    if (str_eq(json_text(existing, "status"), "Errored"))
        json_object_del(request, "config");
    json_decref(existing);
    return client_call(form->daemon, create, request, NULL, err);
}

/* The first phase of creating a pool in a cluster: each member gets its own keys. */
static int define_pool_on_members(struct form *form, const struct plan *plan, json_t *own_config, struct error *err)
{
    const char *member;
    json_t *address;
    json_object_foreach(plan->members, member, address)
    {
        json_t *request =
            json_pack("{s:s,s:s,s:s}", "name", plan->pool, "driver", plan_api_driver(plan), "target", member);
        if (str_eq(member, form->name))
            json_object_set(request, "config", own_config);
        int status = client_call(form->daemon, "StoragePools/CreateStoragePool", request, NULL, err);
        if (status && status != STATUS_ALREADY_EXISTS)
            return status;
    }
    return STATUS_OK;
}

static int create_pool(struct form *form, const struct plan *plan, struct error *err)
{
    if (!plan->create_pool)
        return STATUS_OK;
    cli_say(form->cli, "  creating the storage pool %s\n", plan->pool);
    if (disk_wipe_if_asked(form, err))
        return (int)err->code;
    json_t *config = own_pool_config(form, plan->hosts[0].facts);
    if (define_pool_on_members(form, plan, config, err)) {
        json_decref(config);
        return (int)err->code;
    }
    if (is_clustered(plan))
        json_object_clear(config);
    json_object_update_missing(config, preseed_field(form, "storage", "config"));
    if (str_eq(plan->driver, FORM_XFS))
        json_object_set_new(config, "dir.filesystem", json_string("xfs"));
    return create_object(
        form, "StoragePools/GetStoragePool", "StoragePools/CreateStoragePool",
        json_pack("{s:s,s:s,s:o}", "name", plan->pool, "driver", plan_api_driver(plan), "config", config), err);
}

static int create_network(struct form *form, const struct plan *plan, struct error *err)
{
    if (!plan->create_network)
        return STATUS_OK;
    json_t *config = json_pack("{s:s}", "bridge.mode", "overlay");
    json_object_update_missing(config, preseed_field(form, "network", "config"));
    if (plan->may_encrypt && plan->encrypted)
        json_object_set_new(config, "overlay.encryption", json_string("true"));
    json_t *created = NULL;
    if (create_object(form, "Networks/GetNetwork", "Networks/CreateNetwork",
                      json_pack("{s:s,s:o}", "name", plan->network, "config", config), err) ||
        get_optional(form, "Networks/GetNetwork", plan->network, &created, err))
        return (int)err->code;
    config = json_object_get(created, "config");
    cli_say(form->cli, "  created the network %s (IPv4 %s, IPv6 %s)\n", plan->network,
            json_text(config, "ipv4.address"), json_text(config, "ipv6.address"));
    json_decref(created);
    return STATUS_OK;
}

static int create_lan(struct form *form, const struct plan *plan, struct error *err)
{
    if (!plan->create_lan)
        return STATUS_OK;
    cli_say(form->cli, "  creating the network " FORM_DEFAULT_LAN "\n");
    return create_object(form, "Networks/GetNetwork", "Networks/CreateNetwork",
                         json_pack("{s:s,s:s,s:{s:s}}", "name", FORM_DEFAULT_LAN, "type", "physical", "config",
                                   "parent", plan->hosts[0].facts->lan_bridge),
                         err);
}

/* Replaces the device that find_device() selects, or adds one under `name`. Consumes `device`. */
static void put_device(json_t *profile, const char *name, json_t *device)
{
    const char *existing = find_device(profile, json_text(device, "type"));
    json_object_set_new(json_object_get(profile, "devices"), existing ? existing : name, device);
}

static int update_profile_once(struct form *form, const struct plan *plan, struct error *err)
{
    json_t *profile = NULL;
    AUTO(free_memory) char *etag = NULL;
    if (client_call_etag(form->daemon, "Profiles/GetProfile", json_pack("{s:s}", "name", "default"), &profile, &etag,
                         err))
        return (int)err->code;
    json_object_set_new(profile, "if_match", json_string(etag));
    if (plan->add_root_disk)
        put_device(profile, "root", json_pack("{s:s,s:s,s:s}", "type", "disk", "path", "/", "pool", plan->pool));
    if (plan->add_nic)
        put_device(profile, "eth0",
                   json_pack("{s:s,s:s,s:s}", "type", "nic", "name", "eth0", "network", plan->network));
    return client_call(form->daemon, "Profiles/UpdateProfile", profile, NULL, err);
}

static int update_profile(struct form *form, const struct plan *plan, struct error *err)
{
    struct conflicts conflicts = {0};
    int status = STATUS_OK;
    if (!plan->add_root_disk && !plan->add_nic)
        return STATUS_OK;
    do {
        status = update_profile_once(form, plan, err);
    } while (conflicts_retry(&conflicts, status, err));
    return status;
}

static int enable_clustering(struct form *form, const struct plan *plan, struct error *err)
{
    if (is_clustered(plan))
        return STATUS_OK;
    cli_say(form->cli, "  creating the cluster\n");
    return cli_call_wait(form->cli, form->daemon, "Cluster/UpdateCluster",
                         json_pack("{s:s,s:b}", "server_name", form->name, "enabled", 1), NULL, err);
}

int setup_apply(struct form *form, const struct plan *plan, struct error *err)
{
    static const struct {
        int (*run)(struct form *form, const struct plan *plan, struct error *err);
        const char *what, *crash_point;
    } steps[] = {
        {configure_server, "configure the server", "form:configured"},
        /* The network comes first, so that no disk is wiped if the daemon refuses the network's keys. */
        {create_network, "create the network", "form:network"},
        {create_lan, "create the network " FORM_DEFAULT_LAN, "form:lan"},
        {create_pool, "create the storage pool", "form:pool"},
        {update_profile, "update the default profile", "form:profile"},
        {enable_clustering, "enable clustering", "form:enabled"},
    };
    cli_say(form->cli, "Setting up %s.\n", form->name);
    for (size_t i = 0; i < countof(steps); i++) {
        if (steps[i].run(form, plan, err))
            return error_prefix(err, "Failed to %s on %s", steps[i].what, form->name);
        crash_point(steps[i].crash_point);
    }
    return STATUS_OK;
}
