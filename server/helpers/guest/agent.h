/* What the files of covey-agent share. The main process serves the link and never blocks. Each call of a service runs
 * in a child process, which may block. */
#ifndef COVEY_SERVER_HELPERS_GUEST_AGENT_H
#define COVEY_SERVER_HELPERS_GUEST_AGENT_H

#include "server/helpers/common/command.h"
#include "server/lib/agent_link/link.h"
#include "server/lib/agent_link/pump.h"
#include "server/lib/agent_link/services.h"
#include <sys/types.h>

enum { AGENT_NO_TIMEOUT = -1 }; /* the host ends a call that it no longer waits for */

/* ---- in the main process ---- */

/* boot.c: returns when this is the only agent, and its port exists. Returns -1 with an error. */
int boot__open_port(struct error *err);
/* Lets the service manager continue the boot. */
void boot__report_ready(void);

/* calls.c: implements link_owner.accept for the services that run in a child. */
bool calls__start(const char *service, int *sockets, size_t count);
/* Before the streams of a session end. */
void calls__abort(void);
/* After SIGCHLD. */
void calls__reap(void);

/* hotplug.c: starts the process that brings added CPUs and memory online. The agent also works without it. */
void hotplug__start(void);

/* api_socket.c: /dev/lxd/sock and /dev/incus/sock. The listener is -1 while they are hidden. */
void api_socket__show(bool shown);
int api_socket__listener(void);
void api_socket__accept(struct link *link);

/* ---- in a child ---- */

struct agent_call {
    const json_t *request;
    struct lines *control; /* the first stream */
    const int *streams;
};

/* A service fills `answer` or the error. */
typedef int agent_service(const struct agent_call *call, json_t *answer, struct error *err);
agent_service command__serve, file_access__serve, measure__state, measure__metrics, setup__serve;
agent_service freeze__serve, freeze__serve_thaw, clock__serve, sockets__serve;

/* Runs a program of the guest, and fails with its error output. */
int setup__run(const char *const *argv, struct error *err);
/* Sets *reboots if the guest must boot again to use the files. */
int templates__write_all(const json_t *templates, bool *reboots, struct error *err);
int shares__mount(const json_t *share, struct error *err);
int shares__unmount(const json_t *share, struct error *err);

/* freeze_hooks.c: the guest's programs that prepare applications for a freeze. They last until the child exits. */
struct freeze_hooks {
    char **paths;
    size_t count;
    size_t started; /* so many have been called with `freeze` */
};
void freeze_hooks__find(struct freeze_hooks *out);
/* Stops at the first one that fails. */
int freeze_hooks__freeze(struct freeze_hooks *hooks, struct error *err);
/* Calls the started ones with `thaw`, in reverse order, and logs failures. */
void freeze_hooks__thaw(struct freeze_hooks *hooks);

/* freeze_record.c: the record of a freeze, which outlasts its process. It stays locked until the child exits. */
struct freeze_record {
    int fd;
    bool unfinished; /* the process of an earlier freeze was killed */
    long sysrq;      /* the value of kernel.sysrq before the freeze */
};
/* The lock keeps an earlier call, which the host has given up, from thawing what a later one has frozen. */
int freeze_record__lock(struct freeze_record *out, struct error *err);
int freeze_record__begin(struct freeze_record *record, struct error *err);
void freeze_record__end(struct freeze_record *record);
/* Whether the kernel can thaw at the key SysRq-J. The next two write to no disk. */
bool freeze_record__has_sysrq(void);
void freeze_record__enable_sysrq(const struct freeze_record *record);
void freeze_record__restore_sysrq(const struct freeze_record *record);

/* file_systems.c: the writable file systems on the guest's disks. They stay open until the child exits. */
struct file_system {
    dev_t device;
    int fd;     /* of a directory in it, or -1 if other mounts hide it */
    char *path; /* of that directory */
    bool frozen;
};
struct file_systems {
    struct file_system *items; /* each comes after those that it may be stored in */
    size_t count;
};
int file_systems__open(struct file_systems *out, struct error *err);

#endif
