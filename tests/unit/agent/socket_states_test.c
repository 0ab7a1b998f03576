/* Reading whether a backend listens and has connections, with sockets of this process on the loopback interface. */
#include "server/helpers/common/socket_states.h"

#include <arpa/inet.h>
#include <setjmp.h>
#include <stdarg.h>
#include <unistd.h>

#include <cmocka.h>

static struct socket_states inspect(const char *address, uint32_t tcp_port, uint32_t udp_port)
{
    const struct socket_query query = {address, {&tcp_port, tcp_port != 0}, {&udp_port, udp_port != 0}};
    struct socket_states found = {0};
    assert_int_equal(socket_states_read(getpid(), &query, &found, ERROR_IGNORED), STATUS_OK);
    return found;
}

/* Binds an IPv6 socket to a free port. */
static int bind_socket(int type, const char *address, struct sockaddr_in6 *out)
{
    socklen_t length = sizeof *out;
    const int fd = socket(AF_INET6, type, 0);
    *out = (struct sockaddr_in6){.sin6_family = AF_INET6};
    assert_int_equal(inet_pton(AF_INET6, address, &out->sin6_addr), 1);
    assert_int_equal(bind(fd, (struct sockaddr *)out, length), 0);
    assert_int_equal(getsockname(fd, (struct sockaddr *)out, &length), 0);
    return fd;
}

static void a_backend_needs_its_address_and_all_ports(void **state)
{
    struct sockaddr_in6 tcp_address;
    struct sockaddr_in6 udp_address;
    const int tcp = bind_socket(SOCK_STREAM, "::", &tcp_address);
    const int udp = bind_socket(SOCK_DGRAM, "::ffff:127.0.0.1", &udp_address);
    const uint32_t tcp_port = ntohs(tcp_address.sin6_port);
    const uint32_t udp_port = ntohs(udp_address.sin6_port);
    assert_false(inspect("127.0.0.1", tcp_port, udp_port).listens);
    assert_int_equal(listen(tcp, 1), 0);
    assert_true(inspect("127.0.0.1", tcp_port, udp_port).listens);
    assert_true(inspect("::1", tcp_port, 0).listens);
    assert_false(inspect("::1", tcp_port, udp_port).listens);
    assert_false(inspect("192.0.2.77", tcp_port, 0).listens);
    assert_false(inspect("2001:db8::77", tcp_port, 0).listens);
    close(tcp);
    close(udp);
}

static void only_connections_to_the_address_count(void **state)
{
    struct sockaddr_in6 address;
    const int server = bind_socket(SOCK_STREAM, "::1", &address);
    const int client = socket(AF_INET6, SOCK_STREAM, 0);
    const uint32_t port = ntohs(address.sin6_port);
    assert_int_equal(listen(server, 1), 0);
    assert_false(inspect("::1", port, 0).has_connections);
    assert_int_equal(connect(client, (struct sockaddr *)&address, sizeof address), 0);
    assert_true(inspect("::1", port, 0).has_connections);
    assert_false(inspect("127.0.0.1", port, 0).has_connections);
    close(client);
    close(server);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(a_backend_needs_its_address_and_all_ports),
                                       cmocka_unit_test(only_connections_to_the_address_count)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
