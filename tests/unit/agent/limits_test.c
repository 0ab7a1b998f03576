/* Limits as cgroup v1 and v2 values, and their effect in containers: at start, after a change, and after a reboot from
 * inside. */
#include "world.h"

#include "server/agent/system/group_limits.h"
#include <stdcountof.h>

/* ---- both versions, on a directory that imitates a host's cgroups ---- */

static const char *value_of(const struct group_value *values, size_t count, const char *file)
{
    for (size_t i = count; i-- > 0;) /* the value that is written last stays */
        if (strcmp(values[i].file, file) == 0)
            return values[i].usual ? "usual" : values[i].value;
    return "none";
}

static void test_values(void **state)
{
    static const struct {
        const char *key, *value, *v1_file, *v1, *v2_file, *v2;
    } cases[] = {
        {"limits.processes", "500", "pids.max", "500", "pids.max", "500"},
        {"limits.processes", "-1", "pids.max", "usual", "pids.max", "usual"},
        {"limits.memory", "256MiB", "memory.limit_in_bytes", "268435456", "memory.max", "268435456"},
        {"limits.memory", "256MiB", "memory.memsw.limit_in_bytes", "268435456", "memory.swap.max", "0"},
        {"limits.memory.swap", "false", "memory.swappiness", "0", "memory.swap.max", "0"},
        {"limits.cpu", "0", "cpuset.cpus", "0", "cpuset.cpus", "0"},
        {"limits.cpu.allowance", "50%", "cpu.shares", "512", "cpu.weight", "50"},
        {"limits.cpu.allowance", "25ms/100ms", "cpu.cfs_quota_us", "25000", "cpu.max", "25000 100000"},
        {"limits.cpu.priority", "4", "cpu.shares", "1018", "cpu.weight", "94"},
        {"limits.disk.priority", "7", "blkio.weight", "700", "io.weight", "700"},
        {"limits.disk.priority", "0", "blkio.weight", "10", "io.weight", "10"},
        {"limits.hugepages.2MB", "4MiB", "hugetlb.2MB.limit_in_bytes", "4194304", "hugetlb.2MB.max", "4194304"},
        {"limits.hugepages.64KB", "1MiB", "hugetlb.64KB.limit_in_bytes", "1048576", "hugetlb.64KB.max", "1048576"},
        {"limits.hugepages.1MB", "2MiB", "hugetlb.1MB.limit_in_bytes", "2097152", "hugetlb.1MB.max", "2097152"},
        {"limits.hugepages.1GB", "1GiB", "hugetlb.1GB.limit_in_bytes", "1073741824", "hugetlb.1GB.max", "1073741824"},
        {"limits.memory.swap.priority", "4", "memory.swappiness", "66", "memory.swap.max", "usual"},
    };
    char *v1 = arena_printf(&w.arena, "%s/v1", w.dir), *v2 = arena_printf(&w.arena, "%s/v2", w.dir);
    shell(arena_printf(
        &w.arena,
        "mkdir -p %s/pids %s/memory %s/cpuset %s/cpu %s/blkio %s/hugetlb %s; touch %s/blkio/blkio.weight"
        " %s/hugetlb/hugetlb.2MB.limit_in_bytes; echo cpuset cpu io memory hugetlb pids >%s/cgroup.controllers",
        v1, v1, v1, v1, v1, v1, v2, v1, v1, v2));
    shell(arena_printf(&w.arena, "touch %s/memory/memory.memsw.limit_in_bytes", v1));
    shell(
        arena_printf(&w.arena, "for size in 64KB 1MB 1GB; do touch %s/hugetlb/hugetlb.$size.limit_in_bytes; done", v1));
    for (size_t i = 0; i < countof(cases); i++)
        for (int version = 1; version <= 2; version++) {
            struct host_groups groups = {version == 2 ? v2 : v1, version == 2};
            struct group_value values[GROUP_VALUES_MAX];
            size_t count;
            Spec *spec = spec_of("default", "c1");
            const char *file = version == 2 ? cases[i].v2_file : cases[i].v1_file;
            OK(group_limits(&groups, spec, &w.arena, values, &count, &w.err));
            assert_string_equal(value_of(values, count, file), "usual");
            spec_config(spec, cases[i].key, cases[i].value);
            OK(group_limits(&groups, spec, &w.arena, values, &count, &w.err));
            assert_string_equal(value_of(values, count, file), version == 2 ? cases[i].v2 : cases[i].v1);
        }
}

/* Uses the directories that test_values created. */
static void test_memory(void **state)
{
    struct host_groups v1 = {arena_printf(&w.arena, "%s/v1", w.dir), false};
    struct host_groups v2 = {arena_printf(&w.arena, "%s/v2", w.dir), true};
    struct group_value values[GROUP_VALUES_MAX];
    size_t count;
    Spec *soft = spec_of("default", "c1"), *hard = spec_of("default", "c1");
    spec_config(soft, "limits.memory", "256MiB");
    spec_config(soft, "limits.memory.enforce", "soft");
    OK(group_limits(&v2, soft, &w.arena, values, &count, &w.err));
    assert_string_equal(value_of(values, count, "memory.low"), "268435456");
    assert_string_equal(value_of(values, count, "memory.high"), "usual");
    assert_string_equal(value_of(values, count, "memory.swap.max"), "usual");
    OK(group_limits(&v1, soft, &w.arena, values, &count, &w.err));
    assert_string_equal(value_of(values, count, "memory.memsw.limit_in_bytes"), "usual");

    Spec *sized = spec_of("default", "c1");
    spec_config(sized, "limits.memory.swap", "1MiB");
    assert_int_equal(group_limits(&v1, sized, &w.arena, values, &count, &w.err), STATUS_FAILED_PRECONDITION);
    spec_config(sized, "limits.memory", "2MiB");
    OK(group_limits(&v1, sized, &w.arena, values, &count, &w.err));
    assert_string_equal(value_of(values, count, "memory.memsw.limit_in_bytes"), "3145728");
    OK(group_limits(&v2, sized, &w.arena, values, &count, &w.err));
    assert_string_equal(value_of(values, count, "memory.swap.max"), "1048576");

    /* A hard limit still works where swap cannot be limited. */
    spec_config(hard, "limits.memory", "256MiB");
    shell(arena_printf(&w.arena, "mkdir %s/init.scope && touch %s/init.scope/memory.max", v2.root, v2.root));
    OK(group_limits(&v2, hard, &w.arena, values, &count, &w.err));
    assert_string_equal(value_of(values, count, "memory.swap.max"), "none");
    spec_config(hard, "raw.lxc", "lxc.cgroup.memory.limit_in_bytes = 1G");
    OK(group_limits(&v1, hard, &w.arena, values, &count, &w.err));
    assert_string_equal(value_of(values, count, "memory.memsw.limit_in_bytes"), "usual");
}

static void test_unavailable(void **state)
{
    char *root = arena_printf(&w.arena, "%s/bare", w.dir);
    shell(arena_printf(&w.arena, "mkdir -p %s; echo cpu >%s/cgroup.controllers", root, root));
    struct host_groups groups = {root, true};
    struct group_value values[GROUP_VALUES_MAX];
    size_t count;
    Spec *spec = spec_of("default", "c1");
    OK(group_limits(&groups, spec, &w.arena, values, &count, &w.err));
    assert_int_equal(count, 2); /* cpu.max, cpu.weight */
    OK(group_limits_check(&groups, spec, &w.arena, &w.err));
    spec_config(spec, "limits.memory", "1GiB");
    FAILS(STATUS_FAILED_PRECONDITION, "Cannot apply limits.memory",
          group_limits_check(&groups, spec, &w.arena, &w.err));
    FAILS(STATUS_FAILED_PRECONDITION, "Cannot apply limits.memory: the cgroups of this host have no \"memory.max\"",
          group_limits(&groups, spec, &w.arena, values, &count, &w.err));
    spec = spec_of("default", "c1");
    spec_config(spec, "limits.cpu", "0,1000");
    FAILS(STATUS_FAILED_PRECONDITION, "Cannot apply limits.cpu: this host has no CPU 1000",
          group_limits(&groups, spec, &w.arena, values, &count, &w.err));
}

/* ---- containers ---- */

/* Returns the kernel's value for the cgroup of a process. */
static const char *in_force(int64_t pid, const char *v1_file, const char *v2_file)
{
    bool v2 = access("/sys/fs/cgroup/cgroup.controllers", F_OK) == 0;
    struct buf groups = {0}, text = {0};
    OK(file_read(arena_printf(&w.arena, "/proc/%lld/cgroup", (long long)pid), 1 << 16, &groups, &w.err));
    const char *controller = arena_printf(&w.arena, ":%.*s:", v2 ? 0 : (int)strcspn(v1_file, "."), v1_file);
    const char *path = strstr(groups.data, controller);
    assert_non_null(path);
    path += strlen(controller);
    OK(file_read(arena_printf(&w.arena, "/sys/fs/cgroup/%.*s%.*s/%s", v2 ? 0 : (int)strcspn(v1_file, "."), v1_file,
                              (int)strcspn(path, "\n"), path, v2 ? v2_file : v1_file),
                 4096, &text, &w.err));
    char *value = arena_printf(&w.arena, "%.*s", (int)strcspn(text.data, "\n"), text.data);
    buf_free(&groups);
    buf_free(&text);
    return value;
}

/* Checks the change first, as the leader does. */
static int apply(Spec *spec)
{
    Covey__Internal__V1__CheckedChange change = COVEY__INTERNAL__V1__CHECKED_CHANGE__INIT, *changes = &change;
    Covey__Internal__V1__CheckChangesRequest request = COVEY__INTERNAL__V1__CHECK_CHANGES_REQUEST__INIT;
    ProtobufCMessage *response = NULL;
    struct rpc_options options = {.timeout_ms = patience(60000), .wait_for_ready = true};
    change.spec = spec;
    request.changes = &changes;
    request.n_changes = 1;
    if (rpc_unary(w.channel, "covey.internal.v1.ChangeAgent", "CheckChanges", &request.base, &response, &w.arena,
                  &options, &w.err) != STATUS_OK) {
        return (int)w.err.code;
    }
    return world_change(spec, CHANGE_LIMITS);
}

static Spec *limited(const char *memory, const char *cpu)
{
    Spec *spec = spec_of("default", "c1");
    if (memory)
        spec_config(spec, "limits.memory", memory);
    if (cpu)
        spec_config(spec, "limits.cpu", cpu);
    return spec;
}

#define MEMORY(pid) in_force(pid, "memory.limit_in_bytes", "memory.max")
#define CPUS(pid) in_force(pid, "cpuset.cpus", "cpuset.cpus")

static void test_running(void **state)
{
    NEEDS_ROOT();
    int64_t pid = 0;
    Spec *spec = limited("256MiB", NULL);
    OK(create(spec, w.image));
    OK(start(spec, &pid));
    assert_string_equal(MEMORY(pid), "268435456");
    const char *all = CPUS(pid);
    OK(apply(limited("512MiB", "0")));
    assert_string_equal(MEMORY(pid), "536870912");
    assert_string_equal(CPUS(pid), "0");
    if (access(GROUPS_ROOT "/memory/memory.memsw.limit_in_bytes", F_OK) == 0)
        assert_string_equal(in_force(pid, "memory.memsw.limit_in_bytes", ""), "536870912");
    /* The change is atomic: no process fits into 4 KiB. cgroup v2 would kill the processes instead of refusing. */
    if (access("/sys/fs/cgroup/cgroup.controllers", F_OK) < 0) {
        Spec *tight = limited("4KiB", NULL);
        spec_config(tight, "limits.processes", "77");
        FAILS(STATUS_FAILED_PRECONDITION, "Failed to change limits of running instance \"c1\": The kernel refuses 4096",
              apply(tight));
        assert_string_equal(MEMORY(pid), "536870912");
        assert_string_equal(in_force(pid, "pids.max", "pids.max"), "max");
    }
    shell(arena_printf(&w.arena, "kill -INT %lld", (long long)pid)); /* busybox: reboot */
    int64_t next;
    WAIT_FOR((next = state_of(spec)->pid) > 0 && next != pid && strcmp(MEMORY(next), "536870912") == 0 &&
             strcmp(CPUS(next), "0") == 0);
    OK(apply(limited(NULL, NULL)));
    assert_string_not_equal(MEMORY(next), "536870912");
    assert_string_equal(CPUS(next), all);
    OK(stop(spec, true, -1));
    OK(apply(limited("1GiB", NULL)));
    OK(world_call("DeleteInstance", &spec->base, NULL));
}

static void test_validation(void **state)
{
    NEEDS_ROOT();
    Spec *spec = spec_of("default", "c1");
    spec_device(spec, "d", "type=disk,source=/nonexistent/folder,path=/mnt");
    FAILS(STATUS_FAILED_PRECONDITION, "Missing source path \"/nonexistent/folder\" for disk \"d\"", apply(spec));
    FAILS(STATUS_FAILED_PRECONDITION, "Missing source path", create(spec, w.image));
    spec = spec_of("default", "c1");
    spec_device(spec, "d", "type=disk,source=/nonexistent/folder,path=/mnt,required=false");
    spec_config(spec, "linux.kernel_modules", "overlay");
    OK(apply(spec));
    spec_config(spec, "linux.kernel_modules", "overlay, covey_has_no_such_module");
    FAILS(STATUS_FAILED_PRECONDITION, "Failed to load kernel module \"covey_has_no_such_module\"", apply(spec));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_values),  cmocka_unit_test(test_memory),     cmocka_unit_test(test_unavailable),
        cmocka_unit_test(test_running), cmocka_unit_test(test_validation),
    };
    return cmocka_run_group_tests(tests, world_setup, world_teardown);
}
