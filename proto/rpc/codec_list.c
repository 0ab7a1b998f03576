/* See codec_list.h. Nearly all elements have common types only, fields in order and sorted maps. Those are written
 * straight from their bytes. The functions that do so return false for anything else, valid or not; the element is then
 * unpacked and written as a message, so codec_wire.c alone decides what is an error. */
#include "codec_list.h"

#include "codec_private.h"
#include <stdlib.h>
#include <string.h>

enum { TIME_TEXT_BYTES = 48 };

struct span {
    const uint8_t *at, *end;
};

/* ---- reading ---- */

static inline size_t span_size(struct span span)
{
    return (size_t)(span.end - span.at);
}

static inline bool take_varint(struct span *in, uint64_t *value)
{
    if (in->at < in->end && *in->at < 0x80) {
        *value = *in->at++;
        return true;
    }
    return codec__read_varint(&in->at, in->end, value);
}

/* Takes the next field if it has this number and is a varint. */
static inline bool take_number(struct span *in, uint32_t id, uint64_t *value)
{
    struct span rest = *in;
    uint64_t tag = 0, number = 0;
    if (!take_varint(&rest, &tag) || tag != ((uint64_t)id << 3 | PROTOBUF_C_WIRE_TYPE_VARINT) ||
        !take_varint(&rest, &number)) {
        return false;
    }
    *value = number;
    *in = rest;
    return true;
}

/* Takes the next field if it has this number and a length. */
static inline bool take_bytes(struct span *in, uint32_t id, struct span *value)
{
    struct span rest = *in;
    uint64_t tag = 0, len = 0;
    if (!take_varint(&rest, &tag) || tag != ((uint64_t)id << 3 | PROTOBUF_C_WIRE_TYPE_LENGTH_PREFIXED) ||
        !take_varint(&rest, &len) || len > span_size(rest)) {
        return false;
    }
    *value = (struct span){rest.at, rest.at + len};
    in->at = value->end;
    return true;
}

/* ---- values ---- */

static inline char *append(struct buf *out, size_t len)
{
    if (out->cap - out->len <= len) {
        return buf_grow(out, len);
    }
    out->len += len; /* put_elements() terminates the text */
    return out->data + out->len - len;
}

static inline void put_char(struct buf *out, char c)
{
    *append(out, 1) = c;
}

/* Whether one of eight bytes is a control character, a quote, a backslash or not ASCII. */
static inline bool word_is_special(uint64_t word)
{
    const uint64_t ones = UINT64_MAX / 0xff;
    const uint64_t below = (word - ones * ' ') | ((word ^ ones * '"') - ones) | ((word ^ ones * '\\') - ones);
    return ((below | word) & ones * 0x80) != 0;
}

/* Copies the text, unless it has a special byte. */
static inline bool copy_plain(char *to, const uint8_t *from, size_t len)
{
    uint64_t word = 0;
    if (len < sizeof word) {
        for (size_t i = 0; i < len; i++) {
            if (from[i] < ' ' || from[i] >= 0x80 || from[i] == '"' || from[i] == '\\') {
                return false;
            }
            to[i] = (char)from[i];
        }
        return true;
    }
    for (size_t i = 0; i < len; i += sizeof word) {
        const size_t at = i + sizeof word <= len ? i : len - sizeof word; /* the last word may overlap */
        memcpy(&word, from + at, sizeof word);
        if (word_is_special(word)) {
            return false;
        }
        memcpy(to + at, &word, sizeof word);
    }
    return true;
}

static bool put_escaped(struct span text, struct buf *out)
{
    if (!utf8_valid((const char *)text.at, span_size(text))) {
        return false;
    }
    struct buf copy = {0};
    buf_add(&copy, text.at, span_size(text));
    buf_json_string(out, copy.data);
    buf_free(&copy);
    return true;
}

static inline bool put_text(struct span text, struct buf *out)
{
    const size_t len = span_size(text);
    char *to = append(out, len + 2);
    if (!copy_plain(to + 1, text.at, len)) {
        out->len -= len + 2;
        return put_escaped(text, out);
    }
    to[0] = to[len + 1] = '"';
    return true;
}

static bool put_number(ProtobufCType type, uint64_t value, struct buf *out)
{
    const uint32_t narrow = (uint32_t)value;
    const protobuf_c_boolean truth = value != 0;
    switch (type) {
    case PROTOBUF_C_TYPE_INT64:
    case PROTOBUF_C_TYPE_UINT64:
        codec__write_scalar(type, &value, out);
        return true;
    case PROTOBUF_C_TYPE_INT32:
    case PROTOBUF_C_TYPE_UINT32:
    case PROTOBUF_C_TYPE_ENUM:
        codec__write_scalar(type, &narrow, out);
        return true;
    case PROTOBUF_C_TYPE_BOOL:
        codec__write_scalar(type, &truth, out);
        return true;
    default:
        return false;
    }
}

static bool put_timestamp(struct span in, struct buf *out)
{
    enum { SECONDS = 1, NANOS = 2 };
    uint64_t seconds = 0, nanos = 0;
    char text[TIME_TEXT_BYTES];
    (void)take_number(&in, SECONDS, &seconds);
    (void)take_number(&in, NANOS, &nanos);
    time_rfc3339_parts((int64_t)seconds, (int32_t)nanos, text, sizeof text);
    return in.at == in.end && put_text((struct span){(uint8_t *)text, (uint8_t *)text + strlen(text)}, out);
}

/* ---- messages ---- */

static bool put_message(const struct message_info *info, struct span in, struct buf *out, unsigned depth);

static inline bool put_value(const struct field_info *field, struct span value, struct buf *out, unsigned depth)
{
    return field->message != NULL ? put_message(field->message, value, out, depth + 1)
                                  : field->field->type == PROTOBUF_C_TYPE_STRING && put_text(value, out);
}

static inline bool sorts_before(struct span a, struct span b)
{
    const size_t x = span_size(a), y = span_size(b);
    const int order = memcmp(a.at, b.at, x < y ? x : y);
    return order != 0 ? order < 0 : x < y;
}

static bool put_map(const struct field_info *field, struct span *in, struct buf *out, unsigned depth)
{
    const struct field_info *keys = &field->message->fields[0], *values = &field->message->fields[1];
    struct span entry, previous = {0};
    put_char(out, '{');
    while (take_bytes(in, field->field->id, &entry)) {
        struct span key, value;
        if (keys->field->type != PROTOBUF_C_TYPE_STRING || !take_bytes(&entry, keys->field->id, &key) ||
            !take_bytes(&entry, values->field->id, &value) || entry.at != entry.end) {
            return false;
        }
        if (previous.at != NULL) {
            if (!sorts_before(previous, key)) {
                return false;
            }
            put_char(out, ',');
        }
        previous = key;
        if (!put_text(key, out)) {
            return false;
        }
        put_char(out, ':');
        if (!put_value(values, value, out, depth + 1)) {
            return false;
        }
    }
    put_char(out, '}');
    return true;
}

static bool put_repeated(const struct field_info *field, struct span *in, struct buf *out, unsigned depth)
{
    struct span value;
    if (field->is_map) {
        return put_map(field, in, out, depth);
    }
    put_char(out, '[');
    for (bool first = true; take_bytes(in, field->field->id, &value); first = false) {
        if (!first) {
            put_char(out, ',');
        }
        if (!put_value(field, value, out, depth)) {
            return false;
        }
    }
    put_char(out, ']');
    return true;
}

/* Writes the field's value, or its default if the field is not the next one in `in`. */
static bool put_field(const struct field_info *field, struct span *in, struct buf *out, unsigned depth)
{
    const ProtobufCFieldDescriptor *type = field->field;
    if (type->label != PROTOBUF_C_LABEL_NONE) {
        return type->label == PROTOBUF_C_LABEL_REPEATED && put_repeated(field, in, out, depth);
    }
    if (field->message == NULL && type->type != PROTOBUF_C_TYPE_STRING) {
        uint64_t number = 0;
        (void)take_number(in, type->id, &number);
        return put_number(type->type, number, out);
    }
    struct span value = {in->at, in->at};
    if (!take_bytes(in, type->id, &value) && field->message != NULL) {
        codec__write_unset(field->message, out);
        return true;
    }
    return put_value(field, value, out, depth);
}

/* Each member ends with a comma. Bytes that are left over are a field that was not expected at its place. */
static bool put_members(const struct message_info *info, struct span in, struct buf *out, unsigned depth)
{
    for (unsigned i = 0; i < info->descriptor->n_fields && depth < CODEC_DEPTH_MAX; i++) {
        const struct field_info *field = &info->fields[i];
        const struct message_info *inner = field->message;
        struct span value;
        if (inner != NULL && inner->json_flatten && field->field->label != PROTOBUF_C_LABEL_REPEATED) {
            if (!field->explicit_presence && take_bytes(&in, field->field->id, &value) &&
                !put_members(inner, value, out, depth + 1)) {
                return false;
            }
            continue;
        }
        if (field->omit_empty || field->explicit_presence || field->header[0] != '\0' ||
            (inner != NULL && inner->kind == MESSAGE_FIELD_MASK)) {
            continue; /* correct if the field is absent */
        }
        const size_t len = strlen(field->json_name);
        char *name = append(out, len + 3);
        memcpy(name + 1, field->json_name, len);
        name[0] = name[len + 1] = '"';
        name[len + 2] = ':';
        if (!put_field(field, &in, out, depth)) {
            return false;
        }
        put_char(out, ',');
    }
    return depth < CODEC_DEPTH_MAX && in.at == in.end;
}

static bool put_message(const struct message_info *info, struct span in, struct buf *out, unsigned depth)
{
    if (depth >= CODEC_DEPTH_MAX) {
        return false;
    }
    if (info->kind != MESSAGE_PLAIN) {
        return info->kind == MESSAGE_TIMESTAMP && put_timestamp(in, out);
    }
    if (info->json_list) {
        return put_repeated(&info->fields[0], &in, out, depth) && in.at == in.end;
    }
    put_char(out, '{');
    if (!put_members(info, in, out, depth)) {
        return false;
    }
    out->len -= out->data[out->len - 1] == ',';
    put_char(out, '}');
    return true;
}

static int put_element(const struct message_info *info, struct span in, struct buf *out, struct error *err)
{
    const size_t before = out->len;
    if (put_message(info, in, out, 1)) {
        return STATUS_OK;
    }
    out->len = before;
    struct arena arena;
    arena_init(&arena);
    const ProtobufCMessage *message = codec_unpack_answer(info->descriptor, in.at, span_size(in), &arena, err);
    if (message != NULL) {
        codec_to_json(message, out);
    }
    arena_clear(&arena);
    return message != NULL ? STATUS_OK : (int)err->code;
}

/* ---- the list ---- */

/* Takes the next field of any kind. False if it is incomplete or malformed. */
static bool take_field(struct span *in, uint64_t *tag, struct span *value)
{
    struct span rest = *in;
    uint64_t len = 0, number = 0;
    if (!take_varint(&rest, tag)) {
        return false;
    }
    switch (*tag & 7) {
    case PROTOBUF_C_WIRE_TYPE_VARINT:
    case PROTOBUF_C_WIRE_TYPE_LENGTH_PREFIXED:
        if (!take_varint(&rest, &number)) {
            return false;
        }
        len = (*tag & 7) == PROTOBUF_C_WIRE_TYPE_VARINT ? 0 : number;
        break;
    case PROTOBUF_C_WIRE_TYPE_64BIT:
        len = sizeof(uint64_t);
        break;
    case PROTOBUF_C_WIRE_TYPE_32BIT:
        len = sizeof(uint32_t);
        break;
    default:
        return false;
    }
    if (len > span_size(rest)) {
        return false;
    }
    *value = (struct span){rest.at, rest.at + len};
    in->at = value->end;
    return true;
}

static int malformed(const struct codec_list *list, struct error *err)
{
    return error_set(err, STATUS_INVALID_ARGUMENT, "malformed list \"%s\"", list->field->field->name);
}

static int put_elements(struct codec_list *list, struct span *in, struct buf *out, struct error *err)
{
    uint64_t tag = 0;
    struct span value;
    while (take_field(in, &tag, &value)) {
        if (tag >> 3 != list->field->field->id) {
            continue;
        }
        if ((tag & 7) != PROTOBUF_C_WIRE_TYPE_LENGTH_PREFIXED) {
            return malformed(list, err);
        }
        put_char(out, list->has_elements ? ',' : '[');
        list->has_elements = true;
        const int status = put_element(list->field->message, value, out, err);
        out->data[out->len] = '\0';
        if (status != STATUS_OK) {
            return status;
        }
    }
    return STATUS_OK;
}

const struct field_info *codec_list_field(const ProtobufCMessageDescriptor *descriptor, const char *name)
{
    const ProtobufCFieldDescriptor *field = protobuf_c_message_descriptor_get_field_by_name(descriptor, name);
    if (field == NULL || field->label != PROTOBUF_C_LABEL_REPEATED) {
        return NULL;
    }
    const struct field_info *info = &registry_message(descriptor)->fields[field - descriptor->fields];
    return info->message != NULL && !info->is_map ? info : NULL;
}

int codec_list_add(struct codec_list *list, const uint8_t *data, size_t len, struct buf *out, struct error *err)
{
    struct buf *pending = &list->pending;
    buf_add(pending, data, len);
    struct span in = {(uint8_t *)pending->data, (uint8_t *)pending->data + pending->len};
    const int status = put_elements(list, &in, out, err);
    if (span_size(in) < pending->len) {
        pending->len = span_size(in);
        memmove(pending->data, in.at, pending->len);
    }
    return status;
}

int codec_list_end(struct codec_list *list, struct buf *out, struct error *err)
{
    const bool complete = list->pending.len == 0;
    buf_free(&list->pending);
    buf_puts(out, list->has_elements ? "]" : "[]");
    return complete ? STATUS_OK : malformed(list, err);
}
