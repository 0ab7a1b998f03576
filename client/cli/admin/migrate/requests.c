/* Requests to either server, waiting for their operations, and progress output. */
#include "client/cli/admin/migrate/migrate.h"
#include "client/cli/core/terminal.h"

#include "proto/core/url.h"
#include <ctype.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    OPERATION_WAIT_S_MAX = 7 * 24 * 3600, /* the first copy of a large volume can take days */
    UNREACHABLE_TRIES_MAX = 60,           /* one per second, while an operation is awaited */
    SENDER_POLLS_MAX = 30,                /* of a second each, after the destination has finished */
    CODE_SUCCESS = 200,                   /* lower status codes of an operation are not final */
    PROGRESS_COLUMNS = 78,
};

json_t *migrate_own(struct migration *run, json_t *value)
{
    if (value != NULL) {
        json_array_append_new(run->owned, value);
    }
    return value;
}

const char *migrate_escape(struct migration *run, const char *name)
{
    return url_format(&run->arena, "?%s", name) + 1; /* a query's value is also safe in a path */
}

bool migrate_is_interrupted(struct migration *run)
{
    return atomic_load(&run->interrupts) > 0 && !run->ignores_interrupt;
}

json_t *migrate_start(struct migration *run, struct server *server, const char *method, const char *path, json_t *body,
                      struct error *err)
{
    json_t *response = NULL;
    if (migrate_is_interrupted(run)) {
        json_decref(body);
        error_set(err, STATUS_CANCELLED, "Interrupted");
        return NULL;
    }
    if (rest_call(server->rest, method, path, body, &response, err) != STATUS_OK) {
        error_prefix(err, "%s %s at the %s", method, path, server->role);
        return NULL;
    }
    return migrate_own(run, response);
}

json_t *migrate_get(struct migration *run, struct server *server, const char *path, struct error *err)
{
    const json_t *response = migrate_start(run, server, "GET", path, NULL, err);
    if (response == NULL) {
        return NULL;
    }
    json_t *metadata = json_object_get(response, "metadata");
    return metadata != NULL ? metadata : json_null();
}

static const char *operation_path(struct migration *run, const json_t *operation)
{
    return arena_printf(&run->arena, "/1.0/operations/%s", migrate_escape(run, json_text(operation, "id")));
}

/* Shows the progress text of the sending operation on a terminal. Returns whether it did. */
static bool show_transfer(struct migration *run, const char *path)
{
    json_t *response = NULL;
    if (run->cli->quiet || !isatty(STDERR_FILENO) ||
        rest_call(run->source.rest, NULL, path, NULL, &response, ERROR_IGNORED) != STATUS_OK) {
        return false;
    }
    const json_t *metadata = json_object_get(json_object_get(response, "metadata"), "metadata");
    char *line = xasprintf("  %.*s", PROGRESS_COLUMNS - 2, json_text(metadata, "fs_progress"));
    terminal_progress(stderr, line, PROGRESS_COLUMNS);
    free(line);
    json_decref(response);
    return true;
}

/* Waits for up to a second. Sets *finished if the operation has ended, and then returns its result. */
static int poll_operation(struct server *server, const char *path, bool *finished, struct error *err)
{
    json_t *response = NULL;
    char *wait = xasprintf("%s/wait?timeout=1", path);
    int status = rest_call(server->rest, NULL, wait, NULL, &response, err);
    free(wait);
    if (status == STATUS_FAILED_PRECONDITION) { /* later versions of LXD report a timeout as an error */
        status = rest_call(server->rest, NULL, path, NULL, &response, err);
    }
    const json_t *operation = json_object_get(response, "metadata");
    const json_int_t code = json_integer_value(json_object_get(operation, "status_code"));
    *finished = code >= CODE_SUCCESS;
    if (code > CODE_SUCCESS) {
        const char *reason = json_text(operation, "err");
        status = error_set(err, STATUS_ABORTED, "%s", *reason != '\0' ? reason : "The operation was cancelled");
    }
    json_decref(response);
    return status;
}

static int await_operation(struct migration *run, struct server *server, const char *path, const char *sender,
                           struct error *err)
{
    const int64_t deadline = time_mono_ms() + (int64_t)OPERATION_WAIT_S_MAX * 1000;
    bool finished = false, shown = false, cancelled = false;
    int status = STATUS_OK;
    for (int unreachable = 0; status == STATUS_OK && !finished;) {
        status = poll_operation(server, path, &finished, err);
        unreachable = status == STATUS_UNAVAILABLE ? unreachable + 1 : 0;
        if (unreachable > 0 && unreachable < UNREACHABLE_TRIES_MAX) {
            status = STATUS_OK;
            sleep(1);
        } else if (status == STATUS_OK && !finished && time_mono_ms() > deadline) {
            status = error_set(err, STATUS_DEADLINE_EXCEEDED, "The operation %s is still running", path);
        }
        if (!finished && sender != NULL) {
            shown |= show_transfer(run, sender);
        }
        if (!finished && !cancelled && sender != NULL &&
            migrate_is_interrupted(run)) { /* not all transfers can be cancelled */
            (void)rest_call(server->rest, "DELETE", path, NULL, NULL, ERROR_IGNORED);
            cancelled = true;
        }
        if (!finished && run->abandons_transfer && migrate_is_interrupted(run)) { /* the next run waits for it */
            status = error_set(err, STATUS_CANCELLED, "Interrupted; the transfer may continue in the background");
        }
    }
    if (shown) {
        terminal_progress(stderr, "", PROGRESS_COLUMNS);
    }
    return status;
}

/* The source keeps the object locked until its own operation has ended. The destination's result is what counts. */
static void await_sender(struct migration *run, const char *path)
{
    bool finished = false;
    for (int polls = 0; path != NULL && !finished && polls < SENDER_POLLS_MAX; polls++) {
        if (poll_operation(&run->source, path, &finished, ERROR_IGNORED) != STATUS_OK) {
            return;
        }
    }
}

int migrate_wait(struct migration *run, struct server *server, const json_t *response, const json_t *sender,
                 struct error *err)
{
    const char *sending = sender != NULL ? operation_path(run, json_object_get(sender, "metadata")) : NULL;
    if (response != NULL && !str_eq(json_text(response, "type"), "async")) {
        return STATUS_OK;
    }
    if (response != NULL) {
        const char *path = operation_path(run, json_object_get(response, "metadata"));
        if (await_operation(run, server, path, sending, err) == STATUS_OK) {
            await_sender(run, sending);
            return STATUS_OK;
        }
        error_prefix(err, "%s at the %s", json_text(json_object_get(response, "metadata"), "description"),
                     server->role);
    }
    if (sending != NULL) { /* it may still be waiting for the destination */
        (void)rest_call(run->source.rest, "DELETE", sending, NULL, NULL, ERROR_IGNORED);
    }
    return (int)err->code;
}

int migrate_send(struct migration *run, struct server *server, const char *method, const char *path, json_t *body,
                 struct error *err)
{
    return migrate_wait(run, server, migrate_start(run, server, method, path, body, err), NULL, err);
}

static bool concerns_any(struct migration *run, const json_t *operation, const json_t *names)
{
    const char *type = NULL;
    json_t *urls = NULL, *url = NULL;
    size_t i = 0;
    json_object_foreach(json_object_get(operation, "resources"), type, urls)
    {
        json_array_foreach(urls, i, url)
        {
            const char *text = json_is_string(url) ? json_string_value(url) : "";
            const char *slash = strrchr(arena_strndup(&run->arena, text, strcspn(text, "?")), '/');
            if (slash != NULL && json_object_get(names, slash + 1) != NULL) {
                return true;
            }
        }
    }
    return false;
}

int migrate_wait_for_tasks(struct migration *run, struct server *server, const char *project, const json_t *names,
                           struct error *err)
{
    const char *path =
        arena_printf(&run->arena, "/1.0/operations?recursion=1&project=%s", migrate_escape(run, project));
    const json_t *operations = migrate_get(run, server, path, err);
    json_t *operation = NULL;
    size_t i = 0;
    if (operations == NULL) {
        return err->code == STATUS_NOT_FOUND ? STATUS_OK : (int)err->code; /* the project does not exist yet */
    }
    json_array_foreach(json_object_get(operations, "running"), i, operation)
    {
        if (str_eq(json_text(operation, "class"), "task") && concerns_any(run, operation, names)) {
            cli_say(run->cli, "Waiting for an operation at the %s: %s\n", server->role,
                    json_text(operation, "description"));
            /* Its result does not matter, because the caller reads the resulting state. */
            (void)await_operation(run, server, operation_path(run, operation), NULL, ERROR_IGNORED);
        }
    }
    return STATUS_OK;
}

const char *migrate_own_member(const struct migration *run)
{
    return json_text(run->destination.environment, "server_name");
}

void migrate_progress(const struct migration *run, const struct item *item, const char *text)
{
    cli_say(run->cli, "[%zu/%zu] %s: %s\n", run->steps_done + 1, run->steps, item->label, text);
}
