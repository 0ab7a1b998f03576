/* What the parts of a machine's supervisor share. The supervisor is one thread with a libuv loop, so nothing in it may
 * block. It runs as root, starts QEMU once, and exits when QEMU has exited. A guest's reboot resets QEMU in place. */
#ifndef COVEY_SERVER_HELPERS_MACHINE_SUPERVISOR_H
#define COVEY_SERVER_HELPERS_MACHINE_SUPERVISOR_H

#include "control.h"
#include <uv.h>

struct supervisor {
    uv_loop_t *loop;
    const json_t *description;    /* see description.h */
    const char *directory, *logs; /* the run-time directory and the log directory */
    int agent_fd;                 /* the host's end of the guest agent's port: a non-blocking stream socket */
    int qemu_agent_fd;            /* likewise for qemu-guest-agent */
    int serial_fd;                /* likewise for the serial line */
    int monitor_fd;               /* likewise for QMP */
    pid_t qemu_pid;
};

/* A request on the control socket. It lives until it is answered or cancelled. */
struct request {
    struct supervisor *supervisor;
    struct control_message in; /* cleared when the request ends */
    /* A handler that answers later must set this. It is called if the client leaves first; the request is freed when
     * it returns, and must not be answered. */
    void (*cancelled)(struct request *request);
    void *ud;
};

/* Each of these ends the request. `body` is taken, and may be NULL for an empty answer. `fd` is borrowed. */
void request_answer(struct request *request, json_t *body);
void request_answer_with_fd(struct request *request, json_t *body, int fd);
void request_fail(struct request *request, const struct error *err);

struct supervisor_command {
    const char *name;
    void (*handle)(struct request *request);
};

/* A part of the supervisor. supervisor.c lists them. Any function may be NULL. */
struct supervisor_module {
    const struct supervisor_command *commands; /* ends with a NULL name */
    /* Called once, after QEMU's process was created and before the guest runs. An error fails the start. */
    int (*start)(struct supervisor *supervisor, struct error *err);
    /* A QMP event, such as RESET, STOP, RESUME or VSERPORT_CHANGE. `data` is borrowed, and may be NULL. */
    void (*event)(struct supervisor *supervisor, const char *name, const json_t *data);
    /* QEMU has exited. The process exits when all modules have returned; the loop does not run again. */
    void (*stop)(struct supervisor *supervisor);
};

/* Whether the guest's CPUs are running. */
bool supervisor_guest_runs(void);

#endif
