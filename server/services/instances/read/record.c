/* See record.h. The result has the same bytes as protobuf-c would pack, except that the enums precede `full`, and
 * that pending changes precede the name. */
#include "record.h"

#include "pending_items.h"
#include "proto/core/cleanup.h"
#include "proto/core/time_units.h"
#include "proto/rpc/codec.h"
#include <stdcountof.h>
#include <string.h>

/* The field numbers of proto/covey/v1/instance.proto. */
enum {
    FIELD_ARCHITECTURE = 1,
    FIELD_CONFIG = 2,
    FIELD_DEVICES = 3,
    FIELD_EPHEMERAL = 4,
    FIELD_PROFILES = 5,
    FIELD_STATEFUL = 6,
    FIELD_DESCRIPTION = 7,
    FIELD_CREATED_AT = 8,
    FIELD_EXPANDED_CONFIG = 9,
    FIELD_EXPANDED_DEVICES = 10,
    FIELD_NAME = 11,
    FIELD_STATUS = 12,
    FIELD_STATUS_CODE = 13,
    FIELD_LAST_USED_AT = 14,
    FIELD_LOCATION = 15,
    FIELD_TYPE = 16,
    FIELD_PROJECT = 17,
    FIELD_FULL = 18,
    FIELD_PENDING_CHANGES = 40,
    FIELD_PENDING_ERROR = 41,
    FIELD_PENDING_ITEMS = 42,
    FIELD_STATE_UNKNOWN = 43,
    FIELD_STATUS_ENUM = 90,
    FIELD_TYPE_ENUM = 91,
};
enum { FULL_STATE = 2, FULL_SNAPSHOTS = 3, LIST_INSTANCES = 2, DEVICE_OPTIONS = 1 };
enum { ITEM_PART = 1, ITEM_NAME = 2, ITEM_IN_EFFECT = 3, ITEM_ERROR = 4 };
enum { ENTRY_KEY = 1, ENTRY_VALUE = 2, TIME_SECONDS = 1, TIME_NANOS = 2 };
enum { HEADER_BYTES_MAX = 12 }; /* the tag of one of these fields, and a number or a length */

const char *instance_code_name(int64_t code)
{
    static const struct {
        int64_t code;
        const char *name;
    } names[] = {{102, "Stopped"},  {103, "Running"}, {106, "Starting"}, {107, "Stopping"}, {108, "Aborting"},
                 {109, "Freezing"}, {110, "Frozen"},  {111, "Thawed"},   {113, "Ready"}};
    for (size_t i = 0; i < countof(names); i++) {
        if (names[i].code == code) {
            return names[i].name;
        }
    }
    return "Error";
}

/* ---- the wire format ---- */

/* Returns space for `max` bytes. commit() appends those that were used. */
static char *reserve(struct buf *out, size_t max)
{
    if (out->cap - out->len <= max) {
        (void)buf_grow(out, max);
        out->len -= max;
    }
    return out->data + out->len;
}

static void commit(struct buf *out, char *end)
{
    *end = '\0';
    out->len = (size_t)(end - out->data);
}

static char *put_varint(char *at, uint64_t value)
{
    for (; value >= 0x80; value >>= 7) {
        *at++ = (char)(value | 0x80);
    }
    *at++ = (char)value;
    return at;
}

static char *put_header(char *at, unsigned field, size_t len)
{
    return put_varint(put_varint(at, field << 3 | PROTOBUF_C_WIRE_TYPE_LENGTH_PREFIXED), len);
}

static char *put_bytes(char *at, unsigned field, const void *data, size_t len)
{
    return mempcpy(put_header(at, field, len), data, len);
}

/* The size of a field with a number below 16 and `len` bytes of content. */
static size_t field_size(size_t len)
{
    size_t size = len + 2;
    for (; len >= 0x80; len >>= 7) {
        size++;
    }
    return size;
}

/* Empty text is the default, which is not sent. */
static size_t text_size(size_t len)
{
    return len > 0 ? field_size(len) : 0;
}

static void add_header(struct buf *out, unsigned field, size_t len)
{
    commit(out, put_header(reserve(out, HEADER_BYTES_MAX), field, len));
}

static void add_bytes(struct buf *out, unsigned field, const void *data, size_t len)
{
    commit(out, put_bytes(reserve(out, HEADER_BYTES_MAX + len), field, data, len));
}

static void add_text(struct buf *out, unsigned field, const char *text)
{
    if (text != NULL && text[0] != '\0') {
        add_bytes(out, field, text, strlen(text));
    }
}

static char *put_number(char *at, unsigned field, int64_t value)
{
    return value != 0 ? put_varint(put_varint(at, field << 3 | PROTOBUF_C_WIRE_TYPE_VARINT), (uint64_t)value) : at;
}

static void add_number(struct buf *out, unsigned field, int64_t value)
{
    commit(out, put_number(reserve(out, HEADER_BYTES_MAX), field, value));
}

static void add_time(struct buf *out, unsigned field, int64_t unix_ns)
{
    char time[2 * HEADER_BYTES_MAX];
    const char *end = put_number(put_number(time, TIME_SECONDS, unix_ns / NS_PER_S), TIME_NANOS, unix_ns % NS_PER_S);
    add_bytes(out, field, time, (size_t)(end - time));
}

static void add_message(struct buf *out, unsigned field, const ProtobufCMessage *message, size_t size)
{
    add_header(out, field, size);
    protobuf_c_message_pack(message, (uint8_t *)buf_grow(out, size));
}

/* ---- maps ---- */

static void add_entry(struct buf *out, unsigned field, const struct setting *item)
{
    const size_t key = strlen(item->key), value = strlen(item->value), size = text_size(key) + text_size(value);
    char *at = put_header(reserve(out, HEADER_BYTES_MAX + size), field, size);
    at = key > 0 ? put_bytes(at, ENTRY_KEY, item->key, key) : at;
    commit(out, value > 0 ? put_bytes(at, ENTRY_VALUE, item->value, value) : at);
}

static void add_map(struct buf *out, unsigned field, const struct settings *settings)
{
    for (size_t i = 0; i < settings->count; i++) {
        add_entry(out, field, &settings->items[i]);
    }
}

/* The size of a packed field with a number below 16 and a length. */
static size_t packed_size(const char *field)
{
    size_t len = 0;
    for (unsigned i = 1;; i++) {
        len |= (size_t)(field[i] & 0x7f) << 7 * (i - 1);
        if ((field[i] & 0x80) == 0) {
            return i + 1 + len;
        }
    }
}

/* Entries that the expansion borrows from the instance's own configuration are copied from its packed form, which
 * begins at `offset`. They differ only in the tag. */
static void add_expanded_config(struct buf *out, const struct instance *instance, size_t offset)
{
    const struct settings *own = &instance->own.config, *expanded = &instance->expanded.config;
    size_t next = 0; /* of `own` */
    for (size_t i = 0; i < expanded->count; i++) {
        const struct setting *item = &expanded->items[i];
        if (next == own->count || item->key != own->items[next].key || item->value != own->items[next].value) {
            add_entry(out, FIELD_EXPANDED_CONFIG, item);
            continue;
        }
        const size_t size = packed_size(out->data + offset);
        char *at = reserve(out, size);
        commit(out, mempcpy(at, out->data + offset, size));
        *at = FIELD_EXPANDED_CONFIG << 3 | PROTOBUF_C_WIRE_TYPE_LENGTH_PREFIXED;
        offset += size;
        next++;
    }
}

static void add_devices(struct buf *out, unsigned field, const struct device_set *devices)
{
    for (size_t i = 0; i < devices->count; i++) {
        const struct device_settings *device = &devices->items[i];
        size_t size = 0;
        for (size_t k = 0; k < device->options.count; k++) {
            const struct setting *option = &device->options.items[k];
            size += field_size(text_size(strlen(option->key)) + text_size(strlen(option->value)));
        }
        add_header(out, field, text_size(strlen(device->name)) + field_size(size));
        add_text(out, ENTRY_KEY, device->name);
        add_header(out, ENTRY_VALUE, size);
        add_map(out, DEVICE_OPTIONS, &device->options);
    }
}

/* ---- the parts of a record ---- */

static void add_pending_item(struct buf *out, const struct pending_item *item)
{
    AUTO(buf_free) struct buf fields = {0};
    const char *part[PENDING_NAMES_MAX] = {0};
    pending_names(item->part, part);
    add_text(&fields, ITEM_PART, part[0]);
    add_text(&fields, ITEM_NAME, item->name);
    add_text(&fields, ITEM_IN_EFFECT, item->in_effect != NULL && item->in_effect[0] == '\0' ? "none" : item->in_effect);
    add_text(&fields, ITEM_ERROR, item->error);
    covey_assert(fields.data != NULL); /* every item has a name */
    add_bytes(out, FIELD_PENDING_ITEMS, fields.data, fields.len);
}

void record_add_settings(struct buf *out, const struct instance *instance)
{
    add_text(out, FIELD_ARCHITECTURE, architecture_name((int)instance->architecture));
    const size_t config_offset = out->len;
    add_map(out, FIELD_CONFIG, &instance->own.config);
    add_devices(out, FIELD_DEVICES, &instance->own.devices);
    add_number(out, FIELD_EPHEMERAL, instance->ephemeral);
    for (size_t i = 0; i < instance->profile_count; i++) {
        add_bytes(out, FIELD_PROFILES, instance->profiles[i], strlen(instance->profiles[i]));
    }
    add_number(out, FIELD_STATEFUL, instance->stateful);
    add_text(out, FIELD_DESCRIPTION, instance->description);
    if (instance->created_ns > 0) {
        add_time(out, FIELD_CREATED_AT, instance->created_ns);
    }
    add_expanded_config(out, instance, config_offset);
    add_devices(out, FIELD_EXPANDED_DEVICES, &instance->expanded.devices);
    const char *pending[PENDING_NAMES_MAX];
    const size_t count = pending_names(instance->pending, pending);
    for (size_t i = 0; i < count; i++) {
        add_text(out, FIELD_PENDING_CHANGES, pending[i]);
    }
    add_text(out, FIELD_PENDING_ERROR, instance->pending_error);
    for (size_t i = 0; i < instance->pending_items.count; i++) {
        if (pending_item_is_open(&instance->pending_items.items[i], instance->pending, &instance->expanded)) {
            add_pending_item(out, &instance->pending_items.items[i]);
        }
    }
}

void record_add_summary(struct buf *out, const struct instance_summary *summary)
{
    const char *status = instance_code_name(summary->code);
    const char *type = instance_type_name(summary->type);
    add_text(out, FIELD_NAME, summary->name);
    add_text(out, FIELD_STATUS, status);
    add_number(out, FIELD_STATUS_CODE, summary->code);
    add_time(out, FIELD_LAST_USED_AT, summary->used_ns > 0 ? summary->used_ns : 0); /* the year 1970 means never */
    add_text(out, FIELD_LOCATION, summary->location);
    add_text(out, FIELD_TYPE, type);
    add_text(out, FIELD_PROJECT, summary->project);
    add_number(out, FIELD_STATE_UNKNOWN, summary->unreachable);
    add_number(out, FIELD_STATUS_ENUM, codec_enum_of(&covey__v1__instance_status__descriptor, status));
    add_number(out, FIELD_TYPE_ENUM, codec_enum_of(&covey__v1__instance_type__descriptor, type));
}

void record_add_full(struct buf *out, const Covey__V1__InstanceState *state, size_t snapshots_size)
{
    if (state == NULL) {
        add_header(out, FIELD_FULL, snapshots_size);
        return;
    }
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    const ProtobufCMessage *filled = codec_with_enums(&state->base, &arena);
    const size_t size = protobuf_c_message_get_packed_size(filled);
    add_header(out, FIELD_FULL, field_size(size) + snapshots_size);
    add_message(out, FULL_STATE, filled, size);
}

void record_add_snapshot(struct buf *out, const Covey__V1__InstanceSnapshot *snapshot)
{
    add_message(out, FULL_SNAPSHOTS, &snapshot->base, protobuf_c_message_get_packed_size(&snapshot->base));
}

void record_begin_in_list(struct buf *list, size_t size)
{
    add_header(list, LIST_INSTANCES, size);
}

Covey__V1__Instance *record_unpack(const struct buf *record, struct arena *arena)
{
    Covey__V1__Instance *out =
        covey__v1__instance__unpack(&arena->allocator, record->len, (const uint8_t *)record->data);
    covey_assert(out != NULL);
    return out;
}

Covey__V1__Instance *instance_show(const struct instance *instance, struct arena *arena)
{
    struct buf record = {0};
    struct instance settled = *instance; /* backups and ETags do not depend on what the host has applied */
    settled.pending = 0;
    settled.pending_error = NULL;
    record_add_settings(&record, &settled);
    record_add_summary(&record, &(struct instance_summary){.name = instance->name,
                                                           .project = instance->project,
                                                           .location = instance->member_name,
                                                           .type = instance->type,
                                                           .code = CODE_STOPPED,
                                                           .used_ns = instance->used_ns});
    Covey__V1__Instance *out = record_unpack(&record, arena);
    buf_free(&record);
    return out;
}
