/* Restores everything but instances and volumes. An object that is missing is created. One that exists is replaced
 * once, so a repetition keeps what the administrator has corrected since. See restore.h. */
#include "client/cli/commands/copies/restore.h"

#include "client/cli/core/terminal.h"
#include "server/model/network_rules.h"
#include "server/model/networks/network_reach.h"
#include <string.h>

struct kind {
    const char *name, *list; /* for labels; in the configuration */
    const char *service, *noun, *parent_field;
    /* Optional: adapts a copy of the record as the request. `present` is the existing object, or NULL. Returns false if
     * that is to stay as it is. */
    bool (*adapt)(struct restore *run, json_t *request, const json_t *present, bool replaces);
    /* Optional: writes the object, instead of a single request. Consumes the request. */
    int (*write)(struct restore *run, json_t *request, const json_t *present, struct error *err);
};

static const char *method_of(struct restore *run, const struct kind *kind, const char *verb)
{
    return arena_printf(&run->arena, "%s/%s%s", kind->service, verb, kind->noun);
}

static json_t *request_of(const json_t *record, const char *parent_field)
{
    json_t *request = json_deep_copy(record);
    if (parent_field != NULL) {
        json_object_set(request, parent_field, json_object_get(record, "parent"));
    }
    json_object_del(request, "parent");
    return request;
}

/* Removes the keys that `selects` names from the request's configuration, and returns them as a new object. */
static json_t *take_keys(json_t *request, bool (*selects)(const char *key))
{
    json_t *config = json_object_get(request, "config"), *taken = json_object(), *value = NULL;
    const char *key = NULL;
    void *next = NULL;
    json_object_foreach_safe(config, next, key, value)
    {
        if (selects(key)) {
            json_object_set(taken, key, value);
            json_object_del(config, key);
        }
    }
    return taken;
}

/* `present` is the existing object, or NULL. */
static int write_adapted(struct restore *run, const struct kind *kind, json_t *request, const json_t *present,
                         bool replaces, struct error *err)
{
    if (kind->adapt != NULL ? !kind->adapt(run, request, present, replaces) : present != NULL && !replaces) {
        return STATUS_OK;
    }
    if (kind->write != NULL) {
        return kind->write(run, json_incref(request), present, err);
    }
    return restore_change(run, method_of(run, kind, present != NULL ? "Update" : "Create"), json_incref(request), err);
}

static int write_object(struct restore *run, const struct kind *kind, const json_t *record, const char *label,
                        struct error *err)
{
    const json_t *earlier = json_object_get(run->state, "unreplaced");
    const bool replaces = earlier == NULL || json_object_get(earlier, label) != NULL;
    json_t *request = restore_own(run, request_of(record, kind->parent_field));
    struct error absence = ERROR_INIT;
    const json_t *present = json_object_get(run->recorded, label);
    if (present == NULL) {
        present = restore_call(run, method_of(run, kind, "Get"), json_incref(request), &absence);
    }
    run->label = label;
    if (present == NULL && absence.code != STATUS_NOT_FOUND) {
        *err = absence;
    } else if (write_adapted(run, kind, request, present, replaces, err) == STATUS_OK) {
        if (run->recorded != NULL && present == NULL) {
            json_object_set(run->recorded, label, request);
        }
        return STATUS_OK;
    }
    if (replaces && absence.code != STATUS_NOT_FOUND) {
        json_object_set_new(run->unreplaced, label, json_true());
    }
    return (int)err->code;
}

static void write_objects(struct restore *run, const struct kind *kind, bool (*selects)(const json_t *record))
{
    const json_t *record = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(run->configuration, kind->list), i, record)
    {
        struct error err = ERROR_INIT;
        const char *label = restore_label(run, kind->name, record);
        if ((selects == NULL || selects(record)) && write_object(run, kind, record, label, &err) != STATUS_OK) {
            restore_report(run, label, &err);
        }
    }
}

/* ---- groups, projects and ACLs ---- */

static bool adapt_group(struct restore *run, json_t *request, const json_t *present, bool replaces)
{
    json_t *names = restore_own(run, json_object()), *members = json_array(), *one = NULL;
    const char *name = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(request, "members"), i, one)
    {
        json_object_set_new(names, restore_member(run, json_string_value(one)), json_true());
    }
    json_array_foreach(json_object_get(present, "members"), i, one) /* a member must stay in some group */
    {
        json_object_set_new(names, json_string_value(one), json_true());
    }
    json_object_del(names, "");
    json_object_foreach(names, name, one)
    {
        json_array_append_new(members, json_string(name));
    }
    json_object_set_new(request, "members", members);
    return present == NULL || replaces;
}

static bool is_no_feature(const char *key)
{
    return !str_prefix(key, "features.");
}

/* Restrictions name networks and groups, and may be stricter than the objects that the project already had. */
static bool adapt_new_project(struct restore *run, json_t *request, const json_t *present, bool replaces)
{
    json_decref(take_keys(request, is_no_feature));
    return present == NULL || (replaces && !run->resumed);
}

static bool adapt_project(struct restore *run, json_t *request, const json_t *present, bool replaces)
{
    return replaces ||
           json_object_size(restore_own(run, take_keys(restore_own(run, json_deep_copy(present)), is_no_feature))) == 0;
}

/* Rules name other ACLs and peers, so they follow when all of those exist. */
static bool adapt_new_acl(struct restore *run, json_t *request, const json_t *present, bool replaces)
{
    json_object_del(request, "ingress");
    json_object_del(request, "egress");
    return present == NULL;
}

static bool adapt_acl(struct restore *run, json_t *request, const json_t *present, bool replaces)
{
    return replaces ||
           json_array_size(json_object_get(present, "ingress")) + json_array_size(json_object_get(present, "egress")) ==
               0;
}

/* ---- networks ---- */

/* The new cluster chooses these, or its administrator does. */
static bool belongs_to_cluster(const char *key)
{
    return str_eq(key, "overlay.id") || network_key_member(key);
}

static bool is_host_address(const char *key)
{
    return str_eq(key, "overlay.address") || str_prefix(key, "bgp.ipv");
}

/* Returns a new request with the network's keys of an old member that `member` stands for, or else of any. */
static json_t *member_request(struct restore *run, const json_t *network, const char *member)
{
    json_t *configs[2] = {json_object(), json_object()}, *row = NULL; /* of any member, of its own */
    bool has_own = false;
    const char *old = NULL;
    size_t i = 0;
    json_object_foreach(json_object_get(run->state, "members"), old, row)
    {
        has_own |= str_eq(json_string_value(row), member);
    }
    json_array_foreach(json_object_get(run->configuration, "network_member_config"), i, row)
    {
        const bool is_own = str_eq(restore_member(run, json_text(row, "member")), member);
        if (str_eq(json_text(row, "project"), json_text(network, "project")) &&
            str_eq(json_text(row, "network"), json_text(network, "name")) && !is_host_address(json_text(row, "key"))) {
            json_object_set(configs[is_own], json_text(row, "key"), json_object_get(row, "value"));
        }
    }
    json_decref(configs[!has_own]);
    return json_pack("{s:s, s:s, s:s, s:s, s:o}", "project", json_text(network, "project"), "name",
                     json_text(network, "name"), "type", json_text(network, "type"), "target", member, "config",
                     configs[has_own]);
}

static bool is_created(const json_t *network)
{
    return str_eq(json_text(network, "status"), "Created");
}

static bool adapt_network(struct restore *run, json_t *request, const json_t *present, bool replaces)
{
    json_decref(take_keys(request, belongs_to_cluster));
    json_decref(take_keys(request, network_key_reaches_outside));
    return replaces || !is_created(present);
}

static bool is_ovn(const json_t *network)
{
    return str_eq(json_text(network, "type"), "ovn");
}

static bool is_not_ovn(const json_t *network)
{
    return !is_ovn(network);
}

static int define_on_members(struct restore *run, json_t *request, struct error *err)
{
    const json_t *member = NULL;
    size_t i = 0;
    json_array_foreach(run->members, i, member)
    {
        json_t *own = restore_own(run, member_request(run, request, json_string_value(member)));
        struct error refusal = ERROR_INIT;
        json_decref(take_keys(own, network_key_reaches_outside));
        if (!run->clustered) {
            json_object_update(json_object_get(request, "config"), json_object_get(own, "config"));
        } else if (restore_change(run, "Networks/CreateNetwork", json_incref(own), &refusal) != STATUS_OK &&
                   refusal.code != STATUS_ALREADY_EXISTS) {
            *err = refusal;
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int write_network(struct restore *run, json_t *request, const json_t *present, struct error *err)
{
    restore_own(run, request);
    if (is_created(present)) {
        if (!str_eq(json_text(present, "type"), json_text(request, "type"))) {
            return error_set(err, STATUS_FAILED_PRECONDITION, "This cluster's network of that name is not of type %s",
                             json_text(request, "type"));
        }
        json_object_update_new(json_object_get(request, "config"),
                               take_keys(restore_own(run, json_deep_copy(present)), belongs_to_cluster));
        return restore_change(run, "Networks/UpdateNetwork", json_incref(request), err);
    }
    if (str_eq(json_text(present, "status"), "Errored")) { /* the failed creation has stored the shared keys */
        json_object_del(request, "config");
    } else if (!is_ovn(request) && define_on_members(run, request, err) != STATUS_OK) {
        return (int)err->code;
    }
    return restore_change(run, "Networks/CreateNetwork", json_incref(request), err);
}

/* ---- what waits for the confirmation ---- */

/* Takes `request`. */
static void add_publication(struct restore *run, const char *kind, const json_t *record, json_t *request)
{
    json_array_append_new(run->publish, json_pack("{s:s, s:s, s:o}", "kind", kind, "label",
                                                  restore_label(run, kind, record), "request", request));
}

/* Takes `request`, which has all keys of the network or of one member. */
static void defer_keys(struct restore *run, const json_t *network, json_t *request)
{
    json_t *keys = take_keys(request, network_key_reaches_outside);
    if (json_object_size(keys) > 0) {
        add_publication(run, "network", network,
                        json_pack("{s:s, s:s, s:s, s:O, s:s}", "project", json_text(network, "project"), "name",
                                  json_text(network, "name"), "target", json_text(request, "target"), "config", keys,
                                  "update_mask", "config"));
    }
    json_decref(keys);
    json_decref(request);
}

static void defer_network_keys(struct restore *run)
{
    const json_t *network = NULL, *member = NULL;
    size_t i = 0, k = 0;
    json_array_foreach(json_object_get(run->configuration, "networks"), i, network)
    {
        json_t *shared = json_deep_copy(network);
        json_decref(take_keys(shared, belongs_to_cluster));
        defer_keys(run, network, shared);
        json_array_foreach(run->members, k, member)
        {
            defer_keys(run, network, member_request(run, network, json_string_value(member)));
        }
    }
}

static bool is_volatile(const char *key)
{
    return str_prefix(key, "volatile.");
}

static void defer_addresses(struct restore *run, const char *list, const char *kind)
{
    const json_t *record = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(run->configuration, list), i, record)
    {
        json_t *request = request_of(record, "network");
        json_decref(take_keys(request, is_volatile));
        json_object_set_new(request, "target", json_string(restore_member(run, json_text(record, "location"))));
        add_publication(run, kind, record, request);
    }
}

/* ---- the order ---- */

void restore_foundations(struct restore *run)
{
    static const struct kind groups = {"cluster group", "groups", "ClusterGroups", "ClusterGroup", NULL, adapt_group};
    static const struct kind projects = {"project", "projects", "Projects", "Project", NULL, adapt_new_project};
    static const struct kind zones = {"zone", "zones", "NetworkZones", "NetworkZone"};
    static const struct kind records = {"record", "records", "NetworkZones", "NetworkZoneRecord", "zone"};
    static const struct kind new_acls = {"ACL", "acls", "NetworkAcls", "NetworkAcl", NULL, adapt_new_acl};
    static const struct kind networks = {"network", "networks",    "Networks",   "Network",
                                         NULL,      adapt_network, write_network};
    static const struct kind peers = {"peer", "peers", "NetworkPeers", "NetworkPeer", "network"};
    static const struct kind acls = {"ACL", "acls", "NetworkAcls", "NetworkAcl", NULL, adapt_acl};
    if (run->clustered) {
        write_objects(run, &groups, NULL);
    }
    write_objects(run, &projects, NULL);
    write_objects(run, &zones, NULL);
    write_objects(run, &records, NULL);
    write_objects(run, &new_acls, NULL);
    write_objects(run, &networks, is_not_ovn); /* these may be uplinks */
    write_objects(run, &networks, is_ovn);
    write_objects(run, &peers, NULL);
    write_objects(run, &acls, NULL);
    defer_network_keys(run);
    defer_addresses(run, "forwards", "forward");
    defer_addresses(run, "load_balancers", "load balancer");
}

/* A project's creation adds its default profile. */
static int write_profile(struct restore *run, json_t *request, const json_t *present, struct error *err)
{
    const bool exists = present != NULL || (run->calls != NULL && str_eq(json_text(request, "name"), "default"));
    return restore_change(run, exists ? "Profiles/UpdateProfile" : "Profiles/CreateProfile", request, err);
}

void restore_profiles(struct restore *run)
{
    static const struct kind profiles = {"profile", "profiles", "Profiles", "Profile", .write = write_profile};
    write_objects(run, &profiles, NULL);
}

void restore_settings(struct restore *run)
{
    static const struct kind projects = {"project", "projects", "Projects", "Project", NULL, adapt_project};
    json_t *config = json_object(), *setting = NULL;
    struct error err = ERROR_INIT;
    size_t i = 0;
    write_objects(run, &projects, NULL);
    json_array_foreach(json_object_get(run->configuration, "settings"), i, setting)
    {
        if (json_object_get(json_object_get(run->server, "config"), json_text(setting, "key")) == NULL) {
            json_object_set(config, json_text(setting, "key"), json_object_get(setting, "value"));
        }
    }
    if (restore_change(run, "Server/UpdateServer", json_pack("{s:o, s:s}", "config", config, "update_mask", "config"),
                       &err) != STATUS_OK) {
        restore_report(run, "server configuration", &err);
    }
}

/* ---- roles ---- */

/* Like other objects, an identity is written only once. */
static int restore_identity(struct restore *run, const json_t *identity, const char *label, struct error *err)
{
    const json_t *earlier = json_object_get(run->state, "unreplaced");
    const char *method = json_text(identity, "authentication_method"), *id = json_text(identity, "id");
    if (earlier != NULL && json_object_get(earlier, label) == NULL) {
        return STATUS_OK;
    }
    run->label = label;
    if (restore_change(run, "Identities/ExtendIdentity",
                       json_pack("{s:s, s:s, s:O*, s:s, s:s}", "authentication_method", method, "id", id, "groups",
                                 json_object_get(identity, "groups"), "issuer", json_text(identity, "issuer"), "name",
                                 json_text(identity, "name")),
                       err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!json_is_true(json_object_get(identity, "blocked"))) {
        return STATUS_OK;
    }
    return restore_change(run, "Identities/UpdateIdentityState",
                          json_pack("{s:s, s:s, s:s}", "authentication_method", method, "id", id, "action", "block"),
                          err);
}

void restore_warn_untrusted(const char *label)
{
    line_fprintf(stderr, "Warning: %s: This cluster does not trust the certificate, so its groups are not restored\n",
                 label);
}

void restore_roles(struct restore *run)
{
    static const struct kind groups = {"group", "auth_groups", "AuthGroups", "AuthGroup"};
    static const struct kind provider_groups = {"provider group", "provider_groups", "ProviderGroups", "ProviderGroup"};
    const json_t *identity = NULL;
    size_t i = 0;
    write_objects(run, &groups, NULL);
    write_objects(run, &provider_groups, NULL);
    json_array_foreach(json_object_get(run->configuration, "identities"), i, identity)
    {
        struct error err = ERROR_INIT;
        const char *method = json_text(identity, "authentication_method");
        const char *label = arena_printf(&run->arena, "identity %s/%s", method, json_text(identity, "name"));
        if (restore_identity(run, identity, label, &err) == STATUS_OK) {
            continue;
        }
        json_object_set_new(run->unreplaced, label, json_true());
        if (err.code == STATUS_NOT_FOUND && str_eq(method, "tls")) {
            restore_warn_untrusted(label);
        } else {
            restore_report(run, label, &err);
        }
    }
}
