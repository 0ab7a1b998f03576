/* See pax_records.h. */
#include "pax_records.h"

#include <string.h>

enum { HEADER_BYTES = 512, TYPE_OFFSET = 156, LENGTH_DIGITS_MAX = 9 };

void pax_records_add(struct pax_records *records, const void *block, size_t size)
{
    const int64_t before_header = records->header_position - records->kept_position;
    const size_t dropped =
        before_header < 0 || (size_t)before_header > records->kept.len ? records->kept.len : (size_t)before_header;
    if (dropped > 0) {
        memmove(records->kept.data, records->kept.data + dropped, records->kept.len - dropped);
        records->kept.len -= dropped;
        records->kept_position += (int64_t)dropped;
    }
    buf_add(&records->kept, block, size);
}

void pax_records_skip(struct pax_records *records, size_t size)
{
    records->kept_position += (int64_t)(records->kept.len + size);
    records->kept.len = 0;
}

/* A record is "LENGTH KEY=VALUE\n". */
static const char *find_record(const struct pax_records *records, int64_t end_position, const char *key, size_t *size)
{
    const int64_t start = records->header_position - records->kept_position;
    const int64_t end = end_position - records->kept_position;
    if (start < 0 || end > (int64_t)records->kept.len || end - start <= HEADER_BYTES ||
        records->kept.data[start + TYPE_OFFSET] != 'x') {
        return NULL;
    }
    const char *record = records->kept.data + start + HEADER_BYTES, *limit = records->kept.data + end - HEADER_BYTES;
    while (record < limit) {
        size_t length = 0, digits = 0;
        for (; digits < LENGTH_DIGITS_MAX && record[digits] >= '0' && record[digits] <= '9'; digits++) {
            length = length * 10 + (size_t)(record[digits] - '0');
        }
        if (length <= digits || length > (size_t)(limit - record)) { /* the padding after the last record */
            break;
        }
        const size_t value = digits + strlen(" ") + strlen(key) + strlen("=");
        if (value < length && memcmp(record + digits + 1, key, strlen(key)) == 0 && record[value - 1] == '=') {
            *size = length - value - 1;
            return record + value;
        }
        record += length;
    }
    return NULL;
}

const char *pax_records_find_acl(const struct pax_records *records, int64_t end, bool is_default, size_t *size)
{
    static const char version[] = {2, 0, 0, 0}; /* other programs write text, which libarchive reads */
    const char *value = find_record(records, end, is_default ? "SCHILY.acl.default" : "SCHILY.acl.access", size);
    return value != NULL && *size >= sizeof version && memcmp(value, version, sizeof version) == 0 ? value : NULL;
}
