/* See launch.h. */
#include "client/cli/commands/launch.h"

#include "client/cli/commands/instance.h"
#include "client/cli/core/call.h"
#include "client/cli/core/remote.h"
#include "client/cli/core/terminal.h"
#include "proto/core/hint.h"
#include "server/model/oci_rules.h"

#include <poll.h>
#include <stdlib.h>
#include <string.h>

enum { ENVIRONMENT_BYTES_MAX = 1 << 20, EXIT_REPORT_MS_MAX = 3000, POLL_MS = 100 };

void launch_init(struct launch *launch, struct cli *cli, struct covey_client *client)
{
    *launch = (struct launch){.cli = cli, .client = client, .missing = json_object(), .created = json_array()};
}

void launch_clear(struct launch *launch)
{
    json_decref(launch->missing);
    json_decref(launch->created);
}

static int call_by_name(const struct launch *launch, const char *method, const char *name, json_t **out,
                        struct error *err)
{
    return cli_call(launch->cli, launch->client, method, json_pack("{s:s}", "name", name), out, err);
}

/* Takes `value`. Maps are merged. */
static int patch_instance(const struct launch *launch, const char *name, const char *field, json_t *value,
                          struct error *err)
{
    json_t *request = json_pack("{s:s, s:o, s:s}", "name", name, field, value, "update_mask", field);
    return cli_call(launch->cli, launch->client, "Instances/UpdateInstance", request, NULL, err);
}

/* ---- variables ---- */

/* A name without a value takes this process's, if it has one. Errors quote nothing, because it may be a secret. */
static int add_variable(json_t *variables, const char *text, struct error *err)
{
    const size_t length = strcspn(text, "=");
    const char *value = text[length] == '=' ? text + length + 1 : getenv(text);
    if (length == 0 || strcspn(text, " \t") < length ||
        (value != NULL && json_object_setn_new(variables, text, length, json_string(value)) != 0)) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "A variable must be NAME or NAME=VALUE in UTF-8, without spaces in the name");
    }
    return STATUS_OK;
}

static int read_variables(json_t *variables, const char *path, struct error *err)
{
    static const char byte_order_mark[] = "\xef\xbb\xbf";
    struct buf text = {0};
    int status = file_read(path, ENVIRONMENT_BYTES_MAX, &text, err);
    char *rest =
        text.len > 0 && str_prefix(text.data, byte_order_mark) ? text.data + strlen(byte_order_mark) : text.data;
    for (size_t number = 1; status == STATUS_OK && rest != NULL; number++) {
        char *line = strsep(&rest, "\n"), *last = strrchr(line, '\r');
        if (last != NULL && last[1] == '\0') {
            *last = '\0';
        }
        line += strspn(line, " \t");
        if (*line != '\0' && *line != '#' && add_variable(variables, line, err) != STATUS_OK) {
            status = error_prefix(err, "%s:%zu", path, number);
        }
    }
    buf_free(&text);
    return status;
}

/* The keys environment.* cannot hold empty values or line breaks. */
static void store_variables(json_t *variables, json_t *config, struct arena *arena)
{
    json_t *words = json_array(), *value = NULL;
    const char *name = NULL;
    json_object_foreach(variables, name, value)
    {
        const char *text = json_string_value(value);
        if (*text != '\0' && str_plain(text)) {
            json_object_set(config, arena_printf(arena, "environment.%s", name), value);
        } else {
            json_array_append_new(words, json_sprintf("%s=%s", name, text));
        }
    }
    if (json_array_size(words) > 0) {
        const char *given = json_text(config, "oci.environment");
        char *joined = command_join(words, 0);
        json_object_set_new(config, "oci.environment",
                            json_sprintf("%s%s%s", given, *given != '\0' ? " " : "", joined));
        free(joined);
    }
    json_decref(words);
}

static int add_environment(struct cli *cli, json_t *config, struct arena *arena, struct error *err)
{
    static const char *const flags[] = {"environment-file", "env-file", "env"};
    const char *values[CLI_FLAGS_MAX];
    json_t *variables = json_object();
    int status = STATUS_OK;
    for (size_t k = 0; k < sizeof flags / sizeof *flags; k++) {
        const size_t count = cli_flag_list(cli, flags[k], values, CLI_FLAGS_MAX);
        for (size_t i = 0; i < count && status == STATUS_OK; i++) {
            status = (str_eq(flags[k], "env") ? add_variable : read_variables)(variables, values[i], err);
        }
    }
    store_variables(variables, config, arena);
    json_decref(variables);
    return status;
}

/* ---- ports and volumes ---- */

static const char *unused_name(const struct launch *launch, const json_t *devices, const char *stem,
                               struct arena *arena)
{
    for (size_t number = 0;; number++) {
        const char *name = arena_printf(arena, "%s%zu", stem, number);
        if (json_object_get(devices, name) == NULL && json_object_get(launch->missing, name) == NULL) {
            return name;
        }
    }
}

static int add_port(const struct launch *launch, json_t *devices, const char *text, struct arena *arena,
                    struct error *err)
{
    char *rest = arena_strdup(arena, text), *outer = strsep(&rest, "/"), *inner = strrchr(outer, ':');
    const char *protocol = rest != NULL ? rest : "tcp";
    if (inner == NULL || (!str_eq(protocol, "tcp") && !str_eq(protocol, "udp")) || !utf8_valid(text, strlen(text))) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "--publish must be [ADDRESS:]HOST_PORT:PORT[/udp], not \"%s\"",
                         text);
    }
    *inner++ = '\0';
    json_object_set_new(
        devices, unused_name(launch, devices, "port", arena),
        json_pack("{s:s, s:o, s:o}", "type", "proxy", "listen",
                  json_sprintf("%s:%s%s", protocol, strchr(outer, ':') != NULL ? "" : "0.0.0.0:", outer), "connect",
                  json_sprintf("%s:" OCI_PUBLISHED_ADDRESS ":%s", protocol, inner)));
    return STATUS_OK;
}

static json_t *volume_request(const struct launch *launch, const json_t *disk, const char *member)
{
    return json_pack("{s:s, s:s, s:s, s:s, s:s}", "pool", json_text(disk, "pool"), "type", "custom", "name",
                     json_text(disk, "source"), "project", cli_project(launch->cli, launch->client), "target", member);
}

static int add_volume(struct launch *launch, json_t *request, const char *pool, const char *text, struct arena *arena,
                      struct error *err)
{
    json_t *devices = json_object_get(request, "devices");
    char *mode = arena_strdup(arena, text), *source = strsep(&mode, ":"), *path = strsep(&mode, ":");
    const bool read_only = str_eq(mode, "ro"), on_host = *source == '/';
    if (*source == '\0' || *source == '.' || path == NULL || *path != '/' || !utf8_valid(text, strlen(text)) ||
        (mode != NULL && !read_only && !str_eq(mode, "rw"))) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "--volume must be [POOL/]VOLUME:/PATH[:ro] or /HOST_PATH:/PATH[:ro], not \"%s\"", text);
    }
    pool = !on_host && strchr(source, '/') != NULL ? strsep(&source, "/") : pool;
    json_t *disk = json_pack("{s:s, s:s, s:s, s:s*, s:s*}", "type", "disk", "source", source, "path", path, "pool",
                             on_host ? NULL : pool, "readonly", read_only ? "true" : NULL);
    /* The creation reports any other error. */
    const bool is_missing =
        !on_host && client_call(launch->client, "StorageVolumes/GetStorageVolume", volume_request(launch, disk, ""),
                                NULL, ERROR_IGNORED) == STATUS_NOT_FOUND;
    json_object_set_new(is_missing ? launch->missing : devices, unused_name(launch, devices, "volume", arena), disk);
    if (!on_host) {
        json_object_update_missing_new(json_object_get(request, "config"),
                                       json_pack("{s:s}", "volumes.follow", "true"));
    }
    return STATUS_OK;
}

int launch_extend_request(struct launch *launch, const char *pool, json_t *request, struct error *err)
{
    const char *values[CLI_FLAGS_MAX];
    struct arena arena;
    arena_init(&arena);
    int status = add_environment(launch->cli, json_object_get(request, "config"), &arena, err);
    size_t count = cli_flag_list(launch->cli, "launch-publish", values, CLI_FLAGS_MAX);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        status = add_port(launch, json_object_get(request, "devices"), values[i], &arena, err);
    }
    count = cli_flag_list(launch->cli, "launch-volume", values, CLI_FLAGS_MAX);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        status = add_volume(launch, request, pool, values[i], &arena, err);
    }
    launch->needs_application = cli_flag(launch->cli, "launch-publish") != NULL ||
                                *json_text(json_object_get(request, "config"), "oci.environment") != '\0';
    arena_clear(&arena);
    return status;
}

static bool is_application(const json_t *instance)
{
    return *json_text(json_object_get(instance, "config"), OCI_INSTANCE_KEY) != '\0';
}

static int create_volume(struct launch *launch, const json_t *instance, json_t *disk, struct error *err)
{
    const char *location = json_text(instance, "location");
    json_t *request = volume_request(launch, disk, str_eq(location, "none") ? "" : location);
    if (is_application(instance) && json_object_get(disk, "readonly") == NULL) {
        json_object_set_new(disk, "initial.copy", json_string("true"));
    }
    const int status = client_call(launch->client, "StorageVolumes/CreateStorageVolume", json_copy(request), NULL, err);
    if (status == STATUS_OK) {
        json_array_append(launch->created, request);
    }
    json_decref(request);
    return status == STATUS_OK ? STATUS_OK
                               : error_prefix(err, "Failed to create the volume \"%s\"", json_text(disk, "source"));
}

int launch_complete(struct launch *launch, const char *name, struct error *err)
{
    json_t *instance = NULL;
    if (json_object_size(launch->missing) == 0 && !launch->needs_application) {
        return STATUS_OK;
    }
    int status = call_by_name(launch, "Instances/GetInstance", name, &instance, err);
    if (status == STATUS_OK && launch->needs_application &&
        (!is_application(instance) ||
         *json_text(json_object_get(instance, "expanded_config"), "oci.streams") == '\0')) {
        status = error_set(err, STATUS_FAILED_PRECONDITION,
                           "--publish, and variables that are empty or have several lines, need an OCI image and "
                           "version 0.3 on all members");
    }
    for (void *at = json_object_iter(launch->missing); at != NULL && status == STATUS_OK;
         at = json_object_iter_next(launch->missing, at)) {
        status = create_volume(launch, instance, json_object_iter_value(at), err);
    }
    json_decref(instance);
    if (status != STATUS_OK || json_object_size(launch->missing) == 0) {
        return status;
    }
    return patch_instance(launch, name, "devices", json_incref(launch->missing), err);
}

static int delete_instance(const struct launch *launch, const char *name, struct error *err)
{
    const int status = cli_call_wait(launch->cli, launch->client, "Instances/DeleteInstance",
                                     json_pack("{s:s}", "name", name), NULL, err);
    return status == STATUS_NOT_FOUND ? STATUS_OK : status;
}

void launch_undo(struct launch *launch, const char *name, struct error *err)
{
    static const char *const flags[] = {"launch-volume", "launch-publish", "env", "env-file", "environment-file"};
    struct error why = ERROR_INIT;
    bool applies = false;
    for (size_t i = 0; i < sizeof flags / sizeof *flags; i++) {
        applies = applies || cli_flag(launch->cli, flags[i]) != NULL;
    }
    if (!applies) {
        return;
    }
    int status = delete_instance(launch, name, &why);
    for (size_t i = 0; i < json_array_size(launch->created) && status == STATUS_OK; i++) {
        status = client_call(launch->client, "StorageVolumes/DeleteStorageVolume",
                             json_copy(json_array_get(launch->created, i)), NULL, &why);
    }
    err->text[strcspn(err->text, "\n")] = '\0'; /* the second line points to the instance's log */
    if (status == STATUS_OK) {
        error_hint(err, "nothing was kept");
    } else {
        error_hint(err, "the instance or its new volumes remain: %s", why.text);
    }
}

/* ---- --console ---- */

struct attachment {
    const struct launch *launch;
    const char *name;
    size_t printed; /* of the log */
};

static int print_missed_output(void *ud, struct error *err)
{
    struct attachment *in = ud;
    struct buf text = {0};
    const int status = cli_read_file(in->launch->cli, in->launch->client, "Instances/GetInstanceConsoleLog",
                                     json_pack("{s:s, s:s}", "name", in->name, "tail", "all"), &text, err);
    if (text.len > in->printed) {
        terminal_write_raw(stdout, text.data + in->printed, text.len - in->printed);
        terminal_flush();
        in->printed = text.len;
    }
    buf_free(&text);
    return status;
}

/* Waits briefly for the report of an exit if `expected`. */
static bool has_exited(const struct launch *launch, const char *name, bool expected)
{
    for (const int64_t until_ms = time_mono_ms() + (expected ? EXIT_REPORT_MS_MAX : 0);; poll(NULL, 0, POLL_MS)) {
        json_t *state = NULL;
        call_by_name(launch, "Instances/GetInstanceState", name, &state, ERROR_IGNORED);
        const bool stopped = str_eq(json_text(state, "status"), "Stopped");
        json_decref(state);
        if (stopped || time_mono_ms() >= until_ms) {
            return stopped;
        }
    }
}

/* The program may have printed, or even exited, before the console is attached. */
static int attach_to_application(const struct launch *launch, const char *name, struct error *err)
{
    struct attachment in = {.launch = launch, .name = name};
    const int status = cli_console(launch->cli, launch->client, name, print_missed_output, &in, err);
    if (status == STATUS_OK || !has_exited(launch, name, true)) {
        return status;
    }
    *err = (struct error)ERROR_INIT;
    return print_missed_output(&in, err);
}

/* The server gives a new application unattended streams, unless a profile or the command line has chosen. */
static bool has_default_streams(struct cli *cli, const json_t *instance)
{
    const char *values[CLI_FLAGS_MAX];
    for (size_t i = cli_flag_list(cli, "config", values, CLI_FLAGS_MAX); i > 0; i--) {
        if (str_prefix(values[i - 1], "oci.streams=")) {
            return false;
        }
    }
    return str_eq(json_text(json_object_get(instance, "config"), "oci.streams"), "unattended");
}

/* An ephemeral application is persistent during the session, because its log would be deleted with it. */
static int run_attached(const struct launch *launch, const json_t *instance, bool *started, struct error *err)
{
    const char *name = json_text(instance, "name");
    const bool ephemeral = json_is_true(json_object_get(instance, "ephemeral"));
    struct error why = ERROR_INIT;
    if ((has_default_streams(launch->cli, instance) &&
         patch_instance(launch, name, "config", json_pack("{s:s}", "oci.streams", "terminal"), err) != STATUS_OK) ||
        (ephemeral && patch_instance(launch, name, "ephemeral", json_false(), err) != STATUS_OK)) {
        return (int)err->code;
    }
    *started = cli_change_and_wait(launch->cli, launch->client, name, "start", -1, false, err) == STATUS_OK;
    const int status = *started ? attach_to_application(launch, name, err) : (int)err->code;
    if (ephemeral && patch_instance(launch, name, "ephemeral", json_true(), &why) != STATUS_OK) {
        return error_set(err, why.code, "Instance \"%s\" is no longer ephemeral: %s", name, why.text);
    }
    if (ephemeral && *started && has_exited(launch, name, false)) {
        delete_instance(launch, name, &why); /* fails if the server is deleting or restarting it */
    }
    return status;
}

int launch_start(struct launch *launch, const char *name, bool *started, struct error *err)
{
    struct cli *cli = launch->cli;
    json_t *instance = NULL;
    cli_say(cli, "Starting %s\n", name);
    if (cli_switch(cli, "console") &&
        call_by_name(launch, "Instances/GetInstance", name, &instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool attaches_itself = is_application(instance);
    const int status = attaches_itself ? run_attached(launch, instance, started, err)
                                       : cli_change_and_wait(cli, launch->client, name, "start", -1, false, err);
    json_decref(instance);
    if (status != STATUS_OK || attaches_itself) {
        return status;
    }
    *started = true;
    return cli_switch(cli, "console") ? cli_console(cli, launch->client, name, NULL, NULL, err) : STATUS_OK;
}
