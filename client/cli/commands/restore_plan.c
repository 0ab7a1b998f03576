/* Decides what a restore takes from the bucket, and on which members. See restore.h. */
#include "client/cli/commands/restore.h"

#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "proto/core/hint.h"
#include <string.h>

enum {
    CATALOG_FORMAT = 1,
    SERVER_ID_DIGITS = 16, /* the ID of a cluster is a UUID, unless it has kept that of its first member */
};

static json_int_t number_of(const json_t *object, const char *key)
{
    return json_integer_value(json_object_get(object, key));
}

static int64_t created_ns(const json_t *backup)
{
    int64_t ns = 0;
    return time_parse_rfc3339(json_text(backup, "created_at"), &ns) == 0 ? ns : 0;
}

/* ---- the catalog ---- */

static int read_before(struct restore *run, int64_t *before_ns, struct error *err)
{
    const char *flag = cli_flag(run->cli, "backup-before"),
               *text = flag != NULL ? flag : json_text(run->state, "before");
    *before_ns = INT64_MAX;
    if ((flag != NULL || *text != '\0') && time_parse_rfc3339(text, before_ns) != 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "--before must be a time such as 2026-03-01T12:00:00Z");
    }
    json_object_set_new(run->state, "before", json_string(text));
    return STATUS_OK;
}

static bool is_server_id(const char *cluster)
{
    return strlen(cluster) == SERVER_ID_DIGITS;
}

static int refuse_several(const char *one, const char *other, struct error *err)
{
    return error_set(err, STATUS_INVALID_ARGUMENT,
                     "The target has backups of several clusters, such as %s and %s: choose one with --cluster", one,
                     other);
}

/* Returns the catalog's entry in the list, or NULL. A repetition stays with the catalog that it has begun with. *rival
 * is a second ID in the target that may be the cluster's former one. */
static const json_t *choose_catalog(struct restore *run, const json_t *backups, int64_t before_ns, const char **rival,
                                    struct error *err)
{
    const char *flag = cli_flag(run->cli, "backup-cluster"), *begun = json_text(run->state, "configuration");
    const json_t *chosen = NULL, *one = NULL;
    size_t i = 0;
    json_array_foreach(backups, i, one)
    {
        const char *cluster = json_text(one, "cluster");
        if (!str_eq(json_text(one, "kind"), "configuration") || (flag != NULL && !str_prefix(cluster, flag)) ||
            (run->resumed ? !str_eq(json_text(one, "key"), begun) : created_ns(one) >= before_ns)) {
            continue;
        }
        const char *before = chosen != NULL ? json_text(chosen, "cluster") : cluster;
        if (!str_eq(cluster, before) && !str_eq(cluster, *rival)) {
            if (*rival != NULL || is_server_id(cluster) == is_server_id(before)) {
                refuse_several(before, cluster, err);
                return NULL;
            }
            *rival = is_server_id(cluster) ? cluster : before;
        }
        if (str_eq(cluster, *rival)) {
            continue;
        }
        chosen = one; /* the keys of a cluster's catalogs are ordered by time */
    }
    if (chosen == NULL && run->resumed) {
        error_set(err, STATUS_FAILED_PRECONDITION,
                  "This cluster has an unconfirmed restore of another backup: %s. To abandon it, unset " RESTORE_KEY,
                  begun);
    } else if (chosen == NULL) {
        error_set(err, STATUS_NOT_FOUND, "The target has no %sbackup of a cluster's configuration",
                  flag != NULL || before_ns != INT64_MAX ? "matching " : "");
    }
    return chosen;
}

static int read_catalog(struct restore *run, const json_t *entry, struct error *err)
{
    const char *key = json_text(entry, "key");
    struct buf text = {0};
    const int status = cli_read_file(run->cli, run->client, "BackupTargets/ExportStoredBackup",
                                     json_pack("{s:s, s:s}", "backup_target", run->target, "key", key), &text, err);
    run->catalog = restore_own(run, json_loadb(text.len > 0 ? text.data : "", text.len, 0, NULL));
    buf_free(&text);
    if (status == STATUS_OK && number_of(run->catalog, "format") != CATALOG_FORMAT) {
        return error_set(err, STATUS_DATA_LOSS, "The backup %s is damaged, or needs a newer version of covey", key);
    }
    if (status == STATUS_FAILED_PRECONDITION || status == STATUS_DATA_LOSS) {
        error_prefix(err, "The configuration %s cannot be read", key);
        return error_hint(err, "to use an earlier one, give --before %s", json_text(entry, "created_at"));
    }
    json_object_set_new(run->state, "configuration", json_string(key));
    return status;
}

/* ---- this cluster ---- */

static bool has_named(const json_t *records, const char *field, const char *name)
{
    for (size_t i = 0; i < json_array_size(records); i++) {
        const json_t *one = json_array_get(records, i);
        if (str_eq(field != NULL ? json_text(one, field) : json_string_value(one), name)) {
            return true;
        }
    }
    return false;
}

static int check_empty(struct restore *run, struct error *err)
{
    const json_t *instances = restore_call(run, "Instances/ListInstances", json_pack("{s:b}", "all-projects", 1), err);
    if (instances == NULL) {
        return (int)err->code;
    }
    return json_array_size(json_object_get(instances, "urls")) == 0
               ? STATUS_OK
               : error_set(err, STATUS_FAILED_PRECONDITION,
                           "This cluster has instances. Restore into a new cluster, or use \"covey backup recover\"");
}

static int check_pools(struct restore *run, struct error *err)
{
    const json_t *pools = restore_call(run, "StoragePools/ListStoragePools", json_pack("{s:i}", "recursion", 1), err);
    const json_t *one = NULL;
    const char *missing = "";
    size_t i = 0;
    if (pools == NULL) {
        return (int)err->code;
    }
    json_array_foreach(json_object_get(run->catalog, "pools"), i, one)
    {
        if (!has_named(json_object_get(pools, "pools"), "name", json_text(one, "name"))) {
            missing = arena_printf(&run->arena, "%s%s%s (was %s)", missing, *missing != '\0' ? ", " : "",
                                   json_text(one, "name"), json_text(one, "driver"));
        }
    }
    return *missing == '\0' ? STATUS_OK
                            : error_set(err, STATUS_FAILED_PRECONDITION,
                                        "Create these storage pools first, with any driver: %s", missing);
}

static int read_members(struct restore *run, struct error *err)
{
    run->members = restore_own(run, run->clustered ? json_array() : json_pack("[s]", ""));
    if (!run->clustered) {
        return STATUS_OK;
    }
    const json_t *list = restore_call(run, "Cluster/ListMembers", json_pack("{s:i}", "recursion", 1), err), *one = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(list, "members"), i, one)
    {
        json_array_append(run->members, json_object_get(one, "server_name"));
    }
    return list != NULL ? STATUS_OK : (int)err->code;
}

static int apply_member_flags(struct restore *run, json_t *mapping, struct error *err)
{
    const char *flags[CLI_FLAGS_MAX];
    const size_t count = cli_flag_list(run->cli, "backup-member", flags, CLI_FLAGS_MAX);
    for (size_t i = 0; i < count; i++) {
        const size_t len = strcspn(flags[i], "=");
        const char *old = arena_strndup(&run->arena, flags[i], len);
        if (flags[i][len] == '\0' || !has_named(json_object_get(run->catalog, "members"), "name", old) ||
            !has_named(run->members, NULL, flags[i] + len + 1)) {
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "--member %s: must be OLD=NEW, with a member of the old cluster and one of this cluster",
                             flags[i]);
        }
        json_object_set_new(mapping, old, json_string(flags[i] + len + 1));
    }
    return STATUS_OK;
}

/* The member that stands for the fewest old ones. */
static json_t *least_used_member(const struct restore *run, json_t *mapping)
{
    json_t *best = NULL, *member = NULL, *mapped = NULL;
    const char *old = NULL;
    size_t i = 0, best_uses = SIZE_MAX;
    json_array_foreach(run->members, i, member)
    {
        size_t uses = 0;
        json_object_foreach(mapping, old, mapped)
        {
            uses += json_equal(mapped, member) != 0;
        }
        if (uses < best_uses) {
            best = member;
            best_uses = uses;
        }
    }
    return best;
}

/* What was together stays together: an instance needs its volumes, and a standard bridge ends at its host. */
static int map_members(struct restore *run, struct error *err)
{
    json_t *mapping = json_object(), *one = NULL;
    size_t i = 0;
    json_object_update(mapping, json_object_get(run->state, "members"));
    json_object_set_new(run->state, "members", mapping);
    if (read_members(run, err) != STATUS_OK || apply_member_flags(run, mapping, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (int by_name = 1; by_name >= 0; by_name--) {
        json_array_foreach(json_object_get(run->catalog, "members"), i, one)
        {
            const char *old = json_text(one, "name");
            if (json_object_get(mapping, old) == NULL && (!by_name || has_named(run->members, NULL, old))) {
                json_object_set(mapping, old, by_name ? json_object_get(one, "name") : least_used_member(run, mapping));
            }
        }
    }
    return STATUS_OK;
}

/* ---- instances and volumes ---- */

static const char *id_key(struct restore *run, json_int_t id)
{
    return arena_printf(&run->arena, "%" JSON_INTEGER_FORMAT, id);
}

static const char *name_key(struct restore *run, const json_t *object, const char *pool_field)
{
    return arena_printf(&run->arena, "%s/%s/%s", json_text(object, "project"), json_text(object, pool_field),
                        json_text(object, "name"));
}

static void keep_newest(json_t *newest, const char *key, json_t *backup)
{
    const json_t *known = json_object_get(newest, key);
    if (known == NULL || created_ns(backup) > created_ns(known)) {
        json_object_set(newest, key, backup);
    }
}

static bool is_listed_object(struct restore *run, const json_t *backup)
{
    const bool is_volume = str_eq(json_text(backup, "kind"), "volume");
    const json_t *one = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(run->catalog, is_volume ? "volumes" : "instances"), i, one)
    {
        if (number_of(one, "id") == number_of(backup, "source_id") &&
            str_eq(name_key(run, one, "parent"), name_key(run, backup, "pool"))) {
            return true;
        }
    }
    return false;
}

/* Version 0.2 did not record the former ID. It is that of the last server whose backups end before the cluster's begin,
 * and that has backed up one of the cluster's instances or volumes under the same row and name. */
static const char *find_former(struct restore *run, const json_t *backups, const char *cluster)
{
    json_t *newest = restore_own(run, json_object()), *related = restore_own(run, json_object()), *one = NULL;
    const json_t *best = NULL;
    const char *id = NULL;
    int64_t first_ns = INT64_MAX;
    size_t i = 0;
    json_array_foreach(backups, i, one)
    {
        id = json_text(one, "cluster");
        if (str_eq(id, cluster)) {
            first_ns = created_ns(one) < first_ns ? created_ns(one) : first_ns;
        } else if (is_server_id(id) && !is_server_id(cluster)) {
            keep_newest(newest, id, one);
            if (json_object_get(related, id) == NULL && is_listed_object(run, one)) {
                json_object_set(related, id, one);
            }
        }
    }
    json_object_foreach(newest, id, one)
    {
        if (json_object_get(related, id) != NULL && created_ns(one) < first_ns &&
            (best == NULL || created_ns(one) > created_ns(best))) {
            best = one;
        }
    }
    return best != NULL ? json_text(best, "cluster") : "";
}

/* Whether a clone of the first member has used the former ID after the cluster's first backup. */
static bool is_shared(const json_t *backups, const char *former, const char *cluster)
{
    const json_t *one = NULL;
    int64_t first_ns = INT64_MAX, last_ns = 0;
    size_t i = 0;
    json_array_foreach(backups, i, one)
    {
        const int64_t ns = created_ns(one);
        first_ns = str_eq(json_text(one, "cluster"), cluster) && ns < first_ns ? ns : first_ns;
        last_ns = str_eq(json_text(one, "cluster"), former) && ns > last_ns ? ns : last_ns;
    }
    return last_ns >= first_ns;
}

/* Completes the catalog's "former_cluster": the ID that the cluster had before `cluster enable`, or "". */
static int settle_former(struct restore *run, const json_t *backups, const char *cluster, const char *rival,
                         struct error *err)
{
    if (json_object_get(run->catalog, "former_cluster") == NULL) {
        json_object_set_new(run->catalog, "former_cluster", json_string(find_former(run, backups, cluster)));
    }
    if (is_shared(backups, json_text(run->catalog, "former_cluster"), cluster)) {
        json_object_set_new(run->catalog, "former_cluster", json_string(""));
    }
    return rival == NULL || str_eq(rival, json_text(run->catalog, "former_cluster"))
               ? STATUS_OK
               : refuse_several(rival, cluster, err);
}

/* Remembers another name, under which older backups of instances may attach the volume. */
static void note_former_name(struct restore *run, json_t *volume, const json_t *backup)
{
    const char *former = arena_printf(&run->arena, "%s/%s", json_text(backup, "pool"), json_text(backup, "name"));
    const char *now = arena_printf(&run->arena, "%s/%s", json_text(volume, "parent"), json_text(volume, "name"));
    if (!str_eq(former, now)) {
        json_object_update_recursive(volume, restore_own(run, json_pack("{s:{s:s}}", "former_names", former, now)));
    }
}

/* An object is found by its ID, which survives a rename. IDs of an earlier copy of the database may have been used
 * again, so they count only together with the name. The last resort is a deleted object of the same name. */
static void choose_backups(struct restore *run, json_t *objects, const char *kind, const json_t *backups,
                           const json_t *catalog, int64_t before_ns)
{
    json_t *by_id = restore_own(run, json_object()), *newest = restore_own(run, json_object()), *one = NULL;
    size_t i = 0;
    json_array_foreach(objects, i, one)
    {
        json_object_set(by_id, id_key(run, number_of(one, "id")), one);
    }
    json_array_foreach(backups, i, one)
    {
        if (!str_eq(json_text(one, "kind"), kind) || created_ns(one) >= before_ns ||
            (!str_eq(json_text(one, "cluster"), json_text(catalog, "cluster")) &&
             !str_eq(json_text(one, "cluster"), json_text(run->catalog, "former_cluster")))) {
            continue;
        }
        const char *id = id_key(run, number_of(one, "source_id")), *name = name_key(run, one, "pool");
        json_t *object = json_object_get(by_id, id);
        const bool is_its = object != NULL && (number_of(one, "epoch") == number_of(catalog, "epoch") ||
                                               str_eq(name, name_key(run, object, "parent")));
        keep_newest(newest, is_its ? id : name, one);
        if (is_its && str_eq(kind, "volume")) {
            note_former_name(run, object, one);
        }
    }
    json_array_foreach(objects, i, one)
    {
        json_t *own = json_object_get(newest, id_key(run, number_of(one, "id")));
        json_object_set(one, "backup", own != NULL ? own : json_object_get(newest, name_key(run, one, "parent")));
        json_object_set_new(one, "is_predecessor", json_boolean(own == NULL));
        json_object_set_new(one, "member", json_string(restore_member(run, json_text(one, "location"))));
    }
}

/* A repetition takes a volume that exists for the one that it has restored. */
static int check_volumes(struct restore *run, struct error *err)
{
    json_t *seen = restore_own(run, json_object()), *one = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(run->catalog, "volumes"), i, one)
    {
        const char *label = restore_label(run, "volume", one), *member = json_text(one, "member");
        const char *place = arena_printf(&run->arena, "%s %s", label, member);
        struct error absent = ERROR_INIT;
        if (json_object_get(one, "backup") == NULL) {
            continue;
        }
        if (json_object_get(seen, place) != NULL) {
            return error_set(err, STATUS_FAILED_PRECONDITION,
                             "The old members %s and %s each had a %s, and need different members here; see --member",
                             json_text(seen, place), json_text(one, "location"), label);
        }
        json_object_set(seen, place, json_object_get(one, "location"));
        if (!run->resumed &&
            restore_call(run, "StorageVolumes/GetStorageVolume", restore_volume_request(one), &absent) != NULL) {
            return error_set(err, STATUS_FAILED_PRECONDITION, "This cluster already has a %s; delete or rename it",
                             label);
        }
    }
    return STATUS_OK;
}

static const char *project_of_volumes(const struct restore *run, const char *name)
{
    const json_t *project = NULL;
    size_t i = 0;
    bool own = false;
    json_array_foreach(json_object_get(run->catalog, "projects"), i, project)
    {
        if (str_eq(json_text(project, "name"), name)) {
            parse_bool(json_text(json_object_get(project, "config"), "features.storage.volumes"), &own);
        }
    }
    return own ? name : "default";
}

json_t *restore_renamed_volumes(struct restore *run, const json_t *instance)
{
    const char *project = project_of_volumes(run, json_text(instance, "project"));
    json_t *renamed = json_object(), *one = NULL;
    size_t i = 0;
    /* The second pass removes the names that other volumes have taken since. */
    for (int pass = 0; pass == 0 || (pass == 1 && json_object_size(renamed) > 0); pass++) {
        json_array_foreach(json_object_get(run->catalog, "volumes"), i, one)
        {
            const char *location = json_text(one, "location");
            if (!str_eq(json_text(one, "project"), project) ||
                (*location != '\0' && !str_eq(location, json_text(instance, "location")))) {
                continue;
            }
            if (pass == 0) {
                json_object_update(renamed, json_object_get(one, "former_names"));
            } else {
                json_object_del(renamed,
                                arena_printf(&run->arena, "%s/%s", json_text(one, "parent"), json_text(one, "name")));
            }
        }
    }
    return renamed;
}

json_t *restore_volume_request(const json_t *volume)
{
    return json_pack("{s:s, s:s, s:s, s:s, s:s}", "project", json_text(volume, "project"), "pool",
                     json_text(volume, "parent"), "type", "custom", "name", json_text(volume, "name"), "target",
                     json_text(volume, "member"));
}

int restore_plan(struct restore *run, struct error *err)
{
    int64_t before_ns = 0;
    if (read_before(run, &before_ns, err) != STATUS_OK) {
        return (int)err->code;
    }
    const json_t *list =
        restore_call(run, "BackupTargets/ListStoredBackups", json_pack("{s:s}", "backup_target", run->target), err);
    const json_t *backups = json_object_get(list, "backups");
    const char *rival = NULL;
    const json_t *catalog = list != NULL ? choose_catalog(run, backups, before_ns, &rival, err) : NULL;
    if (catalog == NULL || read_catalog(run, catalog, err) != STATUS_OK ||
        settle_former(run, backups, json_text(catalog, "cluster"), rival, err) != STATUS_OK ||
        (!run->resumed && check_empty(run, err) != STATUS_OK) || check_pools(run, err) != STATUS_OK ||
        map_members(run, err) != STATUS_OK) {
        return (int)err->code;
    }
    choose_backups(run, json_object_get(run->catalog, "volumes"), "volume", backups, catalog, before_ns);
    choose_backups(run, json_object_get(run->catalog, "instances"), "instance", backups, catalog, before_ns);
    return check_volumes(run, err);
}

static size_t print_objects(struct restore *run, const char *field, const char *kind)
{
    const json_t *one = NULL;
    size_t i = 0, missing = 0;
    json_array_foreach(json_object_get(run->catalog, field), i, one)
    {
        const json_t *backup = json_object_get(one, "backup");
        const char *member = json_text(one, "member"), *label = restore_label(run, kind, one);
        char created[CLI_SHORT_TIME_SIZE];
        if (backup == NULL) {
            cli_say(run->cli, "  %s: NO BACKUP\n", label);
            missing++;
            continue;
        }
        cli_minute_time(json_text(backup, "created_at"), created);
        cli_say(run->cli, "  %s: backup of %s%s%s%s\n", label, created, *member != '\0' ? ", on " : "", member,
                json_is_true(json_object_get(one, "is_predecessor")) ? " (of an earlier one with this name)" : "");
    }
    return missing;
}

size_t restore_print_plan(struct restore *run)
{
    static const char *const lists[][2] = {{"projects", "Projects"},
                                           {"profiles", "Profiles"},
                                           {"networks", "Networks"},
                                           {"acls", "ACLs"},
                                           {"zones", "DNS zones"},
                                           {"forwards", "Forwards"},
                                           {"load_balancers", "Load balancers"},
                                           {"auth_groups", "Groups with roles"}};
    cli_say(run->cli, "Configuration: %s\n", json_text(run->state, "configuration"));
    for (size_t i = 0; i < sizeof lists / sizeof *lists; i++) {
        const json_t *list = json_object_get(run->catalog, lists[i][0]);
        if (list != NULL) {
            cli_say(run->cli, "  %s: %zu\n", lists[i][1], json_array_size(list));
        }
    }
    if (json_object_get(run->catalog, "auth_groups") == NULL) {
        fprintf(stderr,
                "Warning: version 0.2 has stored this configuration without groups and roles; create them again\n");
    }
    cli_say(run->cli, "Volumes and instances:\n");
    const size_t volumes = print_objects(run, "volumes", "volume");
    return volumes + print_objects(run, "instances", "instance");
}
