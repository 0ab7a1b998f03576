/* See machine_tpm.h. swtpm has a root directory of its own, in which its state is a mount. It opens its files by name
 * for each access, so another mount there moves the state to another volume. */
#include "machine_tpm.h"

#include "server/helpers/common/confine.h"
#include "server/helpers/common/system_root.h"
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <unistd.h>

#define STATE_PATH "/state"
/* swtpm never closes its lock, which would keep the volume busy. It gets this file instead of the one in the state. */
#define LOCK_PATH "/lock"
#define LOCK_NAME ".lock"

/* Returns a detached mount of the state, or -1. The state must belong to the owner of the volume's files, as whom the
 * volume is copied. */
static int open_state(const char *path, struct stat *owner, struct error *err)
{
    const int flags = O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC;
    const int fd = mkdir(path, 0700) == 0 || errno == EEXIST ? open(path, flags) : -1;
    const bool ready = fd >= 0 && fstatat(fd, "..", owner, 0) == 0 && fchown(fd, owner->st_uid, owner->st_gid) == 0 &&
                       (mknodat(fd, LOCK_NAME, S_IFREG | 0600, 0) == 0 || errno == EEXIST) &&
                       fchownat(fd, LOCK_NAME, owner->st_uid, owner->st_gid, AT_SYMLINK_NOFOLLOW) == 0;
    const int tree = ready ? open_tree(fd, "", OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC | AT_EMPTY_PATH) : -1;
    if (tree < 0) {
        error_errno(err, errno, "Failed to open %s", path);
    }
    return tree;
}

/* In swtpm's root directory. Unless the mount is private, the lock would also appear in the host's volume. */
static int mount_state(int tree, struct error *err)
{
    const int lock = open_tree(AT_FDCWD, LOCK_PATH, OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC);
    if (lock < 0 || move_mount(tree, "", AT_FDCWD, STATE_PATH, MOVE_MOUNT_F_EMPTY_PATH) < 0 ||
        mount(NULL, STATE_PATH, NULL, MS_PRIVATE, NULL) < 0 ||
        move_mount(lock, "", AT_FDCWD, STATE_PATH "/" LOCK_NAME, MOVE_MOUNT_F_EMPTY_PATH) < 0) {
        return error_errno(err, errno, "Failed to mount the state of the TPM");
    }
    return STATUS_OK;
}

static int enter_new_root(int tree, const struct stat *owner, struct error *err)
{
    if (helper__make_root(MS_NOSUID | MS_NODEV | MS_NOEXEC, "size=4k,nr_inodes=64,mode=755", err) != STATUS_OK ||
        helper__add_system(err) != STATUS_OK || helper__pivot_root(err) != STATUS_OK) {
        return (int)err->code;
    }
    if (mkdir(STATE_PATH, 0) < 0 || mknod(LOCK_PATH, S_IFREG | 0600, 0) < 0 ||
        chown(LOCK_PATH, owner->st_uid, owner->st_gid) < 0) {
        return error_errno(err, errno, "Failed to create the root directory of the TPM");
    }
    return mount_state(tree, err);
}

void helper__skip_swtpm_profile(void)
{
    const int fd = open("/proc/self/attr/apparmor/exec", O_WRONLY | O_CLOEXEC);
    if (fd >= 0) {
        dprintf(fd, "exec unconfined"); /* fails without AppArmor, or if the daemon is confined itself */
        close(fd);
    }
}

void helper__become_swtpm(const json_t *in, int listener, struct error *err)
{
    struct stat owner;
    char control[48];
    const int tree = open_state(helper__text(in, "state"), &owner, err);
    const mode_t mask = umask(022);
    helper__skip_swtpm_profile();
    if (tree < 0 || enter_new_root(tree, &owner, err) != STATUS_OK) {
        return;
    }
    umask(mask);
    snprintf(control, sizeof control, "type=unixio,fd=%d", listener);
    if (setgroups(0, NULL) == 0 && setresgid(owner.st_gid, owner.st_gid, owner.st_gid) == 0 &&
        setresuid(owner.st_uid, owner.st_uid, owner.st_uid) == 0 && prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0) {
        execlp("swtpm", "swtpm", "socket", "--tpm2", "--terminate", "--ctrl", control, "--tpmstate", "dir=" STATE_PATH,
               (char *)NULL);
    }
    error_errno(err, errno, "Failed to run swtpm");
}

/* ---- another volume ---- */

/* Returns 0 if nobody holds the lock. */
static pid_t find_holder(int file)
{
    struct flock lock = {.l_type = F_WRLCK};
    return file >= 0 && fcntl(file, F_GETLK, &lock) == 0 && lock.l_type != F_UNLCK ? lock.l_pid : 0;
}

static int open_of_process(pid_t pid, const char *name)
{
    char *path = xasprintf("/proc/%d/%s", (int)pid, name);
    const int fd = open(path, O_RDONLY | O_CLOEXEC);
    free(path);
    return fd;
}

static bool is_mounted(int directory, const char *source, const char *target)
{
    struct stat wanted, found;
    return fstatat(directory, source, &wanted, AT_EMPTY_PATH) == 0 && stat(target, &found) == 0 &&
           wanted.st_dev == found.st_dev && wanted.st_ino == found.st_ino;
}

int helper__redirect_tpm(const json_t *in, json_t *out, struct error *err)
{
    struct stat owner;
    const int lock = open(helper__text(in, "lock"), O_RDWR | O_NOFOLLOW | O_CLOEXEC);
    const pid_t pid = find_holder(lock);
    const int mounts = open_of_process(pid, "ns/mnt"), root = open_of_process(pid, "root");
    if (pid <= 0 || find_holder(lock) != pid) { /* otherwise the PID was not reused meanwhile */
        return STATUS_OK;
    }
    const int tree = open_state(helper__text(in, "state"), &owner, err);
    if (tree < 0) {
        return (int)err->code;
    }
    if (setns(mounts, CLONE_NEWNS) < 0 || fchdir(root) < 0 || chroot(".") < 0) {
        return error_errno(err, errno, "Failed to enter the root directory of the TPM");
    }
    if (is_mounted(tree, "", STATE_PATH) && is_mounted(AT_FDCWD, LOCK_PATH, STATE_PATH "/" LOCK_NAME)) {
        return STATUS_OK;
    }
    if (umount2(STATE_PATH, MNT_DETACH) < 0 && errno != EINVAL) { /* an interrupted attempt has done that */
        return error_errno(err, errno, "Failed to unmount the former state of the TPM");
    }
    return mount_state(tree, err);
}
