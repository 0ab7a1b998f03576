/* See content.h. */
#include "content.h"

#include "addresses.h"
#include "server/model/networks/zone_keys.h"
#include "server/model/syntax.h"
#include "server/services/nameserver/wire.h"
#include "server/services/networks/networks.h"

#include <netinet/in.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

enum { SOA_TTL_S = 3600, REFRESH_S = 120, RETRY_S = 60, EXPIRE_S = 86400, NEGATIVE_TTL_S = 30 };

struct build {
    const struct zone_row *zone;
    struct dns_name origin;
    struct settings config;
    struct arena arena;
    struct buf records; /* unsorted, without the SOA record */
};

/* A name that does not fit into DNS is left out. Only the names of networks and projects, or a very long zone name, can
 * cause that. */
static bool join_name(struct build *build, const char *name, const char *zone, struct dns_name *out)
{
    return dns_name_parse(arena_printf(&build->arena, "%s.%s", name, zone), out);
}

static void put_soa(struct build *build, struct buf *out)
{
    char server[DOMAIN_NAME_MAX + 2];
    const char *servers = settings_get(&build->config, "dns.nameservers");
    struct dns_name primary;
    struct dns_name contact;
    if (!config__next_item(&servers, server, sizeof server) || !dns_name_parse(server, &primary)) {
        primary = build->origin;
    }
    if (!join_name(build, "hostmaster", build->zone->name, &contact)) {
        contact = build->origin;
    }
    struct buf data = {0};
    buf_add(&data, primary.bytes, primary.size);
    buf_add(&data, contact.bytes, contact.size);
    const uint32_t numbers[] = {0, REFRESH_S, RETRY_S, EXPIRE_S, NEGATIVE_TTL_S};
    for (size_t i = 0; i < countof(numbers); i++) {
        dns_put32(&data, numbers[i]);
    }
    dns_put_record(out, &build->origin, LDNS_RR_TYPE_SOA, SOA_TTL_S, data.data, data.len);
    buf_free(&data);
}

void zone_content_set_serial(struct buf *content, int64_t serial)
{
    struct dns_record soa;
    size_t end = 0;
    covey_assert(dns_record_next(content->data, content->len, &end, &soa));
    ldns_write_uint32(content->data + end - DNS_SOA_NUMBER_BYTES, (uint32_t)serial);
}

static void add_name_servers(struct build *build)
{
    char text[DOMAIN_NAME_MAX + 2];
    for (const char *at = settings_get(&build->config, "dns.nameservers"); config__next_item(&at, text, sizeof text);) {
        struct dns_name name;
        if (dns_name_parse(text, &name)) {
            dns_put_record(&build->records, &build->origin, LDNS_RR_TYPE_NS, ZONE_DEFAULT_TTL_S, name.bytes, name.size);
        }
    }
}

static int add_custom_records(struct sql *sql, struct build *build, struct error *err)
{
    struct sql_stmt *rows =
        sql_query(sql, "SELECT wire FROM networks_zones_records WHERE network_zone_id = ?1", "i", build->zone->id);
    while (sql_next(rows)) {
        size_t size = 0;
        const void *wire = sql_blob(rows, 0, &size);
        if (size > 0) {
            buf_add(&build->records, wire, size);
        }
    }
    return sql_done(rows, err);
}

static void add_forward(struct build *build, const struct named_address *item)
{
    const bool ipv4 = item->address.family == AF_INET;
    struct dns_name owner;
    if (item->project_id == build->zone->project_id && join_name(build, item->name, build->zone->name, &owner)) {
        dns_put_record(&build->records, &owner, ipv4 ? LDNS_RR_TYPE_A : LDNS_RR_TYPE_AAAA, ZONE_DEFAULT_TTL_S,
                       item->address.address, ipv4 ? sizeof(struct in_addr) : sizeof(struct in6_addr));
    }
}

static char *reverse_name(const struct subnet *address, struct arena *arena)
{
    static const char digits[] = "0123456789abcdef";
    const uint8_t *bytes = address->address;
    if (address->family == AF_INET) {
        return arena_printf(arena, "%u.%u.%u.%u.in-addr.arpa", bytes[3], bytes[2], bytes[1], bytes[0]);
    }
    char nibbles[4 * sizeof address->address + 1] = "";
    for (size_t i = 0; i < 2 * sizeof address->address; i++) {
        nibbles[2 * i] = digits[(bytes[sizeof address->address - 1 - i / 2] >> (4 * (i % 2))) & 0xf];
        nibbles[2 * i + 1] = '.';
    }
    return arena_printf(arena, "%sip6.arpa", nibbles);
}

/* A PTR record points into the forward zone of the address's project. */
static void add_reverse(struct build *build, const struct named_address *item, const struct zone_row *forward,
                        size_t count)
{
    const char *reverse = reverse_name(&item->address, &build->arena);
    struct dns_name owner;
    struct dns_name target;
    if (!domain_contains(build->zone->name, reverse) || !dns_name_parse(reverse, &owner)) {
        return;
    }
    for (size_t i = 0; i < count; i++) {
        if (forward[i].project_id == item->project_id && join_name(build, item->name, forward[i].name, &target)) {
            dns_put_record(&build->records, &owner, LDNS_RR_TYPE_PTR, ZONE_DEFAULT_TTL_S, target.bytes, target.size);
        }
    }
}

static int load_forward_zones(struct sql *sql, struct build *build, const struct zoned_network *network,
                              struct zone_row **out, size_t *count, struct error *err)
{
    char name[DOMAIN_NAME_MAX + 2];
    for (const char *at = settings_get(&network->config, "dns.zone.forward");
         config__next_item(&at, name, sizeof name);) {
        struct zone_row *found = NULL;
        size_t found_count = 0;
        if (zones_load(sql, 0, name, &build->arena, &found, &found_count, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (found_count > 0) {
            *out = arena_grow(&build->arena, *out, *count, sizeof **out);
            (*out)[(*count)++] = *found;
        }
    }
    return STATUS_OK;
}

static int add_network(struct sql *sql, struct build *build, const struct zoned_network *network, struct error *err)
{
    const bool reverse = zone_reverse_family(build->zone->name) != 0;
    const bool with_nat = key_bool(&zone_keys, "network.nat", settings_get(&build->config, "network.nat"));
    const bool ipv4 = with_nat || !network_flag(&network->config, "ipv4.nat");
    const bool ipv6 = with_nat || !network_flag(&network->config, "ipv6.nat");
    struct named_addresses addresses;
    struct zone_row *forward = NULL;
    size_t forward_count = 0;
    if (named_addresses_load(sql, network, &build->arena, &addresses, err) != STATUS_OK ||
        (reverse && load_forward_zones(sql, build, network, &forward, &forward_count, err) != STATUS_OK)) {
        return (int)err->code;
    }
    for (size_t i = 0; i < addresses.count; i++) {
        const struct named_address *item = &addresses.items[i];
        if (!(item->address.family == AF_INET ? ipv4 : ipv6)) {
            continue;
        }
        if (reverse) {
            add_reverse(build, item, forward, forward_count);
        } else {
            add_forward(build, item);
        }
    }
    return STATUS_OK;
}

static int collect_records(struct sql *sql, struct build *build, struct error *err)
{
    struct zoned_network *networks = NULL;
    size_t count = 0;
    if (!dns_name_parse(build->zone->name, &build->origin)) {
        return error_set(err, STATUS_DATA_LOSS, "The stored name of a zone is not a DNS name");
    }
    if (zone_load_config(sql, build->zone->id, &build->arena, &build->config, err) != STATUS_OK ||
        add_custom_records(sql, build, err) != STATUS_OK ||
        zoned_networks_load(sql, build->zone->name, &build->arena, &networks, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    add_name_servers(build);
    for (size_t i = 0; i < count; i++) {
        if (add_network(sql, build, &networks[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int zone_content_build(struct sql *sql, const struct zone_row *zone, struct buf *out, struct zone_omissions *omissions,
                       struct error *err)
{
    struct build build = {.zone = zone};
    arena_init(&build.arena);
    const int status = collect_records(sql, &build, err);
    if (status == STATUS_OK) {
        put_soa(&build, out);
        zone_records_select(&build.origin, &build.records, out, omissions);
    }
    buf_free(&build.records);
    arena_clear(&build.arena);
    return status;
}
