/* See own_groups.h. The monitor normally removes the cgroups when the container exits. They are identified by path and
 * inode, so that those of another container with the same name are left alone. Any thread; the removal may block
 * briefly. */
#include "own_groups.h"

#include "proto/core/core.h"
#include <errno.h>
#include <ftw.h>
#include <glob.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    STAT_BYTES_MAX = 4096,
    CGROUP_BYTES_MAX = 64 << 10,
    END_MS_MAX = 2000, /* for the last processes to exit */
    POLL_MS = 5,
    OPEN_FOLDERS_MAX = 16,
};

/* Reads /proc/PID/NAME. The text is empty if the file is missing. */
static void read_proc(int64_t pid, const char *name, size_t size_max, struct buf *out)
{
    char *path = xasprintf("/proc/%lld/%s", (long long)pid, name);
    if (file_read(path, size_max, out, ERROR_IGNORED) != STATUS_OK) {
        out->len = 0;
    }
    buf_add(out, "", 1);
    free(path);
}

static int64_t parent_of(int64_t pid)
{
    struct buf text = {0};
    long long parent = 0;
    read_proc(pid, "stat", STAT_BYTES_MAX, &text);
    const char *after = strrchr(text.data, ')');
    if (!after || sscanf(after + 1, " %*c %lld", &parent) != 1) {
        parent = 0;
    }
    buf_free(&text);
    return parent;
}

/* Adds the cgroup `path` of every hierarchy that has it. */
static void add_path(json_t *groups, const char *path)
{
    static const char *const places[] = {"/sys/fs/cgroup", "/sys/fs/cgroup/*"}; /* cgroup v2 and v1 */
    for (size_t i = 0; i < sizeof(places) / sizeof(places[0]); i++) {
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

/* Adds the cgroups of a process, each cut at liblxc's own cgroup, because init creates others below it. */
static void add_process(json_t *groups, int64_t pid, const char *kind)
{
    struct buf text = {0};
    char *save = NULL;
    json_t *seen = json_object();
    read_proc(pid, "cgroup", CGROUP_BYTES_MAX, &text);
    for (char *line = strtok_r(text.data, "\n", &save); line; line = strtok_r(NULL, "\n", &save)) {
        char *path = strchr(line, '/'), *own = path ? strstr(path, kind) : NULL;
        if (!own) {
            continue;
        }
        own[1 + strcspn(own + 1, "/")] = '\0';
        if (!json_object_get(seen, path)) {
            json_object_set_new(seen, path, json_true());
            add_path(groups, path);
        }
    }
    json_decref(seen);
    buf_free(&text);
}

json_t *own_groups__find_monitor(int64_t pid)
{
    json_t *groups = json_object();
    add_process(groups, pid, "/lxc.monitor.");
    return groups;
}

json_t *own_groups__find(int64_t init)
{
    json_t *groups = own_groups__find_monitor(parent_of(init));
    add_process(groups, init, "/lxc.payload.");
    return groups;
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
