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
    };
    if (mkdtemp(directory) == NULL) {
        return 1;
    }
    leases_path = xasprintf("%s/dnsmasq.leases", directory);
    const int failed = cmocka_run_group_tests(tests, NULL, NULL);
    free(leases_path);
    return dir_remove_all(directory, ERROR_IGNORED) == STATUS_OK ? failed : 1;
}
