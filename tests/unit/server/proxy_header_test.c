/* PROXY protocol headers: complete, truncated at every byte, and corrupted. */
#include "server/core/listener/proxy_header.h"

#include <arpa/inet.h>
#include <netinet/in.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>
#include <stdcountof.h>

struct daemon *the_daemon;

enum { V2_HEAD = 16 };

static void expect(const char *data, size_t len, enum proxy_header result, const char *peer)
{
    char found[PROXY_PEER_BYTES] = "itself";
    size_t header = 0;
    assert_int_equal(proxy_header_read((const uint8_t *)data, len, &header, found), result);
    assert_string_equal(found, peer);
    if (result == PROXY_WHOLE) {
        assert_int_equal(header, len);
    }
}

static void whole_or_short(const char *data, size_t len, const char *peer)
{
    for (size_t i = 1; i < len; i++) {
        expect(data, i, PROXY_SHORT, "itself");
    }
    expect(data, len, PROXY_WHOLE, peer);
}

static void text(void **state)
{
    static const char *const good[][2] = {
        {"PROXY TCP4 192.0.2.77 192.0.2.1 1234 8443\r\n", "192.0.2.77:1234"},
        {"PROXY TCP6 2001:db8::7 2001:db8::1 65535 8443\r\n", "[2001:db8::7]:65535"},
        {"PROXY UNKNOWN\r\n", "itself"},
        {"PROXY UNKNOWN ffff::1 ffff::1 1 2\r\n", "itself"},
    };
    static const char *const bad[] = {
        "PROXY TCP4 192.0.2.777 192.0.2.1 1234 8443\r\n",
        "PROXY TCP4 192.0.2.7 192.0.2.1 99999 8443\r\n",
        "PROXY TCP4 192.0.2.7\r\n",
        "PROXY TCP4 2001:db8::7 2001:db8::1 1 2\r\n",
        "PROXY UDP4 192.0.2.7 192.0.2.1 1 2\r\n",
        "PROXY \r\n",
    };
    char endless[200];
    for (size_t i = 0; i < countof(good); i++) {
        whole_or_short(good[i][0], strlen(good[i][0]), good[i][1]);
    }
    for (size_t i = 0; i < countof(bad); i++) {
        expect(bad[i], strlen(bad[i]), PROXY_MALFORMED, "itself");
    }
    snprintf(endless, sizeof endless, "PROXY TCP4%180s", "");
    expect(endless, strlen(endless), PROXY_MALFORMED, "itself");
    expect("\x16\x03\x01", 3, PROXY_ABSENT, "itself");
    expect("GET / HTTP/1.1", 14, PROXY_ABSENT, "itself");
}

static void binary(void **state)
{
    [[gnu::nonstring]] char v4[V2_HEAD + 12] =
        "\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xc0\0\x02\x4d\xc0\0\x02\x01\x04\xd2\x20\xfb";
    char v6[V2_HEAD + 36] = "\r\n\r\n\0\r\nQUIT\n\x21\x21\0\x24\x20\x01\x0d\xb8";
    char local[V2_HEAD] = "\r\n\r\n\0\r\nQUIT\n\x20\0\0";
    v6[V2_HEAD + 15] = 7;
    v6[V2_HEAD + 33] = 80;
    whole_or_short(v4, sizeof v4, "192.0.2.77:1234");
    whole_or_short(v6, sizeof v6, "[2001:db8::7]:80");
    whole_or_short(local, sizeof local, "itself");
    v4[12] = 0x11; /* another version */
    expect(v4, sizeof v4, PROXY_MALFORMED, "itself");
    v4[12] = 0x21;
    v4[15] = 4; /* too short for its addresses */
    expect(v4, sizeof v4, PROXY_MALFORMED, "itself");
    v4[14] = 0x7f; /* longer than any */
    expect(v4, sizeof v4, PROXY_MALFORMED, "itself");
}

static void who_is_listed(void **state)
{
    struct sockaddr_storage four = {.ss_family = AF_INET}, mapped = {.ss_family = AF_INET6},
                            six = {.ss_family = AF_INET6};
    inet_pton(AF_INET, "192.0.2.7", &((struct sockaddr_in *)&four)->sin_addr);
    inet_pton(AF_INET6, "::ffff:192.0.2.7", &((struct sockaddr_in6 *)&mapped)->sin6_addr);
    inet_pton(AF_INET6, "2001:db8::7", &((struct sockaddr_in6 *)&six)->sin6_addr);
    assert_true(proxy_is_listed("192.0.2.7", &four));
    assert_true(proxy_is_listed("2001:db8::1, 192.0.2.7", &mapped));
    assert_true(proxy_is_listed("192.0.2.8,2001:db8:0::7", &six));
    assert_false(proxy_is_listed("192.0.2.70,192.0.2", &four));
    assert_false(proxy_is_listed("", &six));
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(text), cmocka_unit_test(binary),
                                       cmocka_unit_test(who_is_listed)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
