/* What the files of the runtime of virtual machines share. `key` is the registry's key of an instance. Any thread;
 * the calls to a supervisor block. */
#ifndef COVEY_SERVER_AGENT_QEMU_QEMU_H
#define COVEY_SERVER_AGENT_QEMU_QEMU_H

#include "server/agent/runtime/runtime.h"
#include "server/helpers/machine/control.h"

/* In the run-time directory: the files of the share `config`. QEMU's user must be able to read them. */
#define QEMU_CONFIG_SHARE "share"

/* Every machine has the SCSI controller "scsi0", the USB controller "usb0", and PCIe root ports "port0", "port1" and
 * so on. The guest sees portN as bus N + 1. The board has the ports below QEMU_FIRST_FREE_PORT, and hardware.c adds the
 * others. */
enum { QEMU_FIRST_FREE_PORT = 4 };
/* board.c: returns the properties of a port as KEY=VALUE pairs with this separator. The caller frees them. */
char *board__describe_port(int number, bool has_io_space, char separator);

/* ---- plan.c: the description of a machine that is about to start ---- */

struct qemu_plan {
    json_t *description; /* see server/helpers/machine/description.h */
    bool emulated;       /* the machine runs without KVM */
};

/* Appends an option such as "-device" to QEMU's command line. `format` gives its value, and may be NULL. */
void qemu__add_option(struct qemu_plan *plan, const char *option, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* QEMU cannot open the host's files. Returns the number of a descriptor that it inherits instead. `access` is "read",
 * "write", or "connect" for a stream socket that is listening when the machine starts. */
int qemu__add_descriptor(struct qemu_plan *plan, const char *path, const char *access);
/* The same for options that need a file name. Returns N for the name /dev/fdset/N. */
int qemu__add_file(struct qemu_plan *plan, const char *path, bool writable);
/* Shows a directory of the host to QEMU, read-only. */
void qemu__add_mount(struct qemu_plan *plan, const char *source, const char *target);
/* Lets QEMU open a device node of the host, under the same path. */
void qemu__add_device_node(struct qemu_plan *plan, const char *path);

/* ---- calls.c: requests to the supervisor of a running machine ---- */

enum { QEMU_CALL_MS_MAX = 30 * 1000 };

/* Takes `request`, which names its "command". `fd` is borrowed, or -1. The caller releases *out; `out` may be NULL.
 * Fails with CAUSE_NOBODY_THERE if the machine is not running. control_call() passes more descriptors, both ways. */
int qemu__call(const struct host *host, const char *key, json_t *request, int fd, int64_t timeout_ms, json_t **out,
               struct error *err);
/* Runs a QMP command. Takes `arguments`, which may be NULL. `fd` is borrowed, or -1; it is for getfd and add-fd. The
 * caller releases *result; `result` may be NULL. An error has QEMU's text, and NOT_FOUND for DeviceNotFound. */
int qemu__qmp(const struct host *host, const char *key, const char *execute, json_t *arguments, int fd, json_t **result,
              struct error *err);
/* The same for a command that may have to wait until QEMU has cleared or pinned so much memory. */
int qemu__qmp_with_memory(const struct host *host, const char *key, const char *execute, json_t *arguments,
                          int64_t memory_bytes, json_t **result, struct error *err);

/* Returns the path of covey-machine, which the caller frees, or NULL. */
char *qemu__helper(struct error *err);

/* ---- usage.c ---- */

/* The operation `metrics` for a machine without an agent: its CPU time and memory as the host sees them. */
void qemu__host_metrics(struct host *host, const InstanceStatus *instance, const struct mounts *mounts,
                        struct arena *arena, struct metrics *out);

#endif
