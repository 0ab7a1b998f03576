/* One codec for every message: checks before a message is believed, JSON both ways, field access by name.
 *
 * JSON rules (spec/api.md 1.10): names are LXD's; 64-bit integers are JSON numbers; bytes are base64; enums are numbers out, number or name in;
 * Timestamp is RFC 3339 ("0001-01-01T00:00:00Z" when unset, and that text or null or "" reads as unset); Struct/Value/ListValue are plain JSON
 * (integral numbers are written without a fraction); maps are objects sorted by key; every field is written unless (covey.v1.field).omit_empty,
 * a json_list message (exactly one field, repeated or map) is that field's array or object itself; an unset message field is null, unset json_list is null, `optional` scalars that are not set are left out; a field with
 * (covey.v1.field).header or .grpc_only is neither written nor read. Reading: unknown keys are ignored, null = unset for every type, a string where a
 * number is wanted is refused with the field's name, duplicate keys: the last wins. Thread: any. */
#ifndef COVEY_RPC_CODEC_H
#define COVEY_RPC_CODEC_H

#include "registry.h"
#include <jansson.h>

enum {
    CODEC_DEPTH_MAX = 32,             /* nested messages in one protobuf message, and levels of JSON */
    CODEC_MESSAGE_MAX = 16 * 1024 * 1024, /* bytes of one protobuf message */
    CODEC_ANSWER_MAX = 1 << 30, /* of one that a server sends: a list holds what many messages brought */
};

/* Unpacks after checking size, depth, UTF-8 (no NUL) of every string, map keys (a duplicate: last wins) and empty map entries. The message
 * lives in `arena`. STATUS_INVALID_ARGUMENT names what is wrong. */
ProtobufCMessage *codec_unpack(const ProtobufCMessageDescriptor *descriptor, const uint8_t *data, size_t len, struct arena *arena, struct error *err);
ProtobufCMessage *codec_unpack_answer(const ProtobufCMessageDescriptor *descriptor, const uint8_t *data, size_t len, struct arena *arena, struct error *err);

/* Appends the message as JSON text. */
void codec_to_json(const ProtobufCMessage *message, struct buf *out);
/* The same, with the fields that have (covey.v1.field).grpc_only and are not empty. Their enums are written as names. */
void codec_to_grpc_json(const ProtobufCMessage *message, struct buf *out);
/* Appends an object with only those top-level members whose JSON names `wants` accepts. For messages that are objects of their fields. */
struct codec_selection {
    bool (*wants)(const char *name, const void *ud);
    const void *ud;
};
void codec_selection_to_json(const ProtobufCMessage *message, const struct codec_selection *only, struct buf *out);
/* Appends the JSON of one field; `field` is a dotted path below message ("" = whole). Unknown path: "null". */
void codec_field_to_json(const ProtobufCMessage *message, const char *field, struct buf *out);

/* Reads a JSON object (not stolen) into a new message in `arena`. Keys in another letter case are taken, as Go programs do. Errors name the field: `invalid value for "config.x": expected string`. */
ProtobufCMessage *codec_from_json(const ProtobufCMessageDescriptor *descriptor, const json_t *object, struct arena *arena, struct error *err);
/* The same for values that somebody wrote as YAML or on a command line, where only the field tells the type: for a string field and a server's
 * configuration the number 2 is the text "2" and true the text "true" (there only for string fields); for a boolean field "yes" is true.
 * It also reads fields with (covey.v1.field).grpc_only. */
ProtobufCMessage *codec_from_written(const ProtobufCMessageDescriptor *descriptor, const json_t *object, struct arena *arena, struct error *err);
/* Merges a JSON object into an existing message (body on top of path and query fields). */
int codec_merge_json(ProtobufCMessage *message, const json_t *object, struct arena *arena, struct error *err);

/* Sets the singular scalar field `name` (dotted path; messages on the way are created) from text, as from a URL: numbers and booleans are
 * parsed ("1", "true" …). A repeated scalar: appended. STATUS_NOT_FOUND if there is no such field. */
int codec_set_text(ProtobufCMessage *message, const char *name, const char *text, struct arena *arena, struct error *err);
/* The string field `name` of a message, "" if it is unset, missing or not a string. Not owned. */
const char *codec_get_string(const ProtobufCMessage *message, const char *name);
int64_t codec_get_int(const ProtobufCMessage *message, const char *name); /* integers, enums, bools; 0 if missing */
bool codec_has_field(const ProtobufCMessageDescriptor *descriptor, const char *name);
/* For a repeated string/message field. */
size_t codec_repeated_count(const ProtobufCMessage *message, const char *name);

/* Top-level keys of a JSON object that are present and not null, as the message's fields are called, as a repeated string list in arena: fills update_mask.paths (PATCH). */
void codec_present_keys(const ProtobufCMessageDescriptor *descriptor, const json_t *object, struct arena *arena, char ***paths, size_t *count);

/* Returns the message with its (covey.v1.field).enum_of fields set from their strings, at any depth. `message` is not changed: the parts
 * that differ are copied into `arena`, and the others are shared. */
const ProtobufCMessage *codec_with_enums(const ProtobufCMessage *message, struct arena *arena);
/* The value of the enum whose name ends like the text, such as INSTANCE_TYPE_VIRTUAL_MACHINE for "virtual-machine"; 0 if there is none. */
int codec_enum_of(const ProtobufCEnumDescriptor *type, const char *text);

/* Deep copy through pack/unpack. */
ProtobufCMessage *codec_copy(const ProtobufCMessage *message, struct arena *arena);
/* Whether two messages of one type have the same bytes on the wire (maps: in the same order). */
bool codec_equal(const ProtobufCMessage *a, const ProtobufCMessage *b);

/* google.protobuf.Struct <-> JSON text, for free-form metadata kept as text in the database. NULL/"" text gives NULL (unset). */
struct Google__Protobuf__Struct;
struct Google__Protobuf__Struct *codec_struct_from_json(const char *json_text, struct arena *arena, struct error *err);

#endif
