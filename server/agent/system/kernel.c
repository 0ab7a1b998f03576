/* See kernel.h. */
#include "kernel.h"

#include "proto/core/core.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { KERNEL_FILE_BYTES_MAX = 64 << 10 };

static bool exists(const char *root, const char *path)
{
    char *full = xasprintf("%s%s", root, path);
    bool there = access(full, F_OK) == 0;
    free(full);
    return there;
}

/* Reads the first line of a small file, or "" if it cannot be read. */
static void first_line(const char *root, const char *path, char *out, size_t size)
{
    char *full = xasprintf("%s%s", root, path);
    struct buf text = {0};
    out[0] = 0;
    if (file_read(full, KERNEL_FILE_BYTES_MAX, &text, ERROR_IGNORED) == STATUS_OK && text.data)
        snprintf(out, size, "%.*s", (int)strcspn(text.data, "\n"), text.data);
    buf_free(&text);
    free(full);
}

static bool program_found(const char *root, const char *path, const char *name)
{
    for (const char *dir = path; *dir; dir += strcspn(dir, ":"), dir += *dir == ':') {
        char *full = xasprintf("%s%.*s/%s", root, (int)strcspn(dir, ":"), dir, name);
        bool found = access(full, X_OK) == 0;
        free(full);
        if (found)
            return true;
    }
    return false;
}

void kernel__look(const char *root, const char *path, struct host_kernel *out)
{
    char line[128];
    long long inside, outside, count;
    *out = (struct host_kernel){.cgroup2 = exists(root, "/sys/fs/cgroup/cgroup.controllers")};
    out->devices = out->cgroup2 || exists(root, "/sys/fs/cgroup/devices/devices.allow");
    first_line(root, "/proc/self/uid_map", line, sizeof(line));
    out->user_namespace = sscanf(line, "%lld %lld %lld", &inside, &outside, &count) == 3 && count < UINT32_MAX;
    first_line(root, "/sys/module/apparmor/parameters/enabled", line, sizeof(line));
    if (line[0] == 'Y')
        out->apparmor =
            !out->user_namespace && program_found(root, path, "apparmor_parser") ? APPARMOR_ON : APPARMOR_UNUSABLE;
    if (out->apparmor == APPARMOR_UNUSABLE && !out->user_namespace)
        log_warn("host.apparmor", "text=\"apparmor_parser is not installed: containers run without a profile\"");
    if (!out->devices && !out->user_namespace)
        log_warn("host.devices", "text=\"no devices cgroup: privileged containers can use all of them\"");
}
