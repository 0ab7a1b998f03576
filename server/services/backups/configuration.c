/* The cluster's configuration as one JSON document in a bucket, from which `covey backup restore` rebuilds the cluster
 * around its instances. It has the records as the API lists them, and says which instances and volumes exist. It is
 * stored before each backup, unless the bucket's newest one is the same and can be read. */
#include "bucket.h"

#include "backups.h"
#include "exclusions.h"
#include "listing.h"
#include "proto/core/json_text.h"
#include "server/cluster/backup_identity.h"
#include "server/core/base/cluster_calls.h"
#include "server/core/base/project.h"
#include "server/model/sql_values.h"
#include "server/model/storage/storage_keys.h"
#include "server/services/backups/maintenance/maintenance.h"
#include "server/services/backups/rehearse/rehearse.h"
#include "target.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

enum {
    CONFIGURATIONS_KEPT = 100,
};

/* ---- the records ---- */

static const struct listed {
    const char *field; /* of the response and of the configuration */
    const char *service, *method;
    const char *features[2]; /* any of these gives a project its own objects */
    const char *parents;     /* the earlier field with the objects that contain these, or NULL */
    const char *parent_field;
} lists[] = {
    {"profiles", "covey.v1.Profiles", "ListProfiles", {"features.profiles"}},
    {"acls", "covey.v1.NetworkAcls", "ListNetworkAcls", {"features.networks"}},
    {"networks", "covey.v1.Networks", "ListNetworks", {"features.networks"}},
    {"zones", "covey.v1.NetworkZones", "ListNetworkZones", {"features.networks", "features.networks.zones"}},
    {"records", "covey.v1.NetworkZones", "ListNetworkZoneRecords", .parents = "zones", .parent_field = "zone"},
    {"peers", "covey.v1.NetworkPeers", "ListNetworkPeers", .parents = "networks", .parent_field = "network"},
    {"forwards", "covey.v1.NetworkForwards", "ListNetworkForwards", .parents = "networks", .parent_field = "network"},
    {"load_balancers", "covey.v1.NetworkLoadBalancers", "ListNetworkLoadBalancers", .parents = "networks",
     .parent_field = "network"},
};

/* Appends the records to `out`, each with "project" and "parent". */
static int read_list(const struct listed *list, const char *project, const char *parent, json_t *out, struct error *err)
{
    struct arena arena;
    struct buf text = {0};
    ProtobufCMessage *response = NULL;
    arena_init(&arena);
    json_t *fields = json_pack("{s:s, s:i}", "project", project, "recursion", 1), *record = NULL;
    if (list->parent_field != NULL) {
        json_object_set_new(fields, list->parent_field, json_string(parent));
    }
    const ProtobufCMessage *request =
        codec_from_json(registry_method_by_name(list->service, list->method)->input, fields, &arena, err);
    const int status = request != NULL ? ask_cluster(NULL, list->service, list->method, request, &response, &arena, err)
                                       : (int)err->code;
    if (status == STATUS_OK) {
        codec_field_to_json(response, list->field, &text);
    }
    json_t *records = json_loadb(text.data != NULL ? text.data : "", text.len, 0, NULL);
    size_t i = 0;
    json_array_foreach(records, i, record)
    {
        json_object_del(record, "used_by");
        json_object_update_new(record, json_pack("{s:s, s:s}", "project", project, "parent", parent));
        const json_t *managed = json_object_get(record, "managed"); /* only networks have it */
        if (managed == NULL || (json_is_true(managed) && !str_eq(json_text(record, "status"), "Pending"))) {
            json_array_append(out, record);
        }
    }
    json_decref(records);
    json_decref(fields);
    buf_free(&text);
    arena_clear(&arena);
    return status;
}

static bool has_own(const json_t *project, const struct listed *list)
{
    bool own = str_eq(json_text(project, "name"), "default");
    for (size_t i = 0; i < 2 && !own && list->features[i] != NULL; i++) {
        parse_bool(json_text(json_object_get(project, "config"), list->features[i]), &own);
    }
    return own;
}

/* The parent has just been deleted, or its type has no such objects. */
static bool means_none(int status)
{
    return status == STATUS_NOT_FOUND || status == STATUS_INVALID_ARGUMENT || status == STATUS_FAILED_PRECONDITION;
}

static int read_lists(const struct listed *list, json_t *configuration, struct error *err)
{
    json_t *out = json_array(), *owner = NULL;
    size_t i = 0;
    json_object_set_new(configuration, list->field, out);
    json_array_foreach(json_object_get(configuration, list->parents != NULL ? list->parents : "projects"), i, owner)
    {
        const char *name = json_text(owner, "name");
        int status = STATUS_OK;
        if (list->parents != NULL) {
            status = read_list(list, json_text(owner, "project"), name, out, err);
        } else if (has_own(owner, list)) {
            status = read_list(list, name, "", out, err);
        }
        if (status != STATUS_OK && !(list->parents != NULL ? means_none(status) : status == STATUS_NOT_FOUND)) {
            return status;
        }
        *err = (struct error)ERROR_INIT;
    }
    return STATUS_OK;
}

static int read_rows(struct sql *sql, void *ud, struct error *err)
{
    static const struct {
        const char *field, *query;
    } tables[] = {
        {"members", "SELECT json_object('name', name) FROM nodes WHERE state <> " SQL_MEMBER_PENDING " ORDER BY name"},
        {"settings", "SELECT json_object('key', key, 'value', value) FROM config WHERE key LIKE 'backups.database.%'"
                     " OR key IN ('backups.compression_algorithm', 'core.timezone') ORDER BY key"},
        {"backup_targets",
         "SELECT json_object('name', value) FROM (SELECT value FROM instances_config WHERE key = 'backups.target'"
         " UNION SELECT value FROM profiles_config WHERE key = 'backups.target'"
         " UNION SELECT value FROM storage_volumes_config WHERE key = 'backups.target') used"
         " WHERE EXISTS (SELECT 1 FROM config c WHERE c.key IN ('backups.target.' || used.value || '.url',"
         " 'backups.target.' || used.value || '.directory')) ORDER BY value"},
        {"project_ids", "SELECT json_object('name', name, 'id', id, 'former_id', former_id, 'named_ns', named_at)"
                        " FROM projects ORDER BY id"},
        {"pools", "SELECT json_object('name', name, 'driver', driver) FROM storage_pools ORDER BY name"},
        {"network_member_config",
         "SELECT json_object('project', p.name, 'network', w.name, 'member', n.name, 'key', c.key, 'value', c.value)"
         " FROM networks_config c JOIN networks w ON w.id = c.network_id JOIN projects p ON p.id = w.project_id"
         " JOIN nodes n ON n.id = c.node_id ORDER BY w.id, n.name, c.key"},
        {"volumes",
         "SELECT json_object('id', v.id, 'created_ns', v.creation_date,"
         " 'project', p.name, 'parent', o.name, 'name', v.name, 'location',"
         " CASE WHEN o." POOL_REMOTE " THEN '' ELSE n.name END, 'description', v.description, 'content_type',"
         " json_extract('[\"filesystem\", \"block\", \"iso\"]', '$[' || v.content_type || ']'), 'config',"
         " json((SELECT json_group_object(key, value) FROM storage_volumes_config WHERE storage_volume_id = v.id"
         "  AND key NOT LIKE 'volatile.%'))) FROM storage_volumes v"
         " JOIN projects p ON p.id = v.project_id JOIN storage_pools o ON o.id = v.storage_pool_id"
         " JOIN nodes n ON n.id = v.node_id WHERE v.type = " SQL_VOLUME_CUSTOM " AND v.term = 0 ORDER BY v.id"},
        {"instances",
         "SELECT json_object('id', i.id, 'created_ns', i.creation_date,"
         " 'project', p.name, 'name', i.name, 'location', n.name,"
         " 'profiles', json((SELECT json_group_array(name) FROM (SELECT f.name FROM instances_profiles u"
         "  JOIN profiles f ON f.id = u.profile_id WHERE u.instance_id = i.id ORDER BY u.apply_order))),"
         " 'disks', json((SELECT json_group_array(disk) FROM (SELECT DISTINCT o.name || '/' || v.name AS disk"
         "  FROM instances_disks d JOIN storage_volumes v ON v.id = d.storage_volume_id"
         "  JOIN storage_pools o ON o.id = v.storage_pool_id WHERE d.instance_id = i.id ORDER BY 1))),"
         " 'runs', i.power IN ('starting', 'running', 'overdue'), 'addresses', json((SELECT json_group_object(device,"
         "  printf('%d.%d.%d.%d', ipv4 >> 24, ipv4 >> 16 & 255, ipv4 >> 8 & 255, ipv4 & 255)) FROM networks_addresses"
         "  WHERE instance_id = i.id AND fixed_ipv4 = '' AND ipv4 IS NOT NULL)))"
         " FROM instances i JOIN projects p ON p.id = i.project_id JOIN nodes n ON n.id = i.node_id"
         " WHERE i.phase = " SQL_PHASE_CREATED " ORDER BY i.id"},
    };
    for (size_t i = 0; i < countof(tables); i++) {
        json_t *rows = json_array();
        json_object_set_new(ud, tables[i].field, rows);
        struct sql_stmt *s = sql_query(sql, tables[i].query, "");
        while (sql_next(s)) {
            json_array_append_new(rows, json_loads(sql_text(s, 0), 0, NULL));
        }
        if (sql_done(s, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    struct arena arena;
    struct backup_identity identity;
    arena_init(&arena);
    const int status = backup_identity_read(sql, &arena, &identity, err);
    json_object_set_new(ud, "former_cluster", json_string(identity.former));
    arena_clear(&arena);
    if (status != STATUS_OK) {
        return status;
    }
    return backup_exclusions_record(sql, ud, err);
}

/* Identities without groups are left out, unless they are blocked, because every first login adds one. */
static int read_roles(json_t *configuration, struct error *err)
{
    static const struct {
        const char *field;
        struct listed list;
    } kinds[] = {{"auth_groups", {"groups", "covey.v1.AuthGroups", "ListAuthGroups"}},
                 {"provider_groups", {"provider_groups", "covey.v1.ProviderGroups", "ListProviderGroups"}},
                 {"identities", {"identities", "covey.v1.Identities", "ListIdentities"}}};
    for (size_t i = 0; i < countof(kinds); i++) {
        json_t *records = json_array();
        json_object_set_new(configuration, kinds[i].field, records);
        const int status = read_list(&kinds[i].list, "default", "", records, err);
        if (status != STATUS_OK && status != STATUS_FAILED_PRECONDITION) { /* a member does not know roles yet */
            return status;
        }
        *err = (struct error)ERROR_INIT;
    }
    json_t *all = json_object_get(configuration, "identities"), *kept = json_array(), *one = NULL;
    size_t i = 0;
    json_array_foreach(all, i, one)
    {
        if (json_array_size(json_object_get(one, "groups")) > 0 || json_is_true(json_object_get(one, "blocked"))) {
            json_array_append(kept, one);
        }
    }
    json_object_set_new(configuration, "identities", kept);
    return STATUS_OK;
}

/* The other lists are read for each project that remains. */
static int remove_rehearsals(json_t *configuration, struct error *err)
{
    static const struct {
        const char *list, *project_field;
    } lists_by_project[] = {
        {"projects", "name"}, {"project_ids", "name"}, {"instances", "project"}, {"volumes", "project"}};
    for (size_t i = 0; i < countof(lists_by_project); i++) {
        json_t *records = json_object_get(configuration, lists_by_project[i].list);
        for (size_t k = json_array_size(records); k-- > 0;) {
            const char *project = json_text(json_array_get(records, k), lists_by_project[i].project_field);
            bool temporary = false;
            if (backup_rehearsal_owns(project, &temporary, err) != STATUS_OK) {
                return (int)err->code;
            }
            if (temporary) {
                json_array_remove(records, k);
            }
        }
    }
    return STATUS_OK;
}

static int build_configuration(json_t *configuration, struct error *err)
{
    static const struct listed projects = {"projects", "covey.v1.Projects", "ListProjects"};
    static const struct listed groups = {"groups", "covey.v1.ClusterGroups", "ListClusterGroups"};
    json_object_update_new(configuration,
                           json_pack("{s:i, s:[], s:[]}", "format", CONFIGURATION_FORMAT, "projects", "groups"));
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_rows, configuration, NULL, err);
    if (status == STATUS_OK) {
        status = read_list(&projects, "default", "", json_object_get(configuration, "projects"), err);
    }
    if (status == STATUS_OK) {
        status = remove_rehearsals(configuration, err);
    }
    if (status == STATUS_OK && daemon_clustered(the_daemon)) {
        status = read_list(&groups, "default", "", json_object_get(configuration, "groups"), err);
    }
    for (size_t i = 0; i < countof(lists) && status == STATUS_OK; i++) {
        status = read_lists(&lists[i], configuration, err);
    }
    if (status == STATUS_OK) {
        status = read_roles(configuration, err);
    }
    return status == STATUS_OK ? STATUS_OK : error_prefix(err, "Failed to read the cluster's configuration");
}

/* ---- storing ---- */

static int compare_orders(const void *a, const void *b)
{
    const int64_t x = stored_order(a), y = stored_order(b);
    return (x > y) - (x < y);
}

/* A backup's order is usually the time of its request, so its configuration is the last one before it or the first one
 * after it. */
static bool is_beside_backup(const struct stored *by_order, size_t count, size_t i)
{
    return (i > 0 && by_order[i - 1].name.kind != STORED_CONFIGURATION) ||
           (i + 1 < count && by_order[i + 1].name.kind != STORED_CONFIGURATION);
}

/* Any client that may change a profile and request a backup can add configurations. Their number alone must therefore
 * not remove one that a backup needs. */
static int prune_configurations(const struct bucket *bucket, const struct stored_name *fresh, struct arena *arena,
                                struct error *err)
{
    struct stored *list = NULL;
    size_t count = 0, newer = 1;
    if (bucket_list(bucket, arena_printf(arena, "%s/", fresh->cluster), arena, &list, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (count > 0) {
        qsort(list, count, sizeof *list, compare_orders);
    }
    for (size_t i = count; i-- > 0;) {
        const struct stored_name *name = &list[i].name;
        if (name->kind == STORED_CONFIGURATION && stored_competes(fresh, name) &&
            name->created_ms < fresh->created_ms && ++newer > CONFIGURATIONS_KEPT &&
            !is_beside_backup(list, count, i) && bucket_delete(bucket, list[i].key, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int upload_text(struct op *op, const struct bucket *bucket, const struct stored_name *name, const char *text,
                       struct error *err)
{
    struct host_backup_upload file;
    const struct upload upload = {.op = op, .bucket = bucket, .member = daemon_id(the_daemon), .file = file.id};
    int status = host_backup_begin(the_daemon->host, &file, err);
    if (status == STATUS_OK) {
        status = host_backup_write(&file, text, strlen(text), err);
    }
    if (status == STATUS_OK) {
        status = upload_named(&upload, name, err);
    }
    host_backup_end(the_daemon->host, &file, false);
    return status;
}

/* With a wrong key, the backup would fail in restic, and leave a newest configuration that the right key cannot read.
 * `previous` is the newest one so far. */
static int check_new_key(const struct bucket *bucket, const struct stored *previous, struct arena *arena,
                         struct error *err)
{
    const struct stored *record = NULL;
    struct stored *list = NULL;
    size_t count = 0;
    if (bucket->format != BACKUP_FORMAT_RESTIC || !target_has_other_key(bucket, previous, arena)) {
        return STATUS_OK;
    }
    if (bucket_list(bucket, arena_printf(arena, "%s/", previous->name.cluster), arena, &list, &count, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        if (list[i].name.restic && (record == NULL || stored_order(&list[i]) > stored_order(record))) {
            record = &list[i];
        }
    }
    if (record == NULL || !target_has_other_key(bucket, record, arena)) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_FAILED_PRECONDITION,
                     "%s: No key in encryption_key opens its restic backups. To change the key, set NEW,OLD",
                     bucket->label);
}

/* `stored` was written with this text and with the present keys. If its bytes are wrong, it is written again, because
 * backups name it. If they cannot be read or replaced, *is_usable is false, and a new object must take its place. */
static int reuse_stored(struct op *op, const struct bucket *bucket, const struct stored *stored, const char *text,
                        bool *is_usable, struct error *err)
{
    struct object_check check;
    struct error why = ERROR_INIT;
    if (verify_object(op, bucket, stored, &check, err) != STATUS_OK) {
        return (int)err->code;
    }
    *is_usable = check.verdict.kind == VERDICT_GOOD;
    if (*is_usable) {
        return STATUS_OK;
    }
    log_warn("backup.configuration", "key=%s error=\"%s\"", stored->key, check.verdict.reason);
    if (check.verdict.kind == VERDICT_DAMAGED || check.needs_other_key) {
        *is_usable = upload_text(op, bucket, &stored->name, text, &why) == STATUS_OK &&
                     verdict_forget(bucket, stored, op_arena(op), &why) == STATUS_OK;
    }
    return STATUS_OK;
}

/* The time in the key is the order, because earlier versions take the last key for the newest. `newest` may be NULL. */
static int store_new(struct op *op, const struct bucket *bucket, const struct stored_name *newest,
                     struct stored_name *name, const char *text, struct error *err)
{
    if (newest != NULL && newest->created_ms >= name->created_ms) {
        name->created_ms = newest->created_ms + 1;
    }
    if (marks_next_order(bucket, name->created_ms, op_arena(op), &name->created_ms, err) != STATUS_OK) {
        return (int)err->code;
    }
    return upload_text(op, bucket, name, text, err);
}

/* Fills the empty `configuration`, and adds its key. */
static int store_if_changed(struct op *op, const struct bucket *bucket, json_t *configuration, struct error *err)
{
    struct arena *arena = op_arena(op);
    struct stored_name name = {.kind = STORED_CONFIGURATION,
                               .created_ms = time_unix_ns() / 1000000,
                               .scheduled = true,
                               .encrypted = *bucket->encryption_keys != '\0'};
    struct stored *list = NULL;
    size_t count = 0;
    if (upload_identify(&name, arena, err) != STATUS_OK ||
        bucket_list(bucket, stored_directory(&name, arena), arena, &list, &count, err) != STATUS_OK ||
        build_configuration(configuration, err) != STATUS_OK) {
        return (int)err->code;
    }
    char *text = json_dumps(configuration, JSON_INDENT(1) | JSON_SORT_KEYS);
    name.id = configuration_digest(bucket, text);
    const struct stored_name *newest = count > 0 ? &list[count - 1].name : NULL;
    bool same = newest != NULL && newest->id == name.id && newest->epoch == name.epoch;
    if (newest != NULL && (same ? reuse_stored(op, bucket, &list[count - 1], text, &same, err)
                                : check_new_key(bucket, &list[count - 1], arena, err)) != STATUS_OK) {
        free(text);
        return (int)err->code;
    }
    const int status = same ? STATUS_OK : store_new(op, bucket, newest, &name, text, err);
    json_object_set_new(configuration, "key", json_string(stored_key(same ? newest : &name, arena)));
    free(text);
    struct error pruning = ERROR_INIT;
    if (status == STATUS_OK && !same && count >= CONFIGURATIONS_KEPT &&
        prune_configurations(bucket, &name, arena, &pruning) != STATUS_OK) {
        log_warn("backup.prune", "error=\"%s\"", pruning.text); /* that must not prevent the backup itself */
    }
    return status;
}

/* The last attempt for a target. The backups that were requested before it began share its result. */
struct attempt {
    struct attempt *next;
    char *label;
    pthread_mutex_t lock; /* protects the rest, and is held during an attempt */
    int64_t began_ns;
    struct error result;
    json_t *configuration; /* of the last success */
};

static struct attempt *attempt_for(const struct bucket *bucket)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* protects the list, which only grows */
    static struct attempt *attempts;
    pthread_mutex_lock(&lock);
    struct attempt *attempt = attempts;
    while (attempt != NULL && !str_eq(attempt->label, bucket->label)) {
        attempt = attempt->next;
    }
    if (attempt == NULL) {
        attempt = xmalloc(sizeof *attempt);
        *attempt = (struct attempt){attempts, xstrdup(bucket->label), PTHREAD_MUTEX_INITIALIZER};
        attempts = attempt;
    }
    pthread_mutex_unlock(&lock);
    return attempt;
}

int configuration_store(struct op *op, const struct bucket *bucket, int64_t since_ns, struct error *err)
{
    struct attempt *attempt = attempt_for(bucket);
    pthread_mutex_lock(&attempt->lock);
    const int64_t now_ns = time_unix_ns();
    const struct error *last = &attempt->result;
    const bool concerned_its_run = last->code == STATUS_CANCELLED || last->code == STATUS_UNKNOWN || last->not_leader;
    if (attempt->began_ns <= since_ns || attempt->began_ns > now_ns || concerned_its_run) {
        attempt->began_ns = now_ns;
        attempt->result = (struct error)ERROR_INIT;
        json_t *configuration = json_object();
        if (store_if_changed(op, bucket, configuration, &attempt->result) == STATUS_OK) {
            json_decref(attempt->configuration);
            attempt->configuration = json_incref(configuration);
        }
        json_decref(configuration);
    }
    const int status = (int)last->code;
    if (status != STATUS_OK) {
        *err = *last;
    }
    pthread_mutex_unlock(&attempt->lock);
    return status;
}

json_t *configuration_copy(const struct bucket *bucket)
{
    struct attempt *attempt = attempt_for(bucket);
    pthread_mutex_lock(&attempt->lock);
    json_t *copy = json_deep_copy(attempt->configuration);
    pthread_mutex_unlock(&attempt->lock);
    return copy;
}
