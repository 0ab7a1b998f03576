/* Reads all objects of a server. LXD, Incus and covey return them in the same form. */
#include "client/cli/admin/migrate/migrate.h"

#include <stdlib.h>
#include <string.h>

enum { FINGERPRINT_SHOWN = 12 };

static const struct kind {
    const char *name;
    const char *key;        /* the field that names an object */
    const char *collection; /* below /1.0, or below the parent */
    const char *parents;    /* the collection of its parents, or NULL */
    const char *extension;  /* the API extension that a server needs to have such objects, or NULL */
    const char *feature;    /* the key that gives a project its own objects; NULL: they are outside of projects */
} kinds[ITEM_KINDS] = {
    [ITEM_GROUP] = {"group", "name", "cluster/groups", NULL, "clustering_groups"},
    [ITEM_PROJECT] = {"project", "name", "projects"},
    [ITEM_ZONE] = {"zone", "name", "network-zones", NULL, "network_dns", "features.networks.zones"},
    [ITEM_RECORD] = {"record", "name", "records", "network-zones", "network_dns_records", "features.networks.zones"},
    [ITEM_ACL] = {"acl", "name", "network-acls", NULL, "network_acl", "features.networks"},
    [ITEM_NETWORK] = {"network", "name", "networks", NULL, NULL, "features.networks"},
    [ITEM_FORWARD] = {"forward", "listen_address", "forwards", "networks", "network_forward"},
    [ITEM_CERTIFICATE] = {"certificate", "fingerprint", "certificates"},
    [ITEM_BUCKET] = {"bucket", "name", "buckets", "storage-pools", "storage_buckets", "features.storage.buckets"},
    [ITEM_VOLUME] = {"volume", "name", "volumes/custom", "storage-pools", NULL, "features.storage.volumes"},
    [ITEM_PROFILE] = {"profile", "name", "profiles", NULL, NULL, "features.profiles"},
    [ITEM_IMAGE] = {"image", "fingerprint", "images", NULL, NULL, "features.images"},
    [ITEM_ALIAS] = {"alias", "name", "images/aliases", NULL, NULL, "features.images"},
    [ITEM_INSTANCE] = {"instance", "name", "instances", NULL, NULL, ""}, /* every project has its own */
};

const char *item_setting(const struct item *item, const char *key)
{
    return json_text(json_object_get(item->record, "config"), key);
}

static void add_text(json_t *texts, const char *format, va_list args) __attribute__((format(printf, 2, 0)));
static void add_text(json_t *texts, const char *format, va_list args)
{
    char *text = NULL;
    if (vasprintf(&text, format, args) < 0) {
        core_oom();
    }
    const size_t count = json_array_size(texts);
    if (count == 0 || !str_eq(json_string_value(json_array_get(texts, count - 1)), text)) {
        json_array_append_new(texts, json_string_nocheck(text)); /* file names need not be UTF-8 */
    }
    free(text);
}

void item_note(struct item *item, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    add_text(item->notes, format, args);
    va_end(args);
}

void item_refuse(struct item *item, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    add_text(item->problems, format, args);
    va_end(args);
}

void item_differ(struct item *item, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    add_text(item->differences, format, args);
    va_end(args);
}

void item_remark(struct item *item, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    add_text(item->remarks, format, args);
    va_end(args);
}

bool item_has_data(const struct item *item)
{
    return item->kind == ITEM_INSTANCE || item->kind == ITEM_VOLUME;
}

enum write_phase item_phase(const struct item *item)
{
    if (item_has_data(item)) {
        return PHASE_DATA;
    }
    return item->kind > ITEM_FORWARD || item->action == ACTION_REPLACE ? PHASE_SETTINGS : PHASE_NETWORKS;
}

bool item_is_written(const struct item *item)
{
    return item->action == ACTION_CREATE || item->action == ACTION_REPLACE || item->action == ACTION_RESUME;
}

const char *item_path(struct migration *run, const struct server *server, const struct item *item, const char *suffix,
                      const char *member)
{
    const struct kind *kind = &kinds[item->kind];
    const bool mapped = server == &run->destination && item->wanted != NULL;
    struct buf path = {0};
    buf_puts(&path, "/1.0/");
    if (kind->parents != NULL) {
        buf_printf(&path, "%s/%s/", kind->parents,
                   migrate_escape(run, mapped ? translate_parent(run, item) : item->parent));
    }
    buf_puts(&path, kind->collection);
    if (suffix != NULL) {
        buf_printf(&path, "/%s%s", migrate_escape(run, item->name), suffix);
    }
    buf_printf(&path, "?project=%s", migrate_escape(run, item->project));
    if (!str_empty(member)) {
        buf_printf(&path, "&target=%s", migrate_escape(run, member));
    }
    const char *result = arena_strdup(&run->arena, path.data);
    buf_free(&path);
    return result;
}

const char *item_url(struct migration *run, const struct server *server, const struct item *item, const char *suffix)
{
    const char *member = server == &run->source ? item->location : item->member;
    return item_path(run, server, item, suffix, item->kind == ITEM_VOLUME ? member : NULL);
}

const char *snapshot_name(const json_t *snapshot)
{
    const char *name = json_text(snapshot, "name"), *slash = strrchr(name, '/');
    return slash != NULL ? slash + 1 : name;
}

json_t *inventory_snapshots(struct migration *run, struct server *server, const struct item *item, struct error *err)
{
    const char *path = arena_printf(&run->arena, "%s&recursion=1", item_url(run, server, item, "/snapshots"));
    return migrate_get(run, server, path, err);
}

int64_t snapshot_second(const json_t *snapshot, const char *field)
{
    int64_t seconds = 0;
    int32_t nanos = 0;
    return time_parse_rfc3339_parts(json_text(snapshot, field), &seconds, &nanos) == 0 && seconds > 0 ? seconds : 0;
}

int inventory_read_snapshots(struct migration *run, struct item *item, struct error *err)
{
    item->snapshots = inventory_snapshots(run, &run->source, item, err);
    return item->snapshots != NULL ? STATUS_OK : (int)err->code;
}

int inventory_reload(struct migration *run, struct item *item, struct error *err)
{
    json_t *record = migrate_get(run, &run->source, item_url(run, &run->source, item, ""), err);
    if (record == NULL) {
        return (int)err->code;
    }
    item->record = record;
    translate_item(run, item);
    return STATUS_OK;
}

static const char *index_key(struct migration *run, enum item_kind kind, const char *project, const char *parent,
                             const char *name)
{
    return arena_printf(&run->arena, "%d/%s/%s/%s", (int)kind, project, parent, name);
}

struct item *inventory_find(struct migration *run, const struct server *server, enum item_kind kind,
                            const char *project, const char *parent, const char *name, const char *location)
{
    json_t *position = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(server->index, index_key(run, kind, project, parent, name)), i, position)
    {
        struct item *item = server->items[json_integer_value(position)];
        if (str_empty(location) || str_empty(item->location) || str_eq(item->location, location)) {
            return item;
        }
    }
    return NULL;
}

static bool owns_objects(const json_t *project, enum item_kind kind)
{
    const char *feature = kinds[kind].feature;
    bool enabled = false;
    if (feature != NULL && parse_bool(json_text(json_object_get(project, "config"), feature), &enabled) != 0) {
        enabled = *feature == '\0';
    }
    if ((kind == ITEM_ZONE || kind == ITEM_RECORD) && owns_objects(project, ITEM_NETWORK)) {
        return true; /* as in LXD 5.0; see is_of_another_project() for Incus */
    }
    return enabled || str_eq(json_text(project, "name"), "default");
}

const char *inventory_owner(struct migration *run, const struct server *server, enum item_kind kind,
                            const char *project)
{
    const struct item *found = inventory_find(run, server, ITEM_PROJECT, "default", "", project, NULL);
    return found != NULL && owns_objects(found->record, kind) ? project : "default";
}

static const char *make_label(struct migration *run, const struct item *item)
{
    const bool in_default = str_eq(item->project, "default");
    const bool located = item->kind != ITEM_INSTANCE && !str_empty(item->location);
    const int shown = str_eq(kinds[item->kind].key, "fingerprint") ? FINGERPRINT_SHOWN : (int)strlen(item->name);
    return arena_printf(&run->arena, "%s/%s%s%s%s%.*s%s%s", kinds[item->kind].name, in_default ? "" : item->project,
                        in_default ? "" : "/", item->parent, str_empty(item->parent) ? "" : "/", shown, item->name,
                        located ? "@" : "", located ? item->location : "");
}

static struct item *add_item(struct migration *run, struct server *server, const struct item *place, json_t *record)
{
    struct item *item = arena_memdup(&run->arena, place, sizeof *place);
    item->record = record;
    item->name = json_text(record, kinds[item->kind].key);
    item->location = server->clustered ? json_text(record, "location") : "";
    item->label = make_label(run, item);
    item->notes = migrate_own(run, json_array());
    item->problems = migrate_own(run, json_array());
    item->differences = migrate_own(run, json_array());
    item->remarks = migrate_own(run, json_array());
    item->addresses = migrate_own(run, json_object());
    item->snapshots = json_object_get(record, "snapshots");
    item->leader = item;

    const char *key = index_key(run, item->kind, item->project, item->parent, item->name);
    if (json_object_get(server->index, key) == NULL) {
        json_object_set_new(server->index, key, json_array());
    }
    json_array_append_new(json_object_get(server->index, key), json_integer((json_int_t)server->count));
    server->items = arena_grow(&run->arena, server->items, server->count, sizeof(void *));
    server->items[server->count++] = item;
    return item;
}

/* Stores the configuration of a network as each member sees it in record["member_config"]. A standalone server has one
 * entry, named "". */
static int read_member_config(struct migration *run, struct server *server, struct item *network, struct error *err)
{
    json_t *all = json_object(), *member = NULL;
    const char *name = NULL;
    json_object_set_new(network->record, "member_config", all);
    if (!server->clustered) {
        json_object_set(all, "", json_object_get(network->record, "config"));
    }
    json_object_foreach(server->members, name, member)
    {
        const json_t *record = migrate_get(run, server, item_path(run, server, network, "", name), err);
        if (record == NULL) {
            return (int)err->code;
        }
        json_object_set(all, name, json_object_get(record, "config"));
    }
    return STATUS_OK;
}

/* Incus lists the zones of "default" for a project that has its own networks, but not its own zones. */
static bool is_of_another_project(const struct item *place, const json_t *record)
{
    const char *project = json_text(record, "project");
    return place->kind == ITEM_ZONE && *project != '\0' && !str_eq(project, place->project);
}

/* Reads the objects of one kind, project and parent. */
static int read_collection(struct migration *run, struct server *server, const struct item *place, struct error *err)
{
    const bool with_snapshots = place->kind == ITEM_INSTANCE && server == &run->source;
    const char *path = arena_printf(&run->arena, "%s&recursion=%d%s", item_path(run, server, place, NULL, NULL),
                                    with_snapshots ? 2 : 1,
                                    place->kind == ITEM_NETWORK || place->kind == ITEM_ZONE ? "&reveal=*" : "");
    json_t *records = migrate_get(run, server, path, err), *record = NULL;
    size_t i = 0;
    if (records == NULL) { /* some storage drivers have no buckets */
        return place->kind == ITEM_BUCKET && err->code == STATUS_FAILED_PRECONDITION ? STATUS_OK : (int)err->code;
    }
    json_array_foreach(records, i, record)
    {
        if (is_of_another_project(place, record)) {
            continue;
        }
        if (place->kind == ITEM_NETWORK && !json_is_true(json_object_get(record, "managed"))) {
            json_object_set(server->interfaces, json_text(record, "name"), record);
        } else if (place->kind != ITEM_VOLUME || strchr(json_text(record, "name"), '/') == NULL) { /* not a snapshot */
            struct item *item = add_item(run, server, place, record);
            if (item->kind == ITEM_NETWORK && server == &run->source &&
                read_member_config(run, server, item, err) != STATUS_OK) {
                return (int)err->code;
            }
        }
    }
    return STATUS_OK;
}

/* Returns the names of the parents whose objects of this kind are read in a project. */
static json_t *list_parents(struct migration *run, const struct server *server, enum item_kind kind,
                            const char *project)
{
    json_t *parents = migrate_own(run, kinds[kind].parents == NULL ? json_pack("[s]", "") : json_array()), *pool = NULL;
    const char *name = NULL;
    for (size_t i = 0; (kind == ITEM_FORWARD || kind == ITEM_RECORD) && i < server->count; i++) {
        const struct item *item = server->items[i];
        const bool has_forwards = item->kind == ITEM_NETWORK && str_eq(json_text(item->record, "type"), "bridge") &&
                                  str_eq(json_text(item->record, "status"), "Created");
        if ((kind == ITEM_FORWARD ? has_forwards : item->kind == ITEM_ZONE) && str_eq(item->project, project)) {
            json_array_append_new(parents, json_string(item->name));
        }
    }
    json_object_foreach(server->pools, name, pool)
    {
        if ((kind == ITEM_VOLUME || kind == ITEM_BUCKET) && !str_eq(json_text(pool, "status"), "Pending")) {
            json_array_append_new(parents, json_string(name));
        }
    }
    return parents;
}

static bool has_extension(const struct server *server, const char *name)
{
    json_t *extension = NULL;
    size_t i = 0;
    json_array_foreach(server->extensions, i, extension)
    {
        if (str_eq(json_string_value(extension), name)) {
            return true;
        }
    }
    return false;
}

static bool has_kind(const struct server *server, enum item_kind kind)
{
    return kinds[kind].extension == NULL ||
           (has_extension(server, kinds[kind].extension) && (kind != ITEM_GROUP || server->clustered));
}

static int read_kind(struct migration *run, struct server *server, enum item_kind kind, const json_t *projects,
                     struct error *err)
{
    json_t *project = NULL, *parent = NULL;
    size_t i = 0, k = 0;
    json_array_foreach(projects, i, project)
    {
        const json_t *parents =
            owns_objects(project, kind) ? list_parents(run, server, kind, json_text(project, "name")) : NULL;
        json_array_foreach(parents, k, parent)
        {
            const struct item place = {
                .kind = kind, .project = json_text(project, "name"), .parent = json_string_value(parent)};
            if (read_collection(run, server, &place, err) != STATUS_OK) {
                return (int)err->code;
            }
        }
    }
    return STATUS_OK;
}

static int read_by_name(struct migration *run, struct server *server, const char *path, const char *key, json_t *out,
                        struct error *err)
{
    json_t *records = migrate_get(run, server, path, err), *record = NULL;
    size_t i = 0;
    json_array_foreach(records, i, record)
    {
        json_object_set(out, json_text(record, key), record);
    }
    return records != NULL ? STATUS_OK : (int)err->code;
}

int inventory_connect(struct migration *run, struct server *server, struct error *err)
{
    const json_t *info = migrate_get(run, server, "/1.0", err);
    if (info == NULL) {
        return (int)err->code;
    }
    if (!str_eq(json_text(info, "auth"), "trusted")) {
        return error_set(err, STATUS_PERMISSION_DENIED, "The %s does not trust this client's certificate",
                         server->role);
    }
    server->environment = json_object_get(info, "environment");
    server->extensions = json_object_get(info, "api_extensions");
    server->config = json_object_get(info, "config");
    server->clustered = json_is_true(json_object_get(server->environment, "server_clustered"));
    server->members = migrate_own(run, json_object());
    server->pools = migrate_own(run, json_object());
    server->interfaces = migrate_own(run, json_object());
    server->leases = migrate_own(run, json_object());
    server->index = migrate_own(run, json_object());
    return STATUS_OK;
}

int inventory_read(struct migration *run, struct server *server, struct error *err)
{
    const json_t *projects = migrate_get(run, server, "/1.0/projects?recursion=1", err);
    if (projects == NULL ||
        read_by_name(run, server, "/1.0/storage-pools?recursion=1", "name", server->pools, err) != STATUS_OK ||
        (server->clustered && read_by_name(run, server, "/1.0/cluster/members?recursion=1", "server_name",
                                           server->members, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (server->clustered && has_extension(server, "instance_placement_groups")) {
        server->placement_groups = migrate_get(run, server, "/1.0/placement-groups?recursion=1&all-projects=true", err);
        if (server->placement_groups == NULL) {
            return (int)err->code;
        }
    }
    for (enum item_kind kind = 0; kind < ITEM_KINDS; kind++) {
        if (has_kind(server, kind) && read_kind(run, server, kind, projects, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (inventory_find(run, server, ITEM_PROJECT, "default", "", "default", NULL) == NULL) {
        return error_set(err, STATUS_PERMISSION_DENIED,
                         "The %s does not show the project \"default\": this client must not be restricted there",
                         server->role);
    }
    return STATUS_OK;
}
