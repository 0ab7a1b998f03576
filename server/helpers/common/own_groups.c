/* See own_groups.h. The monitor normally removes the cgroups when the container exits. They are identified by path and
 * inode, so that those of another container with the same name are left alone. Any thread; the removal may block
 * briefly. */
#include "own_groups.h"

#include "proto/core/core.h"
#include "proto/core/proc.h"
#include <errno.h>
#include <ftw.h>
#include <glob.h>
#include <poll.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    END_MS_MAX = 2000, /* for the last processes to exit */
    POLL_MS = 5,
    OPEN_FOLDERS_MAX = 16,
};

/* Cuts a path after liblxc's own cgroup, because init creates others below it. Returns false if it has none. */
static bool cut_after(char *path, const char *kind)
{
    char *own = strstr(path, kind);
    if (own != NULL) {
        own[1 + strcspn(own + 1, "/")] = '\0';
    }
    return own != NULL;
}

/* Adds the cgroup `path` of every hierarchy that has it. */
static void add_path(json_t *groups, const char *path)
{
    static const char *const places[] = {"/sys/fs/cgroup", "/sys/fs/cgroup/*"}; /* cgroup v2 and v1 */
    for (size_t i = 0; i < countof(places); i++) {
        char *pattern = xasprintf("%s%s", places[i], path);
        glob_t found;
        if (glob(pattern, GLOB_NOSORT | GLOB_NOESCAPE, NULL, &found) == 0) {
            for (size_t k = 0; k < found.gl_pathc; k++) {
                struct stat st;
                if (stat(found.gl_pathv[k], &st) == 0) {
                    json_object_set_new(groups, found.gl_pathv[k], json_integer((json_int_t)st.st_ino));
                }
            }
            globfree(&found);
        }
        free(pattern);
    }
}

static void add_process(json_t *groups, int64_t pid, const char *kind)
{
    char *text = proc_read(pid, "cgroup");
    char *rest = text;
    json_t *seen = json_object();
    for (struct proc_cgroup group; proc_next_cgroup(&rest, &group);) {
        if (cut_after(group.path, kind) && !json_object_get(seen, group.path)) {
            json_object_set_new(seen, group.path, json_true());
            add_path(groups, group.path);
        }
    }
    json_decref(seen);
    free(text);
}

json_t *own_groups__find_monitor(int64_t pid)
{
    json_t *groups = json_object();
    add_process(groups, pid, "/lxc.monitor.");
    return groups;
}

json_t *own_groups__find(int64_t init)
{
    struct proc_stat process;
    json_t *groups = proc_read_stat(init, &process) ? own_groups__find_monitor(process.parent) : json_object();
    add_process(groups, init, "/lxc.payload.");
    return groups;
}

static char *find_directory(int64_t init, const char *controller, bool any_name, bool *v2)
{
    char *text = proc_read(init, "cgroup");
    char *rest = text;
    char *found = NULL;
    for (struct proc_cgroup group; proc_next_cgroup(&rest, &group);) {
        const bool unified = *group.controllers == '\0';
        const bool wanted = unified ? found == NULL : strstr(group.controllers, controller) != NULL;
        if (wanted && (cut_after(group.path, "/lxc.payload") || any_name)) {
            free(found);
            *v2 = unified;
            found = xasprintf("/sys/fs/cgroup%s%s%s", unified ? "" : "/", unified ? "" : controller, group.path);
        }
    }
    free(text);
    return found;
}

char *own_groups__directory(int64_t init, const char *controller, bool *v2)
{
    return find_directory(init, controller, false, v2);
}

char *own_groups__directory_of_any_name(int64_t init, const char *controller)
{
    bool v2 = false;
    return find_directory(init, controller, true, &v2);
}

static int remove_one(const char *path, const struct stat *st, int kind, struct FTW *where)
{
    return kind == FTW_DP && rmdir(path) < 0 && errno != ENOENT ? -1 : 0;
}

void own_groups__remove(const json_t *groups)
{
    int64_t until = time_mono_ms() + END_MS_MAX;
    const char *path;
    json_t *inode;
    json_object_foreach((json_t *)(uintptr_t)groups, path, inode)
    {
        struct stat st;
        while (stat(path, &st) == 0 && (json_int_t)st.st_ino == json_integer_value(inode) &&
               nftw(path, remove_one, OPEN_FOLDERS_MAX, FTW_DEPTH | FTW_PHYS) != 0 && time_mono_ms() < until) {
            poll(NULL, 0, POLL_MS);
        }
    }
}
