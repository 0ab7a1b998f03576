/* Lists the backups in a target, and finds the one that an argument names. */
#include "client/cli/commands/backup.h"
#include "client/cli/commands/commands.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/remote.h"
#include "server/model/bucket_rules.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { ID_DIGITS = 10, DIGEST_SIZE = 65 };

/* A short name for a key, which is too long to read or to type. */
static const char *id_of(const json_t *backup, char digest[DIGEST_SIZE])
{
    sha256_hex(json_text(backup, "key"), strlen(json_text(backup, "key")), digest);
    digest[ID_DIGITS] = '\0';
    return digest;
}

/* INSTANCE or POOL/VOLUME. The caller frees it. */
static char *name_of(const json_t *backup)
{
    const char *pool = json_text(backup, "pool");
    return xasprintf("%s%s%s", pool, *pool != '\0' ? "/" : "", json_text(backup, "name"));
}

static bool is_named(const json_t *backup, const char *name)
{
    char *own = name_of(backup);
    const bool same = str_eq(own, name);
    free(own);
    return same;
}

/* The caller releases *backups. */
static int fetch_backups(struct covey_client *client, const char *target, json_t **backups, struct error *err)
{
    json_t *response = NULL;
    if (client_call(client, "BackupTargets/ListStoredBackups", json_pack("{s:s}", "backup_target", target), &response,
                    err) != STATUS_OK) {
        return (int)err->code;
    }
    *backups = json_incref(json_object_get(response, "backups"));
    json_decref(response);
    return STATUS_OK;
}

struct scope {
    const char *project, *of_volumes;
};

/* A project may use the volumes of the default project. One that no longer exists counts as having its own. */
static struct scope scope_of(struct covey_client *client, const char *project)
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
    return (struct scope){project, own ? project : "default"};
}

static bool is_in(const json_t *backup, struct scope scope)
{
    const char *project = json_text(backup, "project");
    return str_eq(project, scope.project) ||
           (str_eq(json_text(backup, "kind"), "volume") && str_eq(project, scope.of_volumes));
}

/* ---- finding one ---- */

static const char *time_in_key(const json_t *backup)
{
    return strrchr(json_text(backup, "key"), '/'); /* the rest sorts by time */
}

static int choose_backup(const json_t *backups, const char *text, struct scope scope, const json_t **out,
                         struct error *err)
{
    const char *project = scope.project;
    const json_t *one = NULL, *newest = NULL;
    bool has_several_clusters = false;
    size_t i = 0;
    json_array_foreach(backups, i, one)
    {
        char id[DIGEST_SIZE];
        if (str_eq(id_of(one, id), text)) {
            *out = one;
            return STATUS_OK;
        }
        if (project != NULL && is_in(one, scope) && is_named(one, text)) {
            has_several_clusters = has_several_clusters ||
                                   (newest != NULL && !str_eq(json_text(one, "cluster"), json_text(newest, "cluster")));
            newest = newest == NULL || strcmp(time_in_key(one), time_in_key(newest)) > 0 ? one : newest;
        }
    }
    if (has_several_clusters) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Several clusters have backups of \"%s\"; give an ID from \"covey backup list\"", text);
    }
    *out = newest;
    if (newest != NULL) {
        return STATUS_OK;
    }
    return project != NULL
               ? error_set(err, STATUS_NOT_FOUND,
                           "The target has no backup with the ID \"%s\", and none of that name in the project \"%s\"",
                           text, project)
               : error_set(err, STATUS_NOT_FOUND,
                           "The target has no backup with the ID or key \"%s\"; see \"covey backup list\"", text);
}

static int resolve_key(struct cli *cli, struct covey_client *client, enum backup_argument kind, json_t *request,
                       struct error *err)
{
    struct arena arena;
    struct stored_name unused;
    arena_init(&arena);
    const bool is_key = stored_parse(cli->argv[1], &arena, &unused);
    arena_clear(&arena);
    const bool may_be_id = strlen(cli->argv[1]) == ID_DIGITS && strspn(cli->argv[1], "0123456789abcdef") == ID_DIGITS;
    if (is_key || (kind == BACKUP_OR_ANY_TEXT && !may_be_id)) {
        return STATUS_OK;
    }
    json_t *backups = NULL;
    const json_t *found = NULL;
    const char *project = *cli_project(cli, client) != '\0' ? cli_project(cli, client) : "default";
    if (fetch_backups(client, json_text(request, "backup_target"), &backups, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct error missing = ERROR_INIT;
    int status = choose_backup(backups, cli->argv[1], scope_of(client, kind == BACKUP_OR_NEWEST ? project : NULL),
                               &found, &missing);
    if (status == STATUS_OK) {
        json_object_set(request, "key", json_object_get(found, "key"));
    } else if (kind == BACKUP_OR_ANY_TEXT) {
        status = STATUS_OK;
    } else {
        *err = missing;
    }
    json_decref(backups);
    return status;
}

json_t *backup_request(struct cli *cli, enum backup_argument second, struct covey_client **client, struct error *err)
{
    char *target = NULL;
    if (cli_resolve(cli, cli->argv[0], client, &target, err) != STATUS_OK) {
        return NULL;
    }
    json_t *request = json_pack("{s:s}", "backup_target", target);
    free(target);
    if (request == NULL ||
        (second != BACKUP_UNNAMED && json_object_set_new(request, "key", json_string(cli->argv[1])) != 0)) {
        error_set(err, STATUS_INVALID_ARGUMENT, "The arguments must be valid UTF-8");
    } else if (second == BACKUP_UNNAMED || resolve_key(cli, *client, second, request, err) == STATUS_OK) {
        return request;
    }
    json_decref(request);
    return NULL;
}

/* ---- the list ---- */

static const char *size_of(const json_t *backup, char out[CLI_DECIMAL_SIZE])
{
    return str_eq(json_text(backup, "format"), "restic")
               ? "shared"
               : cli_decimal_size(json_integer_value(json_object_get(backup, "size")), out);
}

static void fill_with_keys(struct table *table, const json_t *backups)
{
    static const char *const headers[] = {"KIND", "PROJECT", "NAME", "CREATED AT", "SIZE", "KEY"};
    const json_t *one = NULL;
    size_t i = 0;
    table_init(table, headers, sizeof headers / sizeof *headers);
    json_array_foreach(backups, i, one)
    {
        char created[CLI_SHORT_TIME_SIZE], size[CLI_DECIMAL_SIZE], *name = name_of(one);
        cli_minute_time(json_text(one, "created_at"), created);
        table_add(table, json_text(one, "kind"), json_text(one, "project"), name, created, size_of(one, size),
                  json_text(one, "key"));
        free(name);
    }
}

/* Returns the keys that the last verification found to be damaged, as the keys of a new object. */
static json_t *fetch_damaged(struct covey_client *client, const char *target, const json_t *backups)
{
    json_t *damaged = json_object(), *response = NULL, *one = NULL, *key = NULL;
    struct error err = ERROR_INIT;
    bool has_restic = false;
    size_t i = 0, k = 0;
    json_array_foreach(backups, i, one)
    {
        has_restic = has_restic || str_eq(json_text(one, "format"), "restic");
    }
    if (has_restic && client_call(client, "BackupRepositories/ListBackupRepositories",
                                  json_pack("{s:s}", "backup_target", target), &response, &err) != STATUS_OK) {
        fprintf(stderr, "Damaged backups are not marked: %s\n", err.text);
    }
    json_array_foreach(json_object_get(response, "repositories"), i, one)
    {
        json_array_foreach(json_object_get(one, "damaged"), k, key)
        {
            json_object_set_new(damaged, json_string_value(key), json_true());
        }
    }
    json_decref(response);
    return damaged;
}

static void fill_for_people(struct table *table, const json_t *backups, const json_t *damaged)
{
    static const char *const headers[] = {"ID", "KIND", "PROJECT", "NAME", "CREATED AT", "SIZE", "NOTE", "CLUSTER"};
    const char *first = json_text(json_array_get(backups, 0), "cluster");
    const bool has_one_cluster =
        str_eq(first, json_text(json_array_get(backups, json_array_size(backups) - 1), "cluster"));
    const json_t *one = NULL;
    size_t i = 0;
    table_init(table, headers, sizeof headers / sizeof *headers - has_one_cluster);
    json_array_foreach(backups, i, one)
    {
        if (str_eq(json_text(one, "kind"), "configuration")) {
            continue;
        }
        char id[DIGEST_SIZE], created[CLI_SHORT_TIME_SIZE], size[CLI_DECIMAL_SIZE];
        char *name = name_of(one), *cluster = xasprintf("%.8s", json_text(one, "cluster"));
        const bool scheduled = json_is_true(json_object_get(one, "scheduled"));
        const char *note = scheduled ? "scheduled" : "manual";
        if (str_eq(json_text(one, "consistency"), "crash")) {
            note = scheduled ? "scheduled, crash-consistent" : "manual, crash-consistent";
        }
        cli_minute_time(json_text(one, "created_at"), created);
        const char *const cells[] = {id_of(one, id),
                                     json_text(one, "kind"),
                                     json_text(one, "project"),
                                     name,
                                     created,
                                     size_of(one, size),
                                     json_object_get(damaged, json_text(one, "key")) != NULL ? "DAMAGED" : note,
                                     cluster};
        table_add_row(table, cells);
        free(cluster);
        free(name);
    }
}

static json_t *filter_backups(const json_t *backups, struct scope scope, const char *name)
{
    json_t *kept = json_array(), *one = NULL;
    size_t i = 0;
    json_array_foreach(backups, i, one)
    {
        if ((str_empty(scope.project) || is_in(one, scope)) && (name == NULL || is_named(one, name))) {
            json_array_append(kept, one);
        }
    }
    return kept;
}

int run_backup_list(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    json_t *request =
        cli_check_format(cli, err) == STATUS_OK ? backup_request(cli, BACKUP_UNNAMED, &client, err) : NULL;
    const char *target = json_text(request, "backup_target"), *format = cli_flag(cli, "format");
    json_t *all = NULL;
    if (request == NULL || fetch_backups(client, target, &all, err) != STATUS_OK) {
        json_decref(request);
        return (int)err->code;
    }
    json_t *backups =
        filter_backups(all, scope_of(client, cli_flag(cli, "project")), cli->argc > 1 ? cli->argv[1] : NULL);
    struct table table;
    if (isatty(STDOUT_FILENO) && (format == NULL || str_eq(format, "table"))) { /* scripts read the keys */
        json_t *damaged = fetch_damaged(client, target, backups);
        fill_for_people(&table, backups, damaged);
        json_decref(damaged);
    } else {
        fill_with_keys(&table, backups);
    }
    const int status = cli_print(cli, &table, backups, err);
    table_free(&table);
    json_decref(backups);
    json_decref(all);
    json_decref(request);
    return status;
}

/* ---- deleting ---- */

/* Returns the key of the instance's backup that a volume's belongs to, or NULL. The caller frees it. */
static char *find_set(struct covey_client *client, const json_t *request)
{
    const char *key = json_text(request, "key");
    json_t *backups = NULL, *one = NULL;
    char *set = NULL;
    size_t i = 0;
    if (!str_prefix(key + strcspn(key, "/"), "/volume/") ||
        fetch_backups(client, json_text(request, "backup_target"), &backups, ERROR_IGNORED) != STATUS_OK) {
        return NULL;
    }
    json_array_foreach(backups, i, one)
    {
        if (set == NULL && str_eq(json_text(one, "key"), key) && *json_text(one, "set") != '\0') {
            set = xstrdup(json_text(one, "set"));
        }
    }
    json_decref(backups);
    return set;
}

int run_backup_delete(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    json_t *request = backup_request(cli, BACKUP_EXACT, &client, err);
    if (request == NULL) {
        return (int)err->code;
    }
    char *set = find_set(client, request);
    const int status = client_call(client, "BackupTargets/DeleteStoredBackup", request, NULL, err);
    if (status == STATUS_OK && set != NULL) {
        fprintf(stderr, "Warning: the backup %s now lacks this volume\n", set);
    }
    free(set);
    return status;
}
