/* See monitor_groups.h. The monitor cannot remove these cgroups, because the helper that requested the start is in them
 * too. Any thread; may block briefly. */
#include "monitor_groups.h"

#include "proto/core/core.h"
#include <errno.h>
#include <glob.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    MONITOR_END_MS_MAX = 2000, /* for a monitor to exit after a failed start */
    MONITOR_POLL_MS = 5,
};

/* liblxc appends "-1", "-2" and so on to a name that is taken, for example by another member on this host. */
static bool is_number_suffix(const char *suffix)
{
    return !*suffix || (*suffix == '-' && suffix[1] && !suffix[1 + strspn(suffix + 1, "0123456789")]);
}

json_t *monitor_groups__find(const char *name)
{
    static const char *const places[] = {"/sys/fs/cgroup", "/sys/fs/cgroup/*"}; /* cgroup v2 and v1 */
    json_t *groups = json_object();
    char *stem = xasprintf("/lxc.monitor.%s", name);
    for (size_t i = 0; i < sizeof(places) / sizeof(places[0]); i++) {
        char *pattern = xasprintf("%s%s*", places[i], stem);
        glob_t found;
        if (glob(pattern, GLOB_NOSORT, NULL, &found) == 0) {
            for (size_t k = 0; k < found.gl_pathc; k++)
                if (is_number_suffix(strstr(found.gl_pathv[k], stem) + strlen(stem)))
                    json_object_set_new(groups, found.gl_pathv[k], json_true());
            globfree(&found);
        }
        free(pattern);
    }
    free(stem);
    return groups;
}

void monitor_groups__remove(const char *name, const json_t *others)
{
    int64_t until = time_mono_ms() + MONITOR_END_MS_MAX;
    json_t *groups = monitor_groups__find(name), *ignored;
    const char *path;
    json_object_foreach(groups, path, ignored)
    {
        while (!json_object_get(others, path) && rmdir(path) < 0 && errno == EBUSY && time_mono_ms() < until)
            poll(NULL, 0, MONITOR_POLL_MS);
    }
    json_decref(groups);
}
