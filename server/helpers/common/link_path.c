/* See link_path.h. */
#include "link_path.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

enum { LINKS_MAX = 40 }; /* on one path, as in the kernel */

bool link_path_is_within(const char *path, const char *directory)
{
    const size_t length = strlen(directory);
    return strncmp(path, directory, length) == 0 && (path[length] == '/' || path[length] == '\0');
}

static void remove_last_component(char *path)
{
    char *slash = strrchr(path, '/');
    *(slash != NULL ? slash : path) = '\0';
}

int link_path_resolve(struct link_path *walk, const char *path)
{
    char rest[PATH_MAX];
    char target[PATH_MAX];
    char *out = walk->resolved;
    unsigned links = 0;
    out[0] = '\0';
    walk->indirect = false;
    if (snprintf(rest, sizeof rest, "%s", path) >= PATH_MAX) {
        return ENAMETOOLONG;
    }
    for (const char *at = rest + strspn(rest, "/"); *at != '\0'; at += strspn(at, "/")) {
        const char *name = at;
        const size_t length = strcspn(at, "/");
        const size_t used = strlen(out);
        at += length;
        if (length <= 2 && strspn(name, ".") == length) {
            walk->indirect = true;
            if (length == 2) {
                remove_last_component(out);
            }
            continue;
        }
        if (used + length + 2 > PATH_MAX) {
            return ENAMETOOLONG;
        }
        snprintf(out + used, PATH_MAX - used, "%s%.*s", used > 0 ? "/" : "", (int)length, name);
        if (!walk->read(walk->ud, out, *at == '\0', target)) {
            continue;
        }
        const size_t head = strlen(target);
        if (++links > LINKS_MAX || head + strlen(at) >= PATH_MAX) {
            return ELOOP;
        }
        walk->indirect = true;
        out[target[0] == '/' ? 0 : used] = '\0';
        memcpy(target + head, at, strlen(at) + 1);
        memcpy(rest, target, strlen(target) + 1);
        at = rest;
    }
    return 0;
}
