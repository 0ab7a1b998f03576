/* Names and resource records in DNS wire format, without compression. Pure. */
#ifndef COVEY_SERVER_SERVICES_NAMESERVER_WIRE_H
#define COVEY_SERVER_SERVICES_NAMESERVER_WIRE_H

#include "proto/core/core.h"

#include <ldns/ldns.h> /* after <stdbool.h>, or it defines a bool of its own */

enum {
    DNS_NAME_BYTES_MAX = 255,
    DNS_FIELDS_BYTES = 10,     /* of a record between its name and its data: type, class, TTL and length */
    DNS_SOA_NUMBER_BYTES = 20, /* the end of an SOA record: the serial and four timers */
    DNS_RECORD_BYTES_MAX = 16 << 10,
};

struct dns_name {
    uint8_t bytes[DNS_NAME_BYTES_MAX]; /* in lower case */
    size_t size;
};

/* Converts labels that are separated by dots, without escapes. Returns false if a label or the name has a bad size. */
bool dns_name_parse(const char *text, struct dns_name *out);
/* Reads a name, which may be compressed, and advances *position. Returns false if it is malformed. */
bool dns_name_read(const uint8_t *message, size_t size, size_t *position, struct dns_name *out);
int dns_name_compare(const struct dns_name *a, const struct dns_name *b);

void dns_put16(struct buf *out, size_t value);
void dns_put32(struct buf *out, uint32_t value);
/* Appends a record of the class IN. */
void dns_put_record(struct buf *out, const struct dns_name *owner, uint16_t type, uint32_t ttl, const void *data,
                    size_t size);

struct dns_record {
    const uint8_t *bytes;
    size_t size, owner_size;
    uint16_t type;
};
/* Takes the record at *position and advances it. Returns false at the end, or if the record is incomplete. */
bool dns_record_next(const void *records, size_t size, size_t *position, struct dns_record *out);
/* Orders by owner, type and data. Records that differ only in their TTL are equal. */
int dns_record_compare(const struct dns_record *a, const struct dns_record *b);

#endif
