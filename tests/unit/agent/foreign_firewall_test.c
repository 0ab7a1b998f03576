/* Which rules of other firewalls block covey's traffic, and the commands that open them. */
#include "server/agent/network/firewall/firewall_advice.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>
#include <stdcountof.h>

static struct arena arena;

static const struct firewall_needs published = {.bridge = "net0", .families = {{.published = true}}};
static const struct firewall_needs published6 = {.bridge = "net0", .families = {{0}, {.published = true}}};

/* The host has eth0 with the default route, and vpn0. Both texts are "" if nothing is blocked. */
static struct firewall_advice advise(const char *listing, const struct firewall_needs *needs)
{
    static struct uplink uplinks[] = {{"eth0", true}, {"vpn0", false}};
    struct firewall_survey survey = {.uplinks = {uplinks, 2}};
    struct firewall_advice advice = {"", "", ""};
    if (*listing == '*') {
        foreign_firewall_parse_legacy(&survey.rules, listing, false, &arena);
    } else {
        foreign_firewall_parse(&survey.rules, listing, &arena);
    }
    const bool is_blocked = firewall_advise(&survey, needs, &advice, &arena);
    assert_int_equal(is_blocked, *advice.fix != '\0');
    return advice;
}

static struct firewall_needs bridge_with(struct bridge_needs ipv4)
{
    assert_int_equal(subnet_parse("10.99.0.1/24", &ipv4.gateway), 0);
    return (struct firewall_needs){.bridge = "net0", .families = {ipv4}};
}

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
        {"drop", "ct state vmap { invalid : drop, established : accept }", "", true},
        {"drop", "iifname vmap { \"lo\" : accept, \"eth0\" : jump user, \"vpn0\" : drop }", "", true},
        {"drop", "iifname vmap @zones", "", false},
        {"drop", "iifname . oifname { \"eth0\" . \"net0\" } accept", "", false},
        {"drop", "iifname \"docker0\" oifname != \"docker0\" accept", "counter return", true},
        {"drop", "iifname \"br-5f3c1d2e9a7b\" oifname != \"br-5f3c1d2e9a7b\" accept", "", true},
        {"drop", "iifname \"vpn0\" accept", "", false},
        {"drop", "iifname \"net0\" accept", "oifname \"net01\" accept", true},
        {"drop", "", "oifname \"net0\" counter accept", false},
        {"drop", "", "iifname \"eth0\" oifname \"net*\" accept", false},
        {"drop", "ip saddr 192.0.2.7 accept", "", false},
        {"drop", "counter comment \"we accept nothing\"", "", true},
        {"drop", "meta mark & 0x00ff0000 == 0x00040000 accept", "iifname \"tun9\" meta mark set 0x00040000", true},
        {"drop", "meta mark 0x00040000 accept", "tcp dport 80 meta mark set 0x00040000", false},
        {"drop", "iifname \"lo\" jump {\n\t\t\tdrop\n\t\t}", "", false},
        {"accept", "reject with icmp port-unreachable", "", true},
        {"accept", "log prefix \"will accept \" level info drop", "", true},
        {"accept", "limit rate over 5/second drop", "", false},
        {"accept", "accept", "oifname \"net0\" counter drop", true},
        {"accept", "ip saddr 192.0.2.7 drop", "", false},
        {"accept", "", "tcp dport 80 return\n\t\tdrop", false},
    };
    for (size_t i = 0; i < countof(cases); i++) {
        const char *listing = arena_printf(
            &arena,
            "table ip filter {\n\tchain INPUT {\n\t\ttype filter hook input priority 0; policy drop;\n\t}\n"
            "\tchain FORWARD {\n\t\ttype filter hook forward priority filter; policy %s;\n"
            "\t\tct state established accept\n\t\tcounter jump user\n\t\t%s\n\t}\n\n\tchain user {\n\t\t%s\n\t}\n}\n",
            cases[i].policy, cases[i].rules, cases[i].user_rules);
        if (!str_eq(advise(listing, &published).chain, cases[i].drops ? "ip filter FORWARD" : "")) {
            fail_msg("%s", listing);
        }
        assert_string_equal(advise(listing, &published6).fix, "");
    }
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
        {"ACCEPT", "-A FORWARD -m recent --rcheck --name seen -j DROP", false},
    };
    for (size_t i = 0; i < countof(cases); i++) {
        const char *listing = arena_printf(&arena,
                                           "*filter\n:INPUT DROP [0:0]\n:FORWARD %s [0:0]\n:user - [0:0]\n"
                                           "-A FORWARD -m state --state ESTABLISHED -j ACCEPT\n"
                                           "-A FORWARD -j user\n%s\nCOMMIT\n",
                                           cases[i].policy, cases[i].rule);
        if (!str_eq(advise(listing, &published).chain, cases[i].drops ? "ip legacy-filter FORWARD" : "")) {
            fail_msg("%s", listing);
        }
        assert_string_equal(advise(listing, &published6).fix, "");
    }
}

static void ports_and_addresses_are_compared(void **state)
{
    static const char *const peers[] = {"192.0.2.8"};
    static const struct {
        const char *rule, *blocked;
    } cases[] = {
        {"tcp dport 22 accept", "TCP port 8443 (the members), UDP port 4789 (the overlay), DHCP requests and DNS"},
        {"tcp dport { 22, 8000-8443 } accept", "UDP port 4789 (the overlay), DHCP requests and DNS"},
        {"tcp dport @open accept", "UDP port 4789 (the overlay), DHCP requests and DNS"},
        {"udp dport != 4789 accept", "TCP port 8443 (the members) and UDP port 4789 (the overlay)."},
        {"ip saddr 192.0.2.0/24 accept", "DHCP requests and DNS"},
        {"ip saddr 192.0.2.9 accept", "UDP port 4789 (the overlay), DHCP requests and DNS"},
        {"ip saddr { 192.0.2.8, 10.0.0.0/8 } accept", "DHCP requests on net0."},
        {"ip6 saddr ::/0 accept\n\t\tiifname \"net0\" accept", "TCP port 8443 (the members) and UDP port 4789"},
        {"fib daddr type local accept", "DHCP requests on net0."},
    };
    struct firewall_needs needs = bridge_with((struct bridge_needs){.dhcp = true, .dns = true});
    needs.peers = peers;
    needs.peer_count = 1;
    needs.member_port = 8443;
    needs.tunnel_port = 4789;
    for (size_t i = 0; i < countof(cases); i++) {
        const char *listing = arena_printf(
            &arena,
            "table inet own {\n\tchain in {\n\t\ttype filter hook input priority 0; policy drop;\n\t\t%s\n\t}\n}\n",
            cases[i].rule);
        const char *cause = advise(listing, &needs).cause;
        if (strstr(cause, arena_printf(&arena, " blocks %s", cases[i].blocked)) == NULL) {
            fail_msg("%s: %s", cases[i].rule, cause);
        }
    }
}

static void legacy_ports_get_legacy_commands(void **state)
{
    const char *listing = "*filter\n:INPUT DROP [0:0]\n"
                          "-A INPUT -p tcp -m multiport --dports 22,3000:3300 -j ACCEPT\n"
                          "-A INPUT -p tcp -m tcp --dport 6789 -j ACCEPT\nCOMMIT\n";
    assert_string_equal(advise(listing, &(struct firewall_needs){.ceph = true, .encrypted = true}).fix,
                        "Run \"iptables-legacy -I INPUT -p esp -j ACCEPT\" and "
                        "\"iptables-legacy -I INPUT -p tcp --dport 6800:7568 -j ACCEPT\" on that host. "
                        "Also add the rules to those that the host loads at boot.");
}

/* The outline of firewalld's table. `trusted` names the interface in the trusted zone. */
static const char *firewalld_listing(const char *trusted, const char *public_rule)
{
    const char *listing = "table inet firewalld {\n";
    static const char *const hooks[] = {"input", "forward"};
    for (size_t i = 0; i < countof(hooks); i++) {
        listing = arena_printf(&arena,
                               "%s\tchain filter_%s {\n\t\ttype filter hook %s priority filter + 10; policy accept;\n"
                               "\t\tct state { established, related } accept\n\t\tct status dnat accept\n"
                               "\t\tiifname \"lo\" accept\n\t\tct state invalid drop\n\t\tjump zones\n"
                               "\t\treject with icmpx admin-prohibited\n\t}\n\n",
                               listing, hooks[i], hooks[i]);
    }
    return arena_printf(&arena,
                        "%s\tchain zones {\n\t\tiifname \"%s\" goto trusted\n\t\tgoto public\n\t}\n\n"
                        "\tchain trusted {\n\t\taccept\n\t}\n\n"
                        "\tchain public {\n\t\t%s\n\t\tmeta l4proto { icmp, ipv6-icmp } accept\n\t}\n}\n",
                        listing, trusted, public_rule);
}

static void firewalld_gets_its_own_commands(void **state)
{
    struct firewall_needs needs =
        bridge_with((struct bridge_needs){.dhcp = true, .dns = true, .outgoing = true, .published = true});
    needs.member_port = 8443;
    const struct firewall_advice advice =
        advise(firewalld_listing("other0", "ip6 daddr fe80::/64 udp dport 546 accept"), &needs);
    assert_string_equal(advice.cause, "The host's firewall (firewalld) blocks TCP port 8443 (the members), "
                                      "DHCP requests, DNS queries and outgoing connections on net0.");
    assert_string_equal(advice.fix, "Run \"firewall-cmd --permanent --add-port=8443/tcp\", "
                                    "\"firewall-cmd --permanent --zone=trusted --change-interface=net0\" and "
                                    "\"firewall-cmd --reload\" on that host.");
    assert_string_equal(
        advise(firewalld_listing("net0", "tcp dport 8443 ct state { new, untracked } accept"), &needs).fix, "");
}

/* Docker accepts no replies in general, and a VPN's rules say nothing about the way to the internet. */
static void docker_needs_both_directions(void **state)
{
    const struct firewall_needs needs = bridge_with((struct bridge_needs){.dhcp = true, .outgoing = true});
    const char *format = "table ip filter {\n\tchain FORWARD {\n\t\ttype filter hook forward priority filter; "
                         "policy drop;\n\t\tjump DOCKER-USER\n\t\toifname \"vpn0\" accept\n\t}\n"
                         "\tchain DOCKER-USER {\n\t\t";
    const char *from = "iifname \"net0\" accept\n\t\t", *to = "oifname \"net0\" accept\n\t\t";
    assert_non_null(strstr(advise(arena_printf(&arena, "%sreturn\n\t}\n}\n", format), &needs).fix,
                           "Run \"iptables -I DOCKER-USER -i net0 -j ACCEPT\" and \"iptables -I DOCKER-USER -o net0"));
    assert_non_null(strstr(advise(arena_printf(&arena, "%s%sreturn\n\t}\n}\n", format, from), &needs).fix,
                           "Run \"iptables -I DOCKER-USER -o net0 -j ACCEPT\" on"));
    assert_string_equal(advise(arena_printf(&arena, "%s%s%sreturn\n\t}\n}\n", format, from, to), &needs).fix, "");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(only_certain_drops_are_found),     cmocka_unit_test(legacy_rules_are_read_in_the_same_way),
        cmocka_unit_test(ports_and_addresses_are_compared), cmocka_unit_test(legacy_ports_get_legacy_commands),
        cmocka_unit_test(firewalld_gets_its_own_commands),  cmocka_unit_test(docker_needs_both_directions)};
    arena_init(&arena);
    const int failures = cmocka_run_group_tests(tests, NULL, NULL);
    arena_clear(&arena);
    return failures;
}
