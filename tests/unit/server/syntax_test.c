/* Each type of value has the same verdict in every key that takes it, and each refused choice lists the choices. */
#include "server/model/syntax.h"

#include "proto/core/hint.h"
#include "server/model/devices/device_options.h"
#include "server/model/instances/key_rules.h"
#include "server/model/keys/key_catalog.h"
#include "server/model/keys/project_keys.h"
#include "server/model/keys/server_keys.h"
#include "server/model/network_rules.h"
#include "server/model/networks/zone_keys.h"
#include "server/model/storage/storage_keys.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>
#include <stdcountof.h>

#define LONG_LABEL "a234567890123456789012345678901234567890123456789012345678901234"

static bool bridge_accepts(const char *key, const char *value)
{
    return network_key_check(NETWORK_BRIDGE, "br0", key, value, ERROR_IGNORED) == STATUS_OK;
}

static void host_names(void **state)
{
    static const struct {
        const char *name;
        bool valid;
    } cases[] = {{"lxd", true},          {"a-1.Example.net", true},
                 {"example.net.", true}, {"_srv.a_b.net", true},
                 {"a..b", false},        {".a", false},
                 {"a.b..", false},       {"a b!", false},
                 {"ü.net", false},       {LONG_LABEL ".net", false}};
    for (size_t i = 0; i < countof(cases); i++) {
        const char *name = cases[i].name;
        char remote[128];
        snprintf(remote, sizeof remote, "tcp:%s:6641", name);
        const bool verdicts[] = {bridge_accepts("dns.domain", name),
                                 bridge_accepts("dns.search", name),
                                 server_key_check("maas.machine", name, ERROR_IGNORED) == STATUS_OK,
                                 server_key_check("core.https_address", name, ERROR_IGNORED) == STATUS_OK,
                                 server_key_check("network.ovn.northbound_connection", remote, ERROR_IGNORED) ==
                                     STATUS_OK,
                                 zone_key_check("example.net", "dns.nameservers", name, ERROR_IGNORED) == STATUS_OK};
        for (size_t k = 0; k < countof(verdicts); k++) {
            if (verdicts[k] != cases[i].valid) {
                fail_msg("key %zu has the wrong verdict for \"%s\"", k, name);
            }
        }
    }
}

static void stored_domains_stay_valid(void **state)
{
    assert_int_equal(network_stored_key_check(NETWORK_BRIDGE, "br0", "dns.domain", "a..b", ERROR_IGNORED), STATUS_OK);
    assert_int_equal(network_stored_key_check(NETWORK_BRIDGE, "br0", "dns.search", "a, b..c", ERROR_IGNORED),
                     STATUS_OK);
    assert_int_not_equal(network_stored_key_check(NETWORK_BRIDGE, "br0", "dns.domain", "a\nb", ERROR_IGNORED),
                         STATUS_OK);
}

static void addresses_and_lists(void **state)
{
    assert_true(bridge_accepts("bridge.hwaddr", "00:16:3E:ab:cd:ef"));
    assert_false(bridge_accepts("bridge.hwaddr", "00:16:3e:+1: 2:03")); /* scanf reads signs and spaces */
    assert_false(mac_unicast_valid("01:16:3e:00:00:01"));
    assert_false(mac_unicast_valid("00:00:00:00:00:00"));
    assert_true(list_valid(" 10.0.0.1 , ::1", 2, ip_valid));
    assert_false(list_valid("10.0.0.1,::1", 1, ip_valid));
    assert_false(list_valid("10.0.0.1,", 2, ip_valid));
    assert_true(absolute_path_valid("/a/..b/"));
    assert_false(absolute_path_valid("/a/.."));
    assert_false(path_valid("../a"));
}

static int check_key(const struct key_table *table, const struct config_key *key, const char *value, struct error *err)
{
    char variant[WORD_BYTES_MAX] = "", name[128];
    const char *variants = key->only != NULL ? key->only : table->variants, *star = strchr(key->name, '*');
    int64_t type = 0;
    words_next(&variants, variant);
    snprintf(name, sizeof name, "%.*s%s%s", (int)strcspn(key->name, "*"), key->name, star != NULL ? "x" : "",
             star != NULL ? star + 1 : "");
    if (table == &network_keys) {
        assert_int_equal(network_type_parse(variant, &type, err), STATUS_OK);
        return network_key_check(type, "br0", name, value, err);
    }
    if (table == &server_keys) {
        return server_key_check(name, value, err) == STATUS_OK ? STATUS_OK : server_key_hint(name, value, err);
    }
    if (table == &member_keys) {
        return member_key_check(name, value, err);
    }
    if (table == &project_keys || table == &volume_keys) {
        return (table == &project_keys ? project_key_check : volume_key_check)(name, value, err);
    }
    if (table == &instance_keys) {
        return instance_key_check(name, value, false, err);
    }
    return table == &pool_keys ? pool_key_check(variant, name, value, err)
                               : device_option_check(table, name, value, err);
}

static void refusals_list_the_choices(void **state)
{
    size_t tested = 0;
    for (size_t i = 0; i < key_section_count; i++) {
        const struct key_table *table = key_sections[i].table;
        for (const struct config_key *key = table->keys; key < table->keys + table->count; key++) {
            const char *choices = key->type->kind == VALUE_BOOL ? "true false" : key->type->choices;
            struct error err = ERROR_INIT;
            if (choices == NULL || key->effect == KEY_REFUSED) {
                continue;
            }
            assert_int_equal(check_key(table, key, "?", &err), STATUS_INVALID_ARGUMENT);
            for (char choice[WORD_BYTES_MAX]; words_next(&choices, choice); tested++) {
                if (strstr(err.text, choice) == NULL) {
                    fail_msg("%s: \"%s\" is missing in: %s", key->name, choice, err.text);
                }
            }
        }
    }
    assert_true(tested > 100);
}

static void hints_are_whole(void **state)
{
    char *urls[] = {"/1.0/instances/a?project=p", "/1.0/storage-pools/p/volumes/custom/v?target=m", "/1.0"};
    struct error err = ERROR_INIT;
    error_set(&err, STATUS_FAILED_PRECONDITION, "In use");
    assert_int_equal(error_hint_users(&err, urls, 3, 9), STATUS_FAILED_PRECONDITION);
    assert_string_equal(err.text, "In use; used by instance \"a\" in project \"p\", volume \"v\", the server's "
                                  "configuration and 6 more");
    error_set(&err, STATUS_INVALID_ARGUMENT, "%*s", ERROR_TEXT_MAX - 8, "");
    error_hint_choices(&err, "a b");
    assert_int_equal(strlen(err.text), ERROR_TEXT_MAX - 8);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(host_names),          cmocka_unit_test(stored_domains_stay_valid),
        cmocka_unit_test(addresses_and_lists), cmocka_unit_test(refusals_list_the_choices),
        cmocka_unit_test(hints_are_whole),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
