/* See schema_functions.h. */
#include "schema_functions.h"

#include "sql.h"
#include <string.h>

enum { WIRE_VARINT = 0, WIRE_FIXED64 = 1, WIRE_LENGTH = 2, WIRE_FIXED32 = 5, WIRE_TYPE_BITS = 3 };
enum { MAP_KEY = 1, MAP_VALUE = 2 };

struct bytes {
    const uint8_t *data;
    size_t length;
};

static void skip(struct bytes *rest, size_t length)
{
    rest->data += length;
    rest->length -= length;
}

static bool read_varint(struct bytes *rest, uint64_t *out)
{
    *out = 0;
    for (unsigned shift = 0; shift < 64 && rest->length > 0; shift += 7) {
        const uint8_t byte = *rest->data;
        skip(rest, 1);
        *out |= (uint64_t)(byte & 0x7f) << shift;
        if (byte < 0x80) {
            return true;
        }
    }
    return false;
}

/* Sets *length to the number of bytes that remain of the field after this call. */
static bool read_length(struct bytes *rest, uint64_t wire_type, uint64_t *length)
{
    uint64_t value = 0;
    switch (wire_type) {
    case WIRE_VARINT:
        *length = 0;
        return read_varint(rest, &value);
    case WIRE_FIXED64:
        *length = sizeof(uint64_t);
        return true;
    case WIRE_FIXED32:
        *length = sizeof(uint32_t);
        return true;
    case WIRE_LENGTH:
        return read_varint(rest, length);
    default:
        return false;
    }
}

/* Advances past the next value of the field. */
static bool next_value(struct bytes *rest, uint64_t number, struct bytes *value)
{
    uint64_t tag = 0, length = 0;
    while (read_varint(rest, &tag) && read_length(rest, tag & ((1U << WIRE_TYPE_BITS) - 1), &length) &&
           length <= rest->length) {
        const struct bytes found = {rest->data, length};
        skip(rest, length);
        if (tag == (number << WIRE_TYPE_BITS | WIRE_LENGTH)) {
            *value = found;
            return true;
        }
    }
    return false;
}

static struct bytes bytes_of(sqlite3_value *value)
{
    const uint8_t *data = sqlite3_value_blob(value);
    return (struct bytes){data, (size_t)sqlite3_value_bytes(value)};
}

static void get_field(sqlite3_context *context, int count, sqlite3_value **arguments)
{
    struct bytes rest = bytes_of(arguments[0]), value = {};
    const uint64_t number = (uint64_t)sqlite3_value_int64(arguments[1]);
    for (int64_t left = sqlite3_value_int64(arguments[2]); next_value(&rest, number, &value); left--) {
        if (left == 0) {
            sqlite3_result_blob(context, value.data, (int)value.length, SQLITE_TRANSIENT);
            return;
        }
    }
}

static void look_up(sqlite3_context *context, int count, sqlite3_value **arguments)
{
    struct bytes rest = bytes_of(arguments[0]), entry = {};
    const struct bytes wanted = bytes_of(arguments[2]);
    while (wanted.length > 0 && next_value(&rest, (uint64_t)sqlite3_value_int64(arguments[1]), &entry)) {
        struct bytes again = entry, key = {}, value = {};
        if (next_value(&entry, MAP_KEY, &key) && key.length == wanted.length &&
            memcmp(key.data, wanted.data, key.length) == 0 && next_value(&again, MAP_VALUE, &value)) {
            sqlite3_result_text(context, (const char *)value.data, (int)value.length, SQLITE_TRANSIENT);
            return;
        }
    }
}

static void add_function(struct sql *sql, const char *name, void (*function)(sqlite3_context *, int, sqlite3_value **))
{
    /* SQLITE_BUSY means that the function exists. */
    if (sqlite3_create_function(sql_handle(sql), name, 3, SQLITE_UTF8 | SQLITE_DETERMINISTIC | SQLITE_DIRECTONLY, NULL,
                                function, NULL, NULL) == SQLITE_NOMEM) {
        core_oom();
    }
}

void schema_functions_add(struct sql *sql)
{
    add_function(sql, "protobuf_field", get_field);
    add_function(sql, "protobuf_lookup", look_up);
}
