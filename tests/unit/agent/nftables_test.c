/* The tables that are copied from the empty namespace equal those that nft loads itself. Runs in a network namespace of
 * its own. */
#include "server/agent/network/firewall/filter_rules.h"
#include "server/agent/system/tools.h"

#include <sched.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

static const struct nft_table table = {"inet", "test"};

static void run_nft(const char *script, struct buf *out)
{
    struct error err = ERROR_INIT;
    if (tool__run((const char *const[]){"nft", "-f", "-", NULL}, script, out, &err) != STATUS_OK) {
        fail_msg("%s", err.text);
    }
}

/* A patch has no fallback, so its result shows what the copy does. */
static void assert_same_as_nft(const char *body)
{
    struct buf direct = {0};
    struct buf copied = {0};
    struct error err = ERROR_INIT;
    char *script =
        xasprintf("add table inet covey_test\ndelete table inet covey_test\ntable inet covey_test {\n%s}\n", body);
    run_nft(script, NULL);
    run_nft("list table inet covey_test", &direct);
    run_nft("delete table inet covey_test\nadd table inet covey_test", NULL);
    for (int i = 0; i < 2; i++) { /* the second time, everything exists */
        if (nft__patch_table(table, body, NULL, 0, &err) != STATUS_OK) {
            fail_msg("%s", err.text);
        }
    }
    run_nft("list table inet covey_test", &copied);
    assert_string_equal(copied.data, direct.data);
    buf_free(&direct);
    buf_free(&copied);
    free(script);
}

static void every_kind_of_rule(void **state)
{
    assert_same_as_nft(
        "  chain a {\n    type filter hook input priority filter; policy accept;\n"
        "    ip saddr { 0.0.0.0/8, 10.0.0.1, 10.0.0.3-10.0.0.9, 240.0.0.0/4 } reject\n"
        "    ip6 daddr { ::1, fd00::/8 } tcp dport { 0-9, 80, 65535 } log prefix \"x \" drop\n"
        "    udp sport . udp dport { 67 . 68, 547 . 546 } goto b\n"
        "    udp dport 4789 @th,96,24 5 fib saddr . iif oif exists counter accept\n"
        "    icmpv6 type { nd-router-solicit, nd-router-advert } ct state established,related drop\n  }\n"
        "  chain b {\n  }\n"
        "  chain c {\n    type nat hook postrouting priority srcnat - 1; policy accept;\n"
        "    ct status dnat ip saddr 10.0.0.0/23 snat ip to 10.0.0.1\n    oifname != \"x\" masquerade\n  }\n");
}

/* More elements than one message holds, in a set of intervals and in a map. */
static void long_lists(void **state)
{
    struct buf lists[2] = {{0}, {0}};
    struct buf body = {0};
    Covey__V1__NetworkForwardPort port = COVEY__V1__NETWORK_FORWARD_PORT__INIT;
    Covey__V1__NetworkForwardPort *ports[] = {&port};
    Covey__V1__NetworkForward forward = COVEY__V1__NETWORK_FORWARD__INIT;
    for (int at = 1; at < 8000; at += 4) {
        buf_printf(&lists[0], "%s%d-%d", at > 1 ? "," : "", at, at + 1);
        buf_printf(&lists[1], "%s%d-%d", at > 1 ? "," : "", at + 2, at + 3);
    }
    port.protocol = "tcp";
    port.listen_port = lists[0].data;
    port.target_port = lists[1].data;
    port.target_address = "10.0.0.5";
    forward.listen_address = "198.51.100.1";
    forward.ports = ports;
    forward.n_ports = 1;
    forward_maps((const char *const[]){forward.listen_address}, 1, &body);
    forward_hooks("test", NULL, &body);
    forward_chains(&forward, NULL, &body);
    assert_same_as_nft(body.data);
    buf_free(&lists[0]);
    buf_free(&lists[1]);
    buf_free(&body);
}

static void only_other_programs_count_as_outside_changes(void **state)
{
    struct error err = ERROR_INIT;
    size_t rules = 0;
    const uint64_t before = nft__outside_changes();
    assert_int_equal(nft__replace_table(table, "  chain a {\n    accept\n    drop\n  }\n", &err), STATUS_OK);
    assert_int_equal(nft__count_rules(table, &rules, &err), STATUS_OK);
    assert_int_equal(rules, 2);
    assert_int_equal(nft__outside_changes(), before);
    run_nft("delete table inet covey_test", NULL);
    assert_int_equal(nft__count_rules(table, &rules, &err), STATUS_OK);
    assert_int_equal(rules, 0);
    assert_int_not_equal(nft__outside_changes(), before);
}

static int enter_namespace(void **state)
{
    return unshare(CLONE_NEWNET);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(every_kind_of_rule), cmocka_unit_test(long_lists),
                                       cmocka_unit_test(only_other_programs_count_as_outside_changes)};
    return cmocka_run_group_tests(tests, enter_namespace, NULL);
}
