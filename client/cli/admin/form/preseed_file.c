/* Validates the preseed file; see preseed_file.h. */
#include "preseed_file.h"

#include "addresses.h"
#include "client/cli/core/cli.h"
#include "proto/core/hint.h"
#include "proto/core/size.h"
#include "server/lib/yaml/yaml_json.h"
#include "server/model/keys/server_keys.h"
#include "server/model/keys/spelling.h"
#include "server/model/network_rules.h"
#include "server/model/storage/storage_keys.h"
#include <string.h>

/* ---- fields and their types ---- */

enum field_type { FIELD_STRING, FIELD_BOOLEAN, FIELD_SECONDS, FIELD_STRING_MAP, FIELD_LIST, FIELD_MAP };

struct field {
    const char *name;
    enum field_type type;
};

static const struct field top_fields[] = {
    {"passphrase", FIELD_STRING}, {"timeout", FIELD_SECONDS}, {"hosts", FIELD_LIST}, {"config", FIELD_STRING_MAP},
    {"storage", FIELD_MAP},       {"network", FIELD_MAP},     {"ceph", FIELD_MAP},   {NULL, FIELD_STRING},
};
static const struct field host_fields[] = {
    {"name", FIELD_STRING},     {"address", FIELD_STRING},    {"disk", FIELD_STRING},
    {"mirror", FIELD_STRING},   {"wipe", FIELD_BOOLEAN},      {"storage_config", FIELD_STRING_MAP},
    {"ceph_disks", FIELD_LIST}, {"ceph_wipe", FIELD_BOOLEAN}, {NULL, FIELD_STRING},
};
static const struct field storage_fields[] = {
    {"name", FIELD_STRING}, {"driver", FIELD_STRING}, {"config", FIELD_STRING_MAP},
    {"disks", FIELD_MAP},   {NULL, FIELD_STRING},
};
static const struct field ceph_fields[] = {{"network", FIELD_STRING}, {NULL, FIELD_STRING}};
static const struct field filter_fields[] = {
    {"path", FIELD_STRING}, {"min_size", FIELD_STRING}, {"max_size", FIELD_STRING}, {NULL, FIELD_STRING}};
static const struct field network_fields[] = {{"enabled", FIELD_BOOLEAN},
                                              {"name", FIELD_STRING},
                                              {"config", FIELD_STRING_MAP},
                                              {"lan", FIELD_BOOLEAN},
                                              {NULL, FIELD_STRING}};

/* Returns a new string with the text of a scalar, or NULL for a list or a map. */
static json_t *to_string(json_t *value)
{
    if (json_is_integer(value))
        return json_sprintf("%lld", (long long)json_integer_value(value));
    if (json_is_boolean(value))
        return json_string(json_is_true(value) ? "true" : "false");
    return json_is_null(value) ? json_string("") : json_is_string(value) ? json_incref(value) : NULL;
}

static json_t *to_string_map(json_t *map)
{
    for (void *at = json_object_iter(map); at; at = json_object_iter_next(map, at)) {
        json_t *text = to_string(json_object_iter_value(at));
        if (!text)
            return NULL;
        json_object_iter_set_new(map, at, text);
    }
    return json_is_object(map) ? json_incref(map) : NULL;
}

static json_t *to_boolean(json_t *value)
{
    bool flag;
    if (json_is_string(value) && parse_bool(json_string_value(value), &flag) == 0)
        return json_boolean(flag);
    return json_is_boolean(value) ? value : NULL;
}

static json_t *to_seconds(json_t *value)
{
    int64_t number;
    if (json_is_string(value) && spelling_seconds(json_string_value(value), INT64_MIN, INT64_MAX, &number) == 0)
        return json_integer(number);
    return json_is_integer(value) ? json_incref(value) : NULL;
}

static json_t *to_list(json_t *value)
{
    return json_is_array(value) ? json_incref(value) : NULL;
}

static json_t *to_map(json_t *value)
{
    return json_is_object(value) ? json_incref(value) : NULL;
}

static const struct {
    json_t *(*convert)(json_t *value); /* returns a new reference, or NULL if the value does not fit */
    const char *name;
} types[] = {
    [FIELD_STRING] = {to_string, "a string"},
    [FIELD_BOOLEAN] = {to_boolean, "true or false"},
    [FIELD_SECONDS] = {to_seconds, "a duration such as 90s or 5min"},
    [FIELD_STRING_MAP] = {to_string_map, "a map of strings"},
    [FIELD_LIST] = {to_list, "a list"},
    [FIELD_MAP] = {to_map, "a map"},
};

static int refuse_unknown_field(const struct field *fields, const char *prefix, const char *name, struct error *err)
{
    struct buf known = {0};
    for (const struct field *field = fields; field->name; field++)
        buf_printf(&known, "%s%s", known.len ? ", " : "", field->name);
    error_set(err, STATUS_INVALID_ARGUMENT, "%s%.100s: unknown field; the fields here are %s", prefix, name,
              known.data);
    buf_free(&known);
    return (int)err->code;
}

/* Gives each field its type, and removes those without a value. `prefix` is the object's path, such as "storage.". */
static int convert_fields(json_t *object, const struct field *fields, const char *prefix, struct error *err)
{
    const char *name;
    json_t *value;
    void *next;
    json_object_foreach_safe(object, next, name, value)
    {
        const struct field *field = fields;
        while (field->name && !str_eq(field->name, name))
            field++;
        if (!field->name)
            return refuse_unknown_field(fields, prefix, name, err);
        if (json_is_null(value) || (json_is_string(value) && json_string_length(value) == 0)) {
            json_object_del(object, field->name);
            continue;
        }
        json_t *converted = types[field->type].convert(value);
        if (!converted)
            return error_set(err, STATUS_INVALID_ARGUMENT, "%s%s: must be %s", prefix, name, types[field->type].name);
        json_object_set_new(object, field->name, converted);
    }
    return STATUS_OK;
}

/* ---- configuration keys ---- */

static void normalize_keys(const struct key_table *table, json_t *config)
{
    const char *key;
    json_t *value;
    struct arena arena;
    arena_init(&arena);
    json_object_foreach(config, key, value)
    {
        if (json_is_string(value))
            json_string_set(value, spelling_normalize(table, key, json_string_value(value), &arena));
    }
    arena_clear(&arena);
}

static int check_server_keys(json_t *config, struct error *err)
{
    const char *key;
    json_t *value;
    normalize_keys(&server_keys, config);
    json_object_foreach(config, key, value)
    {
        if (server_key_check(key, json_string_value(value), err) && server_key_hint(key, json_string_value(value), err))
            return error_prefix(err, "config: %.100s", key);
    }
    return STATUS_OK;
}

/* `own` selects the keys that differ between members. Without a driver, the keys of all drivers are accepted. */
static int check_pool_keys(const json_t *storage, json_t *config, bool own, struct error *err)
{
    const char *driver = json_string_value(json_object_get(storage, "driver")), *key;
    json_t *value;
    normalize_keys(&pool_keys, config);
    json_object_foreach(config, key, value)
    {
        if (pool_key_check(driver, key, json_string_value(value), err))
            return (int)err->code;
        if (pool_key_member(key) != own)
            return error_set(err, STATUS_INVALID_ARGUMENT, "\"%s\" %s", key,
                             own ? "is the same on all members; put it into storage.config"
                                 : "is set for each member; put it into the storage_config of the hosts");
    }
    return STATUS_OK;
}

static int check_network(const json_t *network, struct error *err)
{
    const char *name = json_object_get(network, "name") ? json_text(network, "name") : FORM_DEFAULT_NETWORK, *key;
    json_t *value;
    if (network_name_check(name, err))
        return error_prefix(err, "network.name");
    normalize_keys(&network_keys, json_object_get(network, "config"));
    json_object_foreach(json_object_get(network, "config"), key, value)
    {
        if (network_key_check(NETWORK_BRIDGE, name, key, json_string_value(value), err))
            return error_prefix(err, "network.config");
        if (network_key_member(key))
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "network.config: \"%s\" is set for each member; set it after forming the cluster", key);
        if (str_eq(key, "bridge.mode") && !str_eq(json_string_value(value), "overlay"))
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "network.config: bridge.mode must be overlay; network.enabled: false creates no network");
    }
    return STATUS_OK;
}

/* ---- disks and hosts ---- */

static int read_size(const json_t *disks, const char *field, int64_t *bytes, struct error *err)
{
    struct arena arena;
    arena_init(&arena);
    const bool valid = size_parse(spelling_size(json_text(disks, field), &arena), bytes) == 0;
    arena_clear(&arena);
    if (json_object_get(disks, field) && !valid)
        return error_set(err, STATUS_INVALID_ARGUMENT, "storage.disks.%s: must be a size such as 500GiB", field);
    return STATUS_OK;
}

int form_preseed_disk_filter(const json_t *preseed, struct disk_filter *filter, struct error *err)
{
    const json_t *disks = json_object_get(json_object_get(preseed, "storage"), "disks");
    *filter = (struct disk_filter){.path = disks ? json_text(disks, "path") : NULL, .max_bytes = INT64_MAX};
    if (filter->path && filter->path[0] != '/')
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "storage.disks.path: must be an absolute pattern, such as /dev/disk/by-id/nvme-*");
    if (read_size(disks, "min_size", &filter->min_bytes, err) || read_size(disks, "max_size", &filter->max_bytes, err))
        return (int)err->code;
    if (filter->min_bytes > filter->max_bytes)
        return error_set(err, STATUS_INVALID_ARGUMENT, "storage.disks.min_size: must not exceed max_size");
    return STATUS_OK;
}

const json_t *form_preseed_host(const json_t *preseed, const char *name)
{
    const json_t *host;
    size_t index;
    json_array_foreach(json_object_get(preseed, "hosts"), index, host)
    {
        if (str_eq(json_text(host, "name"), name))
            return host;
    }
    return NULL;
}

static int check_ceph_disks(const json_t *host, const char *prefix, struct error *err)
{
    const json_t *disks = json_object_get(host, "ceph_disks"), *disk;
    size_t index;
    json_array_foreach(disks, index, disk)
    {
        if (!json_is_string(disk) || json_string_value(disk)[0] != '/')
            return error_set(err, STATUS_INVALID_ARGUMENT, "%sceph_disks[%zu]: must be an absolute path", prefix,
                             index);
    }
    if (json_is_true(json_object_get(host, "ceph_wipe")) && json_array_size(disks) == 0)
        return error_set(err, STATUS_INVALID_ARGUMENT, "%sceph_wipe: requires ceph_disks", prefix);
    return STATUS_OK;
}

static int check_host(const json_t *preseed, size_t index, json_t *host, struct error *err)
{
    union ip_address ip;
    char prefix[sizeof "hosts[18446744073709551615]."];
    snprintf(prefix, sizeof prefix, "hosts[%zu].", index);
    if (!json_is_object(host))
        return error_set(err, STATUS_INVALID_ARGUMENT, "hosts[%zu]: must be a map, such as \"name: node1\"", index);
    if (convert_fields(host, host_fields, prefix, err) || check_ceph_disks(host, prefix, err))
        return (int)err->code;
    const char *name = json_text(host, "name");
    json_t *storage_config = json_object_get(host, "storage_config");
    if (member_name_check(name, err))
        return error_prefix(err, "%sname", prefix);
    if (form_preseed_host(preseed, name) != host)
        return error_set(err, STATUS_INVALID_ARGUMENT, "%sname: \"%s\" is listed twice", prefix, name);
    if (json_object_get(host, "address") && form_parse_member_address(json_text(host, "address"), &ip, err))
        return error_prefix(err, "%saddress", prefix);
    if (json_is_true(json_object_get(host, "wipe")) && !json_object_get(host, "disk"))
        return error_set(err, STATUS_INVALID_ARGUMENT, "%swipe: requires a disk", prefix);
    if (json_object_get(host, "mirror") && !*json_text(host, "disk"))
        return error_set(err, STATUS_INVALID_ARGUMENT, "%smirror: requires a disk", prefix);
    if (json_object_get(host, "disk") && json_object_get(storage_config, "source"))
        return error_set(err, STATUS_INVALID_ARGUMENT, "%sdisk: cannot be combined with storage_config.source", prefix);
    if (check_pool_keys(json_object_get(preseed, "storage"), storage_config, true, err))
        return error_prefix(err, "%sstorage_config", prefix);
    return STATUS_OK;
}

static int check_document(json_t *preseed, struct error *err)
{
    struct disk_filter filter;
    json_t *host;
    size_t index;
    if (!json_is_object(preseed))
        return error_set(err, STATUS_INVALID_ARGUMENT, "the document must be a map");
    if (convert_fields(preseed, top_fields, "", err))
        return (int)err->code;
    json_t *storage = json_object_get(preseed, "storage"), *network = json_object_get(preseed, "network");
    const json_t *timeout = json_object_get(preseed, "timeout"), *hosts = json_object_get(preseed, "hosts");
    if (convert_fields(storage, storage_fields, "storage.", err) ||
        convert_fields(json_object_get(storage, "disks"), filter_fields, "storage.disks.", err) ||
        convert_fields(json_object_get(preseed, "ceph"), ceph_fields, "ceph.", err) ||
        convert_fields(network, network_fields, "network.", err) || form_preseed_disk_filter(preseed, &filter, err) ||
        check_server_keys(json_object_get(preseed, "config"), err) || check_network(network, err))
        return (int)err->code;
    const char *driver = json_text(storage, "driver");
    if (*driver && !words_contain(pool_keys.variants, driver))
        return error_choice(err, pool_keys.variants, "storage.driver: unknown driver \"%.64s\"", driver);
    if (check_pool_keys(storage, json_object_get(storage, "config"), false, err))
        return error_prefix(err, "storage.config");
    if (timeout && (json_integer_value(timeout) < 1 || json_integer_value(timeout) > FORM_WAIT_S_MAX))
        return error_set(err, STATUS_INVALID_ARGUMENT, "timeout: must be 1 to %d seconds", FORM_WAIT_S_MAX);
    if (json_array_size(hosts) == 0)
        return error_set(err, STATUS_INVALID_ARGUMENT, "hosts: must list at least one host");
    json_array_foreach(hosts, index, host)
    {
        if (check_host(preseed, index, host, err))
            return (int)err->code;
    }
    return STATUS_OK;
}

json_t *form_preseed_parse(const char *text, size_t length, struct error *err)
{
    json_t *preseed = yaml_parse(text, length, true, err);
    if (preseed && check_document(preseed, err)) {
        json_decref(preseed);
        return NULL;
    }
    return preseed;
}
