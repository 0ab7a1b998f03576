/* See answer.h. */
#include "answer.h"

#include <string.h>

const struct zone_peer *answer_find_peer(const struct zone_copy *zone, const struct dns_query *query,
                                         const struct in6_addr *sender)
{
    const struct zone_peer *by_address = NULL;
    for (size_t i = 0; zone != NULL && i < zone->peer_count; i++) {
        const struct zone_peer *peer = &zone->peers[i];
        if (peer->has_address && memcmp(&peer->address, sender, sizeof *sender) != 0) {
            continue;
        }
        if (!peer->has_key) {
            by_address = peer; /* a matching key is preferred, because its response is signed */
        } else if (query->has_signature && tsig_verify(&peer->key, query->message, &query->signature)) {
            return peer;
        }
    }
    return by_address;
}

/* Compares as RFC 1982 does. */
static bool is_up_to_date(const struct dns_query *query, const struct zone_data *data)
{
    return query->type == LDNS_RR_TYPE_IXFR && query->has_serial && query->serial - data->serial <= INT32_MAX;
}

void answer_begin(struct answer *answer, const struct dns_query *query, const struct zone_set *set,
                  const struct in6_addr *sender, bool tcp, int64_t now_s)
{
    *answer = (struct answer){.query = query, .rcode = query->rcode, .tcp = tcp};
    if (query->rcode != LDNS_RCODE_NOERROR) {
        return;
    }
    const struct zone_copy *zone = zone_set_find(set, &query->name);
    const struct zone_peer *peer = answer_find_peer(zone, query, sender);
    if (peer == NULL) { /* a refused caller cannot tell whether the zone exists */
        answer->rcode = set != NULL ? LDNS_RCODE_NXDOMAIN : LDNS_RCODE_SERVFAIL;
        return;
    }
    answer->signs = peer->has_key;
    if (answer->signs) {
        tsig_begin_response(&answer->signer, &peer->key, &query->signature, now_s);
    }
    if (answer->signs && !tsig_is_timely(&query->signature, now_s)) {
        answer->rcode = LDNS_RCODE_NOTAUTH;
    } else if (query->type == LDNS_RR_TYPE_AXFR && !tcp) {
        answer->rcode = LDNS_RCODE_NOTIMPL;
    } else if (zone->data == NULL) {
        answer->rcode = LDNS_RCODE_SERVFAIL;
    } else {
        /* IXFR is answered with the whole zone. Over UDP, the SOA record alone tells the peer to use TCP. */
        answer->data = zone->data;
        answer->transfers = tcp && query->type != LDNS_RR_TYPE_SOA && !is_up_to_date(query, zone->data);
    }
}

/* Appends the records that fit into this message, and returns their number. A transfer ends with the SOA record. */
static size_t put_records(struct answer *answer, struct buf *message)
{
    const struct zone_data *data = answer->data;
    size_t count = 0;
    if (answer->transfers) {
        const size_t start = answer->position;
        struct dns_record record;
        while (answer->position - start < DNS_TRANSFER_BYTES &&
               dns_record_next(data->records, data->size, &answer->position, &record)) {
            count++;
        }
        buf_add(message, data->records + start, answer->position - start);
        if (answer->position < data->size) {
            answer->done = false;
            return count;
        }
    }
    buf_add(message, data->records, data->soa_size);
    return count + 1;
}

static void put_message(struct answer *answer, struct buf *message, bool truncated, int64_t now_s)
{
    const struct dns_query *query = answer->query;
    const size_t question_size = answer->started ? 0 : query->question_size;
    message->len = 0;
    dns_put16(message, query->id);
    dns_put16(message, DNS_FLAG_RESPONSE | (query->flags & (DNS_OPCODE_MASK | DNS_FLAG_RECURSION_DESIRED)) |
                           (answer->data != NULL ? DNS_FLAG_AUTHORITATIVE : 0) | (truncated ? DNS_FLAG_TRUNCATED : 0) |
                           (answer->rcode & LDNS_RCODE_MASK));
    dns_put16(message, question_size != 0);
    dns_put32(message, 0);
    dns_put16(message, query->has_edns);
    buf_add(message, query->message + LDNS_HEADER_SIZE, question_size);
    answer->done = true;
    if (answer->data != NULL && !truncated) {
        const size_t count = put_records(answer, message);
        ldns_write_uint16(message->data + LDNS_ANCOUNT_OFF, (uint16_t)count);
    }
    if (query->has_edns) {
        buf_add(message, "", 1);
        dns_put16(message, LDNS_RR_TYPE_OPT);
        dns_put16(message, DNS_EDNS_BYTES);
        dns_put32(message, (uint32_t)(answer->rcode >> 4) << 24); /* the upper bits of the code */
        dns_put16(message, 0);
    }
    if (answer->signs) {
        tsig_sign(&answer->signer, message, now_s);
    }
}

static size_t udp_limit(const struct dns_query *query)
{
    if (query->udp_size < DNS_UDP_BYTES) {
        return DNS_UDP_BYTES;
    }
    return query->udp_size < DNS_EDNS_BYTES ? query->udp_size : DNS_EDNS_BYTES;
}

bool answer_next(struct answer *answer, struct buf *message, int64_t now_s)
{
    if (answer->done) {
        return false;
    }
    const struct tsig_signer signer = answer->signer;
    put_message(answer, message, false, now_s);
    if (!answer->tcp && message->len > udp_limit(answer->query)) {
        answer->signer = signer;
        put_message(answer, message, true, now_s);
    }
    answer->started = true;
    covey_assert(message->len <= UINT16_MAX);
    return true;
}
