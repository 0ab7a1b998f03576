/* See fixed_leases.h. */
#include "fixed_leases.h"

#include "proto/core/cleanup.h"
#include "proto/core/hint.h"
#include "server/agent/system/link.h"
#include "server/agent/system/sysfs.h"

#include <stdio.h>
#include <string.h>
#include <strings.h>
#include <sys/socket.h>
#include <unistd.h>

enum { IPV4, IPV6, FAMILIES };

/* A file in dnsmasq.hosts. It is named KEY.DEVICE, and holds "HWADDR[,ADDRESS][,[ADDRESS]][,NAME]". */
struct nic_file {
    const char *path, *key, *device;
    const char *hwaddr; /* "" if the file is missing */
    struct subnet addresses[FAMILIES];
};

struct claim {
    const struct host *host;
    struct network *network;
    const struct dhcp_nic *nic;
    struct arena *arena;
    struct nic_file before;         /* the NIC's own file */
    bool is_attached;               /* its instance runs with it */
    struct subnet wanted[FAMILIES]; /* the family is 0 if there is none */
    struct nic_file *others;
    size_t other_count;
};

static bool is_same(const struct subnet *a, const struct subnet *b)
{
    return a->family != 0 && subnet_contains(a, b);
}

static bool is_same_mac(const char *a, const char *b)
{
    return *a != '\0' && strcasecmp(a, b) == 0;
}

static const char *text_of(const struct subnet *address, struct arena *arena)
{
    char *text = arena_alloc(arena, SUBNET_TEXT_MAX);
    subnet_text(address, false, text);
    return text;
}

/* ---- the files of NICs ---- */

static struct nic_file read_file(const char *path, struct arena *arena)
{
    const char *name = strrchr(path, '/') + 1;
    const char *dot = strrchr(name, '.'); /* A key may have dots, and the escaped name of a device has none. */
    AUTO(free_memory) char *line = sysfs_text("", "%s", path);
    char *rest = NULL;
    const char *field = strtok_r(line, ",", &rest);
    struct nic_file file = {.path = path,
                            .key = arena_strndup(arena, name, dot != NULL ? (size_t)(dot - name) : 0),
                            .device = dot != NULL ? dot + 1 : "",
                            .hwaddr = arena_strdup(arena, field != NULL ? field : "")};
    while (field != NULL && (field = strtok_r(NULL, ",[]", &rest)) != NULL) {
        struct subnet address;
        if (address_parse(field, &address) == 0) {
            file.addresses[address.family == AF_INET ? IPV4 : IPV6] = address;
        }
    }
    return file;
}

static void read_other_files(struct claim *claim)
{
    const char *directory = arena_printf(claim->arena, "%s/dnsmasq.hosts", claim->network->dir);
    json_auto_t *names = sysfs_names("", directory, "");
    claim->others = arena_alloc(claim->arena, (json_array_size(names) + 1) * sizeof *claim->others);
    for (size_t i = 0; i < json_array_size(names); i++) {
        const char *name = json_string_value(json_array_get(names, i));
        const char *path = arena_printf(claim->arena, "%s/%s", directory, name);
        if (name[0] != '.' && strchr(name, '.') != NULL && !str_eq(path, claim->before.path)) {
            claim->others[claim->other_count++] = read_file(path, claim->arena);
        }
    }
}

/* A file outlasts a stop, and also the removal of its NIC from a stopped instance. */
static bool is_attached(const struct claim *claim, const struct nic_file *file)
{
    return claim->nic->is_attached(claim->host, file->key, file->device, claim->network->name);
}

static void end_leases_of(struct network *network, const char *hwaddr)
{
    struct error err = ERROR_INIT;
    if (*hwaddr != '\0' && dns__end_leases(network, (struct lease_selection){.hwaddr = hwaddr}, &err) != STATUS_OK) {
        log_warn("network.release", "network=%s text=\"%s\"", network->name, err.text); /* its next holder checks */
    }
}

void fixed_leases__end_former(struct network *network, const char *path, const char *kept)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    const struct nic_file file = read_file(path, &arena);
    if (kept == NULL || !is_same_mac(file.hwaddr, kept)) {
        end_leases_of(network, file.hwaddr);
    }
}

/* ---- whether an address is in use ---- */

static int refuse(const struct claim *claim, int family, const char *user, struct error *err)
{
    error_set(err, STATUS_FAILED_PRECONDITION, "Address %s of network \"%s\" is in use by %s",
              text_of(&claim->wanted[family], claim->arena), claim->network->name, user);
    return error_hint(err, "free the address, or change %s.address of this NIC", family == IPV4 ? "ipv4" : "ipv6");
}

/* Two NICs of one instance can exchange their addresses in one change. */
static bool is_giving_up(const struct claim *claim, const struct nic_file *file, int family)
{
    return str_eq(file->key, claim->before.key) && is_same(&file->addresses[family], &claim->wanted[family]);
}

static int check_files(const struct claim *claim, int family, struct error *err)
{
    for (const struct nic_file *file = claim->others; file < claim->others + claim->other_count; file++) {
        if (is_same(&file->addresses[family], &claim->wanted[family]) && !is_giving_up(claim, file, family) &&
            is_attached(claim, file)) {
            return refuse(claim, family, "a running instance", err);
        }
    }
    return STATUS_OK;
}

/* A lease that no NIC accounts for may be that of a host behind an external interface, or inside an instance. */
static int check_holder(const struct claim *claim, int family, const Covey__V1__NetworkLease *lease, struct error *err)
{
    char answering[LINK_HWADDR_BYTES];
    bool is_known = is_same_mac(lease->hwaddr, claim->before.hwaddr);
    for (const struct nic_file *file = claim->others; file < claim->others + claim->other_count; file++) {
        if (!is_same_mac(lease->hwaddr, file->hwaddr)) {
            continue;
        }
        /* The guest of a NIC that has got another fixed address may have dropped the former one already. */
        const bool has_moved =
            file->addresses[family].family != 0 && !is_same(&file->addresses[family], &claim->wanted[family]);
        if (!is_giving_up(claim, file, family) && is_attached(claim, file) &&
            (!has_moved || link__find_neighbor(claim->network->name, lease->address, answering))) {
            return refuse(claim, family, "a running instance, which has leased it", err);
        }
        is_known = true;
    }
    if (!is_known && link__find_neighbor(claim->network->name, lease->address, answering) &&
        !is_same_mac(answering, claim->nic->hwaddr)) {
        return refuse(claim, family, arena_printf(claim->arena, "%s, which has leased it", answering), err);
    }
    return STATUS_OK;
}

/* The identifier of a DHCPv6 client need not contain its MAC address. */
static bool is_own(const struct claim *claim, const Covey__V1__NetworkLease *lease)
{
    return *lease->hwaddr != '\0' ? is_same_mac(lease->hwaddr, claim->nic->hwaddr)
                                  : strcasecmp(lease->hostname, claim->nic->instance) == 0;
}

/* Sets *is_blocked if a lease of the address has to end. */
static int check_leases(const struct claim *claim, int family, const Covey__V1__ListNetworkLeasesResponse *list,
                        bool *is_blocked, struct error *err)
{
    for (size_t i = 0; i < list->n_leases; i++) {
        const Covey__V1__NetworkLease *lease = list->leases[i];
        struct subnet address;
        if (address_parse(lease->address, &address) != 0 || !is_same(&claim->wanted[family], &address)) {
            continue;
        }
        if (is_own(claim, lease)) { /* A DHCPv6 client may have another identifier after a start. */
            *is_blocked = family == IPV6 && !claim->is_attached;
            return STATUS_OK;
        }
        *is_blocked = true;
        /* On an overlay, the database has given the address to this NIC alone. */
        return claim->network->driver->spans_cluster ? STATUS_OK : check_holder(claim, family, lease, err);
    }
    return STATUS_OK;
}

/* ---- the claim ---- */

static void find_wanted(struct claim *claim, const char *key)
{
    const struct dhcp_nic *nic = claim->nic;
    const struct network_driver *driver = claim->network->driver;
    const struct nic_wish wish = {.key = key, .device = nic->device, .network = nic->network, .hwaddr = nic->hwaddr};
    for (int family = 0; family < FAMILIES; family++) {
        char *text = (char *)(family == IPV4 ? nic->ipv4 : nic->ipv6);
        if (*text == '\0' && driver->spans_cluster) { /* It fails for a NIC that the leader has not sent yet. */
            driver->find_address(claim->network, &wish, family == IPV6, claim->arena, &text, ERROR_IGNORED);
        }
        if (address_parse(text, &claim->wanted[family]) != 0) {
            claim->wanted[family] = (struct subnet){0};
        }
    }
}

/* A change of the NIC's other options claims nothing. */
static bool is_new(const struct claim *claim, int family)
{
    return claim->wanted[family].family != 0 &&
           !(claim->is_attached && is_same_mac(claim->before.hwaddr, claim->nic->hwaddr) &&
             is_same(&claim->before.addresses[family], &claim->wanted[family]));
}

static int check_addresses(struct claim *claim, bool is_blocked[FAMILIES], struct error *err)
{
    Covey__V1__ListNetworkLeasesResponse list = COVEY__V1__LIST_NETWORK_LEASES_RESPONSE__INIT;
    if (claim->nic->has_vlan || (!is_new(claim, IPV4) && !is_new(claim, IPV6))) {
        return STATUS_OK;
    }
    read_other_files(claim);
    dns__await_idle(dns__pid(claim->network)); /* it truncates the file before it writes it again */
    if (dns__leases(claim->network, claim->arena, &list, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (int family = 0; family < FAMILIES; family++) {
        if (is_new(claim, family) && (check_files(claim, family, err) != STATUS_OK ||
                                      check_leases(claim, family, &list, &is_blocked[family], err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* The next start of such a NIC writes its file again. */
static void evict_files(const struct claim *claim)
{
    for (const struct nic_file *file = claim->others; file < claim->others + claim->other_count; file++) {
        const bool competes = is_same(&file->addresses[IPV4], &claim->wanted[IPV4]) ||
                              is_same(&file->addresses[IPV6], &claim->wanted[IPV6]) ||
                              is_same_mac(file->hwaddr, claim->nic->hwaddr);
        if (competes && !is_attached(claim, file)) {
            end_leases_of(claim->network, file->hwaddr);
            unlink(file->path);
        }
    }
}

/* A running guest uses its former address until it renews its lease, which keeps others from that address. */
static bool loses_something(const struct claim *claim)
{
    for (int family = 0; family < FAMILIES && !claim->is_attached; family++) {
        const struct subnet *had = &claim->before.addresses[family];
        if (had->family != 0 && !is_same(had, &claim->wanted[family])) {
            return true;
        }
    }
    return !is_same_mac(claim->before.hwaddr, claim->nic->hwaddr);
}

int fixed_leases__claim(const struct host *host, struct network *network, const char *key, const struct dhcp_nic *nic,
                        struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    AUTO(free_memory) char *path = network__nic_file(network, key, nic->device);
    struct claim claim = {
        .host = host, .network = network, .nic = nic, .arena = &arena, .before = read_file(path, &arena)};
    bool is_blocked[FAMILIES] = {false, false};
    claim.is_attached = is_attached(&claim, &claim.before);
    find_wanted(&claim, key);
    if (check_addresses(&claim, is_blocked, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (loses_something(&claim)) {
        end_leases_of(network, claim.before.hwaddr);
    }
    evict_files(&claim);
    for (int family = 0; family < FAMILIES; family++) {
        if (!is_blocked[family]) {
            continue;
        }
        const struct lease_selection selection = {.address = text_of(&claim.wanted[family], &arena)};
        if (dns__end_leases(network, selection, err) != STATUS_OK) {
            return error_prefix(err, "Address %s has an earlier lease", selection.address);
        }
    }
    return STATUS_OK;
}
