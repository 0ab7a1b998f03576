/* The daemon's client of covey-watchdog, against a fake watchdog. A living one must not be taken for dead: the daemon
 * would start another, and the first would kill its containers at the end of the last lease that it knows. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka wants the four above first */
#include <cmocka.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "server/core/base/daemon.h"
#include "server/ha/replicas/watchdog.h"

enum { INTERRUPTIONS = 20, INTERRUPTION_GAP_US = 1000 };

static char dir[] = "/tmp/covey-watchdog-client-XXXXXX";
static struct daemon daemon_object = {.dir = dir};
struct daemon *the_daemon = &daemon_object;

struct fake {
    int listener;
    unsigned dropped; /* connections that are closed without an answer */
    unsigned interruptions;
    pthread_t client;
};

static void ignore_signal(int number)
{
}

static void *fake_main(void *ud)
{
    const struct fake *fake = ud;
    int peer = -1;
    for (unsigned count = 0; (peer = accept(fake->listener, NULL, NULL)) >= 0; count++) {
        char message[16];
        const ssize_t length = count < fake->dropped ? 0 : recv(peer, message, sizeof message, 0);
        for (unsigned i = 0; i < fake->interruptions; i++) {
            usleep(INTERRUPTION_GAP_US);
            pthread_kill(fake->client, SIGUSR1);
        }
        if (length > 0) {
            send(peer, message, (size_t)length, MSG_NOSIGNAL);
        }
        close(peer);
    }
    return NULL;
}

static int ask_fake(struct fake fake)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    struct error err = ERROR_INIT;
    char answer[16];
    pthread_t thread;
    snprintf(address.sun_path, sizeof address.sun_path, "%s/watchdog.socket", dir);
    fake.client = pthread_self();
    fake.listener = socket(AF_UNIX, SOCK_SEQPACKET, 0);
    assert_int_equal(bind(fake.listener, (const struct sockaddr *)&address, sizeof address), 0);
    assert_int_equal(listen(fake.listener, 1), 0);
    assert_int_equal(pthread_create(&thread, NULL, fake_main, &fake), 0);

    const int status = watchdog_ask("look", answer, sizeof answer, &err);

    shutdown(fake.listener, SHUT_RDWR);
    pthread_join(thread, NULL);
    close(fake.listener);
    unlink(address.sun_path);
    assert_int_equal(err.code, status);
    assert_string_equal(answer, status == STATUS_OK ? "look" : "");
    return status;
}

/* The watchdog closes a connection whose message is late. */
static void repeats_a_dropped_message(void **state)
{
    assert_int_equal(ask_fake((struct fake){.dropped = 2}), STATUS_OK);
}

static void gives_up_if_every_message_is_dropped(void **state)
{
    assert_int_equal(ask_fake((struct fake){.dropped = UINT32_MAX}), STATUS_UNAVAILABLE);
}

/* A daemon that is stopped and continued is interrupted in the same way, without any handler. */
static void waits_through_interruptions(void **state)
{
    assert_int_equal(sigaction(SIGUSR1, &(struct sigaction){.sa_handler = ignore_signal}, NULL), 0);
    assert_int_equal(ask_fake((struct fake){.interruptions = INTERRUPTIONS}), STATUS_OK);
}

static int set_up(void **state)
{
    return mkdtemp(dir) == NULL;
}

static int tear_down(void **state)
{
    return dir_remove_all(dir, ERROR_IGNORED);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(repeats_a_dropped_message),
                                       cmocka_unit_test(gives_up_if_every_message_is_dropped),
                                       cmocka_unit_test(waits_through_interruptions)};
    return cmocka_run_group_tests(tests, set_up, tear_down);
}
