/* The connection and the stored state of a restore. See restore.h. */
#include "client/cli/commands/copies/restore.h"

#include "client/cli/core/call.h"
#include "client/cli/core/remote.h"
#include "client/cli/core/terminal.h"
#include <stdlib.h>

json_t *restore_own(struct restore *run, json_t *value)
{
    json_array_append_new(run->owned, value);
    return value;
}

json_t *restore_call(struct restore *run, const char *method, json_t *request, struct error *err)
{
    json_t *response = NULL;
    return client_call(run->client, method, request, &response, err) == STATUS_OK ? restore_own(run, response) : NULL;
}

int restore_change(struct restore *run, const char *method, json_t *request, struct error *err)
{
    if (run->calls != NULL) {
        restore_record(run, method, request);
        return STATUS_OK;
    }
    const json_t *response = restore_call(run, method, request, err);
    if (response == NULL) {
        return (int)err->code;
    }
    const json_t *wrapped = json_object_get(response, "operation"), *operation = wrapped != NULL ? wrapped : response;
    return *json_text(operation, "id") != '\0' ? cli_wait(run->cli, run->client, operation, NULL, err) : STATUS_OK;
}

int restore_open(struct cli *cli, struct restore *run, struct error *err)
{
    char *target = NULL;
    *run = (struct restore){.cli = cli, .owned = json_array()};
    arena_init(&run->arena);
    run->failed = restore_own(run, json_array());
    run->warned = restore_own(run, json_object());
    if (cli_resolve(cli, cli->argc > 0 ? cli->argv[0] : NULL, &run->client, &target, err) != STATUS_OK) {
        return (int)err->code;
    }
    run->target = arena_strdup(&run->arena, target != NULL ? target : "");
    free(target);
    run->server = restore_call(run, "Server/GetServer", json_pack("{s:s}", "reveal", "*"), err);
    if (run->server == NULL) {
        return (int)err->code;
    }
    const char *stored = json_text(json_object_get(run->server, "config"), RESTORE_KEY);
    run->clustered = json_is_true(json_object_get(json_object_get(run->server, "environment"), "server_clustered"));
    run->resumed = *stored != '\0';
    run->state = restore_own(run, run->resumed ? json_loads(stored, 0, NULL) : json_object());
    return json_is_object(run->state) ? STATUS_OK
                                      : error_set(err, STATUS_FAILED_PRECONDITION,
                                                  "No restore has written the server's key " RESTORE_KEY "; unset it");
}

void restore_close(struct restore *run)
{
    json_decref(run->owned);
    arena_clear(&run->arena);
}

int restore_save(struct restore *run, struct error *err)
{
    char *text = json_object_size(run->state) > 0 ? json_dumps(run->state, JSON_COMPACT) : xstrdup("");
    json_t *request = json_pack("{s:{s:s}, s:s}", "config", RESTORE_KEY, text, "update_mask", "config");
    free(text);
    return restore_change(run, "Server/UpdateServer", request, err);
}

const char *restore_label(struct restore *run, const char *kind, const json_t *record)
{
    const char *project = json_text(record, "project"), *parent = json_text(record, "parent");
    const bool shows_project = *project != '\0' && !str_eq(project, "default");
    return arena_printf(&run->arena, "%s %s%s%s%s%s%s", kind, shows_project ? project : "", shows_project ? "/" : "",
                        parent, *parent != '\0' ? "/" : "", json_text(record, "name"),
                        json_text(record, "listen_address"));
}

void restore_report(struct restore *run, const char *label, struct error *err)
{
    line_fprintf(stderr, "Failed: %s: %s\n", label, err->text);
    run->failures++;
    json_array_append_new(run->failed, json_string(label));
    *err = (struct error)ERROR_INIT;
}

void restore_note(struct restore *run, const char *label, const json_t *note, enum note_origin origin)
{
    const char *text = arena_printf(&run->arena, "%s: %s", label, json_text(note, "text"));
    if (!json_is_true(json_object_get(note, "incomplete"))) {
        if (json_object_get(run->warned, text) == NULL) {
            line_fprintf(stderr, "Warning: %s\n", text);
        }
        json_object_set_new(run->warned, text, json_true());
        return;
    }
    if (json_object_get(run->state, "omitted") == NULL) {
        json_object_set_new(run->state, "omitted", json_object());
    }
    const char *volume = str_eq(json_text(note, "missing_kind"), "volume") ? json_text(note, "missing_name") : "";
    json_object_set_new(
        json_object_get(run->state, "omitted"), text,
        json_pack("{s:s, s:s, s:b}", "label", label, "volume", volume, "of_choice", origin == NOTE_OF_CHOICE));
}

bool restore_forget_omissions(struct restore *run, const char *label, bool only_of_choice)
{
    json_t *omitted = json_object_get(run->state, "omitted"), *one = NULL;
    const size_t count = json_object_size(omitted);
    const char *text = NULL;
    void *next = NULL;
    json_object_foreach_safe(omitted, next, text, one)
    {
        if (str_eq(json_text(one, "label"), label) &&
            (!only_of_choice || json_is_true(json_object_get(one, "of_choice")))) {
            json_object_del(omitted, text);
        }
    }
    return json_object_size(omitted) < count;
}

size_t restore_print_omissions(const struct restore *run)
{
    json_t *omitted = json_object_get(run->state, "omitted");
    for (void *at = json_object_iter(omitted); at != NULL; at = json_object_iter_next(omitted, at)) {
        line_fprintf(stderr, "Incomplete: %s\n", json_object_iter_key(at));
    }
    return json_object_size(omitted);
}

void restore_warn(struct restore *run, const char *label, const json_t *notes)
{
    const json_t *note = NULL;
    size_t i = 0;
    json_array_foreach(notes, i, note)
    {
        if (!json_is_true(json_object_get(note, "incomplete"))) {
            restore_note(run, label, note, NOTE_OF_CHOICE);
        }
    }
}

const char *restore_member(const struct restore *run, const char *old)
{
    return json_text(json_object_get(run->state, "members"), old);
}
