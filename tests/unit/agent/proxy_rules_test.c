/* Rules of proxy devices: pure. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdcountof.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka wants the four above first */
#include <cmocka.h>
#include <string.h>

#include "server/model/devices/proxy_rules.h"
#include "server/model/networks/port_lists.h"

static void test_addresses(void **state)
{
    static const struct {
        const char *text, *host, *path;
        enum proxy_protocol protocol;
        size_t ports;
        uint16_t last;
    } good[] = {
        {"tcp:127.0.0.1:80", "127.0.0.1", "", PROXY_TCP, 1, 80},
        {"udp:0.0.0.0:53-55,99", "0.0.0.0", "", PROXY_UDP, 4, 99},
        {"tcp:[::1]:1", "::1", "", PROXY_TCP, 1, 1},
        {"unix:/run/x:y.sock", "", "/run/x:y.sock", PROXY_UNIX, 1, 0},
        {"tcp::0-65535", "0.0.0.0", "", PROXY_TCP, 65536, 65535},
        {"tcp:[10.0.0.1]:080", "10.0.0.1", "", PROXY_TCP, 1, 80},
        {"tcp:[::ffff:10.0.0.1]:80", "10.0.0.1", "", PROXY_TCP, 1, 80},
        {"udp:[FD42:0::1]:80", "fd42::1", "", PROXY_UDP, 1, 80},
        {"unix:run/x", "", "/run/x", PROXY_UNIX, 1, 0},
        {"unix:@abstract", "", "@abstract", PROXY_UNIX, 1, 0},
    };
    static const struct {
        const char *text, *why;
    } bad[] = {
        {"tcp:localhost:80", "\"localhost\" is not an IP address"},
        {"tcp:127.0.0.1", "has no port"},
        {"tcp:::1:80", "is not an IP address"},
        {"tcp:127.0.0.1:65536", "Invalid port"},
        {"tcp:127.0.0.1:80-", "Invalid port"},
        {"tcp:127.0.0.1:80,", "Invalid port"},
        {"tcp:127.0.0.1:90-80", "Invalid port"},
        {"tcp:127.0.0.1:1-65535,1-2", "More than 65536 ports"},
        {"unix:", "neither the path"},
        {"unix:/", "neither the path"},
        {"sctp:127.0.0.1:80", "does not begin with"},
    };
    (void)state;
    for (size_t i = 0; i < countof(good); i++) {
        struct proxy_address address;
        struct error err = ERROR_INIT;
        if (proxy_address_parse(good[i].text, &address, &err) != STATUS_OK) {
            fail_msg("%s: %s", good[i].text, err.text);
        }
        assert_int_equal(address.protocol, good[i].protocol);
        assert_string_equal(address.host, good[i].host);
        assert_string_equal(address.path, good[i].path);
        assert_int_equal(address.port_count, good[i].ports);
        int64_t first = 0;
        int64_t last = 0;
        while (port_list_next_range(&address.ports, &first, &last)) {
        }
        assert_int_equal(last, good[i].last);
    }
    for (size_t i = 0; i < countof(bad); i++) {
        struct proxy_address address;
        struct error err = ERROR_INIT;
        assert_int_equal(proxy_address_parse(bad[i].text, &address, &err), STATUS_INVALID_ARGUMENT);
        if (strstr(err.text, bad[i].why) == NULL) {
            fail_msg("%s: \"%s\" lacks \"%s\"", bad[i].text, err.text, bad[i].why);
        }
    }
}

static void test_devices(void **state)
{
    static const struct {
        const char *why; /* "" = valid */
        struct device_option options[6];
    } cases[] = {
        {"", {{"listen", "tcp:127.0.0.1:1"}, {"connect", "tcp:127.0.0.1:2"}}},
        {"", {{"listen", "tcp:127.0.0.1:1-3"}, {"connect", "udp:127.0.0.1:2"}}},
        {"", {{"listen", "unix:/x"}, {"connect", "tcp:127.0.0.1:2"}, {"mode", "0600"}, {"uid", "7"}}},
        {"", {{"listen", "tcp:10.0.0.1:1"}, {"connect", "tcp:0.0.0.0:2"}, {"nat", "true"}}},
        {"\"connect\": Required value", {{"listen", "tcp:127.0.0.1:1"}}},
        {"Mismatch", {{"listen", "tcp:127.0.0.1:1"}, {"connect", "tcp:127.0.0.1:2-3"}}},
        {"can only connect to udp", {{"listen", "udp:127.0.0.1:1"}, {"connect", "tcp:127.0.0.1:2"}}},
        {"PROXY header", {{"listen", "tcp:127.0.0.1:1"}, {"connect", "unix:/x"}, {"proxy_protocol", "true"}}},
        {"non-abstract", {{"listen", "unix:@x"}, {"connect", "tcp:127.0.0.1:2"}, {"mode", "0600"}}},
        {"wildcard", {{"listen", "tcp:0.0.0.0:1"}, {"connect", "tcp:0.0.0.0:2"}, {"nat", "true"}}},
        {"", {{"listen", "tcp:127.0.0.1:1"}, {"connect", "tcp:0.0.0.0:2"}, {"nat", "true"}}},
        {"mix IP versions", {{"listen", "tcp:10.0.0.1:1"}, {"connect", "tcp:[::]:2"}, {"nat", "true"}}},
        {"Only host-bound",
         {{"listen", "tcp:10.0.0.1:1"}, {"connect", "tcp:0.0.0.0:2"}, {"nat", "true"}, {"bind", "instance"}}},
        {"NAT needs", {{"listen", "tcp:10.0.0.1:1"}, {"connect", "unix:/x"}, {"nat", "true"}}},
    };
    (void)state;
    for (size_t i = 0; i < countof(cases); i++) {
        struct device device = {"d", cases[i].options, 0};
        struct error err = ERROR_INIT;
        while (cases[i].options[device.option_count].key != NULL) {
            device.option_count++;
        }
        int status = proxy_check(&device, &err);
        if (*cases[i].why == '\0' ? status != STATUS_OK
                                  : status != STATUS_INVALID_ARGUMENT || strstr(err.text, cases[i].why) == NULL) {
            fail_msg("case %zu: %d \"%s\"", i, status, err.text);
        }
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_addresses), cmocka_unit_test(test_devices)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
