/* Reads what /proc reports about a process. The process may belong to a container, which chooses its name, its groups
 * and the names of its cgroups. Any thread. */
#ifndef COVEY_CORE_PROC_H
#define COVEY_CORE_PROC_H

#include <stdint.h>

struct proc_stat {
    char state; /* such as 'R', 'S' or 'Z' */
    int32_t parent;
    int64_t start_ticks; /* clock ticks since the boot */
};

/* A line of the file "cgroup". The texts are borrowed from the file's text. */
struct proc_cgroup {
    const char *controllers; /* such as "cpu,cpuacct" or "name=systemd"; "" for cgroup v2 */
    char *path;              /* begins with a slash */
};

/* Returns the whole text of /proc/PID/NAME, or NULL if it cannot be read. The caller frees it. */
char *proc_read(int64_t pid, const char *name);
/* The same for an open directory /proc/PID. */
char *proc_read_at(int directory, const char *name);

/* Returns false if the process is gone. */
bool proc_read_stat(int64_t pid, struct proc_stat *out);
/* Returns the text after "NAME:" in the text of the file "status", or "" if there is no such line. */
const char *proc_status_field(const char *status, const char *name);
/* Whether a signal is in a mask of the file "status", such as "SigCgt". */
bool proc_has_signal(int64_t pid, const char *mask, int signo);
/* Splits the next line off the text of the file "cgroup", which may be NULL. Returns false at the end. */
bool proc_next_cgroup(char **rest, struct proc_cgroup *out);

#endif
