/* Rules of devices: pure. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka wants the four above first */
#include <cmocka.h>
#include <stdlib.h>
#include <string.h>

#include "server/model/device_rules.h"

static struct error err;

/* Up to eight options as key, value, … */
static struct device device_of(const char *name, struct device_option options[8], const char *const texts[])
{
    struct device device = {name, options, 0};
    for (; texts[0]; texts += 2)
        options[device.option_count++] = (struct device_option){texts[0], texts[1]};
    return device;
}

struct rule_case {
    const char *why; /* "" = valid */
    const char *options[17];
};

static const struct rule_case cases[] = {
    {"", {"type", "disk", "path", "/", "pool", "default", "size", "10GiB"}},
    {"", {"type", "none"}},
    {"", {"type", "nic", "nictype", "bridged", "parent", "br0", "hwaddr", "00:16:3e:aa:bb:cc", "mtu", "1500"}},
    {"", {"type", "nic", "network", "lxdbr0", "name", "eth0"}},
    {"", {"type", "disk", "source", "/srv", "path", "mnt/x", "readonly", "true"}},
    {"", {"type", "gpu", "vendorid", "10de", "gputype", "physical"}},
    {"", {"type", "pci", "address", "0000:01:00.0"}},
    {"Invalid device option \"whatever\"", {"type", "pci", "whatever", "1"}},
    {"Invalid device option \"whatever\"", {"type", "gpu", "whatever", "1"}},
    {"", {"type", "nic", "nictype", "bridged", "parent", "b", "limits.ingress", "10Mbit", "ipv4.routes", "10.0.0.0/24, 10.1.0.0/16"}},
    {"", {"type", "nic", "nictype", "routed", "ipv4.address", "10.0.0.2, 10.0.0.3", "ipv6.address", "2001:db8::1"}},
    {"only one address is possible", {"type", "nic", "network", "n", "ipv4.address", "10.0.0.2,10.0.0.3"}},
    {"Invalid value for device option \"ipv4.routes\"", {"type", "nic", "nictype", "p2p", "ipv4.routes", "10.0.0.0"}},
    {"Invalid value for device option \"limits.max\"", {"type", "nic", "nictype", "p2p", "limits.max", "10MB"}},
    {"Option \"limits.max\" cannot be used with nictype \"macvlan\"", {"type", "nic", "nictype", "macvlan", "parent", "e", "limits.max", "1Mbit"}},
    {"", {"type", "nic", "network", "n", "security.ipv4_filtering", "true"}},
    {"", {"type", "unix-char", "path", "/dev/x", "major", "1", "minor", "3", "mode", "0666"}},
    {"Unix device entry is missing the required \"source\" or \"path\" property", {"type", "unix-block", "required", "false"}},
    {"Both \"major\" and \"minor\"", {"type", "unix-char", "path", "/dev/x", "major", "1"}},
    {"Invalid value for device option \"mode\"", {"type", "unix-char", "path", "/dev/x", "mode", "999"}},
    {"Device validation failed for \"d\": Invalid value for device option \"listen\": Required value", {"type", "proxy", "connect", "tcp:127.0.0.1:1"}},
    {"Missing device type", {"path", "/"}},
    {"Invalid device type foo", {"type", "foo"}},
    {"Device validation failed for \"d\": Invalid device option \"foo\"", {"type", "disk", "foo", "1"}},
    {"Device validation failed for \"d\": Disk entry is missing the required \"source\" or \"path\" property", {"type", "disk", "path", "/mnt"}},
    {"Root disk entry may not have a \"source\" property set", {"type", "disk", "path", "/", "source", "/srv", "pool", "p"}},
    {"Root disk entry must have a \"pool\" property set", {"type", "disk", "path", "/"}},
    {"Only the root disk may have a size quota", {"type", "disk", "path", "/mnt", "source", "/srv", "size", "1GB"}},
    {"Must be an absolute path", {"type", "disk", "path", "/mnt", "source", "srv"}},
    {"Invalid value for device option \"path\"", {"type", "disk", "path", "/mnt/../../etc", "source", "/srv"}},
    {"Invalid value for device option \"readonly\"", {"type", "disk", "path", "/mnt", "source", "/srv", "readonly", "maybe"}},
    {"Invalid value for device option \"nictype\": Required value", {"type", "nic", "parent", "br0"}},
    {"Invalid value for device option \"parent\": Required value", {"type", "nic", "nictype", "bridged"}},
    {"Cannot use \"nictype\" property in conjunction with \"network\" property", {"type", "nic", "network", "n", "nictype", "bridged"}},
    {"Invalid value for device option \"hwaddr\"", {"type", "nic", "network", "n", "hwaddr", "00:16"}},
    {"Invalid value for device option \"name\"", {"type", "nic", "network", "n", "name", "a/b"}},
    {"Invalid value for device option \"host_name\"", {"type", "nic", "network", "n", "host_name", "sixteen-letters-"}},
    {"Invalid value for device option \"mtu\": Invalid value \"12\": it must be a number from 68 to 65535",
     {"type", "nic", "nictype", "bridged", "parent", "b", "mtu", "12"}},
    {"", {"type", "gpu", "pci", "0000:01:00.0"}},
    {"", {"type", "gpu", "pci", "0a:00.1"}},
    {"\"pci\": Invalid value \"01:00\": it must be an address like", {"type", "gpu", "pci", "01:00"}},
    {"\"pci\": Invalid value", {"type", "gpu", "pci", "000x:01:00.0"}},
    {"", {"type", "unix-hotplug", "productid", "00ff"}},
    {"Unix hotplug devices require a \"vendorid\" or a \"productid\"", {"type", "unix-hotplug", "required", "false"}},
    {"Option \"security.acls\" cannot be used with nictype \"macvlan\"", {"type", "nic", "nictype", "macvlan", "parent", "b", "security.acls", "a"}},
    {"Option \"security.acls.default.egress.action\" cannot be used with nictype \"routed\"",
     {"type", "nic", "nictype", "routed", "security.acls.default.egress.action", "drop"}},
    {"The \"vlan\" option needs \"parent\"", {"type", "nic", "nictype", "routed", "vlan", "5"}},
    {"Option \"ipv4.neighbor_probe\" cannot be used", {"type", "nic", "network", "n", "ipv4.neighbor_probe", "true"}},
    {"", {"type", "infiniband", "nictype", "sriov", "parent", "ib0", "name", "ib0"}},
    {"Invalid value for device option \"nictype\"", {"type", "infiniband", "nictype", "macvlan", "parent", "ib0"}},
    {"Invalid value for device option \"parent\": Required value", {"type", "infiniband", "nictype", "physical"}},
};

static void test_each(void **state)
{
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        struct device_option options[8];
        struct device device = device_of("d", options, cases[i].options);
        err = (struct error)ERROR_INIT;
        int rc = device_check(&device, &err);
        if (!*cases[i].why && rc)
            fail_msg("case %zu: %s", i, err.text);
        if (*cases[i].why && (rc != STATUS_INVALID_ARGUMENT || !strstr(err.text, cases[i].why)))
            fail_msg("case %zu: %d \"%s\" lacks \"%s\"", i, rc, err.text, cases[i].why);
    }
    struct device_option none[] = {{"type", "none"}};
    static const char *const good[] = {"/foo", "127.0.0.1", "::1", "_a-b"}, *const bad[] = {"", ".a", "../a", "a b"};
    for (size_t i = 0; i < sizeof good / sizeof *good; i++) {
        assert_int_equal(device_check(&(struct device){good[i], none, 1}, &err), STATUS_OK);
        assert_int_equal(device_check(&(struct device){bad[i], none, 1}, &err), STATUS_INVALID_ARGUMENT);
    }
    char *name = device_file_name("/../a%b", "."); /* one part of a path, that no other name gives */
    assert_string_equal(name, "%2F%2E%2E%2Fa%25b");
    free(name);
}

static void test_sets(void **state)
{
    struct device_option root[] = {{"type", "disk"}, {"path", "/"}, {"pool", "p"}};
    struct device_option nic_a[] = {{"type", "nic"}, {"network", "n"}, {"name", "eth0"}};
    struct device_option disk_a[] = {{"type", "disk"}, {"path", "/m"}, {"source", "/a"}};
    struct device devices[] = {{"root", root, 3}, {"a", nic_a, 3}, {"b", nic_a, 3}, {"c", disk_a, 3}, {"d", disk_a, 3}, {"root2", root, 3}};
    assert_int_equal(devices_check(devices, 2, true, &err), STATUS_OK);
    assert_ptr_equal(devices_root(devices, 2), &devices[0]);
    assert_int_equal(devices_check(devices, 3, true, &err), STATUS_INVALID_ARGUMENT);
    assert_non_null(strstr(err.text, "eth0"));
    assert_int_equal(devices_check(devices + 3, 2, false, &err), STATUS_INVALID_ARGUMENT);
    assert_non_null(strstr(err.text, "same path"));
    struct device two_roots[] = {devices[0], devices[5]};
    assert_int_equal(devices_check(two_roots, 2, true, &err), STATUS_INVALID_ARGUMENT);
    assert_int_equal(devices_check(devices + 1, 1, true, &err), STATUS_INVALID_ARGUMENT);
    assert_string_equal(err.text, "Failed getting root disk: No root device could be found");
    assert_int_equal(devices_check(devices + 1, 1, false, &err), STATUS_OK);
}

static void test_supported(void **state)
{
    static const struct rule_case support[] = {
        {"", {"type", "disk", "path", "/", "pool", "p"}},
        {"", {"type", "disk", "path", "/m", "source", "/a", "shift", "false"}},
        {"not implemented: source \"ceph:p/v\"", {"type", "disk", "path", "/m", "source", "ceph:p/v"}},
        {"", {"type", "nic", "nictype", "macvlan", "parent", "e"}},
        {"", {"type", "nic", "network", "n", "ipv4.address", "10.0.0.2"}},
        {"", {"type", "nic", "nictype", "p2p"}},
        {"", {"type", "nic", "nictype", "routed"}},
        {"", {"type", "nic", "nictype", "sriov", "parent", "e", "vlan", "5", "security.mac_filtering", "true"}},
        {"needs the option \"network\" instead of \"nictype\"", {"type", "nic", "nictype", "ovn"}},
        {"", {"type", "nic", "network", "n", "vlan", "5", "vlan.tagged", "6,8-10"}},
        {"Cannot use \"maas.subnet.ipv4\" property in conjunction with \"network\" property", {"type", "nic", "network", "n", "maas.subnet.ipv4", "s"}},
        {"not implemented: option \"hwaddr\"", {"type", "infiniband", "nictype", "physical", "parent", "ib0", "hwaddr", "4a:c8:f9:1b:aa:57:ef:19"}},
        {"not implemented: gputype \"mdev\"", {"type", "gpu", "gputype", "mdev"}},
        {"", {"type", "tpm", "path", "/dev/tpm0"}},
    };
    for (size_t i = 0; i < sizeof(support) / sizeof(support[0]); i++) {
        struct device_option options[8];
        struct device device = device_of("d", options, support[i].options);
        err = (struct error)ERROR_INIT;
        int rc = device_supported(&device, &err);
        if (*support[i].why ? rc != STATUS_INVALID_ARGUMENT || !strstr(err.text, support[i].why) : rc != STATUS_OK)
            fail_msg("case %zu: %d \"%s\"", i, rc, err.text);
    }
}

/* In devices that are new or change; those that older versions stored still start. */
static void test_cannot_work(void **state)
{
    static const struct rule_case sets[] = {
        {"", {"type", "nic", "network", "n", "vlan", "7", "vlan.tagged", "6,8-10,70"}},
        {"", {"type", "nic", "network", "n", "vlan", "none", "vlan.tagged", "6"}},
        {"", {"type", "nic", "network", "n", "vlan.tagged", "6"}},
        {"option \"vlan.tagged\": Tagged VLAN ID \"7\"", {"type", "nic", "network", "n", "vlan", "7", "vlan.tagged", "6, 7"}},
        {"option \"vlan.tagged\": Tagged VLAN ID \"7\"", {"type", "nic", "network", "n", "vlan", "7", "vlan.tagged", "5-9"}},
        {"", {"type", "nic", "network", "n", "hwaddr", "00:16:3e:00:00:00"}},
        {"option \"hwaddr\": \"01:00:5e:00:00:01\"", {"type", "nic", "network", "n", "hwaddr", "01:00:5e:00:00:01"}},
        {"option \"hwaddr\": \"00:00:00:00:00:00\"", {"type", "nic", "network", "n", "hwaddr", "00:00:00:00:00:00"}},
        {"option \"name\": \"lo\"", {"type", "nic", "network", "n", "name", "lo"}},
        {"", {"type", "nic", "nictype", "routed", "ipv4.address", "10.0.0.2, 10.0.0.3"}},
        {"option \"ipv4.address\": 10.0.0.2 is named twice", {"type", "nic", "nictype", "routed", "ipv4.address", "10.0.0.2,10.0.0.3,10.0.0.2"}},
        {"option \"ipv6.address\": fd00::2 is named twice", {"type", "nic", "nictype", "routed", "ipv6.address", "fd00::2, fd00:0::2"}},
    };
    for (size_t i = 0; i < sizeof sets / sizeof *sets; i++) {
        struct device_option options[8];
        struct device device = device_of("d", options, sets[i].options);
        err = (struct error)ERROR_INIT;
        assert_int_equal(device_check(&device, &err), STATUS_OK);
        assert_int_equal(device_supported(&device, &err), STATUS_OK);
        int rc = device_check_new(&device, &err);
        if (*sets[i].why ? rc != STATUS_INVALID_ARGUMENT || !strstr(err.text, sets[i].why) : rc != STATUS_OK)
            fail_msg("case %zu: %d \"%s\"", i, rc, err.text);
    }
}

static void test_values(void **state)
{
    int64_t n;
    assert_int_equal(size_parse("512MiB", &n), 0);
    assert_int_equal(n, 512 << 20);
    assert_int_equal(size_parse("1GB", &n), 0);
    assert_int_equal(n, 1000000000);
    assert_int_equal(size_parse("2048", &n), 0);
    assert_int_equal(size_parse("9EiB", &n), -1);
    assert_int_equal(size_parse("1gb", &n), -1);
    assert_int_equal(size_parse("", &n), -1);
    assert_int_equal(size_parse("-1", &n), -1);
    assert_int_equal(rate_parse("10Mbit", &n), 0);
    assert_int_equal(n, 10000000);
    assert_int_equal(rate_parse("1Kibit", &n), 0);
    assert_int_equal(n, 1024);
    assert_int_equal(rate_parse("64000", &n), 0);
    assert_int_equal(rate_parse("10MB", &n), -1);
    assert_int_equal(cpu_limit_parse("3", &n, &err), 0);
    assert_int_equal(n, 3);
    assert_int_equal(cpu_limit_parse("0-3,5", &n, &err), 0);
    assert_int_equal(n, 0);
    assert_int_equal(cpu_limit_parse("0-0", &n, &err), 0);
    const char *const bad[] = {"", "0x", "3-1", "1,", "a", "1-", "1--2", "-1", "1-2-3"};
    for (size_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++) {
        assert_int_equal(cpu_limit_parse(bad[i], &n, &err), STATUS_INVALID_ARGUMENT);
        assert_string_equal(err.text, "Invalid CPU limit syntax");
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_each), cmocka_unit_test(test_sets), cmocka_unit_test(test_supported), cmocka_unit_test(test_cannot_work),
                                       cmocka_unit_test(test_values)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
