/* What covey-instance reads about a container, and from it. The first byte selects the parser. */
#include "fake_host.h"
#include "proto/core/proc.h"
#include "server/helpers/common/own_groups.h"
#include <stdcountof.h>

// NOLINTBEGIN(bugprone-suspicious-include): the parsers are private
#include "server/helpers/common/interfaces.c"
#include "server/helpers/instance/container/check_config.c"
#include "server/helpers/instance/container/mount_points.c"
#include "server/helpers/instance/container/state.c"
#include "server/helpers/instance/files/shift.c"
#include "server/helpers/instance/syscalls/syscalls.c"
// NOLINTEND(bugprone-suspicious-include)

#include <sys/mount.h>
#include <sys/pidfd.h>

/* ---- /proc/PID ---- */

static void fuzz_status(const struct fuzz_input *input)
{
    struct caller caller;
    if (syscall_read_caller(-1, &caller)) {
        const char *status = fake_host_section("/proc/self/fd/-1/status");
        must(strstr(status != NULL ? status : input->text, "CapEff:") != NULL);
    }
    proc_has_signal(1, "SigCgt", SIGRTMIN + 3);
}

/* No process name changes the other fields. */
static void fuzz_stat(const struct fuzz_input *input)
{
    struct proc_stat process;
    if (proc_read_stat(1, &process)) {
        must(process.parent >= 0 && process.start_ticks >= 0 && process.state != '\0');
    }
    fake_host_set_files(
        arena_printf(input->arena, "9 (%.64s) S 7 9 9 0 -1 256 1 0 0 0 2 3 0 0 20 0 1 0 4711 8192\n", input->text));
    must(proc_read_stat(9, &process) && process.state == 'S' && process.parent == 7 && process.start_ticks == 4711);
}

static void fuzz_id_map(const struct fuzz_input *input)
{
    uint32_t inside = 0;
    must(syscall_is_mapped(-1, "uid_map", 1000005, &inside) == syscall_is_mapped(-1, "uid_map", 1000005, NULL));
}

static void fuzz_cgroups(const struct fuzz_input *input)
{
    bool v2 = false;
    char *group = own_groups__directory(1, "memory", &v2);
    if (group != NULL) {
        must(str_prefix(group, v2 ? "/sys/fs/cgroup/" : "/sys/fs/cgroup/memory/") && strchr(group, '\n') == NULL);
        must(strstr(group, "/lxc.payload") == strrchr(group, '/'));
    }
    free(group);
    json_decref(own_groups__find(1));
    syscall_join_groups(-1, "/sys/fs/cgroup");
    must(syscall_sysinfo(&(struct caller_files){-1, -1, -1}, 1, 0) == -EFAULT);
}

/* ---- intercepted system calls ---- */

/* These fail, so that no call enters a namespace, starts a child, writes to memory or uses a privilege. */
typeof(openat) __wrap_openat;
int __wrap_openat(int directory, const char *path, int flags, ...)
{
    errno = EPERM;
    return -1;
}

typeof(socketpair) __wrap_socketpair;
int __wrap_socketpair(int domain, int type, int protocol, int fds[2])
{
    errno = EPERM;
    return -1;
}

typeof(syscall) __wrap_syscall;
long __wrap_syscall(long number, ...)
{
    errno = EPERM;
    return -1;
}

typeof(pidfd_open) __wrap_pidfd_open;
int __wrap_pidfd_open(pid_t pid, unsigned flags)
{
    errno = EPERM;
    return -1;
}

typeof(seccomp_notify_id_valid) __wrap_seccomp_notify_id_valid;
int __wrap_seccomp_notify_id_valid(int fd, uint64_t id)
{
    return 0;
}

static int own_process;

int LLVMFuzzerInitialize(int *argc, char ***argv)
{
    own_process = open("/proc/self", O_PATH | O_DIRECTORY | O_CLOEXEC);
    must(own_process >= 0);
    return 0;
}

/* The input is the monitor's packet, and also the caller's memory. The packet's call number is an index, so that the
 * seeds are the same on all architectures. */
static void fuzz_call(const struct fuzz_input *input)
{
    static const int calls[] = {SYS_mknodat, SYS_setxattr,           SYS_mount, SYS_bpf,
                                SYS_sysinfo, SYS_sched_setscheduler, SYS_getpid};
    struct packet packet = {0};
    const size_t size = input->len < sizeof packet ? input->len : sizeof packet;
    memcpy(&packet, input->data, size);
    if (!packet_valid(&packet, (ssize_t)size)) {
        return;
    }
    packet.request.data.arch = seccomp_arch_native();
    packet.request.data.nr = calls[(unsigned)packet.request.data.nr % (countof(calls))];
    syscall_rules = (struct syscall_rules){.mounts = "ext4, xfs", .fuse = "btrfs=fuse-btrfs,vfat=f", .bpf = true};
    fake_host_set_files("0 1000000 65536\n\f/status\nUmask:\t0022\nTgid:\t9\nUid:\t0\t0\t0\t1000000\n"
                        "Gid:\t0\t0\t0\t1000000\nNSpid:\t9\t1\nCapEff:\t000001ffffffffff\n");
    const struct caller_files files = {own_process, fake_host_open_input(), -1};
    int64_t value = 0;
    const int result = syscall_make(&packet.request, &files, getpid(), &value);
    must(result == SYSCALL_CONTINUE || (result < 0 && result > -4096));
    close(files.memory);
}

typeof(fsconfig) __wrap_fsconfig;
int __wrap_fsconfig(int context, unsigned command, const char *key, const void *value, int number)
{
    must(strpbrk(key, ",=") == NULL && !str_eq(key, "source"));
    must(value == NULL || (!str_eq(key, "device") && !str_eq(key, "rtdev"))); /* the caller has no device */
    must(value == NULL ? command == FSCONFIG_SET_FLAG : strchr(value, ',') == NULL);
    return 0;
}

static int open_no_device(const char *path, const void *ud)
{
    return -EPERM;
}

static void fuzz_mount_options(const struct fuzz_input *input)
{
    must(syscall_set_mount_options(-1, arena_strdup(input->arena, input->text), open_no_device, NULL) ||
         errno == EPERM);
}

/* The filter is never loaded. */
static void fuzz_policy(const struct fuzz_input *input)
{
    scmp_filter_ctx filter = syscall_policy_read("seccomp");
    if (filter != NULL) {
        uint32_t action = 0;
        must(seccomp_attr_get(filter, SCMP_FLTATR_ACT_BADARCH, &action) == 0 && action == SCMP_ACT_ERRNO(ENOSYS));
        seccomp_release(filter);
    }
}

/* ---- the container's interfaces, files and log ---- */

static void fuzz_netlink(const struct fuzz_input *input)
{
    json_t *network = json_object();
    add_links((const char *)input->data, (int)input->len, network);
    char *text = json_dumps(network, JSON_COMPACT);
    json_t *again = json_loads(text, 0, NULL);
    must(json_equal(network, again));
    json_decref(again);
    free(text);
    json_decref(network);
}

static struct buf acl;

typeof(getxattr) __wrap_getxattr;
ssize_t __wrap_getxattr(const char *path, const char *name, void *value, size_t size)
{
    must(acl.len <= size);
    memcpy(value, acl.data, acl.len);
    return (ssize_t)acl.len;
}

typeof(setxattr) __wrap_setxattr;
int __wrap_setxattr(const char *path, const char *name, const void *value, size_t size, int flags)
{
    must(size == acl.len);
    memcpy(acl.data, value, size);
    return 0;
}

static bool move_acl(int64_t from, int64_t to)
{
    struct error err = ERROR_INIT;
    struct shift shift = {.scan_only = true};
    id_ranges_plain(&shift.plan.from, from, from, 65536);
    id_ranges_plain(&shift.plan.to, to, to, 65536);
    const bool possible =
        shift_acl(&shift, "file", "acl", &err) == STATUS_OK && shift_plan_finish(&shift.plan, &err) == STATUS_OK;
    if (!possible) {
        must_tell(err);
    }
    for (shift.scan_only = false; possible && shift.plan.step < SHIFT_STEPS; shift.plan.step++) {
        must(shift_acl(&shift, "file", "acl", &err) == STATUS_OK);
    }
    shift_plan_free(&shift.plan);
    return possible;
}

/* An ACL that is shifted to an overlapping range and back is unchanged. */
static void fuzz_acl(const struct fuzz_input *input)
{
    buf_add(&acl, input->data, input->len < ATTRIBUTE_MAX ? input->len : ATTRIBUTE_MAX);
    if (move_acl(1000000, 1001000)) {
        must(move_acl(1001000, 1000000));
    }
    must(memcmp(acl.data, input->data, acl.len) == 0);
    buf_free(&acl);
}

static const char *link_target;

/* Each section is a symbolic link. */
typeof(helper__open_within) __wrap_helper__open_within;
int __wrap_helper__open_within(int folder, const char *path, int flags, int mode, uint64_t resolve)
{
    link_target = fake_host_section(path);
    return link_target != NULL ? dup(own_process) : -1;
}

typeof(readlinkat) __wrap_readlinkat;
ssize_t __wrap_readlinkat(int directory, const char *path, char *out, size_t size)
{
    const size_t length = strnlen(link_target, size);
    memcpy(out, link_target, length);
    return (ssize_t)length;
}

/* The first two lines are the paths of two disks. No resolved path leaves the container's root directory. */
static void fuzz_mount_points(const struct fuzz_input *input)
{
    struct error err = ERROR_INIT;
    struct mount_point places[2];
    json_t *disks = json_array();
    char *rest = arena_strdup(input->arena, input->text);
    struct layout layout = {.root = -1, .places = places};
    for (; layout.count < 2 && rest != NULL; layout.count++) {
        json_t *disk = json_pack("{s:o}", "path", json_string_nocheck(strsep(&rest, "\n")));
        json_array_append_new(disks, disk);
        places[layout.count] = (struct mount_point){.mount = disk, .opened = true, .tree = -1};
    }
    const bool resolved = resolve_all(&layout, &err) == STATUS_OK;
    if (!resolved) {
        must_tell(err);
    }
    for (size_t i = 0; i < layout.count; i++) {
        const char *path = resolved ? arena_printf(input->arena, "/%s/", places[i].path) : "";
        must(strstr(path, "/../") == NULL && strstr(path, "/./") == NULL && strstr(path, "//") == NULL);
        free(places[i].path);
    }
    json_decref(disks);
}

static void fuzz_log(const struct fuzz_input *input)
{
    struct buf reason = {0};
    helper__log_errors("lxc.log", 0, &reason);
    must(reason.len == 0 || strchr(reason.data, '\n') == NULL);
    buf_free(&reason);
}

static bool set_item(struct lxc_container *container, const char *key, const char *value)
{
    must(strpbrk(key, " \t=") == NULL && *value != ' ');
    return str_prefix(key, "lxc.");
}

static void fuzz_raw_lxc(const struct fuzz_input *input)
{
    struct error err = ERROR_INIT;
    struct lxc_container container = {.set_config_item = set_item};
    if (check_line(&container, arena_strdup(input->arena, input->text), &err) != STATUS_OK) {
        must_tell(err);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    /* seeds.py has the same order. */
    static fuzz_parser *const parsers[] = {fuzz_status, fuzz_stat,          fuzz_id_map, fuzz_cgroups,
                                           fuzz_call,   fuzz_mount_options, fuzz_policy, fuzz_netlink,
                                           fuzz_acl,    fuzz_mount_points,  fuzz_log,    fuzz_raw_lxc};
    return fake_host_run(parsers, countof(parsers), data, len);
}
