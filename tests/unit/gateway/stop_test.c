/* The gateway stops while a server's thread is at work. */
#include "world.h"
#include <dlfcn.h>
#include <sys/epoll.h>

enum { HEAD_START_US = 100 * 1000 };

static atomic_int removals; /* of listening sockets */
static int client = -1;

/* Replaces the C library's function. If the main thread removes a listening socket, the server's thread wakes up
 * meanwhile, and makes its own attempt last. */
int epoll_ctl(int epfd, int op, int fd, struct epoll_event *event)
{
    int (*real)(int, int, int, struct epoll_event *) = dlsym(RTLD_NEXT, "epoll_ctl");
    int listens = 0;
    socklen_t size = sizeof listens;
    if (op == EPOLL_CTL_DEL && getsockopt(fd, SOL_SOCKET, SO_ACCEPTCONN, &listens, &size) == 0 && listens) {
        const bool is_main = gettid() == getpid();
        if (is_main) {
            shutdown(client, SHUT_RDWR);
        }
        usleep(is_main ? HEAD_START_US : 2 * HEAD_START_US);
        atomic_fetch_add(&removals, 1);
    }
    return real(epfd, op, fd, event);
}

static void stops_listening_once(void **state)
{
    assert_int_equal(world_setup(state), 0);
    client = client_connect();
    EXPECT("GET", "/nothing", NULL, NULL, 404, NULL);
    assert_int_equal(world_teardown(state), 0);
    assert_in_range(atomic_load(&removals), 1, 2); /* of two servers; a busy host may not run both in time */
    close(client);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(stops_listening_once)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
