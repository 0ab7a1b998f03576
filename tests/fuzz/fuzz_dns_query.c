/* A DNS message from a non-peer and from a peer, over UDP and TCP, through to the responses. */
#include "fuzz.h"
#include "server/services/nameserver/answer.h"
#include "server/services/nameserver/notify.h"

#include <arpa/inet.h>

struct daemon *the_daemon; /* main.c is not linked */

enum { NOW_S = 1000 };

static struct zone_set *set;
static struct notifier notifier;
static struct in6_addr peer_address;

int LLVMFuzzerInitialize(int *argc, char ***argv)
{
    Covey__Internal__V1__ZonePeer by_address = {.name = "a", .address = "2001:db8::1"};
    Covey__Internal__V1__ZonePeer by_key = {.name = "k", .key = "c2VjcmV0"};
    Covey__Internal__V1__ZonePeer *peers[] = {&by_address, &by_key};
    Covey__Internal__V1__PublishedZone zone = {.name = "z.test", .peers = peers, .n_peers = 2};
    Covey__Internal__V1__PublishedZone *zones[] = {&zone};
    set = zone_set_create(&(Covey__Internal__V1__PublishedZones){.zones = zones, .n_zones = 1});
    const uint8_t zeros[2 + DNS_SOA_NUMBER_BYTES] = {0};
    struct buf records = {0};
    dns_put_record(&records, &set->zones->name, LDNS_RR_TYPE_SOA, 1, zeros, sizeof zeros);
    dns_put_record(&records, &set->zones->name, LDNS_RR_TYPE_A, 1, zeros, sizeof(struct in_addr));
    set->zones->data = zone_data_create("1", (const uint8_t *)records.data, records.len);
    buf_free(&records);
    inet_pton(AF_INET6, by_address.address, &peer_address);
    notifier_run(&notifier, -1, AF_INET, &(struct server_pass){.set = set});
    return 0;
}

static void check_response(const struct dns_query *query, size_t size, bool from_peer, bool tcp)
{
    struct answer answer;
    struct buf message = {0};
    answer_begin(&answer, query, set, from_peer ? &peer_address : &in6addr_any, tcp, NOW_S);
    while (answer_next(&answer, &message, NOW_S)) {
        ldns_pkt *parsed = NULL;
        must(ldns_wire2pkt(&parsed, (const uint8_t *)message.data, message.len) == LDNS_STATUS_OK);
        must(ldns_pkt_qr(parsed) && ldns_pkt_id(parsed) == query->id);
        must(from_peer || (ldns_pkt_ancount(parsed) == 0 && message.len <= size)); /* no data, no amplification */
        must(tcp || message.len <= DNS_EDNS_BYTES);
        ldns_pkt_free(parsed);
    }
    must(message.len > 0);
    buf_free(&message);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    struct dns_query query;
    if (!dns_query_parse(data, len, &query)) {
        notifier_receive(&notifier, data, len, &peer_address);
        return 0;
    }
    for (int i = 0; i < 4; i++) {
        check_response(&query, len, i % 2 != 0, i / 2 != 0);
    }
    return 0;
}
