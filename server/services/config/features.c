/* What the kernel can do of what containers use, by the names that GET /1.0 has for it. The kernel is asked where that has no effect; else its version tells. */
#include "server.h"

#include <errno.h>
#include <linux/seccomp.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/utsname.h>
#include <unistd.h>

static bool since(int major, int minor)
{
    struct utsname host;
    int have_major = 0, have_minor = 0;
    uname(&host);
    return sscanf(host.release, "%d.%d", &have_major, &have_minor) == 2 && (have_major > major || (have_major == major && have_minor >= minor));
}

static bool seccomp_listener(void)
{
    unsigned action = SECCOMP_RET_USER_NOTIF;
    return syscall(SYS_seccomp, SECCOMP_GET_ACTION_AVAIL, 0, &action) == 0;
}

static bool idmapped_mounts(void)
{
    return syscall(SYS_mount_setattr, -1, NULL, 0, NULL, 0) != 0 && errno != ENOSYS;
}

static bool has_filesystem(const char *name)
{
    struct buf text = {0};
    char line[64];
    snprintf(line, sizeof line, "\t%s\n", name);
    bool found = file_read("/proc/filesystems", 64 << 10, &text, ERROR_IGNORED) == STATUS_OK && strstr(text.data, line) != NULL;
    buf_free(&text);
    return found;
}

json_t *server__kernel_features(void)
{
    return json_pack("{s:b,s:b,s:b,s:b,s:b,s:b,s:b}", "idmapped_mounts", idmapped_mounts(), "netnsid_getifaddrs", since(5, 0), "seccomp_listener", seccomp_listener(),
                     "seccomp_listener_continue", seccomp_listener() && since(5, 5), "shiftfs", has_filesystem("shiftfs"), "uevent_injection", since(4, 18),
                     "unpriv_fscaps", since(4, 14));
}
