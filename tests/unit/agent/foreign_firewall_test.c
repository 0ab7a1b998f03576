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

static void legacy_rules_are_read_in_the_same_way(void **state)
{
    static const struct {
        const char *policy, *rule;
        bool drops;
    } cases[] = {
        {"DROP", "-A user -j RETURN", true},
        {"ACCEPT", "-A user -j RETURN", false},
        {"DROP", "-A FORWARD -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT", true},
        {"DROP", "-A FORWARD -m conntrack --ctstate ESTABLISHED,DNAT -j ACCEPT", false},
        {"DROP", "-A FORWARD -m state ! --state ESTABLISHED -j ACCEPT", false},
        {"DROP", "-A FORWARD -i docker0 ! -o docker0 -j ACCEPT", true},
        {"DROP", "-A FORWARD ! -o docker0 -j ACCEPT", false},
        {"DROP", "-A FORWARD -p icmp -j ACCEPT", true},
        {"DROP", "-A user -o net+ -j ACCEPT", false},
        {"DROP", "-A user -j LOG --log-prefix \"a \\\" -j ACCEPT \"", true},
        {"DROP", "-A user -j NFQUEUE --queue-num 0", false},
        {"ACCEPT", "-A user -o net0 -m comment --comment \"-j ACCEPT\" -j DROP", true},
        {"ACCEPT", "-A FORWARD -j REJECT --reject-with icmp-port-unreachable", true},
        {"ACCEPT", "-A FORWARD -s 192.0.2.7/32 -j DROP", false},
    };
    struct arena arena;
    arena_init(&arena);
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct foreign_firewall firewall = {0};
        const char *listing = arena_printf(
            &arena, "*filter\n:INPUT DROP [0:0]\n:FORWARD %s [0:0]\n:user - [0:0]\n-A FORWARD -j user\n%s\nCOMMIT\n",
            cases[i].policy, cases[i].rule);
        foreign_firewall_parse_legacy(&firewall, listing, false, &arena);
        if (!str_eq(foreign_firewall_find_drop(&firewall, "net0", false, &arena),
                    cases[i].drops ? "ip legacy-filter FORWARD" : "")) {
            fail_msg("%s", listing);
        }
        assert_null(foreign_firewall_find_drop(&firewall, "net0", true, &arena));
    }
    arena_clear(&arena);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(only_certain_drops_are_found),
                                       cmocka_unit_test(legacy_rules_are_read_in_the_same_way)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
