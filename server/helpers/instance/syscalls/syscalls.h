/* System calls that a container may not make itself, and that are performed on its behalf
 * (security.syscalls.intercept.*). This header is private to the directory. */
#ifndef COVEY_INSTANCE_SYSCALLS_H
#define COVEY_INSTANCE_SYSCALLS_H

#include <linux/seccomp.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

/* Descriptors of the calling process. They come from the monitor, so the guest cannot forge them. */
struct caller_files {
    int process; /* the directory /proc/PID */
    int memory;  /* /proc/PID/mem */
    int listener;
};
enum { SYSCALL_CONTINUE = 1 }; /* other results are 0 or -errno */

/* Performs the call if it is one of the few that are allowed. Otherwise returns SYSCALL_CONTINUE, and the kernel
 * handles the call as if it had not been intercepted. `init` is the container's init, and *value is the result of a
 * successful call. The guest's file systems can block it forever, so run it in a process that can be killed. */
int syscall_make(const struct seccomp_notif *request, const struct caller_files *files, int32_t init, int64_t *value);

/* What the container's configuration allows in addition to the calls that are always harmless. The strings are never
 * freed. */
struct syscall_rules {
    const char *mounts; /* comma-separated file system types */
    const char *fuse;   /* comma-separated TYPE=PROGRAM: types that a program of the container mounts */
    bool shift;         /* whether mounts are shifted to the container's IDs */
    bool bpf;           /* whether BPF programs for cgroup device access are allowed */
    const char *policy; /* the file with the container's seccomp policy */
};
extern struct syscall_rules syscall_rules;

/* ---- syscalls_files.c ---- */
struct caller {
    uint32_t uid, gid; /* file system IDs, as the host sees them */
    uint64_t capabilities;
    mode_t umask;
    int32_t pid;       /* of its process, as the host sees it */
    int32_t inner_tid; /* of the calling thread, in its own PID namespace */
};
struct caller_path {
    int process, folder; /* `folder` is AT_FDCWD or a descriptor of the caller */
    const char *path;
    bool make;  /* whether an entry is to be created in it */
    int rights; /* R_OK, W_OK: the permissions that the caller needs */
};
bool syscall_read_caller(int process, struct caller *out);
/* Reads a string from the guest. Returns false if it is longer than the kernel would accept. */
bool syscall_read_text(int memory, uint64_t address, char *out, size_t size);
/* Returns a descriptor, or -errno. */
int syscall_resolve(const struct caller_path *place, const struct caller *caller);
/* Whether a host ID is mapped in the container. `map` is "uid_map" or "gid_map". `inside` may be NULL. */
bool syscall_is_mapped(int process, const char *map, uint32_t id, uint32_t *inside);
/* Gives this process the caller's namespaces, IDs and capabilities, and its working directory or that of `place`. */
bool syscall_impersonate(const struct caller_path *place, const struct caller *caller, uint32_t uid, uint32_t gid);

/* ---- syscalls_mount.c ---- */
int syscall_mount(const struct caller_files *files, const struct caller *caller, const uint64_t args[5]);
/* Opens a block device of the caller. Returns a descriptor, or -errno. */
typedef int (*syscall_open_device_fn)(const char *path, const void *ud);
/* Sets a file system's options from the last argument of mount(), which is split in place. The devices that they name
 * stay open until the process exits. Returns false with errno. */
bool syscall_set_mount_options(int context, char *data, syscall_open_device_fn open_device, const void *ud);

/* ---- syscalls_fuse.c ---- */
struct fuse_mount {
    const char *program, *source, *target, *data;
    uint64_t flags;
};
int syscall_mount_by_program(const struct caller_files *files, const struct caller *caller,
                             const struct fuse_mount *mount);
/* Moves this process into the caller's cgroup in every hierarchy that is mounted below `root`. */
bool syscall_join_groups(int process, const char *root);

/* ---- syscalls_policy.c ---- */
/* Reads the file as a libseccomp filter for a program of the container. If it returns NULL, no program may run. */
void *syscall_policy_read(const char *path);

/* ---- syscalls_bpf.c ---- */
int syscall_bpf(const struct seccomp_notif *request, const struct caller_files *files, const struct caller *caller,
                int64_t *value);

/* syscalls_info.c. `address` is that of the guest's struct sysinfo, and `args` are those of sched_setscheduler. */
int syscall_sysinfo(const struct caller_files *files, int32_t init, uint64_t address);
int syscall_scheduler(const struct caller_files *files, const struct caller *caller, const uint64_t args[3]);

#endif
