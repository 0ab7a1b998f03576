/* The functions that supervisor.c and main.c call in the other files of this directory. */
#ifndef COVEY_SERVER_HELPERS_MACHINE_PARTS_H
#define COVEY_SERVER_HELPERS_MACHINE_PARTS_H

#include "supervisor.h"

/* ---- supervisor.c ---- */
/* The command `start`: leaves a detached supervisor behind, and returns QEMU's "pid". */
int supervisor__start(const json_t *in, json_t *out, struct error *err);
/* Passes a QMP event to all modules. */
void supervisor__emit(struct supervisor *supervisor, const char *name, const json_t *data);
/* Kills QEMU, and logs the reason. */
void supervisor__abort(struct supervisor *supervisor, const char *reason);
/* Returns NULL for an unknown command. */
const struct supervisor_command *supervisor__command(const char *name);

/* ---- requests.c: serves the control socket ---- */
extern const struct supervisor_module requests_module;

/* ---- monitor.c: QMP ---- */
extern const struct supervisor_module monitor_module;
/* Queues a command of the supervisor itself. `done` may be NULL; it borrows the result, which is NULL on failure. */
void monitor__run(const char *execute, void (*done)(struct supervisor *supervisor, const json_t *result));
/* The same with arguments, which it takes. */
void monitor__run_with(const char *execute, json_t *arguments,
                       void (*done)(struct supervisor *supervisor, const json_t *result));
/* Gives QEMU a descriptor under this name. It must stay open until a later command has completed. */
void monitor__pass(const char *name, int fd);

/* ---- share_server.c ---- */
struct share_server {
    const char *chardev, *helper;
    const json_t *input; /* of the helper's command serve-share */
};
/* Borrows `server` until it calls `done`. One replacement at a time, while no device uses the character device. */
void share_server__renew(const struct share_server *server, void (*done)(bool connected));

/* ---- config_share.c ---- */
extern const struct supervisor_module config_share_module;
void config_share__follow_agent(bool connected);

/* ---- power.c: follows the machine's run state ---- */
extern const struct supervisor_module power_module;
bool power__was_terminated(void);
/* Called with each QMP command of the daemon, before it is queued. */
void power__follow_command(const char *execute);
/* Ends the pause of a daemon that has died while it copied a volume. */
void power__end_quiesce(const struct supervisor *supervisor);
/* Whether the daemon has paused the guest for that. Such a pause ends without the user, who may not know of it. */
bool power__is_quiesced(const struct supervisor *supervisor);
/* FAILED_PRECONDITION with the reason, unless the guest's CPUs are running. */
int power__check_running(struct error *err);
/* Pauses the guest while a disk lacks space, and resumes it afterwards. Returns whether the pause lasts. */
bool power__follow_space(bool lacks);

/* ---- disk_space.c: must follow power.c in the list of modules ---- */
extern const struct supervisor_module disk_space_module;

/* ---- console.c: the serial line ---- */
extern const struct supervisor_module console_module;

/* ---- session.c ---- */
/* The command `exec`. Returns the exit code. */
int session__run(void);
/* Reads one line of JSON from descriptor 3, and nothing after it. Returns NULL if there is none. */
json_t *session__read_line(size_t size_max);

/* ---- console_session.c ---- */
/* Serves a console session of the daemon on descriptor 3, and returns the exit code. */
int console_session__run(const json_t *in);

/* ---- launch.c ---- */
/* Starts QEMU, and sets the descriptors and the PID in `supervisor`. *output receives a pipe with what QEMU prints. */
int launch__qemu(struct supervisor *supervisor, int *output, struct error *err);

/* ---- jail.c ---- */
/* In a child with new namespaces: enters QEMU's root directory, and becomes `user` without any privileges. */
int jail__enter(const json_t *description, uid_t user, struct error *err);

/* ---- bounded_log.c: a log that is rotated to NAME.1 when it is full ---- */
struct bounded_log {
    const char *name;
    int directory, fd; /* the directory is renamed when the machine moves to another pool */
};
int bounded_log__open(struct bounded_log *log, const char *directory, const char *name, struct error *err);
/* Drops what the disk does not take. */
void bounded_log__write(struct bounded_log *log, const char *data, size_t size);

#endif
