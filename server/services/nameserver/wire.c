/* See wire.h. */
#include "wire.h"

#include <ctype.h>
#include <string.h>

bool dns_name_parse(const char *text, struct dns_name *out)
{
    out->size = 0;
    while (*text != '\0') {
        const size_t length = strcspn(text, ".");
        if (length == 0 || length > LDNS_MAX_LABELLEN || out->size + 1 + length >= DNS_NAME_BYTES_MAX) {
            return false;
        }
        out->bytes[out->size++] = (uint8_t)length;
        for (size_t i = 0; i < length; i++) {
            out->bytes[out->size++] = (uint8_t)tolower((unsigned char)text[i]);
        }
        text += length + (text[length] == '.');
    }
    out->bytes[out->size++] = 0;
    return true;
}

bool dns_name_read(const uint8_t *message, size_t size, size_t *position, struct dns_name *out)
{
    ldns_rdf *name = NULL;
    if (ldns_wire2dname(&name, message, size, position) != LDNS_STATUS_OK) {
        return false;
    }
    const bool fits = ldns_rdf_size(name) <= sizeof out->bytes && *position <= size;
    if (fits) {
        ldns_dname2canonical(name);
        out->size = ldns_rdf_size(name);
        memcpy(out->bytes, ldns_rdf_data(name), out->size);
    }
    ldns_rdf_deep_free(name);
    return fits;
}

int dns_name_compare(const struct dns_name *a, const struct dns_name *b)
{
    return memcmp(a->bytes, b->bytes, a->size < b->size ? a->size : b->size); /* no name is a prefix of another */
}

void dns_put16(struct buf *out, size_t value)
{
    covey_assert(value <= UINT16_MAX);
    ldns_write_uint16(buf_grow(out, 2), (uint16_t)value);
}

void dns_put32(struct buf *out, uint32_t value)
{
    ldns_write_uint32(buf_grow(out, 4), value);
}

void dns_put_record(struct buf *out, const struct dns_name *owner, uint16_t type, uint32_t ttl, const void *data,
                    size_t size)
{
    buf_add(out, owner->bytes, owner->size);
    dns_put16(out, type);
    dns_put16(out, LDNS_RR_CLASS_IN);
    dns_put32(out, ttl);
    dns_put16(out, size);
    buf_add(out, data, size);
}

bool dns_record_next(const void *records, size_t size, size_t *position, struct dns_record *out)
{
    const uint8_t *bytes = records;
    size_t end = *position;
    while (end < size && bytes[end] != 0) {
        end += 1 + (size_t)bytes[end];
    }
    const size_t fields = end + 1;
    if (fields + DNS_FIELDS_BYTES > size) {
        return false;
    }
    end = fields + DNS_FIELDS_BYTES + ldns_read_uint16(bytes + fields + DNS_FIELDS_BYTES - 2);
    if (end > size) {
        return false;
    }
    *out = (struct dns_record){.bytes = bytes + *position,
                               .size = end - *position,
                               .owner_size = fields - *position,
                               .type = ldns_read_uint16(bytes + fields)};
    *position = end;
    return true;
}

int dns_record_compare(const struct dns_record *a, const struct dns_record *b)
{
    enum { TYPE_BYTES = 2, BEFORE_LENGTH = DNS_FIELDS_BYTES - 2 };
    const size_t shorter = a->owner_size < b->owner_size ? a->owner_size : b->owner_size;
    const int order = memcmp(a->bytes, b->bytes, shorter + TYPE_BYTES);
    if (order != 0) {
        return order;
    }
    const size_t start = shorter + BEFORE_LENGTH; /* the length comes first, so neither is a prefix of the other */
    return memcmp(a->bytes + start, b->bytes + start, (a->size < b->size ? a->size : b->size) - start);
}
