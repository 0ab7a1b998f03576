/* Preseed: reading the YAML against a table of its keys, and applying it step by step with undo. Order, texts and rollback are
 * spec/cluster.md 3.3. A step that fails undoes the earlier ones in reverse; an undo that fails itself is reported and the others go on. */
#include "client/cli/admin/preseed.h"
#include "client/cli/admin/preseed_groups.h"
#include "client/cli/core/call.h"
#include "client/cli/core/conflicts.h"
#include "client/cli/core/remote.h"
#include "server/lib/yaml/yaml_json.h"
#include "proto/core/cert.h"
#include "proto/core/cleanup.h"
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    UNDO_MAX = 10000,
    BRIDGE_NAMES_MAX = 1000,
    JOIN_SETTLE_MS = 60 * 1000, /* for a daemon that died while it joined */
    JOIN_PAUSE_MS = 250,
    JOIN_ALONE_MAX = 20,        /* answers in a row by which it is as before */
};

/* ---- reading ---- */

enum kind { TEXT, BOOL, TEXT_MAP, SERVER_MAP, DEVICE_MAP, LIST, TEXT_LIST };

struct key {
    const char *name;
    enum kind kind;
    const struct key *items; /* LIST */
};

static const struct key pool_keys[] = {{"name", TEXT, NULL}, {"driver", TEXT, NULL}, {"description", TEXT, NULL}, {"config", TEXT_MAP, NULL}, {NULL, TEXT, NULL}};
static const struct key network_keys[] = {{"name", TEXT, NULL}, {"type", TEXT, NULL}, {"description", TEXT, NULL},
                                          {"config", TEXT_MAP, NULL}, {"project", TEXT, NULL}, {NULL, TEXT, NULL}};
static const struct key project_keys[] = {{"name", TEXT, NULL}, {"description", TEXT, NULL}, {"config", TEXT_MAP, NULL}, {NULL, TEXT, NULL}};
static const struct key profile_keys[] = {{"name", TEXT, NULL}, {"description", TEXT, NULL}, {"config", TEXT_MAP, NULL}, {"devices", DEVICE_MAP, NULL},
                                          {"project", TEXT, NULL}, {NULL, TEXT, NULL}};
static const struct key rule_keys[] = {{"action", TEXT, NULL}, {"source", TEXT, NULL}, {"destination", TEXT, NULL}, {"protocol", TEXT, NULL},
                                       {"source_port", TEXT, NULL}, {"destination_port", TEXT, NULL}, {"icmp_type", TEXT, NULL}, {"icmp_code", TEXT, NULL},
                                       {"description", TEXT, NULL}, {"state", TEXT, NULL}, {NULL, TEXT, NULL}};
static const struct key acl_keys[] = {{"name", TEXT, NULL}, {"description", TEXT, NULL}, {"config", TEXT_MAP, NULL}, {"ingress", LIST, rule_keys},
                                      {"egress", LIST, rule_keys}, {NULL, TEXT, NULL}};
static const struct key zone_keys[] = {{"name", TEXT, NULL}, {"description", TEXT, NULL}, {"config", TEXT_MAP, NULL}, {"project", TEXT, NULL}, {NULL, TEXT, NULL}};
static const struct key volume_keys[] = {{"name", TEXT, NULL}, {"pool", TEXT, NULL}, {"project", TEXT, NULL}, {"type", TEXT, NULL}, {"content_type", TEXT, NULL},
                                         {"description", TEXT, NULL}, {"config", TEXT_MAP, NULL}, {NULL, TEXT, NULL}};
static const struct key group_keys[] = {{"name", TEXT, NULL}, {"description", TEXT, NULL}, {"config", TEXT_MAP, NULL}, {"members", TEXT_LIST, NULL}, {NULL, TEXT, NULL}};
static const struct key certificate_keys[] = {{"name", TEXT, NULL}, {"type", TEXT, NULL}, {"certificate", TEXT, NULL}, {"restricted", BOOL, NULL},
                                              {"projects", TEXT_LIST, NULL}, {"description", TEXT, NULL}, {NULL, TEXT, NULL}};
static const struct key member_keys[] = {{"entity", TEXT, NULL}, {"name", TEXT, NULL}, {"key", TEXT, NULL}, {"value", TEXT, NULL}, {"description", TEXT, NULL}, {NULL, TEXT, NULL}};
static const struct key cluster_keys[] = {{"enabled", BOOL, NULL}, {"server_name", TEXT, NULL}, {"server_address", TEXT, NULL}, {"cluster_address", TEXT, NULL},
                                          {"cluster_certificate", TEXT, NULL}, {"cluster_certificate_path", TEXT, NULL}, {"cluster_password", TEXT, NULL},
                                          {"cluster_token", TEXT, NULL}, {"member_config", LIST, member_keys}, {NULL, TEXT, NULL}};
static const struct key top_keys[] = {{"config", SERVER_MAP, NULL}, {"storage_pools", LIST, pool_keys}, {"networks", LIST, network_keys},
                                      {"projects", LIST, project_keys}, {"profiles", LIST, profile_keys}, {"network_acls", LIST, acl_keys},
                                      {"network_zones", LIST, zone_keys}, {"storage_volumes", LIST, volume_keys},
                                      {"cluster_groups", LIST, group_keys}, {"certificates", LIST, certificate_keys}, {NULL, TEXT, NULL}};

#define PARSE_PREFIX "Failed to parse the preseed: yaml: unmarshal errors: "

static int wrong_type(struct error *err, const char *where, const char *key, const char *wanted)
{
    return error_set(err, STATUS_INVALID_ARGUMENT, PARSE_PREFIX "cannot unmarshal %s%s%s: expected %s", where, *where ? "." : "", key, wanted);
}

/* A scalar as text, NULL for maps and lists; null gives "". */
static json_t *scalar_text(const json_t *value)
{
    char number[24];
    if (json_is_string(value))
        return json_incref((json_t *)value);
    if (json_is_null(value))
        return json_string("");
    if (json_is_boolean(value))
        return json_string(json_is_true(value) ? "true" : "false");
    if (!json_is_integer(value))
        return NULL;
    snprintf(number, sizeof(number), "%lld", (long long)json_integer_value(value));
    return json_string(number);
}

/* keep_bool: `core.trust_password: true` is how a server shows a password that it does not tell; given back, it changes nothing. */
static json_t *text_map(const json_t *value, const char *where, const char *name, bool keep_bool, struct error *err)
{
    json_t *map = json_object(), *item;
    const char *key;
    if (!json_is_null(value) && !json_is_object(value)) {
        wrong_type(err, where, name, "a map");
        json_decref(map);
        return NULL;
    }
    json_object_foreach((json_t *)value, key, item)
    {
        json_t *text = keep_bool && json_is_boolean(item) ? json_incref(item) : scalar_text(item);
        if (!text) {
            char *inner = xasprintf("%s%s%s", where, *where ? "." : "", name);
            wrong_type(err, inner, key, "a scalar");
            free(inner);
            json_decref(map);
            return NULL;
        }
        json_object_set_new(map, key, text);
    }
    return map;
}

static json_t *read_keys(const json_t *value, const struct key *keys, const char *where, struct error *err);

static json_t *read_list(const json_t *value, const struct key *key, const char *where, struct error *err)
{
    if (!json_is_null(value) && !json_is_array(value)) {
        wrong_type(err, where, key->name, "a list");
        return NULL;
    }
    json_t *list = json_array(), *item;
    size_t index;
    json_array_foreach((json_t *)value, index, item)
    {
        char *inner = xasprintf("%s%s%s[%zu]", where, *where ? "." : "", key->name, index);
        json_t *object = key->kind == TEXT_LIST ? scalar_text(item) : read_keys(item, key->items, inner, err);
        if (!object && key->kind == TEXT_LIST)
            wrong_type(err, "", inner, "a string");
        free(inner);
        if (!object) {
            json_decref(list);
            return NULL;
        }
        json_array_append_new(list, object);
    }
    return list;
}

static json_t *read_devices(const json_t *value, const char *where, const char *name, struct error *err)
{
    json_t *devices = json_object(), *item;
    const char *device;
    if (!json_is_null(value) && !json_is_object(value)) {
        wrong_type(err, where, name, "a map of maps");
        json_decref(devices);
        return NULL;
    }
    json_object_foreach((json_t *)value, device, item)
    {
        json_t *options = text_map(item, where, device, false, err);
        if (!options) {
            json_decref(devices);
            return NULL;
        }
        json_object_set_new(devices, device, options);
    }
    return devices;
}

static json_t *read_value(const json_t *value, const struct key *key, const char *where, struct error *err)
{
    json_t *text;
    bool truth = json_is_true(value);
    switch (key->kind) {
    case TEXT:
        text = scalar_text(value);
        if (!text)
            wrong_type(err, where, key->name, "a string");
        return text;
    case BOOL:
        if (!json_is_boolean(value) && !json_is_null(value) && parse_bool(json_is_string(value) ? json_string_value(value) : "?", &truth)) {
            wrong_type(err, where, key->name, "true or false");
            return NULL;
        }
        return json_boolean(truth);
    case TEXT_MAP:
    case SERVER_MAP:
        return text_map(value, where, key->name, key->kind == SERVER_MAP, err);
    case DEVICE_MAP:
        return read_devices(value, where, key->name, err);
    case LIST:
    case TEXT_LIST:
        return read_list(value, key, where, err);
    }
    return NULL;
}

static json_t *read_keys(const json_t *value, const struct key *keys, const char *where, struct error *err)
{
    if (!json_is_object(value)) {
        error_set(err, STATUS_INVALID_ARGUMENT, PARSE_PREFIX "cannot unmarshal %s: expected a map", *where ? where : "the document");
        return NULL;
    }
    json_t *object = json_object(), *item;
    const char *name;
    json_object_foreach((json_t *)value, name, item)
    {
        const struct key *key = keys;
        while (key->name && strcmp(key->name, name) != 0)
            key++;
        json_t *read = NULL;
        if (key->name)
            read = read_value(item, key, where, err);
        else if (keys == top_keys && strcmp(name, "cluster") == 0)
            read = json_is_null(item) ? json_null() : read_keys(item, cluster_keys, "cluster", err);
        else
            error_set(err, STATUS_INVALID_ARGUMENT, PARSE_PREFIX "field %s not found in %s", name, *where ? where : "preseed");
        if (!read) {
            json_decref(object);
            return NULL;
        }
        json_object_set_new(object, name, read);
    }
    return object;
}

json_t *preseed_parse(const char *text, size_t len, struct error *err)
{
    json_t *document = yaml_parse(text, len, true, err);
    if (!document) {
        error_prefix(err, "Failed to parse the preseed");
        return NULL;
    }
    json_t *empty = json_is_null(document) ? json_object() : NULL; /* an empty text changes nothing */
    json_t *preseed = read_keys(empty ? empty : document, top_keys, "", err);
    json_decref(empty);
    json_decref(document);
    return preseed;
}

/* ---- applying ---- */

struct apply {
    struct cli *cli;
    struct covey_client *client;
    json_t *undo; /* list of {method, request}, to be run from its end */
    json_t *late; /* keys whose present value nobody tells, so that nothing could put it back, and keys that name a volume: written when all else is done */
};

static void on_failure(struct apply *apply, const char *method, json_t *request)
{
    covey_assert(json_array_size(apply->undo) < UNDO_MAX);
    json_array_append_new(apply->undo, json_pack("{s:s,s:o}", "method", method, "request", request));
}

static void undo_all(struct apply *apply)
{
    for (size_t i = json_array_size(apply->undo); i-- > 0;) {
        const json_t *step = json_array_get(apply->undo, i);
        struct error e = ERROR_INIT;
        if (client_call(apply->client, json_text(step, "method"), json_deep_copy(json_object_get(step, "request")), NULL, &e))
            fprintf(stderr, "Failed to revert with %s: %s\n", json_text(step, "method"), e.text);
    }
}

/* Takes config. */
static int write_config(struct apply *apply, json_t *config, struct error *err)
{
    int status = client_call(apply->client, "Server/UpdateServer", json_pack("{s:o,s:s}", "config", config, "update_mask", "config"), NULL, err);
    return status ? error_prefix(err, "Failed to update server configuration") : STATUS_OK;
}

/* For a request whose response a rollback writes back. Consumes the request. */
static json_t *with_secrets(json_t *request)
{
    json_object_set_new(request, "reveal", json_string("*"));
    return request;
}

static int apply_config(struct apply *apply, const json_t *config, struct error *err)
{
    json_t *server;
    if (!json_object_size(config))
        return STATUS_OK;
    int status = client_call(apply->client, "Server/GetServer", with_secrets(json_object()), &server, err);
    if (status)
        return error_prefix(err, "Failed to retrieve current server configuration");
    json_t *before = json_object_get(server, "config"), *now = json_object(), *value;
    const char *key;
    json_object_foreach((json_t *)config, key, value)
        json_object_set(json_is_true(json_object_get(before, key)) || preseed_key_names_volume(key) ? apply->late : now, key, value);
    on_failure(apply, "Server/UpdateServer", json_pack("{s:o}", "config", before ? json_deep_copy(before) : json_object()));
    json_decref(server);
    return write_config(apply, now, err);
}

/* Puts description and config of the preseed over those of an existing object. */
static void overlay(json_t *object, const json_t *item)
{
    if (*json_text(item, "description"))
        json_object_set(object, "description", json_object_get(item, "description"));
    if (!json_is_object(json_object_get(object, "config")))
        json_object_set_new(object, "config", json_object());
    if (json_object_size(json_object_get(item, "config")))
        json_object_update(json_object_get(object, "config"), json_object_get(item, "config"));
    if (json_object_get(item, "ingress"))
        json_object_set(object, "ingress", json_object_get(item, "ingress"));
    if (json_object_get(item, "egress"))
        json_object_set(object, "egress", json_object_get(item, "egress"));
    json_t *devices = json_object_get(object, "devices"), *device;
    const char *name;
    json_object_foreach(json_object_get(item, "devices"), name, device)
    {
        if (json_object_get(devices, name))
            json_object_update(json_object_get(devices, name), device);
        else
            json_object_set(devices, name, device);
    }
}

/* What the objects of a preseed share: found by name, then created or overlaid. */
struct noun {
    const char *get, *create, *update, *delete, *what;
};
static const struct noun pool_noun = {"StoragePools/GetStoragePool", "StoragePools/CreateStoragePool", "StoragePools/UpdateStoragePool",
                                      "StoragePools/DeleteStoragePool", "storage pool"};
static const struct noun project_noun = {"Projects/GetProject", "Projects/CreateProject", "Projects/UpdateProject", "Projects/DeleteProject",
                                         "local member project"};
static const struct noun profile_noun = {"Profiles/GetProfile", "Profiles/CreateProfile", "Profiles/UpdateProfile", "Profiles/DeleteProfile", "profile"};

static const struct noun network_noun = {"Networks/GetNetwork", "Networks/CreateNetwork", "Networks/UpdateNetwork", "Networks/DeleteNetwork",
                                         "local member network"};

static const struct noun acl_noun = {"NetworkAcls/GetNetworkAcl", "NetworkAcls/CreateNetworkAcl", "NetworkAcls/UpdateNetworkAcl",
                                     "NetworkAcls/DeleteNetworkAcl", "network ACL"};
static const struct noun zone_noun = {"NetworkZones/GetNetworkZone", "NetworkZones/CreateNetworkZone", "NetworkZones/UpdateNetworkZone",
                                      "NetworkZones/DeleteNetworkZone", "network zone"};
static const struct noun volume_noun = {"StorageVolumes/GetStorageVolume", "StorageVolumes/CreateStorageVolume", "StorageVolumes/UpdateStorageVolume",
                                        "StorageVolumes/DeleteStorageVolume", "storage volume"};

/* A new request with the fields that identify the item. */
static json_t *identify(const struct noun *noun, const json_t *item)
{
    json_t *who = json_pack("{s:s,s:O*,s:O*}", "name", json_text(item, "name"), "project", json_object_get(item, "project"), "pool", json_object_get(item, "pool"));
    if (noun == &volume_noun)
        json_object_set_new(who, "type", json_string(*json_text(item, "type") ? json_text(item, "type") : "custom"));
    return who;
}

static int apply_item_once(struct apply *apply, const struct noun *noun, const json_t *item, struct error *err)
{
    const char *name = json_text(item, "name");
    json_t *object;
    if (!*name)
        return error_set(err, STATUS_INVALID_ARGUMENT, "Failed to create %s: it has no name", noun->what);
    AUTO(free_memory) char *etag = NULL;
    int status = client_call_etag(apply->client, noun->get, noun == &zone_noun ? with_secrets(identify(noun, item)) : identify(noun, item), &object, &etag, err);
    if (status == STATUS_NOT_FOUND) {
        json_t *request = json_deep_copy(item);
        json_object_update_new(request, identify(noun, item));
        status = client_call(apply->client, noun->create, request, NULL, err);
        if (status)
            return error_prefix(err, "Failed to create %s \"%s\"", noun->what, name);
        on_failure(apply, noun->delete, identify(noun, item));
        return STATUS_OK;
    }
    if (status)
        return error_prefix(err, "Failed to retrieve %s \"%s\"", noun->what, name);
    const char *driver = json_text(item, "driver"), *is = json_text(object, "driver");
    if (noun == &pool_noun && strcmp(driver, is) != 0)
        status = error_set(err, STATUS_FAILED_PRECONDITION, "Storage pool \"%s\" is of type \"%s\" instead of \"%s\"", name, is, driver);
    if (!status) {
        json_object_update_new(object, identify(noun, item));
        json_t *before = json_deep_copy(object);
        overlay(object, item);
        json_object_set_new(object, "if_match", json_string(etag));
        status = client_call(apply->client, noun->update, json_incref(object), NULL, err);
        if (status)
            error_prefix(err, "Failed to update %s \"%s\"", noun->what, name);
        else
            on_failure(apply, noun->update, json_incref(before));
        json_decref(before);
    }
    json_decref(object);
    return status;
}

static int apply_item(struct apply *apply, const struct noun *noun, const json_t *item, struct error *err)
{
    struct conflicts conflicts = {0};
    int status;
    do {
        status = apply_item_once(apply, noun, item, err);
    } while (conflicts_retry(&conflicts, status, err));
    return status;
}

static int apply_list(struct apply *apply, const struct noun *noun, const json_t *list, struct error *err)
{
    size_t index;
    const json_t *item;
    json_array_foreach(list, index, item)
    {
        int status = apply_item(apply, noun, item, err);
        if (status)
            return status;
    }
    return STATUS_OK;
}

/* Rules may name other ACLs, so all ACLs are first created without rules. */
static int apply_acls(struct apply *apply, const json_t *list, struct error *err)
{
    json_t *bare = json_deep_copy(list), *item;
    size_t index;
    json_array_foreach(bare, index, item)
    {
        json_object_del(item, "ingress");
        json_object_del(item, "egress");
    }
    int status = apply_list(apply, &acl_noun, bare, err);
    json_decref(bare);
    return status ? status : apply_list(apply, &acl_noun, list, err);
}

/* The dump of a cluster has the parent interface of one member. That member cannot set it for the whole cluster, and need not if it is unchanged. */
static void drop_own_parent(struct apply *apply, json_t *network, const json_t *before, const char *project)
{
    json_t *config = json_object_get(network, "config");
    if (!*json_text(config, "parent") || *json_text(json_object_get(before, "config"), "parent"))
        return;
    json_t *parent = NULL;
    if (!preseed_own_parent(apply->client, project, json_text(network, "name"), &parent, ERROR_IGNORED) && json_equal(parent, json_object_get(config, "parent")))
        json_object_del(config, "parent");
    json_decref(parent);
}

/* An interface of this name that is not managed may be what an emptied state folder left: the server tells it from those of others. */
static int apply_network_once(struct apply *apply, const json_t *item, const char *project, struct error *err)
{
    const char *name = json_text(item, "name"), *type = *json_text(item, "type") ? json_text(item, "type") : "bridge";
    json_t *network, *wanted = json_deep_copy(item), *who = json_pack("{s:s,s:s}", "name", name, "project", project);
    json_object_set_new(wanted, "project", json_string(project));
    AUTO(free_memory) char *etag = NULL;
    int status = client_call_etag(apply->client, network_noun.get, with_secrets(json_deep_copy(who)), &network, &etag, err);
    if (status == STATUS_NOT_FOUND || (!status && json_is_false(json_object_get(network, "managed")))) {
        if (!status)
            json_decref(network);
        status = client_call(apply->client, network_noun.create, wanted, NULL, err);
        if (status)
            error_prefix(err, "Failed to create local member network \"%s\" in project \"%s\"", name, project);
        else
            on_failure(apply, network_noun.delete, json_incref(who));
        json_decref(who);
        return status;
    }
    json_decref(wanted);
    json_decref(who);
    if (status)
        return error_prefix(err, "Failed to retrieve network \"%s\" in project \"%s\"", name, project);
    json_t *before = json_deep_copy(network);
    if (strcmp(type, json_text(network, "type")) != 0)
        status = error_set(err, STATUS_FAILED_PRECONDITION, "Network \"%s\" is of type \"%s\" instead of \"%s\"", name, json_text(network, "type"), type);
    overlay(network, item);
    drop_own_parent(apply, network, before, project);
    json_object_set_new(network, "if_match", json_string(etag));
    if (!status)
        status = client_call(apply->client, network_noun.update, json_incref(network), NULL, err);
    if (status)
        error_prefix(err, "Failed to update local member network \"%s\" in project \"%s\"", name, project);
    else
        on_failure(apply, network_noun.update, json_incref(before));
    json_decref(before);
    json_decref(network);
    return status;
}

static int apply_network(struct apply *apply, const json_t *item, const char *project, struct error *err)
{
    struct conflicts conflicts = {0};
    int status;
    do {
        status = apply_network_once(apply, item, project, err);
    } while (conflicts_retry(&conflicts, status, err));
    return status;
}

/* The networks of the first step can be uplinks. Those of the second may need an uplink or a project. */
static int apply_networks(struct apply *apply, const json_t *list, bool first_step, struct error *err)
{
    size_t index;
    const json_t *item;
    int status = STATUS_OK;
    json_array_foreach(list, index, item)
    {
        const char *project = *json_text(item, "project") ? json_text(item, "project") : "default";
        if (!status && !*json_text(item, "name"))
            status = error_set(err, STATUS_INVALID_ARGUMENT, "Failed to create local member network: it has no name");
        if (!status && (str_eq(project, "default") && !str_eq(json_text(item, "type"), "ovn")) == first_step)
            status = apply_network(apply, item, project, err);
    }
    return status;
}

/* A network may name the zones of projects, which in turn may name the network as their uplink. Returns a new list without those keys. */
static json_t *without_zones(const json_t *networks)
{
    json_t *list = json_deep_copy(networks), *item, *value;
    const char *key;
    void *next;
    size_t index;
    json_array_foreach(list, index, item)
        json_object_foreach_safe(json_object_get(item, "config"), next, key, value)
            if (str_prefix(key, "dns.zone."))
                json_object_del(json_object_get(item, "config"), key);
    return list;
}

static bool has_project(const json_t *certificate, const json_t *project)
{
    size_t index;
    const json_t *one;
    json_array_foreach(json_object_get(certificate, "projects"), index, one)
        if (json_equal(one, project))
            return true;
    return false;
}

/* Whether the trusted certificate gives more access than the preseed's entry asks for. */
static bool gives_more_access(const json_t *trusted, const json_t *item)
{
    size_t index;
    const json_t *project;
    if (str_eq(json_text(item, "type"), "metrics") && !str_eq(json_text(trusted, "type"), "metrics"))
        return true;
    if (!json_is_true(json_object_get(item, "restricted")) && !json_array_size(json_object_get(item, "projects")))
        return false;
    json_array_foreach(json_object_get(trusted, "projects"), index, project)
        if (!has_project(item, project))
            return true;
    return !json_is_true(json_object_get(trusted, "restricted"));
}

/* A certificate that is trusted already stays as it is. */
static int apply_certificate(struct apply *apply, const json_t *item, struct error *err)
{
    char fingerprint[FINGERPRINT_SIZE];
    if (cert_fingerprint(json_text(item, "certificate"), fingerprint, err))
        return (int)err->code;
    json_t *trusted = NULL;
    int status = client_call(apply->client, "Certificates/GetCertificate", json_pack("{s:s}", "fingerprint", fingerprint), &trusted, err);
    if (!status && gives_more_access(trusted, item))
        status = error_set(err, STATUS_FAILED_PRECONDITION, "It is trusted already, with more access than the preseed gives it; change that with \"covey config trust edit %.12s\"", fingerprint);
    json_decref(trusted);
    if (status != STATUS_NOT_FOUND)
        return status;
    char *der = cert_pem_to_base64_der(json_text(item, "certificate"));
    json_t *request = json_deep_copy(item);
    json_object_set_new(request, "certificate", json_string(der ? der : ""));
    json_object_set_new(request, "type", json_string(*json_text(item, "type") ? json_text(item, "type") : "client"));
    free(der);
    status = client_call(apply->client, "Certificates/CreateCertificate", request, NULL, err);
    if (!status)
        on_failure(apply, "Certificates/DeleteCertificate", json_pack("{s:s}", "fingerprint", fingerprint));
    return status;
}

static int apply_certificates(struct apply *apply, const json_t *list, struct error *err)
{
    size_t index;
    const json_t *item;
    json_array_foreach(list, index, item)
        if (apply_certificate(apply, item, err))
            return error_prefix(err, "Failed to add certificate \"%s\"", json_text(item, "name"));
    return STATUS_OK;
}

static int apply_cluster(struct apply *apply, const json_t *cluster, struct error *err)
{
    json_t *now;
    int status = client_call(apply->client, "Cluster/GetCluster", NULL, &now, err);
    if (status)
        return error_prefix(err, "Failed to retrieve current cluster config");
    bool enabled = json_is_true(json_object_get(now, "enabled"));
    json_decref(now);
    if (enabled)
        return STATUS_OK; /* as the reference does: the section is skipped */
    status = cli_call_wait(apply->cli, apply->client, "Cluster/UpdateCluster",
                           json_pack("{s:s,s:b}", "server_name", json_text(cluster, "server_name"), "enabled", 1), NULL, err);
    return status ? error_prefix(err, "Failed to configure cluster") : STATUS_OK;
}

/* The daemon was started again while it joined, so nobody knows the operation any more: the daemon goes on with the join or takes it back. */
static int join_outcome(struct covey_client *client, const char *name, struct error *err)
{
    int64_t end = time_mono_ms() + JOIN_SETTLE_MS;
    for (int alone = 0; alone < JOIN_ALONE_MAX && time_mono_ms() < end; usleep(JOIN_PAUSE_MS * 1000)) {
        json_t *now;
        int status = client_call(client, "Cluster/GetCluster", NULL, &now, err);
        if (status && status != STATUS_UNAVAILABLE)
            return status;
        bool joined = !status && json_is_true(json_object_get(now, "enabled")) && strcmp(json_text(now, "server_name"), name) == 0;
        json_decref(now);
        if (joined)
            return STATUS_OK;
        alone = status ? 0 : alone + 1;
    }
    return error_set(err, STATUS_CANCELLED, "The daemon restarted during the join, and this server is not in the cluster");
}

static int join(struct cli *cli, struct covey_client *client, const json_t *cluster, struct error *err)
{
    char *own = address_canonical(json_text(cluster, "server_address")), *other = address_canonical(json_text(cluster, "cluster_address"));
    json_t *member_config = json_object_get(cluster, "member_config");
    json_t *request = json_pack("{s:s,s:b,s:s,s:s,s:s,s:s}", "server_name", json_text(cluster, "server_name"), "enabled", 1, "server_address", own,
                                "cluster_address", other, "cluster_certificate", json_text(cluster, "cluster_certificate"), "cluster_password",
                                json_text(cluster, "cluster_password"));
    if (member_config)
        json_object_set(request, "member_config", member_config);
    if (json_is_true(json_object_get(cluster, "discard_data")))
        json_object_set_new(request, "discard_data", json_true());
    free(own);
    free(other);
    int status = cli_call_wait(cli, client, "Cluster/UpdateCluster", request, NULL, err);
    if (status == STATUS_NOT_FOUND)
        status = join_outcome(client, json_text(cluster, "server_name"), err);
    return status ? error_prefix(err, "Failed to join cluster") : STATUS_OK;
}

static int apply_all(struct apply *apply, json_t *preseed, const json_t *cluster, struct error *err)
{
    json_t *config = json_object_get(preseed, "config");
    if (cluster && *json_text(config, "core.https_address") && !*json_text(config, "cluster.https_address"))
        json_object_set(config, "cluster.https_address", json_object_get(config, "core.https_address"));
    const json_t *networks = json_object_get(preseed, "networks"), *zones = json_object_get(preseed, "network_zones");
    int status = apply_config(apply, config, err);
    if (!status)
        status = apply_list(apply, &pool_noun, json_object_get(preseed, "storage_pools"), err);
    if (!status)
        status = apply_acls(apply, json_object_get(preseed, "network_acls"), err);
    json_t *early = json_array_size(zones) ? without_zones(networks) : json_deep_copy(networks);
    bool zones_follow = early && !json_equal(early, networks);
    if (!status)
        status = apply_networks(apply, early, true, err);
    json_decref(early);
    if (!status)
        status = apply_list(apply, &project_noun, json_object_get(preseed, "projects"), err);
    if (!status)
        status = apply_list(apply, &zone_noun, zones, err);
    if (!status && zones_follow)
        status = apply_networks(apply, networks, true, err);
    if (!status)
        status = apply_networks(apply, networks, false, err);
    if (!status)
        status = apply_list(apply, &volume_noun, json_object_get(preseed, "storage_volumes"), err);
    if (!status)
        status = apply_list(apply, &profile_noun, json_object_get(preseed, "profiles"), err);
    if (!status)
        status = apply_certificates(apply, json_object_get(preseed, "certificates"), err);
    if (!status && cluster)
        status = apply_cluster(apply, cluster, err);
    if (!status && json_object_size(apply->late))
        status = write_config(apply, json_incref(apply->late), err);
    return status;
}

static int apply_server(struct cli *cli, struct covey_client *client, json_t *preseed, struct error *err)
{
    json_t *cluster = json_object_get(preseed, "cluster");
    if (!json_is_true(json_object_get(cluster, "enabled")))
        cluster = NULL;
    int status = cluster ? join_complete(cluster, err) : STATUS_OK;
    if (status)
        return status;
    if (cluster && *json_text(cluster, "cluster_address")) {
        if (!*json_text(cluster, "server_address"))
            return error_set(err, STATUS_INVALID_ARGUMENT, "Failed to join cluster: No server address provided for this member");
        return join(cli, client, cluster, err);
    }
    struct apply apply = {cli, client, json_array(), json_object()};
    status = apply_all(&apply, preseed, cluster, err);
    if (status)
        undo_all(&apply);
    json_decref(apply.undo);
    json_decref(apply.late);
    return status;
}

/* Groups come last, because they need the cluster, which cannot be undone. */
int preseed_apply(struct cli *cli, struct covey_client *client, json_t *preseed, struct error *err)
{
    const json_t *groups = json_object_get(preseed, "cluster_groups");
    if (preseed_groups_check(groups, err) || apply_server(cli, client, preseed, err))
        return (int)err->code;
    return preseed_groups_apply(client, groups, err);
}

static int default_profile_has_nic(struct covey_client *client, bool *found, struct error *err)
{
    json_t *profile, *device;
    const char *name;
    if (client_call(client, "Profiles/GetProfile", json_pack("{s:s}", "name", "default"), &profile, err) != STATUS_OK)
        return (int)err->code;
    json_object_foreach(json_object_get(profile, "devices"), name, device)
        *found = *found || str_eq(json_text(device, "type"), "nic");
    json_decref(profile);
    return STATUS_OK;
}

int preseed_add_bridge(struct covey_client *client, json_t *preseed, struct error *err)
{
    json_t *reply, *network, *profiles = json_object_get(preseed, "profiles");
    size_t index;
    bool managed = false;
    char name[16] = "";
    int status = client_call(client, "Networks/ListNetworks", json_pack("{s:i}", "recursion", 1), &reply, err);
    if (status)
        return status;
    for (int i = 0; i < BRIDGE_NAMES_MAX && !name[0]; i++) {
        snprintf(name, sizeof(name), "lxdbr%d", i);
        json_array_foreach(json_object_get(reply, "networks"), index, network)
        {
            managed = managed || json_is_true(json_object_get(network, "managed"));
            if (strcmp(json_text(network, "name"), name) == 0)
                name[0] = 0;
        }
    }
    json_decref(reply);
    if (managed || !name[0])
        return STATUS_OK;
    bool connected = false;
    if (default_profile_has_nic(client, &connected, err) != STATUS_OK)
        return (int)err->code;
    if (connected)
        return STATUS_OK;
    json_array_append_new(json_object_get(preseed, "networks"), json_pack("{s:s,s:s,s:s,s:{}}", "name", name, "type", "bridge", "project", "default", "config"));
    if (!json_array_size(profiles))
        json_array_append_new(profiles, json_pack("{s:s,s:{},s:{}}", "name", "default", "config", "devices"));
    json_object_set_new(json_object_get(json_array_get(profiles, 0), "devices"), "eth0", json_pack("{s:s,s:s,s:s}", "type", "nic", "name", "eth0", "network", name));
    return STATUS_OK;
}
