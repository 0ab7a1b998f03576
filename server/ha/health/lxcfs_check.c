/* See lxcfs_check.h. */
#include "lxcfs_check.h"

#include "server/agent/system/lxcfs.h"
#include "server/model/advice.h"

/* The unit of lxcfs does not start inside a container, for which systemd creates this file. */
static bool host_is_container(void)
{
    return access("/run/systemd/container", F_OK) == 0;
}

void check_lxcfs(struct findings *findings)
{
    if (lxcfs_is_installed() && !lxcfs_is_running() && !host_is_container()) {
        findings_add(findings,
                     (struct condition){
                         .kind = WARNING_PROGRAM,
                         .part = "lxcfs",
                         .cause = "lxcfs is installed but not running, so containers see the host's memory, CPUs and "
                                  "uptime in /proc.",
                         .advice = PLAIN_ADVICE("Run \"systemctl restart lxcfs\", and then restart the containers.")});
    }
}
