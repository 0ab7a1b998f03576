/* Finds the addresses of a filtered NIC that names none. A standard bridge chooses one that is not in use, and keeps
 * it in the NIC's file for the DHCP server (network_nics.c) while the instance is on this member. Any thread. */
#include "fixed_leases.h"
#include "network_private.h"
#include "server/model/device_rules.h"
#include <dirent.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { HOST_LINE_BYTES_MAX = 1024 };

struct address_search {
    const struct network *network;
    struct arena *arena;
    struct dhcp_pool pool;
    uint32_t *taken; /* by other NICs; sorted before the search */
    uint32_t had[2]; /* by this NIC, in its file and in its lease */
    size_t taken_count, had_count;
};

static void record_address(struct address_search *in, const char *text, bool own)
{
    struct subnet address;
    if (address_parse(text, &address) != 0 || strchr(text, ':') != NULL) {
        return;
    }
    if (own && in->had_count < countof(in->had)) {
        in->had[in->had_count++] = ipv4_number(&address);
    } else if (!own) {
        in->taken = arena_grow(in->arena, in->taken, in->taken_count, sizeof *in->taken);
        in->taken[in->taken_count++] = ipv4_number(&address);
    }
}

/* Reads the NICs' files, which hold "<hwaddr>,<address>,[<address>],<name>". */
static void record_files(struct address_search *in, const char *own)
{
    char *path = xasprintf("%s/dnsmasq.hosts", in->network->dir);
    DIR *directory = opendir(path);
    for (const struct dirent *entry; directory != NULL && (entry = readdir(directory)) != NULL;) {
        char *file = xasprintf("%s/%s", path, entry->d_name), item[64];
        struct buf line = {0};
        if (entry->d_name[0] != '.' && file_read(file, HOST_LINE_BYTES_MAX, &line, ERROR_IGNORED) == STATUS_OK &&
            line.data != NULL) {
            line.data[strcspn(line.data, "\n")] = '\0';
            for (const char *at = line.data; config__next_item(&at, item, sizeof item);) {
                record_address(in, item, str_eq(file, own));
            }
        }
        buf_free(&line);
        free(file);
    }
    if (directory != NULL) {
        closedir(directory);
    }
    free(path);
}

static int record_leases(struct address_search *in, const char *hwaddr, struct error *err)
{
    Covey__V1__ListNetworkLeasesResponse leases = COVEY__V1__LIST_NETWORK_LEASES_RESPONSE__INIT;
    if (dns__leases(in->network, in->arena, &leases, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < leases.n_leases; i++) {
        record_address(in, leases.leases[i]->address, strcasecmp(leases.leases[i]->hwaddr, hwaddr) == 0);
    }
    return STATUS_OK;
}

static int compare_numbers(const void *a, const void *b)
{
    const uint32_t one = *(const uint32_t *)a, other = *(const uint32_t *)b;
    return one < other ? -1 : one > other;
}

static bool is_free(const struct address_search *in, uint32_t address)
{
    return in->taken_count == 0 ||
           bsearch(&address, in->taken, in->taken_count, sizeof *in->taken, compare_numbers) == NULL;
}

/* Chooses the NIC's previous address, or else the first free one from position `start` on. */
static bool choose_address(const struct address_search *in, uint64_t start, uint32_t *out)
{
    for (size_t i = 0; i < in->had_count; i++) {
        if (dhcp_pool_contains(&in->pool, in->had[i]) && is_free(in, in->had[i])) {
            *out = in->had[i];
            return true;
        }
    }
    for (uint64_t step = 0; step < in->pool.size && step <= in->taken_count; step++) {
        *out = dhcp_pool_at(&in->pool, (start + step) % in->pool.size);
        if (is_free(in, *out)) {
            return true;
        }
    }
    return false;
}

static int find_ipv4(const struct network *network, const struct nic_wish *wish, struct arena *arena, char **out,
                     struct error *err)
{
    struct address_search in = {.network = network, .arena = arena};
    struct subnet own;
    uint8_t hwaddr[6];
    uint32_t found = 0;
    if (!network__subnet(network, "ipv4", &own) || !network__bool(network, "ipv4.dhcp")) {
        *out = arena_strdup(arena, "none");
        return STATUS_OK;
    }
    char *file = network__nic_file(network, wish->key, wish->device);
    dhcp_pool_init(&in.pool, &own, network__get(network, "ipv4.dhcp.ranges"));
    record_files(&in, file);
    const uint32_t reserved = in.had_count > 0 ? in.had[0] : 0;
    for (size_t i = 0; i < wish->named_count; i++) {
        record_address(&in, wish->named[i], false);
    }
    int status = record_leases(&in, wish->hwaddr, err);
    in.taken = arena_grow(arena, in.taken, in.taken_count, sizeof *in.taken);
    in.taken[in.taken_count++] = ipv4_number(&own);
    qsort(in.taken, in.taken_count, sizeof *in.taken, compare_numbers);
    hwaddr_parse(wish->hwaddr, hwaddr);
    if (status == STATUS_OK &&
        !choose_address(&in, (uint64_t)hwaddr[3] << 16 | (uint64_t)hwaddr[4] << 8 | hwaddr[5], &found)) {
        status = error_set(err, STATUS_RESOURCE_EXHAUSTED, "Network \"%s\" has no free address for device \"%s\"",
                           network->name, wish->device);
    }
    *out = arena_alloc(arena, SUBNET_TEXT_MAX);
    ipv4_text(found, *out);
    if (status == STATUS_OK && wish->keep && found != reserved) { /* A file that has the address also has the name. */
        char *line = xasprintf("%s,%s\n", wish->hwaddr, *out);
        status = file_write_atomic(file, line, strlen(line), 0644, err);
        free(line);
    }
    free(file);
    return status;
}

/* Returns the address that the NIC derives from its MAC address. */
static int find_ipv6(const struct network *network, const struct nic_wish *wish, struct arena *arena, char **out,
                     struct error *err)
{
    struct subnet address;
    if (!network__subnet(network, "ipv6", &address)) {
        *out = arena_strdup(arena, "none");
        return STATUS_OK;
    }
    if (address.prefix > EUI64_PREFIX_MAX) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Device \"%s\" needs \"ipv6.address\": the subnet of network \"%s\" is smaller than /%d",
                         wish->device, network->name, EUI64_PREFIX_MAX);
    }
    *out = arena_alloc(arena, SUBNET_TEXT_MAX);
    ipv6_from_hwaddr(&address, wish->hwaddr, *out);
    return STATUS_OK;
}

int bridge__find_address(const struct network *network, const struct nic_wish *wish, bool ipv6, struct arena *arena,
                         char **out, struct error *err)
{
    return (ipv6 ? find_ipv6 : find_ipv4)(network, wish, arena, out, err);
}

int networks__find_address(struct host *host, const struct nic_wish *wish, bool ipv6, struct arena *arena, char **out,
                           struct error *err)
{
    struct network *network = NULL;
    int status = STATUS_OK;
    pthread_mutex_lock(&host->networks->lock);
    HASH_FIND_STR(host->networks->all, wish->network, network);
    if (network == NULL || network->driver->find_address == NULL) {
        status = error_set(err, STATUS_FAILED_PRECONDITION,
                           "%s filtering requires a manually specified %s when using an unmanaged parent bridge",
                           ipv6 ? "IPv6" : "IPv4", ipv6 ? "ipv6.address" : "ipv4.address");
    } else {
        if (wish->keep) { /* A lease of the NIC's former MAC address would make its address look taken. */
            char *file = network__nic_file(network, wish->key, wish->device);
            fixed_leases__end_former(network, file, wish->hwaddr);
            free(file);
        }
        status = network->driver->find_address(network, wish, ipv6, arena, out, err);
    }
    pthread_mutex_unlock(&host->networks->lock);
    return status;
}
