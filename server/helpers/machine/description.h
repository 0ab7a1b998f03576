/* The description of a machine: the JSON object that the daemon passes to `covey-machine start`.
 *
 *   directory, logs   the run-time directory and the log directory
 *   arguments         QEMU's command line, beginning with the program's path
 *   files             descriptors for QEMU, from DESCRIPTION_FIRST_FILE_FD on: {"path", "access"}, where access is
 *                     "read", "write", or "connect" for a stream socket
 *   mounts            what QEMU sees of the host besides its programs: {"source", "target"}, read-only
 *   devices           paths of device nodes that QEMU may open
 *   apparmor          the name of a loaded profile, or absent
 *   lock_memory       whether QEMU may lock any amount of memory, as VFIO requires
 *   arrival           present if the machine continues from a state; "booted" says that it has its templates
 *   machine           facts that the daemon needs while the machine runs; the command "status" returns them
 *
 * Modules of the supervisor may have further fields. */
#ifndef COVEY_SERVER_HELPERS_MACHINE_DESCRIPTION_H
#define COVEY_SERVER_HELPERS_MACHINE_DESCRIPTION_H

/* QEMU's descriptors. All but the files are connected to the supervisor. */
enum {
    DESCRIPTION_MONITOR_FD = 3,
    DESCRIPTION_SERIAL_FD = 4,
    DESCRIPTION_AGENT_FD = 5,
    DESCRIPTION_FIRST_FILE_FD = 6,
    DESCRIPTION_FILES_MAX = 64,
    DESCRIPTION_QEMU_AGENT_FD = DESCRIPTION_FIRST_FILE_FD + DESCRIPTION_FILES_MAX,
};

/* In QEMU's root directory: a file system for the guest's memory, with transparent huge pages if the host has them.
 * A mapping gets those only at a multiple of their size. */
#define DESCRIPTION_MEMORY_PATH "/memory"
enum { DESCRIPTION_MEMORY_ALIGN_BYTES = 2 << 20 };

/* In the log directory: what QEMU and its supervisor print. */
#define DESCRIPTION_LOG "qemu.log"

/* The virtio-serial port of the guest agent, and its ID in QMP events. */
#define DESCRIPTION_AGENT_PORT "org.covey.agent"
#define DESCRIPTION_AGENT_PORT_ID "agent"
/* The same for qemu-guest-agent. */
#define DESCRIPTION_QEMU_AGENT_PORT "org.qemu.guest_agent.0"
#define DESCRIPTION_QEMU_AGENT_PORT_ID "qemu-agent"

#endif
