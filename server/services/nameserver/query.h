/* Parses a DNS query from an untrusted sender. Pure. */
#ifndef COVEY_SERVER_SERVICES_NAMESERVER_QUERY_H
#define COVEY_SERVER_SERVICES_NAMESERVER_QUERY_H

#include "tsig.h"

enum {
    DNS_QUERY_BYTES_MAX = 4096, /* a signed IXFR query with the longest names has less than half of this */
    DNS_FLAG_RESPONSE = 0x8000,
    DNS_FLAG_AUTHORITATIVE = 0x0400,
    DNS_FLAG_TRUNCATED = 0x0200,
    DNS_FLAG_RECURSION_DESIRED = 0x0100,
    DNS_OPCODE_MASK = 0x7800,
    DNS_OPCODE_SHIFT = 11,
    DNS_RCODE_BADVERS = 16,
};

struct dns_query {
    const uint8_t *message; /* borrowed */
    uint16_t id, flags;
    int rcode;            /* NOERROR for a well-formed SOA, AXFR or IXFR query; otherwise the response's code */
    size_t question_size; /* the question follows the header; 0 if it could not be read */
    struct dns_name name;
    uint16_t type;
    bool has_edns, has_serial, has_signature;
    uint16_t udp_size; /* from EDNS */
    uint32_t serial;   /* of the zone that the sender of an IXFR query has */
    struct tsig_signature signature;
};

/* Returns false for a message that gets no response: one without a header, or a response. */
bool dns_query_parse(const uint8_t *message, size_t size, struct dns_query *out);

#endif
