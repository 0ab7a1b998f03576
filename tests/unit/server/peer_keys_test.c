/* Keys of LXD and Incus that covey lacks are refused as not supported, by the check of each kind of object. */
#include "server/model/device_rules.h"
#include "server/model/devices/device_options.h"
#include "server/model/instances/instance_type.h"
#include "server/model/instances/key_rules.h"
#include "server/model/keys/key_hints.h"
#include "server/model/keys/peer_keys.h"
#include "server/model/keys/project_keys.h"
#include "server/model/keys/server_keys.h"
#include "server/model/network_rules.h"
#include "server/model/networks/zone_keys.h"
#include "server/model/storage/storage_keys.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>

#include <cmocka.h>
#include <stdcountof.h>

static void assert_unsupported(int status, const struct error *err, const char *name, const char *advice)
{
    if (status != STATUS_INVALID_ARGUMENT || strstr(err->text, "not supported") == NULL ||
        strstr(err->text, name) == NULL || strstr(err->text, advice) == NULL ||
        strstr(err->text, "did you mean") != NULL || strstr(err->text, "nknown") != NULL) {
        fail_msg("%s: %s", name, err->text);
    }
}

static void keys_of_each_object(void **state)
{
    struct error err = ERROR_INIT;
    assert_unsupported(instance_key_check("security.sev", "true", false, &err), &err, "security.sev", "");
    assert_string_equal(err.field, "config.security.sev");
    assert_int_equal(err.cause, CAUSE_UNKNOWN_KEY);
    assert_unsupported(instance_key_check("limits.cpu.nodes", "0", true, &err), &err, "nodes", "in limits.cpu");
    assert_unsupported(project_key_check("network.hwaddr_pattern", "x", &err), &err, "hwaddr_pattern", "each NIC");
    assert_unsupported(zone_key_check("a.test", "dns.contact", "x", &err), &err, "dns.contact", "");
    assert_unsupported(pool_key_check("zfs", "source.wipe", "true", &err), &err, "source.wipe", "wipefs");
    assert_unsupported(volume_key_check("zfs.block_mode", "true", &err), &err, "zfs.block_mode", "");
    assert_unsupported(volume_key_check("block.filesystem", "xfs", &err), &err, "block.filesystem", "on the pool");
    assert_unsupported(network_key_check(NETWORK_BRIDGE, "n", "ipv6.ra", "false", &err), &err, "ipv6.ra", "");
    assert_unsupported(network_key_check(NETWORK_BRIDGE, "n", "fan.type", "ipip", &err), &err, "fan.type", "overlay");
    assert_unsupported(network_key_check(NETWORK_OVN, "n", "dns.mode", "none", &err), &err, "dns.mode", "type ovn");
    server_key_check("logging.a.target.password", "secret", &err);
    assert_unsupported(server_key_hint("logging.a.target.password", "secret", &err), &err, "logging.a", "journal");
    server_key_check("core.debug_address", ":8444", &err);
    assert_unsupported(server_key_hint("core.debug_address", ":8444", &err), &err, "", "perf");
}

static void options_of_each_device(void **state)
{
    static const struct {
        const char *advice;
        struct device_option options[4]; /* the last one is refused */
    } cases[] = {
        {"constant", {{"type", "disk"}, {"path", "/a"}, {"source", "/a"}, {"limits.read.burst", "1MB"}}},
        {"ceph", {{"type", "disk"}, {"path", "/a"}, {"source", "/a"}, {"ceph.user_name", "a"}}},
        {"", {{"type", "nic"}, {"network", "n"}, {"name", "a"}, {"limits.priority", "1"}}},
        {"bridge", {{"type", "nic"}, {"nictype", "macvlan"}, {"parent", "a"}, {"mode", "vepa"}}},
        {"bridge", {{"type", "nic"}, {"network", "n"}, {"name", "a"}, {"mode", "vepa"}}},
        {"bridged", {{"type", "nic"}, {"nictype", "physical"}, {"parent", "a"}, {"vlan.tagged", "5"}}},
        {"", {{"type", "infiniband"}, {"nictype", "sriov"}, {"parent", "a"}, {"node_guid", "1"}}},
        {"", {{"type", "unix-block"}, {"path", "/a"}, {"uid", "0"}, {"limits.read", "1MB"}}},
        {"vendorid", {{"type", "usb"}, {"uid", "0"}, {"gid", "0"}, {"serial", "1"}}},
        {"whole GPUs", {{"type", "gpu"}, {"uid", "0"}, {"gid", "0"}, {"mig.uuid", "1"}}},
        {"", {{"type", "pci"}, {"address", "01:00.0"}, {"user.a", "0"}, {"firmware", "false"}}},
    };
    for (size_t i = 0; i < countof(cases); i++) {
        const struct device device = {.name = "d", .options = cases[i].options, .option_count = 4};
        struct error err = ERROR_INIT;
        const int status = device_check(&device, &err) == STATUS_OK ? device_supported(&device, &err) : (int)err.code;
        assert_unsupported(status, &err, cases[i].options[3].key, cases[i].advice);
    }
}

static void other_keys_are_left_alone(void **state)
{
    struct error err = ERROR_INIT;
    assert_int_equal(instance_key_check("limits.memroy", "1GiB", false, &err), STATUS_INVALID_ARGUMENT);
    assert_non_null(strstr(err.text, "did you mean \"limits.memory\""));
    assert_int_equal(peer_key_check(&disk_options, NULL, "initial.uid", "5", &err), STATUS_OK);
    assert_int_equal(peer_key_check(&server_keys, NULL, "rbac.expiry", "5", &err), STATUS_OK);
    assert_int_equal(peer_key_check(&nic_options, "routed", "ipv4.gateway", "auto", &err), STATUS_OK);
    assert_int_equal(peer_key_check(&nic_options, "sriov", "security.trusted", "false", &err), STATUS_OK);
    assert_int_equal(peer_key_check(&nic_options, "sriov", "security.trusted", "true", &err), STATUS_INVALID_ARGUMENT);
    assert_int_equal(peer_key_check(&proxy_options, NULL, "firmware", "true", &err), STATUS_OK);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(keys_of_each_object), cmocka_unit_test(options_of_each_device),
                                       cmocka_unit_test(other_keys_are_left_alone)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
