/* A real container chooses its process name and its address labels, and makes intercepted system calls. */
#include "proto/core/proc.h"
#include "world.h"

static const char init_script[] = "#!/bin/sh\n"
                                  "printf 'a) b\\nc' >/proc/self/comm\n"
                                  "ip link set lo up; ip address add 192.0.2.1/32 dev lo label lo:1\n"
                                  "mknod /tmp/zero c 1 5\n"
                                  "free >/tmp/free\n"
                                  "mount -t demo source /tmp\n"
                                  ": >/tmp/done\n"
                                  "while :; do sleep 600; done\n";

static Spec *box;
static int64_t init;

static void put_program(const char *path, const char *text)
{
    const char *full = arena_printf(&w.arena, "%s/containers/c1/rootfs%s", w.host->state_dir, path);
    OK(file_write_atomic(full, text, strlen(text), 0755, &w.err));
}

static const char *inside(const char *path)
{
    return arena_printf(&w.arena, "/proc/%lld/root%s", (long long)init, path);
}

static const char *text_inside(const char *path)
{
    struct buf text = {0};
    OK(file_read(inside(path), 1 << 16, &text, &w.err));
    const char *copy = arena_strdup(&w.arena, text.data);
    buf_free(&text);
    return copy;
}

static void need_container(void)
{
    NEEDS_ROOT();
    if (box == NULL) {
        box = spec_of("default", "c1");
        spec_config(box, "limits.memory", "256MiB");
        spec_config(box, "security.syscalls.intercept.mknod", "true");
        spec_config(box, "security.syscalls.intercept.sysinfo", "true");
        spec_config(box, "security.syscalls.intercept.mount", "true");
        spec_config(box, "security.syscalls.intercept.mount.fuse", "demo=demo");
        OK(create(box, w.image));
        put_program("/sbin/init", init_script);
        put_program("/sbin/mount.fuse", "#!/bin/sh\ncat /proc/self/cgroup >/tmp/cgroup\n");
        OK(start(box, &init));
    }
    WAIT_FOR(access(inside("/tmp/done"), F_OK) == 0);
}

static void test_start_time_with_newline_in_name(void **state)
{
    need_container();
    char *name = proc_read(init, "comm");
    assert_string_equal(name, "a) b\nc\n");
    free(name);
    assert_non_null(state_of(box)->started_at);
}

static void test_address_with_label(void **state)
{
    need_container();
    const Covey__V1__InstanceState *now = state_of(box);
    bool found = false;
    for (size_t i = 0; i < now->network->n_interfaces; i++) {
        for (size_t k = 0; k < now->network->interfaces[i]->value->n_addresses; k++) {
            found = found || str_eq(now->network->interfaces[i]->value->addresses[k]->address, "192.0.2.1");
        }
    }
    assert_true(found);
}

static void test_mknod_and_sysinfo(void **state)
{
    struct stat node;
    need_container();
    assert_int_equal(stat(inside("/tmp/zero"), &node), 0);
    assert_true(S_ISCHR(node.st_mode));
    const char *memory = text_inside("/tmp/free");
    if (strstr(memory, " 262144") == NULL) {
        fail_msg("The total is not the limit: %s", memory);
    }
}

static void test_fuse_program_is_in_callers_cgroups(void **state)
{
    need_container();
    char *groups = proc_read(init, "cgroup");
    assert_string_equal(text_inside("/tmp/cgroup"), groups);
    free(groups);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_start_time_with_newline_in_name),
        cmocka_unit_test(test_address_with_label),
        cmocka_unit_test(test_mknod_and_sysinfo),
        cmocka_unit_test(test_fuse_program_is_in_callers_cgroups),
    };
    return cmocka_run_group_tests(tests, world_setup, world_teardown);
}
