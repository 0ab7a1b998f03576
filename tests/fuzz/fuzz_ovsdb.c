/* What an OVSDB server sends. The first byte selects the size of the pieces in which the rest arrives. */
#include "fuzz.h"
#include "server/lib/ovsdb/ovsdb_messages.h"
#include "server/lib/ovsdb/ovsdb_values.h"

enum { MESSAGE_BYTES_MAX = 2048 };

static void read_rows(const json_t *rows)
{
    for (size_t i = 0; i < json_array_size(rows); i++) {
        json_t *row = json_array_get(rows, i);
        const json_t *previous = NULL;
        const json_t *value = NULL;
        const char *column = NULL;
        json_object_foreach(row, column, value)
        {
            const size_t size = ovsdb_set_size(value);
            must(ovsdb_set_get(value, size) == NULL && (size == 0 || ovsdb_set_get(value, size - 1) != NULL));
            must(ovsdb_row_text(row, column) == NULL || size > 0);
            must(ovsdb_map_get(value, "key") == NULL || ovsdb_map_size(value) > 0);
            must(ovsdb_equal(value, value) && ovsdb_equal(value, previous) == ovsdb_equal(previous, value));
            previous = value;
        }
    }
}

static void read_reply(const json_t *reply)
{
    struct error err = ERROR_INIT;
    json_t *operations = json_pack("[o]", ovsdb_select("Table", NULL, NULL));
    if (ovsdb__check_reply(reply, operations, &err) == STATUS_OK) {
        must(json_array_size(json_object_get(reply, "result")) == 1);
        read_rows(ovsdb_rows(json_object_get(reply, "result"), 0));
    } else {
        must_tell(err);
    }
    json_decref(operations);
}

/* Returns the messages before the first error. */
static json_t *read_stream(const uint8_t *data, size_t len, size_t piece)
{
    struct ovsdb_reader reader = {.bytes_max = MESSAGE_BYTES_MAX};
    struct error err = ERROR_INIT;
    json_t *messages = json_array();
    for (size_t done = 0; done < len && err.code == STATUS_OK; done += piece) {
        json_t *message = NULL;
        buf_add(&reader.bytes, data + done, len - done < piece ? len - done : piece);
        while (ovsdb__next_message(&reader, &message, &err) == STATUS_OK && message != NULL) {
            json_array_append_new(messages, message);
        }
    }
    must(err.code == STATUS_OK || err.text[0] != '\0');
    buf_free(&reader.bytes);
    return messages;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    if (len == 0) {
        return 0;
    }
    json_t *whole = read_stream(data + 1, len - 1, len);
    json_t *pieces = read_stream(data + 1, len - 1, data[0] + 1U);
    must(json_equal(whole, pieces));
    for (size_t i = 0; i < json_array_size(whole); i++) {
        read_reply(json_array_get(whole, i));
    }
    json_decref(whole);
    json_decref(pieces);
    return 0;
}
