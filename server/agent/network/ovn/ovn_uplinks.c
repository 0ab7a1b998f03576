/* Connects uplinks to OVN. ovn-bridge-mappings names a bridge of Open vSwitch for each uplink:
 *
 *   the uplink's interface is      the bridge is
 *   a bridge of Open vSwitch       that bridge
 *   a Linux bridge                 coveyovnXXXXXX, with a veth pair (…a, …b) to the Linux bridge
 *   any other interface            coveyovnXXXXXX, with that interface or its VLAN (…v) as a port
 *
 * The leader's list is stored in networks/.ovn-uplinks.json, which exists until the last uplink has been removed. A
 * bridge's row is inserted before its links are created, and deleted after them, so that a crash leaves no link that
 * nothing refers to. */
#include "ovn_private.h"

#include "server/agent/network/host_use.h"
#include "server/agent/network/interface_users.h"
#include "server/agent/system/link.h"
#include "server/agent/system/sysfs.h"

#include <errno.h>
#include <net/if.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define MAPPINGS_KEY "ovn-bridge-mappings"
#define PROVIDER_PREFIX "covey_" /* distinguishes our mappings from the administrator's */

/* Keys of a bridge's external_ids. */
#define LAYOUT_KEY "covey-uplink" /* everything whose change needs a new bridge */
#define PORT_KEY "covey-port"

enum uplink_kind { UPLINK_OVS_BRIDGE, UPLINK_LINUX_BRIDGE, UPLINK_INTERFACE, UPLINK_VLAN };

struct uplink {
    const char *network, *provider;
    struct network_nic at; /* the interface that the network names */
    enum uplink_kind kind;
    const char *bridge, *port, *layout;
    struct error failure;
};

/* One run of ovn__apply_uplinks(). */
struct run {
    const struct host *host;
    struct arena arena;
    struct local_switch sw;
    const json_t *integration; /* the bridge's row */
    struct uplink *uplinks;
    size_t count;
    json_t *kept; /* has the names of the bridges that can stay as its keys */
};

/* ---- the record: {"integration_bridge": NAME, "uplinks": {NETWORK: PROVIDER}} ---- */

static char *record_path(const struct host *host)
{
    return xasprintf("%s/networks/.ovn-uplinks.json", host->state_dir);
}

/* NULL if there is none. A damaged record counts as empty, until the leader sends the list again. */
static json_t *read_record(const struct host *host)
{
    char *path = record_path(host);
    json_t *record = json_load_file(path, 0, NULL);
    if (record == NULL && access(path, F_OK) == 0) {
        record = json_object();
    }
    free(path);
    return record;
}

/* A `record` of NULL removes the file. */
static int write_record(const struct host *host, const json_t *record, struct error *err)
{
    char *path = record_path(host);
    char *text = record != NULL ? json_dumps(record, JSON_INDENT(1)) : NULL;
    int status = STATUS_OK;
    if (text != NULL) {
        status = file_write_atomic(path, text, strlen(text), 0600, err);
    } else if (unlink(path) < 0 && errno != ENOENT) {
        status = error_errno(err, errno, "Failed to remove %s", path);
    }
    free(text);
    free(path);
    return status;
}

json_t *ovn__list_uplinks(const struct host *host)
{
    json_t *record = read_record(host);
    json_t *uplinks = json_incref(json_object_get(record, "uplinks"));
    json_decref(record);
    return uplinks;
}

/* ---- what each uplink needs ---- */

const char *ovn__uplink_bridge(const char *network, struct arena *arena)
{
    char digest[65];
    sha256_hex(network, strlen(network), digest);
    return arena_printf(arena, "coveyovn%.6s", digest);
}

static void choose_layout(struct run *run, struct uplink *uplink)
{
    struct network_nic *at = &uplink->at;
    const char *vlan = arena_printf(&run->arena, "%s.%s", at->parent, at->vlan);
    if (at->vlan[0] != '\0' && tool__interface(vlan)) { /* The administrator has created it. */
        memcpy(at->parent, vlan, strlen(vlan) + 1);
        at->vlan[0] = '\0';
    }
    uplink->bridge = ovn__uplink_bridge(uplink->network, &run->arena);
    if (at->vlan[0] != '\0') {
        uplink->kind = UPLINK_VLAN;
        uplink->port = arena_printf(&run->arena, "%sv", uplink->bridge);
    } else if (ovs__find_bridge(&run->sw, at->parent) != NULL) {
        uplink->kind = UPLINK_OVS_BRIDGE;
        uplink->bridge = at->parent;
    } else if (sysfs_exists("", "/sys/class/net/%s/bridge", at->parent)) {
        uplink->kind = UPLINK_LINUX_BRIDGE;
        uplink->port = arena_printf(&run->arena, "%sb", uplink->bridge);
    } else {
        uplink->kind = UPLINK_INTERFACE;
        uplink->port = at->parent;
    }
    uplink->layout =
        arena_printf(&run->arena, "%s parent=%s vlan=%s port=%s datapath=%s", uplink->network, at->parent, at->vlan,
                     uplink->port != NULL ? uplink->port : "", ovsdb_row_text(run->integration, "datapath_type"));
}

static int plan_uplink(struct run *run, const struct networks *all, struct uplink *uplink, struct error *err)
{
    struct network *network = NULL;
    HASH_FIND_STR(all->all, uplink->network, network);
    if (network == NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The network does not exist on this member");
    }
    network->driver->describe_nic(network, &uplink->at);
    link__resolve_name(uplink->at.parent, sizeof uplink->at.parent);
    if (!tool__interface(uplink->at.parent)) {
        if (interfaces__check_uplink(run->host, uplink->network, &uplink->at, err) != STATUS_OK) {
            return (int)err->code; /* An instance has it. */
        }
        return error_set(err, STATUS_FAILED_PRECONDITION, "Interface \"%s\" not found", uplink->at.parent);
    }
    choose_layout(run, uplink);
    const json_t *bridge = ovs__find_bridge(&run->sw, uplink->bridge);
    /* Open vSwitch would not notice that a missing link has been created again. */
    if (uplink->kind != UPLINK_OVS_BRIDGE && str_eq(ovs__external_id(bridge, LAYOUT_KEY), uplink->layout) &&
        tool__interface(uplink->port)) {
        json_object_set_new(run->kept, uplink->bridge, json_null());
    }
    return STATUS_OK;
}

static void plan_uplinks(struct run *run, const struct networks *all, json_t *wanted)
{
    const char *network = NULL;
    const json_t *provider = NULL;
    run->uplinks = arena_alloc(&run->arena, (json_object_size(wanted) + 1) * sizeof *run->uplinks);
    json_object_foreach(wanted, network, provider)
    {
        struct uplink *uplink = &run->uplinks[run->count++];
        *uplink = (struct uplink){.network = network, .provider = json_string_value(provider)};
        plan_uplink(run, all, uplink, &uplink->failure);
    }
}

/* ---- bridges ---- */

static int remove_bridge(struct run *run, const json_t *bridge, struct error *err)
{
    const char *port = ovs__external_id(bridge, PORT_KEY);
    if (!str_prefix(port, ovsdb_row_text(bridge, "name"))) {
        ovn__release_link(port);
    } else if (link__delete(port, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *removal =
        ovsdb_mutate("Open_vSwitch", NULL, "bridges", "delete", ovsdb_uuid(ovsdb_row_text(bridge, "_uuid")));
    if (ovs__commit(&run->sw, json_pack("[o]", removal), err) != STATUS_OK) {
        return (int)err->code;
    }
    return ovs__wait(&run->sw, err);
}

static int remove_other_bridges(struct run *run, struct error *err)
{
    for (size_t i = 0; i < json_array_size(run->sw.bridges); i++) {
        const json_t *bridge = json_array_get(run->sw.bridges, i);
        if (*ovs__external_id(bridge, LAYOUT_KEY) != '\0' &&
            json_object_get(run->kept, ovsdb_row_text(bridge, "name")) == NULL &&
            remove_bridge(run, bridge, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* A port of Open vSwitch is of no use to the host, so an interface that the host uses is refused. */
static int check_interface_unused(const char *name, struct error *err)
{
    struct host_use use;
    if (host_use_of_interface(name, HOST_TAKING_UNTAGGED, &use, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (use.need != HOST_NEED_NONE) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Cannot start network as uplink network interface \"%s\" %s",
                         name, use.why);
    }
    return STATUS_OK;
}

static int insert_bridge(struct run *run, const struct uplink *uplink, struct error *err)
{
    if ((uplink->kind != UPLINK_LINUX_BRIDGE &&
         interfaces__check_uplink(run->host, uplink->network, &uplink->at, err) != STATUS_OK) ||
        (uplink->kind == UPLINK_INTERFACE && check_interface_unused(uplink->port, err) != STATUS_OK)) {
        return (int)err->code;
    }
    json_t *operations = json_array();
    json_t *ports = ovsdb_set();
    json_t *ids = ovsdb_map();
    ovs__insert_port(operations, "local", json_pack("{s:s, s:s}", "name", uplink->bridge, "type", "internal"), NULL);
    ovs__insert_port(operations, "uplink", json_pack("{s:s}", "name", uplink->port), NULL);
    ovsdb_set_add(ports, ovsdb_named_uuid("local"));
    ovsdb_set_add(ports, ovsdb_named_uuid("uplink"));
    ovsdb_map_add(ids, LAYOUT_KEY, uplink->layout);
    ovsdb_map_add(ids, PORT_KEY, uplink->port);
    /* ovn-controller joins the bridge to the integration bridge, which needs the same datapath. */
    json_t *row = json_pack("{s:s, s:s, s:o, s:o}", "name", uplink->bridge, "datapath_type",
                            ovsdb_row_text(run->integration, "datapath_type"), "ports", ports, "external_ids", ids);
    json_array_append_new(operations, ovsdb_insert("Bridge", "bridge", row));
    json_array_append_new(operations,
                          ovsdb_mutate("Open_vSwitch", NULL, "bridges", "insert", ovsdb_named_uuid("bridge")));
    return ovs__commit(&run->sw, operations, err);
}

/* ---- links ---- */

static int raise_link(const char *name, const char *mtu, struct error *err)
{
    if (ovn__isolate_link(name, err) != STATUS_OK) {
        return (int)err->code;
    }
    return *mtu != '\0' ? TOOL(err, "ip", "link", "set", "dev", name, "mtu", mtu, "up")
                        : TOOL(err, "ip", "link", "set", "dev", name, "up");
}

static int connect_linux_bridge(struct run *run, const struct uplink *uplink, struct error *err)
{
    uint8_t tail[3];
    random_bytes(tail, sizeof tail);
    const char *outer = arena_printf(&run->arena, "%sa", uplink->bridge);
    const char *mtu = arena_printf(&run->arena, "%lld",
                                   (long long)sysfs_number("", 1500, "/sys/class/net/%s/mtu", uplink->at.parent));
    /* A Linux bridge without an address of its own takes the lowest address of its ports. */
    const char *hwaddr = arena_printf(&run->arena, "fe:16:3e:%02x:%02x:%02x", tail[0], tail[1], tail[2]);
    if (!tool__interface(uplink->port) && TOOL(err, "ip", "link", "add", "dev", outer, "address", hwaddr, "type",
                                               "veth", "peer", "name", uplink->port) != STATUS_OK) {
        return (int)err->code;
    }
    if (ovs__is_userspace(run->integration) && ovn__disable_peer_offload(uplink->port, 0, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (raise_link(uplink->port, mtu, err) != STATUS_OK || raise_link(outer, mtu, err) != STATUS_OK) {
        return (int)err->code;
    }
    return TOOL(err, "ip", "link", "set", "dev", outer, "master", uplink->at.parent);
}

static int create_vlan(const struct uplink *uplink, struct error *err)
{
    const struct network_nic *at = &uplink->at;
    if (TOOL(err, "ip", "link", "set", "dev", at->parent, "up") != STATUS_OK) {
        return (int)err->code;
    }
    if (tool__interface(uplink->port)) {
        return STATUS_OK;
    }
    return TOOL(err, "ip", "link", "add", "link", at->parent, "name", uplink->port, "type", "vlan", "id", at->vlan,
                "gvrp", at->gvrp ? "on" : "off");
}

static bool is_up(const char *name)
{
    char *flags = sysfs_text("", "/sys/class/net/%s/flags", name);
    const bool up = (strtoul(flags, NULL, 16) & IFF_UP) != 0;
    free(flags);
    return up;
}

static int64_t mtu_of(const char *name)
{
    return sysfs_number("", 0, "/sys/class/net/%s/mtu", name);
}

/* Whether the links are as connect_uplink() leaves them. */
static bool are_links_ready(struct run *run, const struct uplink *uplink)
{
    const struct network_nic *at = &uplink->at;
    if (!is_up(uplink->port) || (uplink->kind == UPLINK_VLAN && !is_up(at->parent))) {
        return false;
    }
    if (uplink->kind != UPLINK_LINUX_BRIDGE) {
        return at->mtu[0] == '\0' || mtu_of(uplink->port) == strtol(at->mtu, NULL, 10);
    }
    const char *outer = arena_printf(&run->arena, "%sa", uplink->bridge);
    return is_up(outer) && mtu_of(uplink->port) == mtu_of(at->parent) &&
           sysfs_exists("", "/sys/class/net/%s/brif/%s", at->parent, outer);
}

/* NOT_FOUND, so that a network can be created before the cable is plugged in. */
static int check_carrier(const struct uplink *uplink, struct error *err)
{
    const char *parent = uplink->at.parent;
    if (uplink->kind == UPLINK_LINUX_BRIDGE && !is_up(parent)) {
        return error_set(err, STATUS_NOT_FOUND, "Bridge \"%s\" is down", parent);
    }
    if (uplink->kind != UPLINK_LINUX_BRIDGE && sysfs_number("", 1, "/sys/class/net/%s/carrier", parent) == 0) {
        return error_set(err, STATUS_NOT_FOUND, "Interface \"%s\" has no carrier", parent);
    }
    return STATUS_OK;
}

/* Runs every few seconds, so it starts no program for an uplink that is intact. */
static int connect_uplink(struct run *run, const struct uplink *uplink, struct error *err)
{
    if (uplink->kind == UPLINK_OVS_BRIDGE) {
        return STATUS_OK;
    }
    const bool kept = json_object_get(run->kept, uplink->bridge) != NULL;
    const bool plugged =
        kept && ovn__is_isolated(uplink->port) && ovs__has_working_port(&run->sw, uplink->bridge, uplink->port);
    if (plugged && are_links_ready(run, uplink)) {
        return check_carrier(uplink, err);
    }
    if (kept) {
        log_info("network.ovn_repair", "network=%s interface=%s", uplink->network, uplink->port);
    }
    if ((!kept && insert_bridge(run, uplink, err) != STATUS_OK) ||
        (kept && !plugged && ovs__replug(&run->sw, uplink->bridge, uplink->port, err) != STATUS_OK) ||
        (uplink->kind == UPLINK_VLAN && create_vlan(uplink, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if ((uplink->kind == UPLINK_LINUX_BRIDGE ? connect_linux_bridge(run, uplink, err)
                                             : raise_link(uplink->port, uplink->at.mtu, err)) != STATUS_OK) {
        return (int)err->code;
    }
    return ovs__confirm_interface(&run->sw, run->integration, uplink->port, err);
}

/* ---- mappings ---- */

static int apply_mappings(struct run *run, struct error *err)
{
    const char *before = ovsdb_map_get(run->sw.external_ids, MAPPINGS_KEY);
    struct buf after = {0};
    char *rest = NULL;
    for (const char *one = strtok_r(arena_strdup(&run->arena, before != NULL ? before : ""), ",", &rest); one != NULL;
         one = strtok_r(NULL, ",", &rest)) {
        if (!str_prefix(one, PROVIDER_PREFIX)) {
            buf_printf(&after, "%s%s", after.len > 0 ? "," : "", one);
        }
    }
    for (const struct uplink *one = run->uplinks; one < run->uplinks + run->count; one++) {
        if (one->failure.code == STATUS_OK ||
            (one->bridge != NULL && json_object_get(run->kept, one->bridge) != NULL)) {
            buf_printf(&after, "%s%s:%s", after.len > 0 ? "," : "", one->provider, one->bridge);
        }
    }
    int status = STATUS_OK;
    if (!str_eq(before, after.data)) {
        json_t *entry = ovsdb_map();
        if (after.len > 0) {
            ovsdb_map_add(entry, MAPPINGS_KEY, after.data);
        }
        json_t *removal = ovsdb_mutate("Open_vSwitch", NULL, "external_ids", "delete", json_string(MAPPINGS_KEY));
        json_t *insertion = ovsdb_mutate("Open_vSwitch", NULL, "external_ids", "insert", entry);
        status = ovs__commit(&run->sw, json_pack("[oo]", removal, insertion), err);
    }
    buf_free(&after);
    return status;
}

/* ---- all uplinks ---- */

/* Returns the errors that concern all uplinks. The failure of one uplink does not stop the others. */
static int run_record(struct run *run, const struct host *host, const json_t *record, struct error *err)
{
    json_t *wanted = json_object_get(record, "uplinks");
    const char *integration = json_string_value(json_object_get(record, "integration_bridge"));
    if (ovs__open(&run->sw, err) != STATUS_OK ||
        (json_object_size(wanted) > 0 && ovs__check(&run->sw, integration, err) != STATUS_OK)) {
        return (int)err->code;
    }
    run->integration = ovs__find_bridge(&run->sw, integration);
    plan_uplinks(run, host->networks, wanted);
    if (remove_other_bridges(run, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (struct uplink *one = run->uplinks; one < run->uplinks + run->count; one++) {
        if (one->failure.code == STATUS_OK) {
            connect_uplink(run, one, &one->failure);
        }
    }
    if (apply_mappings(run, err) != STATUS_OK) {
        return (int)err->code;
    }
    return run->count == 0 ? write_record(host, NULL, err) : STATUS_OK;
}

int ovn__apply_uplinks(struct host *host, struct error *err)
{
    json_t *record = read_record(host);
    if (record == NULL) {
        return STATUS_OK;
    }
    struct run run = {.host = host, .kept = json_object()};
    arena_init(&run.arena);
    int status = run_record(&run, host, record, err);
    for (size_t i = 0; i < run.count && (status == STATUS_OK || status == STATUS_NOT_FOUND); i++) {
        if (run.uplinks[i].failure.code != STATUS_OK) { /* A missing carrier must not hide a refusal. */
            *err = run.uplinks[i].failure;
            err->code = err->code == STATUS_NOT_FOUND ? STATUS_NOT_FOUND : STATUS_FAILED_PRECONDITION;
            status = error_prefix(err, "Failed to connect uplink \"%s\"", run.uplinks[i].network);
        }
    }
    if (status != STATUS_OK) {
        ovn__repair_later(host);
    }
    ovs__close(&run.sw);
    arena_clear(&run.arena);
    json_decref(run.kept);
    json_decref(record);
    return status;
}

static int check_request(const Covey__Internal__V1__SetUplinksRequest *request, struct error *err)
{
    if (request->n_uplinks > HOST_NETWORKS_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "A member can have at most %d uplinks", HOST_NETWORKS_MAX);
    }
    if (!utf8_valid(request->integration_bridge, strlen(request->integration_bridge))) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The name of the integration bridge is not UTF-8");
    }
    for (size_t i = 0; i < request->n_uplinks; i++) {
        const char *provider = request->uplinks[i]->provider;
        if (!str_prefix(provider, PROVIDER_PREFIX) || !host__name_ok(provider)) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid provider name \"%.64s\"", provider);
        }
        if (network_name_check(request->uplinks[i]->network, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int ovn__set_uplinks(struct host *host, const Covey__Internal__V1__SetUplinksRequest *request, struct error *err)
{
    if (check_request(request, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *uplinks = json_object();
    for (size_t i = 0; i < request->n_uplinks; i++) {
        json_object_set_new(uplinks, request->uplinks[i]->network, json_string(request->uplinks[i]->provider));
    }
    json_t *before = read_record(host);
    json_t *record = json_pack("{s:s, s:o}", "integration_bridge", request->integration_bridge, "uplinks", uplinks);
    int status = STATUS_OK;
    if (before != NULL ? !json_equal(before, record) : request->n_uplinks > 0) {
        status = write_record(host, record, err);
    }
    json_decref(record);
    json_decref(before);
    if (status != STATUS_OK) {
        return status;
    }
    return ovn__apply_uplinks(host, err);
}

void ovn__follow_network(struct host *host, const char *name)
{
    struct error err = ERROR_INIT;
    struct network *network = NULL;
    json_t *record = read_record(host);
    json_t *uplinks = json_object_get(record, "uplinks");
    if (json_object_get(uplinks, name) != NULL) {
        HASH_FIND_STR(host->networks->all, name, network);
        if (network == NULL) { /* A member that leaves the cluster gets no new list. */
            json_object_del(uplinks, name);
        }
        if ((network == NULL && write_record(host, record, &err) != STATUS_OK) ||
            ovn__apply_uplinks(host, &err) != STATUS_OK) {
            log_warn("network.ovn", "network=%s text=\"%s\"", name, err.text);
        }
    }
    json_decref(record);
}
