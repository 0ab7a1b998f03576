/* `mount-disks` builds the tree of a stopped container for one file command. It speaks on a socket like `serve-files`.
 *
 * The request has "root", the directory of the container's files, "uid" and "gid" of its root user, and "disks". Each
 * disk has "path", "folder", "label" and "advice", and either "problem" or the fields of helper__open_disk(). The
 * answer has "closed" (../files/serve.h). It carries the tree as a detached mount, which lasts as long as that
 * descriptor.
 *
 * Everything is mounted in a namespace of this process. Links are only read as text, so none leads out of the tree. */
#include "commands.h"
#include "mounts.h"
#include "proto/core/cleanup.h"
#include "proto/core/file_name.h"
#include "server/helpers/common/confine.h"
#include "server/helpers/common/link_path.h"
#include "server/helpers/instance/files/serve.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/openat2.h>
#include <sched.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/socket.h>
#include <sys/stat.h>

struct disk_tree {
    int root;
    uint32_t uid, gid;
    json_t *closed;
};

static int open_entry(const struct disk_tree *tree, const char *path)
{
    return helper__open_within(tree->root, path, O_PATH | O_NOFOLLOW, 0, RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS);
}

static bool is_closed(const struct disk_tree *tree, const char *path)
{
    AUTO(free_memory) char *text = file_name_to_text(path);
    for (size_t i = 0; i < json_array_size(tree->closed); i++) {
        if (link_path_is_within(text, helper__text(json_array_get(tree->closed, i), "path"))) {
            return true;
        }
    }
    return false;
}

static bool read_link(void *ud, const char *path, bool is_last, char target[PATH_MAX])
{
    AUTO(close_descriptor) const int entry = is_closed(ud, path) ? -1 : open_entry(ud, path);
    const ssize_t length = entry >= 0 ? readlinkat(entry, "", target, PATH_MAX - 1) : -1;
    target[length > 0 ? length : 0] = '\0';
    return length > 0;
}

/* ---- one disk ---- */

/* Returns 0 or an errno value. */
static int create_entry(const struct disk_tree *tree, int parent, const char *name, bool is_directory)
{
    if (!helper__own_files_as(tree->uid, tree->gid)) {
        return EPERM;
    }
    const int result = is_directory ? mkdirat(parent, name, 0755) : mknodat(parent, name, S_IFREG | 0644, 0);
    const int reason = result == 0 || errno == EEXIST ? 0 : errno;
    return helper__own_files_as(0, 0) ? reason : EPERM;
}

/* Creates what is missing, as a start would. Returns -1 with errno. */
static int open_mount_point(const struct disk_tree *tree, const char *path, bool is_directory)
{
    AUTO(free_memory) char *copy = xstrdup(path);
    char *rest = copy;
    int at = fcntl(tree->root, F_DUPFD_CLOEXEC, 0);
    while (at >= 0 && rest != NULL) {
        const char *name = strsep(&rest, "/");
        int next = openat(at, name, O_PATH | O_NOFOLLOW | O_CLOEXEC);
        if (next < 0 && errno == ENOENT) {
            errno = create_entry(tree, at, name, is_directory || rest != NULL);
            next = errno == 0 ? openat(at, name, O_PATH | O_NOFOLLOW | O_CLOEXEC) : -1;
        }
        const int reason = errno;
        close(at);
        errno = reason;
        at = next;
    }
    return at;
}

static int mount_disk(const json_t *disk, int point, struct error *err)
{
    if (json_object_get(disk, "problem") != NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "%s", helper__text(disk, "problem"));
    }
    AUTO(close_descriptor) const int source = helper__open_disk(disk, ERROR_IGNORED); /* it names paths of the host */
    if (source < 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "%s",
                         json_object_get(disk, "ids") != NULL
                             ? "The volume cannot be mounted with the instance's UID/GID map"
                             : "The volume cannot be mounted");
    }
    if (move_mount(source, "", point, "", MOVE_MOUNT_F_EMPTY_PATH | MOVE_MOUNT_T_EMPTY_PATH) < 0) {
        return error_errno(err, errno, "The volume cannot be mounted");
    }
    return STATUS_OK;
}

/* An entry of the wrong type keeps the container from starting, so it stays accessible for a repair. */
static void add_disk(const struct disk_tree *tree, const json_t *disk, const char *path)
{
    const bool is_directory = json_is_true(json_object_get(disk, "folder"));
    struct error why = ERROR_INIT;
    struct stat entry;
    bool is_blocked = false;
    AUTO(close_descriptor) const int point = open_mount_point(tree, path, is_directory);
    if (point < 0 || fstat(point, &entry) < 0) {
        error_errno(&why, errno, "The mount point cannot be created");
    } else if (S_ISDIR(entry.st_mode) != is_directory) {
        is_blocked = true;
        error_set(&why, STATUS_FAILED_PRECONDITION, "The mount point has the wrong type");
    } else if (mount_disk(disk, point, &why) == STATUS_OK) {
        return;
    }
    AUTO(free_memory) char *text = file_name_to_text(path);
    json_array_append_new(tree->closed, json_pack("{s:s, s:b, s:s++++}", "path", text, "blocked", is_blocked, "text",
                                                  helper__text(disk, "label"),
                                                  ", which is not accessible while the instance is stopped. ", why.text,
                                                  "; ", helper__text(disk, "advice")));
}

/* ---- all disks ---- */

/* An outer disk may hide or contain a link on the path of another, so the paths are resolved again after each mount.
 * A container cannot start with a path that has no end or leads to its root. */
static void add_disks(struct disk_tree *tree, json_t *waiting)
{
    struct link_path walk = {.read = read_link, .ud = tree};
    while (json_array_size(waiting) > 0) {
        char outermost[PATH_MAX] = "";
        size_t chosen = 0;
        for (size_t i = 0; i < json_array_size(waiting); i++) {
            const bool resolves = link_path_resolve(&walk, helper__text(json_array_get(waiting, i), "path")) == 0;
            if (resolves && *walk.resolved != '\0' &&
                (*outermost == '\0' || strlen(walk.resolved) < strlen(outermost))) {
                memcpy(outermost, walk.resolved, PATH_MAX);
                chosen = i;
            }
        }
        if (*outermost != '\0' && !is_closed(tree, outermost)) {
            add_disk(tree, json_array_get(waiting, chosen), outermost);
        }
        json_array_remove(waiting, chosen);
    }
}

/* Returns the detached tree, or -1. As a slave, the namespace keeps nothing mounted that the host unmounts. */
static int build_tree(const json_t *in, json_t *closed, struct error *err)
{
    const unsigned clone = OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC | AT_RECURSIVE | AT_EMPTY_PATH;
    if (unshare(CLONE_NEWNS) < 0 || mount(NULL, "/", NULL, MS_REC | MS_SLAVE, NULL) < 0) {
        error_errno(err, errno, "Failed to create a mount namespace");
        return -1;
    }
    AUTO(close_descriptor)
    const int files = open(helper__text(in, "root"), O_PATH | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    AUTO(close_descriptor) const int root = files >= 0 ? open_tree(files, "", clone) : -1;
    if (root < 0 || move_mount(root, "", files, "", MOVE_MOUNT_F_EMPTY_PATH | MOVE_MOUNT_T_EMPTY_PATH) < 0) {
        error_errno(err, errno, "Failed to open the root directory of the instance");
        return -1;
    }
    struct disk_tree tree = {root, (uint32_t)helper__number(in, "uid", 0), (uint32_t)helper__number(in, "gid", 0),
                             closed};
    umask(0);
    add_disks(&tree, json_object_get(in, "disks"));
    const int detached = open_tree(root, "", clone);
    if (detached < 0) {
        error_errno(err, errno, "Failed to mount the disks of the instance");
    }
    return detached;
}

static bool send_tree(const json_t *answer, int tree)
{
    union {
        struct cmsghdr header;
        char space[CMSG_SPACE(sizeof(int))];
    } rights = {.space = {0}};
    rights.header =
        (struct cmsghdr){.cmsg_len = CMSG_LEN(sizeof tree), .cmsg_level = SOL_SOCKET, .cmsg_type = SCM_RIGHTS};
    memcpy(CMSG_DATA(&rights.header), &tree, sizeof tree);
    AUTO(free_memory) char *text = json_dumps(answer, JSON_COMPACT);
    struct iovec part = {text, text != NULL ? strlen(text) : 0};
    const struct msghdr message = {.msg_iov = &part,
                                   .msg_iovlen = 1,
                                   .msg_control = tree >= 0 ? &rights : NULL,
                                   .msg_controllen = tree >= 0 ? sizeof rights : 0};
    return TEMP_FAILURE_RETRY(sendmsg(STDIN_FILENO, &message, MSG_NOSIGNAL)) > 0;
}

int helper__mount_disks(void)
{
    static char text[FILE_MESSAGE_BYTES_MAX];
    struct error err = ERROR_INIT;
    const ssize_t length = TEMP_FAILURE_RETRY(recv(STDIN_FILENO, text, sizeof text, 0));
    json_auto_t *in = length > 0 ? json_loadb(text, (size_t)length, 0, NULL) : NULL;
    if (in == NULL) {
        return 1;
    }
    json_auto_t *closed = json_array();
    AUTO(close_descriptor) const int tree = build_tree(in, closed, &err);
    json_auto_t *answer =
        tree >= 0 ? json_pack("{s:b, s:O}", "ok", true, "closed", closed) : helper__error_answer(&err);
    return send_tree(answer, tree) ? 0 : 1;
}
