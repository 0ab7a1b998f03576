/* Finds the source's keys that covey does not support. The rehearsal would name only the first of each object. */
#include "client/cli/admin/migrate/migrate.h"
#include "server/model/devices/device_options.h"
#include "server/model/keys/peer_keys.h"
#include "server/model/networks/zone_keys.h"

/* Returns an array with the refusal of each such key. */
static json_t *list_refusals(struct migration *run, const struct key_table *table, const char *variant,
                             const json_t *config)
{
    json_t *texts = migrate_own(run, json_array()), *value = NULL;
    const char *key = NULL;
    json_object_foreach((json_t *)config, key, value)
    {
        struct error refusal = ERROR_INIT;
        const char *text = json_is_true(value) ? "true" : json_string_value(value); /* a secret is shown as true */
        if (!str_prefix(key, "volatile.") && peer_key_check(table, variant, key, text, &refusal) != STATUS_OK) {
            json_array_append_new(texts, json_string_nocheck(refusal.text));
        }
    }
    return texts;
}

static void check_devices(struct migration *run, struct item *item)
{
    const char *name = NULL;
    json_t *device = NULL, *text = NULL;
    json_object_foreach(json_object_get(item->wanted, "devices"), name, device)
    {
        const struct device_type *type = device_type_find(json_text(device, "type"));
        if (type == NULL) {
            continue;
        }
        const char *variant =
            type->options == &nic_options ? json_string_value(json_object_get(device, "nictype")) : NULL;
        const json_t *texts = list_refusals(run, type->options, variant, device);
        size_t i = 0;
        json_array_foreach(texts, i, text)
        {
            item_refuse(item, "Device \"%s\": %s.", name, json_string_value(text));
        }
    }
}

void unsupported_refuse(struct migration *run, struct item *item)
{
    static const struct key_table *const tables[ITEM_KINDS] = {
        [ITEM_PROJECT] = &project_keys, [ITEM_ZONE] = &zone_keys,        [ITEM_NETWORK] = &network_keys,
        [ITEM_VOLUME] = &volume_keys,   [ITEM_PROFILE] = &instance_keys, [ITEM_INSTANCE] = &instance_keys};
    if (tables[item->kind] == NULL) {
        return;
    }
    const json_t *texts = list_refusals(run, tables[item->kind], NULL, json_object_get(item->wanted, "config"));
    json_t *text = NULL;
    size_t i = 0;
    json_array_foreach(texts, i, text)
    {
        item_refuse(item, "%s.", json_string_value(text));
    }
    check_devices(run, item);
}

static void print_refusals(const char *owner, const char *name, const json_t *texts)
{
    json_t *text = NULL;
    size_t i = 0;
    if (json_array_size(texts) > 0) {
        printf("The configuration of the %s%s is not copied, and cannot be repeated completely:\n", owner, name);
    }
    json_array_foreach(texts, i, text)
    {
        printf("  %s.\n", json_string_value(text));
    }
}

void unsupported_print(struct migration *run)
{
    const char *name = NULL;
    json_t *pool = NULL;
    print_refusals("server", "", list_refusals(run, &server_keys, NULL, run->source.config));
    json_object_foreach(run->source.pools, name, pool)
    {
        print_refusals("pool ", name, list_refusals(run, &pool_keys, NULL, json_object_get(pool, "config")));
    }
    fflush(stdout);
}
