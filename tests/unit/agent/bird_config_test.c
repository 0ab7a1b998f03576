/* Generates BIRD's configuration. Whatever the plan holds, no text of it can end a string or add a statement. */
#include "server/agent/bgp/bird_config.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>
#include <stdcountof.h>

struct inputs {
    const char *peer, *password, *prefix, *next_hop;
};

/* The host has no address towards the peer. */
static int generate(struct inputs inputs, struct buf *out, struct error *err)
{
    struct bgp_identity identity = {.port = 179, .asn = 4200000001};
    Covey__Internal__V1__BgpPeer peer = COVEY__INTERNAL__V1__BGP_PEER__INIT;
    Covey__Internal__V1__BgpPrefix prefix = COVEY__INTERNAL__V1__BGP_PREFIX__INIT;
    Covey__Internal__V1__BgpPlan plan = COVEY__INTERNAL__V1__BGP_PLAN__INIT;
    assert_int_equal(address_parse("192.0.2.1", &identity.router_id), 0);
    peer.address = (char *)inputs.peer;
    peer.password = (char *)inputs.password;
    peer.asn = 65000;
    peer.holdtime = 180;
    prefix.prefix = (char *)inputs.prefix;
    prefix.nexthop = (char *)inputs.next_hop;
    plan.peers = (Covey__Internal__V1__BgpPeer *[]){&peer};
    plan.prefixes = (Covey__Internal__V1__BgpPrefix *[]){&prefix};
    plan.n_peers = plan.n_prefixes = 1;
    return bird_config_write(&identity, &plan, &(const struct own_addresses){0}, out, err);
}

static void addresses_are_canonical(void **state)
{
    struct buf text = {0};
    const struct inputs inputs = {"::ffff:192.0.2.9", "a'b\\", "2001:DB8::5/64", "FD00:0::1"};
    assert_int_equal(generate(inputs, &text, ERROR_IGNORED), STATUS_OK);
    assert_non_null(strstr(text.data, "route 2001:db8::/64 blackhole { bgp_next_hop = fd00::1; };"));
    assert_non_null(strstr(text.data, "local port 179 as 4200000001;\n  neighbor 192.0.2.9 as 65000;"));
    assert_non_null(strstr(text.data, "password \"a'b\\\";\n"));
    /* Without an IPv6 address of its own, the host announces only the IPv6 routes that have a next hop. */
    assert_non_null(strstr(text.data, "ipv6 {\n    import none;\n    export where defined(bgp_next_hop);"));
    buf_free(&text);
}

static void invalid_texts_are_refused(void **state)
{
    static const struct inputs cases[] = {
        {"192.0.2.9", "hidden\"; }", "10.0.0.0/8", ""},   {"192.0.2.9", "hidden\n", "10.0.0.0/8", ""},
        {"192.0.2.9; }", "hidden", "10.0.0.0/8", ""},     {"fe80::1", "hidden", "10.0.0.0/8", ""},
        {"192.0.2.9", "hidden", "10.0.0.0/8 via", ""},    {"192.0.2.9", "hidden", "10.0.0.0/8", "1.1.1.1; }"},
        {"192.0.2.9", "hidden", "10.0.0.0/8", "fd00::1"},
    };
    for (size_t i = 0; i < countof(cases); i++) {
        struct buf text = {0};
        struct error err = ERROR_INIT;
        assert_int_equal(generate(cases[i], &text, &err), STATUS_INVALID_ARGUMENT);
        assert_null(strstr(err.text, "hidden"));
        buf_free(&text);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(addresses_are_canonical),
                                       cmocka_unit_test(invalid_texts_are_refused)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
