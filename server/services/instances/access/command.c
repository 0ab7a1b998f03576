/* See command.h. */
#include "command.h"

#include "proto/core/cleanup.h"
#include "server/core/base/settings.h"
#include "server/model/instances/oci_rules.h"
#include <string.h>

enum { COMMAND_WORDS_MAX = 4096 };

int command_check(const Covey__V1__ExecInstanceRequest *request, struct error *err)
{
    if (request->n_command == 0 || str_empty(request->command[0])) {
        return error_invalid(err, "command", "No command specified");
    }
    if (request->n_command > COMMAND_WORDS_MAX) {
        return error_invalid(err, "command", "Command has more than %d words", COMMAND_WORDS_MAX);
    }
    const bool bad_user = request->user < 0 || request->user > UINT32_MAX;
    if (bad_user || request->group < 0 || request->group > UINT32_MAX) {
        return error_invalid(err, bad_user ? "user" : "group", "Invalid user or group id");
    }
    for (size_t i = 0; i < request->n_environment; i++) {
        if (str_empty(request->environment[i]->key) || strchr(request->environment[i]->key, '=') != NULL) {
            return error_invalid(err, "environment", "Invalid environment variable name");
        }
    }
    return STATUS_OK;
}

/* The request overrides the instance's environment.* keys, which override the defaults. The host of an application adds
 * the defaults of its image instead. */
static struct settings build_environment(const Covey__V1__ExecInstanceRequest *request, const struct settings *config,
                                         bool application, struct arena *arena)
{
    static const char prefix[] = "environment.";
    struct settings out = {0};
    if (!application) {
        settings_set(&out, "PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", arena);
        settings_set(&out, "LANG", "C.UTF-8", arena);
    }
    if (!application && request->user == 0) {
        settings_set(&out, "HOME", "/root", arena);
        settings_set(&out, "USER", "root", arena);
    }
    for (size_t i = 0; i < config->count; i++) {
        if (str_prefix(config->items[i].key, prefix)) {
            settings_set(&out, config->items[i].key + sizeof prefix - 1, config->items[i].value, arena);
        }
    }
    settings_from_map(&out, request->environment, request->n_environment, arena);
    return out;
}

void command_describe(const Covey__V1__ExecInstanceRequest *request, const Covey__Internal__V1__InstanceSpec *spec,
                      struct arena *arena, Covey__Internal__V1__ExecRequest *out)
{
    struct settings config = {0};
    settings_from_map(&config, spec->config, spec->n_config, arena);
    const bool application = settings_get(&config, OCI_INSTANCE_KEY) != NULL;
    const struct settings environment = build_environment(request, &config, application, arena);
    const char *home = application ? "" : settings_get(&environment, "HOME");
    out->command = request->command;
    out->n_command = request->n_command;
    out->interactive = request->interactive;
    out->wait_for_streams = request->wait_for_websocket;
    out->record_output = request->record_output && !request->wait_for_websocket;
    out->width = request->width;
    out->height = request->height;
    out->user = request->user;
    out->group = request->group;
    out->needs_cwd = !str_empty(request->cwd); /* many images lack the default directory */
    out->cwd = !str_empty(request->cwd) ? request->cwd : (char *)(home != NULL ? home : "/");
    out->environment = settings_to_map(&environment, &covey__internal__v1__exec_request__environment_entry__descriptor,
                                       &out->n_environment, arena);
}

char *command_event_context(const Covey__Internal__V1__ExecRequest *command, struct arena *arena)
{
    AUTO(buf_free) struct buf text = {0};
    buf_puts(&text, "{\"command\":[");
    for (size_t i = 0; i < command->n_command; i++) {
        buf_puts(&text, i > 0 ? "," : "");
        buf_json_string(&text, command->command[i]);
    }
    buf_puts(&text, "]}");
    return arena_strdup(arena, text.data);
}
