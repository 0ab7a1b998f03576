/* Converts lines of ovn-controller's log into LXD's ACL log entries, and reads the log in pages. */
#include "server/agent/network/ovn/ovn_private.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>
#include <stdcountof.h>

#define HEAD "2026-01-02T03:04:05.678Z|00012|acl_log(ovn_pinctrl0)|INFO|"
#define TCP                                                                                                            \
    HEAD "name=\"acl1-ingress-0\", verdict=drop, severity=info, direction=to-lport: tcp,vlan_tci=0x0000,"              \
         "dl_src=00:16:3e:00:00:01,nw_src=10.0.0.2,nw_dst=10.0.0.3,nw_ttl=64,tp_src=1234,tp_dst=80,tcp_flags=syn"

static struct arena arena;

static void lines_become_entries(void **state)
{
    assert_string_equal(
        ovn__parse_acl_log_line(TCP, "acl1-", &arena),
        "{\"time\":\"2026-01-02T03:04:05Z\",\"proto\":\"tcp\",\"src\":\"10.0.0.2\",\"dst\":\"10.0.0.3\","
        "\"src_port\":\"1234\",\"dst_port\":\"80\",\"action\":\"drop\"}");
    assert_string_equal(ovn__parse_acl_log_line(HEAD "name=\"acl1-egress-2\", verdict=allow, severity=info: icmp6,"
                                                     "ipv6_src=fd00::2,ipv6_dst=fd00::,icmp_type=128,icmp_code=0",
                                                "acl1-", &arena),
                        "{\"time\":\"2026-01-02T03:04:05Z\",\"proto\":\"icmp6\",\"src\":\"fd00::2\",\"dst\":\"fd00::\","
                        "\"icmp_type\":\"128\",\"icmp_code\":\"0\",\"action\":\"allow\"}");
}

static void other_lines_are_skipped(void **state)
{
    static const char *const lines[] = {
        "",
        "2026-01-02T03:04:05.678Z|00001|binding|INFO|name=\"acl1-ingress-0\", verdict=drop: ip,nw_src=a,nw_dst=b",
        "yesterday|00001|acl_log|INFO|name=\"acl1-ingress-0\", verdict=drop: ip,nw_src=a,nw_dst=b",
        HEAD "name=\"acl10-ingress-0\", verdict=drop: ip,nw_src=a,nw_dst=b",
        HEAD "name=\"acl1-ingress-0\", verdict=drop, severity=info: arp,arp_spa=10.0.0.2",
        HEAD "Dropped 3 log messages in last 1 seconds"};
    for (size_t i = 0; i < countof(lines); i++) {
        assert_null(ovn__parse_acl_log_line(lines[i], "acl1-", &arena));
    }
}

static void pages_have_every_complete_line_once(void **state)
{
    enum { LINES = 20000 };
    char directory[] = "/tmp/covey-acl-log-XXXXXX";
    Covey__Internal__V1__ReadAclLogRequest request = COVEY__INTERNAL__V1__READ_ACL_LOG_REQUEST__INIT;
    Covey__Internal__V1__AclLogPage page = COVEY__INTERNAL__V1__ACL_LOG_PAGE__INIT;
    struct buf log = {0};
    size_t pages = 0;
    size_t entries = 0;
    assert_non_null(mkdtemp(directory));
    setenv("OVN_LOGDIR", directory, 1);
    request.prefix = "acl1-";
    assert_int_equal(ovn__read_acl_log(&request, &arena, &page, ERROR_IGNORED), STATUS_NOT_FOUND);
    for (int i = 0; i < LINES; i++) {
        buf_puts(&log, TCP "\n");
    }
    buf_puts(&log, TCP);
    const char *path = arena_printf(&arena, "%s/ovn-controller.log", directory);
    assert_int_equal(file_write_atomic(path, log.data, log.len, 0600, ERROR_IGNORED), STATUS_OK);
    do {
        covey__internal__v1__acl_log_page__init(&page);
        assert_int_equal(ovn__read_acl_log(&request, &arena, &page, ERROR_IGNORED), STATUS_OK);
        pages++;
        entries += page.n_entries;
        request.offset = page.next_offset;
    } while (request.offset != 0);
    assert_true(pages > 1);
    assert_int_equal(entries, LINES);
    buf_free(&log);
    assert_int_equal(dir_remove_all(directory, ERROR_IGNORED), STATUS_OK);
}

static int tear_down(void **state)
{
    arena_clear(&arena);
    return 0;
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(lines_become_entries),
                                       cmocka_unit_test(other_lines_are_skipped),
                                       cmocka_unit_test(pages_have_every_complete_line_once)};
    arena_init(&arena);
    return cmocka_run_group_tests(tests, NULL, tear_down);
}
