/* Lists converted from the wire format give the same JSON as the unpacked message, for every list of the API. */
#include "covey/v1/instance.pb-c.h"
#include "proto/rpc/codec_list.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>
#include <stdcountof.h>

enum { ROUNDS = 60, MUTATIONS = 8, DEPTH_MAX = 5 };

static uint64_t seed = 1;

static unsigned pick(unsigned count)
{
    seed = seed * 6364136223846793005U + 1442695040888963407U;
    return (unsigned)(seed >> 33) % count;
}

static void add_varint(struct buf *out, uint64_t value)
{
    for (; value >= 0x80; value >>= 7) {
        *buf_grow(out, 1) = (char)(value | 0x80);
    }
    *buf_grow(out, 1) = (char)value;
}

static void add_bytes(struct buf *out, uint32_t id, const void *data, size_t len)
{
    add_varint(out, id << 3 | PROTOBUF_C_WIRE_TYPE_LENGTH_PREFIXED);
    add_varint(out, len);
    buf_add(out, data, len);
}

/* Mostly short text, now and then with a character that needs attention at any position. */
static void add_text(struct buf *out, uint32_t id, unsigned position)
{
    static const char *const special[] = {"\"", "\\", "\n", "\x01", "\x1f", "\x7f", " ", "é", "€", "/"};
    struct buf text = {0};
    *buf_grow(&text, 1) = (char)('a' + position);
    for (unsigned left = pick(pick(4) == 0 ? 140 : 24); left > 0; left--) {
        buf_puts(&text, pick(60) == 0 ? special[pick(countof(special))] : "x");
    }
    add_bytes(out, id, text.data, text.len);
    buf_free(&text);
}

/* Map keys are sorted by `position`. An untidy message also has unsorted and repeated keys, and repeated scalars. */
static void add_message(struct buf *out, uint32_t id, const struct message_info *info, unsigned position, bool tidy,
                        unsigned depth)
{
    static const uint64_t numbers[] = {0, 1, 127, 128, 999999999, 1767225600, UINT32_MAX, UINT64_MAX, INT64_MAX};
    struct buf body = {0};
    for (unsigned i = 0; i < info->descriptor->n_fields && depth < DEPTH_MAX; i++) {
        const struct field_info *field = &info->fields[i];
        const ProtobufCType type = field->field->type;
        unsigned count = field->field->label == PROTOBUF_C_LABEL_REPEATED ? pick(3) : info->map_entry || pick(3) > 0;
        count += !tidy && field->message == NULL && pick(20) == 0;
        for (unsigned k = 0; k < count && (!tidy || field->header[0] == '\0'); k++) {
            if (field->message != NULL) {
                add_message(&body, field->field->id, field->message, tidy ? k : pick(2), tidy, depth + 1);
            } else if (type == PROTOBUF_C_TYPE_STRING || type == PROTOBUF_C_TYPE_BYTES) {
                add_text(&body, field->field->id, position);
            } else if (type != PROTOBUF_C_TYPE_DOUBLE && type != PROTOBUF_C_TYPE_FLOAT) {
                add_varint(&body, field->field->id << 3 | PROTOBUF_C_WIRE_TYPE_VARINT);
                add_varint(&body, numbers[pick(countof(numbers))]);
            }
        }
    }
    add_bytes(out, id, body.data, body.len);
    buf_free(&body);
}

/* Converts the list in parts that end within multiples of `step`. */
static int convert(const struct field_info *field, const struct buf *wire, size_t step, struct buf *out,
                   struct error *err)
{
    const uint8_t *data = (const uint8_t *)wire->data;
    size_t at = 0;
    for (size_t end = step; at < wire->len; end += step) {
        const size_t len = end < wire->len ? codec_list_whole_fields(data + at, end - at) : wire->len - at;
        if (codec_list_to_json(field, data + at, len, out, err) != STATUS_OK) {
            return (int)err->code;
        }
        at += len;
    }
    buf_puts(out, out->len > 0 ? "]" : ",]");
    out->data[0] = '[';
    return STATUS_OK;
}

/* Returns whether the bytes are a valid message. */
static bool compare(const struct method *method, const struct field_info *field, const struct buf *wire)
{
    struct buf expected = {0}, converted = {0};
    struct arena arena;
    arena_init(&arena);
    const ProtobufCMessage *message =
        codec_unpack_answer(method->output, (const uint8_t *)wire->data, wire->len, &arena, ERROR_IGNORED);
    const int status = convert(field, wire, 1 + pick(pick(2) == 0 ? 9 : 5000), &converted, ERROR_IGNORED);
    if (message != NULL) {
        codec_field_to_json(message, method->metadata_field, &expected);
        assert_int_equal(status, STATUS_OK);
        assert_string_equal(converted.data, expected.data);
    }
    buf_free(&expected);
    buf_free(&converted);
    arena_clear(&arena);
    return message != NULL;
}

static void same_as_unpacked(void **state)
{
    unsigned lists = 0;
    for (unsigned m = 0; m < registry_method_count(); m++) {
        const struct method *method = registry_method(m);
        const struct field_info *field = codec_list_field(method->output, method->metadata_field);
        lists += field != NULL;
        for (unsigned round = 0; round < ROUNDS && field != NULL; round++) {
            struct buf wire = {0};
            for (unsigned left = pick(4); left > 0; left--) {
                add_message(&wire, field->field->id, field->message, 0, round % 3 > 0, 0);
            }
            add_bytes(&wire, 1000, "unknown", 7);
            assert_true(compare(method, field, &wire));
            for (unsigned i = 0; i < MUTATIONS; i++) {
                char *byte = &wire.data[pick((unsigned)wire.len)];
                const char before = *byte;
                *byte = (char)pick(256);
                (void)compare(method, field, &wire);
                *byte = before;
            }
            buf_free(&wire);
        }
    }
    assert_true(lists > 10);
}

static void expect_refusal(const char *bytes, size_t len, const char *reason)
{
    const struct field_info *field = codec_list_field(&covey__v1__list_instances_response__descriptor, "instances");
    struct buf out = {0};
    struct error err = ERROR_INIT;
    assert_int_equal(convert(field, &(struct buf){.data = (char *)bytes, .len = len}, 3, &out, &err),
                     STATUS_INVALID_ARGUMENT);
    assert_non_null(strstr(err.text, reason));
    buf_free(&out);
}

static void invalid_lists_are_refused(void **state)
{
    expect_refusal("\x12\x05\x5a\x01x", 5, "malformed list");
    expect_refusal("\x12", 1, "malformed list");
    expect_refusal("\x10\x01", 2, "malformed list");
    expect_refusal("\x12\x03\x5a\x02x", 5, "malformed message");
    expect_refusal("\x12\x03\x5a\x01\xff", 5, "not valid UTF-8");
    expect_refusal("\x12\x0b\x5a\x09xxxxxxxx\0", 13, "NUL");
}

/* Keys and values of each length around the steps of a copy, plain and with one special byte at each position. */
static void text_maps(void **state)
{
    enum { LIST_INSTANCES = 2, INSTANCE_CONFIG = 2, KEY = 1, VALUE = 2, TEXT_BYTES_MAX = 132 };
    static const char special[] = {'"', '\\', '\x1f', '\0', '\x80'}; /* the last two are invalid */
    const struct method *method = registry_method_by_name("covey.v1.Instances", "ListInstances");
    const struct field_info *field = codec_list_field(method->output, method->metadata_field);
    struct buf entry = {0}, instance = {0}, wire = {0}, out = {0};
    for (size_t len = 0; len < TEXT_BYTES_MAX; len++) {
        for (size_t at = 0; at <= len; at++) {
            for (size_t i = 0; i < 2 * sizeof special; i++) {
                char text[TEXT_BYTES_MAX];
                memset(text, 'a' + (int)(at % 26), sizeof text);
                text[at] = special[i / 2];
                entry.len = instance.len = wire.len = out.len = 0;
                add_bytes(&entry, KEY, i % 2 == 0 ? text : "k", i % 2 == 0 ? len : 1);
                add_bytes(&entry, VALUE, i % 2 == 0 ? "v" : text, i % 2 == 0 ? 1 : len);
                add_bytes(&instance, INSTANCE_CONFIG, entry.data, entry.len);
                add_bytes(&wire, LIST_INSTANCES, instance.data, instance.len);
                if (!compare(method, field, &wire)) {
                    assert_int_equal(convert(field, &wire, wire.len, &out, ERROR_IGNORED), STATUS_INVALID_ARGUMENT);
                }
            }
        }
    }
    buf_free(&entry);
    buf_free(&instance);
    buf_free(&wire);
    buf_free(&out);
}

static void only_lists_of_messages(void **state)
{
    assert_null(codec_list_field(&covey__v1__list_instances_response__descriptor, "urls"));
    assert_null(codec_list_field(&covey__v1__list_instances_response__descriptor, ""));
    assert_null(codec_list_field(&covey__v1__instance__descriptor, "config"));
    assert_null(codec_list_field(&covey__v1__instance__descriptor, "full"));
}

int main(void)
{
    registry_init();
    const struct CMUnitTest tests[] = {cmocka_unit_test(same_as_unpacked), cmocka_unit_test(invalid_lists_are_refused),
                                       cmocka_unit_test(text_maps), cmocka_unit_test(only_lists_of_messages)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
