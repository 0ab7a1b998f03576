/* Applies the server's own validation rules (server/model) to the requests of the plan, so that an unsupported key or
 * value is found before anything is written. The client and the local server come from the same release. */
#include "client/cli/admin/migrate/migrate.h"
#include "server/model/acl_rules.h"
#include "server/model/device_rules.h"
#include "server/model/key_rules.h"
#include "server/model/network_rules.h"
#include "server/model/project_keys.h"
#include "server/model/storage_keys.h"
#include "server/model/zone_keys.h"

bool rules_is_member_key(const char *network_key)
{
    return network_key_member(network_key);
}

bool rules_subnet_contains(const char *subnet, const char *address)
{
    struct subnet outer, inner;
    return subnet_parse(subnet, &outer) == 0 && address_parse(address, &inner) == 0 && subnet_contains(&outer, &inner);
}

static int check_key(const struct item *item, int64_t network_type, const char *key, const char *value,
                     struct error *err)
{
    switch (item->kind) {
    case ITEM_NETWORK:
        return network_key_check(network_type, item->name, key, value, err);
    case ITEM_PROJECT:
        return project_key_check(key, value, err) != STATUS_OK ? (int)err->code
                                                               : project_key_check_new(key, value, err);
    case ITEM_ZONE:
        return zone_key_check(item->name, key, value, err);
    case ITEM_VOLUME:
        return volume_key_check(key, value, err);
    case ITEM_PROFILE:
    case ITEM_INSTANCE:
        return instance_key_check(key, value, item->kind == ITEM_PROFILE, err);
    default: /* ACLs and forwards are validated as a whole */
        return STATUS_OK;
    }
}

static void check_keys(struct item *item, int64_t network_type, json_t *config)
{
    struct error err = ERROR_INIT;
    const char *key = NULL;
    json_t *value = NULL;
    json_object_foreach(config, key, value)
    {
        /* The server interprets the volatile keys of a migration itself. */
        if (json_string_length(value) > 0 && !str_prefix(key, "volatile.") &&
            check_key(item, network_type, key, json_string_value(value), &err) != STATUS_OK) {
            item_refuse(item, "%s", err.text);
        }
    }
}

static void check_device(struct migration *run, struct item *item, const char *name, json_t *options)
{
    struct device_option *list = arena_alloc(&run->arena, (json_object_size(options) + 1) * sizeof *list);
    struct device device = {.name = name, .options = list};
    struct error err = ERROR_INIT;
    const char *key = NULL;
    json_t *value = NULL;
    json_object_foreach(options, key, value)
    {
        list[device.option_count++] = (struct device_option){key, json_text(options, key)};
    }
    if (device_check(&device, &err) != STATUS_OK || device_check_new(&device, &err) != STATUS_OK ||
        device_supported(&device, &err) != STATUS_OK) {
        item_refuse(item, "%s", err.text);
    }
}

/* Other ACLs and peers would have to exist first, and only the OVN networks that are not copied can use such rules. */
static int refuse_reference(const struct acl_subject *subject, void *ud, struct error *err)
{
    if (subject->kind != SUBJECT_ACL && subject->kind != SUBJECT_PEER) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_INVALID_ARGUMENT,
                     "A rule refers to \"%s\", so the ACL is for OVN networks. Skip it, and create it with them.",
                     subject->name);
}

static int check_traffic_rules(struct migration *run, const struct item *item, struct error *err)
{
    const bool acl = item->kind == ITEM_ACL;
    void *message = codec_from_json(acl ? &covey__v1__network_acl__descriptor : &covey__v1__network_forward__descriptor,
                                    item->wanted, &run->arena, err);
    if (message == NULL || (acl && acl_name_check(item->name, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (!acl) {
        return forward_check(message, NULL, NULL, &run->arena, err);
    }
    return acl_check(message, &run->arena, err) != STATUS_OK
               ? (int)err->code
               : acl_each_named_subject(message, refuse_reference, NULL, err);
}

static int check_network_type(const struct item *item, int64_t *type, struct error *err)
{
    if (network_type_parse(json_text(item->wanted, "type"), type, err) != STATUS_OK) {
        return (int)err->code;
    }
    return network_name_check(item->name, err);
}

void rules_apply(struct migration *run, struct item *item)
{
    struct error err = ERROR_INIT;
    int64_t network_type = 0;
    const char *name = NULL;
    json_t *device = NULL;
    if ((item->kind == ITEM_NETWORK && check_network_type(item, &network_type, &err) != STATUS_OK) ||
        ((item->kind == ITEM_ACL || item->kind == ITEM_FORWARD) && check_traffic_rules(run, item, &err) != STATUS_OK) ||
        (item->kind == ITEM_ZONE && zone_name_check(item->name, &err) != STATUS_OK) ||
        (item->kind == ITEM_RECORD && zone_record_name_check(item->parent, item->name, &err) != STATUS_OK) ||
        (item->kind == ITEM_CERTIFICATE &&
         cert_check_strength(json_text(item->record, "certificate"), &err) != STATUS_OK)) {
        item_refuse(item, "%s", err.text);
        return;
    }
    check_keys(item, network_type, json_object_get(item->wanted, "config"));
    if (item->kind == ITEM_NETWORK) {
        check_keys(item, network_type, translate_member_config(run, item, NULL));
    }
    json_object_foreach(json_object_get(item->wanted, "devices"), name, device)
    {
        check_device(run, item, name, device);
    }
}
