/* Lists the backups in a target, and finds the one that an argument names. */
#include "client/cli/commands/commands.h"
#include "client/cli/commands/copies/backup.h"
#include "client/cli/commands/copies/backup_choice.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/remote.h"
#include "client/cli/core/terminal.h"
#include "server/model/backups/bucket_rules.h"
#include "server/model/backups/consistency.h"

#include <stdcountof.h>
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

/* ---- finding one ---- */

/* Sets the request's key if a backup has this ID. */
static int find_by_id(struct covey_client *client, const char *text, json_t *request, bool *found, struct error *err)
{
    json_t *backups = NULL, *one = NULL;
    size_t i = 0;
    *found = false;
    if (strlen(text) != ID_DIGITS || strspn(text, "0123456789abcdef") != ID_DIGITS) {
        return STATUS_OK;
    }
    if (backup_fetch_list(client, json_text(request, "backup_target"), &backups, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_array_foreach(backups, i, one)
    {
        char id[DIGEST_SIZE];
        if (!*found && str_eq(id_of(one, id), text)) {
            json_object_set(request, "key", json_object_get(one, "key"));
            *found = true;
        }
    }
    json_decref(backups);
    return STATUS_OK;
}

static int find_by_name(struct cli *cli, struct covey_client *client, json_t *request, struct error *err)
{
    const char *project = *cli_project(cli, client) != '\0' ? cli_project(cli, client) : "default";
    json_t *chosen = NULL, *note = NULL;
    size_t i = 0;
    if (backup_choose(client, json_text(request, "backup_target"), project, cli->argv[1], &chosen, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_array_foreach(json_object_get(chosen, "notes"), i, note)
    {
        line_fprintf(stderr, "Warning: %s\n", json_text(note, "text"));
    }
    json_object_set(request, "key", json_object_get(json_object_get(chosen, "backup"), "key"));
    json_decref(chosen);
    return STATUS_OK;
}

static int resolve_key(struct cli *cli, struct covey_client *client, enum backup_argument kind, json_t *request,
                       struct error *err)
{
    struct arena arena;
    struct stored_name unused;
    arena_init(&arena);
    bool found = stored_parse(cli->argv[1], &arena, &unused);
    arena_clear(&arena);
    if (!found && find_by_id(client, cli->argv[1], request, &found, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (found || kind == BACKUP_OR_ANY_TEXT) {
        return STATUS_OK;
    }
    if (kind == BACKUP_OR_NEWEST) {
        return find_by_name(cli, client, request, err);
    }
    return error_set(err, STATUS_NOT_FOUND,
                     "The target has no backup with the ID or key \"%s\"; see \"covey backup list\"", cli->argv[1]);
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
    table_init(table, headers, countof(headers));
    json_array_foreach(backups, i, one)
    {
        char created[CLI_SHORT_TIME_SIZE], size[CLI_DECIMAL_SIZE], *name = name_of(one);
        cli_minute_time(json_text(one, "created_at"), created);
        table_add(table, json_text(one, "kind"), json_text(one, "project"), name, created, size_of(one, size),
                  json_text(one, "key"));
        free(name);
    }
}

static bool is_set(const json_t *backup, const char *field)
{
    return json_is_true(json_object_get(backup, field));
}

static bool is_damaged(const json_t *backup)
{
    return str_eq(json_text(backup, "verdict"), "damaged");
}

/* Most backups are not checked yet. A line after the table counts them, which keeps the table narrow. */
static const char *verdict_of(const json_t *backup)
{
    if (is_damaged(backup)) {
        return "DAMAGED";
    }
    if (is_set(backup, "verdict_failed")) {
        return "UNREADABLE";
    }
    return str_eq(json_text(backup, "verdict"), "good") ? "good" : "";
}

static void add_remark(struct buf *remarks, bool applies, const char *text)
{
    if (applies && *text != '\0') {
        buf_printf(remarks, "%s%s", remarks->len > 0 ? ", " : "", text);
    }
}

/* Appends the reservations about a backup, in a few words each. */
static void add_remarks(struct buf *remarks, const json_t *backup)
{
    add_remark(remarks, is_set(backup, "future"), "time in the future");
    add_remark(remarks, json_integer_value(json_object_get(backup, "missing_volumes")) > 0, "incomplete set");
    add_remark(remarks, is_set(backup, "damaged_volumes"), "damaged volume");
    add_remark(remarks, str_eq(json_text(backup, "rehearsal"), "failed"), "failed its rehearsal");
    add_remark(remarks, true, consistency_remark(json_text(backup, "consistency")));
    if (*json_text(backup, "omitted") != '\0') {
        add_remark(remarks, true, "without ");
        buf_puts(remarks, json_text(backup, "omitted"));
    }
}

static void fill_for_people(struct table *table, const json_t *backups)
{
    static const char *const headers[] = {"ID", "KIND", "PROJECT", "NAME", "CREATED AT", "SIZE", "NOTE", "CLUSTER"};
    const char *first = json_text(json_array_get(backups, 0), "cluster");
    const bool has_one_cluster =
        str_eq(first, json_text(json_array_get(backups, json_array_size(backups) - 1), "cluster"));
    const json_t *one = NULL;
    size_t i = 0;
    table_init(table, headers, countof(headers) - has_one_cluster);
    json_array_foreach(backups, i, one)
    {
        if (str_eq(json_text(one, "kind"), "configuration") && !is_damaged(one)) {
            continue;
        }
        char id[DIGEST_SIZE], created[CLI_SHORT_TIME_SIZE], size[CLI_DECIMAL_SIZE];
        char *name = name_of(one), *cluster = xasprintf("%.8s", json_text(one, "cluster"));
        struct buf note = {0};
        add_remark(&note, true, is_set(one, "scheduled") ? "scheduled" : "manual");
        add_remark(&note, true, verdict_of(one));
        add_remark(&note, *json_text(one, "hold") != '\0', "held");
        add_remark(&note, true, json_text(one, "superseded"));
        add_remarks(&note, one);
        cli_minute_time(json_text(one, "created_at"), created);
        const char *const cells[] = {id_of(one, id),
                                     json_text(one, "kind"),
                                     json_text(one, "project"),
                                     name,
                                     created,
                                     size_of(one, size),
                                     note.data,
                                     cluster};
        table_add_row(table, cells);
        buf_free(&note);
        free(cluster);
        free(name);
    }
}

static void print_reason(const char *label, const char *subject, const char *reason)
{
    char *shown = terminal_escaped(reason);
    line_fprintf(stderr, "%s: %s%s%s\n", label, subject, *subject != '\0' && *shown != '\0' ? ": " : "", shown);
    free(shown);
}

/* Prints what the table has no space for. The table with keys has fixed columns, which lack the remarks too. */
static void print_reasons(const json_t *backups, bool for_people)
{
    json_t *unchecked = json_object(); /* many backups share one reason */
    const json_t *one = NULL;
    size_t i = 0;
    fflush(stdout);
    json_array_foreach(backups, i, one)
    {
        char id[DIGEST_SIZE];
        const char *label = for_people ? id_of(one, id) : json_text(one, "key");
        const char *reason = json_text(one, "verdict_reason");
        struct buf remarks = {0};
        add_remarks(&remarks, one);
        if (!for_people && remarks.len > 0) {
            print_reason(label, "", remarks.data);
        }
        buf_free(&remarks);
        if (is_damaged(one)) {
            print_reason(label, "Damaged", reason);
        } else if (is_set(one, "verdict_failed") || (for_people && str_eq(json_text(one, "verdict"), "unchecked") &&
                                                     !str_eq(json_text(one, "kind"), "configuration"))) {
            const json_int_t count = json_integer_value(json_object_get(unchecked, reason));
            json_object_set_new(unchecked, reason, json_integer(count + 1));
        }
        if (*json_text(one, "hold_reason") != '\0') {
            print_reason(label, "Held", json_text(one, "hold_reason"));
        }
    }
    const char *reason = NULL;
    json_object_foreach(unchecked, reason, one)
    {
        char *label = xasprintf("Not checked (%" JSON_INTEGER_FORMAT ")", json_integer_value(one));
        print_reason(label, "", reason);
        free(label);
    }
    json_decref(unchecked);
}

/* The table with keys has no column for the marks. Another cluster's backups are evident from their keys. */
static void print_superseded(const json_t *backups, const char *target, bool for_people)
{
    const json_t *one = NULL;
    size_t i = 0, count = 0;
    json_array_foreach(backups, i, one)
    {
        const char *mark = json_text(one, "superseded");
        if (*mark == '\0' || str_eq(mark, "other-cluster")) {
            continue;
        }
        count++;
        if (!for_people) {
            print_reason(json_text(one, "key"), "Superseded", mark);
        }
    }
    if (count > 0) {
        fprintf(stderr, "Superseded (%zu): \"covey backup clean %s\" deletes such backups\n", count, target);
    }
}

static json_t *filter_backups(struct covey_client *client, const json_t *backups, const char *project, const char *name)
{
    const char *of_volumes = backup_project_of_volumes(client, project);
    json_t *kept = json_array(), *one = NULL;
    size_t i = 0;
    json_array_foreach(backups, i, one)
    {
        const bool is_volume = str_eq(json_text(one, "kind"), "volume");
        const char *wanted = is_volume ? of_volumes : project;
        const bool is_made_as = (str_empty(project) || str_eq(json_text(one, "project"), project) ||
                                 str_eq(json_text(one, "project"), wanted)) &&
                                (name == NULL || is_named(one, name));
        const bool is_owned = (str_empty(project) || str_eq(json_text(one, "owner_project"), wanted)) &&
                              (name == NULL || str_eq(json_text(one, "owner"), name));
        if (is_made_as || is_owned) {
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
    if (request == NULL || backup_fetch_list(client, target, &all, err) != STATUS_OK) {
        json_decref(request);
        return (int)err->code;
    }
    json_t *backups = filter_backups(client, all, cli_flag(cli, "project"), cli->argc > 1 ? cli->argv[1] : NULL);
    const bool is_table = format == NULL || str_eq(format, "table");
    const bool for_people = is_table && isatty(STDOUT_FILENO); /* scripts read the keys */
    struct table table;
    if (for_people) {
        fill_for_people(&table, backups);
    } else {
        fill_with_keys(&table, backups);
    }
    const int status = cli_print(cli, &table, backups, err);
    if (status == STATUS_OK && is_table) {
        print_reasons(backups, for_people);
        print_superseded(backups, target, for_people);
    }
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
        backup_fetch_list(client, json_text(request, "backup_target"), &backups, ERROR_IGNORED) != STATUS_OK) {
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
