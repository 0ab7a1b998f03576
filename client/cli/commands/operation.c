/* operation …, monitor, rpc, version. */
#include "client/cli/commands/commands.h"
#include "client/cli/commands/job_list.h"
#include "client/cli/core/call.h"
#include "client/cli/core/commit.h"
#include "client/cli/core/output.h"
#include "client/cli/core/remote.h"
#include "server/lib/yaml/yaml_json.h"
#include "covey/v1/event.pb-c.h"
#include "covey/version.h"
#include "covey/v1/event.pb-c.h"
#include "server/model/keys/spelling.h"
#include "proto/core/cleanup.h"
#include "proto/core/hint.h"
#include <stdlib.h>
#include <string.h>

int run_operation_list(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    json_t *reply, *operation;
    bool clustered = false;
    int status = cli_list_begin(cli, &client, err);
    if (!status && cli_switch(cli, "jobs"))
        return job_list_print(cli, client, err);
    if (!status)
        status = cli_clustered(cli, client, &clustered, err);
    if (!status)
        status = cli_call(cli, client, "Operations/ListOperations", json_pack("{s:i}", "recursion", 1), &reply, err);
    if (status)
        return status;
    static const char *const headers[] = {"ID", "TYPE", "DESCRIPTION", "STATUS", "CANCELABLE", "CREATED", "LOCATION"};
    json_t *raw = json_array(), *list;
    const char *state;
    size_t index;
    json_object_foreach(json_object_get(reply, "operations"), state, list)
    {
        json_array_foreach(list, index, operation)
            json_array_append(raw, operation);
    }
    struct table table;
    table_init(&table, headers, clustered ? 7 : 6);
    json_array_foreach(raw, index, operation)
    {
        char *class = xstrdup(json_text(operation, "class")), *status_text = xstrdup(json_text(operation, "status"));
        char created[CLI_SHORT_TIME_SIZE];
        for (char *c = class; *c; c++)
            *c = (char)(*c >= 'a' && *c <= 'z' ? *c - 32 : *c);
        for (char *c = status_text; *c; c++)
            *c = (char)(*c >= 'a' && *c <= 'z' ? *c - 32 : *c);
        cli_minute_time(json_text(operation, "created_at"), created);
        table_add(&table, json_text(operation, "id"), class, json_text(operation, "description"), status_text,
                  json_is_true(json_object_get(operation, "may_cancel")) ? "YES" : "NO", created, json_text(operation, "location"));
        free(status_text);
        free(class);
    }
    status = cli_list_end(cli, &table, raw, err);
    json_decref(raw);
    json_decref(reply);
    return status ? status : job_list_append(cli, client, err);
}

int run_operation_show(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    char *id;
    json_t *operation = NULL;
    int status = cli_resolve(cli, cli->argv[0], &client, &id, err);
    if (!status)
        status = cli_call(cli, client, "Operations/GetOperation", json_pack("{s:s}", "id", id), &operation, err);
    if (!status)
        status = cli_print_yaml(operation);
    json_decref(operation);
    free(id);
    return status;
}

int run_operation_delete(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    char *id;
    int status = cli_resolve(cli, cli->argv[0], &client, &id, err);
    if (!status)
        status = client_cancel(client, id, err);
    if (!status)
        cli_say(cli, "Operation %s deleted\n", id);
    free(id);
    return status;
}

/* ---- monitor ---- */

static int print_event(const char *format, const json_t *event, struct error *err)
{
    char *text;
    const json_t *metadata = json_object_get(event, "metadata");
    if (strcmp(format, "json") == 0) {
        text = json_dumps(event, JSON_COMPACT);
    } else if (strcmp(format, "pretty") == 0) {
        const char *what = json_text(metadata, "action");
        what = *what ? what : *json_text(metadata, "message") ? json_text(metadata, "message") : json_text(metadata, "description");
        char *rest = json_dumps(metadata, JSON_COMPACT);
        text = xasprintf("%s %s [%s] %s %s", json_text(event, "timestamp"), json_text(event, "type"), json_text(event, "location"), what, rest);
        free(rest);
    } else {
        struct buf yaml = {0};
        yaml_write(event, &yaml);
        buf_puts(&yaml, "\n");
        text = buf_take(&yaml);
    }
    int status = puts(text) < 0 || fflush(stdout) ? error_set(err, STATUS_INTERNAL, "cannot write to standard output") : STATUS_OK;
    free(text);
    return status;
}

struct monitor {
    const char *format;
    struct error failure;
};

static bool monitor_event(const Covey__V1__Event *received, void *ud)
{
    struct monitor *monitor = ud;
    if (*received->type == '\0') /* it only says that the watch has begun */
        return true;
    json_auto_t *event = client_json(&received->base, &monitor->failure);
    return event && print_event(monitor->format, event, &monitor->failure) == STATUS_OK;
}

int run_monitor(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    const char *format = cli_switch(cli, "pretty") ? "pretty" : cli_flag(cli, "event-format") ? cli_flag(cli, "event-format") : "yaml", *types[CLI_FLAGS_MAX];
    if (strcmp(format, "json") != 0 && strcmp(format, "pretty") != 0 && strcmp(format, "yaml") != 0)
        return error_choice(err, "json pretty yaml", "Invalid format \"%s\"", format);
    struct buf type = {0};
    size_t count = cli_flag_list(cli, "event-type", types, CLI_FLAGS_MAX);
    for (size_t i = 0; i < count; i++)
        buf_printf(&type, "%s%s", i ? "," : "", types[i]);
    int status = cli_resolve(cli, cli->argc ? cli->argv[0] : NULL, &client, NULL, err);
    if (!status) {
        struct monitor monitor = {format, ERROR_INIT};
        json_auto_t *filter = json_pack("{s:s,s:s,s:b}", "type", type.data ? type.data : "", "project", cli_project(cli, client), "all-projects",
                                        cli_switch(cli, "all-projects"));
        if (client_watch(client, filter, 0, monitor_event, &monitor, err) == STATUS_OK)
            *err = monitor.failure; /* only a failure to print ends it */
        status = (int)err->code;
    }
    buf_free(&type);
    return status;
}

/* ---- rpc ---- */

static int list_methods(void)
{
    for (unsigned i = 0; i < registry_method_count(); i++) {
        const struct method *method = registry_method(i);
        printf("%s/%s (%s%s) returns (%s%s)\n", method->service, method->name, method->client_streaming ? "stream " : "", method->input->name,
               method->server_streaming ? "stream " : "", method->output->name);
    }
    return STATUS_OK;
}

static int read_request(struct cli *cli, const char *given, json_t **request, struct error *err)
{
    json_error_t where;
    struct buf text = {0};
    *request = NULL;
    if (!given) {
        *request = json_object();
        return STATUS_OK;
    }
    int status = strcmp(given, "-") == 0 ? cli_read_all(cli->in, &text, err) : STATUS_OK;
    if (!status && !(*request = json_loads(text.data ? text.data : given, 0, &where)))
        status = error_set(err, STATUS_INVALID_ARGUMENT, "the request is not JSON: %s (line %d, column %d)", where.text, where.line, where.column);
    else if (!status && !json_is_object(*request)) {
        json_decref(*request);
        *request = NULL;
        status = error_set(err, STATUS_INVALID_ARGUMENT, "the request must be a JSON object");
    }
    buf_free(&text);
    return status;
}

/* Servers ignore what they do not know; here it is a slip of the hand. */
static int check_fields(const struct method *method, const json_t *request, struct error *err)
{
    const struct message_info *info = registry_message(method->input);
    const char *name;
    json_t *value;
    json_object_foreach((json_t *)request, name, value)
    {
        bool known = false;
        for (unsigned i = 0; i < info->descriptor->n_fields; i++)
            known = known || strcmp(info->fields[i].json_name, name) == 0;
        if (!known)
            return error_set(err, STATUS_INVALID_ARGUMENT, "%s has no field \"%s\"", method->input->name, name);
    }
    return STATUS_OK;
}

/* Unlike other commands, `rpc` also shows the fields that REST does not have. */
static int print_response(const ProtobufCMessage *response, size_t flags, struct error *err)
{
    AUTO(buf_free) struct buf compact = {0};
    codec_to_grpc_json(response, &compact);
    json_error_t where;
    json_t *value = json_loadb(compact.data, compact.len, JSON_DECODE_ANY | JSON_ALLOW_NUL, &where);
    if (value == NULL) {
        return error_set(err, STATUS_INTERNAL, "cannot convert the response to JSON: %s", where.text);
    }
    AUTO(free_memory) char *text = json_dumps(value, flags | JSON_ENCODE_ANY);
    json_decref(value);
    puts(text ? text : "null");
    fflush(stdout);
    return STATUS_OK;
}

/* Consumes `request`. */
static int run_unary(struct covey_client *client, const struct method *method, json_t *request, int64_t timeout_ms,
                     struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    const ProtobufCMessage *message = client_message(method, request, &arena, err);
    json_decref(request);
    ProtobufCMessage *response = NULL;
    const struct covey_options options = {.timeout_ms = timeout_ms};
    if (message == NULL || client_call_message(client, method, message, &response, &arena, &options, err) != STATUS_OK) {
        return (int)err->code;
    }
    return print_response(response, JSON_INDENT(2), err);
}

/* One JSON message a line goes out, then the answers come in. */
static int run_stream(struct cli *cli, struct covey_client *client, const struct method *method, const char *name, json_t *request, int64_t timeout_ms,
                      struct error *err)
{
    struct covey_stream *stream;
    bool sends = method->client_streaming;
    int status = client_stream_open(client, name, sends ? NULL : request, timeout_ms, &stream, err);
    if (sends && status)
        json_decref(request);
    if (status)
        return status;
    if (sends && json_object_size(request))
        status = client_stream_send(stream, request, err);
    else if (sends)
        json_decref(request);
    char *line = NULL;
    size_t size = 0;
    while (sends && !status && cli_switch(cli, "stream") && getline(&line, &size, cli->in) >= 0) {
        json_error_t where;
        json_t *message = json_loads(line, 0, &where);
        if (!message)
            status = error_set(err, STATUS_INVALID_ARGUMENT, "not JSON: %s", where.text);
        else if (!(status = check_fields(method, message, err)))
            status = client_stream_send(stream, message, err);
        else
            json_decref(message);
    }
    if (sends && !status && cli_switch(cli, "stream") && ferror(cli->in))
        status = error_set(err, STATUS_INTERNAL, "Failed to read the standard input");
    free(line);
    if (sends && !status)
        (void)client_stream_close_send(stream); /* the status tells */
    ProtobufCMessage *reply;
    while (!status && !(status = client_stream_receive(stream, &reply, err))) {
        status = print_response(reply, JSON_COMPACT, err);
    }
    if (status == STATUS_OUT_OF_RANGE)
        status = client_stream_status(stream, err);
    covey_stream_free(stream);
    return status;
}

int run_rpc(struct cli *cli, struct error *err)
{
    if (cli_switch(cli, "list-methods"))
        return list_methods();
    if (!cli->argc)
        return error_because(err, CAUSE_TOO_FEW_ARGUMENTS, STATUS_INVALID_ARGUMENT, "Missing required arguments");
    struct covey_client *client;
    char *name = NULL;
    json_t *request = NULL;
    const char *seconds = cli_flag(cli, "timeout");
    int64_t timeout = 0;
    int status = read_request(cli, cli->argc > 1 ? cli->argv[1] : NULL, &request, err);
    if (!status && seconds && spelling_seconds(seconds, 1, INT32_MAX, &timeout))
        status = error_set(err, STATUS_INVALID_ARGUMENT, "invalid argument \"%s\" for \"--timeout\"", seconds);
    if (!status)
        status = cli_resolve(cli, cli->argv[0], &client, &name, err);
    const struct method *method = status ? NULL : client_method(name, err);
    if (!method || check_fields(method, request, err)) {
        json_decref(request);
        free(name);
        return (int)err->code;
    }
    if (cli_flag(cli, "mask"))
        json_object_set_new(request, "update_mask", json_string(cli_flag(cli, "mask")));
    if (method->client_streaming || method->server_streaming) {
        status = run_stream(cli, client, method, name, request, timeout > 0 ? timeout * 1000 : -1, err);
    } else {
        status = run_unary(client, method, request, timeout * 1000, err);
    }
    free(name);
    return status;
}

const char *cli_version(const struct cli *cli)
{
    static const char *const names[][2] = {{"lxc", "5.0.2"}, {"lxd", "5.0.2"}, {"incus", "6.0.4"}, {"incusd", "6.0.4"}};
    for (size_t i = 0; i < sizeof(names) / sizeof(*names); i++)
        if (strcmp(cli->program, names[i][0]) == 0)
            return names[i][1];
    return COVEY_VERSION;
}

int run_version(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    json_t *server = NULL;
    if (cli->daemon_grammar) {
        printf("%s\n", cli_version(cli));
        return STATUS_OK;
    }
    struct error e = ERROR_INIT;
    int status = cli_resolve(cli, cli->argc ? cli->argv[0] : NULL, &client, NULL, &e);
    if (!status)
        status = cli_call(cli, client, "Server/GetServer", json_pack("{s:b}", "with_covey_version", 1), &server, &e);
    const char *version = json_text(json_object_get(server, "environment"), "server_version");
    printf("Client version: %s\nServer version: %s\n", cli_version(cli), status ? "unreachable" : *version ? version : "unknown");
    const char *release = json_text(json_object_get(server, "environment"), "covey_version"); /* 0.1 does not report it */
    if (str_eq(cli_version(cli), COVEY_VERSION)) { /* as lxc or incus, it prints only their lines */
        if (*release)
            printf("Server covey version: %s\n", release);
        printf("Client commit: %s\n", cli_commit);
    }
    json_decref(server);
    return STATUS_OK;
}
