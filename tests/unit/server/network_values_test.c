/* Parses the values of ipv4.dhcp.routes and bridge.external_interfaces. */
#include "server/model/networks/bridge_ports.h"
#include "server/model/networks/dhcp_routes.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>
#include <stdcountof.h>

static void assert_routes(const char *list, const char *announced)
{
    struct buf text = {0};
    assert_true(dhcp_routes_valid(list));
    dhcp_routes_format(list, "10.0.0.1", &text);
    assert_string_equal(text.data, announced);
    buf_free(&text);
}

static void routes_get_a_default_route(void **state)
{
    assert_routes("192.0.2.0/24, 10.0.0.5", "192.0.2.0/24,10.0.0.5,0.0.0.0/0,10.0.0.1");
    assert_routes("0.0.0.0/0,10.0.0.5,192.0.2.1/32,0.0.0.0", "0.0.0.0/0,10.0.0.5,192.0.2.1/32,0.0.0.0");
}

static void routes_are_pairs_that_fit_in_an_option(void **state)
{
    static const char *const invalid[] = {"192.0.2.0/24",           "10.0.0.5,192.0.2.0/24",   "192.0.2.1/24,10.0.0.5",
                                          "192.0.2.0/24,,10.0.0.5", "192.0.2.0/24,10.0.0.0/8", "fd00::/64,fd00::1",
                                          "192.0.2.0/24 10.0.0.5",  "192.0.2.0/24,10.0.0.5,"};
    struct buf list = {0};
    for (size_t i = 0; i < countof(invalid); i++) {
        if (dhcp_routes_valid(invalid[i])) {
            fail_msg("accepted: %s", invalid[i]);
        }
    }
    for (int i = 1; i <= DHCP_ROUTES_MAX + 1; i++) {
        buf_printf(&list, "%s192.0.2.%d/32,10.0.0.5", i > 1 ? "," : "", i);
        assert_int_equal(dhcp_routes_valid(list.data), i <= DHCP_ROUTES_MAX);
    }
    buf_free(&list);
}

static void ports_have_two_forms(void **state)
{
    const char *list = "eth1, eth1, fifteen-letters/fifteen-parents/4094";
    struct bridge_port port;
    assert_true(bridge_ports_valid(list));
    assert_true(bridge_ports_next(&list, &port) && bridge_ports_next(&list, &port));
    assert_true(str_eq(port.name, "eth1") && str_eq(port.parent, "") && port.vlan == 0);
    assert_true(bridge_ports_next(&list, &port));
    assert_true(str_eq(port.name, "fifteen-letters") && str_eq(port.parent, "fifteen-parents") && port.vlan == 4094);
    assert_false(bridge_ports_next(&list, &port));
}

static void malformed_ports_are_refused(void **state)
{
    static const char *const invalid[] = {"v/eth0",
                                          "v/eth0/",
                                          "v/eth0/0",
                                          "v/eth0/4095",
                                          "v/eth0/5/6",
                                          "/eth0/5",
                                          "v//5",
                                          "eth0/eth0/5",
                                          "v/eth0/5,v/eth0/6",
                                          "v,v/eth0/5",
                                          "v/-x/5",
                                          "v/eth0/five",
                                          "v/sixteen--letters/5"};
    for (size_t i = 0; i < countof(invalid); i++) {
        if (bridge_ports_valid(invalid[i])) {
            fail_msg("accepted: %s", invalid[i]);
        }
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(routes_get_a_default_route), cmocka_unit_test(routes_are_pairs_that_fit_in_an_option),
        cmocka_unit_test(ports_have_two_forms), cmocka_unit_test(malformed_ports_are_refused)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
