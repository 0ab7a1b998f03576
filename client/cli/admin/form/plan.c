/* Checks and describes the plan; see plan.h. */
#include "plan.h"

#include "addresses.h"
#include "client/cli/core/output.h"
#include "inspect.h"
#include "preseed_file.h"
#include "proto/core/time_units.h"
#include "server/model/network_rules.h"
#include "server/model/storage/mirror_source.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

enum { MTU_DEFAULT = 1500, MTU_MAX = 65535, IPV6_MTU_MIN = 1280 };
enum { VXLAN_OVERHEAD_IPV4 = 50, VXLAN_OVERHEAD_IPV6 = 70, ESP_OVERHEAD = 50 };

void plan_add_problem(struct plan *plan, const char *host, const char *format, ...)
{
    struct error problem = ERROR_INIT;
    va_list arguments;
    va_start(arguments, format);
    error_vset(&problem, STATUS_FAILED_PRECONDITION, format, arguments);
    va_end(arguments);
    buf_printf(&plan->problems, "  %s: %s\n", host, problem.text);
}

/* ---- storage ---- */

static bool supports_driver(const FormFacts *facts, const char *driver)
{
    for (size_t i = 0; i < facts->n_drivers; i++) {
        if (str_eq(facts->drivers[i], driver))
            return true;
    }
    return false;
}

/* Prefers btrfs. A named disk needs it, and a host that already has the pool fixes the choice. */
static const char *choose_driver(const struct plan *plan)
{
    bool any_disk = false, all_btrfs = true;
    for (size_t i = 0; i < plan->host_count; i++) {
        const FormFacts *facts = plan->hosts[i].facts;
        if (facts_pool_driver(facts, plan->pool))
            return facts_pool_driver(facts, plan->pool);
        any_disk |= *facts->disk != '\0';
        all_btrfs &= supports_driver(facts, "btrfs") && facts->loop_btrfs;
    }
    return any_disk || all_btrfs ? "btrfs" : "dir";
}

static bool driver_takes_disks(const char *driver)
{
    return str_eq(driver, "btrfs") || str_eq(driver, "lvm") || str_eq(driver, "zfs") || str_eq(driver, FORM_XFS);
}

const char *plan_api_driver(const struct plan *plan)
{
    return str_eq(plan->driver, FORM_XFS) ? "dir" : plan->driver;
}

static void check_disk(struct plan *plan, const FormFacts *facts)
{
    const char *name = facts->name, *disk = facts->disk;
    if (!driver_takes_disks(plan->driver)) {
        plan_add_problem(plan, name, "cannot use %s, because the %s driver takes no disk", disk, plan->driver);
    } else if (source_is_mirror(disk) && !driver_takes_mirror(plan->driver)) {
        plan_add_problem(plan, name, "cannot mirror its disks with the %s driver; choose btrfs or zfs", plan->driver);
    } else if (facts_pool_driver(facts, plan->pool)) {
        /* After an interrupted run, the pool itself is using the disk. */
        if (!facts->disk_busy)
            plan_add_problem(plan, name, "cannot use %s, because the pool \"%s\" already exists", disk, plan->pool);
    } else if (facts->disk_busy) {
        plan_add_problem(plan, name, "%s is in use", disk);
    } else if (*facts->disk_content && !facts->wipe) {
        plan_add_problem(plan, name, "%s contains data (%s); to erase it, use --wipe on that host", disk,
                         facts->disk_content);
    }
}

static void check_storage(struct plan *plan, const FormFacts *facts)
{
    const char *existing = facts_pool_driver(facts, plan->pool);
    if (existing && !str_eq(existing, plan->driver))
        plan_add_problem(plan, facts->name, "its pool \"%s\" uses the %s driver instead of %s", plan->pool, existing,
                         plan->driver);
    else if (str_eq(plan->driver, FORM_XFS) && !supports_driver(facts, FORM_XFS))
        plan_add_problem(plan, facts->name,
                         "it cannot create an XFS; that needs the package xfsprogs, and XFS in the kernel");
    else if (!supports_driver(facts, plan->driver))
        plan_add_problem(plan, facts->name, "the %s storage driver is not available; install its tools", plan->driver);
    else if (*facts->disk)
        check_disk(plan, facts);
}

/* ---- the other checks ---- */

static void check_identity(struct plan *plan, size_t index)
{
    const FormFacts *facts = plan->hosts[index].facts;
    const char *member;
    json_t *address;
    for (size_t i = 0; i < index; i++) {
        const FormFacts *other = plan->hosts[i].facts;
        if (i == 0 && json_object_size(plan->members) > 0)
            continue; /* it is among the members below */
        if (str_eq(other->name, facts->name))
            plan_add_problem(plan, facts->name, "the hosts %s and %s have the same name; give one another with --name",
                             other->address, facts->address);
        if (str_eq(other->address, facts->address))
            plan_add_problem(plan, facts->name, "%s has the same address, %s", other->name, facts->address);
    }
    json_object_foreach(plan->members, member, address)
    {
        if (str_eq(member, facts->name))
            plan_add_problem(plan, facts->name, "the cluster already has a member with this name");
        else if (str_eq(json_string_value(address), facts->address))
            plan_add_problem(plan, facts->name, "the member %s has the same address, %s", member, facts->address);
    }
}

/* Returns the description of the cluster's network with this name, or "" if it will have none. */
static const char *cluster_network(const struct plan *plan, const char *name)
{
    const FormFacts *first = plan->hosts[0].facts;
    if (plan->create_network && str_eq(name, plan->network))
        return "bridge new";
    for (size_t i = 0; i < first->n_networks; i++) {
        if (str_eq(first->networks[i]->key, name))
            return first->networks[i]->value;
    }
    return "";
}

/* A joining host keeps a pool or network that has the name of one of the cluster's, so the two must agree. */
static void check_namesakes(struct plan *plan, const FormFacts *facts)
{
    for (size_t i = 0; i < facts->n_pools; i++) {
        const char *name = facts->pools[i]->key, *driver = facts_pool_driver(plan->hosts[0].facts, name);
        if (driver && !str_eq(name, plan->pool) && !str_eq(driver, facts->pools[i]->value))
            plan_add_problem(plan, facts->name, "its pool \"%s\" uses the %s driver instead of %s", name,
                             facts->pools[i]->value, driver);
    }
    for (size_t i = 0; i < facts->n_networks; i++) {
        const char *name = facts->networks[i]->key, *own = facts->networks[i]->value;
        const char *wanted = cluster_network(plan, name);
        if (*own && *wanted && !str_eq(own, wanted))
            plan_add_problem(plan, facts->name, "its network \"%s\" differs from the cluster's; detach and delete it",
                             name);
        else if (!*own && str_prefix(wanted, "bridge "))
            plan_add_problem(plan, facts->name, "its interface %s has the name of a bridge of the cluster", name);
    }
}

static unsigned tunnel_overhead(const struct plan *plan)
{
    const bool ipv6 = plan->hosts[plan->host_count - 1].facts->address[0] == '[';
    return (ipv6 ? VXLAN_OVERHEAD_IPV6 : VXLAN_OVERHEAD_IPV4) + (plan->encrypted ? ESP_OVERHEAD : 0);
}

/* An automatic MTU adapts to a new host, but a fixed one would keep the overlay from starting there. */
static void check_fixed_mtu(struct plan *plan, const FormFacts *facts)
{
    const bool has_overlay = !plan->create_network && json_object_get(plan->members, facts->name);
    if (!has_overlay && plan->fixed_mtu > 0 && facts->mtu > 0 && plan->fixed_mtu + tunnel_overhead(plan) > facts->mtu)
        plan_add_problem(plan, facts->name, "its MTU is %u, but the overlay's bridge.mtu=%u needs %u", facts->mtu,
                         plan->fixed_mtu, plan->fixed_mtu + tunnel_overhead(plan));
}

/* The route to such a subnet would cut the host off from the others. */
static void check_subnet(struct plan *plan, const FormFacts *facts, const union ip_address *own)
{
    const bool ipv6 = own->any.sa_family == AF_INET6;
    const char *key = ipv6 ? "ipv6.address" : "ipv4.address";
    struct subnet subnet, address = {.family = own->any.sa_family, .prefix = ipv6 ? 128 : 32};
    memcpy(address.address, ipv6 ? (const void *)&own->v6.sin6_addr : &own->v4.sin_addr, address.prefix / 8);
    if (subnet_parse(json_text(plan->network_config, key), &subnet) == 0 && subnet_contains(&subnet, &address))
        plan_add_problem(plan, facts->name, "its address is in the overlay's subnet %s; choose another %s",
                         json_text(plan->network_config, key), key);
}

static void check_overlay(struct plan *plan, const FormFacts *facts)
{
    union ip_address own, first;
    for (size_t i = 0; i < facts->n_missing_programs; i++)
        plan_add_problem(plan, facts->name, "the overlay network needs the program %s, which is not installed",
                         facts->missing_programs[i]);
    if (!ip_parse(facts->address, 0, &own))
        return; /* a member with a host name has its own overlay.address */
    check_subnet(plan, facts, &own);
    check_fixed_mtu(plan, facts);
    if (ip_is_loopback(&own))
        plan_add_problem(plan, facts->name, "the overlay network cannot use the loopback address %s", facts->address);
    else if (ip_parse(plan->hosts[0].facts->address, 0, &first) && first.any.sa_family != own.any.sa_family)
        plan_add_problem(plan, facts->name,
                         "the overlay network needs one address family, but %s and %s differ; use --member-address",
                         facts->address, plan->hosts[0].facts->address);
}

void plan_check(struct plan *plan)
{
    const FormFacts *first = plan->hosts[0].facts;
    if (!plan->driver)
        plan->driver = choose_driver(plan);
    for (size_t i = 0; i < plan->host_count; i++) {
        const FormFacts *facts = plan->hosts[i].facts;
        const int64_t skew_ns = plan->hosts[i].skew_ns;
        for (size_t k = 0; k < facts->n_problems; k++)
            plan_add_problem(plan, facts->name, "%s", facts->problems[k]);
        if (!*facts->version)
            continue; /* its daemon did not answer, which is among its problems */
        if (!str_eq(facts->version, first->version))
            plan_add_problem(plan, facts->name, "it runs covey %s, but %s runs %s", facts->version, first->name,
                             first->version);
        if (llabs(skew_ns) > (int64_t)PLAN_CLOCK_SKEW_MAX_S * NS_PER_S)
            plan_add_problem(plan, facts->name, "its clock is %lld s %s that of %s; synchronize the clocks",
                             llabs(skew_ns) / NS_PER_S, skew_ns > 0 ? "ahead of" : "behind", first->name);
        if (i > 0) {
            check_identity(plan, i);
            check_namesakes(plan, facts);
        }
        check_storage(plan, facts);
        if (plan->overlay)
            check_overlay(plan, facts);
    }
}

unsigned plan_mtu(const struct plan *plan)
{
    unsigned smallest = plan->overlay_mtu ? plan->overlay_mtu + tunnel_overhead(plan) : 0;
    for (size_t i = 0; i < plan->host_count; i++) {
        const unsigned mtu = plan->hosts[i].facts->mtu;
        if (mtu > 0 && (smallest == 0 || mtu < smallest))
            smallest = mtu;
    }
    return smallest == 0 ? MTU_DEFAULT : smallest < MTU_MAX ? smallest : MTU_MAX;
}

void plan_add_esp_fault(struct plan *plan, const char *host, const char *fault, struct arena *arena)
{
    if (plan->encrypted)
        plan_add_problem(plan, host, "%s", fault);
    else if (!plan->esp_fault)
        plan->esp_fault = arena_printf(arena, "%s: %s", host, fault);
}

void plan_choose_encryption(struct plan *plan)
{
    if (!plan->may_encrypt || plan->esp_fault)
        return;
    if (plan->fixed_mtu > 0)
        plan->esp_fault = "the preseed's bridge.mtu may leave no space for it";
    else if (plan_mtu(plan) < IPV6_MTU_MIN + tunnel_overhead(plan) + ESP_OVERHEAD)
        plan->esp_fault = "the hosts' MTU leaves no space for it";
    plan->encrypted = !plan->esp_fault;
}

/* ---- descriptions ---- */

/* Returns one of the pool's keys for the host, or "". */
static const char *own_pool_key(const struct plan *plan, const FormFacts *facts, const char *key)
{
    return json_text(json_object_get(form_preseed_host(plan->preseed, facts->name), "storage_config"), key);
}

static bool gets_loop_file(const struct plan *plan, const FormFacts *facts)
{
    return driver_takes_disks(plan->driver) && !facts_pool_driver(facts, plan->pool) && !*facts->disk &&
           !*own_pool_key(plan, facts, "source");
}

static char *describe_storage(const struct plan *plan, const FormFacts *facts)
{
    const char *size = own_pool_key(plan, facts, "size"), *source = own_pool_key(plan, facts, "source");
    if (facts_pool_driver(facts, plan->pool))
        return xstrdup("existing pool");
    if (*facts->disk)
        return xasprintf("%s%s", facts->disk, facts->wipe ? " (WILL BE ERASED)" : "");
    if (gets_loop_file(plan, facts))
        return xasprintf("loop file%s%s", *size ? " of " : "", size);
    return xstrdup(*source ? source : str_eq(plan->driver, "dir") ? "directory" : plan->driver);
}

static void describe_loop_files(const struct plan *plan, struct buf *out)
{
    bool automatic = false;
    for (size_t i = 0; i < plan->host_count; i++)
        automatic |= gets_loop_file(plan, plan->hosts[i].facts) && !*own_pool_key(plan, plan->hosts[i].facts, "size");
    if (automatic)
        buf_puts(out, "Loop files:      a fifth of each host's free disk space, from 5 to 30 GiB\n");
}

static const char *describe_subnet(const struct plan *plan, const char *key)
{
    const char *value = json_text(plan->network_config, key);
    return !*value || str_eq(value, "auto") ? "automatic" : value;
}

static void describe_hosts(const struct plan *plan, struct buf *out)
{
    static const char *const headers[] = {"NAME", "ADDRESS", "STORAGE", "ACTION"};
    const bool new_cluster = json_object_size(plan->members) == 0;
    struct table table;
    const char *member;
    json_t *address;
    table_init(&table, headers, countof(headers));
    json_object_foreach(plan->members, member, address)
    {
        table_add(&table, member, json_string_value(address), plan->create_pool ? "new pool" : "existing pool",
                  "already a member");
    }
    for (size_t i = new_cluster ? 0 : 1; i < plan->host_count; i++) {
        const FormFacts *facts = plan->hosts[i].facts;
        char *storage = describe_storage(plan, facts);
        table_add(&table, facts->name, facts->address, storage, i == 0 ? "create the cluster" : "join");
        free(storage);
    }
    table_sort(&table);
    table_render(&table, out);
    table_free(&table);
}

static void describe_encryption(const struct plan *plan, struct buf *out)
{
    buf_printf(out, "Encryption:      %s\n", plan->encrypted ? "IPsec between the hosts" : "none");
    if (plan->may_encrypt && !plan->encrypted)
        buf_printf(out,
                   "  The overlay cannot be encrypted: %s.\n"
                   "  Any computer in the hosts' network can then read and forge the instances' traffic.\n"
                   "  To encrypt it later, run \"covey network set %s overlay.encryption=true\".\n",
                   plan->esp_fault, plan->network);
}

void plan_describe(const struct plan *plan, struct buf *out)
{
    describe_hosts(plan, out);
    buf_printf(out, "Storage pool:    %s (%s, %s)\n", plan->pool,
               str_eq(plan->driver, FORM_XFS) ? "dir on XFS" : plan->driver, plan->create_pool ? "new" : "existing");
    describe_loop_files(plan, out);
    if (plan->network)
        buf_printf(out, "Network:         %s (%s%s)\n", plan->network, plan->overlay ? "overlay, " : "",
                   plan->create_network ? "new" : "existing");
    if (plan->network && plan->create_network)
        buf_printf(out, "Subnets:         IPv4 %s, IPv6 %s\n", describe_subnet(plan, "ipv4.address"),
                   describe_subnet(plan, "ipv6.address"));
    if (plan->network && plan->create_network)
        describe_encryption(plan, out);
    if (plan->create_lan)
        buf_puts(out, "LAN:             " FORM_DEFAULT_LAN " (on each host's bridge, new)\n");
    if (plan->add_root_disk || plan->add_nic)
        buf_printf(out, "Default profile: gets %s%s%s\n", plan->add_root_disk ? "a root disk on this pool" : "",
                   plan->add_root_disk && plan->add_nic ? " and " : "", plan->add_nic ? "a NIC on this network" : "");
    if (plan->host_count > 1)
        buf_puts(out, "Joining hosts replace their own settings, profiles and images with those of the cluster.\n");
}

static void add_disks(json_t *host, const FormFacts *facts)
{
    struct mirror_source mirror;
    const bool mirrors = source_is_mirror(facts->disk) && !mirror_source_parse(facts->disk, &mirror, ERROR_IGNORED);
    json_object_set_new(host, "disk", json_string(mirrors ? mirror.disks[0] : facts->disk));
    if (mirrors)
        json_object_set_new(host, "mirror", json_string(mirror.disks[1]));
    json_object_set_new(host, "wipe", json_boolean(facts->wipe));
}

json_t *plan_preseed(const struct plan *plan, const char *passphrase)
{
    json_t *hosts = json_array();
    for (size_t i = 0; i < plan->host_count; i++) {
        const FormFacts *facts = plan->hosts[i].facts;
        json_t *host = json_pack("{s:s,s:s}", "name", facts->name, "address", facts->address);
        if (*facts->disk)
            add_disks(host, facts);
        json_array_append_new(hosts, host);
    }
    json_t *network = plan->overlay ? json_pack("{s:s}", "name", plan->network) : json_pack("{s:b}", "enabled", 0);
    if (plan->create_lan)
        json_object_set_new(network, "lan", json_true());
    json_t *storage = json_pack("{s:s,s:s}", "name", plan->pool, "driver", plan_api_driver(plan));
    if (str_eq(plan->driver, FORM_XFS))
        json_object_set_new(storage, "config", json_pack("{s:s}", "dir.filesystem", "xfs"));
    return json_pack("{s:s,s:o,s:o,s:o}", "passphrase", passphrase, "hosts", hosts, "storage", storage, "network",
                     network);
}
