/* See mask.h. */
#include "mask.h"

#include "covey/v1/certificate.pb-c.h"
#include "covey/v1/image.pb-c.h"
#include "covey/v1/instance.pb-c.h"
#include "google/protobuf/struct.pb-c.h"
#include "proto/core/hint.h"
#include "proto/rpc/registry.h"
#include "settings.h"
#include <stdlib.h>
#include <string.h>

#define MASK_FIELD "update_mask"

typedef Google__Protobuf__FieldMask Mask;

/* Every generated map entry with a string as its key has this layout. */
struct entry {
    ProtobufCMessage base;
    char *key;
    void *value;
};

/* A map field, or the fields of a Struct. */
struct map {
    struct entry ***entries;
    size_t *count;
    const ProtobufCMessageDescriptor *entry_type;
    void *removal; /* the value that removes a key, or NULL if there is none */
};

/* ---- messages ---- */

static void *member_at(ProtobufCMessage *message, unsigned offset)
{
    return (char *)message + offset;
}

static Mask *find_mask(ProtobufCMessage *request)
{
    const ProtobufCFieldDescriptor *field =
        protobuf_c_message_descriptor_get_field_by_name(request->descriptor, MASK_FIELD);
    return field != NULL ? *(Mask **)member_at(request, field->offset) : NULL;
}

/* The message whose fields the mask names. NULL if the request lacks it, which its handler refuses. */
static ProtobufCMessage *find_subject(ProtobufCMessage *request)
{
    if (request->descriptor == &covey__v1__update_instance_metadata_request__descriptor) {
        return (ProtobufCMessage *)((Covey__V1__UpdateInstanceMetadataRequest *)request)->metadata;
    }
    return request;
}

static bool is_struct(const struct field_info *info)
{
    return info->message != NULL && info->message->kind == MESSAGE_STRUCT;
}

static bool has_string_values(const struct field_info *info)
{
    return is_struct(info) || info->message->descriptor->fields[1].type == PROTOBUF_C_TYPE_STRING;
}

static struct map open_struct(Google__Protobuf__Struct **field, struct arena *arena)
{
    if (*field == NULL) {
        *field = arena_alloc(arena, sizeof **field);
        google__protobuf__struct__init(*field);
    }
    Google__Protobuf__Value *empty = arena_alloc(arena, sizeof *empty);
    google__protobuf__value__init(empty);
    empty->kind_case = GOOGLE__PROTOBUF__VALUE__KIND_STRING_VALUE;
    empty->string_value = "";
    return (struct map){(struct entry ***)&(*field)->fields, &(*field)->n_fields,
                        &google__protobuf__struct__fields_entry__descriptor, empty};
}

static struct map open_map(ProtobufCMessage *subject, const struct field_info *info, struct arena *arena)
{
    const ProtobufCFieldDescriptor *field = info->field;
    if (is_struct(info)) {
        return open_struct(member_at(subject, field->offset), arena);
    }
    /* An instance's metadata stores empty properties. */
    const bool empty_removes =
        has_string_values(info) && subject->descriptor != &covey__v1__instance_metadata__descriptor;
    return (struct map){member_at(subject, field->offset), member_at(subject, field->quantifier_offset),
                        info->message->descriptor, empty_removes ? "" : NULL};
}

static int compare_keys(const void *a, const void *b)
{
    return strcmp(*(const char *const *)a, *(const char *const *)b);
}

/* The map's keys in sorted order. */
static const char **list_keys(const struct map *map, struct arena *arena)
{
    const char **keys = arena_alloc(arena, (*map->count + 1) * sizeof *keys);
    for (size_t i = 0; i < *map->count; i++) {
        keys[i] = (*map->entries)[i]->key;
    }
    qsort(keys, *map->count, sizeof *keys, compare_keys);
    return keys;
}

static bool contains(const char *const *sorted, size_t count, const char *key)
{
    return bsearch(&key, sorted, count, sizeof *sorted, compare_keys) != NULL;
}

/* ---- validation ---- */

static const struct field_info *find_field(const struct message_info *message, const char *path)
{
    for (unsigned i = 0; i < message->descriptor->n_fields; i++) {
        const char *name = message->fields[i].field->name;
        if (strcmp(path, name) == 0 || mask_path_key(path, name) != NULL) {
            return &message->fields[i];
        }
    }
    return NULL;
}

/* Whether a field identifies the object or controls the call. A mask may name such a field, without an effect. */
static bool is_parameter(const ProtobufCMessageDescriptor *message, const char *name)
{
    static const char *const parameters[] = {
        MASK_FIELD, "if_match", "etag", "omitted", "client", "force", "restore", "restore_disk_volumes_mode",
        "disk_only", "name", "project", "target", "fingerprint", "uuid", "network", "listen_address", "zone", "pool", "type",
        "volume"};
    if (message == &covey__v1__update_certificate_request__descriptor &&
        (str_eq(name, "name") || str_eq(name, "type"))) {
        return false;
    }
    if (message == &covey__v1__update_image_alias_request__descriptor && str_eq(name, "target")) {
        return false;
    }
    for (size_t i = 0; i < sizeof parameters / sizeof *parameters; i++) {
        if (str_eq(name, parameters[i])) {
            return true;
        }
    }
    return false;
}

static int hint_paths(const ProtobufCMessageDescriptor *message, struct error *err)
{
    struct buf names = {0};
    for (unsigned i = 0; i < message->n_fields; i++) {
        if (!is_parameter(message, message->fields[i].name)) {
            buf_printf(&names, "%s ", message->fields[i].name);
        }
    }
    error_hint_choices(err, names.data);
    buf_free(&names);
    return (int)err->code;
}

static int check_path(const struct message_info *message, const char *path, struct error *err)
{
    const struct field_info *info = find_field(message, path);
    if (info == NULL) {
        error_invalid(err, MASK_FIELD, MASK_FIELD ": there is no field \"%.200s\"", path);
        return str_eq(path, "*") ? error_hint(err, "omit the mask to replace all fields")
                                 : hint_paths(message->descriptor, err);
    }
    const char *name = info->field->name, *key = mask_path_key(path, name);
    if (key == NULL) {
        return STATUS_OK;
    }
    if (!info->is_map && !is_struct(info)) {
        return error_invalid(err, MASK_FIELD, MASK_FIELD ": \"%.200s\" names a part of %s, which is not a map", path,
                             name);
    }
    if (*key == '\0' || str_eq(key, "*") || str_eq(key, "``") || (*key == '`' && !mask_key_is_quoted(key))) {
        return error_invalid(err, MASK_FIELD, MASK_FIELD ": \"%.200s\" must be %s, %s.KEY or %s.`KEY`", path, name,
                             name, name);
    }
    return STATUS_OK;
}

/* "devices.eth0.mtu" would remove a device of the name "eth0.mtu", and report success without an effect. */
static int check_whole_entries(const Mask *mask, const char *field, const char *const *given, size_t count,
                               struct error *err)
{
    for (size_t i = 0; i < mask->n_paths; i++) {
        const char *key = mask_path_key(mask->paths[i], field);
        if (key != NULL && !mask_key_is_quoted(key) && strchr(key, '.') != NULL && !contains(given, count, key)) {
            error_invalid(err, MASK_FIELD, MASK_FIELD ": \"%.200s\" names a part of an entry of %s", mask->paths[i],
                          field);
            return error_hint(err, "name the whole entry, and put a name with dots in backticks");
        }
    }
    return STATUS_OK;
}

/* ---- reducing the request ---- */

static void keep_entries(const struct map *map, const char *const *sorted, size_t count)
{
    size_t kept = 0;
    for (size_t i = 0; i < *map->count; i++) {
        if (contains(sorted, count, (*map->entries)[i]->key)) {
            (*map->entries)[kept++] = (*map->entries)[i];
        }
    }
    *map->count = kept;
}

static void add_removals(const struct map *map, const char *const *sorted, size_t count, struct arena *arena)
{
    const size_t given_count = *map->count;
    const char **given = list_keys(map, arena);
    struct entry **entries = arena_alloc(arena, (given_count + count) * sizeof(struct entry *));
    for (size_t i = 0; i < given_count; i++) {
        entries[i] = (*map->entries)[i];
    }
    covey_assert(map->entry_type->sizeof_message == sizeof(struct entry));
    for (size_t i = 0; i < count; i++) {
        if ((i > 0 && str_eq(sorted[i], sorted[i - 1])) || contains(given, given_count, sorted[i])) {
            continue;
        }
        struct entry *entry = arena_alloc(arena, sizeof *entry);
        protobuf_c_message_init(map->entry_type, entry);
        entry->key = (char *)sorted[i];
        entry->value = map->removal;
        entries[(*map->count)++] = entry;
    }
    *map->entries = entries;
}

static void add_path(Mask *mask, const char *path, struct arena *arena)
{
    char **paths = arena_alloc(arena, (mask->n_paths + 1) * sizeof *paths);
    memcpy(paths, mask->paths, mask->n_paths * sizeof *paths);
    paths[mask->n_paths++] = (char *)path;
    mask->paths = paths;
}

static int apply_keys(Mask *mask, ProtobufCMessage *subject, const struct field_info *info, struct arena *arena,
                      struct error *err)
{
    const char *name = info->field->name;
    const char **keys = mask_keys(mask, name, arena);
    size_t count = 0;
    while (keys[count] != NULL) {
        count++;
    }
    if (count == 0) {
        return STATUS_OK;
    }
    const struct map map = open_map(subject, info, arena);
    if (!has_string_values(info) &&
        check_whole_entries(mask, name, list_keys(&map, arena), *map.count, err) != STATUS_OK) {
        return (int)err->code;
    }
    qsort(keys, count, sizeof *keys, compare_keys);
    if (!mask_has(mask, name)) {
        keep_entries(&map, keys, count);
        add_path(mask, name, arena);
    }
    if (map.removal != NULL) {
        add_removals(&map, keys, count, arena);
    }
    return STATUS_OK;
}

/* Scalars stay, because some of them identify the object. */
static void clear_field(ProtobufCMessage *subject, const ProtobufCFieldDescriptor *field)
{
    if (field->label == PROTOBUF_C_LABEL_REPEATED) {
        *(size_t *)member_at(subject, field->quantifier_offset) = 0;
    } else if (field->type == PROTOBUF_C_TYPE_MESSAGE && !str_eq(field->name, MASK_FIELD)) {
        *(void **)member_at(subject, field->offset) = NULL;
    }
}

int mask_apply(ProtobufCMessage *request, struct arena *arena, struct error *err)
{
    Mask *mask = find_mask(request);
    ProtobufCMessage *subject = find_subject(request);
    if (mask == NULL || mask->n_paths == 0 || subject == NULL) {
        return STATUS_OK;
    }
    const struct message_info *message = registry_message(subject->descriptor);
    for (size_t i = 0; i < mask->n_paths; i++) {
        if (check_path(message, mask->paths[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    const bool has_keys = mask_has_keys(mask);
    for (unsigned i = 0; i < subject->descriptor->n_fields; i++) {
        const struct field_info *info = &message->fields[i];
        if (has_keys && apply_keys(mask, subject, info, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (!mask_has(mask, info->field->name)) {
            clear_field(subject, info->field);
        }
    }
    return STATUS_OK;
}

void mask_drop_keys(ProtobufCMessage *request)
{
    Mask *mask = find_mask(request);
    if (mask == NULL) {
        return;
    }
    size_t kept = 0;
    for (size_t i = 0; i < mask->n_paths; i++) {
        if (strchr(mask->paths[i], '.') == NULL) {
            mask->paths[kept++] = mask->paths[i];
        }
    }
    mask->n_paths = kept;
}

void mask_remove_devices(const Mask *mask, struct device_set *devices, struct arena *arena)
{
    for (const char **name = mask_keys(mask, "devices", arena); *name != NULL; name++) {
        devices_remove(devices, *name);
    }
}
