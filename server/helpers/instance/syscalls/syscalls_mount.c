/* Mounts block devices on behalf of a container (security.syscalls.intercept.mount). Both paths are resolved with the
 * caller's privileges, and the caller must be able to read and write the device. The container controls the disk's
 * content, so device nodes on it are disabled. The host's kernel parses the file system, which is why the administrator
 * lists the allowed types. */
#include "server/helpers/common/command.h"
#include "syscalls.h"
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/capability.h>
#include <sched.h>
#include <stdcountof.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <unistd.h>

enum { TYPE_BYTES = 64, DATA_BYTES = 4096 };

struct syscall_rules syscall_rules = {.mounts = "", .fuse = ""};

/* Looks up a type in a comma-separated list. Returns "" for `ext4`, the program for `ext4=fuse2fs`, or NULL if it is
 * not listed. */
static const char *find_type(const char *list, const char *type, char value[TYPE_BYTES])
{
    const size_t length = strlen(type);
    for (const char *at = list; *at != '\0'; at += strcspn(at, ","), at += *at == ',') {
        at += strspn(at, " ");
        if (length > 0 && strcspn(at, "=, ") == length && strncmp(at, type, length) == 0) {
            at += length + (at[length] == '=');
            snprintf(value, TYPE_BYTES, "%.*s", (int)strcspn(at, ", "), at);
            return value;
        }
    }
    return NULL;
}

static uint64_t attributes_of(uint64_t flags)
{
    static const struct {
        uint64_t flag, attribute;
    } kinds[] = {{MS_RDONLY, MOUNT_ATTR_RDONLY},   {MS_NOSUID, MOUNT_ATTR_NOSUID},
                 {MS_NOEXEC, MOUNT_ATTR_NOEXEC},   {MS_NODIRATIME, MOUNT_ATTR_NODIRATIME},
                 {MS_NOATIME, MOUNT_ATTR_NOATIME}, {MS_STRICTATIME, MOUNT_ATTR_STRICTATIME}};
    uint64_t attributes = MOUNT_ATTR_NODEV;
    for (size_t i = 0; i < countof(kinds); i++) {
        attributes |= flags & kinds[i].flag ? kinds[i].attribute : 0;
    }
    return attributes;
}

static bool is_listed(const char *option, const char *const *names)
{
    while (*names != NULL && !str_eq(option, *names)) {
        names++;
    }
    return *names != NULL;
}

static bool set_device(int context, const char *option, int device)
{
    char path[32];
    snprintf(path, sizeof path, "/proc/self/fd/%d", device);
    if (device < 0) {
        errno = -device;
        return false;
    }
    return fsconfig(context, FSCONFIG_SET_STRING, option, path, 0) == 0;
}

/* The kernel opens what an option names on the host and with the host's privileges. Paths of further devices are
 * therefore resolved like the source, and other such options are refused. */
bool syscall_set_mount_options(int context, char *data, syscall_open_device_fn open_device, const void *ud)
{
    static const char *const devices[] = {"device", "journal_path", "jdev", "logdev", "rtdev", NULL};
    static const char *const refused[] = {"source",   "journal_dev", "lowerdir", "lowerdir+",
                                          "datadir+", "upperdir",    "workdir",  NULL};
    char *save = NULL;
    for (char *option = strtok_r(data, ",", &save); option != NULL; option = strtok_r(NULL, ",", &save)) {
        char *value = strchr(option, '=');
        if (value != NULL) {
            *value++ = '\0';
        }
        if (is_listed(option, refused)) {
            errno = EPERM;
            return false;
        }
        const bool set =
            value != NULL && is_listed(option, devices)
                ? set_device(context, option, open_device(value, ud))
                : fsconfig(context, value != NULL ? FSCONFIG_SET_STRING : FSCONFIG_SET_FLAG, option, value, 0) == 0;
        if (!set) {
            return false;
        }
    }
    return true;
}

struct device_user {
    int process;
    const struct caller *caller;
    int rights;
};

static int open_callers_device(const char *path, const void *ud)
{
    const struct device_user *user = ud;
    const struct caller_path place = {user->process, AT_FDCWD, path, false, user->rights};
    const int device = syscall_resolve(&place, user->caller);
    struct stat st;
    if (device >= 0 && (fstat(device, &st) < 0 || !S_ISBLK(st.st_mode))) {
        close(device);
        return -ENOTBLK;
    }
    return device;
}

/* Returns the file system as a detached mount, or -1 with errno. */
static int open_tree_of(int device, const char *type, uint64_t flags, char *data, const struct device_user *user)
{
    int context = fsopen(type, FSOPEN_CLOEXEC);
    if (context < 0 || !set_device(context, "source", device) ||
        (flags & MS_RDONLY && fsconfig(context, FSCONFIG_SET_FLAG, "ro", NULL, 0) < 0) ||
        (flags & MS_SYNCHRONOUS && fsconfig(context, FSCONFIG_SET_FLAG, "sync", NULL, 0) < 0) ||
        !syscall_set_mount_options(context, data, open_callers_device, user) ||
        fsconfig(context, FSCONFIG_CMD_CREATE, NULL, NULL, 0) < 0) {
        return -1;
    }
    return fsmount(context, FSMOUNT_CLOEXEC, (unsigned)attributes_of(flags));
}

int syscall_mount(const struct caller_files *files, const struct caller *caller, const uint64_t args[5])
{
    char source[PATH_MAX], target[PATH_MAX], type[TYPE_BYTES], value[TYPE_BYTES], data[DATA_BYTES] = "";
    const char *program = NULL;
    if (!(caller->capabilities >> CAP_SYS_ADMIN & 1) || args[0] == 0 || args[2] == 0 ||
        !syscall_read_text(files->memory, args[2], type, sizeof type) ||
        ((program = find_type(syscall_rules.fuse, type, value)) == NULL &&
         find_type(syscall_rules.mounts, type, value) == NULL) ||
        !syscall_read_text(files->memory, args[0], source, sizeof source) ||
        !syscall_read_text(files->memory, args[1], target, sizeof target) ||
        (args[4] != 0 && !syscall_read_text(files->memory, args[4], data, sizeof data))) {
        return SYSCALL_CONTINUE;
    }
    if (program != NULL) {
        const struct fuse_mount wanted = {program, source, target, data, args[3]};
        return syscall_mount_by_program(files, caller, &wanted);
    }
    const struct device_user user = {files->process, caller, args[3] & MS_RDONLY ? R_OK : R_OK | W_OK};
    const struct caller_path to = {files->process, AT_FDCWD, target, false, 0};
    int device = open_callers_device(source, &user), place = device < 0 ? device : syscall_resolve(&to, caller);
    if (place < 0) {
        return place;
    }
    int tree = open_tree_of(device, type, args[3], data, &user),
        users = openat(files->process, "ns/user", O_RDONLY | O_CLOEXEC),
        mounts = openat(files->process, "ns/mnt", O_RDONLY | O_CLOEXEC);
    struct mount_attr shifted = {.attr_set = MOUNT_ATTR_IDMAP, .userns_fd = (uint64_t)users};
    if (tree < 0 || users < 0 || mounts < 0 ||
        (syscall_rules.shift && mount_setattr(tree, "", AT_EMPTY_PATH, &shifted, sizeof shifted) < 0) ||
        setns(mounts, CLONE_NEWNS) < 0 ||
        move_mount(tree, "", place, "", MOVE_MOUNT_F_EMPTY_PATH | MOVE_MOUNT_T_EMPTY_PATH) < 0) {
        return -errno;
    }
    return 0;
}
