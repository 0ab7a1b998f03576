/* Finds what would make an object fail at the destination, from the inventories of both servers. */
#include "client/cli/admin/migrate/migrate.h"

#include <fnmatch.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

/* Returns the settings that a network will have at the destination, or NULL if it will not be a managed network. */
static const json_t *future_network(struct migration *run, const char *name)
{
    const struct item *copied = inventory_find(run, &run->source, ITEM_NETWORK, "default", "", name, NULL);
    const struct item *present = inventory_find(run, &run->destination, ITEM_NETWORK, "default", "", name, NULL);
    return copied != NULL && item_is_written(copied) ? copied->wanted : present != NULL ? present->record : NULL;
}

/* Only this host's interfaces and files are known here, so a cluster gets a note instead of a refusal. */
static void check_on_host(const struct migration *run, struct item *item, bool present, const char *what,
                          const char *name, const char *advice)
{
    if (run->destination.clustered) {
        item_note(item, "The %s \"%s\" must exist on the destination member.", what, name);
    } else if (!present) {
        item_refuse(item, "The %s \"%s\" does not exist on this host. %s", what, name, advice);
    }
}

static void check_pool(const struct migration *run, struct item *item, const char *pool)
{
    if (!str_eq(json_text(json_object_get(run->destination.pools, pool), "status"), "Created")) {
        item_refuse(item, "The destination has no storage pool \"%s\". Create it, or choose another with --pool.",
                    pool);
    }
}

static void check_nic(struct migration *run, struct item *item, const char *device, const json_t *nic)
{
    static const char *const keys[] = {"ipv4.address", "ipv6.address"};
    const char *name = json_text(nic, json_object_get(nic, "network") != NULL ? "network" : "parent");
    const json_t *network = future_network(run, name), *config = json_object_get(network, "config");
    if (network == NULL && json_object_get(nic, "network") == NULL && *name != '\0' && item->kind == ITEM_INSTANCE) {
        check_on_host(run, item, json_object_get(run->destination.interfaces, name) != NULL, "interface", name,
                      "Choose another with --network.");
    }
    for (size_t i = 0; str_eq(json_text(network, "type"), "bridge") && i < sizeof keys / sizeof *keys; i++) {
        const char *address = json_text(nic, keys[i]);
        if (*address != '\0' && !str_eq(address, "none") &&
            !rules_subnet_contains(json_text(config, keys[i]), address)) {
            item_refuse(item, "The address %s of device \"%s\" is not in the subnet of the network \"%s\".", address,
                        device, name);
        }
    }
}

static void check_devices(struct migration *run, struct item *item, const json_t *original)
{
    const char *name = NULL;
    json_t *device = NULL, *devices = translate_devices(run, original);
    json_object_foreach(devices, name, device)
    {
        const char *type = json_text(device, "type"), *source = json_text(device, "source");
        bool required = true;
        (void)parse_bool(json_text(device, "required"), &required);
        if (str_eq(type, "nic")) {
            check_nic(run, item, name, device);
            if (json_object_size(device) < json_object_size(json_object_get(original, name))) {
                item_note(item, "Device \"%s\" loses its static addresses, because its parent is not managed.", name);
            }
        } else if (str_eq(type, "disk") && !str_empty(json_text(device, "pool"))) {
            check_pool(run, item, json_text(device, "pool"));
        } else if (str_eq(type, "disk") && *source == '/' && required && item->kind == ITEM_INSTANCE) {
            check_on_host(run, item, access(source, F_OK) == 0, "path", source, "Files of the host are not copied.");
        }
    }
}

static void check_mac_addresses(const struct migration *run, struct item *item)
{
    const char *key = NULL, *other_key = NULL;
    json_t *value = NULL, *other_value = NULL;
    json_object_foreach(json_object_get(item->wanted, "config"), key, value)
    {
        for (size_t i = 0; fnmatch("volatile.*.hwaddr", key, 0) == 0 && i < run->destination.count; i++) {
            const struct item *other = run->destination.items[i];
            if (other->kind != ITEM_INSTANCE || other == item->existing) {
                continue;
            }
            json_object_foreach(json_object_get(other->record, "config"), other_key, other_value)
            {
                if (str_prefix(other_key, "volatile.") && json_is_string(other_value) &&
                    strcasecmp(json_string_value(other_value), json_string_value(value)) == 0) {
                    item_refuse(item, "Its MAC address %s belongs to %s at the destination.", json_string_value(value),
                                other->label);
                }
            }
        }
    }
}

static bool supports_architecture(const struct migration *run, const char *architecture)
{
    const char *name = NULL;
    json_t *value = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(run->destination.environment, "architectures"), i, value)
    {
        if (str_eq(json_string_value(value), architecture)) {
            return true;
        }
    }
    json_object_foreach(run->destination.members, name, value)
    {
        if (str_eq(json_text(value, "architecture"), architecture)) {
            return true;
        }
    }
    return false;
}

static void check_snapshots(struct migration *run, struct item *item)
{
    const struct item *project = inventory_find(run, &run->source, ITEM_PROJECT, "default", "", item->project, NULL);
    const json_t *snapshots = json_object_get(item->record, "snapshots");
    bool restricted = false;
    json_t *snapshot = NULL;
    size_t i = 0;
    project = project->action == ACTION_KEEP ? project->existing : project;
    (void)parse_bool(item_setting(project, "restricted"), &restricted);
    if (json_array_size(snapshots) > 0 && restricted &&
        !str_eq(item_setting(project, "restricted.snapshots"), "allow")) {
        item_refuse(item, "It has snapshots, but its project blocks them. Set restricted.snapshots=allow.");
    }
    json_array_foreach(snapshots, i, snapshot)
    {
        const json_t *devices = json_object_get(snapshot, "devices");
        if (json_is_true(json_object_get(snapshot, "stateful"))) {
            item_note(item, "Snapshot \"%s\" loses its runtime state.", json_text(snapshot, "name"));
        }
        if (json_object_size(devices) > 0 && !json_equal(devices, translate_devices(run, devices))) {
            item_note(item, "Snapshot \"%s\" keeps the old pool and network names in its devices.",
                      json_text(snapshot, "name"));
        }
    }
}

/* Refuses to continue an earlier run if that could lose data on either side. */
static void check_earlier_copy(struct migration *run, struct item *item)
{
    const char *name = NULL;
    json_t *device = NULL;
    if (item->state == COPY_COMPLETE) {
        if (!str_eq(json_text(item->record, "status"), "Stopped") ||
            !str_eq(json_text(item->record, "last_used_at"), item->last_used)) {
            item_refuse(item, "The original was started after the final copy. Delete the copy and its volumes at the "
                              "destination to migrate it again.");
        }
        return;
    }
    if (item->state != COPY_NONE && !str_eq(json_text(item->existing->record, "status"), "Stopped")) {
        item_refuse(item, "Its unfinished copy is running at the destination. Stop it; its changes will be lost.");
    }
    json_object_foreach(json_object_get(item->record, "expanded_devices"), name, device)
    {
        const struct item *volume = plan_attached_volume(run, item, device);
        if (volume != NULL && volume->state >= COPY_COMPLETE) {
            item_refuse(item,
                        "It attaches %s, which was migrated earlier and may have changed since. Delete that volume "
                        "at the destination, or use it as it is with --skip %s.",
                        volume->label, volume->label);
        }
    }
}

static void check_instance(struct migration *run, struct item *item)
{
    const char *status = json_text(item->record, "status"), *architecture = json_text(item->record, "architecture");
    const bool stopped = str_eq(status, "Stopped");
    if (!stopped && !str_eq(status, "Running") && !str_eq(status, "Ready") && !str_eq(status, "Frozen")) {
        item_refuse(item, "Its status is %s. It must be running, frozen or stopped.", status);
    }
    if (!stopped && json_is_true(json_object_get(item->record, "ephemeral"))) {
        item_refuse(item, "It is ephemeral, so stopping it would delete it at the source.");
    }
    if (stopped && json_is_true(json_object_get(item->record, "stateful"))) {
        item_refuse(item, "It has saved runtime state, which covey cannot restore. Start it at the source.");
    }
    if (!supports_architecture(run, architecture)) {
        item_refuse(item, "The destination cannot run the architecture %s.", architecture);
    }
    if (json_array_size(json_object_get(item->record, "backups")) > 0) {
        item_note(item, "Its backups stay at the source.");
    }
    check_devices(run, item, json_object_get(item->record, "expanded_devices"));
    check_mac_addresses(run, item);
    check_snapshots(run, item);
    check_earlier_copy(run, item);
}

static void check_volume(const struct migration *run, struct item *item)
{
    const char *driver = json_text(json_object_get(run->source.pools, item->parent), "driver");
    const char *content = json_text(item->record, "content_type");
    if (*content != '\0' && !str_eq(content, "filesystem")) {
        item_refuse(item, "Its content type is %s, which only virtual machines use.", content);
    }
    if (str_eq(driver, "cephfs") && json_object_get(run->pools, item->parent) == NULL) {
        item_refuse(item,
                    "covey has no CephFS driver. To copy the files to another kind of pool, name it with --pool.");
    } else {
        check_pool(run, item, translate_name(run->pools, item->parent));
    }
}

static void check_network(struct migration *run, struct item *item)
{
    const char *parent = json_text(translate_member_config(run, item, NULL), "parent");
    if (item->existing == NULL && json_object_get(run->destination.interfaces, item->name) != NULL) {
        item_refuse(item,
                    "This host has an interface of that name. To attach the instances to it, add --network %s=%s.",
                    item->name, item->name);
    }
    if (*parent != '\0' && future_network(run, parent) == NULL) {
        check_on_host(run, item, json_object_get(run->destination.interfaces, parent) != NULL, "interface", parent,
                      "Create the network yourself, and name it with --network.");
    }
    if (!run->source.clustered && json_object_size(run->destination.members) > 1 && translate_member(run, "") == NULL &&
        str_eq(json_text(item->record, "type"), "bridge")) {
        item_note(item,
                  "Each member gets its own bridge. To keep the instances connected, send them to one member with "
                  "--member %s=MEMBER, or to an overlay network with --network.",
                  json_text(run->source.environment, "server_name"));
    }
}

void checks_apply(struct migration *run, struct item *item)
{
    const char *member_status =
        json_text(json_object_get(run->destination.members, item->member != NULL ? item->member : ""), "status");
    if (str_eq(json_text(item->record, "type"), "virtual-machine")) {
        item_refuse(item, "covey does not run virtual machines.");
        return;
    }
    if (item->kind == ITEM_NETWORK && str_eq(json_text(item->record, "type"), "ovn")) {
        item_refuse(item,
                    "A copy of an OVN network would claim the original's addresses on the uplink. Create a network of "
                    "this name at the destination, and add --skip %s.",
                    item->label);
        return;
    }
    if (item->member != NULL && !str_eq(member_status, "Online")) {
        item_refuse(item, "The status of the destination member \"%s\" is %s.", item->member, member_status);
    }
    if (item->kind == ITEM_INSTANCE) {
        check_instance(run, item);
    } else if (item->kind == ITEM_PROFILE) {
        check_devices(run, item, json_object_get(item->record, "devices"));
    } else if (item->kind == ITEM_VOLUME) {
        check_volume(run, item);
    } else if (item->kind == ITEM_NETWORK) {
        check_network(run, item);
    } else if (item->kind == ITEM_BUCKET) {
        item_refuse(item, "covey has no storage buckets.");
    } else if (item->kind == ITEM_IMAGE && json_is_true(json_object_get(item->record, "auto_update"))) {
        item_note(item, "The copy is not updated automatically.");
    }
    rules_apply(run, item);
}
