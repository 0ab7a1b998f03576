/* See closed_disks.h. */
#include "closed_disks.h"

#include "proto/core/cleanup.h"
#include "proto/core/file_name.h"
#include "server/helpers/common/command.h"
#include "server/helpers/common/link_path.h"
#include <string.h>

static const json_t *closed;
static char *refusal;

void closed_disks_set(const json_t *list)
{
    closed = list;
    free(refusal);
    refusal = NULL;
}

const char *closed_disks_refusal(void)
{
    return refusal;
}

struct path_check {
    unsigned use;
    const json_t *disk; /* the first one that the path has entered */
};

static void check_entry(struct path_check *check, const char *path, bool covers_mount_point)
{
    AUTO(free_memory) char *text = file_name_to_text(path);
    for (size_t i = 0; i < json_array_size(closed) && check->disk == NULL; i++) {
        const json_t *disk = json_array_get(closed, i);
        const char *point = helper__text(disk, "path");
        const bool counts =
            !str_eq(text, point) || (covers_mount_point && !json_is_true(json_object_get(disk, "blocked")));
        if (counts && link_path_is_within(text, point)) {
            check->disk = disk;
        }
    }
}

/* The process's root is the container's, and the path has no link before its last component. */
static bool read_link(void *ud, const char *path, bool is_last, char target[PATH_MAX])
{
    struct path_check *check = ud;
    check_entry(check, path, false);
    if (check->disk != NULL || (is_last && (check->use & PATH_FOLLOWS) == 0)) {
        return false;
    }
    const ssize_t length = readlink(path, target, PATH_MAX - 1);
    target[length > 0 ? length : 0] = '\0';
    return length > 0;
}

bool closed_disks_allow(const char *path, unsigned use)
{
    if (json_array_size(closed) == 0) {
        return true;
    }
    const int before = errno;
    struct path_check check = {.use = use};
    struct link_path walk = {.read = read_link, .ud = &check};
    const int failure = link_path_resolve(&walk, path);
    if (failure == 0) {
        check_entry(&check, walk.resolved, (use & PATH_ONLY_INSPECTS) == 0);
    }
    if (check.disk == NULL) {
        errno = failure != 0 ? failure : before;
        return failure == 0;
    }
    AUTO(free_memory) char *text = file_name_to_text(path);
    free(refusal);
    refusal = xasprintf("\"%s\" is on %s", strlen(text) <= 200 ? text : helper__text(check.disk, "path"),
                        helper__text(check.disk, "text"));
    errno = CLOSED_DISK_ERRNO;
    return false;
}
