/* Whether ACLs let clients reach a port. */
#include "server/model/networks/acl_passage.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdcountof.h>
#include <stddef.h>

#include <cmocka.h>

typedef Covey__V1__NetworkAclRule Rule;

#define RULE(verb, ...) (&(Rule){.action = verb, __VA_ARGS__})

/* For TCP port 80 of 10.0.0.5. `second` may be NULL. */
static struct acl_passage passage(bool allows_by_default, Rule *first, Rule *second)
{
    Rule *rules[] = {first, second};
    const Covey__V1__NetworkAcl acl = {.name = "web", .ingress = rules, .n_ingress = second != NULL ? 2 : 1};
    const struct acl_filter filter = {(const Covey__V1__NetworkAcl *[]){&acl}, 1, allows_by_default};
    return acl_passage_find(&filter, "tcp", "10.0.0.5", 80);
}

static void a_rule_allows_only_what_it_matches(void **state)
{
    const struct {
        Rule *rule;
        enum acl_clients admits;
    } cases[] = {
        {RULE("allow"), ACL_ALL_CLIENTS},
        {RULE("allow", .state = "disabled"), ACL_NO_CLIENTS},
        {RULE("allow", .protocol = "udp"), ACL_NO_CLIENTS},
        {RULE("allow", .protocol = "tcp", .destination_port = "22,79-80"), ACL_ALL_CLIENTS},
        {RULE("allow", .protocol = "tcp", .destination_port = "22,81-90"), ACL_NO_CLIENTS},
        {RULE("allow", .protocol = "tcp", .source_port = "1000"), ACL_SOME_CLIENTS},
        {RULE("allow", .destination = "fd00::/64,10.0.0.0/29"), ACL_ALL_CLIENTS},
        {RULE("allow", .destination = "10.0.0.5"), ACL_ALL_CLIENTS},
        {RULE("allow", .destination = "10.0.0.1-10.0.0.5"), ACL_ALL_CLIENTS},
        {RULE("allow", .destination = "10.0.0.6-10.0.0.9,10.0.0.4"), ACL_NO_CLIENTS},
        {RULE("allow", .source = "192.0.2.0/24"), ACL_SOME_CLIENTS},
        {RULE("allow", .source = "192.0.2.1,0.0.0.0/0"), ACL_ALL_CLIENTS},
        {RULE("allow", .source = "::/0"), ACL_NO_CLIENTS},
        {RULE("allow", .source = "@external"), ACL_ALL_CLIENTS},
        {RULE("allow", .source = "@internal,web"), ACL_NO_CLIENTS},
    };
    for (size_t i = 0; i < countof(cases); i++) {
        const struct acl_passage found = passage(false, cases[i].rule, NULL);
        if (found.admits != cases[i].admits || found.is_denied) {
            fail_msg("case %zu admits %d", i, (int)found.admits);
        }
    }
}

static void denials_come_first(void **state)
{
    assert_true(passage(true, RULE("allow"), RULE("drop")).is_denied);
    assert_string_equal(passage(true, RULE("reject"), NULL).acl, "web");
    assert_int_equal(passage(false, RULE("allow"), RULE("reject", .source = "192.0.2.7")).admits, ACL_SOME_CLIENTS);
    assert_int_equal(passage(false, RULE("reject", .source = "192.0.2.7"), NULL).admits, ACL_NO_CLIENTS);
    assert_int_equal(passage(true, RULE("reject", .protocol = "udp"), NULL).admits, ACL_ALL_CLIENTS);
    assert_int_equal(acl_passage_find(&(struct acl_filter){0}, "tcp", "10.0.0.5", 80).admits, ACL_ALL_CLIENTS);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(a_rule_allows_only_what_it_matches),
                                       cmocka_unit_test(denials_come_first)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
