/* What the handler of intercepted system calls reads from a caller. A directory stands in for /proc/PID and for the
 * cgroup hierarchies. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "proto/core/core.h"
#include "server/helpers/instance/syscalls/syscalls.h"
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/sysinfo.h>
#include <unistd.h>

static char directory[] = "/tmp/covey-caller-XXXXXX";
static int process;
static struct arena arena;
static struct buf options_set;

int fsconfig(int fd, unsigned cmd, const char *key, const void *value, int aux)
{
    buf_printf(&options_set, "%s(%s)", key, value != NULL ? (const char *)value : "");
    return 0;
}

/* The files of process 7, this process's list of cgroups and the host's cgroups are in the directory too. */
typeof(file_read) __real_file_read, __wrap_file_read;
int __wrap_file_read(const char *path, size_t max, struct buf *out, struct error *err)
{
    const bool faked = str_prefix(path, "/proc/7/") || str_eq(path, "/proc/self/cgroup") || str_prefix(path, "/sys/");
    return __real_file_read(faked ? arena_printf(&arena, "%s%s", directory, path) : path, max, out, err);
}

static void put_file(const char *name, const char *text)
{
    const char *path = arena_printf(&arena, "%s/%s", directory, name);
    assert_int_equal(dir_make(arena_strndup(&arena, path, (size_t)(strrchr(path, '/') - path)), 0700, ERROR_IGNORED),
                     STATUS_OK);
    const int file = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    assert_int_equal(write(file, text, strlen(text)), strlen(text));
    close(file);
}

static bool is_joined(const char *group)
{
    struct buf text = {0};
    file_read(arena_printf(&arena, "%s/%s/cgroup.procs", directory, group), 8, &text, ERROR_IGNORED);
    const bool joined = str_eq(text.data, "0");
    buf_free(&text);
    return joined;
}

static void test_caller_with_most_groups(void **state)
{
    struct buf status = {0};
    struct caller caller;
    buf_puts(&status, "Name:\tsh\nUmask:\t0027\nTgid:\t90\nUid:\t1\t2\t3\t4\nGid:\t5\t6\t7\t8\nGroups:\t");
    for (int i = 0; i < NGROUPS_MAX; i++) {
        buf_printf(&status, "%d ", 1000000000 + i);
    }
    buf_puts(&status, "\nNSpid:\t91\t40\t7\nNSpgid:\t90\t39\t6\nCapEff:\t000001ffffffffff\n");
    put_file("status", status.data);
    buf_free(&status);
    assert_true(syscall_read_caller(process, &caller));
    assert_int_equal(caller.uid, 4);
    assert_int_equal(caller.gid, 8);
    assert_int_equal(caller.umask, 027);
    assert_int_equal(caller.pid, 90);
    assert_int_equal(caller.inner_tid, 7);
    assert_int_equal(caller.capabilities, 0x1ffffffffff);
}

/* Long names in some hierarchies do not hide the later ones. */
static void test_every_cgroup_is_joined(void **state)
{
    const char *name = "c1";
    while (strlen(name) < 3000) {
        name = arena_printf(&arena, "%s/%0200d", name, 0);
    }
    static const char *const hierarchies[] = {"systemd", "pids", "cpu,cpuacct", "memory", "unified"};
    for (size_t i = 0; i < countof(hierarchies); i++) {
        put_file(arena_printf(&arena, "%s/%s/cgroup.procs", hierarchies[i], name), "");
    }
    put_file(
        "cgroup",
        arena_printf(&arena,
                     "5:name=systemd:/%s\n4:pids:/%s\n3:cpu,cpuacct:/%s\n2:name=unmounted:/\n1:memory:/%s\n0::/%s\n",
                     name, name, name, name, name));
    assert_true(syscall_join_groups(process, directory));
    for (size_t i = 0; i < countof(hierarchies); i++) {
        assert_true(is_joined(arena_printf(&arena, "%s/%s", hierarchies[i], name)));
    }
}

static void test_no_cgroup_is_skipped(void **state)
{
    put_file("cgroup.controllers", "memory\n");
    put_file("c2/cgroup.procs", "");
    put_file("cgroup", "0::/c2\n");
    assert_true(syscall_join_groups(process, directory) && is_joined("c2"));
    put_file("cgroup", "0::/c2/removed\n");
    assert_false(syscall_join_groups(process, directory));
    put_file("cgroup", arena_printf(&arena, "0::/c2/%0*d\n", PATH_MAX - 8, 0));
    assert_false(syscall_join_groups(process, directory));
    assert_int_equal(unlinkat(process, "cgroup", 0), 0);
    assert_false(syscall_join_groups(process, directory));
    assert_int_equal(unlinkat(process, "cgroup.controllers", 0), 0);
}

/* liblxc skips a hierarchy that is not writable. The caller is then in the handler's cgroup there. */
static void test_shared_cgroup_is_not_joined(void **state)
{
    put_file("rdma/other", "");
    put_file("pids/c3/cgroup.procs", "");
    put_file("proc/self/cgroup", "2:rdma:/\n1:pids:/daemon\n");
    put_file("cgroup", "2:rdma:/\n1:pids:/c3\n");
    assert_true(syscall_join_groups(process, directory) && is_joined("pids/c3"));
    put_file("cgroup", "2:rdma:/daemon\n1:pids:/c3\n");
    assert_false(syscall_join_groups(process, directory));
}

static struct sysinfo intercepted_sysinfo(void)
{
    struct sysinfo info;
    put_file("mem", "");
    assert_int_equal(syscall_sysinfo(&(struct caller_files){process, -1, -1}, 7, 0), 0);
    const int memory = openat(process, "mem", O_RDONLY | O_CLOEXEC);
    assert_int_equal(read(memory, &info, sizeof info), sizeof info);
    close(memory);
    return info;
}

/* systemd moves itself to a cgroup of its own. */
static void test_sysinfo_counts_whole_container(void **state)
{
    put_file("proc/7/cgroup", "0::/lxc.payload.c1/init.scope\n");
    put_file("sys/fs/cgroup/lxc.payload.c1/pids.current", "25\n");
    put_file("sys/fs/cgroup/lxc.payload.c1/init.scope/pids.current", "1\n");
    assert_int_equal(intercepted_sysinfo().procs, 25);
}

/* raw.lxc can rename the cgroup. */
static void test_sysinfo_with_renamed_cgroup(void **state)
{
    put_file("proc/7/cgroup", "0::/custom/init.scope\n");
    put_file("sys/fs/cgroup/custom/memory.max", "4096\n");
    assert_int_equal(intercepted_sysinfo().totalram, 4096);
}

/* The caller has only one device. */
static int open_own_device(const char *path, const void *ud)
{
    return str_eq(path, "/dev/own") ? 9 : -EPERM;
}

static bool set_options(const char *text)
{
    return syscall_set_mount_options(-1, arena_strdup(&arena, text), open_own_device, NULL);
}

static void test_mount_options_name_no_host_file(void **state)
{
    static const char *const refused[] = {"rtdev=/dev/a",       "logdev=/dev/a",    "device=/dev/a",
                                          "journal_path=dev/a", "journal_dev=2049", "lowerdir=etc"};
    assert_true(set_options("noatime,,subvol=/a=b,logdev=/dev/own"));
    for (size_t i = 0; i < countof(refused); i++) {
        errno = 0;
        assert_false(set_options(refused[i]));
        assert_int_equal(errno, EPERM);
    }
    assert_string_equal(options_set.data, "noatime()subvol(/a=b)logdev(/proc/self/fd/9)");
    buf_free(&options_set);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_caller_with_most_groups),
        cmocka_unit_test(test_every_cgroup_is_joined),
        cmocka_unit_test(test_no_cgroup_is_skipped),
        cmocka_unit_test(test_shared_cgroup_is_not_joined),
        cmocka_unit_test(test_sysinfo_counts_whole_container),
        cmocka_unit_test(test_sysinfo_with_renamed_cgroup),
        cmocka_unit_test(test_mount_options_name_no_host_file),
    };
    if (mkdtemp(directory) == NULL) {
        return 1;
    }
    arena_init(&arena);
    process = open(directory, O_PATH | O_DIRECTORY | O_CLOEXEC);
    const int failed = cmocka_run_group_tests(tests, NULL, NULL);
    arena_clear(&arena);
    return dir_remove_all(directory, ERROR_IGNORED) == STATUS_OK ? failed : 1;
}
