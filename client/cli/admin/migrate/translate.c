/* Turns an object of the source into the request that creates it at the destination. */
#include "client/cli/admin/migrate/migrate.h"
#include "server/lib/migration/incus_keys.h"

#include <fnmatch.h>
#include <stdlib.h>
#include <string.h>

enum { FIELDS_MAX = 10 };

/* The fields that are copied. */
static const char *const fields[ITEM_KINDS][FIELDS_MAX] = {
    [ITEM_GROUP] = {"name", "description"},
    [ITEM_ZONE] = {"name", "description", "config"},
    [ITEM_RECORD] = {"name", "description", "config", "entries"},
    [ITEM_ACL] = {"name", "description", "config", "ingress", "egress"},
    [ITEM_NETWORK] = {"name", "description", "config", "type"},
    [ITEM_FORWARD] = {"listen_address", "description", "config", "ports"},
    [ITEM_PROJECT] = {"name", "description", "config"},
    [ITEM_CERTIFICATE] = {"name", "type", "restricted", "projects"},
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

const char *translate_member(const struct migration *run, const char *location)
{
    const char *old = run->source.clustered ? location : json_text(run->source.environment, "server_name");
    const char *member = translate_name(run->members, old);
    return json_object_get(run->destination.members, member) != NULL ? member : NULL;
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
    return (item->kind == ITEM_NETWORK && rules_is_member_key(key)) ||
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
    if (item->kind == ITEM_GROUP) {
        json_object_set_new(wanted, "members", translate_group_members(run, json_object_get(item->record, "members")));
    } else if (item->kind == ITEM_CERTIFICATE) {
        char *der = cert_pem_to_base64_der(json_text(item->record, "certificate"));
        json_object_set_new(wanted, "certificate", json_string(der != NULL ? der : ""));
        free(der);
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
        if (rules_is_member_key(name)) {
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

static bool has_values_of(const json_t *a, const json_t *b)
{
    const char *key = NULL;
    json_t *value = NULL;
    json_object_foreach((json_t *)b, key, value)
    {
        const bool off = str_prefix(key, "features.") && str_eq(json_string_value(value), "false");
        const bool ignored = str_eq(key, "description") || str_prefix(key, "volatile.");
        if (!ignored && !same_values(json_object_get(a, key), value) && !(off && json_object_get(a, key) == NULL)) {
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

bool translate_matches(struct migration *run, const struct item *item)
{
    for (const char *const *field = fields[item->kind] + 1; *field != NULL; field++) { /* the first is the name */
        const json_t *present = json_object_get(item->existing->record, *field);
        if (str_eq(*field, "config")) {
            present = translate_config(run, item->existing, present);
        }
        if (!str_eq(*field, "description") && !same_values(json_object_get(item->wanted, *field), present)) {
            return false;
        }
    }
    return true;
}
