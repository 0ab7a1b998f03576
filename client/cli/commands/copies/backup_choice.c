/* See backup_choice.h. */
#include "client/cli/commands/copies/backup_choice.h"

#include "client/cli/commands/copies/recover.h"
#include "client/cli/core/call.h"
#include "client/cli/core/remote.h"
#include "proto/core/hint.h"
#include "server/model/backups/catalog_restore.h"
#include <string.h>

enum { CONFIGURATION_FORMAT = 1, NS_PER_MS = 1000 * 1000 };

/* ---- the list ---- */

/* Version 0.3 knows only which restic backups are damaged. */
static void add_older_verdicts(struct covey_client *client, const char *target, json_t *backups)
{
    json_t *response = NULL, *one = NULL, *key = NULL;
    struct error err = ERROR_INIT;
    bool is_needed = false;
    size_t i = 0, k = 0;
    json_array_foreach(backups, i, one)
    {
        is_needed = is_needed || (str_eq(json_text(one, "format"), "restic") && *json_text(one, "verdict") == '\0');
    }
    if (is_needed && client_call(client, "BackupRepositories/ListBackupRepositories",
                                 json_pack("{s:s}", "backup_target", target), &response, &err) != STATUS_OK) {
        fprintf(stderr, "Warning: the results of the last verification are unknown: %s\n", err.text);
    }
    json_t *damaged = json_object();
    json_array_foreach(json_object_get(response, "repositories"), i, one)
    {
        json_array_foreach(json_object_get(one, "damaged"), k, key)
        {
            json_object_set_new(damaged, json_string_value(key), json_true());
        }
    }
    json_array_foreach(backups, i, one)
    {
        if (json_object_get(damaged, json_text(one, "key")) != NULL) {
            json_object_set_new(one, "verdict", json_string(verdict_name(VERDICT_DAMAGED)));
        }
    }
    json_decref(damaged);
    json_decref(response);
}

int backup_fetch_list(struct covey_client *client, const char *target, json_t **backups, struct error *err)
{
    json_t *response = NULL;
    *backups = NULL;
    if (client_call(client, "BackupTargets/ListStoredBackups", json_pack("{s:s}", "backup_target", target), &response,
                    err) != STATUS_OK) {
        return (int)err->code;
    }
    *backups = json_incref(json_object_get(response, "backups"));
    json_decref(response);
    add_older_verdicts(client, target, *backups);
    return STATUS_OK;
}

const char *backup_project_of_volumes(struct covey_client *client, const char *project)
{
    json_t *record = NULL;
    bool own = true;
    if (!str_empty(project) && !str_eq(project, "default") &&
        client_call(client, "Projects/GetProject", json_pack("{s:s}", "name", project), &record, ERROR_IGNORED) ==
            STATUS_OK) {
        const char *value = json_text(json_object_get(record, "config"), "features.storage.volumes");
        own = *value == '\0' || parse_bool(value, &own) != 0 || own;
    }
    json_decref(record);
    return own ? project : "default";
}

const char *backup_target_of(const json_t *backup, const char *requested)
{
    return *json_text(backup, "backup_target") != '\0' ? json_text(backup, "backup_target") : requested;
}

/* ---- the catalog of an older server ---- */

struct local_catalog {
    struct arena arena;
    json_t *records; /* the StoredBackup at the index of each of the catalog's backups */
    struct backup_catalog catalog;
};

/* local_catalog_close() follows always. */
static int local_catalog_open(struct covey_client *client, const char *target, struct local_catalog *local,
                              struct error *err)
{
    json_t *listed = NULL, *one = NULL;
    *local = (struct local_catalog){.records = json_array()};
    arena_init(&local->arena);
    *err = (struct error)ERROR_INIT;
    if (backup_fetch_list(client, target, &listed, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct stored *backups = arena_alloc(&local->arena, (json_array_size(listed) + 1) * sizeof *backups);
    size_t i = 0, count = 0;
    json_array_foreach(listed, i, one)
    {
        const bool is_damaged = str_eq(json_text(one, "verdict"), verdict_name(VERDICT_DAMAGED));
        backups[count] = (struct stored){.key = json_text(one, "key"),
                                         .verdict = {is_damaged ? VERDICT_DAMAGED : VERDICT_NOT_CHECKED, ""}};
        if (stored_parse(backups[count].key, &local->arena, &backups[count].name)) {
            json_array_append(local->records, one);
            count++;
        }
    }
    json_decref(listed);
    local->catalog = catalog_build(backups, count, time_unix_ns() / NS_PER_MS, &local->arena);
    return STATUS_OK;
}

static void local_catalog_close(struct local_catalog *local)
{
    json_decref(local->records);
    arena_clear(&local->arena);
}

/* Returns NULL for NULL. */
static json_t *record_of(const struct local_catalog *local, const struct stored *backup)
{
    return backup != NULL ? json_array_get(local->records, (size_t)(backup - local->catalog.backups)) : NULL;
}

static json_t *notes_to_json(const struct catalog_notes *notes)
{
    json_t *list = json_array();
    for (size_t i = 0; i < notes->count; i++) {
        json_array_append_new(
            list, json_pack("{s:s, s:b}", "text", notes->items[i].text, "incomplete", notes->items[i].incomplete));
    }
    return list;
}

/* ---- one object ---- */

static int choose_here(struct local_catalog *local, struct covey_client *client, const char *project,
                       const char *source, json_t **chosen, struct error *err)
{
    const char *slash = strchr(source, '/');
    struct catalog_query query = {
        .wanted = {.cluster = "", .kind = STORED_INSTANCE, .project = project, .pool = "", .name = source},
        .before_ms = INT64_MAX,
        .least = CATALOG_OTHER_CLUSTER};
    if (slash != NULL) {
        query.wanted.kind = STORED_VOLUME;
        query.wanted.project = backup_project_of_volumes(client, project);
        query.wanted.pool = arena_strndup(&local->arena, source, (size_t)(slash - source));
        query.wanted.name = slash + 1;
    }
    const struct catalog_choice choice = catalog_choose(&local->catalog, &query, &local->arena);
    if (choice.backup == NULL) {
        return error_set(err, STATUS_NOT_FOUND, "The target has no backup of \"%s\" in the project \"%s\"", source,
                         project);
    }
    if (choice.rival != NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Several clusters have backups of \"%s\"; give an ID from \"covey backup list\"", source);
    }
    struct catalog_notes notes = {0};
    catalog_explain_choice(&choice, &notes, &local->arena);
    catalog_explain_backup(&local->catalog, choice.backup, &notes, &local->arena);
    *chosen = json_pack("{s:O, s:o}", "backup", record_of(local, choice.backup), "notes", notes_to_json(&notes));
    return STATUS_OK;
}

int backup_choose(struct covey_client *client, const char *target, const char *project, const char *source,
                  json_t **chosen, struct error *err)
{
    *chosen = NULL;
    int status = recover_call(
        client, "BackupTargets/ChooseStoredBackup",
        json_pack("{s:s, s:s, s:s}", "backup_target", target, "project", project, "source", source), chosen, err);
    if (status != STATUS_UNIMPLEMENTED) {
        return status;
    }
    struct local_catalog local;
    status = local_catalog_open(client, target, &local, err);
    if (status == STATUS_OK) {
        status = choose_here(&local, client, project, source, chosen, err);
    }
    local_catalog_close(&local);
    return status;
}

/* ---- a whole cluster ---- */

static int read_configuration(struct cli *cli, struct covey_client *client, const char *target, const json_t *backup,
                              json_t **configuration, struct error *err)
{
    const char *key = json_text(backup, "key");
    struct buf text = {0};
    const int status = cli_read_file(
        cli, client, "BackupTargets/ExportStoredBackup",
        json_pack("{s:s, s:s}", "backup_target", backup_target_of(backup, target), "key", key), &text, err);
    *configuration = json_loadb(text.len > 0 ? text.data : "", text.len, 0, NULL);
    buf_free(&text);
    if (status == STATUS_OK && json_integer_value(json_object_get(*configuration, "format")) != CONFIGURATION_FORMAT) {
        return error_set(err, STATUS_DATA_LOSS, "The backup %s is damaged, or needs a newer version of covey", key);
    }
    if (status == STATUS_FAILED_PRECONDITION || status == STATUS_DATA_LOSS) {
        error_prefix(err, "The configuration %s cannot be read", key);
        return error_hint(err, "to use an earlier one, give --before %s", json_text(backup, "created_at"));
    }
    return status;
}

static json_t *object_to_json(const struct local_catalog *local, const struct restored_object *object)
{
    json_t *former_names = json_array();
    for (size_t i = 0; i < object->former_name_count; i++) {
        json_array_append_new(former_names, json_string(object->former_names[i]));
    }
    return json_pack("{s:s, s:I, s:O*, s:b, s:o, s:o}", "kind", stored_kind_name(object->name.kind), "id",
                     (json_int_t)object->name.id, "backup", record_of(local, object->backup), "predecessor",
                     object->is_predecessor, "former_names", former_names, "notes", notes_to_json(&object->notes));
}

static int choose_cluster_here(struct local_catalog *local, struct cli *cli, struct covey_client *client,
                               const json_t *request, json_t **chosen, json_t **configuration, struct error *err)
{
    struct restore_query query = {.cluster = json_string_value(json_object_get(request, "cluster")),
                                  .before_ms = INT64_MAX,
                                  .configuration = json_string_value(json_object_get(request, "configuration"))};
    struct restore_choice choice = {0};
    int64_t before_ns = 0;
    if (time_parse_rfc3339(json_text(request, "before"), &before_ns) == 0) {
        query.before_ms = before_ns / NS_PER_MS + (before_ns % NS_PER_MS > 0);
    }
    if (catalog_choose_configuration(&local->catalog, &query, &local->arena, &choice, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *record = record_of(local, choice.configuration);
    if (read_configuration(cli, client, json_text(request, "backup_target"), record, configuration, err) != STATUS_OK ||
        catalog_choose_objects(&local->catalog, &query, *configuration, &local->arena, &choice, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *objects = json_array();
    for (size_t i = 0; i < choice.object_count; i++) {
        json_array_append_new(objects, object_to_json(local, &choice.objects[i]));
    }
    *chosen = json_pack("{s:O, s:o, s:o}", "configuration", record, "objects", objects, "notes",
                        notes_to_json(&choice.notes));
    return STATUS_OK;
}

int backup_choose_cluster(struct cli *cli, struct covey_client *client, json_t *request, json_t **chosen,
                          json_t **configuration, struct error *err)
{
    const char *target = json_text(request, "backup_target");
    *chosen = NULL;
    *configuration = NULL;
    int status = recover_call(client, "BackupTargets/ChooseClusterBackups", json_incref(request), chosen, err);
    if (status == STATUS_OK) {
        return read_configuration(cli, client, target, json_object_get(*chosen, "configuration"), configuration, err);
    }
    if (status != STATUS_UNIMPLEMENTED) {
        return status;
    }
    struct local_catalog local;
    status = local_catalog_open(client, target, &local, err);
    if (status == STATUS_OK) {
        status = choose_cluster_here(&local, cli, client, request, chosen, configuration, err);
    }
    local_catalog_close(&local);
    return status;
}
