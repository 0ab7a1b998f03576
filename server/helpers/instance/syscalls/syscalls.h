/* System calls that a container may not make by itself and that are made for it (security.syscalls.intercept.*). Only for the files syscalls*.c. */
#ifndef COVEY_INSTANCE_SYSCALLS_H
#define COVEY_INSTANCE_SYSCALLS_H

#include <linux/seccomp.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

/* What its process may need of the caller; all three are the monitor's word, not the guest's. */
struct caller_files {
    int process; /* the folder /proc/PID */
    int memory;  /* /proc/PID/mem */
    int listener;
};
enum { SYSCALL_GO_ON = 1 }; /* else 0 or -errno */

/* Makes the call, if it is one of the few that may be made; else the kernel judges it as if nobody had asked (SYSCALL_GO_ON). `init`: of the container;
 * *value: what a call that succeeds returns. May block for ever, as the guest's file systems may: run it in a process that can be killed. */
int syscall_make(const struct seccomp_notif *request, const struct caller_files *files, int32_t init, int64_t *value);

/* What the container's configuration allows beside what is always harmless. Borrowed for ever. */
struct syscall_rules {
    const char *mounts; /* types of file systems, with commas */
    const char *fuse;   /* TYPE=PROGRAM, with commas: a program of the container mounts these */
    bool shift;         /* files on what is mounted have the container's ids */
    bool bpf;           /* programs that say which devices a control group may use */
    const char *policy; /* file of what else the container may call */
};
extern struct syscall_rules syscall_rules;

/* ---- syscalls_make.c, for the others ---- */
struct caller {
    uint32_t uid, gid; /* of the host, for files */
    uint64_t capabilities;
    mode_t umask;
};
struct place {
    int process, folder; /* folder: AT_FDCWD or a descriptor of the caller */
    const char *path;
    bool make;  /* something is to be made in there */
    int rights; /* R_OK, W_OK: what the caller must be allowed to do with it */
};
/* A text of the guest; false when it is longer than the kernel would take. */
bool syscall_read_text(int memory, uint64_t address, char *out, size_t size);
/* A descriptor, or -errno. */
int syscall_resolve(const struct place *place, const struct caller *caller);
/* Whether an id of the host is one of the container's: `map` is "uid_map" or "gid_map". `inside` may be NULL. */
bool syscall_is_mapped(int process, const char *map, uint32_t id, uint32_t *inside);
/* This process is where the caller is, in its working folder or that of `place`, with its ids inside and its rights. */
bool syscall_become(const struct place *place, const struct caller *caller, uint32_t uid, uint32_t gid);

/* ---- syscalls_mount.c ---- */
int syscall_mount(const struct caller_files *files, const struct caller *caller, const uint64_t args[5]);

/* ---- syscalls_fuse.c ---- */
struct fuse_mount {
    const char *program, *source, *target, *data;
    uint64_t flags;
};
int syscall_mount_by_program(const struct caller_files *files, const struct caller *caller,
                             const struct fuse_mount *mount);

/* ---- syscalls_policy.c ---- */
/* A filter of libseccomp for a program of the container, from this file; NULL: it cannot be read, and none may run. */
void *syscall_policy_read(const char *path);

/* ---- syscalls_bpf.c ---- */
int syscall_bpf(const struct seccomp_notif *request, const struct caller_files *files, const struct caller *caller,
                int64_t *value);

/* syscalls_answer.c: such calls that make nothing. `address`: of the guest's struct sysinfo; `args`: of sched_setscheduler. */
int syscall_sysinfo(const struct caller_files *files, int32_t init, uint64_t address);
int syscall_scheduler(const struct caller_files *files, const uint64_t args[3]);

#endif
