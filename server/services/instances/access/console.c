/* The console of an instance, and the screen of a virtual machine. An operation attaches to it, with streams that
 * clients open as they do for a command. The member that holds the instance serves and clears the log
 * (ROUTE_HOLDER). */
#include "console_follow.h"
#include "holder.h"
#include "server/cluster/agents.h"
#include "server/services/instances/handlers.h"
#include "session.h"

#include "proto/core/hint.h"
#include "server/agent/instance/logs.h"
#include "server/cluster/members.h"
#include "server/core/base/bytes.h"
#include "server/core/base/project.h"

enum { SESSION_ERROR_MAX = 512 };

/* ---- attaching ---- */

static int console_run(struct op *op, struct error *err)
{
    Covey__Internal__V1__ConsoleRequest *request =
        (Covey__Internal__V1__ConsoleRequest *)op_request(op, &covey__internal__v1__console_request__descriptor, err);
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    Covey__Internal__V1__ExecResponse *answer = NULL;
    if (request == NULL) {
        return (int)err->code;
    }
    if (request->spec == NULL) {
        return error_set(err, STATUS_INTERNAL, "The stored request of a console names no instance");
    }
    if (instance_find(request->spec->project, request->spec->name, op_arena(op), &instance, &spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    request->spec = spec;
    request->operation = (char *)op_uuid(op);
    session_follow(op, instance->member);
    instance_event("instance-console", instance, op_requestor(op),
                   request->screen ? "{\"type\":\"vga\"}" : "{\"type\":\"console\"}");
    int status = agent_console(to_agent(instance->member, op_arena(op), -1), request, &answer, err);
    if (op_cancelled(op)) {
        return error_set(err, STATUS_CANCELLED, "The console was cancelled");
    }
    if (status != STATUS_OK) {
        return status;
    }
    const char *text = answer->error;
    return str_empty(text) ? STATUS_OK : error_set(err, STATUS_FAILED_PRECONDITION, "%.*s", SESSION_ERROR_MAX, text);
}

static const struct op_kind console_kind = {.type = KIND_CONSOLE,
                                            .description = "Showing console",
                                            .class = OP_WEBSOCKET,
                                            .may_cancel = true,
                                            .session = true,
                                            .ends_at_stop = true,
                                            .run = console_run};

static int check_request(const Covey__V1__ConsoleInstanceRequest *request, struct error *err)
{
    if (!str_empty(request->type) && !str_eq(request->type, "console") && !str_eq(request->type, "vga")) {
        return error_invalid_choice(err, "type", "console vga", "Unknown console type \"%.100s\"", request->type);
    }
    bool fits =
        request->width >= 0 && request->height >= 0 && request->width <= UINT16_MAX && request->height <= UINT16_MAX;
    return fits ? STATUS_OK : error_set(err, STATUS_INVALID_ARGUMENT, "Invalid width or height");
}

int console_instance(struct rpc_call *call, const Covey__V1__ConsoleInstanceRequest *request,
                     Covey__V1__Operation **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct instance *instance = NULL;
    struct settings secrets = {0};
    Covey__Internal__V1__InstanceSpec *spec = NULL, short_spec = COVEY__INTERNAL__V1__INSTANCE_SPEC__INIT;
    Covey__Internal__V1__ConsoleRequest stored = COVEY__INTERNAL__V1__CONSOLE_REQUEST__INIT;
    const char *project = project_or_default(request->project);
    if (check_request(request, err) != STATUS_OK ||
        instance_find(project, request->name, arena, &instance, &spec, err) != STATUS_OK ||
        instance_reachable(instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    stored.screen = str_eq(request->type, "vga");
    if (stored.screen && instance->type != INSTANCE_TYPE_MACHINE) {
        return error_invalid(err, "type", "VGA console is only supported by virtual machines");
    }
    int checks = session_check_running(instance, spec, arena, err);
    session_secrets(&secrets, true, arena);
    short_spec.project = (char *)project;
    short_spec.name = request->name;
    stored.spec = &short_spec;
    stored.width = request->width;
    stored.height = request->height;
    stored.force = request->force;
    stored.secrets = settings_to_map(&secrets, &covey__internal__v1__console_request__secrets_entry__descriptor,
                                     &stored.n_secrets, arena);
    json_t *metadata = json_pack("{s:o}", "fds", session_fds(&secrets));
    char *text = json_dumps(metadata, JSON_COMPACT);
    json_decref(metadata);
    const struct op_spec op = {.kind = &console_kind,
                               .project = project,
                               .member = instance->member,
                               .resources_json = instance_resources(arena, project, request->name),
                               .request = &stored.base,
                               .metadata_json = text};
    int status = op_create_checked(call, &op, checks, response, err);
    free(text);
    return status;
}

void console_register(void)
{
    op_register(&console_kind);
}

/* ---- its log ---- */

int get_instance_console_log(struct rpc_call *call, const Covey__V1__InstanceConsoleLogRequest *request,
                             Covey__V1__ExportImageResponse **response, struct error *err, void *ud)
{
    struct host_console_log log;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    if (instance_held_here(call, &spec, err) != STATUS_OK ||
        host_console_open(the_daemon->host, spec, &log, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = console_send(call, request, &log, err);
    if (status == STATUS_OK) {
        instance_tell(call, spec, "instance-console-retrieved", NULL);
    }
    if (status == STATUS_OK && request->follow) {
        status = console_follow(call, spec, &log, err);
    }
    host_console_close(&log);
    return status;
}

int delete_instance_console_log(struct rpc_call *call, const Covey__V1__InstanceConsoleLogRequest *request,
                                Covey__V1__Empty **response, struct error *err, void *ud)
{
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    if (instance_held_here(call, &spec, err) != STATUS_OK ||
        host_console_clear(the_daemon->host, spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    instance_tell(call, spec, "instance-console-reset", NULL);
    return STATUS_OK;
}
