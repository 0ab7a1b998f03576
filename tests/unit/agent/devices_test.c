/* Device changes of a running container are atomic, whichever step fails. */
#include "server/agent/system/step.h"
#include "world.h"
#include <fcntl.h>
#include <jansson.h>

static Spec *spec;
static int64_t pid;

/* Describes the devices of the container and the host. */
static char *describe_devices(void)
{
    struct process_result result;
    const char *script =
        arena_printf(&w.arena,
                     "nsenter -n -t %lld ip -o link show | grep -o '[^ ]*@'; cut -d' ' -f2 /proc/%lld/mounts; "
                     "ls %s/devices/c1; ip -o link show | grep -o 'cvt.@'; nft list tables | grep cvt; "
                     "cat %s/containers/c1/devices.json; cat /proc/net/tcp | grep -c :FFF1; "
                     "cat /sys/fs/cgroup/blkio$(sed -n 's/.*:blkio://p' /proc/%lld/cgroup)/blkio.throttle.*s_device "
                     "/sys/fs/cgroup$(sed -n s/^0:://p /proc/%lld/cgroup)/io.max 2>/dev/null",
                     (long long)pid, (long long)pid, w.dir, w.dir, (long long)pid, (long long)pid);
    const char *argv[] = {"/bin/sh", "-c", script, NULL};
    OK(process_run(argv, NULL, NULL, 1 << 20, 60000, &result, &w.err));
    char *text = arena_strdup(&w.arena, result.out.data);
    process_result_free(&result);
    return text;
}

static int follow(Spec *next)
{
    return world_change(next, CHANGE_DEVICES);
}

static int set_up(void **state)
{
    if (world_setup(state) != 0 || geteuid() != 0) {
        return 0;
    }
    spec = spec_of("default", "c1");
    spec_device(spec, "eth0", "type=nic,nictype=p2p,host_name=cvt0,name=eth0,hwaddr=00:16:3e:00:00:02");
    OK(create(spec, w.image));
    OK(start(spec, &pid));
    return 0;
}

static void test_all_or_nothing(void **state)
{
    (void)state;
    NEEDS_ROOT();
    char *before = describe_devices(), *after = NULL;
    Spec *next = spec_of("default", "c1");
    next->uuid = spec->uuid;
    shell(arena_printf(&w.arena, "mkdir %s/shared", w.dir));
    spec_device(next, "eth1",
                "type=nic,nictype=p2p,host_name=cvt1,name=eth1,limits.max=10Mbit,hwaddr=00:16:3e:00:00:01");
    spec_device(next, "node", "type=unix-char,source=/dev/null,path=/dev/nothing,mode=600");
    spec_device(next, "port", "type=proxy,listen=tcp:127.0.0.1:65521,connect=tcp:127.0.0.1:80");
    spec_device(next, "share",
                arena_printf(&w.arena,
                             "type=disk,source=%s/shared,path=/mnt/shared,shift=true,propagation=rshared,"
                             "raw.mount.options=noexec,limits.read=9MB,limits.write=77iops",
                             w.dir));
    spec_device(next, "memory", "type=disk,source=tmpfs:,path=/mnt/memory,size=1MB");
    int step = 1;
    for (;; step++) {
        atomic_store(&host_failing_step, step);
        int status = follow(next);
        bool reached = atomic_exchange(&host_failing_step, 0) <= 0;
        if (status == STATUS_OK && !reached) {
            break;
        }
        char *now = describe_devices();
        /* A cleanup step may fail without harm. */
        if (status == STATUS_OK) {
            OK(follow(spec));
            now = describe_devices();
        }
        if (strcmp(now, before) != 0) {
            fail_msg("step %d (%s):\n%s\ninstead of\n%s", step, w.err.text, now, before);
        }
    }
    assert_true(step > 8);
    after = describe_devices();
    assert_null(strstr(after, "eth0@"));
    assert_non_null(strstr(after, "eth1@"));
    assert_non_null(strstr(after, "/dev/nothing"));
    assert_non_null(strstr(after, "/mnt/shared"));
    assert_non_null(strstr(after, "/mnt/memory"));
    assert_non_null(strstr(after, "9000000"));
    assert_non_null(strstr(after, "covey_cvt1"));

    /* A daemon that dies while removing all devices leaves a record, from which the next daemon rolls back. */
    const char *record = arena_printf(&w.arena, "%s/containers/c1/devices.json", w.dir);
    json_t *parts = json_load_file(record, 0, NULL);
    json_object_set_new(parts, "next", json_array());
    world_down();
    json_dump_file(parts, record, JSON_COMPACT);
    json_decref(parts);
    shell("ip link del cvt1");
    world_up();
    WAIT_FOR(strcmp(describe_devices(), after) == 0);
    OK(follow(spec));
    assert_string_equal(describe_devices(), before);
}

/* A shared volume can be taken over after this member dies, so the container gets it only with a lease. */
static void test_leave_is_asked(void **state)
{
    (void)state;
    NEEDS_ROOT();
    Spec *next = spec_of("default", "c1");
    next->uuid = spec->uuid;
    spec_device(next, "memory", "type=disk,source=tmpfs:,path=/mnt/memory,size=1MB");
    char *before = describe_devices();
    world_refuses = true;
    FAILS(STATUS_UNAVAILABLE, "\"c1\" must wait", follow(next));
    assert_string_equal(describe_devices(), before);
    world_refuses = false;
    OK(follow(next));
    assert_non_null(strstr(describe_devices(), "/mnt/memory"));
    OK(follow(spec));
}

/* A volume that was mounted when a container started can be fully unmounted while that container runs. */
static void test_monitor_holds_no_volume(void **state)
{
    (void)state;
    NEEDS_ROOT();
    Spec *other = spec_of("default", "c2");
    const char *volume = arena_printf(&w.arena, "%s/storage-pools/default/custom/other", w.dir);
    spec_device(other, "share", arena_printf(&w.arena, "type=disk,source=%s,path=/mnt", w.dir));
    OK(create(other, w.image));
    shell(arena_printf(&w.arena, "mkdir %s && mount -t tmpfs none %s", volume, volume));
    OK(start(other, NULL));
    shell(arena_printf(&w.arena, "umount %s && ! grep -qs %s /proc/[0-9]*/mounts", volume, volume));
    OK(stop(other, true, 0));
    OK(world_call("DeleteInstance", &other->base, NULL));
}

static void test_stop_leaves_nothing(void **state)
{
    (void)state;
    NEEDS_ROOT();
    Spec *next = spec_of("default", "c1");
    next->uuid = spec->uuid;
    spec_device(next, "eth1", "type=nic,nictype=p2p,host_name=cvt1,name=eth1,limits.max=10Mbit");
    spec_device(next, "node", "type=unix-char,source=/dev/null,path=/dev/nothing");
    OK(follow(next));
    OK(stop(next, true, 0));
    shell(
        arena_printf(&w.arena,
                     "! ip link show dev cvt1 2>/dev/null && ! nft list tables | grep cvt && [ ! -e %s/devices/c1 ] && "
                     "[ ! -e %s/containers/c1/devices.json ]",
                     w.dir, w.dir));
    /* A start that fails at any program leaves nothing behind either. */
    for (int step = 1;; step++) {
        atomic_store(&host_failing_step, step);
        int status = start(next, &pid);
        bool reached = atomic_exchange(&host_failing_step, 0) <= 0;
        if (status == STATUS_OK && !reached) {
            break;
        }
        if (status == STATUS_OK) {
            OK(stop(next, true, 0));
        }
        shell(arena_printf(
            &w.arena, "! ip link show dev cvt1 2>/dev/null && ! nft list tables | grep cvt && [ ! -e %s/devices/c1 ]",
            w.dir));
    }
    OK(stop(next, true, 0));
}

/* A virtual function and its physical interface return to the host however their use ends. */
static void test_functions(void **state)
{
    (void)state;
    NEEDS_ROOT();
    const char *back = arena_printf(&w.arena,
                                    "[ $(cat /sys/class/net/cvf0/mtu) = 1500 ] && [ ! -e %s/functions/cvf0 ] && "
                                    "! ls %s/containers/c1 | grep fast",
                                    w.dir, w.dir);
    char *root = arena_printf(&w.arena, "%s/sysroot", w.dir),
         *card = arena_printf(&w.arena, "%s/sys/class/net/cvp0", root);
    shell(arena_printf(
        &w.arena,
        "ip link del cvp0 2>/dev/null; ip link add cvp0 type veth peer name cvf0 && "
        "mkdir -p %s/device/virtfn0/net/cvf0 && cd %s/device && echo 1 >sriov_numvfs && echo 1 >sriov_totalvfs",
        card, card));
    host_sysfs = root;
    Spec *next = spec_of("default", "c1"), *other = spec_of("default", "c1");
    next->uuid = other->uuid = spec->uuid;
    spec_device(next, "fast", "type=nic,nictype=sriov,parent=cvp0,name=fast,mtu=1400");
    spec_device(other, "fast", "type=nic,nictype=sriov,parent=cvp0,name=fast,vlan=5");
    stop(spec, true, 0);          /* it may run already */
    for (int i = 0; i < 2; i++) { /* at a start, then while it runs */
        OK(start(i == 0 ? next : spec, &pid));
        OK(follow(next));
        assert_non_null(strstr(describe_devices(), "fast@"));
        shell("[ ! -e /sys/class/net/cvf0 ]");
        spec_device(next, "more", "type=nic,nictype=sriov,parent=cvp0,name=more");
        assert_int_equal(follow(next), STATUS_FAILED_PRECONDITION);
        assert_non_null(strstr(w.err.text, "All virtual functions on parent device \"cvp0\" are already in use"));
        next->n_devices--;
        OK(stop(next, true, 0));
        shell(back);
    }
    OK(start(spec, &pid));
    OK(follow(next));
    OK(follow(spec));
    shell(back);
    /* A setting that the card does not support leaves nothing behind. */
    assert_int_not_equal(follow(other), STATUS_OK);
    shell(back);
    OK(stop(spec, true, 0));
    host_sysfs = "";
    shell("ip link del cvp0");
}

/* An address that is in use on the parent's network is not given to a container. */
static void test_neighbors(void **state)
{
    (void)state;
    NEEDS_ROOT();
    char *there = arena_printf(&w.arena, "%s/there", w.dir);
    shell(
        arena_printf(&w.arena,
                     "touch %s && unshare --net=%s true && ip link add cvp0 up type veth peer name cvp1 netns %s && "
                     "nsenter --net=%s ip address add 10.98.0.8/24 dev cvp1 && nsenter --net=%s ip link set cvp1 up && "
                     "echo 1 >/proc/sys/net/ipv4/conf/cvp0/forwarding",
                     there, there, there, there, there));
    const char *options = "type=nic,nictype=routed,parent=cvp0,name=eth1,ipv4.address=10.98.0.8";
    Spec *taken = spec_of("default", "c1"), *not_asked = spec_of("default", "c1");
    taken->uuid = not_asked->uuid = spec->uuid;
    spec_device(taken, "eth1", options);
    spec_device(not_asked, "eth1", arena_printf(&w.arena, "%s,ipv4.neighbor_probe=false", options));
    stop(spec, true, 0); /* it may run already */
    assert_int_equal(start(taken, &pid), STATUS_FAILED_PRECONDITION);
    assert_non_null(strstr(w.err.text, "IP address \"10.98.0.8\" in use on parent network \"cvp0\""));
    OK(start(spec, &pid));
    assert_int_equal(follow(taken), STATUS_FAILED_PRECONDITION);
    OK(follow(not_asked));
    OK(stop(spec, true, 0));
    shell(arena_printf(&w.arena, "ip link del cvp0 && umount %s", there));
}

/* Returns the TPM's response to a command as hexadecimal digits, in the arena. */
static const char *ask_tpm(const char *node, const char *command)
{
    uint8_t bytes[128];
    char answer[2 * sizeof bytes + 1];
    size_t count = strlen(command) / 2;
    for (size_t i = 0; i < count; i++) {
        unsigned byte = 0;
        assert_int_equal(sscanf(command + 2 * i, "%2x", &byte), 1);
        bytes[i] = (uint8_t)byte;
    }
    int fd = open(arena_printf(&w.arena, "/proc/%lld/root%s", (long long)pid, node), O_RDWR | O_CLOEXEC);
    assert_true(fd >= 0);
    assert_int_equal(write(fd, bytes, count), count);
    ssize_t n = read(fd, bytes, sizeof bytes);
    assert_true(n > 0);
    close(fd);
    hex_encode(bytes, (size_t)n, answer);
    return arena_strdup(&w.arena, answer);
}

/* The TPM's state persists as long as the container has the device. */
static void test_tpm(void **state)
{
    static const char *const random = "80010000000c0000017b0008",
                             *const keep = "80020000002d0000012a40000001000000094000000900000000000000000e"
                                           "01500001000b0206000600000008", /* 8 bytes at 0x01500001 */
                                 *const find = "80010000000e0000016901500001";
    (void)state;
    NEEDS_ROOT();
    Spec *next = spec_of("default", "c1");
    next->uuid = spec->uuid;
    spec_device(next, "chip", "type=tpm,path=/dev/tpm0,pathrm=/dev/tpmrm0");
    stop(spec, true, 0); /* it may run already */
    OK(start(spec, &pid));
    if (system("PATH=$PATH:/usr/sbin command -v swtpm >/dev/null") != 0) {
        assert_int_equal(follow(next), STATUS_FAILED_PRECONDITION);
        assert_non_null(strstr(w.err.text, "Failed to start device \"chip\": Required tool \"swtpm\" is missing"));
        skip();
    }
    if (access("/dev/vtpmx", F_OK) < 0 && system("modprobe --dry-run --quiet tpm_vtpm_proxy") != 0) {
        assert_int_equal(follow(next), STATUS_FAILED_PRECONDITION);
        assert_non_null(strstr(w.err.text, "Failed to load kernel module \"tpm_vtpm_proxy\""));
        skip();
    }
    const char *gone = arena_printf(&w.arena,
                                    "[ -z \"$(ls /sys/class/tpm)\" ] && ! ls %s/devices/c1 2>/dev/null | grep . && "
                                    "[ ! -e %s/containers/c1/tpm.chip ]",
                                    w.dir, w.dir);
    OK(follow(next));
    assert_string_not_equal(ask_tpm("/dev/tpm0", random), ask_tpm("/dev/tpm0", random));
    assert_string_equal(ask_tpm("/dev/tpm0", find) + 12, "0000018b"); /* the index does not exist */
    assert_memory_equal(ask_tpm("/dev/tpm0", keep) + 12, "00000000", 8);
    assert_null(strstr(ask_tpm("/dev/tpmrm0", find) + 12, "0000018b"));
    OK(stop(next, true, 0));
    shell(gone);
    OK(start(next, &pid));
    assert_null(strstr(ask_tpm("/dev/tpm0", find) + 12, "0000018b"));
    world_down();
    world_up();
    assert_null(strstr(ask_tpm("/dev/tpmrm0", find) + 12, "0000018b"));
    OK(follow(spec));
    shell(gone);
    OK(follow(next));
    assert_string_equal(ask_tpm("/dev/tpm0", find) + 12, "0000018b");
    OK(stop(next, true, 0));
    shell(gone);
}

/* VLANs on parents and ports, and ipvlan, both live and at start. Needs a distribution kernel (tests/vm/run). */
static void test_vlans(void **state)
{
    (void)state;
    NEEDS_ROOT();
    const char *remove = "ip link del cvp0 2>/dev/null; ip link del cvb0 2>/dev/null; true";
    const char *make =
        "ip link add cvp0 type veth peer name cvp1 && ip link set cvp0 up && "
        "ip link add cvb0 type bridge vlan_filtering 1 && ip link add link cvp0 name cvp0.9 type vlan id 9 && "
        "ip link add link cvp0 name cvi0 type ipvlan mode l3s && ip link del cvi0 && "
        "echo 1 >/proc/sys/net/ipv4/conf/cvp0/forwarding";
    if (system(make) != 0) {
        shell(remove);
        skip();
    }
    Spec *next = spec_of("default", "c1");
    next->uuid = spec->uuid;
    spec_device(next, "mac", "type=nic,nictype=macvlan,parent=cvp0,vlan=5,gvrp=true,name=mac");
    spec_device(next, "routed", "type=nic,nictype=routed,parent=cvp0,vlan=5,name=routed,ipv4.address=10.98.0.6");
    spec_device(next, "theirs", "type=nic,nictype=macvlan,parent=cvp0,vlan=9,name=theirs");
    spec_device(next, "ip", "type=nic,nictype=ipvlan,parent=cvp0,ipv4.address=10.98.0.5,ipv4.gateway=none,name=ip");
    spec_device(next, "port", "type=nic,nictype=bridged,parent=cvb0,vlan=7,vlan.tagged=20-21,name=port,host_name=cvt3");
    const char *there = "ip -d link show dev cvp0.5 | grep -q GVRP && ip neigh show proxy | grep -q 10.98.0.5 && "
                        "ip route show 10.98.0.6 | grep -q veth && ip link show dev cvp0.9 && "
                        "bridge vlan show dev cvt3 | grep -q '7 PVID' && bridge vlan show dev cvt3 | grep -q 21 && "
                        "! bridge vlan show dev cvt3 | grep -q ' 1 '";
    const char *gone =
        "[ ! -e /sys/class/net/cvp0.5 ] && [ -e /sys/class/net/cvp0.9 ] && [ ! -e /sys/class/net/cvt3 ] && "
        "! ip neigh show proxy | grep 10.98";
    stop(spec, true, 0);          /* it may run already */
    for (int i = 0; i < 2; i++) { /* at a start, then while it runs */
        OK(start(i == 0 ? next : spec, &pid));
        OK(follow(next));
        shell(there);
        char *inside = describe_devices();
        assert_non_null(strstr(inside, "mac@"));
        assert_non_null(strstr(inside, "ip@"));
        if (i == 1) {
            OK(follow(spec));
            shell(gone);
        }
        OK(stop(next, true, 0));
        shell(gone);
    }
    shell(remove);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_all_or_nothing),
                                       cmocka_unit_test(test_leave_is_asked),
                                       cmocka_unit_test(test_monitor_holds_no_volume),
                                       cmocka_unit_test(test_stop_leaves_nothing),
                                       cmocka_unit_test(test_functions),
                                       cmocka_unit_test(test_neighbors),
                                       cmocka_unit_test(test_tpm),
                                       cmocka_unit_test(test_vlans)};
    return cmocka_run_group_tests(tests, set_up, world_teardown);
}
