/* `covey admin init --dump`. The preseed has the sections that LXD prints, and further ones only if the server has the
 * cluster groups, ACLs, zones or volumes that those may refer to. Warnings on standard error name the remaining
 * configuration. */
#include "client/cli/admin/preseed.h"

#include "client/cli/core/remote.h"
#include "server/model/keys/key_table.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

struct dump {
    struct covey_client *client;
    json_t *preseed;
    const char *reveal; /* for the requests that have this field */
    bool clustered;
};

/* Kinds of objects that the preseed does not contain, counted in each project, network or zone. */
struct omission {
    const char *plural, *method;
    const char *feature; /* gives a project its own such objects */
};

/* ---- reading ---- */

/* Returns a new array with the objects of a list method. Consumes the request, which may be NULL. */
static int read_list(const struct dump *dump, const char *method, json_t *request, const char *field, json_t **out,
                     struct error *err)
{
    json_t *response = NULL;
    request = request != NULL ? request : json_object();
    json_object_set_new(request, "recursion", json_integer(1));
    if (str_eq(field, "networks") || str_eq(field, "zones")) {
        json_object_set_new(request, "reveal", json_string(dump->reveal));
    }
    *out = json_array();
    if (client_call(dump->client, method, request, &response, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *one = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(response, field), i, one)
    {
        if (!json_is_false(json_object_get(one, "managed"))) { /* only networks have the field */
            json_array_append(*out, one);
        }
    }
    json_decref(response);
    return STATUS_OK;
}

/* Returns a new object with these fields, which are separated by spaces. */
static json_t *select_fields(const json_t *object, const char *fields)
{
    json_t *selected = json_object();
    for (const char *at = fields; *at != '\0'; at += strspn(at, " ")) {
        char *field = xasprintf("%.*s", (int)strcspn(at, " "), at);
        json_object_set(selected, field, json_object_get(object, field));
        at += strlen(field);
        free(field);
    }
    return selected;
}

static void append_to(const struct dump *dump, const char *section, json_t *take)
{
    if (json_object_get(dump->preseed, section) == NULL) {
        json_object_set_new(dump->preseed, section, json_array());
    }
    json_array_append_new(json_object_get(dump->preseed, section), take);
}

static int add_sections(const struct dump *dump, struct error *err)
{
    static const struct {
        const char *name, *method, *field, *fields;
    } sections[] = {
        {"networks", "Networks/ListNetworks", "networks", "config description name type"},
        {"storage_pools", "StoragePools/ListStoragePools", "pools", "config description name driver"},
        {"profiles", "Profiles/ListProfiles", "profiles", "config description devices name"},
        {"projects", "Projects/ListProjects", "projects", "config description name"},
        {"network_acls", "NetworkAcls/ListNetworkAcls", "acls", "config description name ingress egress"},
    };
    for (size_t i = 0; i < countof(sections); i++) {
        json_t *list = NULL, *one = NULL;
        const int status = read_list(dump, sections[i].method, NULL, sections[i].field, &list, err);
        size_t k = 0;
        json_array_foreach(list, k, one)
        {
            append_to(dump, sections[i].name, select_fields(one, sections[i].fields));
        }
        json_decref(list);
        if (status != STATUS_OK) {
            return status;
        }
    }
    return STATUS_OK;
}

/* The group "default" exists in every cluster and gets every new member, so it matters only with a configuration. */
static int add_cluster_groups(const struct dump *dump, struct error *err)
{
    if (!dump->clustered) {
        return STATUS_OK;
    }
    json_t *groups = NULL, *one = NULL;
    const int status = read_list(dump, "ClusterGroups/ListClusterGroups", NULL, "groups", &groups, err);
    size_t i = 0;
    json_array_foreach(groups, i, one)
    {
        if (!str_eq(json_text(one, "name"), "default") || json_object_size(json_object_get(one, "config")) > 0) {
            append_to(dump, "cluster_groups", select_fields(one, "config description members name"));
        }
    }
    json_decref(groups);
    return status;
}

static bool has_feature(const json_t *project, const char *feature)
{
    bool has = false;
    return parse_bool(json_text(json_object_get(project, "config"), feature), &has) == 0 && has;
}

/* A network of the default project may name the zones of any project. */
static int add_zones(const struct dump *dump, struct error *err)
{
    const json_t *project = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(dump->preseed, "projects"), i, project)
    {
        const char *name = json_text(project, "name");
        if (!has_feature(project, "features.networks") && !has_feature(project, "features.networks.zones")) {
            continue;
        }
        json_t *zones = NULL, *one = NULL;
        const int status =
            read_list(dump, "NetworkZones/ListNetworkZones", json_pack("{s:s}", "project", name), "zones", &zones, err);
        size_t k = 0;
        json_array_foreach(zones, k, one)
        {
            json_t *zone = select_fields(one, "config description name");
            json_object_set_new(zone, "project", json_string(name));
            append_to(dump, "network_zones", zone);
        }
        json_decref(zones);
        if (status != STATUS_OK) {
            return status;
        }
    }
    return STATUS_OK;
}

int preseed_own_parent(struct covey_client *client, const char *project, const char *network, json_t **parent,
                       struct error *err)
{
    json_t *cluster = NULL, *own = NULL;
    int status = client_call(client, "Cluster/GetCluster", NULL, &cluster, err);
    if (status == STATUS_OK && json_is_true(json_object_get(cluster, "enabled"))) {
        status = client_call(client, "Networks/GetNetwork",
                             json_pack("{s:s, s:s, s:s}", "project", project, "name", network, "target",
                                       json_text(cluster, "server_name")),
                             &own, err);
    }
    *parent = json_incref(json_object_get(json_object_get(own, "config"), "parent"));
    json_decref(own);
    json_decref(cluster);
    return status;
}

/* A cluster lists networks without the keys of its members, but some types cannot be created without a parent. */
static int add_parents(const struct dump *dump, struct error *err)
{
    const json_t *network = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(dump->preseed, "networks"), i, network)
    {
        json_t *parent = NULL;
        if (preseed_own_parent(dump->client, "default", json_text(network, "name"), &parent, err) != STATUS_OK) {
            return (int)err->code;
        }
        json_object_set_new(json_object_get(network, "config"), "parent", parent);
    }
    return STATUS_OK;
}

/* ---- volumes ---- */

bool preseed_key_names_volume(const char *key)
{
    return str_eq(key, "storage.images_volume") || str_eq(key, "storage.backups_volume");
}

static bool has_volume(const struct dump *dump, const char *pool, const char *name)
{
    const json_t *one = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(dump->preseed, "storage_volumes"), i, one)
    {
        if (str_eq(json_text(one, "pool"), pool) && str_eq(json_text(one, "name"), name)) {
            return true;
        }
    }
    return false;
}

/* Takes `volume`, which has the fields of the section. */
static void append_volume(const struct dump *dump, const char *pool, json_t *volume)
{
    json_t *config = json_object_get(volume, "config"), *value = NULL;
    const char *key = NULL;
    void *next = NULL;
    json_object_foreach_safe(config, next, key, value)
    {
        if (str_prefix(key, "volatile.")) {
            json_object_del(config, key);
        }
    }
    json_object_set_new(volume, "pool", json_string(pool));
    fprintf(stderr, "Warning: the preseed has the volume %s/%s without its data\n", pool, json_text(volume, "name"));
    append_to(dump, "storage_volumes", volume);
}

/* *added is false if no preseed can create the volume, because it is an ISO image or does not exist. */
static int add_volume(const struct dump *dump, const char *pool, const char *name, bool *added, struct error *err)
{
    json_t *volumes = NULL, *one = NULL;
    const int status = read_list(dump, "StorageVolumes/ListStorageVolumes",
                                 json_pack("{s:s, s:s}", "pool", pool, "type", "custom"), "volumes", &volumes, err);
    size_t i = 0;
    *added = has_volume(dump, pool, name);
    json_array_foreach(volumes, i, one)
    {
        if (!*added && str_eq(json_text(one, "name"), name) && !str_eq(json_text(one, "content_type"), "iso")) {
            append_volume(dump, pool, select_fields(one, "config description name type content_type"));
            *added = true;
        }
    }
    json_decref(volumes);
    return status;
}

static int add_volumes_of_profile(const struct dump *dump, const json_t *profile, struct error *err)
{
    json_t *devices = json_object_get(profile, "devices"), *device = NULL;
    const char *name = NULL;
    void *next = NULL;
    json_object_foreach_safe(devices, next, name, device)
    {
        const char *pool = json_text(device, "pool"), *source = json_text(device, "source");
        if (!str_eq(json_text(device, "type"), "disk") || *pool == '\0' || *source == '\0') {
            continue;
        }
        source += str_prefix(source, "custom/") ? strlen("custom/") : 0;
        char *volume = xasprintf("%.*s", (int)strcspn(source, "/"), source);
        bool added = false;
        const int status = add_volume(dump, pool, volume, &added, err);
        free(volume);
        if (status != STATUS_OK) {
            return status;
        }
        if (!added) {
            fprintf(stderr,
                    "Warning: the preseed leaves out the device %s of the profile %s, because it cannot create the "
                    "volume %s/%s\n",
                    name, json_text(profile, "name"), pool, source);
            json_object_del(devices, name);
        }
    }
    return STATUS_OK;
}

/* Adds the custom volumes that the server's keys and the profiles name. */
static int add_volumes(const struct dump *dump, struct error *err)
{
    const json_t *one = NULL;
    const char *key = NULL;
    size_t i = 0;
    json_object_foreach(json_object_get(dump->preseed, "config"), key, one)
    {
        const char *value = json_string_value(one);
        if (!preseed_key_names_volume(key) || value == NULL || strchr(value, '/') == NULL) {
            continue;
        }
        char *pool = xasprintf("%.*s", (int)strcspn(value, "/"), value);
        bool added = false;
        const int status = add_volume(dump, pool, strchr(value, '/') + 1, &added, err);
        free(pool);
        if (status != STATUS_OK) {
            return status;
        }
    }
    json_array_foreach(json_object_get(dump->preseed, "profiles"), i, one)
    {
        if (add_volumes_of_profile(dump, one, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- warnings ---- */

/* Warns if the method lists any objects. Consumes the request. */
static int warn_of_objects(const struct dump *dump, const struct omission *kind, json_t *request, const char *owner,
                           const char *name, struct error *err)
{
    json_t *response = NULL;
    struct error failure = ERROR_INIT;
    const int status = client_call(dump->client, kind->method, request, &response, &failure);
    const size_t count = json_array_size(json_object_get(response, "urls"));
    json_decref(response);
    if (count > 0) {
        fprintf(stderr, "Warning: the preseed leaves out the %s of the %s%s (%zu)\n", kind->plural, owner, name, count);
    }
    /* The last two mean that this type of network has no such objects. */
    if (status == STATUS_OK || status == STATUS_INVALID_ARGUMENT || status == STATUS_FAILED_PRECONDITION) {
        return STATUS_OK;
    }
    *err = failure;
    return status;
}

static int warn_of_contents(const struct dump *dump, struct error *err)
{
    static const struct {
        const char *section, *field, *owner;
        struct omission kind;
    } contents[] = {
        {"projects", "project", "project ", {"profiles", "Profiles/ListProfiles", "features.profiles"}},
        {"projects", "project", "project ", {"networks", "Networks/ListNetworks", "features.networks"}},
        {"projects", "project", "project ", {"ACLs", "NetworkAcls/ListNetworkAcls", "features.networks"}},
        {"networks", "network", "network ", {"forwards", "NetworkForwards/ListNetworkForwards"}},
        {"networks", "network", "network ", {"load balancers", "NetworkLoadBalancers/ListNetworkLoadBalancers"}},
        {"networks", "network", "network ", {"peers", "NetworkPeers/ListNetworkPeers"}},
        {"network_zones", "zone", "zone ", {"records", "NetworkZones/ListNetworkZoneRecords"}},
    };
    for (size_t i = 0; i < countof(contents); i++) {
        const struct omission *kind = &contents[i].kind;
        const json_t *one = NULL;
        size_t k = 0;
        json_array_foreach(json_object_get(dump->preseed, contents[i].section), k, one)
        {
            const char *name = json_text(one, "name");
            if (kind->feature != NULL && (str_eq(name, "default") || !has_feature(one, kind->feature))) {
                continue;
            }
            json_t *request =
                json_pack("{s:s, s:O*}", contents[i].field, name, "project", json_object_get(one, "project"));
            if (warn_of_objects(dump, kind, request, contents[i].owner, name, err) != STATUS_OK) {
                return (int)err->code;
            }
        }
    }
    return STATUS_OK;
}

static int warn_of_server(const struct dump *dump, struct error *err)
{
    static const struct omission certificates = {"trusted certificates", "Certificates/ListCertificates"};
    static const struct omission groups = {"groups with roles", "AuthGroups/ListAuthGroups"};
    const json_t *value = NULL;
    const char *key = NULL;
    json_object_foreach(json_object_get(dump->preseed, "config"), key, value)
    {
        if (json_is_true(value)) {
            const struct config_key *row = key_find(&server_keys, NULL, key);
            const bool is_readable = row != NULL && row->secrecy != KEY_WRITE_ONLY;
            fprintf(stderr, "Warning: the preseed leaves out the secret value of %s%s\n", key,
                    is_readable ? "; --show-secrets includes it" : "");
        }
    }
    if (dump->clustered) {
        fprintf(stderr, "Warning: the preseed describes one server. It leaves out the cluster's members, and "
                        "the members' own keys of pools and networks, except for this member's parent interfaces\n");
    }
    if (warn_of_objects(dump, &certificates, NULL, "server", "", err) != STATUS_OK) {
        return (int)err->code;
    }
    return warn_of_objects(dump, &groups, NULL, "server", "", err);
}

int preseed_dump(struct covey_client *client, bool with_secrets, json_t **preseed, struct error *err)
{
    json_t *server = NULL;
    const char *reveal = with_secrets ? "*" : "";
    *preseed = NULL;
    if (client_call(client, "Server/GetServer", json_pack("{s:s}", "reveal", reveal), &server, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct dump dump = {
        .client = client,
        .reveal = reveal,
        .preseed =
            json_pack("{s:{}, s:[], s:[], s:[], s:[]}", "config", "networks", "storage_pools", "profiles", "projects"),
        .clustered = json_is_true(json_object_get(json_object_get(server, "environment"), "server_clustered"))};
    json_object_update(json_object_get(dump.preseed, "config"), json_object_get(server, "config"));
    json_decref(server);
    if (add_sections(&dump, err) != STATUS_OK || add_parents(&dump, err) != STATUS_OK ||
        add_zones(&dump, err) != STATUS_OK || add_volumes(&dump, err) != STATUS_OK ||
        add_cluster_groups(&dump, err) != STATUS_OK || warn_of_contents(&dump, err) != STATUS_OK ||
        warn_of_server(&dump, err) != STATUS_OK) {
        json_decref(dump.preseed);
        return (int)err->code;
    }
    *preseed = dump.preseed;
    return STATUS_OK;
}
