/* Which rules of other firewalls keep all new connections from the bridge net0. */
#include "server/agent/network/foreign_firewall.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static void only_certain_drops_are_found(void **state)
{
    static const struct {
        const char *policy, *rules, *user_rules;
        bool drops;
    } cases[] = {
        {"drop", "", "", true},
        {"accept", "", "", false},
        {"drop", "ct state related,established counter accept", "meta l4proto icmp accept", true},
        {"drop", "ct state established,new accept", "", false},
        {"drop", "ct state != established accept", "", false},
        {"drop", "ct status dnat accept", "", false},
        {"drop", "ct state vmap { new : accept }", "", false},
        {"drop", "iifname \"docker0\" oifname != \"docker0\" accept", "counter return", true},
        {"drop", "iifname \"net0\" accept", "oifname \"net01\" accept", true},
        {"drop", "", "oifname \"net0\" counter accept", false},
        {"drop", "", "iifname \"eth0\" oifname \"net*\" accept", false},
        {"drop", "ip saddr 192.0.2.7 accept", "", false},
        {"drop", "counter comment \"we accept nothing\"", "", true},
        {"accept", "reject with icmp port-unreachable", "", true},
        {"accept", "accept", "oifname \"net0\" counter drop", true},
        {"accept", "ip saddr 192.0.2.7 drop", "", false},
        {"accept", "", "tcp dport 80 return\n\t\tdrop", false},
    };
    struct arena arena;
    arena_init(&arena);
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct foreign_firewall firewall = {0};
        const char *listing = arena_printf(
            &arena,
            "table ip filter {\n\tchain INPUT {\n\t\ttype filter hook input priority 0; policy drop;\n\t}\n"
            "\tchain FORWARD {\n\t\ttype filter hook forward priority filter; policy %s;\n"
            "\t\tcounter jump user\n\t\t%s\n\t}\n\n\tchain user {\n\t\t%s\n\t}\n}\n",
            cases[i].policy, cases[i].rules, cases[i].user_rules);
        foreign_firewall_parse(&firewall, listing, &arena);
        if (!str_eq(foreign_firewall_find_drop(&firewall, "net0", false, &arena),
                    cases[i].drops ? "ip filter FORWARD" : "")) {
            fail_msg("%s", listing);
        }
        assert_null(foreign_firewall_find_drop(&firewall, "net0", true, &arena));
    }
    arena_clear(&arena);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(only_certain_drops_are_found)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
