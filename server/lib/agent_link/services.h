/* The services that are called over the link. A request or an answer is one line of JSON on the call's first stream; a
 * failed one has "error" and "code". Guests keep the agent of their boot, so services and fields may only be added. */
#ifndef COVEY_SERVER_LIB_AGENT_LINK_SERVICES_H
#define COVEY_SERVER_LIB_AGENT_LINK_SERVICES_H

#define AGENT_PORT "org.covey.agent" /* the name of the virtio-serial port */

/* Runs a command. The request has "command", "environment", "uid", "gid", "cwd", "pty", "width" and "height". Further
 * lines have "signal", with "group" for the command's process group, or "width" and "height". The agent sends "started"
 * with the PID, and at last "return", with "error" if the command could not run. The end of the first stream kills the
 * command. A command that cannot enter "cwd" runs in "/". */
#define SERVICE_EXEC "exec"
/* The same for a request with "needs_cwd", which an older agent would ignore. If the command cannot enter "cwd", it
 * does not run, and the answer has "error" and "bad_cwd". */
#define SERVICE_EXEC_IN_CWD "exec-in-cwd"
enum { EXEC_STREAM_CONTROL, EXEC_STREAM_INPUT, EXEC_STREAM_OUTPUT, EXEC_STREAM_ERRORS, EXEC_STREAM_COUNT };

/* Runs a command of server/helpers/instance/files/serve.h, whose descriptors are the further streams. */
#define SERVICE_FILE "file"
enum { FILE_STREAM_CONTROL, FILE_STREAM_DATA, FILE_STREAM_ASIDE, FILE_STREAM_COUNT };

/* Answers with "processes", "memory", "swap" and "network", as the runtime's operation `state` does. */
#define SERVICE_STATE "state"

/* Answers with tables, each an array of rows that begin with their labels:
 *   cpu         CPU, mode; nanoseconds
 *   memory      the name in /proc/meminfo; bytes
 *   disk        device; bytes read, reads, bytes written, writes
 *   filesystem  device, type, mount point; bytes available, free and in total
 *   network     interface; bytes, packets, errors and drops received, and the same sent
 *   processes   (no label); their number */
#define SERVICE_METRICS "metrics"

/* The request has an "address", and lists of "tcp" and "udp" ports. The answer has "listens" if the guest receives on
 * all of them, and "idle" if it is certain that none of the TCP ports has a connection. */
#define SERVICE_SOCKETS "sockets"

/* Prepares the guest. The request may have
 *   templates   files to write: "path", "data" in base64, and "create_only"
 *   nics        interfaces to configure: "hwaddr", "name" and "mtu"
 *   mount       shares that must be mounted: "device", "tag", "path", "readonly" and "options"
 *   unmount     shares that must not be mounted
 * The answer has "faults", which maps the names below to an error, and "reboots" if the guest is
 * about to reboot. */
#define SERVICE_SETUP "setup"
#define FAULT_TEMPLATES "templates"
#define FAULT_NICS "nics"
#define FAULT_DEVICE "device " /* and the device's name */

/* Runs the hooks and freezes the file systems. The agent sends "accepted" at once, and then "frozen". It thaws them
 * when the stream ends, or at the latest after AGENT_FROZEN_MS_MAX, and answers when they are no longer frozen.
 * "sysrq" in its first message says that the key SysRq-J thaws them too. */
#define SERVICE_FREEZE "freeze"
enum { AGENT_FROZEN_MS_MAX = 120 * 1000 };
/* After a call of SERVICE_FREEZE has ended without an answer: completes that call if its process was killed. */
#define SERVICE_THAW "thaw"

/* Advances the clock to "time_ns" since 1970, unless it is later already. */
#define SERVICE_CLOCK "clock"

/* These have no request and no answer. The stream ends when the agent has done it. */
#define SERVICE_SHOW_SOCKET "show-socket" /* creates /dev/lxd/sock and /dev/incus/sock */
#define SERVICE_HIDE_SOCKET "hide-socket"
#define SERVICE_READY "ready" /* lets the guest's boot continue */

/* The only service of the host: a connection to the guest API. */
#define SERVICE_GUEST_API "guest-api"

#endif
