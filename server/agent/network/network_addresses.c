/* Addresses for interfaces that may send from their own only and do not say which: their managed bridge gives each one that nobody else has. It stands in the
 * interface's file for the DHCP server (network_nics.c) from then on, as long as the instance is here. Any thread. */
#include "server/model/device_rules.h"
#include "network_private.h"
#include <dirent.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { HOST_LINE_BYTES_MAX = 1024, EUI64_PREFIX_MAX = 64 };

struct range {
    uint32_t first, last;
};

struct search {
    const struct network *network;
    struct arena *arena;
    struct range ranges[NETWORK_LIST_MAX]; /* that the server gives out */
    size_t range_count;
    uint32_t *taken, had[2]; /* by others; by this interface */
    size_t taken_count, had_count;
};

static uint32_t number_of(const struct subnet *address)
{
    const uint8_t *bytes = address->address;
    return (uint32_t)bytes[0] << 24 | (uint32_t)bytes[1] << 16 | (uint32_t)bytes[2] << 8 | bytes[3];
}

static void note(struct search *in, const char *text, bool own)
{
    struct subnet address;
    if (address_parse(text, &address) != 0 || strchr(text, ':') != NULL) {
        return;
    }
    if (own && in->had_count < sizeof in->had / sizeof *in->had) {
        in->had[in->had_count++] = number_of(&address);
    } else if (!own) {
        in->taken = arena_grow(in->arena, in->taken, in->taken_count, sizeof *in->taken);
        in->taken[in->taken_count++] = number_of(&address);
    }
}

static void list_ranges(struct search *in, const struct subnet *subnet)
{
    char item[2 * SUBNET_TEXT_MAX];
    struct subnet first, last;
    for (const char *at = network__get(in->network, "ipv4.dhcp.ranges");
         in->range_count < NETWORK_LIST_MAX && network__item(&at, item, sizeof item);) {
        if (range_parse(item, &first, &last) == 0) {
            in->ranges[in->range_count++] = (struct range){number_of(&first), number_of(&last)};
        }
    }
    if (in->range_count == 0 && subnet->prefix <= 30) {
        subnet_nth(subnet, 1, &first);
        subnet_nth(subnet, -2, &last);
        in->ranges[in->range_count++] = (struct range){number_of(&first), number_of(&last)};
    }
}

/* What files of interfaces say: "<hwaddr>,<address>,[<address>],<name>". */
static void note_files(struct search *in, const char *own)
{
    char *path = xasprintf("%s/dnsmasq.hosts", in->network->dir);
    DIR *folder = opendir(path);
    for (const struct dirent *entry; folder != NULL && (entry = readdir(folder)) != NULL;) {
        char *file = xasprintf("%s/%s", path, entry->d_name), item[64];
        struct buf line = {0};
        if (entry->d_name[0] != '.' && file_read(file, HOST_LINE_BYTES_MAX, &line, ERROR_IGNORED) == STATUS_OK &&
            line.data != NULL) {
            line.data[strcspn(line.data, "\n")] = '\0';
            for (const char *at = line.data; network__item(&at, item, sizeof item);) {
                note(in, item, str_eq(file, own));
            }
        }
        buf_free(&line);
        free(file);
    }
    if (folder != NULL) {
        closedir(folder);
    }
    free(path);
}

static int note_leases(struct search *in, const char *hwaddr, struct error *err)
{
    Covey__V1__ListNetworkLeasesResponse leases = COVEY__V1__LIST_NETWORK_LEASES_RESPONSE__INIT;
    if (dns__leases(in->network, in->arena, &leases, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < leases.n_leases; i++) {
        note(in, leases.leases[i]->address, strcasecmp(leases.leases[i]->hwaddr, hwaddr) == 0);
    }
    return STATUS_OK;
}

static int compare(const void *a, const void *b)
{
    const uint32_t one = *(const uint32_t *)a, other = *(const uint32_t *)b;
    return one < other ? -1 : one > other;
}

static bool is_free(const struct search *in, uint32_t address)
{
    return in->taken_count == 0 || bsearch(&address, in->taken, in->taken_count, sizeof *in->taken, compare) == NULL;
}

static bool is_given_out(const struct search *in, uint32_t address)
{
    bool found = false;
    for (size_t i = 0; i < in->range_count && !found; i++) {
        found = address >= in->ranges[i].first && address <= in->ranges[i].last;
    }
    return found;
}

/* What it has had, or the first free one from `start` on. Among more than are taken one is free. */
static bool choose(const struct search *in, uint64_t start, uint32_t *out)
{
    uint64_t total = 0;
    for (size_t i = 0; i < in->had_count; i++) {
        if (is_given_out(in, in->had[i]) && is_free(in, in->had[i])) {
            *out = in->had[i];
            return true;
        }
    }
    for (size_t i = 0; i < in->range_count; i++) {
        total += (uint64_t)in->ranges[i].last - in->ranges[i].first + 1;
    }
    for (uint64_t step = 0; step < total && step <= in->taken_count; step++) {
        uint64_t left = (start + step) % total;
        size_t i = 0;
        for (; left > in->ranges[i].last - in->ranges[i].first; i++) {
            left -= (uint64_t)in->ranges[i].last - in->ranges[i].first + 1;
        }
        *out = in->ranges[i].first + (uint32_t)left;
        if (is_free(in, *out)) {
            return true;
        }
    }
    return false;
}

static void parse_hwaddr(const char *text, uint8_t out[6])
{
    memset(out, 0, 6);
    sscanf(text, "%2hhx:%2hhx:%2hhx:%2hhx:%2hhx:%2hhx", &out[0], &out[1], &out[2], &out[3], &out[4], &out[5]);
}

static int find_ipv4(const struct network *network, const struct nic_wish *wish, struct arena *arena, char **out,
                     struct error *err)
{
    struct search in = {.network = network, .arena = arena};
    struct subnet own;
    uint8_t hwaddr[6];
    uint32_t found = 0;
    if (!network__subnet(network, "ipv4", &own) || !network__bool(network, "ipv4.dhcp")) {
        *out = arena_strdup(arena, "none");
        return STATUS_OK;
    }
    char *file = network__nic_file(network, wish->key, wish->device);
    list_ranges(&in, &own);
    note_files(&in, file);
    for (size_t i = 0; i < wish->named_count; i++) {
        note(&in, wish->named[i], false);
    }
    int status = note_leases(&in, wish->hwaddr, err);
    in.taken = arena_grow(arena, in.taken, in.taken_count, sizeof *in.taken);
    in.taken[in.taken_count++] = number_of(&own);
    qsort(in.taken, in.taken_count, sizeof *in.taken, compare);
    parse_hwaddr(wish->hwaddr, hwaddr);
    if (status == STATUS_OK && !choose(&in, (uint64_t)hwaddr[3] << 16 | (uint64_t)hwaddr[4] << 8 | hwaddr[5], &found)) {
        status = error_set(err, STATUS_RESOURCE_EXHAUSTED, "Network \"%s\" has no free address for device \"%s\"",
                           network->name, wish->device);
    }
    *out = arena_printf(arena, "%u.%u.%u.%u", found >> 24, found >> 16 & 0xff, found >> 8 & 0xff, found & 0xff);
    if (status == STATUS_OK && wish->keep) { /* nobody else finds it free */
        char *line = xasprintf("%s,%s\n", wish->hwaddr, *out);
        status = file_write_atomic(file, line, strlen(line), 0644, err);
        free(line);
    }
    free(file);
    return status;
}

/* The one that the interface makes of its hardware address. */
static int find_ipv6(const struct network *network, const struct nic_wish *wish, struct arena *arena, char **out,
                     struct error *err)
{
    struct subnet address;
    uint8_t hwaddr[6];
    if (!network__subnet(network, "ipv6", &address)) {
        *out = arena_strdup(arena, "none");
        return STATUS_OK;
    }
    if (address.prefix > EUI64_PREFIX_MAX) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Device \"%s\" needs \"ipv6.address\": the subnet of network \"%s\" is smaller than /%d",
                         wish->device, network->name, EUI64_PREFIX_MAX);
    }
    parse_hwaddr(wish->hwaddr, hwaddr);
    subnet_network(&address, &address);
    const uint8_t tail[] = {hwaddr[0] ^ 2, hwaddr[1], hwaddr[2], 0xff, 0xfe, hwaddr[3], hwaddr[4], hwaddr[5]};
    memcpy(address.address + 8, tail, sizeof tail);
    *out = arena_alloc(arena, SUBNET_TEXT_MAX);
    subnet_text(&address, false, *out);
    return STATUS_OK;
}

int networks__find_address(struct host *host, const struct nic_wish *wish, bool ipv6, struct arena *arena, char **out,
                           struct error *err)
{
    struct network *network = NULL;
    int status = STATUS_OK;
    pthread_mutex_lock(&host->networks->lock);
    HASH_FIND_STR(host->networks->all, wish->network, network);
    if (network == NULL || network->type != NETWORK_BRIDGE) {
        status = error_set(err, STATUS_FAILED_PRECONDITION,
                           "%s filtering requires a manually specified %s when using an unmanaged parent bridge",
                           ipv6 ? "IPv6" : "IPv4", ipv6 ? "ipv6.address" : "ipv4.address");
    } else {
        status = (ipv6 ? find_ipv6 : find_ipv4)(network, wish, arena, out, err);
    }
    pthread_mutex_unlock(&host->networks->lock);
    return status;
}
