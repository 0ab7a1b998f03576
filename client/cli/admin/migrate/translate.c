/* Turns an object of the source into the request that creates it at the destination. */
#include "client/cli/admin/migrate/migrate.h"
#include "server/lib/migration/incus_keys.h"
#include "server/model/network_rules.h"
#include "server/model/networks/member_keys.h"

#include <fnmatch.h>
#include <stdlib.h>
#include <string.h>

enum { FIELDS_MAX = 10 };

/* The fields that are copied. */
static const char *const fields[ITEM_KINDS][FIELDS_MAX] = {
    [ITEM_GROUP] = {"name", "description", "config"},
    [ITEM_ZONE] = {"name", "description", "config"},
    [ITEM_RECORD] = {"name", "description", "config", "entries"},
    [ITEM_ACL] = {"name", "description", "config", "ingress", "egress"},
    [ITEM_NETWORK] = {"name", "description", "config", "type"},
    [ITEM_FORWARD] = {"listen_address", "description", "config", "ports"},
    [ITEM_PROJECT] = {"name", "description", "config"},
    [ITEM_CERTIFICATE] = {"name", "description", "type", "restricted", "projects"},
    [ITEM_VOLUME] = {"name", "description", "config", "type", "content_type"},
    [ITEM_PROFILE] = {"name", "description", "config", "devices"},
    [ITEM_IMAGE] = {"filename", "public", "properties", "profiles", "expires_at"},
    [ITEM_ALIAS] = {"name", "description", "target"},
    [ITEM_INSTANCE] = {"name", "description", "config", "devices", "profiles", "architecture", "ephemeral", "type"},
};

/* The volatile keys that make up an instance's identity. The others describe the source's host. */
static const char *const identity_keys[] = {"volatile.uuid",
                                            "volatile.*.hwaddr",
                                            "volatile.*.name",
                                            "volatile.cloud-init.instance-id",
                                            "volatile.base_image",
                                            "volatile.apply_template",
                                            NULL};
/* Describe the ownership of the files that the source sends. */
static const char *const volume_idmap_keys[] = {"volatile.idmap.*", NULL};
static const char *const driver_keys[] = {"zfs.*", "lvm.*", "btrfs.*", "block.*", NULL};
/* Features for object types that covey does not have. The objects themselves are refused. */
static const char *const absent_features[] = {"features.storage.buckets", NULL};
/* If these are not set, they are off at the source, but a new object would get them by default. */
static const char *const default_features[] = {"features.images", "features.profiles", "features.storage.volumes",
                                               NULL};
static const char *const default_addresses[] = {"ipv4.address", "ipv6.address", NULL};

static bool matches_any(const char *key, const char *const *patterns)
{
    while (*patterns != NULL && fnmatch(*patterns, key, 0) != 0) {
        patterns++;
    }
    return *patterns != NULL;
}

const char *translate_name(const json_t *mapping, const char *name)
{
    return json_object_get(mapping, name) != NULL ? json_text(mapping, name) : name;
}

const char *translate_parent(const struct migration *run, const struct item *item)
{
    const json_t *mapping = item->kind == ITEM_VOLUME ? run->pools : item->kind == ITEM_FORWARD ? run->networks : NULL;
    return translate_name(mapping, item->parent);
}

const char *translate_host(const struct migration *run, const char *location)
{
    return run->source.clustered ? location : json_text(run->source.environment, "server_name");
}

const char *translate_member(const struct migration *run, const char *location)
{
    const char *member = translate_name(run->members, translate_host(run, location));
    return json_object_get(run->destination.members, member) != NULL ? member : NULL;
}

bool translate_is_identity(const char *key)
{
    return matches_any(key, identity_keys) && !str_eq(key, "volatile.apply_template"); /* a start consumes that */
}

static bool changes_driver(const struct migration *run, const char *pool)
{
    return !str_eq(json_text(json_object_get(run->source.pools, pool), "driver"),
                   json_text(json_object_get(run->destination.pools, translate_name(run->pools, pool)), "driver"));
}

static bool is_left_behind(const struct migration *run, const struct item *item, const char *key)
{
    if (str_prefix(key, MARK_PREFIX) || matches_any(key, absent_features)) {
        return true;
    }
    if (str_prefix(key, "volatile.")) {
        return !matches_any(key, item->kind == ITEM_INSTANCE ? identity_keys : volume_idmap_keys);
    }
    return (item->kind == ITEM_NETWORK && network_key_member(key)) ||
           (item->kind == ITEM_VOLUME && matches_any(key, driver_keys) && changes_driver(run, item->parent));
}

static void set_missing(json_t *config, const char *const *keys, const char *value)
{
    for (; *keys != NULL; keys++) {
        if (json_object_get(config, *keys) == NULL) {
            json_object_set_new(config, *keys, json_string(value));
        }
    }
}

void translate_boot_mode(json_t *config)
{
    const char *mode = json_text(config, "boot.mode");
    if (!str_empty(mode)) {
        json_object_set_new(config, "security.csm", json_string(str_eq(mode, "bios") ? "true" : "false"));
        json_object_set_new(config, "security.secureboot",
                            json_string(str_eq(mode, "uefi-secureboot") ? "true" : "false"));
        json_object_del(config, "boot.mode");
    }
}

/* covey has no objects for placement groups, so their policy and rigor become keys of the instances and profiles. */
static void translate_placement_group(const struct migration *run, const struct item *item, json_t *config)
{
    const json_t *group = NULL;
    size_t i = 0;
    json_array_foreach(run->source.placement_groups, i, group)
    {
        const char *name = json_text(group, "name");
        if (!str_eq(name, json_text(config, "placement.group")) ||
            !str_eq(json_text(group, "project"), item->project)) {
            continue;
        }
        const json_t *rules = json_object_get(group, "config");
        const bool compact = str_eq(json_text(rules, "policy"), "compact");
        if (compact) {
            json_object_set_new(config, "placement.together", json_string(name));
            json_object_del(config, "placement.group");
        }
        json_object_set_new(config, compact ? "placement.together.strict" : "placement.spread.strict",
                            json_string(str_eq(json_text(rules, "rigor"), "strict") ? "true" : "false"));
    }
}

json_t *translate_config(struct migration *run, const struct item *item, const json_t *config)
{
    json_t *out = migrate_own(run, json_object()), *value = NULL;
    const char *key = NULL;
    json_object_foreach((json_t *)config, key, value)
    {
        if (!str_empty(json_string_value(value)) && !is_left_behind(run, item, key)) {
            json_object_set(out, key_from_incus(key), value);
        }
    }
    translate_boot_mode(out);
    translate_placement_group(run, item, out);
    if (item->kind == ITEM_PROJECT) {
        set_missing(out, default_features, "false");
    } else if (item->kind == ITEM_NETWORK && str_eq(json_text(item->record, "type"), "bridge")) {
        set_missing(out, default_addresses, "none");
    }
    return out;
}

/* Applies --network. The new name is a managed network or an interface of the destination's host. */
static void translate_nic(struct migration *run, json_t *nic)
{
    const char *field = json_object_get(nic, "network") != NULL ? "network" : "parent";
    if (json_object_get(run->networks, json_text(nic, field)) == NULL) {
        return;
    }
    const char *name = translate_name(run->networks, json_text(nic, field));
    const struct item *old =
        inventory_find(run, &run->source, ITEM_NETWORK, "default", "", json_text(nic, field), NULL);
    if (inventory_find(run, &run->destination, ITEM_NETWORK, "default", "", name, NULL) != NULL) {
        json_object_set_new(nic, field, json_string(name));
        return;
    }
    if (str_eq(field, "network")) {
        const bool bridge = str_eq(json_text(json_object_get(run->destination.interfaces, name), "type"), "bridge");
        const bool physical = old != NULL && str_eq(json_text(old->record, "type"), "physical");
        json_object_set_new(nic, "nictype", json_string(bridge ? "bridged" : physical ? "physical" : "macvlan"));
        json_object_del(nic, "network");
    }
    json_object_set_new(nic, "parent", json_string(name));
    if (old != NULL) { /* static DHCP leases need a managed network */
        json_object_del(nic, "ipv4.address");
        json_object_del(nic, "ipv6.address");
    }
}

json_t *translate_devices(struct migration *run, const json_t *devices)
{
    json_t *out = migrate_own(run, json_is_object(devices) ? json_deep_copy(devices) : json_object()), *device = NULL;
    const char *name = NULL;
    json_object_foreach(out, name, device)
    {
        if (str_eq(json_text(device, "type"), "nic")) {
            translate_nic(run, device);
        } else if (json_object_get(run->pools, json_text(device, "pool")) != NULL) {
            json_object_set(device, "pool", json_object_get(run->pools, json_text(device, "pool")));
        }
    }
    return out;
}

static json_t *translate_group_members(const struct migration *run, const json_t *names)
{
    json_t *members = json_array(), *seen = json_object(), *name = NULL;
    size_t i = 0;
    json_array_foreach(names, i, name)
    {
        const char *member = json_is_string(name) ? translate_member(run, json_string_value(name)) : NULL;
        if (member != NULL && json_object_get(seen, member) == NULL) {
            json_object_set_new(seen, member, json_true());
            json_array_append_new(members, json_string(member));
        }
    }
    json_decref(seen);
    return members;
}

/* Writes down the defaults of the source that are not covey's. */
static void complete_network(struct migration *run, const struct item *network, json_t *config)
{
    static const char *const domain[] = {"dns.domain", NULL};
    const char *key = NULL;
    json_t *value = NULL;
    if (str_eq(json_text(network->record, "type"), "bridge") &&
        str_eq(json_text(run->source.environment, "server"), "incus")) {
        set_missing(config, domain, "incus");
    }
    json_object_foreach(json_object_get(network->record, "config"), key, value)
    {
        if (fnmatch("tunnel.*.protocol", key, 0) == 0 && str_eq(json_string_value(value), "vxlan")) {
            const int len = (int)(strlen(key) - strlen("protocol"));
            const char *const port[] = {arena_printf(&run->arena, "%.*sport", len, key), NULL};
            set_missing(config, port, "8472"); /* the kernel's default */
        }
    }
    if (networks_becomes_overlay(run, network)) {
        json_object_set_new(config, "bridge.mode", json_string("overlay"));
    }
}

void translate_item(struct migration *run, struct item *item)
{
    json_t *wanted = item->wanted = migrate_own(run, json_object());
    for (const char *const *field = fields[item->kind]; *field != NULL; field++) {
        json_t *value = json_object_get(item->record, *field);
        if (str_eq(*field, "config")) {
            value = translate_config(run, item, value);
        } else if (str_eq(*field, "devices")) {
            value = translate_devices(run, value);
        }
        if (value != NULL && !json_is_null(value)) {
            json_object_set(wanted, *field, value);
        }
    }
    if (item->kind == ITEM_INSTANCE) {
        settings_complete(run, item);
    } else if (item->kind == ITEM_NETWORK) {
        complete_network(run, item, json_object_get(wanted, "config"));
    } else if (item->kind == ITEM_GROUP) {
        json_object_set_new(wanted, "members", translate_group_members(run, json_object_get(item->record, "members")));
    } else if (item->kind == ITEM_CERTIFICATE) {
        char *der = cert_pem_to_base64_der(json_text(item->record, "certificate"));
        json_object_set_new(wanted, "certificate", json_string(der != NULL ? der : ""));
        free(der);
        if (json_array_size(json_object_get(wanted, "projects")) > 0) { /* the source may ignore them */
            json_object_set_new(wanted, "restricted", json_true());
        }
    } else if (item->kind == ITEM_PROJECT && str_eq(item->name, "default")) { /* its features cannot be changed */
        const struct item *own = inventory_find(run, &run->destination, ITEM_PROJECT, "default", "", "default", NULL);
        const char *key = NULL;
        json_t *value = NULL;
        json_object_foreach(json_object_get(own->record, "config"), key, value)
        {
            if (str_prefix(key, "features.")) {
                json_object_set(json_object_get(wanted, "config"), key, value);
            }
        }
    }
}

json_t *translate_member_config(const struct migration *run, const struct item *network, const char *member)
{
    json_t *chosen = NULL, *config = NULL, *out = json_object(), *value = NULL;
    const char *name = NULL;
    json_object_foreach(json_object_get(network->record, "member_config"), name, config)
    {
        if (chosen == NULL || (member != NULL && str_eq(translate_member(run, name), member))) {
            chosen = config;
        }
    }
    json_object_foreach(chosen, name, value)
    {
        if (network_key_member(name) ||
            (network_key_overridable(name) && !str_eq(item_setting(network, name), json_string_value(value)))) {
            json_object_set(out, name, value);
        }
    }
    json_array_append_new(run->owned, out);
    return out;
}

static bool is_blank(const json_t *value)
{
    return !json_is_true(value) && !json_is_number(value) && json_string_length(value) == 0 &&
           json_array_size(value) == 0 && json_object_size(value) == 0;
}

static bool same_values(const json_t *a, const json_t *b);

/* Whether `a` has the value that `b` has for a key. */
static bool has_value(const json_t *a, const char *key, const json_t *value)
{
    const bool off = str_prefix(key, "features.") && str_eq(json_string_value(value), "false");
    const bool ignored = str_eq(key, "description") || str_prefix(key, "volatile.") || str_prefix(key, "overlay.");
    return ignored || same_values(json_object_get(a, key), value) || (off && json_object_get(a, key) == NULL);
}

static bool has_values_of(const json_t *a, const json_t *b)
{
    const char *key = NULL;
    json_t *value = NULL;
    json_object_foreach((json_t *)b, key, value)
    {
        if (!has_value(a, key, value)) {
            return false;
        }
    }
    return true;
}

/* Servers differ in whether they omit empty fields. */
static bool same_values(const json_t *a, const json_t *b)
{
    if (json_is_object(a) || json_is_object(b)) {
        return has_values_of(a, b) && has_values_of(b, a);
    }
    if (!json_is_array(a) || json_array_size(a) != json_array_size(b)) {
        return json_equal(a, b) || (is_blank(a) && is_blank(b));
    }
    size_t i = 0;
    while (i < json_array_size(a) && same_values(json_array_get(a, i), json_array_get(b, i))) {
        i++;
    }
    return i == json_array_size(a);
}

static void add_different_keys(const struct item *item, const json_t *present, json_t *names)
{
    const json_t *wanted = json_object_get(item->wanted, "config");
    const char *key = NULL;
    json_t *value = NULL;
    json_object_foreach((json_t *)wanted, key, value)
    {
        const bool is_held_back = str_eq(key, "boot.autostart") || str_eq(key, "security.protection.delete");
        if (!has_value(present, key, value) && !(item->kind == ITEM_INSTANCE && is_held_back)) {
            json_array_append_new(names, json_string(key));
        }
    }
    json_object_foreach((json_t *)present, key, value)
    {
        /* A copy has boot.autostart=false until it is done, and a volume has the defaults of its new pool. */
        if (!item_has_data(item) && json_object_get(wanted, key) == NULL && !has_value(wanted, key, value)) {
            json_array_append_new(names, json_string(key));
        }
    }
}

json_t *translate_differences(struct migration *run, const struct item *item, const json_t *record)
{
    json_t *names = migrate_own(run, json_array());
    for (const char *const *field = fields[item->kind] + 1; *field != NULL; field++) { /* the first is the name */
        const json_t *present = json_object_get(record, *field);
        if (str_eq(*field, "config")) {
            add_different_keys(item, translate_config(run, item, present), names);
        } else if (!str_eq(*field, "description") && !same_values(json_object_get(item->wanted, *field), present)) {
            json_array_append_new(names, json_string(*field));
        }
    }
    return names;
}
