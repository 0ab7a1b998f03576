/* Confines QEMU. Its root directory is an empty file system with the host's programs and libraries, a few device nodes,
 * the guest's memory and the mounts of the description. Runs in the child that becomes QEMU. */
#include "description.h"
#include "parts.h"
#include "server/helpers/common/command.h"
#include "server/helpers/common/confine.h"
#include "server/helpers/common/system_root.h"
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <limits.h>
#include <signal.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <unistd.h>

enum { NOBODY = 65534, OPEN_FILES_MAX = 16384, SETTING_BYTES_MAX = 256 };

/* A host that is itself a container cannot create nodes, so its own node is mounted instead. */
static int add_node(const char *path, uid_t user, struct error *err)
{
    struct stat st;
    const char *inside = path + 1;
    if (stat(path, &st) < 0) {
        return error_errno(err, errno, "Failed to find %s", path);
    }
    if (helper__make_parent(inside, err) != STATUS_OK) {
        return (int)err->code;
    }
    bool added = false;
    if (mknod(inside, (st.st_mode & S_IFMT) | 0600, st.st_rdev) == 0 || errno == EEXIST) {
        added = chown(inside, user, user) == 0;
    } else if (errno == EPERM) {
        added = mknod(inside, S_IFREG | 0600, 0) == 0 && mount(path, inside, NULL, MS_BIND, NULL) == 0;
    }
    return added ? STATUS_OK : error_errno(err, errno, "Failed to create %s for QEMU", path);
}

static int add_nodes(const json_t *description, uid_t user, struct error *err)
{
    static const char *const always[] = {"/dev/null", "/dev/zero", "/dev/urandom"};
    if (mkdir("dev", 0555) < 0 || chown("dev", user, user) < 0) { /* the owner of nodes that the daemon adds later */
        return error_errno(err, errno, "Failed to create /dev for QEMU");
    }
    for (size_t i = 0; i < countof(always); i++) {
        if (add_node(always[i], user, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    const json_t *devices = json_object_get(description, "devices");
    for (size_t i = 0; i < json_array_size(devices); i++) {
        if (add_node(json_string_value(json_array_get(devices, i)), user, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static bool has_transparent_huge_pages(void)
{
    struct buf setting = {0};
    file_read("/sys/kernel/mm/transparent_hugepage/enabled", SETTING_BYTES_MAX, &setting, ERROR_IGNORED);
    const bool enabled = setting.len > 0 && strstr(setting.data, "[never]") == NULL;
    buf_free(&setting);
    return enabled;
}

/* The memory must be shared with virtiofsd. A memfd would have small pages, unless the host has changed its default for
 * all shared memory. Like a memfd, this file system has no size limit. */
static int add_memory(uid_t user, struct error *err)
{
    const char *inside = DESCRIPTION_MEMORY_PATH + 1;
    char *options = xasprintf("size=0,nr_inodes=1024,mode=700,uid=%u,gid=%u%s", user, user,
                              has_transparent_huge_pages() ? ",huge=advise" : "");
    const int status =
        mkdir(inside, 0755) == 0 && mount("memory", inside, "tmpfs", MS_NOSUID | MS_NODEV | MS_NOEXEC, options) == 0
            ? STATUS_OK
            : error_errno(err, errno, "Failed to mount " DESCRIPTION_MEMORY_PATH " for QEMU");
    free(options);
    return status;
}

static int build_root(const json_t *description, uid_t user, struct error *err)
{
    if (helper__make_root(MS_NOSUID | MS_NOEXEC, "size=64k,nr_inodes=1024,mode=755", err) != STATUS_OK ||
        helper__add_system(err) != STATUS_OK || add_nodes(description, user, err) != STATUS_OK ||
        add_memory(user, err) != STATUS_OK) {
        return (int)err->code;
    }
    const json_t *mounts = json_object_get(description, "mounts");
    for (size_t i = 0; i < json_array_size(mounts); i++) {
        const json_t *one = json_array_get(mounts, i);
        if (helper__bind_read_only(helper__text(one, "source"), helper__text(one, "target"), err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return helper__pivot_root(err);
}

static int open_profile_attribute(void)
{
    const int fd = open("/proc/self/attr/apparmor/current", O_WRONLY | O_CLOEXEC);
    return fd >= 0 ? fd : open("/proc/self/attr/current", O_WRONLY | O_CLOEXEC);
}

static int become_user(uid_t user, struct error *err)
{
    if (setgroups(0, NULL) < 0 || setresgid(user, user, user) < 0 || setresuid(user, user, user) < 0) {
        return error_errno(err, errno, "Failed to drop root privileges");
    }
    return STATUS_OK;
}

/* The profile applies at once, because a change of profile in execve() would clear the parent-death signal. It allows
 * no capabilities, so the user changes first; only root can open the attribute. */
static int become_confined_user(uid_t user, const char *profile, struct error *err)
{
    const int fd = open_profile_attribute();
    if (fd < 0) {
        return error_errno(err, errno, "Failed to select QEMU's AppArmor profile");
    }
    char *line = xasprintf("changeprofile %s", profile);
    int status = become_user(user, err);
    if (status == STATUS_OK && write(fd, line, strlen(line)) < 0) {
        status = error_errno(err, errno, "Failed to apply QEMU's AppArmor profile");
    }
    free(line);
    close(fd);
    return status;
}

static int set_resource_limits(const json_t *description, struct error *err)
{
    const struct rlimit none = {0, 0}, any = {RLIM_INFINITY, RLIM_INFINITY};
    struct rlimit files;
    if (getrlimit(RLIMIT_NOFILE, &files) < 0) {
        return error_errno(err, errno, "Failed to read the limit of open files");
    }
    files.rlim_cur = files.rlim_max = files.rlim_max < OPEN_FILES_MAX ? files.rlim_max : OPEN_FILES_MAX;
    if (setrlimit(RLIMIT_CORE, &none) < 0 || setrlimit(RLIMIT_NOFILE, &files) < 0 ||
        (json_is_true(json_object_get(description, "lock_memory")) && setrlimit(RLIMIT_MEMLOCK, &any) < 0)) {
        return error_errno(err, errno, "Failed to set QEMU's resource limits");
    }
    return STATUS_OK;
}

int jail__enter(const json_t *description, uid_t user, struct error *err)
{
    if (setresgid(user, user, user) < 0 && errno == EINVAL) { /* the host is a container that lacks this ID */
        user = NOBODY;
    }
    const char *profile = helper__text(description, "apparmor");
    if (build_root(description, user, err) != STATUS_OK || set_resource_limits(description, err) != STATUS_OK ||
        (*profile != '\0' ? become_confined_user(user, profile, err) : become_user(user, err)) != STATUS_OK) {
        return (int)err->code;
    }
    /* The watchdog finds QEMU as a child of the supervisor, so QEMU must not outlive that. */
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) < 0 || prctl(PR_SET_PDEATHSIG, SIGKILL) < 0) {
        return error_errno(err, errno, "Failed to tie QEMU to its supervisor");
    }
    return STATUS_OK;
}
