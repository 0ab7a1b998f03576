/* Finds the problems that the destination's database does not show, and that rehearse.c therefore cannot find: those of
 * the source, of earlier runs, and of the destination's hosts. */
#include "client/cli/admin/migrate/migrate.h"
#include "server/model/devices/proxy_rules.h"
#include "server/model/network_rules.h"
#include "server/model/networks/acl_rules.h"
#include "server/model/storage/storage_keys.h"

#include <ifaddrs.h>
#include <netdb.h>
#include <string.h>
#include <unistd.h>

/* ---- hosts ---- */

/* `member` is NULL on a standalone server. */
static bool is_this_host(const struct migration *run, const char *member)
{
    return member == NULL || str_eq(member, migrate_own_member(run));
}

static int find_interface(struct migration *run, const char *member, const char *name, bool *found, struct error *err)
{
    *found = json_object_get(run->destination.interfaces, name) != NULL;
    if (is_this_host(run, member)) {
        return STATUS_OK;
    }
    struct error failure = ERROR_INIT;
    const char *path =
        arena_printf(&run->arena, "/1.0/networks/%s?target=%s", migrate_escape(run, name), migrate_escape(run, member));
    const bool online = str_eq(json_text(json_object_get(run->destination.members, member), "status"), "Online");
    if (online) { /* otherwise this host stands in for it */
        *found = migrate_get(run, &run->destination, path, &failure) != NULL;
    }
    if (failure.code == STATUS_OK || failure.code == STATUS_NOT_FOUND) {
        return STATUS_OK;
    }
    *err = failure;
    return (int)err->code;
}

/* A member that has just died is still listed as online. */
static void check_member(struct migration *run, struct item *item)
{
    const char *status = json_text(json_object_get(run->destination.members, item->member), "status");
    if (!str_eq(status, "Online")) {
        item_refuse(item, "The status of the destination member \"%s\" is %s.", item->member, status);
        return;
    }
    if (json_object_get(run->member_failures, item->member) == NULL) {
        struct error failure = ERROR_INIT;
        const char *path = arena_printf(&run->arena, "/1.0?target=%s", migrate_escape(run, item->member));
        const bool responds = rest_call(run->destination.rest, NULL, path, NULL, NULL, &failure) == STATUS_OK;
        json_object_set_new(run->member_failures, item->member, json_string_nocheck(responds ? "" : failure.text));
    }
    const char *reason = json_text(run->member_failures, item->member);
    if (*reason != '\0') {
        item_refuse(item, "The destination member \"%s\" does not respond (%s).", item->member, reason);
    }
}

static bool host_has_address(const char *address)
{
    struct ifaddrs *all = NULL;
    bool found = getifaddrs(&all) < 0; /* then the start decides */
    for (const struct ifaddrs *one = all; one != NULL && !found; one = one->ifa_next) {
        char text[NI_MAXHOST];
        found = one->ifa_addr != NULL &&
                getnameinfo(one->ifa_addr, sizeof(struct sockaddr_storage), text, sizeof text, NULL, 0,
                            NI_NUMERICHOST) == 0 &&
                str_eq(text, address);
    }
    freeifaddrs(all);
    return found;
}

static bool is_new_gateway(const struct migration *run, const char *address)
{
    for (size_t i = 0; i < run->source.count && run->source.items[i]->kind <= ITEM_NETWORK; i++) {
        const struct item *network = run->source.items[i];
        const char *gateway = item_setting(network, strchr(address, ':') != NULL ? "ipv6.address" : "ipv4.address");
        if (item_is_written(network) && str_prefix(gateway, address) && gateway[strlen(address)] == '/') {
            return true;
        }
    }
    return false;
}

/* The following three return what a device needs of its host, or NULL. */
static const char *needed_interface(struct migration *run, const struct item *instance, const json_t *device)
{
    const bool unmanaged = str_eq(json_text(device, "type"), "nic") && *json_text(device, "parent") != '\0' &&
                           networks_future(run, instance, device) == NULL;
    return unmanaged ? json_text(device, "parent") : NULL;
}

static const char *needed_path(const json_t *device)
{
    const char *type = json_text(device, "type"), *source = json_text(device, "source");
    const bool is_node =
        (str_eq(type, "unix-char") || str_eq(type, "unix-block")) && *json_text(device, "major") == '\0';
    const char *path = is_node && *source == '\0' ? json_text(device, "path") : source;
    bool required = true, optional = false;
    (void)parse_bool(json_text(device, "required"), &required); /* the rehearsal refuses other values */
    (void)parse_bool(json_text(device, "optional"), &optional);
    const bool is_disk = str_eq(type, "disk") && *json_text(device, "pool") == '\0';
    return (is_node || is_disk) && *path == '/' && required && !optional ? path : NULL;
}

static const char *needed_address(struct migration *run, const json_t *device)
{
    struct proxy_address listen;
    const char *bind = json_text(device, "bind");
    if (!str_eq(json_text(device, "type"), "proxy") || (*bind != '\0' && !str_eq(bind, "host")) ||
        proxy_address_parse(json_text(device, "listen"), &listen, ERROR_IGNORED) != STATUS_OK ||
        listen.protocol == PROXY_UNIX || proxy_address_any(&listen) || proxy_address_loopback(&listen) ||
        is_new_gateway(run, listen.host)) {
        return NULL;
    }
    return arena_strdup(&run->arena, listen.host);
}

bool checks_needs_host(struct migration *run, const struct item *instance)
{
    const char *name = NULL;
    json_t *device = NULL, *devices = settings_expanded(run, instance, "devices");
    json_object_foreach(devices, name, device)
    {
        if (needed_interface(run, instance, device) != NULL || needed_path(device) != NULL ||
            needed_address(run, device) != NULL) {
            return true;
        }
    }
    return false;
}

static int check_host(struct migration *run, struct item *item, const json_t *device, struct error *err)
{
    const char *interface = needed_interface(run, item, device), *path = needed_path(device);
    const char *address = needed_address(run, device), *host = item->member != NULL ? item->member : "this host";
    bool found = true, nat = false;
    (void)parse_bool(json_text(device, "nat"), &nat);
    if (interface != NULL && find_interface(run, item->member, interface, &found, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!found) {
        item_refuse(item, "The interface \"%s\" does not exist on %s. Choose another with --network.", interface, host);
    }
    if (path != NULL && !is_this_host(run, item->member)) {
        item_note(item, "The path \"%s\" must exist on %s.", path, host);
    } else if (path != NULL && access(path, F_OK) < 0) {
        item_refuse(item, "The path \"%s\" does not exist on %s. Files of the host are not copied.", path, host);
    }
    if (address != NULL && (nat || !is_this_host(run, item->member))) {
        item_note(item, "A proxy device listens on %s, which must lead to %s.", address, host);
    } else if (address != NULL && !host_has_address(address)) {
        item_refuse(item, "A proxy device listens on %s, which %s does not have. Let it listen on all addresses.",
                    address, host);
    }
    return STATUS_OK;
}

/* ---- pools, snapshots and files ---- */

/* The rehearsal would refuse these objects too, but it knows neither the source's pools nor --pool. */
static void check_pool(struct migration *run, struct item *item, const char *pool)
{
    const json_t *pools = run->destination.pools;
    if (*pool == '\0' || str_eq(json_text(json_object_get(pools, pool), "status"), "Created")) {
        return;
    }
    const char *explained = json_text(run->missing_pools, pool);
    if (*explained == '\0') {
        const bool single = json_object_size(pools) == 1 && json_object_get(pools, pool) == NULL;
        item_refuse(item, "The destination has no storage pool \"%s\". Create it, or add --pool %s=%s.", pool, pool,
                    single ? json_object_iter_key(json_object_iter((json_t *)pools)) : "POOL");
        json_object_set_new(run->missing_pools, pool, json_string(item->label));
    } else if (!str_eq(explained, item->label)) {
        item_refuse(item, "See %s for the storage pool.", explained);
    }
}

static void check_pools(struct migration *run, struct item *item, const json_t *devices)
{
    const char *name = NULL;
    json_t *device = NULL;
    json_object_foreach((json_t *)devices, name, device)
    {
        check_pool(run, item, json_text(device, "pool"));
    }
}

static bool blocks_backups(const struct item *project)
{
    bool restricted = false;
    return project != NULL && parse_bool(item_setting(project, "restricted"), &restricted) == 0 && restricted &&
           !str_eq(item_setting(project, "restricted.backups"), "allow");
}

static void decide_comparison(struct migration *run, struct item *item)
{
    const struct item *project = inventory_find(run, &run->source, ITEM_PROJECT, "default", "", item->project, NULL);
    const bool blocked =
        blocks_backups(project) || (project->action == ACTION_KEEP && blocks_backups(project->existing));
    item->unverified = cli_switch(run->cli, "migrate-no-verify");
    if (blocked && !item->unverified && item->state != COPY_COMPLETE) {
        item_refuse(item, "Its files can be compared and keep their hard links only with a backup. Set "
                          "restricted.backups=allow in its project until the migration ends, or use --no-verify.");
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

static int check_instance(struct migration *run, struct item *item, struct error *err)
{
    const char *status = json_text(item->record, "status"), *name = NULL;
    const bool stopped = str_eq(status, "Stopped");
    json_t *devices = settings_expanded(run, item, "devices"), *value = NULL;
    size_t i = 0;
    if (!stopped && !str_eq(status, "Running") && !str_eq(status, "Ready") && !str_eq(status, "Frozen")) {
        item_refuse(item, "Its status is %s. It must be running, frozen or stopped.", status);
    }
    if (!stopped && json_is_true(json_object_get(item->record, "ephemeral"))) {
        item_refuse(item, "It is ephemeral, so stopping it would delete it at the source.");
    }
    if (stopped && json_is_true(json_object_get(item->record, "stateful"))) {
        item_refuse(item, "It has saved runtime state, which covey cannot restore. Start it at the source.");
    }
    if (json_array_size(json_object_get(item->record, "backups")) > 0) {
        item_note(item, "Its backups stay at the source.");
    }
    json_array_foreach(item->snapshots, i, value)
    {
        if (json_is_true(json_object_get(value, "stateful"))) {
            item_note(item, "Snapshot \"%s\" loses its runtime state.", snapshot_name(value));
        }
    }
    check_pools(run, item, devices);
    addresses_plan(run, item);
    check_earlier_copy(run, item);
    json_object_foreach(devices, name, value)
    {
        if (check_host(run, item, value, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int check_volume(struct migration *run, struct item *item, struct error *err)
{
    const char *driver = json_text(json_object_get(run->source.pools, item->parent), "driver");
    const char *content = json_text(item->record, "content_type"), *key = NULL;
    json_t *value = NULL;
    if (str_eq(content, "iso") && !item->unverified) {
        item->unverified = true;
        item_note(item, "Its content is not compared, because LXD and Incus make no backups of ISO volumes.");
    }
    if (str_eq(driver, "cephfs") && json_object_get(run->pools, item->parent) == NULL) {
        item_refuse(item, "The source is using the CephFS path of its pool. Create a pool with another path, and name "
                          "it with --pool.");
    } else {
        check_pool(run, item, translate_parent(run, item));
    }
    json_object_foreach(json_object_get(item->wanted, "config"), key, value)
    {
        struct error invalid = ERROR_INIT; /* a migration would drop the key without an error */
        if (!str_prefix(key, "volatile.") && volume_key_check(key, json_string_value(value), &invalid) != STATUS_OK) {
            item_refuse(item, "%s", invalid.text);
        }
    }
    return inventory_read_snapshots(run, item, err);
}

/* ---- networks ---- */

/* `member` is NULL on a standalone server. */
static int check_network_on(struct migration *run, struct item *item, const char *member, struct error *err)
{
    const json_t *config = translate_member_config(run, item, member);
    const char *parent = json_text(config, "parent"), *host = member != NULL ? member : "This host";
    bool taken = false, has_parent = true;
    if ((item->existing == NULL && find_interface(run, member, item->name, &taken, err) != STATUS_OK) ||
        (*parent != '\0' && networks_future(run, item, config) == NULL &&
         find_interface(run, member, parent, &has_parent, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (taken) {
        item_refuse(item, "%s has an interface of that name. To attach the instances to it, add --network %s=%s.", host,
                    item->name, item->name);
    }
    if (!has_parent) {
        item_refuse(item, "%s has no interface \"%s\". Create the network yourself, and name it with --network.", host,
                    parent);
    }
    return STATUS_OK;
}

static int check_network(struct migration *run, struct item *item, struct error *err)
{
    const char *member = NULL;
    json_t *record = NULL;
    if (str_eq(json_text(item->record, "type"), "ovn")) {
        item_refuse(item,
                    "A copy of an OVN network would claim the original's addresses on the uplink. Create a network of "
                    "this name at the destination, and add --skip %s.",
                    item->label);
        return STATUS_OK;
    }
    json_object_foreach(run->destination.members, member, record)
    {
        if (check_network_on(run, item, member, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return run->destination.clustered ? STATUS_OK : check_network_on(run, item, NULL, err);
}

static void check_forward(struct migration *run, struct item *item)
{
    const char *network = translate_parent(run, item);
    if (json_object_get(run->destination.interfaces, network) != NULL && !str_eq(network, item->parent)) {
        item_refuse(item, "\"%s\" is not a managed network, so it cannot have forwards. Add --skip %s.", network,
                    item->label);
    } else if (str_prefix(run->url, arena_printf(&run->arena, "https://%s:", item->name)) ||
               str_prefix(run->url, arena_printf(&run->arena, "https://[%s]:", item->name))) {
        item_note(item, "It listens on the source's own address, which must then lead to the destination.");
    }
}

/* Other ACLs and peers would have to exist first, and only the OVN networks that are not copied can use such rules. */
static int refuse_reference(const struct acl_subject *subject, void *ud, struct error *err)
{
    if (subject->kind == SUBJECT_ACL || subject->kind == SUBJECT_PEER) {
        item_refuse(ud, "A rule refers to \"%s\", so the ACL is for OVN networks. Skip it, and create it with them.",
                    subject->name);
    }
    return STATUS_OK;
}

static void check_acl(struct migration *run, struct item *item)
{
    void *acl = codec_from_json(&covey__v1__network_acl__descriptor, item->wanted, &run->arena, ERROR_IGNORED);
    if (acl != NULL) { /* the rehearsal reports an invalid ACL */
        (void)acl_each_named_subject(acl, refuse_reference, item, ERROR_IGNORED);
    }
}

int checks_apply(struct migration *run, struct item *item, struct error *err)
{
    unsupported_refuse(run, item);
    if (item->member != NULL) {
        check_member(run, item);
    }
    if (item_has_data(item)) {
        decide_comparison(run, item);
        return item->kind == ITEM_INSTANCE ? check_instance(run, item, err) : check_volume(run, item, err);
    }
    if (item->kind == ITEM_NETWORK) {
        return check_network(run, item, err);
    }
    if (item->kind == ITEM_PROFILE) {
        check_pools(run, item, json_object_get(item->wanted, "devices"));
    } else if (item->kind == ITEM_FORWARD) {
        check_forward(run, item);
    } else if (item->kind == ITEM_ACL) {
        check_acl(run, item);
    } else if (item->kind == ITEM_BUCKET) {
        item_refuse(item, "covey has no storage buckets.");
    } else if (item->kind == ITEM_IMAGE && json_is_true(json_object_get(item->record, "auto_update"))) {
        item_note(item, "The copy is not updated automatically.");
    }
    return STATUS_OK;
}
