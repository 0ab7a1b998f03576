/* See query.h. */
#include "query.h"

enum { QUESTION_FIELDS_BYTES = 4, RECORDS_MAX = 8 /* a query needs three: SOA, OPT and TSIG */ };

static int read_question(struct dns_query *query, size_t size, size_t *position)
{
    /* The response repeats the question's bytes, so its name must not be compressed. */
    if (LDNS_QDCOUNT(query->message) != 1 || !dns_name_read(query->message, size, position, &query->name) ||
        *position != LDNS_HEADER_SIZE + query->name.size || *position + QUESTION_FIELDS_BYTES > size) {
        return LDNS_RCODE_FORMERR;
    }
    query->type = ldns_read_uint16(query->message + *position);
    *position += QUESTION_FIELDS_BYTES;
    query->question_size = *position - LDNS_HEADER_SIZE;
    return LDNS_RCODE_NOERROR;
}

static int read_record(struct dns_query *query, size_t size, size_t *position, bool additional)
{
    const uint8_t *message = query->message;
    const size_t start = *position;
    struct dns_name owner;
    /* A signature covers only what precedes it. */
    if (query->has_signature || !dns_name_read(message, size, position, &owner) ||
        *position + DNS_FIELDS_BYTES > size) {
        return LDNS_RCODE_FORMERR;
    }
    const uint8_t *fields = message + *position;
    const size_t data = *position + DNS_FIELDS_BYTES;
    *position = data + ldns_read_uint16(fields + DNS_FIELDS_BYTES - 2);
    if (*position > size) {
        return LDNS_RCODE_FORMERR;
    }
    switch (ldns_read_uint16(fields)) {
    case LDNS_RR_TYPE_SOA:
        query->has_serial = *position - data > DNS_SOA_NUMBER_BYTES;
        query->serial = query->has_serial ? ldns_read_uint32(message + *position - DNS_SOA_NUMBER_BYTES) : 0;
        return LDNS_RCODE_NOERROR;
    case LDNS_RR_TYPE_OPT:
        if (!additional || query->has_edns || owner.size != 1) {
            return LDNS_RCODE_FORMERR;
        }
        query->has_edns = true;
        query->udp_size = ldns_read_uint16(fields + 2);
        return fields[5] == 0 ? LDNS_RCODE_NOERROR : DNS_RCODE_BADVERS; /* the second byte of the TTL is the version */
    case LDNS_RR_TYPE_TSIG:
        query->signature = (struct tsig_signature){.key_name = owner, .signed_size = start};
        query->has_signature = additional && tsig_read(message, data, *position, &query->signature);
        return query->has_signature ? LDNS_RCODE_NOERROR : LDNS_RCODE_FORMERR;
    default:
        return LDNS_RCODE_NOERROR;
    }
}

static int read_sections(struct dns_query *query, size_t size)
{
    const uint8_t *message = query->message;
    size_t position = LDNS_HEADER_SIZE;
    int rcode = read_question(query, size, &position);
    if ((query->flags & DNS_OPCODE_MASK) != 0) {
        return LDNS_RCODE_NOTIMPL;
    }
    const size_t first_additional = (size_t)LDNS_ANCOUNT(message) + LDNS_NSCOUNT(message);
    const size_t count = first_additional + LDNS_ARCOUNT(message);
    if (count > RECORDS_MAX) {
        return LDNS_RCODE_FORMERR;
    }
    for (size_t i = 0; i < count && rcode == LDNS_RCODE_NOERROR; i++) {
        rcode = read_record(query, size, &position, i >= first_additional);
    }
    if (rcode != LDNS_RCODE_NOERROR) {
        return rcode;
    }
    if (position != size) {
        return LDNS_RCODE_FORMERR;
    }
    const uint16_t class = ldns_read_uint16(message + LDNS_HEADER_SIZE + query->question_size - 2);
    const bool served =
        query->type == LDNS_RR_TYPE_SOA || query->type == LDNS_RR_TYPE_AXFR || query->type == LDNS_RR_TYPE_IXFR;
    return served && class == LDNS_RR_CLASS_IN ? LDNS_RCODE_NOERROR : LDNS_RCODE_NOTIMPL;
}

bool dns_query_parse(const uint8_t *message, size_t size, struct dns_query *out)
{
    if (size < LDNS_HEADER_SIZE || LDNS_QR_WIRE(message) != 0) {
        return false;
    }
    *out =
        (struct dns_query){.message = message, .id = ldns_read_uint16(message), .flags = ldns_read_uint16(message + 2)};
    out->rcode = read_sections(out, size);
    return true;
}
