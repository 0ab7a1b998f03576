/* The supervisor's end of the link to the guest agent. It connects the daemon's commands to the agent's services, and
 * the guest's connections to the gateway. */
#include "guest.h"

#include "description.h"
#include "parts.h"
#include <sys/socket.h>
#include <unistd.h>

static struct {
    struct link *link;
    uv_poll_t poll;
    const char *api_directory;
} guest;

int guest__check_ready(struct error *err)
{
    if (!guest_setup__is_done()) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "VM agent isn't currently running");
    }
    return power__check_running(err);
}

int guest__open(const char *service, const int *sockets, size_t count, struct error *err)
{
    return link_open(guest.link, service, sockets, count, err);
}

static void on_session(void *ud, bool up)
{
    if (up) {
        guest_thaw__follow_session();
    }
    guest_setup__follow_session(up);
    config_share__follow_agent(up);
}

/* The gateway recognizes the machine by this process, and applies security.devlxd to every request. */
static bool accept_call(void *ud, const char *service, int *sockets, size_t count)
{
    if (!str_eq(service, SERVICE_GUEST_API) || count != 1 || !guest_setup__shows_socket()) {
        return false;
    }
    sockets[0] = control_connect(guest.api_directory, "sock", SOCK_STREAM, ERROR_IGNORED);
    return sockets[0] >= 0;
}

static void on_link(uv_poll_t *poll, int status, int events)
{
    if (!link_run(guest.link)) { /* QEMU is exiting */
        link_reset(guest.link);
        uv_poll_stop(poll);
    }
}

/* During the pause for a copy, a call waits in the agent's port. */
static void handle_call(struct request *request)
{
    struct error err = ERROR_INIT;
    struct control_message *in = &request->in;
    const bool waits = guest_setup__is_done() && power__is_quiesced(request->supervisor);
    if (!waits && guest__check_ready(&err) != STATUS_OK) {
        request_fail(request, &err);
        return;
    }
    const int status = guest__open(helper__text(in->body, "service"), in->fds, in->fd_count, &err);
    in->fd_count = 0;
    if (status == STATUS_OK) {
        request_answer(request, NULL);
    } else {
        request_fail(request, &err);
    }
}

/* The events and the port's data arrive in any order. If a late event ends a session, the agent starts another. */
static void on_event(struct supervisor *supervisor, const char *name, const json_t *data)
{
    const bool closed = str_eq(name, "VSERPORT_CHANGE") && json_is_false(json_object_get(data, "open")) &&
                        str_eq(helper__text(data, "id"), DESCRIPTION_AGENT_PORT_ID);
    if ((closed || str_eq(name, "RESET")) && link_is_up(guest.link)) {
        link_reset(guest.link);
    }
    if (str_eq(name, "RESET")) {
        guest_setup__follow_reset();
    }
}

static int start(struct supervisor *supervisor, struct error *err)
{
    static const struct link_owner owner = {.side = LINK_HOST, .changed = on_session, .accept = accept_call};
    guest.api_directory = helper__text(json_object_get(supervisor->description, "guest"), "api_directory");
    guest_usage__init(supervisor);
    guest_setup__init(supervisor);
    guest.link = link_create(supervisor->agent_fd, &owner, err);
    if (guest.link == NULL) {
        return (int)err->code;
    }
    if (uv_poll_init(supervisor->loop, &guest.poll, link_descriptor(guest.link)) != 0 ||
        uv_poll_start(&guest.poll, UV_READABLE, on_link) != 0) {
        return error_set(err, STATUS_INTERNAL, "Failed to watch the agent's port");
    }
    return STATUS_OK;
}

static const struct supervisor_command commands[] = {{GUEST_COMMAND_CALL, handle_call},
                                                     {GUEST_COMMAND_MOUNT, guest_setup__handle_mount},
                                                     {GUEST_COMMAND_SOCKET, guest_setup__handle_socket},
                                                     {GUEST_COMMAND_STATE, guest_usage__handle_state},
                                                     {GUEST_COMMAND_SOCKETS, guest_usage__handle_sockets},
                                                     {GUEST_COMMAND_METRICS, guest_usage__handle_metrics},
                                                     {NULL, NULL}};

const struct supervisor_module guest_module = {.commands = commands, .start = start, .event = on_event};
