/* The rules of OVN networks, uplinks and ACL subjects that need no database, and the watches of tables. */
#include "server/core/base/daemon.h"
#include "server/core/base/table_watch.h"
#include "server/model/networks/acl_rules.h"
#include "server/model/networks/ovn_rules.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>
#include <stdcountof.h>

struct daemon *the_daemon;

static void keys_belong_to_types(void **state)
{
    static const struct {
        int64_t type;
        const char *key, *value;
        bool valid;
    } cases[] = {
        {NETWORK_OVN, "network", "up", true},
        {NETWORK_OVN, "network", "a b", false},
        {NETWORK_OVN, "ipv4.dhcp.ranges", "10.0.0.2-10.0.0.9", true},
        {NETWORK_OVN, "maas.subnet.ipv4", "a", false},
        {NETWORK_OVN, "dns.zone.forward", "a.example, 0/25.2.0.192.in-addr.arpa", true},
        {NETWORK_OVN, "dns.zone.reverse.ipv4", "a,b", false},
        {NETWORK_BRIDGE, "network", "up", false},
        {NETWORK_BRIDGE, "ipv4.gateway", "192.0.2.1/24", false},
        {NETWORK_PHYSICAL, "ipv4.gateway", "192.0.2.1/24", true},
        {NETWORK_PHYSICAL, "ipv4.gateway", "auto", false},
        {NETWORK_PHYSICAL, "dns.nameservers", "192.0.2.1, 2001:db8::1", true},
        {NETWORK_PHYSICAL, "ovn.ingress_mode", "other", false},
    };
    for (size_t i = 0; i < countof(cases); i++) {
        struct error err = ERROR_INIT;
        if ((network_key_check(cases[i].type, "n", cases[i].key, cases[i].value, &err) == STATUS_OK) !=
            cases[i].valid) {
            fail_msg("%s=%s: %s", cases[i].key, cases[i].value, err.text);
        }
    }
}

static void a_password_is_not_echoed(void **state)
{
    char password[NETWORK_VALUE_BYTES_MAX + 2] = "";
    struct error err = ERROR_INIT;
    memset(password, 'x', sizeof password - 1);
    assert_int_equal(network_key_check(NETWORK_BRIDGE, "n", "bgp.peers.a.password", password, &err),
                     STATUS_INVALID_ARGUMENT);
    assert_null(strstr(err.text, "xxx"));
}

static void router_ranges_avoid_dhcp(void **state)
{
    static const struct {
        const char *ovn, *dhcp, *error;
    } cases[] = {
        {"10.0.0.2-10.0.0.9", "10.0.0.10-10.0.0.99", ""},
        {"10.0.0.2-10.0.0.9", "", "must be used in conjunction"},
        {"10.0.0.2-10.0.0.3, 10.0.0.99-10.0.0.120", "10.0.0.10-10.0.0.99", "cannot overlap"},
        {"10.0.0.200-10.0.1.9", "10.0.0.10-10.0.0.99", "does not fall within"},
    };
    for (size_t i = 0; i < countof(cases); i++) {
        const struct device_option config[] = {
            {"ipv4.address", "10.0.0.1/24"}, {"ipv4.ovn.ranges", cases[i].ovn}, {"ipv4.dhcp.ranges", cases[i].dhcp}};
        struct error err = ERROR_INIT;
        assert_int_equal(uplink_config_check(NETWORK_BRIDGE, config, 3, &err) == STATUS_OK, *cases[i].error == '\0');
        assert_non_null(strstr(err.text, cases[i].error));
    }
}

static void subjects_are_classified(void **state)
{
    static const struct {
        const char *item;
        enum acl_subject_kind kind;
    } cases[] = {
        {"10.0.0.1-10.0.0.9", SUBJECT_ADDRESS},
        {"dead-beef", SUBJECT_ACL},
        {"@internal", SUBJECT_INTERNAL},
        {"#external", SUBJECT_EXTERNAL},
        {"@net.1/peer", SUBJECT_PEER},
        {"@net", SUBJECT_INVALID},
        {"@net/", SUBJECT_INVALID},
        {"@/peer", SUBJECT_INVALID},
        {"@net/a/b", SUBJECT_INVALID},
        {"a\")||1", SUBJECT_INVALID},
        {"10.0.0.256", SUBJECT_INVALID},
        {"", SUBJECT_INVALID},
    };
    for (size_t i = 0; i < countof(cases); i++) {
        assert_int_equal(acl_subject_parse(cases[i].item).kind, cases[i].kind);
    }
    const struct acl_subject peer = acl_subject_parse("@net.1/peer");
    assert_string_equal(peer.network, "net.1");
    assert_string_equal(peer.name, "peer");
}

static int notifications;

static void count_notification(void)
{
    notifications++;
}

static void watches_match_names_and_prefixes(void **state)
{
    static const char *const tables[] = {NETWORK_TABLES, "nodes", NULL};
    static const struct table_watch watch = {tables, count_notification};
    table_watch_add(&watch);
    table_watch_notify((const char *const[]){"nodes_roles", "node", "network"}, 3);
    assert_int_equal(notifications, 0);
    table_watch_notify((const char *const[]){"images", "networks_acls", "nodes"}, 3);
    table_watch_notify((const char *const[]){"nodes"}, 1);
    table_watch_notify(NULL, 0);
    assert_int_equal(notifications, 3);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(keys_belong_to_types), cmocka_unit_test(a_password_is_not_echoed),
        cmocka_unit_test(router_ranges_avoid_dhcp), cmocka_unit_test(subjects_are_classified),
        cmocka_unit_test(watches_match_names_and_prefixes)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
