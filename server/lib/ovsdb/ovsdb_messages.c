/* See ovsdb_messages.h. */
#include "ovsdb_messages.h"

#include "proto/core/json_text.h"
#include <string.h>

enum scan { SCAN_INCOMPLETE, SCAN_COMPLETE, SCAN_INVALID };

static enum scan scan_byte(struct ovsdb_reader *reader, char byte)
{
    if (reader->in_string) {
        reader->in_string = reader->escaped || byte != '"';
        reader->escaped = !reader->escaped && byte == '\\';
    } else if (reader->depth == 0 && byte != '{') {
        return byte == ' ' || byte == '\t' || byte == '\r' || byte == '\n' ? SCAN_INCOMPLETE : SCAN_INVALID;
    } else if (byte == '"') {
        reader->in_string = true;
    } else if (byte == '{') {
        reader->depth++;
    } else if (byte == '}' && --reader->depth == 0) {
        return SCAN_COMPLETE;
    }
    return SCAN_INCOMPLETE;
}

int ovsdb__next_message(struct ovsdb_reader *reader, json_t **out, struct error *err)
{
    struct buf *bytes = &reader->bytes;
    enum scan scan = SCAN_INCOMPLETE;
    json_error_t problem;
    *out = NULL;
    while (scan == SCAN_INCOMPLETE && reader->scanned < bytes->len) {
        if (reader->scanned == reader->bytes_max) {
            return error_set(err, STATUS_RESOURCE_EXHAUSTED, "The server sent a message of more than %zu bytes",
                             reader->bytes_max);
        }
        scan = scan_byte(reader, bytes->data[reader->scanned++]);
    }
    if (scan == SCAN_INVALID) {
        return error_set(err, STATUS_UNAVAILABLE, "The server does not speak JSON-RPC");
    }
    if (scan == SCAN_INCOMPLETE) {
        return STATUS_OK;
    }
    *out = json_loadb(bytes->data, reader->scanned, 0, &problem);
    if (*out == NULL) {
        return error_set(err, STATUS_UNAVAILABLE, "The server sent invalid JSON at byte %d", problem.position);
    }
    bytes->len -= reader->scanned;
    memmove(bytes->data, bytes->data + reader->scanned, bytes->len + 1);
    reader->scanned = 0;
    return STATUS_OK;
}

/* `operation` is NULL if the server refused the request as a whole, or the commit. */
static int describe_failure(const json_t *failure, const json_t *operation, struct error *err)
{
    const char *reason = json_is_string(failure) ? json_string_value(failure) : json_text(failure, "error");
    const char *details = json_text(failure, "details");
    const bool waited = str_eq(json_text(operation, "op"), "wait") && str_eq(reason, "timed out");
    if (str_eq(reason, "canceled")) { /* The server has lost the database, perhaps during the commit. */
        return error_set(err, STATUS_UNKNOWN, "The server cancelled the transaction");
    }
    error_set(err, waited ? STATUS_ABORTED : STATUS_FAILED_PRECONDITION, "%.100s%s%.600s", reason,
              *details != '\0' ? ": " : "", details);
    if (operation == NULL) {
        return error_prefix(err, "The transaction failed");
    }
    return error_prefix(err, "Operation \"%s\" on table \"%s\" failed", json_text(operation, "op"),
                        json_text(operation, "table"));
}

int ovsdb__check_reply(const json_t *reply, const json_t *operations, struct error *err)
{
    const json_t *failure = json_object_get(reply, "error");
    const json_t *results = json_object_get(reply, "result");
    if (failure != NULL && !json_is_null(failure)) {
        return describe_failure(failure, NULL, err);
    }
    if (json_object_get(results, "error") != NULL) {
        return describe_failure(results, NULL, err);
    }
    /* A failed commit adds one result to those of the operations. */
    bool complete = json_is_array(results) && json_array_size(results) == json_array_size(operations);
    for (size_t i = 0; i < json_array_size(results); i++) {
        const json_t *result = json_array_get(results, i);
        if (json_object_get(result, "error") != NULL) {
            return describe_failure(result, json_array_get(operations, i), err);
        }
        complete = complete && json_is_object(result);
    }
    return complete ? STATUS_OK
                    : error_set(err, STATUS_UNKNOWN, "The server's reply lacks a result for each operation");
}
