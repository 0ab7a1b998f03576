/* A container's environment: kernel file systems and devices, confinement, shared directories, and the console log's
 * limit. */
#include "server/agent/devices/devices.h"
#include "server/agent/instance/logs.h"
#include "server/agent/lxc/config.h"
#include "server/agent/lxc/lxc_runtime.h"
#include "server/agent/lxc/seccomp.h"
#include "server/agent/system/kernel.h"
#include "server/model/instances/id_ranges.h"
#include "world.h"
#include <limits.h>
#include <sys/mount.h>
#include <sys/sysmacros.h>

/* ---- another host, faked ---- */

static void fake_file(const char *root, const char *path, const char *text, mode_t mode)
{
    char *full = arena_printf(&w.arena, "%s%s", root, path), *dir = arena_strdup(&w.arena, full);
    *strrchr(dir, '/') = 0;
    OK(dir_make(dir, 0755, &w.err));
    OK(file_write_atomic(full, text, strlen(text), mode, &w.err));
}

static void test_kernel(void **state)
{
    const char *root = arena_printf(&w.arena, "%s/fake", w.dir);
    struct host_kernel kernel;
    kernel__look(root, "/usr/sbin:/sbin", &kernel);
    assert_false(kernel.cgroup2 || kernel.devices || kernel.user_namespace);
    assert_int_equal(kernel.apparmor, APPARMOR_OFF);
    fake_file(root, "/sys/fs/cgroup/devices/devices.allow", "", 0644);
    fake_file(root, "/sys/module/apparmor/parameters/enabled", "Y\n", 0644);
    kernel__look(root, "/usr/sbin:/sbin", &kernel);
    assert_true(kernel.devices && !kernel.cgroup2);
    assert_int_equal(kernel.apparmor, APPARMOR_UNUSABLE); /* its tool is missing */
    fake_file(root, "/sbin/apparmor_parser", "", 0755);
    fake_file(root, "/proc/self/uid_map", "         0          0 4294967295\n", 0644);
    kernel__look(root, "/usr/sbin:/sbin", &kernel);
    assert_int_equal(kernel.apparmor, APPARMOR_ON);
    fake_file(root, "/sys/fs/cgroup/cgroup.controllers", "cpu\n", 0644);
    fake_file(root, "/proc/self/uid_map", "         0    1000000 1000000000\n", 0644);
    kernel__look(root, "/usr/sbin:/sbin", &kernel);
    assert_true(kernel.cgroup2 && kernel.devices && kernel.user_namespace);
    assert_int_equal(kernel.apparmor, APPARMOR_UNUSABLE);
}

/* Returns a container's configuration on a host with this kernel. */
static const char *config_on(const struct host_kernel *kernel, const Spec *spec)
{
    struct host host = {.state_dir = w.dir, .kernel = *kernel, .map = {1000000, 1000000, 65536}};
    struct id_ranges none = {0};
    struct config_paths paths = {
        .rootfs = "/root", .log_dir = "/logs", .seccomp = "/seccomp", .binds = "/binds", .ids = &none};
    struct device_view view = {.host = &host, .runtime = &runtime_lxc, .spec = spec, .key = "c1", .arena = &w.arena};
    struct buf text = {0};
    OK(config__build(&view, &paths, &text, &w.err));
    json_decref(view.parts);
    const char *copy = arena_strdup(&w.arena, text.data);
    buf_free(&text);
    return copy;
}
#define HAS(text, line) assert_non_null(strstr(text, line "\n"))
#define LACKS(text, part) assert_null(strstr(text, part))

static void test_confinement(void **state)
{
    Spec *spec = spec_of("default", "c1");
    struct host_kernel kernel = {.devices = true, .apparmor = APPARMOR_ON};
    const char *text = config_on(&kernel, spec);
    HAS(text, "lxc.apparmor.profile = generated");
    HAS(text, "lxc.apparmor.allow_nesting = 0");
    HAS(text, "lxc.apparmor.raw = mount,");
    LACKS(text, "devices."); /* a user namespace cannot create device nodes anyway */
    spec_config(spec, "security.nesting", "true");
    HAS(config_on(&kernel, spec), "lxc.apparmor.allow_nesting = 1");
    spec_config(spec, "security.privileged", "true");
    text = config_on(&kernel, spec);
    HAS(text, "lxc.apparmor.profile = generated");
    HAS(text, "lxc.apparmor.raw = mount fstype=ramfs,");
    LACKS(text, "raw = mount,");
    HAS(text, "lxc.cgroup.devices.deny = a");
    HAS(text, "lxc.cgroup.devices.allow = c 1:3 rwm");
    LACKS(text, "allow = a");
    LACKS(text, "allow = b *:* rwm");
    kernel = (struct host_kernel){.cgroup2 = true, .devices = true, .apparmor = APPARMOR_UNUSABLE};
    text = config_on(&kernel, spec);
    HAS(text, "lxc.cgroup2.devices.deny = a");
    HAS(text, "lxc.apparmor.profile = unconfined");
    kernel = (struct host_kernel){.devices = true, .user_namespace = true};
    text = config_on(&kernel, spec);
    LACKS(text, "devices.deny");
    LACKS(text, "apparmor");

    Spec *ruled = spec_of("default", "c1");
    kernel = (struct host_kernel){.apparmor = APPARMOR_ON};
    spec_config(ruled, "raw.apparmor", "mount fstype=nfs,\n# mine\n  deny /x r,");
    HAS(config_on(&kernel, ruled), "lxc.apparmor.raw = mount fstype=nfs,\nlxc.apparmor.raw = deny /x r,");
    kernel.apparmor = APPARMOR_OFF;
    const struct host bare = {.kernel = kernel};
    assert_int_equal(apparmor__validate(&bare, ruled, &w.err), STATUS_FAILED_PRECONDITION);
    w.err = (struct error)ERROR_INIT;
}

static void test_apparmor_lines(void **state)
{
    const struct host_kernel kernel = {.apparmor = APPARMOR_ON};
    Spec *indented = spec_of("default", "c1"), *wide = spec_of("default", "c1");
    spec_config(indented, "raw.apparmor", "  mount fstype=nfs,\n\t\n    deny /x r,\n");
    HAS(config_on(&kernel, indented), "lxc.apparmor.raw = mount fstype=nfs,\nlxc.apparmor.raw = deny /x r,");
    char rule[1200];
    snprintf(rule, sizeof rule, "deny /%01100d r,", 0);
    spec_config(wide, "raw.apparmor", rule);
    assert_non_null(strstr(config_on(&kernel, wide), rule));
}

static void test_expected_places(void **state)
{
    struct host_kernel kernel = {.devices = true};
    Spec *spec = spec_of("default", "c1");
    const char *text = config_on(&kernel, spec);
    HAS(text, "lxc.mount.auto = proc:rw sys:rw cgroup:mixed");
    HAS(text, "lxc.mount.entry = /sys/kernel/debug sys/kernel/debug none rbind,create=dir,optional 0 0");
    assert_non_null(strstr(text, "binfmt_misc proc/sys/fs/binfmt_misc binfmt_misc "));
    LACKS(text, "lxc.arch");
    spec->architecture = (char *)(uintptr_t) "i686";
    HAS(config_on(&kernel, spec), "lxc.arch = linux32");
    spec->architecture = (char *)(uintptr_t) "x86_64";
    HAS(config_on(&kernel, spec), "lxc.arch = linux64");
    spec_config(spec, "security.privileged", "true");
    text = config_on(&kernel, spec);
    HAS(text, "lxc.mount.auto = proc:mixed sys:mixed cgroup:mixed");
    LACKS(text, "binfmt_misc"); /* that would be the host's */
}

/* ---- this host ---- */

/* The exit code of a shell command in the container. */
static int64_t inside(Spec *spec, const char *command)
{
    const char *const argv[] = {"/bin/sh", "-c", command};
    char uuid[37];
    ProtobufCMessage *response = NULL;
    Covey__Internal__V1__ExecRequest request = COVEY__INTERNAL__V1__EXEC_REQUEST__INIT;
    uuid_new(uuid);
    request.spec = spec;
    request.operation = uuid;
    request.command = (char **)(uintptr_t)argv;
    request.n_command = 3;
    OK(world_call("Exec", &request.base, &response));
    return ((Covey__Internal__V1__ExecResponse *)response)->return_;
}
#define INSIDE(spec, command)                                                                                          \
    do {                                                                                                               \
        int64_t inside_ = inside(spec, command);                                                                       \
        if (inside_)                                                                                                   \
            fail_msg("%s: exit code %lld", command, (long long)inside_);                                               \
    } while (0)

/* A disk's device node can be created but not read. The disk is backed by a file of the test. */
static void test_privileged_devices(void **state)
{
    NEEDS_ROOT();
    Spec *spec = spec_of("default", "c1");
    const char *disk = arena_printf(&w.arena, "%s/disk", w.dir), *name = arena_printf(&w.arena, "%s.name", disk);
    shell(arena_printf(&w.arena, "truncate -s 1M %s && losetup --find --show %s >%s", disk, disk, name));
    struct buf device = {0};
    struct stat st;
    OK(file_read(name, PATH_MAX, &device, &w.err));
    device.data[strcspn(device.data, "\n")] = 0;
    assert_int_equal(stat(device.data, &st), 0);
    spec_config(spec, "security.privileged", "true");
    OK(create(spec, w.image));
    OK(start(spec, NULL));
    int64_t usual =
        inside(spec, "echo x >/dev/null && head -c 1 /dev/zero >/dev/null && head -c 1 /dev/urandom >/dev/null");
    int64_t node =
        inside(spec, arena_printf(&w.arena, "mknod /tmp/disk b %u %u", major(st.st_rdev), minor(st.st_rdev)));
    int64_t read = inside(spec, "head -c 1 /tmp/disk >/dev/null");
    shell(arena_printf(&w.arena, "losetup --detach %s", device.data));
    buf_free(&device);
    assert_int_equal(usual, 0);
    assert_int_equal(node, 0);
    assert_int_not_equal(read, 0);
    OK(stop(spec, true, -1));
    OK(world_call("DeleteInstance", &spec->base, NULL));
}

static bool host_mounts_have(const char *text)
{
    struct buf mounts = {0};
    OK(file_read("/proc/self/mountinfo", 16 << 20, &mounts, &w.err));
    bool found = strstr(mounts.data, text) != NULL;
    buf_free(&mounts);
    return found;
}

static void test_shared_folders(void **state)
{
    NEEDS_ROOT();
    Spec *spec = spec_of("default", "c1");
    const char *shared = arena_printf(&w.arena, "%s/shared folder", w.dir);
    const char *disk = arena_printf(&w.arena, "%s/disk", shared), *file = arena_printf(&w.arena, "%s/file", shared);
    OK(dir_make(disk, 0777, &w.err));
    assert_int_equal(chmod(shared, 0777), 0);
    OK(file_write_atomic(file, "x", 1, 0666, &w.err));
    assert_int_equal(mount("covey-test", disk, "tmpfs", 0, "mode=0777"), 0);
    OK(file_write_atomic(arena_printf(&w.arena, "%s/on-disk", disk), "x", 1, 0644, &w.err));
    spec_device(spec, "a", arena_printf(&w.arena, "type=disk,source=%s,path=/mnt/a", shared));
    spec_device(spec, "b", arena_printf(&w.arena, "type=disk,source=%s,path=/mnt/b,recursive=true", shared));
    spec_device(spec, "c",
                arena_printf(&w.arena, "type=disk,source=%s,path=/mnt/c,recursive=true,readonly=true", shared));
    spec_device(spec, "d", arena_printf(&w.arena, "type=disk,source=%s,path=/mnt/d,readonly=true", file));
    OK(create(spec, w.image));
    OK(start(spec, NULL));
    INSIDE(spec, "test -e /mnt/a/file && ! test -e /mnt/a/disk/on-disk && echo y >/mnt/a/new");
    INSIDE(spec, "test -e /mnt/b/disk/on-disk && echo y >/mnt/b/disk/new");
    INSIDE(spec, "test -e /mnt/c/disk/new && ! touch /mnt/c/x && ! touch /mnt/c/disk/x");
    /* the container cannot override a read-only mount */
    INSIDE(spec, "! mount -o remount,rw,bind /mnt/c && ! touch /mnt/c/x");
    INSIDE(spec, "test \"$(cat /mnt/d)\" = x && ! echo y >/mnt/d");
    assert_false(host_mounts_have("/binds"));
    assert_int_equal(umount(disk), 0); /* a running container does not hold it */
    world_down();
    world_up();
    INSIDE(spec, "test -e /mnt/a/new");
    OK(stop(spec, true, -1));
    spec->operation = (char *)(uintptr_t) "another";
    OK(start(spec, NULL));
    INSIDE(spec, "test -e /mnt/a/new");
    OK(stop(spec, true, -1));
    OK(world_call("DeleteInstance", &spec->base, NULL));
    assert_int_equal(access(arena_printf(&w.arena, "%s/new", shared), F_OK), 0);
}

static void test_console_bounds(void **state)
{
    NEEDS_ROOT();
    enum { LOG_BYTES = 128 << 10, WRITTEN_BYTES = 5 * LOG_BYTES };
    Spec *spec = spec_of("default", "c1");
    spec->volume = spec->uuid;
    OK(create(spec, w.image));
    OK(start(spec, NULL));
    INSIDE(spec, arena_printf(&w.arena, "yes | head -c %d >/dev/console && echo the end >/dev/console", WRITTEN_BYTES));
    const char *log = arena_printf(&w.arena, "%s/logs/%s/console.log", w.dir, spec->uuid);
    struct buf text = {0};
    int64_t until = time_mono_ms() + WAIT_MS_MAX;
    while (!text.len || !strstr(text.data, "the end")) { /* the newest output is kept */
        assert_true(time_mono_ms() < until);
        usleep(5000);
        buf_free(&text);
        OK(file_read(log, LOG_BYTES, &text, &w.err));
    }
    buf_free(&text);
    struct stat st;
    assert_int_equal(stat(arena_printf(&w.arena, "%s.1", log), &st), 0);
    assert_true(st.st_size <= LOG_BYTES && logs__known("console.log.1"));
    OK(stop(spec, true, -1));
    OK(world_call("DeleteInstance", &spec->base, NULL));
}

static void test_failed_start_leaves_nothing(void **state)
{
    NEEDS_ROOT();
    Spec *spec = spec_of("default", "covey-no-init");
    OK(create(spec, ""));
    FAILS(STATUS_INTERNAL, "Failed to run the container", start(spec, NULL));
    shell("! find /sys/fs/cgroup -maxdepth 3 -name 'lxc.*covey-no-init*' | grep .");
    OK(world_call("DeleteInstance", &spec->base, NULL));
}

/* The hook stands in for another daemon, which has just created the cgroup for a container of the same name. */
static void test_failed_start_spares_other_daemons(void **state)
{
    NEEDS_ROOT();
    const char *name = arena_printf(&w.arena, "covey-twin-%d", (int)getpid());
    const char *hierarchy = access("/sys/fs/cgroup/cgroup.controllers", F_OK) == 0 ? "" : "/pids";
    const char *other = arena_printf(&w.arena, "/sys/fs/cgroup%s/lxc.monitor.%s-7", hierarchy, name);
    Spec *spec = spec_of("default", name);
    spec_config(spec, "raw.lxc", arena_printf(&w.arena, "lxc.hook.pre-start = /bin/sh -c 'mkdir %s'", other));
    OK(create(spec, ""));
    FAILS(STATUS_INTERNAL, "Failed to run the container", start(spec, NULL));
    assert_int_equal(rmdir(other), 0);
    OK(world_call("DeleteInstance", &spec->base, NULL));
}

/* System calls are intercepted only where a handler runs: not for privileged containers, and not when this host is a
 * container. */
static void test_intercepted(void **state)
{
    static const char *const keys[] = {"security.syscalls.intercept.mknod", "security.syscalls.intercept.setxattr"};
    struct host host = {.state_dir = w.dir};
    for (int i = 0; i < 5; i++) { /* nothing, one key, another one, privileged, in a container */
        Spec *spec = spec_of("default", "c1");
        if (i)
            spec_config(spec, keys[i % 2], "true");
        spec_config(spec, "security.privileged", i == 3 ? "true" : "false");
        host.kernel.user_namespace = i == 4;
        char *policy = seccomp__policy(&host, spec), *path = seccomp__socket(&host, spec);
        assert_int_equal(strstr(policy, "\nmknod notify") != NULL, i == 2);
        assert_int_equal(strstr(policy, "\nsetxattr notify") != NULL, i == 1);
        assert_int_equal(path != NULL, i == 1 || i == 2);
        free(policy);
        free(path);
    }
    Spec *spec = spec_of("default", "c1"); /* without any denied call there is no filter */
    spec_config(spec, "security.syscalls.deny_default", "false");
    assert_null(seccomp__policy(&host, spec));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_kernel),
        cmocka_unit_test(test_intercepted),
        cmocka_unit_test(test_confinement),
        cmocka_unit_test(test_apparmor_lines),
        cmocka_unit_test(test_expected_places),
        cmocka_unit_test(test_privileged_devices),
        cmocka_unit_test(test_shared_folders),
        cmocka_unit_test(test_console_bounds),
        cmocka_unit_test(test_failed_start_leaves_nothing),
        cmocka_unit_test(test_failed_start_spares_other_daemons),
    };
    return cmocka_run_group_tests(tests, world_setup, world_teardown);
}
