/* See cgroups.h. */
#include "cgroups.h"

#include "proto/core/proc.h"
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define ROOT "/sys/fs/cgroup"
#define PREFIX "/covey.machine."

enum { EMPTY_MS_MAX = 2000, EMPTY_POLL_MS = 5, SUFFIX_BYTES = 4 };

/* The caller frees the path. */
static char *directory_of(const struct proc_cgroup *group)
{
    const char *hierarchy = group->controllers + (str_prefix(group->controllers, "name=") ? strlen("name=") : 0);
    if (*hierarchy != '\0') {
        return xasprintf(ROOT "/%s%s", hierarchy, group->path);
    }
    return xasprintf("%s%s", access(ROOT "/cgroup.controllers", F_OK) == 0 ? ROOT : ROOT "/unified", group->path);
}

static bool write_setting(const char *directory, const char *file, const char *value)
{
    char *path = xasprintf("%s/%s", directory, file);
    const int fd = open(path, O_WRONLY | O_CLOEXEC);
    const bool written = fd >= 0 && write(fd, value, strlen(value)) > 0;
    if (fd >= 0) {
        close(fd);
    }
    free(path);
    return written;
}

static bool join(const char *directory)
{
    return write_setting(directory, "cgroup.procs", "0");
}

/* Like those of containers, the cgroups are created beside the services of process 1. A new cpuset of cgroup v1 has no
 * CPUs, so the machine stays in that of process 1. */
void machine_cgroups_enter(const char *name)
{
    char suffix[2 * SUFFIX_BYTES + 1];
    random_hex(suffix, SUFFIX_BYTES);
    char *text = proc_read(1, "cgroup"), *rest = text;
    for (struct proc_cgroup group; proc_next_cgroup(&rest, &group);) {
        char *last = strrchr(group.path, '/');
        if (str_eq(last, "/init.scope") || str_eq(last, "/")) {
            *last = '\0';
        }
        char *parent = directory_of(&group), *own = xasprintf("%s" PREFIX "%.200s-%s", parent, name, suffix);
        if (*group.controllers == '\0') { /* fails if the controller belongs to cgroup v1 */
            write_setting(parent, "cgroup.subtree_control", "+memory");
        }
        if (strstr(group.controllers, "cpuset") != NULL) {
            join(parent);
        } else if (mkdir(own, 0755) == 0 && !join(own)) {
            rmdir(own);
        }
        free(own);
        free(parent);
    }
    free(text);
}

void machine_cgroups_leave(void)
{
    json_t *own = machine_cgroups_list(getpid());
    char *text = proc_read(1, "cgroup"), *rest = text;
    for (struct proc_cgroup group; proc_next_cgroup(&rest, &group);) {
        char *directory = directory_of(&group);
        join(directory);
        free(directory);
    }
    free(text);
    machine_cgroups_remove(own);
    json_decref(own);
}

char *machine_cgroups_find(int64_t pid, const char *controller, bool *v2)
{
    char *text = proc_read(pid, "cgroup"), *rest = text, *found = NULL;
    for (struct proc_cgroup group; proc_next_cgroup(&rest, &group);) {
        const bool unified = *group.controllers == '\0';
        const bool wanted = unified ? found == NULL : strstr(group.controllers, controller) != NULL;
        if (wanted && strstr(group.path, PREFIX) != NULL) {
            free(found);
            found = directory_of(&group);
            *v2 = unified;
        }
    }
    free(text);
    return found;
}

json_t *machine_cgroups_list(int64_t pid)
{
    json_t *cgroups = json_object();
    char *text = proc_read(pid, "cgroup"), *rest = text;
    for (struct proc_cgroup group; proc_next_cgroup(&rest, &group);) {
        if (str_prefix(strrchr(group.path, '/'), PREFIX)) {
            char *directory = directory_of(&group);
            json_object_set_new(cgroups, directory, json_true());
            free(directory);
        }
    }
    free(text);
    return cgroups;
}

bool machine_cgroups_remain(const json_t *cgroups)
{
    const char *path = NULL;
    json_t *unused = NULL;
    json_object_foreach((json_t *)cgroups, path, unused)
    {
        if (access(path, F_OK) == 0) {
            return true;
        }
    }
    return false;
}

void machine_cgroups_remove(const json_t *cgroups)
{
    const int64_t until = time_mono_ms() + EMPTY_MS_MAX;
    const char *path = NULL;
    json_t *unused = NULL;
    json_object_foreach((json_t *)cgroups, path, unused)
    {
        while (rmdir(path) < 0 && errno == EBUSY && time_mono_ms() < until) {
            poll(NULL, 0, EMPTY_POLL_MS);
        }
    }
}
