/* Detects which container features the host's kernel offers. */
#ifndef COVEY_SERVER_AGENT_SYSTEM_KERNEL_H
#define COVEY_SERVER_AGENT_SYSTEM_KERNEL_H

struct host_kernel {
    bool cgroup2;        /* the host has the unified cgroup hierarchy */
    bool devices;        /* cgroups can deny access to devices */
    bool user_namespace; /* the daemon runs in a user namespace, which already restricts its containers */
    enum { APPARMOR_OFF, APPARMOR_UNUSABLE, APPARMOR_ON } apparmor;
};

/* Reads /proc and /sys below `root`, which is "" except in tests. Searches `path` for apparmor_parser. */
void kernel__look(const char *root, const char *path, struct host_kernel *out);

#endif
