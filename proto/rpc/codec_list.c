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
    out->len += len; /* codec_list_to_json() terminates the text */
    return out->data + out->len - len;
}

static inline void put_char(struct buf *out, char c)
{
    *append(out, 1) = c;
}

/* Sixteen bytes that the compiler handles at once. They are signed, so those beyond ASCII are less than a space. */
typedef int8_t byte_vector __attribute__((vector_size(16)));
typedef uint64_t word_vector __attribute__((vector_size(16)));

/* Marks control characters, quotes, backslashes and what is not ASCII. */
static inline word_vector special_bytes(word_vector words)
{
    const byte_vector bytes = (byte_vector)words;
    return (word_vector)((bytes < ' ') | (bytes == '"') | (bytes == '\\'));
}

static inline word_vector copy_vector(char *to, const uint8_t *from)
{
    word_vector words;
    memcpy(&words, from, sizeof words);
    memcpy(to, &words, sizeof words);
    return words;
}

static inline uint64_t copy_word(char *to, const uint8_t *from)
{
    uint64_t word = 0;
    memcpy(&word, from, sizeof word);
    memcpy(to, &word, sizeof word);
    return word;
}

/* Copies the text. Returns false if it has a special byte. The last step of a copy may overlap the one before it. */
static inline bool copy_plain(char *to, const uint8_t *from, size_t len)
{
    word_vector special = {0};
    if (len >= sizeof(word_vector)) {
        const size_t last = len - sizeof(word_vector);
        for (size_t i = 0; i < last; i += sizeof(word_vector)) {
            special |= special_bytes(copy_vector(to + i, from + i));
        }
        special |= special_bytes(copy_vector(to + last, from + last));
    } else if (len >= sizeof(uint64_t)) {
        const size_t last = len - sizeof(uint64_t);
        special = special_bytes((word_vector){copy_word(to, from), copy_word(to + last, from + last)});
    } else {
        for (size_t i = 0; i < len; i++) {
            if (from[i] < ' ' || from[i] >= 0x80 || from[i] == '"' || from[i] == '\\') {
                return false;
            }
            to[i] = (char)from[i];
        }
    }
    return (special[0] | special[1]) == 0;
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

/* Most of a list's bytes are entries of text maps that need no escapes and whose lengths fit in one byte. If `entry` is
 * one, this writes "key":"value", and sets `key`. */
static inline bool put_short_entry(struct span entry, struct span *key, struct buf *out)
{
    enum { KEY_TAG = 1 << 3 | PROTOBUF_C_WIRE_TYPE_LENGTH_PREFIXED, VALUE_TAG = KEY_TAG + (1 << 3), HEADER_BYTES = 2 };
    const size_t size = span_size(entry), headers = 2 * (size_t)HEADER_BYTES;
    if (size < headers || size >= 0x80 || entry.at[0] != KEY_TAG || entry.at[1] > size - headers) {
        return false;
    }
    const size_t key_len = entry.at[1], value_len = size - headers - key_len, len = key_len + value_len + 5;
    const uint8_t *key_text = entry.at + HEADER_BYTES, *second = key_text + key_len;
    if (second[0] != VALUE_TAG || second[1] != value_len) {
        return false;
    }
    char *to = append(out, len), *middle = to + 1 + key_len;
    if (!copy_plain(to + 1, key_text, key_len) || !copy_plain(middle + 3, second + HEADER_BYTES, value_len)) {
        out->len -= len;
        return false;
    }
    to[0] = middle[0] = middle[2] = to[len - 1] = '"';
    middle[1] = ':';
    *key = (struct span){key_text, second};
    return true;
}

static bool put_entry(const struct message_info *info, struct span entry, struct span *key, struct buf *out,
                      unsigned depth)
{
    const struct field_info *keys = &info->fields[0], *values = &info->fields[1];
    struct span value;
    if (keys->field->type != PROTOBUF_C_TYPE_STRING || !take_bytes(&entry, keys->field->id, key) ||
        !take_bytes(&entry, values->field->id, &value) || entry.at != entry.end || !put_text(*key, out)) {
        return false;
    }
    put_char(out, ':');
    return put_value(values, value, out, depth + 1);
}

static bool put_map(const struct field_info *field, struct span *in, struct buf *out, unsigned depth)
{
    const struct message_info *info = field->message;
    const bool is_text =
        info->fields[0].field->type == PROTOBUF_C_TYPE_STRING && info->fields[1].field->type == PROTOBUF_C_TYPE_STRING;
    const uint32_t id = field->field->id;
    struct span rest = *in, entry, key, previous = {0};
    put_char(out, '{');
    while (take_bytes(&rest, id, &entry)) {
        if (previous.at != NULL) {
            put_char(out, ',');
        }
        const bool written = (is_text && put_short_entry(entry, &key, out)) || put_entry(info, entry, &key, out, depth);
        if (!written || (previous.at != NULL && !sorts_before(previous, key))) {
            return false;
        }
        previous = key;
    }
    *in = rest;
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

/* Takes the enums that follow. JSON does not have them, and a record that is packed by hand has them out of order. */
static void skip_enums(const struct message_info *info, struct span *in)
{
    uint64_t number = 0;
    for (unsigned i = 0; info->has_enums && i < info->descriptor->n_fields; i++) {
        if (info->fields[i].enum_of != NULL) {
            (void)take_number(in, info->fields[i].field->id, &number);
        }
    }
}

/* Each member ends with a comma. Bytes that are left over are a field that was not expected at its place. */
static bool put_members(const struct message_info *info, struct span in, struct buf *out, unsigned depth)
{
    for (unsigned i = 0; i < info->descriptor->n_fields && depth < CODEC_DEPTH_MAX; i++) {
        const struct field_info *field = &info->fields[i];
        const struct message_info *inner = field->message;
        struct span value;
        if (inner != NULL && inner->json_flatten && field->field->label != PROTOBUF_C_LABEL_REPEATED) {
            skip_enums(info, &in);
            if (!field->explicit_presence && take_bytes(&in, field->field->id, &value) &&
                !put_members(inner, value, out, depth + 1)) {
                return false;
            }
            continue;
        }
        if (field->enum_of != NULL) {
            uint64_t number = 0;
            (void)take_number(&in, field->field->id, &number);
            continue;
        }
        if (field->omit_empty || field->grpc_only || field->explicit_presence || field->header[0] != '\0' ||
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

static int malformed(const struct field_info *field, struct error *err)
{
    return error_set(err, STATUS_INVALID_ARGUMENT, "malformed list \"%s\"", field->field->name);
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

size_t codec_list_whole_fields(const uint8_t *data, size_t len)
{
    struct span in = {data, data + len}, value;
    uint64_t tag = 0;
    while (take_field(&in, &tag, &value)) {
    }
    return len - span_size(in);
}

int codec_list_to_json(const struct field_info *field, const uint8_t *data, size_t len, struct buf *out,
                       struct error *err)
{
    struct span in = {data, data + len}, value;
    uint64_t tag = 0;
    while (take_field(&in, &tag, &value)) {
        if (tag >> 3 != field->field->id) {
            continue;
        }
        if ((tag & 7) != PROTOBUF_C_WIRE_TYPE_LENGTH_PREFIXED) {
            return malformed(field, err);
        }
        put_char(out, ',');
        const int status = put_element(field->message, value, out, err);
        out->data[out->len] = '\0';
        if (status != STATUS_OK) {
            return status;
        }
    }
    return in.at == in.end ? STATUS_OK : malformed(field, err);
}
