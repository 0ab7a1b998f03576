/* See response_warnings.h. The call's lock protects its list. */
#include "response_warnings.h"

#include "rpc_private.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* protobuf-c keeps the bytes of an undeclared field with their length, which has seven bits in each byte. */
enum { LENGTH_BITS = 7, LENGTH_CONTINUES = 1 << LENGTH_BITS, LENGTH_BYTES_MAX = 10 };

void warning_texts_add(struct warning_texts *list, const char *text)
{
    for (size_t i = 0; i < list->count; i++) {
        if (str_eq(list->items[i], text)) {
            return;
        }
    }
    if (list->count > WARNING_TEXTS_MAX) {
        return;
    }
    list->items = xrealloc(list->items, (list->count + 1) * sizeof *list->items);
    list->items[list->count] = xstrdup(list->count < WARNING_TEXTS_MAX ? text : "Further warnings are not shown.");
    list->count++;
}

static void read_field(struct warning_texts *list, const ProtobufCMessageUnknownField *field)
{
    size_t first = 1;
    while (first < field->len && (field->data[first - 1] & LENGTH_CONTINUES) != 0) {
        first++;
    }
    if (first >= field->len || !utf8_valid((const char *)field->data + first, field->len - first)) {
        return;
    }
    char *text = xasprintf("%.*s", (int)(field->len - first), (const char *)field->data + first);
    warning_texts_add(list, text);
    free(text);
}

void warning_texts_read(struct warning_texts *list, const ProtobufCMessage *response)
{
    for (unsigned i = 0; response != NULL && i < response->n_unknown_fields; i++) {
        const ProtobufCMessageUnknownField *field = &response->unknown_fields[i];
        if (field->tag == RESPONSE_WARNINGS_FIELD && field->wire_type == PROTOBUF_C_WIRE_TYPE_LENGTH_PREFIXED) {
            read_field(list, field);
        }
    }
}

void warning_texts_clear(struct warning_texts *list)
{
    for (size_t i = 0; i < list->count; i++) {
        free(list->items[i]);
    }
    free(list->items);
    *list = (struct warning_texts){0};
}

void rpc_warn(struct rpc_call *call, const char *fmt, ...)
{
    char *text = NULL;
    va_list arguments;
    va_start(arguments, fmt);
    const int length = vasprintf(&text, fmt, arguments);
    va_end(arguments);
    covey_assert(length >= 0);
    pthread_mutex_lock(&call->lock);
    warning_texts_add(&call->warnings, text);
    pthread_mutex_unlock(&call->lock);
    free(text);
}

void rpc_relay_warnings(struct rpc_call *call, const ProtobufCMessage *response)
{
    if (response != NULL && response->n_unknown_fields > 0) {
        pthread_mutex_lock(&call->lock);
        warning_texts_read(&call->warnings, response);
        pthread_mutex_unlock(&call->lock);
    }
}

static ProtobufCMessageUnknownField make_field(const char *text, struct arena *arena)
{
    const size_t length = strlen(text);
    uint8_t *data = arena_alloc(arena, LENGTH_BYTES_MAX + length + 1);
    size_t used = 0, rest = length;
    for (; rest >= LENGTH_CONTINUES; rest >>= LENGTH_BITS) {
        data[used++] = (uint8_t)(rest | LENGTH_CONTINUES);
    }
    data[used++] = (uint8_t)rest;
    memcpy(data + used, text, length + 1);
    return (ProtobufCMessageUnknownField){RESPONSE_WARNINGS_FIELD, PROTOBUF_C_WIRE_TYPE_LENGTH_PREFIXED, used + length,
                                          data};
}

static ProtobufCMessage *copy_with_warnings(struct rpc_call *call, const ProtobufCMessage *response)
{
    const ProtobufCMessageDescriptor *type = response != NULL ? response->descriptor : call->method->output;
    ProtobufCMessage *copy = arena_alloc(&call->arena, type->sizeof_message);
    if (response != NULL) {
        memcpy(copy, response, type->sizeof_message);
    } else {
        protobuf_c_message_init(type, copy);
    }
    copy->n_unknown_fields = (unsigned)call->warnings.count;
    copy->unknown_fields = arena_alloc(&call->arena, call->warnings.count * sizeof *copy->unknown_fields);
    for (size_t i = 0; i < call->warnings.count; i++) {
        copy->unknown_fields[i] = make_field(call->warnings.items[i], &call->arena);
    }
    return copy;
}

const ProtobufCMessage *response_warnings__attach(struct rpc_call *call, const ProtobufCMessage *response)
{
    pthread_mutex_lock(&call->lock);
    const ProtobufCMessage *result = call->warnings.count > 0 ? copy_with_warnings(call, response) : response;
    pthread_mutex_unlock(&call->lock);
    return result;
}
