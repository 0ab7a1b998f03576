/* The host's side of the guest agent. Everything that arrives from the guest is untrusted: it is limited in size and
 * time, and rebuilt from its known fields before the daemon gets it. docs/design/guest-agent.md has the design. */
#ifndef COVEY_SERVER_HELPERS_MACHINE_GUEST_H
#define COVEY_SERVER_HELPERS_MACHINE_GUEST_H

#include "guest_commands.h"
#include "guest_reports.h"
#include "server/helpers/common/command.h"
#include "server/lib/agent_link/link.h"
#include "server/lib/agent_link/pump.h"
#include "server/lib/agent_link/services.h"
#include "supervisor.h"

#define GUEST_LOST "The connection to the VM agent was lost"
#define GUEST_INVALID "The VM agent sent an invalid answer"
#define GUEST_SILENT "The VM agent does not respond"

/* ---- in the supervisor ---- */

/* guest.c: the link and its sessions. */
extern const struct supervisor_module guest_module;
/* Fails unless the agent is connected and has prepared the guest, and the guest's CPUs run. */
int guest__check_ready(struct error *err);
/* Calls a service, and takes the sockets. */
int guest__open(const char *service, const int *sockets, size_t count, struct error *err);

/* guest_calls.c: a request to the agent with at most one answer. */
struct guest_call;
/* `answer` is borrowed. It is NULL if `err` has an error, or if the call had no request. The call is over. */
typedef void guest_call_done(void *ud, const json_t *answer, const struct error *err);
/* Takes `request`, which is NULL for a service without messages. `done` is called once, from the loop. The time does
 * not run out while the guest is paused. Returns NULL with an error. */
struct guest_call *guest_call__start(const char *service, json_t *request, int64_t timeout_ms, guest_call_done *done,
                                     void *ud, struct error *err);
/* Ends the call without calling `done`, and sets *call to NULL. It may be NULL already. */
void guest_call__cancel(struct guest_call **call);

/* guest_setup.c: templates, NICs, shares and the guest API's socket. */
void guest_setup__init(struct supervisor *supervisor);
void guest_setup__follow_session(bool up);
void guest_setup__follow_reset(void);
bool guest_setup__is_done(void);
/* Whether the templates of this boot have been written. */
bool guest_setup__has_booted(void);
bool guest_setup__shows_socket(void);
void guest_setup__handle_mount(struct request *request);
void guest_setup__handle_socket(struct request *request);

/* guest_usage.c: state, sockets and metrics. */
void guest_usage__init(struct supervisor *supervisor);
/* After the agent has become ready, or has gone. */
void guest_usage__follow_agent(bool ready);
void guest_usage__handle_state(struct request *request);
void guest_usage__handle_sockets(struct request *request);
void guest_usage__handle_metrics(struct request *request);

/* guest_freeze.c: freezes the guest's file systems through either agent. */
extern const struct supervisor_module guest_freeze_module;
/* After qemu-guest-agent has opened its port. */
void guest_freeze__follow_qemu_agent(void);
/* qemu-guest-agent refuses most commands while it has frozen the file systems. */
bool guest_freeze__occupies_qemu_agent(void);

/* guest_thaw.c: thaws the guest after a call of SERVICE_FREEZE has ended without an answer. */
void guest_thaw__init(struct supervisor *supervisor);
void guest_thaw__begin(bool accepts_sysrq);
void guest_thaw__cancel(void);
/* Whenever a session of covey's agent begins. */
void guest_thaw__follow_session(void);
/* Whether that agent is thawing now. */
bool guest_thaw__is_running(void);

/* guest_clock.c: advances the guest's clock after a pause. */
extern const struct supervisor_module guest_clock_module;
/* After either agent has become able to do that. */
void guest_clock__follow_agents(void);

/* qemu_agent.c: calls of qemu-guest-agent, one after another. */
extern const struct supervisor_module qemu_agent_module;
struct qemu_agent_call;
struct qemu_agent_command {
    const char *name;
    json_t *(*make_arguments)(void); /* called when the command is sent; may be NULL */
    int64_t timeout_ms;              /* does not run out while the guest is paused */
    /* Called once, from the loop, with the command's result. An error of the agent is FAILED_PRECONDITION, and
     * CAUSE_NOT_CONNECTED means that the command was not sent. */
    guest_call_done *done;
};
/* Whether a program in the guest has opened the port. */
bool qemu_agent__is_present(void);
/* `command` has static storage. */
struct qemu_agent_call *qemu_agent__call(const struct qemu_agent_command *command);
/* Like guest_call__cancel(). */
void qemu_agent__cancel(struct qemu_agent_call **call);

/* ---- in processes that the daemon starts for a command ---- */

/* guest_client.c: calls a service through the supervisor in this run-time directory, and sends it `request`, which is
 * taken. The caller closes the streams after a success. */
int guest_client__call(const char *directory, const char *service, json_t *request, int *streams, size_t count,
                       struct error *err);
/* These return the exit code. */
int guest_exec__run(const json_t *in);
int guest_files__serve(void);

#endif
