/* `disk`: attaches a disk or device node to a running container, or detaches it. It works in the container's mount
 * namespace with the privileges of the host's root, so it follows no link there and runs no program of the container.
 */
#include "commands.h"
#include "container.h"
#include "mounts.h"
#include "server/helpers/common/confine.h"
#include "server/helpers/init/plan.h"
#include <errno.h>
#include <fcntl.h>
#include <sched.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/fsuid.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <unistd.h>

/* Creates the entry as the owner of its directory, because the host's root is not mapped there. */
static int create_entry(int folder, const char *name, bool is_folder)
{
    struct stat st;
    if (fstat(folder, &st) < 0) {
        return -1;
    }
    if (!helper__own_files_as(st.st_uid, st.st_gid)) {
        return -1;
    }
    int rc = is_folder ? mkdirat(folder, name, 0755)
                       : openat(folder, name, O_WRONLY | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC, 0644);
    int why = rc < 0 ? errno : 0;
    setfsuid(0);
    setfsgid(0);
    if (rc > 0) {
        close(rc);
    }
    errno = why;
    return rc >= 0 || why == EEXIST ? 0 : -1;
}

/* Opens the parent directory of `path`, which is split in place. Returns -1 with errno. */
static int open_parent(char *path, bool make, const char **last)
{
    int at = open("/", O_PATH | O_DIRECTORY | O_CLOEXEC);
    for (char *part = path + strspn(path, "/"); at >= 0;) {
        size_t len = strcspn(part, "/");
        char *next = part + len + strspn(part + len, "/");
        part[len] = '\0';
        if (*next == '\0') {
            *last = part;
            return at;
        }
        if (make && create_entry(at, part, true) < 0) {
            return -1;
        }
        at = openat(at, part, O_PATH | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC); /* the exit closes what stays open */
        part = next;
    }
    return at;
}

/* Sets the disk's mount propagation after it is in place, because an unbindable tree could not be attached. */
static int set_propagation(int tree, const char *name, struct error *err)
{
    static const struct {
        const char *name;
        uint64_t value;
    } kinds[] = {{"private", MS_PRIVATE}, {"shared", MS_SHARED}, {"slave", MS_SLAVE}, {"unbindable", MS_UNBINDABLE}};
    struct mount_attr attributes = {0};
    const unsigned deep = str_prefix(name, "r") ? AT_RECURSIVE : 0;
    for (size_t i = 0; i < countof(kinds); i++) {
        if (str_eq(kinds[i].name, name + (deep != 0))) {
            attributes.propagation = kinds[i].value;
        }
    }
    return attributes.propagation == 0 ||
                   mount_setattr(tree, "", AT_EMPTY_PATH | deep, &attributes, sizeof attributes) == 0
               ? STATUS_OK
               : error_errno(err, errno, "Failed to set the propagation of a disk");
}

static int attach_disk(struct lxc_container *c, const json_t *disk, char *path, struct error *err)
{
    const char *last = "";
    const bool folder = json_is_true(json_object_get(disk, "folder"));
    int tree = helper__open_disk(disk, err);
    if (tree < 0 || helper__enter_mounts(c, err) != STATUS_OK) {
        return (int)err->code;
    }
    int parent = open_parent(path, true, &last);
    if (parent < 0 || create_entry(parent, last, folder) < 0) {
        return error_errno(err, errno, "Failed to create the mount point of a disk in the container");
    }
    int target = openat(parent, last, O_PATH | O_NOFOLLOW | O_CLOEXEC);
    if (target < 0 || move_mount(tree, "", target, "", MOVE_MOUNT_F_EMPTY_PATH | MOVE_MOUNT_T_EMPTY_PATH) < 0) {
        return error_errno(err, errno, "Failed to mount a disk in the container");
    }
    const int status = set_propagation(tree, helper__text(disk, "propagation"), err);
    if (status != STATUS_OK && fchdir(parent) == 0) {
        umount2(last, MNT_DETACH | UMOUNT_NOFOLLOW);
    }
    return status;
}

/* Removes the file that was created as a node's mount point. A file with content belongs to the container. */
static void remove_mount_point(const char *name)
{
    struct stat st;
    if (lstat(name, &st) == 0 && S_ISREG(st.st_mode) && st.st_size == 0) {
        unlink(name);
    }
}

/* When the container reboots itself, liblxc binds this path again, and fails unless it is a mount point. So a
 * placeholder is mounted, which the daemon removes at that time. Until then, the container's root creates the mount
 * points of nested disks in it. */
static void mount_placeholder(const char *path, bool folder)
{
    const int status =
        folder ? mount("covey", path, "tmpfs", MS_NODEV | MS_NOSUID | MS_NOEXEC, "mode=1777,size=64k,nr_inodes=4096")
               : mount("/dev/null", path, NULL, MS_BIND, NULL);
    if (status < 0) {
        log_warn("helper.disk", "path=%s errno=%d", path, errno);
    }
}

/* The monitor has its own mounts of the disks that the container started with (mounts.c). They would keep the file
 * systems from moving to another member. The same applies to device nodes, whose files are deleted next. */
static void unmount_in_monitor(int monitor, const char *folder, const struct stat *disk)
{
    struct stat st;
    bool more = setns(monitor, CLONE_NEWNS) == 0;
    for (int i = 0; more; i++) {
        char *path = xasprintf("%s/%d", folder, i);
        more = stat(path, &st) == 0;
        if (more && st.st_dev == disk->st_dev && st.st_ino == disk->st_ino &&
            umount2(path, MNT_DETACH | UMOUNT_NOFOLLOW) == 0) {
            mount_placeholder(path, S_ISDIR(st.st_mode));
        }
        free(path);
    }
}

/* An application that started with a disk at /etc/NAME has only the mount point below it. Mounts the copy that
 * covey-init has made of its own version of the file, if there is one. */
static int provide_own_file(int etc, const char *name, struct error *err)
{
    struct statx target;
    struct stat source;
    char *copy = xasprintf(APPLICATION_COPY_PREFIX "%s", name);
    const int dev = open("/dev", O_PATH | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    const int tree = open_tree(dev, copy, OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC | AT_SYMLINK_NOFOLLOW);
    free(copy);
    if (tree < 0 || fstat(tree, &source) < 0 || !S_ISREG(source.st_mode) ||
        statx(etc, name, AT_SYMLINK_NOFOLLOW, STATX_TYPE, &target) < 0 || !S_ISREG(target.stx_mode) ||
        (target.stx_attributes & STATX_ATTR_MOUNT_ROOT) != 0) {
        return STATUS_OK;
    }
    return move_mount(tree, "", etc, name, MOVE_MOUNT_F_EMPTY_PATH) == 0
               ? STATUS_OK
               : error_errno(err, errno, "Failed to restore /etc/%s in the container", name);
}

static int detach_disk(struct lxc_container *c, const json_t *disk, char *path, struct error *err)
{
    const char *last = "";
    const char *relative = path + strspn(path, "/");
    const bool is_in_etc = str_prefix(relative, "etc/") && strchr(relative + strlen("etc/"), '/') == NULL;
    if (helper__enter_mounts(c, err) != STATUS_OK) {
        return (int)err->code;
    }
    int parent = open_parent(path, false, &last);
    if (parent < 0 || fchdir(parent) < 0 || umount2(last, MNT_DETACH | UMOUNT_NOFOLLOW) < 0) {
        /* EINVAL, ENOENT: the container has already unmounted it */
        return errno == EINVAL || errno == ENOENT
                   ? STATUS_OK
                   : error_errno(err, errno, "Failed to unmount a disk in the container");
    }
    if (str_eq(helper__text(disk, "kind"), "node")) {
        remove_mount_point(last);
    }
    return is_in_etc ? provide_own_file(parent, last, err) : STATUS_OK;
}

int helper__disk(const json_t *in, json_t *out, struct error *err)
{
    const json_t *disk = json_object_get(in, "disk");
    struct lxc_container *c = helper__container(in, err);
    if (c == NULL) {
        return (int)err->code;
    }
    char *path = xstrdup(helper__text(disk, "path"));
    const bool comes = json_is_true(json_object_get(in, "attach"));
    const char *rule = helper__text(disk, "allow");
    if (*rule != '\0' && !c->set_cgroup_item(c, comes ? "devices.allow" : "devices.deny", rule)) {
        error_set(err, STATUS_FAILED_PRECONDITION, "The container's cgroup refuses the device \"%s\"", rule);
    }
    int status = (int)err->code;
    struct stat source;
    const bool bound = !comes && stat(helper__text(disk, "source"), &source) == 0;
    const int monitor = bound ? helper__open_monitor(c->init_pid(c)) : -1;
    if (status == STATUS_OK) {
        status = comes ? attach_disk(c, disk, path, err) : detach_disk(c, disk, path, err);
    }
    if (status == STATUS_OK && monitor >= 0) {
        char *folder = xasprintf("%s/%s/binds", helper__text(in, "lxcpath"), helper__text(in, "name"));
        unmount_in_monitor(monitor, folder, &source);
        free(folder);
    }
    free(path);
    lxc_container_put(c);
    return status;
}
