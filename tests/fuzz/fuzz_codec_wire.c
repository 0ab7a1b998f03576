/* Protobuf bytes as any peer may send them: unpack, JSON, pack, unpack again: the same JSON, and jansson can read it. */
#include "fuzz.h"
#include "proto/rpc/codec_list.h"
#include "types.h"

int LLVMFuzzerInitialize(int *argc, char ***argv)
{
    registry_init();
    return 0;
}

/* As the only element of a list, the bytes give the same JSON without being unpacked. `json` is NULL if invalid. */
static void check_as_list(const ProtobufCMessageDescriptor *type, const uint8_t *data, size_t len, const char *json)
{
    const ProtobufCFieldDescriptor first = {.name = "list", .id = 1};
    const struct field_info field = {.field = &first, .message = registry_message(type)};
    uint8_t header[] = {1 << 3 | PROTOBUF_C_WIRE_TYPE_LENGTH_PREFIXED, (uint8_t)(len | 0x80), (uint8_t)(len >> 7 | 0x80),
                        (uint8_t)(len >> 14 | 0x80), (uint8_t)(len >> 21)};
    struct buf list = {0}, out = {0};
    buf_add(&list, header, sizeof header);
    buf_add(&list, data, len);
    must(codec_list_whole_fields((const uint8_t *)list.data, list.len) == list.len);
    must(codec_list_whole_fields(data, len) <= len);
    const int status = codec_list_to_json(&field, (const uint8_t *)list.data, list.len, &out, ERROR_IGNORED);
    must(json == NULL || (status == STATUS_OK && strcmp(out.data + 1, json) == 0));
    buf_free(&list);
    buf_free(&out);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    if (len == 0) {
        return 0;
    }
    struct arena arena;
    struct error err = ERROR_INIT;
    const ProtobufCMessageDescriptor *type = fuzz_types[data[0] % FUZZ_TYPES];
    arena_init(&arena);
    ProtobufCMessage *message = codec_unpack(type, data + 1, len - 1, &arena, &err);
    if (message == NULL) {
        must_tell(err);
        check_as_list(type, data + 1, len - 1, NULL);
    } else {
        struct buf json = {0}, again = {0};
        codec_to_json(message, &json);
        check_as_list(type, data + 1, len - 1, json.data);
        json_t *parsed = json_loadb(json.data, json.len, JSON_DECODE_ANY | JSON_DECODE_INT_AS_REAL, NULL);
        must(parsed != NULL);
        if (json_is_object(parsed)) {
            struct error refused = ERROR_INIT; /* e.g. a Timestamp beyond what the text form can say */
            must(codec_from_json(type, parsed, &arena, &refused) != NULL || refused.text[0] != '\0');
        }
        json_decref(parsed);
        size_t size = protobuf_c_message_get_packed_size(message);
        uint8_t *packed = xmalloc(size + 1);
        must(protobuf_c_message_pack(message, packed) == size);
        ProtobufCMessage *second = codec_unpack(type, packed, size, &arena, &err);
        must(second != NULL);
        codec_to_json(second, &again);
        must(json.len == again.len && memcmp(json.data, again.data, json.len) == 0);
        free(packed);
        buf_free(&json);
        buf_free(&again);
    }
    arena_clear(&arena);
    return 0;
}
