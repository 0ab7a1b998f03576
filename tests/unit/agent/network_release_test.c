/* Leases end whatever dnsmasq is doing. A stopped child stands in for a busy dnsmasq, and no packet is sent. */
#include "server/agent/network/network_private.h"
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
/* clang-format off */
#include <cmocka.h>
/* clang-format on */
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/pidfd.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define HWADDR "00:16:3e:00:00:01"
#define OWN_V4 "0 " HWADDR " 10.9.0.2 c1 *\n"
#define OTHER_V4 "0 00:16:3e:00:00:02 10.9.0.3 c2 *\n"
#define SERVER_ID "duid 00:01:00:01:01:02:03:04:00:16:3e:00:00:09\n"
#define OWN_V6 "0 1 fd00:9::2 c1 00:03:00:01:" HWADDR "\n"

static char directory[] = "/tmp/covey-release-XXXXXX";
static char *leases_path;
static struct device_option config[] = {{"ipv4.address", "10.9.0.1/24"}};
static struct network network;
static pid_t server;
static const char *rewritten; /* the lease file that the busy server is about to write; NULL once it has */
static int sent;
static uint8_t last_message[576];

static void write_leases(const char *text)
{
    assert_int_equal(file_write_atomic(leases_path, text, strlen(text), 0644, ERROR_IGNORED), STATUS_OK);
}

/* The server finishes its work when the code under test first waits. */
int usleep(useconds_t useconds)
{
    if (rewritten != NULL) {
        write_leases(rewritten);
        rewritten = NULL;
        kill(server, SIGCONT);
    }
    return nanosleep(&(struct timespec){.tv_nsec = (long)useconds * 1000}, NULL);
}

ssize_t sendto(int fd, const void *buf, size_t n, int flags, __CONST_SOCKADDR_ARG addr, socklen_t addr_len)
{
    sent++;
    assert_in_range(n, 1, sizeof last_message);
    memcpy(last_message, buf, n);
    return (ssize_t)n;
}

static void start_busy_server(const char *now, const char *later)
{
    server = fork();
    assert_true(server >= 0);
    if (server == 0) {
        sleep(60);
        _exit(0);
    }
    assert_int_equal(kill(server, SIGSTOP), 0);
    assert_int_equal(waitpid(server, NULL, WUNTRACED), server);
    network.dns_pid = server;
    network.dns_fd = pidfd_open(server, 0);
    write_leases(now);
    rewritten = later;
}

static void test_file_is_truncated(void **state)
{
    start_busy_server("", OTHER_V4 OWN_V4);
    dns__release(&network, HWADDR);
    assert_int_equal(sent, 1);
}

static void test_lease_is_not_written_yet(void **state)
{
    start_busy_server(OTHER_V4, OTHER_V4 OWN_V4);
    dns__release(&network, HWADDR);
    assert_int_equal(sent, 1);
}

static void test_stop_waits_for_pending_release(void **state)
{
    start_busy_server(OTHER_V4 OWN_V4, OTHER_V4);
    dns__stop(&network);
    assert_null(rewritten);
}

static void test_server_is_down(void **state)
{
    struct buf text = {0};
    write_leases(OWN_V4 OTHER_V4 SERVER_ID OWN_V6);
    dns__release(&network, HWADDR);
    assert_int_equal(file_read(leases_path, NETWORK_LEASE_FILE_BYTES_MAX, &text, ERROR_IGNORED), STATUS_OK);
    assert_string_equal(text.data, OTHER_V4 SERVER_ID);
    buf_free(&text);
}

static void test_host_name_is_not_the_server_id(void **state)
{
    static const uint8_t option[] = {0, 2, 0, 14, 0, 1, 0, 1, 1, 2, 3, 4, 0, 0x16, 0x3e, 0, 0, 9};
    start_busy_server("0 00:16:3e:00:00:02 10.9.0.3 duid 01:02\n" SERVER_ID OWN_V6, NULL);
    dns__release(&network, HWADDR);
    assert_int_equal(sent, 1);
    assert_non_null(memmem(last_message, sizeof last_message, option, sizeof option));
}

static void test_longest_client_id(void **state)
{
    struct buf line = {0};
    uint8_t option[2 + UINT8_MAX] = {61, UINT8_MAX};
    buf_puts(&line, "0 " HWADDR " 10.9.0.2 c1 ");
    for (unsigned i = 0; i < UINT8_MAX; i++) {
        option[2 + i] = (uint8_t)i;
        buf_printf(&line, "%02x%c", i, i + 1 < UINT8_MAX ? ':' : '\n');
    }
    start_busy_server(line.data, NULL);
    buf_free(&line);
    dns__release(&network, HWADDR);
    assert_non_null(memmem(last_message, sizeof last_message, option, sizeof option));
}

static void test_missing_file_is_no_error(void **state)
{
    struct arena arena;
    struct error err = ERROR_INIT;
    Covey__V1__ListNetworkLeasesResponse list = COVEY__V1__LIST_NETWORK_LEASES_RESPONSE__INIT;
    arena_init(&arena);
    unlink(leases_path);
    assert_int_equal(dns__leases(&network, &arena, &list, &err), STATUS_OK);
    assert_int_equal(err.code, STATUS_OK);
    arena_clear(&arena);
}

static int set_up(void **state)
{
    network = (struct network){
        .name = (char *)"lo", .driver = &bridge_driver, .config = config, .count = 1, .dir = directory, .dns_fd = -1};
    server = 0;
    rewritten = NULL;
    sent = 0;
    return 0;
}

static int tear_down(void **state)
{
    if (server > 0) {
        kill(server, SIGKILL);
        waitpid(server, NULL, 0);
    }
    dns__forget(&network);
    return 0;
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_file_is_truncated, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_lease_is_not_written_yet, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_stop_waits_for_pending_release, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_server_is_down, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_host_name_is_not_the_server_id, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_longest_client_id, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_missing_file_is_no_error, set_up, tear_down),
    };
    if (mkdtemp(directory) == NULL) {
        return 1;
    }
    leases_path = xasprintf("%s/dnsmasq.leases", directory);
    const int failed = cmocka_run_group_tests(tests, NULL, NULL);
    free(leases_path);
    return dir_remove_all(directory, ERROR_IGNORED) == STATUS_OK ? failed : 1;
}
