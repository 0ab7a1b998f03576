/* Validates network forwards and translates them into nftables rules. */
#include "server/agent/network/firewall/filter_rules.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>
#include <stdcountof.h>

typedef Covey__V1__NetworkForwardPort Port;

static struct arena arena;

static Port port_of(const char *protocol, const char *listen, const char *target)
{
    Port port = COVEY__V1__NETWORK_FORWARD_PORT__INIT;
    port.protocol = (char *)protocol;
    port.listen_port = (char *)listen;
    port.target_port = (char *)target;
    port.target_address = "10.0.0.5";
    return port;
}

static int check(Port *first, Port *second, struct error *err)
{
    Port *ports[] = {first, second};
    Covey__V1__NetworkForward forward = COVEY__V1__NETWORK_FORWARD__INIT;
    forward.listen_address = "198.51.100.1";
    forward.ports = ports;
    forward.n_ports = second != NULL ? 2 : 1;
    return forward_check(&forward, "10.0.0.1/24", NULL, &arena, err);
}

/* Generates the chains for a forward with one port specification. */
static void chains(Port *port, struct buf *out)
{
    Covey__V1__NetworkForward forward = COVEY__V1__NETWORK_FORWARD__INIT;
    forward.listen_address = "198.51.100.1";
    forward.ports = &port;
    forward.n_ports = 1;
    forward_chains(&forward, NULL, out);
}

static void ports_that_overlap(void **state)
{
    static const struct {
        const char *protocol, *first, *second;
        bool good;
    } cases[] = {
        {"tcp", "80", "81", true},          {"tcp", "80", "80", false},   {"udp", "80", "80", true},
        {"tcp", "80-90", "1,85", false},    {"tcp", "80-90", "91", true}, {"tcp", "80,80", "81", true},
        {"tcp", "1-65535", "65535", false}, {"tcp", "65536", "1", false},
    };
    for (size_t i = 0; i < countof(cases); i++) {
        struct error err = ERROR_INIT;
        Port first = port_of("tcp", cases[i].first, ""), second = port_of(cases[i].protocol, cases[i].second, "");
        if ((check(&first, &second, &err) == STATUS_OK) != cases[i].good) {
            fail_msg("%s and %s: %s", cases[i].first, cases[i].second, err.text);
        }
    }
}

static void a_rule_for_a_whole_list(void **state)
{
    static const struct {
        const char *listen, *target, *rule;
    } cases[] = {
        {"80", "", "dport { 80 } dnat ip to 10.0.0.5\n"},
        {"80-90,100", "", "dport { 80-90, 100 } dnat ip to 10.0.0.5\n"},
        {"80-90", "80-90", "dport { 80-90 } dnat ip to 10.0.0.5\n"},
        {"80-90", "443", "dport { 80-90 } dnat ip to 10.0.0.5:443\n"},
        {"80,90-91", "1-3", "dnat ip to 10.0.0.5:tcp dport map { 80 : 1, 90 : 2, 91 : 3 }\n"},
        {"0-10,080,9-9", "010", "dport { 0-10, 80, 9 } dnat ip to 10.0.0.5:10\n"},
    };
    for (size_t i = 0; i < countof(cases); i++) {
        struct buf out = {0};
        Port port = port_of("tcp", cases[i].listen, cases[i].target);
        chains(&port, &out);
        if (strstr(out.data, cases[i].rule) == NULL) {
            fail_msg("%s to %s:\n%s", cases[i].listen, cases[i].target, out.data);
        }
        buf_free(&out);
    }
}

/* The longest port lists produce rules of a size that is proportional to theirs. */
static void lists_as_long_as_can_be(void **state)
{
    struct buf lists[2] = {{0}, {0}}, out = {0};
    struct error err = ERROR_INIT;
    for (int at = 1; at < 65535; at++) {
        buf_printf(&lists[at % 2], "%s%d", at > 2 ? "," : "", at);
    }
    Port odd = port_of("tcp", lists[1].data, lists[0].data), even = port_of("tcp", lists[0].data, "");
    assert_int_equal(check(&odd, &even, &err), STATUS_OK);
    chains(&odd, &out);
    assert_non_null(strstr(out.data, ", 65533 : 65534 }\n"));
    buf_free(&lists[0]);
    buf_free(&lists[1]);
    buf_free(&out);
}

static void refusals_name_field_and_rule(void **state)
{
    static const struct {
        const char *protocol, *listen, *target, *why;
    } cases[] = {
        {"tcp", "80000", "", "Invalid listen_port \"80000\": it must be a port from 0 to 65535"},
        {"tcp", "", "", "Invalid listen_port \"\""},
        {"udp", "80", "9-1", "Invalid target_port \"9-1\""},
        {"sctp", "80", "", "Invalid port specification 0: Invalid protocol \"sctp\""},
    };
    for (size_t i = 0; i < countof(cases); i++) {
        struct error err = ERROR_INIT;
        Port port = port_of(cases[i].protocol, cases[i].listen, cases[i].target);
        assert_int_equal(check(&port, NULL, &err), STATUS_INVALID_ARGUMENT);
        if (strstr(err.text, cases[i].why) == NULL) {
            fail_msg("\"%s\" lacks \"%s\"", err.text, cases[i].why);
        }
    }
    Covey__V1__NetworkAclRule rule = COVEY__V1__NETWORK_ACL_RULE__INIT, *rules[] = {&rule};
    Covey__V1__NetworkAcl acl = COVEY__V1__NETWORK_ACL__INIT;
    struct error err = ERROR_INIT;
    rule.action = "allow";
    rule.protocol = "icmp4";
    rule.icmp_type = "900";
    acl.ingress = rules;
    acl.n_ingress = 1;
    assert_int_equal(acl_check(&acl, &arena, &err), STATUS_INVALID_ARGUMENT);
    assert_string_equal(err.text,
                        "Invalid ingress rule 0: Invalid icmp_type \"900\": it must be a number from 0 to 255");
}

static int tear_down(void **state)
{
    arena_clear(&arena);
    return 0;
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(ports_that_overlap), cmocka_unit_test(a_rule_for_a_whole_list),
                                       cmocka_unit_test(lists_as_long_as_can_be),
                                       cmocka_unit_test(refusals_name_field_and_rule)};
    arena_init(&arena);
    return cmocka_run_group_tests(tests, NULL, tear_down);
}
