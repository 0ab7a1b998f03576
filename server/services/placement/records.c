/* See records.h. */
#include "records.h"
#include "google/protobuf/timestamp.pb-c.h"
#include "proto/rpc/registry.h"
#include "server/helpers/scriptlet/values.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

/* The name that type() returns for a message, and the fields of LXD's and Incus' objects that the message lacks. Those
 * fields are always empty. */
struct record {
    const char *message, *type;
    const char *texts, *lists, *unset; /* field names, each followed by a space */
};

static const struct record records[] = {
    {"covey.v1.Member", "ClusterMember", "", "", ""},
    {"covey.v1.MemberState", "ClusterMemberState", "", "", ""},
    {"covey.v1.SystemInfo", "ClusterMemberSysInfo", "", "", ""},
    {"covey.v1.Instance", "Instance", "", "", ""},
    {"covey.v1.Project", "Project", "", "", ""},
    {"covey.v1.Resources", "Resources", "", "", ""},
    {"covey.v1.CpuResources", "ResourcesCPU", "", "", ""},
    {"covey.v1.MemoryResources", "ResourcesMemory", "", "", ""},
    {"covey.v1.GpuResources", "ResourcesGPU", "", "", ""},
    {"covey.v1.GpuCard", "ResourcesGPUCard", "vendor product usb_address ", "", "sriov nvidia mdev "},
    {"covey.v1.NetworkResources", "ResourcesNetwork", "", "", ""},
    {"covey.v1.NetworkCard", "ResourcesNetworkCard", "vendor product usb_address firmware_version ", "", "sriov vdpa "},
    {"covey.v1.NetworkPort", "ResourcesNetworkCardPort", "port_type transceiver_type ",
     "supported_modes supported_ports ", "infiniband "},
    {"covey.v1.StorageResources", "ResourcesStorage", "", "", ""},
    {"covey.v1.Disk", "ResourcesStorageDisk", "wwn firmware_version usb_address ", "", ""},
    {"covey.v1.UsbResources", "ResourcesUSB", "", "", ""},
    {"covey.v1.UsbInterface", "ResourcesUSBDeviceInterface", "class driver_version subclass ", "", ""},
    {"covey.v1.PciResources", "ResourcesPCI", "", "", ""},
    {"covey.v1.PciDevice", "ResourcesPCIDevice", "vendor product ", "", "vpd "},
    {"covey.v1.SystemResources", "ResourcesSystem", "", "", ""},
    {"covey.v1.SerialResources", "ResourcesSerial", "", "", ""},
};

static void write_names(struct buf *out, const char *names, void (*write)(struct buf *out))
{
    char name[64];
    for (size_t len; (len = strcspn(names, " ")) > 0; names += len + 1) {
        snprintf(name, sizeof(name), "%.*s", (int)len, names);
        value_key(out, name);
        write(out);
    }
}

static void write_empty_text(struct buf *out)
{
    value_text(out, "");
}

static void write_empty_list(struct buf *out)
{
    value_list_begin(out);
    value_end(out);
}

static const void *field_of(const ProtobufCMessage *message, const ProtobufCFieldDescriptor *field)
{
    return (const char *)message + field->offset;
}

static size_t count_of(const ProtobufCMessage *message, const ProtobufCFieldDescriptor *field)
{
    return *(const size_t *)(const void *)((const char *)message + field->quantifier_offset);
}

static void write_time(struct buf *out, const Google__Protobuf__Timestamp *time)
{
    char text[64];
    time_rfc3339_parts(time->seconds, time->nanos, text, sizeof(text));
    value_text(out, text);
}

/* Writes the value of a field, or one element of a repeated field. */
static void write_one(struct buf *out, const ProtobufCFieldDescriptor *field, const struct field_info *info,
                      const void *at)
{
    const ProtobufCMessage *message;
    switch (field->type) {
    case PROTOBUF_C_TYPE_STRING:
        value_text(out, *(char *const *)at);
        return;
    case PROTOBUF_C_TYPE_BOOL:
        value_bool(out, *(const protobuf_c_boolean *)at != 0);
        return;
    case PROTOBUF_C_TYPE_INT32:
    case PROTOBUF_C_TYPE_ENUM:
        value_int(out, *(const int32_t *)at);
        return;
    case PROTOBUF_C_TYPE_INT64:
        value_int(out, *(const int64_t *)at);
        return;
    case PROTOBUF_C_TYPE_UINT32:
        value_unsigned(out, *(const uint32_t *)at);
        return;
    case PROTOBUF_C_TYPE_UINT64:
        value_unsigned(out, *(const uint64_t *)at);
        return;
    case PROTOBUF_C_TYPE_DOUBLE:
        value_float(out, *(const double *)at);
        return;
    case PROTOBUF_C_TYPE_MESSAGE:
        message = *(ProtobufCMessage *const *)at;
        covey_assert(info->message != NULL);
        if (message != NULL && info->message->kind == MESSAGE_TIMESTAMP) {
            write_time(out, (const Google__Protobuf__Timestamp *)message);
        } else if (info->message->kind == MESSAGE_TIMESTAMP) {
            value_text(out, "0001-01-01T00:00:00Z");
        } else {
            record_write(out, message);
        }
        return;
    default:
        core_panic(__FILE__, __LINE__, "field %s has a type that no object for scriptlets has", field->name);
    }
}

static size_t size_of(ProtobufCType type)
{
    switch (type) {
    case PROTOBUF_C_TYPE_BOOL:
        return sizeof(protobuf_c_boolean);
    case PROTOBUF_C_TYPE_INT32:
    case PROTOBUF_C_TYPE_UINT32:
    case PROTOBUF_C_TYPE_ENUM:
        return sizeof(int32_t);
    default:
        return sizeof(int64_t); /* numbers and pointers */
    }
}

static const char *key_of(const ProtobufCMessage *entry)
{
    const char *key = *(char *const *)field_of(entry, &entry->descriptor->fields[0]);
    return key != NULL ? key : "";
}

static int compare_entries(const void *a, const void *b)
{
    return strcmp(key_of(*(ProtobufCMessage *const *)a), key_of(*(ProtobufCMessage *const *)b));
}

/* All maps of these objects have string keys. */
static void write_map(struct buf *out, const ProtobufCMessage *message, const struct field_info *info)
{
    covey_assert(info->message != NULL);
    const size_t count = count_of(message, info->field);
    const ProtobufCFieldDescriptor *value = &info->message->descriptor->fields[1];
    value_dict_begin(out);
    if (count > 0) {
        const size_t size = size_of(PROTOBUF_C_TYPE_MESSAGE);
        ProtobufCMessage **entries = xmalloc(count * size);
        memcpy(entries, *(void *const *)field_of(message, info->field), count * size);
        qsort(entries, count, size, compare_entries);
        for (size_t i = 0; i < count; i++) {
            value_key(out, key_of(entries[i]));
            write_one(out, value, &info->message->fields[1], field_of(entries[i], value));
        }
        free(entries);
    }
    value_end(out);
}

static void write_field(struct buf *out, const ProtobufCMessage *message, const struct field_info *info)
{
    const ProtobufCFieldDescriptor *field = info->field;
    if (info->is_map) {
        write_map(out, message, info);
        return;
    }
    if (field->label != PROTOBUF_C_LABEL_REPEATED) {
        write_one(out, field, info, field_of(message, field));
        return;
    }
    const char *items = *(const char *const *)field_of(message, field);
    value_list_begin(out);
    for (size_t i = 0; i < count_of(message, field); i++) {
        write_one(out, field, info, items + i * size_of(field->type));
    }
    value_end(out);
}

void record_begin(struct buf *out, const ProtobufCMessage *message)
{
    const struct message_info *info = registry_message(message->descriptor);
    const struct record *record = NULL;
    for (size_t i = 0; i < countof(records) && record == NULL; i++) {
        record = strcmp(records[i].message, message->descriptor->name) == 0 ? &records[i] : NULL;
    }
    value_object_begin(out, record != NULL ? record->type : message->descriptor->short_name);
    for (unsigned i = 0; i < message->descriptor->n_fields; i++) {
        const struct field_info *field = &info->fields[i];
        const bool elsewhere =
            field->header[0] != '\0' || field->grpc_only || (field->message != NULL && field->message->json_flatten);
        if (!elsewhere) {
            value_key(out, field->json_name);
            write_field(out, message, field);
        }
    }
    if (record != NULL) {
        write_names(out, record->texts, write_empty_text);
        write_names(out, record->lists, write_empty_list);
        write_names(out, record->unset, value_none);
    }
}

void record_write(struct buf *out, const ProtobufCMessage *message)
{
    if (message == NULL) {
        value_none(out);
        return;
    }
    if (registry_message(message->descriptor)->json_list) { /* a wrapper around a list or dict */
        write_field(out, message, &registry_message(message->descriptor)->fields[0]);
        return;
    }
    record_begin(out, message);
    value_end(out);
}

void record_settings(struct buf *out, const struct settings *settings)
{
    value_dict_begin(out);
    for (size_t i = 0; i < settings->count; i++) {
        value_key(out, settings->items[i].key);
        value_text(out, settings->items[i].value);
    }
    value_end(out);
}

void record_devices(struct buf *out, const struct device_set *devices)
{
    value_dict_begin(out);
    for (size_t i = 0; i < devices->count; i++) {
        value_key(out, devices->items[i].name);
        record_settings(out, &devices->items[i].options);
    }
    value_end(out);
}
