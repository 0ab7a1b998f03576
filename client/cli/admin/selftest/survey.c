/* Finds what the selftest can check, and the facts about each member for the report. The facts are chosen one by one,
 * so that the report has no secrets, serial numbers or addresses of hosts. */
#include "selftest.h"

#include "proto/core/cleanup.h"
#include <stdcountof.h>
#include <string.h>
#include <sys/utsname.h>

static bool is_on(const json_t *config, const char *key, bool fallback)
{
    bool value = fallback;
    return parse_bool(json_text(config, key), &value) == 0 ? value : fallback;
}

static const char *or_unknown(const char *text)
{
    return *text != '\0' ? text : "unknown";
}

/* ---- members ---- */

/* Turns "lxc | qemu" and "5.0 | 7.2" into "lxc 5.0, qemu 7.2". */
static void add_drivers(const char *names, const char *versions, struct buf *out)
{
    static const char separator[] = " | ";
    while (*names != '\0') {
        const char *name_end = strstr(names, separator), *version_end = strstr(versions, separator);
        const size_t name_length = name_end != NULL ? (size_t)(name_end - names) : strlen(names);
        const size_t version_length = version_end != NULL ? (size_t)(version_end - versions) : strlen(versions);
        buf_printf(out, "%.*s %.*s, ", (int)name_length, names, (int)version_length, versions);
        names += name_length + (name_end != NULL ? strlen(separator) : 0);
        versions += version_length + (version_end != NULL ? strlen(separator) : 0);
    }
}

static void add_hardware(const struct selftest *test, const char *target, struct buf *out)
{
    AUTO(selftest__release_json) json_t *resources = NULL;
    struct error err = ERROR_INIT;
    if (client_call(test->client, "Server/GetResources", json_pack("{s:s}", "target", target), &resources, &err) !=
        STATUS_OK) {
        buf_printf(out, "  Hardware:  unknown: %s\n", err.text);
        return;
    }
    const json_t *cpu = json_object_get(resources, "cpu"), *system = json_object_get(resources, "system");
    const json_t *firmware = json_object_get(system, "firmware");
    buf_printf(out, "  Hardware:  %lld CPUs (%s), %lld MiB; type %s\n",
               (long long)json_integer_value(json_object_get(cpu, "total")),
               or_unknown(json_text(json_array_get(json_object_get(cpu, "sockets"), 0), "name")),
               (long long)(json_integer_value(json_object_get(json_object_get(resources, "memory"), "total")) >> 20),
               or_unknown(json_text(system, "type")));
    if (*json_text(firmware, "vendor") != '\0') {
        buf_printf(out, "  Firmware:  %s %s of %s\n", json_text(firmware, "vendor"), json_text(firmware, "version"),
                   json_text(firmware, "date"));
    }
}

static void describe_member(struct selftest *test, struct selftest_member *member, const char *target,
                            const json_t *server)
{
    const json_t *environment = json_object_get(server, "environment");
    AUTO(buf_free) struct buf facts = {0};
    member->runs_machines = strstr(json_text(environment, "driver"), "qemu") != NULL;
    buf_printf(&facts, "  Software:  covey %s on %s %s, Linux %s (%s)\n",
               or_unknown(json_text(environment, "covey_version")), json_text(environment, "os_name"),
               json_text(environment, "os_version"), json_text(environment, "kernel_version"),
               json_text(environment, "kernel_architecture"));
    add_hardware(test, target, &facts);
    buf_puts(&facts, "  Drivers:   ");
    add_drivers(json_text(environment, "driver"), json_text(environment, "driver_version"), &facts);
    add_drivers(json_text(environment, "storage"), json_text(environment, "storage_version"), &facts);
    const bool emulates = is_on(json_object_get(server, "config"), "vm.emulation", false);
    const char *acceleration = emulates ? "emulation (vm.emulation)" : "KVM";
    buf_printf(&facts, "firewall %s\n  Machines:  %s\n", json_text(environment, "firewall"),
               member->runs_machines ? acceleration : "not available");
    member->facts = arena_strdup(&test->arena, facts.data);
}

static void survey_member(struct selftest *test, struct selftest_member *member, const char *status)
{
    AUTO(selftest__release_json) json_t *server = NULL;
    const char *target = test->clustered ? member->name : "";
    struct error err = ERROR_INIT;
    struct utsname here;
    if (!str_eq(status, "Online")) {
        member->obstacle = arena_printf(&test->arena, "the member's status is %s", status);
        return;
    }
    if (client_call(test->client, "Server/GetServer",
                    json_pack("{s:s, s:b}", "target", target, "with_covey_version", 1), &server, &err) != STATUS_OK) {
        member->obstacle = arena_printf(&test->arena, "the member does not answer: %s", err.text);
        return;
    }
    describe_member(test, member, target, server);
    const json_t *environment = json_object_get(server, "environment");
    if (uname(&here) == 0 && !str_eq(here.machine, json_text(environment, "kernel_architecture"))) {
        member->obstacle = "the member has another architecture; run the selftest there";
    }
}

static int survey_members(struct selftest *test, struct error *err)
{
    AUTO(selftest__release_json) json_t *server = NULL, *list = NULL;
    int status = client_call(test->client, "Server/GetServer", NULL, &server, err);
    const json_t *environment = json_object_get(server, "environment");
    test->clustered = json_is_true(json_object_get(environment, "server_clustered"));
    if (test->clustered) {
        status = client_call(test->client, "Cluster/ListMembers", json_pack("{s:i}", "recursion", 1), &list, err);
    } else {
        list = json_pack("{s:[{s:s, s:s}]}", "members", "server_name", json_text(environment, "server_name"), "status",
                         "Online");
    }
    if (status != STATUS_OK) {
        return status;
    }
    const json_t *members = json_object_get(list, "members");
    test->member_count = json_array_size(members);
    test->members = arena_alloc(&test->arena, test->member_count * sizeof *test->members);
    for (size_t i = 0; i < test->member_count; i++) {
        const json_t *member = json_array_get(members, i);
        test->members[i].name = arena_strdup(&test->arena, json_text(member, "server_name"));
        survey_member(test, &test->members[i], json_text(member, "status"));
    }
    return STATUS_OK;
}

/* ---- the pool and the network ---- */

static int survey_pool(struct selftest *test, const json_t *root, struct error *err)
{
    AUTO(selftest__release_json) json_t *pool = NULL;
    const char *given = cli_flag(test->cli, "storage"), *name = given != NULL ? given : json_text(root, "pool");
    if (*name == '\0') {
        test->pool_description = "the default profile has no root disk; name a pool with --storage";
        return STATUS_OK;
    }
    const int status =
        client_call(test->client, "StoragePools/GetStoragePool", json_pack("{s:s}", "name", name), &pool, err);
    if (status == STATUS_NOT_FOUND && given == NULL) {
        test->pool_description = arena_printf(&test->arena, "the default profile's pool %s does not exist", name);
        return STATUS_OK;
    }
    if (status != STATUS_OK) {
        return error_prefix(err, "Cannot use the storage pool \"%s\"", name);
    }
    if (!str_eq(json_text(pool, "status"), "Created")) {
        test->pool_description =
            arena_printf(&test->arena, "the status of pool %s is %s", name, json_text(pool, "status"));
        return STATUS_OK;
    }
    test->pool = arena_strdup(&test->arena, name);
    test->pool_driver = arena_strdup(&test->arena, json_text(pool, "driver"));
    test->pool_description = arena_printf(&test->arena, "%s (%s)", name, test->pool_driver);
    return STATUS_OK;
}

static void read_managed_network(struct selftest *test, const char *type, const json_t *config)
{
    struct selftest_network *network = &test->network;
    const char *address = json_text(config, "ipv4.address"), *domain = json_text(config, "dns.domain");
    const char *dns_mode = json_text(config, "dns.mode");
    const bool is_bridge = str_eq(type, "bridge"), is_overlay = str_eq(json_text(config, "bridge.mode"), "overlay");
    network->description = arena_printf(&test->arena, "%s (%s)", network->description, is_overlay ? "overlay" : type);
    network->spans_members = !is_bridge || is_overlay;
    network->has_acls = *json_text(config, "security.acls") != '\0';
    if (strchr(address, '/') == NULL || !is_on(config, "ipv4.dhcp", true)) {
        return;
    }
    network->gateway = arena_strndup(&test->arena, address, strcspn(address, "/"));
    if (is_bridge && (*dns_mode == '\0' || str_eq(dns_mode, "managed")) &&
        *json_text(config, "dns.nameservers") == '\0') {
        network->domain = *domain != '\0' ? arena_strdup(&test->arena, domain) : "lxd";
    }
}

/* Returns a NIC in the same network, without the addresses and rules that belong to the profile's own instances. */
static json_t *copy_nic(const json_t *nic)
{
    static const char *const keys[] = {"network", "nictype", "parent", "vlan", "mtu"};
    json_t *copy = json_pack("{s:s, s:s}", "type", "nic", "name", "eth0");
    for (size_t i = 0; i < countof(keys); i++) {
        if (*json_text(nic, keys[i]) != '\0') {
            json_object_set_new(copy, keys[i], json_string(json_text(nic, keys[i])));
        }
    }
    return copy;
}

/* Other types take an interface away from the host, or need addresses from the user. */
static bool is_shareable(const char *type)
{
    return str_eq(type, "bridge") || str_eq(type, "bridged") || str_eq(type, "ovn") || str_eq(type, "macvlan");
}

static int survey_network(struct selftest *test, const json_t *nic, struct error *err)
{
    AUTO(selftest__release_json) json_t *found = NULL;
    struct selftest_network *network = &test->network;
    const char *given = cli_flag(test->cli, "network"), *nictype = given != NULL ? "" : json_text(nic, "nictype");
    const char *name = given != NULL ? given : json_text(nic, *nictype != '\0' ? "parent" : "network");
    if (*name == '\0') {
        network->description = "the default profile has no NIC in a network; name one with --network";
        return STATUS_OK;
    }
    const int status = client_call(test->client, "Networks/GetNetwork", json_pack("{s:s}", "name", name), &found, err);
    if (status == STATUS_NOT_FOUND && given == NULL) {
        network->description = arena_printf(&test->arena, "the default profile's network %s does not exist", name);
        return STATUS_OK;
    }
    if (status != STATUS_OK) {
        return error_prefix(err, "Cannot use the network \"%s\"", name);
    }
    const bool managed = json_is_true(json_object_get(found, "managed"));
    const char *type = *nictype != '\0' ? nictype : json_text(found, "type");
    if (!is_shareable(type)) {
        network->description = arena_printf(&test->arena, "the selftest uses no network of type %s", type);
        return STATUS_OK;
    }
    if (managed && !str_eq(json_text(found, "status"), "Created")) {
        network->description =
            arena_printf(&test->arena, "the status of network %s is %s", name, json_text(found, "status"));
        return STATUS_OK;
    }
    if (given == NULL) {
        network->nic = copy_nic(nic);
    } else if (managed) {
        network->nic = json_pack("{s:s, s:s, s:s}", "type", "nic", "name", "eth0", "network", name);
    } else {
        network->nic =
            json_pack("{s:s, s:s, s:s, s:s}", "type", "nic", "name", "eth0", "nictype", "bridged", "parent", name);
    }
    if (managed && !str_eq(nictype, "macvlan")) {
        network->description = name;
        read_managed_network(test, json_text(found, "type"), json_object_get(found, "config"));
    } else {
        network->description = arena_printf(&test->arena, "%s (%s, not managed)", name, type);
        network->spans_members = true;
    }
    return STATUS_OK;
}

int selftest__survey(struct selftest *test, struct error *err)
{
    AUTO(selftest__release_json) json_t *profile = NULL;
    json_t *device = NULL, *root = NULL, *nic = NULL;
    const char *name = NULL;
    if (survey_members(test, err) != STATUS_OK ||
        client_call(test->client, "Profiles/GetProfile", json_pack("{s:s}", "name", "default"), &profile, err) !=
            STATUS_OK) {
        return (int)err->code;
    }
    json_object_foreach(json_object_get(profile, "devices"), name, device)
    {
        if (str_eq(json_text(device, "type"), "disk") && str_eq(json_text(device, "path"), "/")) {
            root = device;
        } else if (str_eq(json_text(device, "type"), "nic") && (nic == NULL || str_eq(name, "eth0"))) {
            nic = device;
        }
    }
    const int status = survey_pool(test, root, err);
    if (status != STATUS_OK) {
        return status;
    }
    return survey_network(test, nic, err);
}
