/* What the daemon and a machine's supervisor agree on about the guest agent. A supervisor outlives upgrades, so
 * commands and fields may only be added.
 *
 * The machine's description has "guest", with
 *   api_directory    the directory of the gateway's socket for guests
 *   socket, metrics  the values of security.devlxd and security.agent.metrics
 *   nics, mount      as for SERVICE_SETUP (server/lib/agent_link/services.h) */
#ifndef COVEY_SERVER_HELPERS_MACHINE_GUEST_COMMANDS_H
#define COVEY_SERVER_HELPERS_MACHINE_GUEST_COMMANDS_H

/* Connects the request's descriptors to "service" in the guest. */
#define GUEST_COMMAND_CALL "agent-call"
/* Mounts "share" or, unless "attach" is true, unmounts it. Without an agent, it applies when one connects. */
#define GUEST_COMMAND_MOUNT "agent-mount"
/* Changes "socket". */
#define GUEST_COMMAND_SOCKET "agent-socket"
/* Answers like SERVICE_STATE, or fails after GUEST_STATE_MS_MAX. */
#define GUEST_COMMAND_STATE "agent-state"
/* Answers at once with the last result of SERVICE_METRICS, or fails. */
#define GUEST_COMMAND_METRICS "agent-metrics"
/* Passes "query" to SERVICE_SOCKETS, and answers like it. */
#define GUEST_COMMAND_SOCKETS "agent-sockets"
/* Prepares a copy of the disks. The request has a stream socket, the lease. With "freeze", the guest freezes its file
 * systems, and the answer has "frozen", or else the "reason". The supervisor sends a byte on the lease if the freeze
 * ends early. The daemon sends one to release the guest, and the supervisor closes the lease when that has thawed. If
 * the lease ends without a byte, the daemon has died: the supervisor then also ends a pause with QUIESCE_MARKER. */
#define GUEST_COMMAND_HOLD "agent-hold"

enum {
    GUEST_GREETING_MS_MAX = 15 * 1000, /* until an agent that works has noticed a request */
    GUEST_FREEZE_MS_MAX = 60 * 1000,   /* from then until the file systems are frozen */
    GUEST_STATE_MS_MAX = 10 * 1000,
    GUEST_SOCKETS_MS_MAX = 3 * 1000, /* the leader waits five seconds for the member's answer */
    GUEST_CHANGE_MS_MAX = 45 * 1000, /* longer than the agent waits for a share's device */
};

/* In the run-time directory, from the daemon: "files" for SERVICE_SETUP, of which those with "once" have a one-time
 * trigger, and "pending", the path of a file that the supervisor empties when the guest has written them. */
#define GUEST_TEMPLATES_FILE "templates.json"
/* In the run-time directory, from the supervisor: maps each step of the setup that has failed to the reason. */
#define GUEST_FAULTS_FILE "agent-faults.json"

#endif
