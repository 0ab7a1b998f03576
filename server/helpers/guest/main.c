/* covey-agent: see README.md. */
#include "agent.h"
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <unistd.h>

enum { DISCONNECTED_PAUSE_MS = 100 };

static void on_session(void *ud, bool up)
{
    if (!up) {
        calls__abort();
    }
}

/* The services of the main process are done at once, so their calls are refused, which ends the stream. */
static bool accept_call(void *ud, const char *service, int *sockets, size_t count)
{
    if (str_eq(service, SERVICE_SHOW_SOCKET) || str_eq(service, SERVICE_HIDE_SOCKET)) {
        api_socket__show(str_eq(service, SERVICE_SHOW_SOCKET));
        return false;
    }
    if (str_eq(service, SERVICE_READY)) {
        boot__report_ready();
        return false;
    }
    return calls__start(service, sockets, count);
}

static int watch_children(struct error *err)
{
    sigset_t signals;
    sigemptyset(&signals);
    sigaddset(&signals, SIGCHLD);
    const int fd = sigprocmask(SIG_BLOCK, &signals, NULL) < 0 ? -1 : signalfd(-1, &signals, SFD_CLOEXEC | SFD_NONBLOCK);
    if (fd < 0) {
        error_errno(err, errno, "Failed to watch child processes");
    }
    return fd;
}

static int serve(struct link *link, int children, struct error *err)
{
    for (int64_t announced_ms = time_mono_ms();;) {
        struct pollfd fds[] = {
            {link_descriptor(link), POLLIN, 0}, {children, POLLIN, 0}, {api_socket__listener(), POLLIN, 0}};
        struct signalfd_siginfo signal;
        if (poll(fds, 3, link_is_up(link) ? -1 : LINK_ANNOUNCE_MS) < 0 && errno != EINTR) {
            return error_errno(err, errno, "Failed to wait for the host");
        }
        if (fds[2].revents != 0) {
            api_socket__accept(link);
        }
        if (fds[1].revents != 0 && read(children, &signal, sizeof signal) > 0) {
            calls__reap();
        }
        if (fds[0].revents != 0 && !link_run(link)) {
            poll(NULL, 0, DISCONNECTED_PAUSE_MS); /* the port stays readable until the host connects */
        }
        if (time_mono_ms() - announced_ms >= LINK_ANNOUNCE_MS) {
            link_announce(link);
            announced_ms = time_mono_ms();
        }
    }
}

static int run(struct error *err)
{
    static const struct link_owner owner = {.side = LINK_GUEST, .changed = on_session, .accept = accept_call};
    if (setenv("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/run/current-system/sw/bin", 1) <
            0 ||
        chdir("/") < 0) {
        return error_errno(err, errno, "Failed to prepare the process");
    }
    const int port = boot__open_port(err);
    const int children = port >= 0 ? watch_children(err) : -1;
    struct link *link = children >= 0 ? link_create(port, &owner, err) : NULL;
    if (link == NULL) {
        return (int)err->code;
    }
    hotplug__start();
    return serve(link, children, err);
}

/* Loaders pass the options of LXD's and Incus's agents, so arguments are ignored. */
int main(void)
{
    struct error err = ERROR_INIT;
    helper__prepare("covey-agent");
    if (run(&err) != STATUS_OK) {
        fprintf(stderr, "covey-agent: %s\n", err.text);
    }
    return 1;
}
