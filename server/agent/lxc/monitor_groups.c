/* Control groups that liblxc leaves when a container does not start: its monitor cannot remove them, because the helper that asked for the start is in
 * them too. Thread: any; may block for a moment. */
#include "monitor_groups.h"

#include "proto/core/core.h"
#include <errno.h>
#include <glob.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    MONITOR_END_MS_MAX = 2000, /* for a monitor to go after its start failed */
    MONITOR_POLL_MS = 5,
};

/* liblxc adds "-1", "-2"… to a name that is taken, by another member of this host for example. */
static bool numbered(const char *suffix)
{
    return !*suffix || (*suffix == '-' && suffix[1] && !suffix[1 + strspn(suffix + 1, "0123456789")]);
}

json_t *monitor_groups__find(const char *name)
{
    static const char *const places[] = {"/sys/fs/cgroup", "/sys/fs/cgroup/*"}; /* one hierarchy or many */
    json_t *groups = json_object();
    char *stem = xasprintf("/lxc.monitor.%s", name);
    for (size_t i = 0; i < sizeof(places) / sizeof(places[0]); i++) {
        char *pattern = xasprintf("%s%s*", places[i], stem);
        glob_t found;
        if (glob(pattern, GLOB_NOSORT, NULL, &found) == 0) {
            for (size_t k = 0; k < found.gl_pathc; k++)
                if (numbered(strstr(found.gl_pathv[k], stem) + strlen(stem)))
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
