/* Decides what happens to each object of the source, and prints the decisions. Nothing here sends a request. */
#include "client/cli/admin/migrate/migrate.h"
#include "client/cli/core/remote.h"

#include <stdlib.h>
#include <string.h>

const char *const copy_state_names[COPY_STATES] = {"", "started", "stopping", "complete", "done"};

static struct item *find_source(struct migration *run, enum item_kind kind, const char *project, const char *name)
{
    return inventory_find(run, &run->source, kind, inventory_owner(run, &run->source, kind, project), "", name, NULL);
}

static const struct item *find_counterpart(struct migration *run, const struct item *item, const char *member)
{
    const char *parent = item->kind == ITEM_VOLUME ? translate_name(run->pools, item->parent) : item->parent;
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
    if ((item->kind == ITEM_NETWORK && json_object_get(run->networks, item->name) != NULL) ||
        (item->kind == ITEM_FORWARD && json_object_get(run->networks, item->parent) != NULL)) {
        return "--network replaces the network.";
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
    if (item->kind == ITEM_IMAGE && json_is_true(json_object_get(item->record, "cached")) &&
        json_array_size(json_object_get(item->record, "aliases")) == 0) {
        return "The image is only cached. It is downloaded again when it is needed.";
    }
    return NULL;
}

/* Returns the object without which this one has no meaning, or NULL. */
static const struct item *find_container(struct migration *run, const struct item *item)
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
        bool skip = reason != NULL || (container != NULL && container->action == ACTION_SKIP);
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

/* Selects an object that `user` needs. If it is skipped, the destination must have it. */
static void require(struct migration *run, struct item *user, struct item *needed)
{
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
        const char *network = json_text(device, json_object_get(device, "network") != NULL ? "network" : "parent");
        if (str_eq(json_text(device, "type"), "nic") && json_object_get(run->networks, network) == NULL) {
            require(run, item, find_source(run, ITEM_NETWORK, item->project, network));
        }
        require(run, item, plan_attached_volume(run, item, device));
    }
    require_each(run, item, ITEM_PROFILE, json_object_get(item->record, "profiles"));
    require_each(run, item, ITEM_PROJECT, json_object_get(item->record, "projects"));
    require_listed(run, item, ITEM_ACL, item_setting(item, "security.acls"));
    for (size_t i = 0; i < sizeof zone_keys / sizeof *zone_keys; i++) {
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
    return str_eq(json_text(pool, "driver"), "ceph");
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
    if (item->kind == ITEM_FORWARD && has_namesake(run, item, false)) {
        item_refuse(item, "Another member has a forward for this address, but covey allows only one. Skip the others.");
    }
    item->existing = find_counterpart(run, item, NULL);
    if (item->existing == NULL) { /* a new project comes with an empty default profile */
        item->action = item->kind == ITEM_PROFILE && str_eq(item->name, "default") ? ACTION_REPLACE : ACTION_CREATE;
    } else if (item->kind == ITEM_NETWORK && !str_eq(json_text(item->existing->record, "status"), "Created")) {
        item->action = ACTION_RESUME;
    } else if (item->kind == ITEM_IMAGE || item->kind == ITEM_GROUP || translate_matches(run, item)) {
        item->action = ACTION_KEEP;
    } else if (!has_same_features(run, item)) {
        item_refuse(item, "The destination has a project of this name with different features.* keys.");
    } else if (cli_switch(run->cli, "keep-existing")) {
        item->action = ACTION_KEEP;
        item_note(item, "The destination's version has different settings.");
    } else if (is_replaceable(item->existing)) {
        item->action = ACTION_REPLACE;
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

int plan_make(struct migration *run, struct error *err)
{
    struct item **items = run->source.items;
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
        if ((item->kind == ITEM_FORWARD || item->kind == ITEM_RECORD) && item->action == ACTION_UNSELECTED) {
            item->action = find_container(run, item)->action;
        }
        if (item->kind == ITEM_INSTANCE) {
            join_volumes(run, item);
        }
        if (item->kind == ITEM_FORWARD || item->kind == ITEM_VOLUME || item->kind == ITEM_INSTANCE) {
            item->member = translate_member(run, item->location);
        }
    }
    for (size_t i = 0; i < run->source.count; i++) {
        if (items[i]->action == ACTION_CREATE) {
            translate_item(run, items[i]);
            (items[i]->kind == ITEM_VOLUME || items[i]->kind == ITEM_INSTANCE ? decide_copy : decide_object)(run,
                                                                                                             items[i]);
        }
    }
    pin_groups(run);
    for (size_t i = 0; i < run->source.count; i++) {
        if (item_is_written(items[i])) {
            checks_apply(run, items[i]);
        }
    }
    return STATUS_OK;
}

/* ---- output ---- */

static void print_details(const struct migration *run, const struct item *item)
{
    const size_t snapshots = json_array_size(json_object_get(item->record, "snapshots"));
    if (item->kind == ITEM_CERTIFICATE) {
        printf("  (%s)", json_text(item->record, "name"));
    }
    if (item->kind == ITEM_INSTANCE && item_is_written(item)) {
        printf("  (%s, %zu snapshot%s)", json_text(item->record, "status"), snapshots, snapshots == 1 ? "" : "s");
    }
    if (item->kind == ITEM_VOLUME && json_object_get(run->pools, item->parent) != NULL && item_is_written(item)) {
        printf("  to pool %s", translate_name(run->pools, item->parent));
    }
    if (item->member != NULL && item_is_written(item)) {
        printf("  on %s", item->member);
    }
    if (item->leader != item && item_is_written(item)) {
        printf("  together with %s", item->leader->label);
    }
}

size_t plan_print(const struct migration *run)
{
    static const char *const verbs[] = {[ACTION_SKIP] = "skip",
                                        [ACTION_KEEP] = "exists",
                                        [ACTION_CREATE] = "create",
                                        [ACTION_REPLACE] = "replace",
                                        [ACTION_RESUME] = "resume"};
    size_t refused = 0, k = 0;
    json_t *text = NULL;
    printf("Plan for migrating from %s %s at %s:\n", json_text(run->source.environment, "server"),
           json_text(run->source.environment, "server_version"), run->url);
    for (size_t i = 0; i < run->source.count; i++) {
        const struct item *item = run->source.items[i];
        if (item->action == ACTION_UNSELECTED) {
            continue;
        }
        refused += json_array_size(item->problems) > 0;
        printf("  %-8s %s", json_array_size(item->problems) > 0 ? "REFUSE" : verbs[item->action], item->label);
        print_details(run, item);
        putchar('\n');
        json_array_foreach(item->problems, k, text)
        {
            printf("             Problem: %s\n", json_string_value(text));
        }
        json_array_foreach(item->notes, k, text)
        {
            printf("             %s\n", json_string_value(text));
        }
    }
    fflush(stdout);
    return refused;
}
