/* The host's lxcfs, which shows containers their own limits and uptime in /proc. Any thread; may block. */
#ifndef COVEY_SERVER_AGENT_SYSTEM_LXCFS_H
#define COVEY_SERVER_AGENT_SYSTEM_LXCFS_H

#include <unistd.h>

static inline bool lxcfs_is_installed(void)
{
    return access("/usr/share/lxc/config/common.conf.d/00-lxcfs.conf", F_OK) == 0;
}

static inline bool lxcfs_is_running(void)
{
    return access("/var/lib/lxcfs/proc", F_OK) == 0;
}

#endif
