/* See copies.h. */
#include "copies.h"

#include <arpa/inet.h>
#include <stdlib.h>
#include <string.h>

struct zone_data *zone_data_create(const char *version, const uint8_t *records, size_t size)
{
    struct dns_record soa;
    struct dns_record record;
    size_t position = 0;
    if (!dns_record_next(records, size, &position, &soa) || soa.type != LDNS_RR_TYPE_SOA ||
        soa.size < soa.owner_size + DNS_FIELDS_BYTES + DNS_SOA_NUMBER_BYTES) {
        return NULL;
    }
    for (position = 0; position < size;) {
        if (!dns_record_next(records, size, &position, &record) || record.size > DNS_RECORD_BYTES_MAX) {
            return NULL;
        }
    }
    struct zone_data *data = xmalloc(sizeof *data + size);
    atomic_init(&data->references, 1);
    data->version = xstrdup(version);
    data->serial = ldns_read_uint32(records + soa.size - DNS_SOA_NUMBER_BYTES);
    data->soa_size = soa.size;
    data->size = size;
    memcpy(data->records, records, size);
    return data;
}

struct zone_data *zone_data_ref(struct zone_data *data)
{
    if (data != NULL) {
        atomic_fetch_add(&data->references, 1);
    }
    return data;
}

void zone_data_unref(struct zone_data *data)
{
    if (data != NULL && atomic_fetch_sub(&data->references, 1) == 1) {
        free(data->version);
        free(data);
    }
}

static bool read_address(const char *text, struct in6_addr *out)
{
    *out = (struct in6_addr){.s6_addr = {[10] = 0xff, [11] = 0xff}};
    return inet_pton(AF_INET, text, &out->s6_addr[12]) == 1 || inet_pton(AF_INET6, text, out) == 1;
}

static bool read_key(const char *zone, const Covey__Internal__V1__ZonePeer *peer, struct arena *arena,
                     struct tsig_key *out)
{
    uint8_t *secret = base64_decode(peer->key, &out->size);
    if (secret == NULL) {
        return false;
    }
    out->secret = arena_memdup(arena, secret, out->size);
    free(secret);
    return out->size > 0 && dns_name_parse(arena_printf(arena, "%s_%s", zone, peer->name), &out->name);
}

/* A peer with a condition that cannot be read is left out, because it would otherwise match too many callers. */
static void read_peers(const Covey__Internal__V1__PublishedZone *zone, struct arena *arena, struct zone_copy *out)
{
    out->peers = arena_alloc(arena, (zone->n_peers + 1) * sizeof *out->peers);
    for (size_t i = 0; i < zone->n_peers; i++) {
        const Covey__Internal__V1__ZonePeer *given = zone->peers[i];
        struct zone_peer peer = {.has_address = !str_empty(given->address), .has_key = !str_empty(given->key)};
        if ((peer.has_address || peer.has_key) && (!peer.has_address || read_address(given->address, &peer.address)) &&
            (!peer.has_key || read_key(zone->name, given, arena, &peer.key))) {
            out->peers[out->peer_count++] = peer;
        }
    }
}

static int compare_copies(const void *a, const void *b)
{
    return dns_name_compare(&((const struct zone_copy *)a)->name, &((const struct zone_copy *)b)->name);
}

struct zone_set *zone_set_create(const Covey__Internal__V1__PublishedZones *list)
{
    struct zone_set *set = xcalloc(1, sizeof *set);
    atomic_init(&set->references, 1);
    arena_init(&set->arena);
    set->zones = arena_alloc(&set->arena, (list->n_zones + 1) * sizeof *set->zones);
    for (size_t i = 0; i < list->n_zones; i++) {
        struct zone_copy *copy = &set->zones[set->count];
        if (dns_name_parse(list->zones[i]->name, &copy->name)) {
            copy->text = arena_strdup(&set->arena, list->zones[i]->name);
            read_peers(list->zones[i], &set->arena, copy);
            set->count++;
        }
    }
    qsort(set->zones, set->count, sizeof *set->zones, compare_copies);
    return set;
}

struct zone_set *zone_set_ref(struct zone_set *set)
{
    if (set != NULL) {
        atomic_fetch_add(&set->references, 1);
    }
    return set;
}

void zone_set_unref(struct zone_set *set)
{
    if (set == NULL || atomic_fetch_sub(&set->references, 1) != 1) {
        return;
    }
    for (size_t i = 0; i < set->count; i++) {
        zone_data_unref(set->zones[i].data);
    }
    arena_clear(&set->arena);
    free(set);
}

struct zone_copy *zone_set_find(const struct zone_set *set, const struct dns_name *name)
{
    const struct zone_copy wanted = {.name = *name};
    return set != NULL ? bsearch(&wanted, set->zones, set->count, sizeof *set->zones, compare_copies) : NULL;
}
