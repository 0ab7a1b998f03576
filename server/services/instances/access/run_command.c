/* Instances.RunCommand, on the member that holds the instance. The command has an exec session but no operation, so it
 * costs no write to the database, and its data never passes the leader. */
#include "command.h"
#include "holder.h"
#include "server/agent/instance/command_call.h"
#include "server/core/base/daemon.h"
#include "server/services/instances/handlers.h"

static Covey__V1__ExecInstanceRequest as_exec_request(const Covey__V1__RunCommandRequest *first)
{
    Covey__V1__ExecInstanceRequest request = COVEY__V1__EXEC_INSTANCE_REQUEST__INIT;
    request.command = first->command;
    request.n_command = first->n_command;
    /* The entries of all maps of strings have the same layout. */
    request.environment = (Covey__V1__ExecInstanceRequest__EnvironmentEntry **)first->environment;
    request.n_environment = first->n_environment;
    request.user = first->user;
    request.group = first->group;
    request.cwd = first->cwd;
    request.wait_for_websocket = true;
    if (first->terminal != NULL) {
        request.interactive = true;
        request.width = first->terminal->width;
        request.height = first->terminal->height;
    }
    return request;
}

int run_command(struct rpc_call *call, const Covey__V1__RunCommandRequest *request,
                Covey__V1__RunCommandResponse **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    ProtobufCMessage *message = NULL;
    Covey__Internal__V1__ExecRequest command = COVEY__INTERNAL__V1__EXEC_REQUEST__INIT;
    char session[37];
    if (rpc_recv(call, &message, arena, err) != STATUS_OK ||
        instance_held_here(call, &command.spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    const Covey__V1__RunCommandRequest *first = (const Covey__V1__RunCommandRequest *)message;
    const Covey__V1__ExecInstanceRequest exec = as_exec_request(first);
    if (command_check(&exec, err) != STATUS_OK) {
        return (int)err->code;
    }
    command_describe(&exec, command.spec, arena, &command);
    uuid_new(session);
    command.operation = session;
    const char *context = command_event_context(&command, arena);
    if (host_run_command(the_daemon->host, call, &command, first, err) != STATUS_OK) {
        return (int)err->code;
    }
    instance_tell(call, command.spec, "instance-exec", context); /* the command does not wait for the leader */
    rpc_call_unref(call);
    return RPC_LATER;
}
