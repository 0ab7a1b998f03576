/* See launch.h. */
#include "client/cli/commands/instances/launch.h"

#include "client/cli/commands/instance.h"
#include "client/cli/commands/instances/console_overlap.h"
#include "client/cli/commands/instances/logs.h"
#include "client/cli/commands/instances/variables.h"
#include "client/cli/core/call.h"
#include "client/cli/core/remote.h"
#include "client/cli/core/signals.h"
#include "client/cli/core/terminal.h"
#include "proto/core/hint.h"
#include "server/model/instances/oci_rules.h"

#include <poll.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

enum { EXIT_REPORT_MS_MAX = 3000, POLL_MS = 100, LOG_READS_MAX = 3, HELD_BYTES_MAX = 1 << 20 };

void launch_init(struct launch *launch, struct cli *cli, struct covey_client *client)
{
    *launch = (struct launch){
        .cli = cli, .client = client, .missing = json_object(), .fillable = json_object(), .created = json_array()};
    arena_init(&launch->arena);
}

void launch_clear(struct launch *launch)
{
    signals_set_farewell(NULL);
    arena_clear(&launch->arena);
    json_decref(launch->missing);
    json_decref(launch->fillable);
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

/* The keys environment.* cannot hold empty values or line breaks. */
static void store_variables(struct launch *launch, json_t *variables, json_t *config, struct arena *arena)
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
            if (launch->special == NULL) {
                const char *kind = strchr(text, '\n') != NULL ? "has several lines" : "has a control character";
                launch->special =
                    arena_printf(&launch->arena, "The variable %s, which %s,", name, *text == '\0' ? "is empty" : kind);
            }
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

static int add_environment(struct launch *launch, json_t *config, struct arena *arena, struct error *err)
{
    static const char *const flags[] = {"environment-file", "env-file", "env"};
    const char *values[CLI_FLAGS_MAX];
    json_t *variables = json_object();
    int status = STATUS_OK;
    for (size_t k = 0; k < countof(flags); k++) {
        const size_t count = cli_flag_list(launch->cli, flags[k], values, CLI_FLAGS_MAX);
        for (size_t i = 0; i < count && status == STATUS_OK; i++) {
            status = (str_eq(flags[k], "env") ? variables_add : variables_read)(variables, values[i], err);
        }
    }
    store_variables(launch, variables, config, arena);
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

/* Checks a list of ports and ranges. With port 0, the kernel would choose one that nobody knows. */
static bool has_port_zero(const char *ports)
{
    for (; *ports != '\0'; ports += strspn(ports, ",-")) {
        const size_t length = strcspn(ports, ",-");
        if (length > 0 && strspn(ports, "0") == length) {
            return true;
        }
        ports += length;
    }
    return false;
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
    const char *colon = strrchr(outer, ':');
    if (has_port_zero(inner) || has_port_zero(colon != NULL ? colon + 1 : outer)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "--publish needs ports from 1 to 65535, not \"%s\"", text);
    }
    json_object_set_new(devices, unused_name(launch, devices, "port", arena),
                        json_pack("{s:s, s:o, s:o}", "type", "proxy", "listen",
                                  json_sprintf("%s:%s%s", protocol, colon != NULL ? "" : "0.0.0.0:", outer), "connect",
                                  json_sprintf("%s:" OCI_PUBLISHED_ADDRESS ":%s", protocol, inner)));
    return STATUS_OK;
}

static json_t *volume_request(const struct launch *launch, const json_t *disk, const char *member)
{
    const char *source = json_text(disk, "source"); /* may have a subpath */
    return json_pack("{s:s, s:s, s:s%, s:s, s:s}", "pool", json_text(disk, "pool"), "type", "custom", "name", source,
                     strcspn(source, "/"), "project", cli_project(launch->cli, launch->client), "target", member);
}

/* Filling would replace the owner and mode that the volume's creator has chosen. */
static bool has_chosen_owner(const json_t *volume)
{
    const json_t *config = json_object_get(volume, "config");
    return *json_text(config, "initial.uid") != '\0' || *json_text(config, "initial.gid") != '\0' ||
           *json_text(config, "initial.mode") != '\0';
}

static bool attaches_same_volume(const struct launch *launch, json_t *devices, const json_t *disk)
{
    json_auto_t *volume = volume_request(launch, disk, "");
    const char *name = NULL;
    json_t *other = NULL;
    json_object_foreach(devices, name, other)
    {
        json_auto_t *attached = volume_request(launch, other, "");
        if (json_equal(volume, attached) != 0) {
            return true;
        }
    }
    return false;
}

/* False if --target names another member than the volume's. */
static bool is_reachable(const struct launch *launch, const json_t *volume)
{
    const char *target = cli_flag(launch->cli, "target"), *location = json_text(volume, "location");
    return str_empty(target) || *target == '@' || *location == '\0' || str_eq(target, location);
}

static void note_existing(const struct launch *launch, json_t *request, const json_t *disk)
{
    const char *source = json_text(disk, "source");
    if (!launch->cli->quiet && !attaches_same_volume(launch, json_object_get(request, "devices"), disk)) {
        line_fprintf(stderr, "Note: The volume %s/%.*s already exists, so the instance gets its present data.\n",
                     json_text(disk, "pool"), (int)strcspn(source, "/"), source);
    }
}

/* Takes `disk`. */
static void add_volume_disk(struct launch *launch, json_t *request, const char *name, json_t *disk)
{
    json_t *volume = NULL;
    struct error why = ERROR_INIT; /* the creation reports any other error */
    const int status =
        client_call(launch->client, "StorageVolumes/GetStorageVolume", volume_request(launch, disk, ""), &volume, &why);
    const bool is_missing = status == STATUS_NOT_FOUND;
    const bool has_several = str_eq(why.field, "target"); /* on several members */
    if ((status == STATUS_OK && is_reachable(launch, volume)) || has_several) {
        note_existing(launch, request, disk);
    }
    if (json_object_get(disk, "readonly") == NULL && !has_chosen_owner(volume)) {
        if (str_eq(json_text(json_object_get(request, "source"), "protocol"), "oci")) {
            json_object_set_new(disk, "initial.copy", json_string("true"));
        } else { /* only the new instance shows whether the image is an application */
            json_object_set(launch->fillable, name, disk);
        }
    }
    json_decref(volume);
    json_object_set_new(is_missing ? launch->missing : json_object_get(request, "devices"), name, disk);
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
    const char *name = unused_name(launch, devices, "volume", arena);
    if (on_host) {
        json_object_set_new(devices, name, disk);
    } else {
        add_volume_disk(launch, request, name, disk);
    }
    return STATUS_OK;
}

static int add_spread(const char *label, json_t *config, struct error *err)
{
    if (label == NULL) {
        return STATUS_OK;
    }
    if (*label == '\0' || json_object_set_new(config, "placement.spread.among", json_string(label)) != 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "--spread needs a label in UTF-8");
    }
    json_object_update_missing_new(config, json_pack("{s:s}", "placement.spread", "member"));
    return STATUS_OK;
}

int launch_extend_request(struct launch *launch, const char *pool, json_t *request, struct error *err)
{
    const char *values[CLI_FLAGS_MAX];
    struct arena arena;
    if (add_spread(cli_flag(launch->cli, "launch-spread"), json_object_get(request, "config"), err) != STATUS_OK) {
        return (int)err->code;
    }
    arena_init(&arena);
    int status = add_environment(launch, json_object_get(request, "config"), &arena, err);
    size_t count = cli_flag_list(launch->cli, "launch-publish", values, CLI_FLAGS_MAX);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        status = add_port(launch, json_object_get(request, "devices"), values[i], &arena, err);
    }
    count = cli_flag_list(launch->cli, "launch-volume", values, CLI_FLAGS_MAX);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        status = add_volume(launch, request, pool, values[i], &arena, err);
    }
    if (cli_flag(launch->cli, "launch-publish") != NULL) {
        launch->special = "--publish";
    } else if (launch->special == NULL && *json_text(json_object_get(request, "config"), "oci.environment") != '\0') {
        launch->special = "The key oci.environment";
    }
    arena_clear(&arena);
    return status;
}

static bool is_application(const json_t *instance)
{
    return *json_text(json_object_get(instance, "config"), OCI_INSTANCE_KEY) != '\0';
}

/* *member is "" on a single server. The creation then chooses the same member, because only that has the volumes. */
static int choose_member(struct launch *launch, const json_t *request, const char **member, struct error *err)
{
    json_t *trial = json_deep_copy(request), *operation = NULL;
    json_object_set_new(trial, "dry-run", json_true());
    if (cli_call(launch->cli, launch->client, "Instances/CreateInstance", trial, &operation, err) != STATUS_OK) {
        return (int)err->code;
    }
    const json_t *placement = json_object_get(operation, "metadata"), *all = json_object_get(placement, "members");
    const char *chosen = arena_strdup(&launch->arena, json_text(placement, "member"));
    *member = str_eq(chosen, "none") ? "" : chosen;
    const int status =
        *chosen != '\0' ? STATUS_OK : error_set(err, STATUS_FAILED_PRECONDITION, "No member can take the instance");
    for (size_t i = 0; status != STATUS_OK && i < json_array_size(all); i++) {
        error_hint(err, "%s: %s", json_text(json_array_get(all, i), "member"),
                   json_text(json_array_get(all, i), "why"));
    }
    json_decref(operation);
    return status;
}

/* Returns, for example, `"data", "logs"`. */
static const char *new_volumes(struct launch *launch)
{
    const char *names = "";
    for (size_t i = 0; i < json_array_size(launch->created); i++) {
        names = arena_printf(&launch->arena, "%s%s\"%s\"", names, i > 0 ? ", " : "",
                             json_text(json_array_get(launch->created, i), "name"));
    }
    return names;
}

static bool limits_disk_space(const struct launch *launch)
{
    const char *name = cli_project(launch->cli, launch->client);
    json_t *project = NULL;
    call_by_name(launch, "Projects/GetProject", *name != '\0' ? name : "default", &project, ERROR_IGNORED);
    const bool limits = *json_text(json_object_get(project, "config"), "limits.disk") != '\0';
    json_decref(project);
    return limits;
}

static int create_volume(struct launch *launch, const json_t *disk, const char *member, struct error *err)
{
    json_t *request = volume_request(launch, disk, member);
    for (size_t i = 0; i < json_array_size(launch->created); i++) {
        if (json_equal(request, json_array_get(launch->created, i)) != 0) { /* for another path */
            json_decref(request);
            return STATUS_OK;
        }
    }
    const char *name = arena_strdup(&launch->arena, json_text(request, "name"));
    if (client_call(launch->client, "StorageVolumes/CreateStorageVolume", json_copy(request), NULL, err) == STATUS_OK) {
        json_array_append_new(launch->created, request);
        return STATUS_OK;
    }
    json_decref(request);
    if (limits_disk_space(launch)) {
        error_hint(err, "the project has limits.disk, so first run \"%s storage volume create %s %s size=SIZE\"",
                   launch->cli->program, json_text(disk, "pool"), name);
    }
    return error_prefix(err, "Failed to create the volume \"%s\"", name);
}

int launch_create_volumes(struct launch *launch, json_t *request, struct error *err)
{
    const char *member = "", *name = NULL;
    json_t *disk = NULL;
    if (json_object_size(launch->missing) > 0 && choose_member(launch, request, &member, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_object_foreach(launch->missing, name, disk)
    {
        int status = create_volume(launch, disk, member, err);
        if (status == STATUS_PERMISSION_DENIED && *member != '\0' && json_array_size(launch->created) == 0 &&
            cli_flag(launch->cli, "target") == NULL) {
            *err = (struct error)ERROR_INIT; /* a restricted project may forbid naming a member */
            member = "";
            status = create_volume(launch, disk, member, err);
        }
        if (status != STATUS_OK) {
            return status;
        }
        json_object_set(json_object_get(request, "devices"), name, disk);
        signals_set_farewell(arena_printf(
            &launch->arena, "Interrupted; the instance may exist, with all its disks. New volumes remain: %s",
            new_volumes(launch)));
    }
    return STATUS_OK;
}

static int complete_instance(struct launch *launch, const char *name, struct error *err)
{
    json_t *instance = NULL, *disk = NULL;
    const char *device = NULL;
    if (json_object_size(launch->fillable) == 0 && launch->special == NULL) {
        return STATUS_OK;
    }
    if (call_by_name(launch, "Instances/GetInstance", name, &instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool application = is_application(instance);
    json_decref(instance);
    if (launch->special != NULL && !application) {
        error_set(err, STATUS_FAILED_PRECONDITION, "%s needs an OCI image", launch->special);
        return error_hint(err, "%s",
                          cli_flag(launch->cli, "launch-publish") != NULL
                              ? "for other instances, use \"covey expose\" or a proxy device"
                              : "other instances cannot have such a value, so leave it out");
    }
    if (!application || json_object_size(launch->fillable) == 0) {
        return STATUS_OK;
    }
    json_object_foreach(launch->fillable, device, disk)
    {
        json_object_set_new(disk, "initial.copy", json_string("true"));
    }
    return patch_instance(launch, name, "devices", json_incref(launch->fillable), err);
}

static int delete_instance(const struct launch *launch, const char *name, struct error *err)
{
    /* It can only have ports that were kept for its name, and the next attempt needs them. */
    const int status = cli_call_wait(launch->cli, launch->client, "Instances/DeleteInstance",
                                     json_pack("{s:s,s:b}", "name", name, "keep_ports", true), NULL, err);
    return status == STATUS_NOT_FOUND ? STATUS_OK : status;
}

void launch_undo(struct launch *launch, const char *name, struct error *err)
{
    static const char *const flags[] = {"launch-volume", "launch-publish", "env", "env-file", "environment-file"};
    struct error why = ERROR_INIT;
    bool applies = false;
    for (size_t i = 0; i < countof(flags); i++) {
        applies = applies || cli_flag(launch->cli, flags[i]) != NULL;
    }
    if (!applies || (name == NULL && json_array_size(launch->created) == 0)) {
        return;
    }
    int status = name != NULL ? delete_instance(launch, name, &why) : STATUS_OK;
    for (size_t i = 0; i < json_array_size(launch->created) && status == STATUS_OK; i++) {
        status = client_call(launch->client, "StorageVolumes/DeleteStorageVolume",
                             json_copy(json_array_get(launch->created, i)), NULL, &why);
    }
    err->text[strcspn(err->text, "\n")] = '\0'; /* the second line points to the instance's log */
    if (status == STATUS_OK) {
        error_hint(err, "nothing was kept");
    } else {
        error_hint(err, "the instance or its new volumes (%s) remain: %s",
                   json_array_size(launch->created) > 0 ? new_volumes(launch) : "none", why.text);
    }
}

/* ---- --console ---- */

struct attachment {
    const struct launch *launch;
    const char *name;
    size_t printed;  /* of the log */
    struct buf held; /* the beginning of the console's stream */
    bool caught_up;  /* the stream has passed the printed part of the log */
};

static int read_log(const struct attachment *in, struct buf *out, struct error *err)
{
    return cli_read_file(in->launch->cli, in->launch->client, "Instances/GetInstanceConsoleLog",
                         json_pack("{s:s, s:s}", "name", in->name, "tail", "all"), out, err);
}

static int print_missed_output(void *ud, struct error *err)
{
    struct attachment *in = ud;
    struct buf text = {0};
    const int status = read_log(in, &text, err);
    if (text.len > in->printed) {
        terminal_write_raw(stdout, text.data + in->printed, text.len - in->printed);
        terminal_flush();
        in->printed = text.len;
    }
    buf_free(&text);
    return status;
}

/* Output reaches the log just after the stream. Returns 0 if it never does, as on a full disk. */
static size_t count_repeated(const struct attachment *in)
{
    size_t repeated = 0;
    for (int reads = 1;; reads++) {
        struct buf log = {0};
        const bool found = read_log(in, &log, ERROR_IGNORED) == STATUS_OK &&
                           console_overlap_find(&log, in->printed, &in->held, &repeated);
        buf_free(&log);
        if (found || reads == LOG_READS_MAX) {
            return repeated;
        }
        poll(NULL, 0, POLL_MS);
    }
}

static void skip_printed_output(void *ud, const uint8_t **data, size_t *len)
{
    struct attachment *in = ud;
    if (in->caught_up || in->printed == 0 || *len == 0) {
        return;
    }
    buf_add(&in->held, *data, *len);
    const size_t repeated = count_repeated(in);
    const bool has_news = repeated + strspn(in->held.data + repeated, "\r") < in->held.len;
    in->caught_up = has_news || in->held.len > HELD_BYTES_MAX;
    *data = (const uint8_t *)in->held.data + repeated;
    *len = in->caught_up ? in->held.len - repeated : 0;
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
    const struct console_hooks hooks = {.attached = print_missed_output, .filter = skip_printed_output, .ud = &in};
    const int status = cli_console(launch->cli, launch->client, name, &hooks, err);
    buf_free(&in.held);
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

/* ---- starting ---- */

/* `instance` is NULL unless the log is needed. Sets *started unless the start has failed. */
static int start_and_watch(const struct launch *launch, const char *name, const json_t *instance, bool *started,
                           struct error *err)
{
    struct cli *cli = launch->cli;
    const bool console = cli_switch(cli, "console");
    if ((console && is_application(instance) && has_default_streams(cli, instance) &&
         patch_instance(launch, name, "config", json_pack("{s:s}", "oci.streams", "terminal"), err) != STATUS_OK) ||
        cli_change_and_wait(cli, launch->client, name, "start", -1, false, err) != STATUS_OK) {
        return (int)err->code;
    }
    *started = true;
    if (!console) {
        return logs_wait_until_healthy(cli, launch->client, name, err);
    }
    return is_application(instance) ? attach_to_application(launch, name, err)
                                    : cli_console(cli, launch->client, name, NULL, err);
}

/* An ephemeral instance is persistent as long as its log is needed, because the log would be deleted with it. */
static int start_as_persistent(struct launch *launch, const json_t *instance, bool *started, struct error *err)
{
    const char *name = json_text(instance, "name");
    struct error why = ERROR_INIT;
    signals_set_farewell(
        arena_printf(&launch->arena, "Interrupted; the instance \"%s\" remains, and is not ephemeral%s%s", name,
                     json_array_size(launch->created) > 0 ? ". New volumes remain: " : "", new_volumes(launch)));
    if (patch_instance(launch, name, "ephemeral", json_false(), err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = start_and_watch(launch, name, instance, started, err);
    if (patch_instance(launch, name, "ephemeral", json_true(), &why) != STATUS_OK) {
        return status != STATUS_OK
                   ? error_hint(err, "the instance \"%s\" is no longer ephemeral: %s", name, why.text)
                   : error_set(err, why.code, "Instance \"%s\" is no longer ephemeral: %s", name, why.text);
    }
    if (*started && has_exited(launch, name, false)) {
        delete_instance(launch, name, &why); /* fails if the server is deleting or restarting it */
    }
    return status;
}

static int start_instance(struct launch *launch, const char *name, bool *started, struct error *err)
{
    struct cli *cli = launch->cli;
    const bool waits = cli_switch(cli, "wait-healthy");
    json_t *instance = NULL;
    cli_say(cli, "Starting %s\n", name);
    if ((waits || cli_switch(cli, "console")) &&
        call_by_name(launch, "Instances/GetInstance", name, &instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = json_is_true(json_object_get(instance, "ephemeral")) && (waits || is_application(instance))
                           ? start_as_persistent(launch, instance, started, err)
                           : start_and_watch(launch, name, instance, started, err);
    json_decref(instance);
    return status;
}

int launch_finish(struct launch *launch, const char *name, bool start, struct error *err)
{
    bool started = false;
    if (complete_instance(launch, name, err) == STATUS_OK &&
        (!start || start_instance(launch, name, &started, err) == STATUS_OK)) {
        return STATUS_OK;
    }
    if (!started) { /* a program that has run may have written data */
        launch_undo(launch, name, err);
    } else if (json_array_size(launch->created) > 0) {
        error_hint(err, "new volumes remain: %s", new_volumes(launch));
    }
    return (int)err->code;
}
