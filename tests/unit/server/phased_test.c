/* The errors of the second phase, with their texts and in LXD's order, for pools and networks. */
#include "server/services/networks/networks.h"
#include "server/services/pools/pools.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdcountof.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka wants the four above first */
#include <cmocka.h>

#include "tests/unit/error_text.h"

struct daemon *the_daemon; /* main.c is not linked */

struct refusal {
    const struct phased_kind *kind;
    struct phased_facts facts;
    const char *type;
    bool has_config;
    const char *text; /* "" for success */
};

static const struct refusal refusals[] = {
    {&pool_kind, {.exists = false}, "dir", false, "Pool not pending on any node (use --target <node> first)"},
    {&pool_kind,
     {.exists = true, .type = "dir", .undefined = "n2, n4"},
     "zfs",
     false,
     "Pool not defined on nodes: n2, n4"},
    {&pool_kind,
     {.exists = true, .type = "dir"},
     "zfs",
     false,
     "Requested storage pool driver \"zfs\" doesn't match driver in existing database record \"dir\""},
    {&pool_kind,
     {.exists = true, .type = "dir", .state = PHASED_CREATED},
     "dir",
     false,
     "The storage pool is already created"},
    {&pool_kind, {.exists = true, .type = "dir"}, "dir", true, ""},
    {&pool_kind, {.exists = true, .type = "dir", .state = PHASED_ERRORED}, "dir", false, ""},
    {&pool_kind,
     {.exists = true, .type = "dir", .state = PHASED_ERRORED},
     "dir",
     true,
     "Storage pool already partially created. Please do not specify any global config when re-running create"},
    {&network_kind, {.exists = false}, "bridge", false, "Network not pending on any node (use --target <node> first)"},
    {&network_kind,
     {.exists = true, .type = "bridge", .undefined = "n2, n4"},
     "bridge",
     false,
     "Network not defined on nodes: n2, n4"},
    {&network_kind,
     {.exists = true, .type = "macvlan"},
     "bridge",
     false,
     "Requested network type \"bridge\" doesn't match type in existing database record \"macvlan\""},
    {&network_kind,
     {.exists = true, .type = "bridge", .state = PHASED_CREATED},
     "bridge",
     true,
     "The network is already created"},
    {&network_kind,
     {.exists = true, .type = "bridge", .state = PHASED_ERRORED},
     "bridge",
     true,
     "Network already partially created. Please do not specify any global config when re-running create"},
    {&network_kind, {.exists = true, .type = "bridge", .state = PHASED_ERRORED}, "bridge", false, ""},
};

static void second_phase(void **state)
{
    for (size_t i = 0; i < countof(refusals); i++) {
        const struct refusal *one = &refusals[i];
        struct error err = ERROR_INIT;
        int status = phased_check(one->kind, &one->facts, one->type, one->has_config, &err);
        assert_int_equal(status == STATUS_OK, one->text[0] == '\0');
        if (status != STATUS_OK) {
            assert_int_equal(status_http(status), 400);
            assert_error_text(err.text, one->text);
        }
    }
}

/* Members' own keys may differ. Other differences are listed in order, whichever side has the key. */
static void joiner_has_the_same_keys(void **state)
{
    struct setting ours[] = {{"ipv4.address", "10.0.0.1/24"}, {"ipv4.nat", "true"}, {"user.a", "1"}};
    struct setting theirs[] = {
        {"bridge.external_interfaces", "eth7"}, {"ipv4.address", "10.0.1.1/24"}, {"ipv4.nat", "true"}, {"user.b", "1"}};
    const struct settings a = {ours, 3}, b = {theirs, 4};
    struct error err = ERROR_INIT;
    assert_int_equal(phased_same_config(&network_kind, "network x", &a, &a, &err), STATUS_OK);
    assert_int_equal(phased_same_config(&network_kind, "network x", &a, &b, &err), STATUS_FAILED_PRECONDITION);
    assert_string_equal(err.text,
                        "Mismatching config for network x: different values for keys: ipv4.address, user.a, user.b");
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(second_phase), cmocka_unit_test(joiner_has_the_same_keys)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
