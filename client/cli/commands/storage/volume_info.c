/* storage volume info: a volume's disk usage, snapshots and backups. */
#include "client/cli/commands/noun.h"
#include "client/cli/commands/usage.h"
#include "client/cli/core/call.h"
#include "client/cli/core/host_call.h"
#include "client/cli/core/output.h"

#include "client/cli/core/terminal.h"
#include "proto/core/cleanup.h"
#include "server/model/backups/consistency.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

static void print_size(const char *what, const json_t *usage, const char *key, bool also_none, const char *note)
{
    int64_t bytes = json_integer_value(json_object_get(usage, key));
    if (json_is_object(usage) && (bytes > 0 || also_none)) {
        char *text = cli_bytes((double)bytes);
        line_printf("%s: %s%s\n", what, text, note);
        free(text);
    }
}

static void print_volume(const json_t *volume, const json_t *state)
{
    const json_t *usage = json_object_get(state, "usage");
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    const char *description = json_text(volume, "description"), *location = json_text(volume, "location");
    line_printf("Name: %s\n", json_text(volume, "name"));
    if (description[0] != '\0') {
        line_printf("Description: %s\n", description);
    }
    line_printf("Type: %s\nContent type: %s\n", json_text(volume, "type"), json_text(volume, "content_type"));
    if (location[0] != '\0' && strcmp(location, "none") != 0) {
        printf("Location: %s\n", location);
    }
    print_size("Usage", usage, "used", true, cli_age_note(state, &arena));
    print_size("Total", usage, "total", false, "");
}

static void print_table(const char *title, struct table *table)
{
    struct buf text = {0};
    table_sort(table);
    table_render(table, &text);
    printf("\n%s:\n%s", title, text.data);
    buf_free(&text);
    table_free(table);
}

enum { NOTE_BYTES_MAX = 1024 };

static void add_remark(char note[NOTE_BYTES_MAX], const char *prefix, const char *text)
{
    const size_t length = strlen(note);
    if (!str_empty(text)) {
        snprintf(note + length, NOTE_BYTES_MAX - length, "%s%s%s", length > 0 ? "; " : "", prefix, text);
    }
}

static const char *note_of(const json_t *copy, char note[NOTE_BYTES_MAX])
{
    *note = '\0';
    add_remark(note, "", consistency_remark(json_text(copy, "consistency")));
    add_remark(note, "without ", json_text(copy, "omitted"));
    add_remark(note, "", json_is_true(json_object_get(copy, "empty")) ? "empty" : "");
    add_remark(note, "", json_text(copy, "hold_reason"));
    return note;
}

/* The last column appears only if a snapshot or a backup needs it. */
static size_t count_columns(const json_t *copies, size_t all)
{
    for (size_t i = 0; i < json_array_size(copies); i++) {
        char note[NOTE_BYTES_MAX];
        if (!str_empty(note_of(json_array_get(copies, i), note))) {
            return all;
        }
    }
    return all - 1;
}

static void print_snapshots(const json_t *snapshots)
{
    static const char *const headers[] = {"NAME", "DESCRIPTION", "EXPIRES AT", "NOTE"};
    struct table table;
    json_t *one = NULL;
    size_t index = 0;
    table_init(&table, headers, count_columns(snapshots, countof(headers)));
    json_array_foreach(snapshots, index, one)
    {
        char expires[CLI_SHORT_TIME_SIZE], note[NOTE_BYTES_MAX];
        const char *name = json_text(one, "name"), *slash = strchr(name, '/');
        cli_local_time(json_text(one, "expires_at"), expires);
        table_add(&table, slash != NULL ? slash + 1 : name, json_text(one, "description"), expires, note_of(one, note));
    }
    print_table("Snapshots", &table);
}

static void print_backups(const json_t *backups)
{
    static const char *const headers[] = {"NAME", "TAKEN AT", "EXPIRES AT", "VOLUME ONLY", "OPTIMIZED STORAGE", "NOTE"};
    struct table table;
    json_t *one = NULL;
    size_t index = 0;
    table_init(&table, headers, count_columns(backups, countof(headers)));
    json_array_foreach(backups, index, one)
    {
        char taken[CLI_SHORT_TIME_SIZE], expires[CLI_SHORT_TIME_SIZE], note[NOTE_BYTES_MAX];
        cli_local_time(json_text(one, "created_at"), taken);
        cli_local_time(json_text(one, "expires_at"), expires);
        table_add(&table, json_text(one, "name"), taken, expires,
                  json_is_true(json_object_get(one, "volume_only")) ? "YES" : "NO",
                  json_is_true(json_object_get(one, "optimized_storage")) ? "YES" : "NO", note_of(one, note));
    }
    print_table("Backups", &table);
}

int volume_info(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    char *name = NULL;
    json_t *volume = NULL, *state = NULL, *snapshots = NULL, *backups = NULL;
    if (cli->volume != NULL || (cli->type != NULL && strcmp(cli->type, "image") == 0)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Only instance or custom volumes are supported");
    }
    if (noun_resolve(cli, cli->command->noun, &client, &name, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status =
        cli_call(cli, client, "StorageVolumes/GetStorageVolume", json_pack("{s:s}", "name", name), &volume, err);
    if (status == STATUS_OK) {
        status = cli_call_host(cli, client, "StorageVolumes/GetStorageVolumeState", json_pack("{s:s}", "name", name),
                               &state, err);
    }
    cli->volume = name;
    if (status == STATUS_OK) {
        status = cli_call(cli, client, "StorageVolumes/ListStorageVolumeSnapshots", json_pack("{s:i}", "recursion", 1),
                          &snapshots, err);
    }
    if (status == STATUS_OK && cli->type == NULL) {
        status = cli_call(cli, client, "Backups/ListVolumeBackups", json_pack("{s:i}", "recursion", 1), &backups, err);
    }
    if (status == STATUS_OK) {
        print_volume(volume, state);
        if (state == NULL) {
            printf("Usage: unknown, because its member does not answer\n");
        }
        if (json_array_size(json_object_get(snapshots, "snapshots")) > 0) {
            print_snapshots(json_object_get(snapshots, "snapshots"));
        }
        if (json_array_size(json_object_get(backups, "backups")) > 0) {
            print_backups(json_object_get(backups, "backups"));
        }
    }
    json_decref(volume);
    json_decref(state);
    json_decref(snapshots);
    json_decref(backups);
    cli->volume = NULL;
    free(name);
    return status;
}
