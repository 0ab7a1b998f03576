/* Decides what happens to each object of the source. */
#include "client/cli/admin/migrate/migrate.h"
#include "client/cli/core/remote.h"
#include "server/model/storage/storage_keys.h"

#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

const char *const copy_state_names[COPY_STATES] = {"", "started", "stopping", "complete", "done"};

static struct item *find_source(struct migration *run, enum item_kind kind, const char *project, const char *name)
{
    return inventory_find(run, &run->source, kind, inventory_owner(run, &run->source, kind, project), "", name, NULL);
}

static const struct item *find_counterpart(struct migration *run, const struct item *item, const char *member)
{
    const char *parent = translate_parent(run, item);
    return inventory_find(run, &run->destination, item->kind, item->project, parent, item->name, member);
}

struct item *plan_attached_volume(struct migration *run, const struct item *user, const json_t *device)
{
    const char *source = json_text(device, "source");
    if (!str_eq(json_text(device, "type"), "disk") || *source == '\0' || str_empty(json_text(device, "pool"))) {
        return NULL;
    }
    source += str_prefix(source, "custom/") ? strlen("custom/") : 0;
    const char *name = arena_strndup(&run->arena, source, strcspn(source, "/")); /* Incus allows a subdirectory */
    return inventory_find(run, &run->source, ITEM_VOLUME,
                          inventory_owner(run, &run->source, ITEM_VOLUME, user->project), json_text(device, "pool"),
                          name, user->location);
}

/* ---- selection ---- */

static bool is_own_certificate(const struct item *item)
{
    struct identity identity = {0};
    char fingerprint[FINGERPRINT_SIZE] = "";
    if (remote_identity(&identity, ERROR_IGNORED) == STATUS_OK) {
        (void)cert_fingerprint(identity.cert_pem, fingerprint, ERROR_IGNORED);
    }
    identity_free(&identity);
    return str_eq(item->name, fingerprint);
}

static bool is_server_volume(const struct item *item)
{
    const char *user = json_string_value(json_array_get(json_object_get(item->record, "used_by"), 0));
    return str_eq(user, "/1.0") || (user != NULL && str_prefix(user, "/1.0?"));
}

/* Returns why an object is of no use at the destination, or NULL. */
static const char *reason_to_skip(struct migration *run, const struct item *item)
{
    if (item->kind == ITEM_GROUP && !run->destination.clustered) {
        return "The destination is not a cluster.";
    }
    if (item->kind == ITEM_ACL && !str_eq(item->project, "default")) {
        return "Only OVN networks use the ACLs of a project, and these networks are not copied.";
    }
    if (item->kind == ITEM_NETWORK && json_object_get(run->networks, item->name) != NULL) {
        return "--network replaces the network.";
    }
    if (item->kind == ITEM_FORWARD && str_eq(json_text(run->networks, item->parent), item->parent) &&
        json_object_get(run->destination.interfaces, item->parent) != NULL) {
        return "The source keeps serving the network and its forwards.";
    }
    if (item->kind == ITEM_CERTIFICATE && str_eq(json_text(item->record, "type"), "server")) {
        return "The certificate belongs to a member of the source.";
    }
    if (item->kind == ITEM_CERTIFICATE && is_own_certificate(item)) {
        return "The certificate belongs to this client.";
    }
    if (item->kind == ITEM_CERTIFICATE &&
        cert_check_dates(json_text(item->record, "certificate"), ERROR_IGNORED) != STATUS_OK) {
        return "The certificate has expired or is not yet valid.";
    }
    if (item->kind == ITEM_VOLUME && is_server_volume(item)) {
        return "The source keeps its own images or backups in the volume.";
    }
    /* Incus does not give such an image the hash of its file as its fingerprint, so no copy could be verified. */
    if (item->kind == ITEM_IMAGE && str_eq(json_text(json_object_get(item->record, "properties"), "type"), "oci")) {
        return "The image is from an OCI registry. Pull it from there again.";
    }
    if (item->kind == ITEM_IMAGE && json_is_true(json_object_get(item->record, "cached")) &&
        json_array_size(json_object_get(item->record, "aliases")) == 0) {
        return "The image is only cached. It is downloaded again when it is needed.";
    }
    return NULL;
}

/* Returns the object without which this one has no meaning, or NULL. */
static struct item *find_container(struct migration *run, const struct item *item)
{
    if (item->kind == ITEM_FORWARD) {
        return find_source(run, ITEM_NETWORK, "default", item->parent);
    }
    if (item->kind == ITEM_RECORD) {
        return find_source(run, ITEM_ZONE, item->project, item->parent);
    }
    if (item->kind == ITEM_ALIAS) {
        return find_source(run, ITEM_IMAGE, item->project, json_text(item->record, "target"));
    }
    return str_eq(item->project, "default") ? NULL : find_source(run, ITEM_PROJECT, "default", item->project);
}

static bool is_in_project(const struct item *item, const char *project)
{
    if (item->kind == ITEM_CERTIFICATE) {
        const json_t *projects = json_object_get(item->record, "projects");
        return json_is_true(json_object_get(item->record, "restricted")) && json_array_size(projects) == 1 &&
               str_eq(json_string_value(json_array_get(projects, 0)), project);
    }
    return str_eq(item->kind == ITEM_PROJECT ? item->name : item->project, project);
}

/* Applies --project and --skip. Every selected object starts as ACTION_CREATE. */
static int select_items(struct migration *run, struct error *err)
{
    const char *skipped[CLI_FLAGS_MAX], *project = cli_flag(run->cli, "project");
    const size_t count = cli_flag_list(run->cli, "migrate-skip", skipped, CLI_FLAGS_MAX);
    bool used[CLI_FLAGS_MAX] = {false};
    if (project != NULL && find_source(run, ITEM_PROJECT, "default", project) == NULL) {
        return error_set(err, STATUS_NOT_FOUND, "Invalid --project: the source has no project \"%s\"", project);
    }
    for (size_t i = 0; i < run->source.count; i++) {
        struct item *item = run->source.items[i];
        const struct item *container = find_container(run, item);
        const char *reason = reason_to_skip(run, item);
        const bool follows_mapping = item->kind == ITEM_FORWARD && json_object_get(run->networks, item->parent) != NULL;
        bool skip = reason != NULL || (container != NULL && container->action == ACTION_SKIP && !follows_mapping);
        for (size_t k = 0; k < count; k++) {
            const bool named = str_eq(skipped[k], item->label);
            used[k] |= named;
            skip |= named;
        }
        if (skip || project == NULL || is_in_project(item, project)) {
            item->action = skip ? ACTION_SKIP : ACTION_CREATE;
        }
        if (reason != NULL) {
            item_note(item, "%s", reason);
        }
    }
    for (size_t k = 0; k < count; k++) {
        if (!used[k]) {
            return error_set(err, STATUS_NOT_FOUND, "Invalid --skip: the plan has no object \"%s\"", skipped[k]);
        }
    }
    return STATUS_OK;
}

static void add_need(struct migration *run, struct item *user, struct item *needed)
{
    if (needed != NULL) {
        user->needs = arena_grow(&run->arena, user->needs, user->need_count, sizeof(void *));
        user->needs[user->need_count++] = needed;
    }
}

/* Selects an object that `user` needs. If it is skipped, the destination must have it. */
static void require(struct migration *run, struct item *user, struct item *needed)
{
    add_need(run, user, needed);
    if (needed != NULL && needed->action == ACTION_UNSELECTED) {
        needed->action = ACTION_CREATE;
    } else if (needed != NULL && needed->action == ACTION_SKIP && find_counterpart(run, needed, NULL) == NULL) {
        item_refuse(user, "It needs %s, which is skipped and does not exist at the destination.", needed->label);
    }
}

static void require_each(struct migration *run, struct item *user, enum item_kind kind, const json_t *names)
{
    json_t *name = NULL;
    size_t i = 0;
    json_array_foreach(names, i, name)
    {
        require(run, user,
                json_is_string(name) ? find_source(run, kind, user->project, json_string_value(name)) : NULL);
    }
}

/* A network names zones of any project, because their names are unique. */
static struct item *find_zone(struct migration *run, const char *name)
{
    for (size_t i = 0; i < run->source.count && run->source.items[i]->kind <= ITEM_ZONE; i++) {
        if (run->source.items[i]->kind == ITEM_ZONE && str_eq(run->source.items[i]->name, name)) {
            return run->source.items[i];
        }
    }
    return NULL;
}

static void require_listed(struct migration *run, struct item *user, enum item_kind kind, const char *list)
{
    while (*list != '\0') {
        const size_t len = strcspn(list, ", ");
        const char *name = arena_strndup(&run->arena, list, len);
        require(run, user, kind == ITEM_ZONE ? find_zone(run, name) : find_source(run, kind, "default", name));
        list += len + (list[len] != '\0');
    }
}

static void require_dependencies(struct migration *run, struct item *item)
{
    static const char *const zone_keys[] = {"dns.zone.forward", "dns.zone.reverse.ipv4", "dns.zone.reverse.ipv6"};
    const char *name = NULL;
    json_t *device = NULL;
    json_object_foreach(json_object_get(item->record, "devices"), name, device)
    {
        const char *network = nic_network(device);
        if (str_eq(json_text(device, "type"), "nic") && json_object_get(run->networks, network) == NULL) {
            require(run, item, find_source(run, ITEM_NETWORK, item->project, network));
        }
        require(run, item, plan_attached_volume(run, item, device));
        require_listed(run, item, ITEM_ACL, json_text(device, "security.acls"));
    }
    json_object_foreach(json_object_get(item->record, "expanded_devices"), name, device)
    {
        add_need(run, item, find_source(run, ITEM_NETWORK, item->project, nic_network(device)));
    }
    require_each(run, item, ITEM_PROFILE, json_object_get(item->record, "profiles"));
    require_each(run, item, ITEM_PROJECT, json_object_get(item->record, "projects"));
    require_listed(run, item, ITEM_ACL, item_setting(item, "security.acls"));
    for (size_t i = 0; i < countof(zone_keys); i++) {
        require_listed(run, item, ITEM_ZONE, item_setting(item, zone_keys[i]));
    }
    if (item->kind == ITEM_ZONE && !str_eq(item->project, "default")) {
        require(run, item, find_source(run, ITEM_PROJECT, "default", item->project));
    }
    if (run->destination.clustered) {
        require_listed(run, item, ITEM_GROUP, item_setting(item, "restricted.cluster.groups"));
    }
}

/* ---- groups of instances and volumes ---- */

static struct item *find_leader(struct item *item)
{
    while (item->leader != item) {
        item = item->leader = item->leader->leader;
    }
    return item;
}

static void join_volumes(struct migration *run, struct item *instance)
{
    const char *name = NULL;
    json_t *device = NULL;
    json_object_foreach(json_object_get(instance->record, "expanded_devices"), name, device)
    {
        struct item *volume = plan_attached_volume(run, instance, device);
        if (volume == NULL || volume->action != ACTION_CREATE) {
            continue;
        }
        if (instance->action == ACTION_CREATE) {
            find_leader(volume)->leader = find_leader(instance);
        } else {
            item_refuse(volume, "It is also attached to %s, which is not migrated. They can only move together.",
                        instance->label);
        }
    }
}

/* Whether another member of the source has a volume or forward of the same name that is also migrated. With
 * `same_member`, only one that could end up on the same destination member counts. */
static bool has_namesake(const struct migration *run, const struct item *item, bool same_member)
{
    for (size_t i = 0; !str_empty(item->location) && i < run->source.count; i++) {
        const struct item *other = run->source.items[i];
        if (other != item && other->kind == item->kind && other->action >= ACTION_KEEP &&
            str_eq(other->name, item->name) && str_eq(other->project, item->project) &&
            str_eq(other->parent, item->parent) &&
            (!same_member || item->member == NULL || other->member == NULL || str_eq(other->member, item->member))) {
            return true;
        }
    }
    return false;
}

static bool is_on_shared_pool(const struct migration *run, const struct item *volume)
{
    const json_t *pool = json_object_get(run->destination.pools, translate_name(run->pools, volume->parent));
    return pool_driver_remote(json_text(pool, "driver"));
}

/* ---- actions ---- */

static void read_marks(struct item *item)
{
    for (enum copy_state state = COPY_STARTED; state < COPY_STATES; state++) {
        if (str_eq(item_setting(item->existing, MARK_STATE), copy_state_names[state])) {
            item->state = state;
        }
    }
    item->status = item_setting(item->existing, MARK_STATUS);
    item->autostart = item_setting(item->existing, MARK_AUTOSTART);
    item->last_used = item_setting(item->existing, MARK_LAST_USED);
}

/* Only a copy that an earlier run has marked is ever overwritten. */
static void decide_copy(struct migration *run, struct item *item)
{
    if (item->kind == ITEM_VOLUME && has_namesake(run, item, true)) {
        item_refuse(item, "Another member has a volume of this name. Send them to different members with --member.");
    }
    item->existing =
        find_counterpart(run, item, item->kind == ITEM_VOLUME && has_namesake(run, item, false) ? item->member : NULL);
    if (item->existing == NULL) {
        return;
    }
    if (str_eq(item_setting(item->existing, MARK_SOURCE), run->source_id)) {
        read_marks(item);
    }
    if (item->state == COPY_NONE) {
        item_refuse(item, "The destination has another object of this name. Rename one of them.");
        return;
    }
    item->member = str_empty(item->existing->location) ? NULL : item->existing->location;
    item->action = item->state == COPY_DONE ? ACTION_KEEP : ACTION_RESUME;
    if (item->action == ACTION_KEEP) {
        json_array_clear(item->problems);
        const bool runs = item->kind == ITEM_INSTANCE && !str_eq(json_text(item->record, "status"), "Stopped");
        item_note(item,
                  runs ? "It was migrated earlier, but the original is running again." : "It was migrated earlier.");
    }
    const char *difference = item_setting(item->existing, MARK_DIFFERENCE);
    if (item->state >= COPY_COMPLETE && !str_empty(difference)) {
        item_differ(item, "An earlier run found: %s Once that is resolved, unset " MARK_DIFFERENCE " on the copy.",
                    difference);
    }
}

static bool is_default_profile(const struct item *item)
{
    return item->kind == ITEM_PROFILE && str_eq(item->name, "default");
}

static bool has_nic(const struct item *profile)
{
    const char *name = NULL;
    json_t *device = NULL;
    json_object_foreach(json_object_get(profile->record, "devices"), name, device)
    {
        if (str_eq(json_text(device, "type"), "nic")) {
            return true;
        }
    }
    return false;
}

/* Other instances of the destination rely on the NIC of its default profile. See settings.c. */
static void keep_default_profile(struct migration *run, struct item *item)
{
    const bool as_it_is = cli_switch(run->cli, "keep-existing");
    const char *key = NULL;
    json_t *value = NULL;
    item->action = ACTION_KEEP;
    item->masked = true;
    item_note(item, "The destination's version stays. Migrated instances get the source's %s as their own.",
              as_it_is ? "NICs" : "NICs and other settings");
    json_object_foreach(json_object_get(item->existing->record, "config"), key, value)
    {
        if (!as_it_is && json_object_get(json_object_get(item->wanted, "config"), key) == NULL) {
            item_note(item, "They also inherit its key %s.", key);
        }
    }
}

/* Whether it is a default project or profile that nobody has made use of. */
static bool is_replaceable(const struct item *existing)
{
    const char *key = NULL;
    json_t *value = NULL;
    if (!str_eq(existing->name, "default") || (existing->kind != ITEM_PROFILE && existing->kind != ITEM_PROJECT)) {
        return false;
    }
    json_object_foreach(json_object_get(existing->record, "config"), key, value)
    {
        if (existing->kind == ITEM_PROJECT && !str_prefix(key, "features.")) {
            return false;
        }
    }
    return existing->kind == ITEM_PROJECT || json_array_size(json_object_get(existing->record, "used_by")) == 0;
}

static bool has_same_features(struct migration *run, const struct item *project)
{
    for (enum item_kind kind = ITEM_VOLUME; project->kind == ITEM_PROJECT && kind < ITEM_KINDS; kind++) {
        if (!str_eq(inventory_owner(run, &run->source, kind, project->name),
                    inventory_owner(run, &run->destination, kind, project->name))) {
            return false;
        }
    }
    return true;
}

static void decide_object(struct migration *run, struct item *item)
{
    const bool keeps = cli_switch(run->cli, "keep-existing");
    if (item->kind == ITEM_FORWARD && has_namesake(run, item, false)) {
        item_refuse(item, "Another member has a forward for this address, but covey allows only one. Skip the others.");
    }
    item->existing = find_counterpart(run, item, NULL);
    if (item->existing == NULL) { /* a new project comes with an empty default profile */
        item->action = is_default_profile(item) ? ACTION_REPLACE : ACTION_CREATE;
    } else if (item->kind == ITEM_NETWORK && !str_eq(json_text(item->existing->record, "status"), "Created")) {
        item->action = ACTION_RESUME;
    } else if (item->kind == ITEM_GROUP) {
        const json_t *config = json_object_get(item->wanted, "config");
        item->action = ACTION_KEEP;
        if (json_object_size(config) > 0 && !json_equal(config, json_object_get(item->existing->record, "config"))) {
            item_note(item, "Its configuration is not copied. Set it with \"covey cluster group set\".");
        }
    } else if (item->kind == ITEM_IMAGE ||
               json_array_size(translate_differences(run, item, item->existing->record)) == 0) {
        item->action = ACTION_KEEP;
    } else if (!has_same_features(run, item)) {
        item_refuse(item, "The destination has a project of this name with different features.* keys.");
    } else if (is_replaceable(item->existing) && !has_nic(item->existing) && (is_default_profile(item) || !keeps)) {
        item->action = ACTION_REPLACE;
    } else if (is_default_profile(item) && (keeps || has_nic(item->existing))) {
        keep_default_profile(run, item);
    } else if (keeps) {
        item->action = ACTION_KEEP;
        item_note(item, "The destination's version has different settings.");
    } else {
        item_refuse(item, "It exists at the destination with different settings. Delete it there, make them equal, or "
                          "use it as it is with --keep-existing.");
    }
}

/* Gives all objects of a pinned group one member, and prefers one that already has a part of the group. */
static void pin_groups(struct migration *run)
{
    struct item **items = run->source.items;
    for (int existing = 0; existing < 2; existing++) {
        for (size_t i = 0; i < run->source.count; i++) {
            struct item *item = items[i];
            item->leader = find_leader(item);
            if (item->kind == ITEM_VOLUME && item->action >= ACTION_KEEP && !is_on_shared_pool(run, item)) {
                item->pinned = item->leader->pinned = true;
            }
            if (item->leader->pinned && item->member != NULL && (item->existing != NULL) == (existing != 0)) {
                item->leader->member = item->member;
            }
        }
    }
    for (size_t i = 0; i < run->source.count; i++) {
        if (items[i]->kind == ITEM_VOLUME && is_on_shared_pool(run, items[i])) {
            items[i]->member = NULL;
        } else if (items[i]->leader->pinned && items[i]->existing == NULL) {
            items[i]->member = items[i]->leader->member;
        }
    }
}

static void forget_plan(struct migration *run)
{
    run->members = migrate_own(run, json_copy(run->named_members));
    run->member_failures = migrate_own(run, json_object());
    run->missing_pools = migrate_own(run, json_object());
    for (size_t i = 0; i < run->source.count; i++) {
        struct item *item = run->source.items[i];
        item->action = ACTION_UNSELECTED;
        item->state = COPY_NONE;
        item->wanted = NULL;
        item->existing = NULL;
        item->leader = item;
        item->member = item->rejection = item->rehearsed_member = NULL;
        item->pinned = item->masked = false;
        item->need_count = 0;
        json_array_clear(item->notes);
        json_array_clear(item->differences);
        json_array_clear(item->problems);
    }
}

/* Copies that LXD has made of one instance can share a UUID. The first one keeps it. */
static void find_repeated_uuids(struct migration *run)
{
    json_t *owners = migrate_own(run, json_object());
    const struct server *const servers[] = {&run->destination, &run->source};
    for (size_t s = 0; s < sizeof servers / sizeof(void *); s++) {
        for (size_t i = 0; i < servers[s]->count; i++) {
            struct item *item = servers[s]->items[i];
            const char *uuid = item->kind == ITEM_INSTANCE ? item_setting(item, "volatile.uuid") : "";
            const char *owner = json_text(owners, uuid);
            if (*uuid == '\0' || (servers[s] == &run->source && item->action != ACTION_CREATE)) {
                continue;
            }
            item->renews_uuid = *owner != '\0' && !str_eq(owner, item->label);
            if (item->renews_uuid) {
                item_note(item, "It gets a new UUID, because %s has the same one.", owner);
            } else {
                json_object_set_new(owners, uuid, json_string(item->label));
            }
        }
    }
}

/* Decides the objects of either phase: first those without data, on which the others' settings depend. */
static void decide_items(struct migration *run, bool with_data)
{
    for (size_t i = 0; i < run->source.count; i++) {
        struct item *item = run->source.items[i];
        if (item->action == ACTION_CREATE && item_has_data(item) == with_data) {
            translate_item(run, item);
            (with_data ? decide_copy : decide_object)(run, item);
        }
    }
}

static void assign_members(struct migration *run)
{
    for (size_t i = 0; i < run->source.count; i++) {
        if (run->source.items[i]->kind == ITEM_INSTANCE && run->source.items[i]->action == ACTION_CREATE) {
            translate_item(run, run->source.items[i]);
        }
    }
    networks_plan(run);
    for (size_t i = 0; i < run->source.count; i++) {
        struct item *item = run->source.items[i];
        if (item->kind == ITEM_FORWARD) {
            item->member = networks_forward_member(run, item);
        } else if (item_has_data(item)) {
            item->member = translate_member(run, item->location);
        }
        if (item->kind == ITEM_INSTANCE && item->action == ACTION_CREATE && item->member == NULL &&
            run->destination.clustered && checks_needs_host(run, item)) {
            item->member = migrate_own_member(run); /* the only host whose files can be checked */
        }
    }
}

int plan_make(struct migration *run, struct error *err)
{
    struct item **items = run->source.items;
    forget_plan(run);
    if (select_items(run, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = run->source.count; i-- > 0;) { /* backwards, because dependencies come first */
        if (items[i]->action == ACTION_CREATE) {
            require_dependencies(run, items[i]);
        }
    }
    for (size_t i = 0; i < run->source.count; i++) {
        struct item *item = items[i];
        add_need(run, item, find_container(run, item));
        if ((item->kind == ITEM_FORWARD || item->kind == ITEM_RECORD) && item->action == ACTION_UNSELECTED) {
            item->action = find_container(run, item)->action;
        }
        if (item->kind == ITEM_INSTANCE) {
            join_volumes(run, item);
        }
    }
    find_repeated_uuids(run);
    decide_items(run, false);
    assign_members(run);
    decide_items(run, true);
    pin_groups(run);
    for (size_t i = 0; i < run->source.count; i++) {
        if (item_is_written(items[i]) && checks_apply(run, items[i], err) != STATUS_OK) {
            return error_prefix(err, "%s", items[i]->label);
        }
    }
    return STATUS_OK;
}
