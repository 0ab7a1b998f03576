/* See tcp_probe.h. */
#include "tcp_probe.h"

#include "proto/core/core.h"
#include "server/model/address_lookup.h"
#include <errno.h>
#include <netdb.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

enum { WANTED_EVERY_MS = 200 };

struct attempts { /* the connections in progress; a finished one has the descriptor -1 */
    struct pollfd *sockets;
    size_t *probes; /* the index of each socket's probe */
    size_t count;
};

static void record_result(struct tcp_probe *probe, int cause)
{
    if (probe->outcome == TCP_PROBE_CONNECTED) {
        return;
    }
    switch (cause) {
    case 0:
        probe->outcome = TCP_PROBE_CONNECTED;
        probe->failure = NULL;
        break;
    case ECONNREFUSED:
    case ETIMEDOUT:
    case EHOSTUNREACH:
    case ENETUNREACH:
    case EAFNOSUPPORT:
    case EACCES:
    case EPERM:
        probe->outcome = cause == ECONNREFUSED ? TCP_PROBE_REFUSED : TCP_PROBE_BLOCKED;
        probe->failure = strerrordesc_np(cause);
        break;
    default: /* a lack of memory, descriptors or ports says nothing about the other host */
        break;
    }
}

static void start_attempt(struct attempts *attempts, struct tcp_probe *probes, size_t index, const struct addrinfo *to)
{
    const struct linger reset = {.l_onoff = 1}; /* a close leaves no socket in TIME_WAIT */
    const int fd = socket(to->ai_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0) {
        record_result(&probes[index], errno);
        return;
    }
    (void)setsockopt(fd, SOL_SOCKET, SO_LINGER, &reset, sizeof reset);
    const int cause = connect(fd, to->ai_addr, to->ai_addrlen) == 0 ? 0 : errno;
    if (cause != EINPROGRESS) {
        record_result(&probes[index], cause);
        close(fd);
        return;
    }
    attempts->sockets = xrealloc(attempts->sockets, (attempts->count + 1) * sizeof *attempts->sockets);
    attempts->probes = xrealloc(attempts->probes, (attempts->count + 1) * sizeof *attempts->probes);
    attempts->sockets[attempts->count] = (struct pollfd){.fd = fd, .events = POLLOUT};
    attempts->probes[attempts->count++] = index;
}

static void start_probe(struct attempts *attempts, struct tcp_probe *probes, size_t index)
{
    struct tcp_probe *probe = &probes[index];
    struct addrinfo *found = NULL;
    const int code = address_lookup(probe->address, &found);
    probe->outcome = code == EAI_NONAME || code == EAI_NODATA ? TCP_PROBE_BLOCKED : TCP_PROBE_UNKNOWN;
    probe->failure = probe->outcome == TCP_PROBE_BLOCKED ? gai_strerror(code) : NULL;
    if (code != 0) {
        return;
    }
    for (const struct addrinfo *to = found; to != NULL; to = to->ai_next) {
        start_attempt(attempts, probes, index, to);
    }
    freeaddrinfo(found);
}

/* Records the results that poll() has reported. Returns whether a probe still waits for one. */
static bool collect_results(struct attempts *attempts, struct tcp_probe *probes)
{
    for (size_t i = 0; i < attempts->count; i++) {
        struct pollfd *one = &attempts->sockets[i];
        int cause = 0;
        socklen_t size = sizeof cause;
        if (one->fd < 0 || one->revents == 0) {
            continue;
        }
        if (getsockopt(one->fd, SOL_SOCKET, SO_ERROR, &cause, &size) == 0) {
            record_result(&probes[attempts->probes[i]], cause);
        }
        close(one->fd);
        one->fd = -1;
    }
    for (size_t i = 0; i < attempts->count; i++) {
        if (attempts->sockets[i].fd >= 0 && probes[attempts->probes[i]].outcome != TCP_PROBE_CONNECTED) {
            return true;
        }
    }
    return false;
}

/* Returns whether the time is over. The last poll() begins after that time, so a delay of this thread loses nothing. */
static bool await_results(struct attempts *attempts, struct tcp_probe *probes, bool (*wanted)(void))
{
    const int64_t end_ms = time_mono_ms() + TCP_PROBE_MS;
    while (collect_results(attempts, probes) && (wanted == NULL || wanted())) {
        const bool over = time_mono_ms() >= end_ms;
        if (TEMP_FAILURE_RETRY(poll(attempts->sockets, attempts->count, over ? 0 : WANTED_EVERY_MS)) < 0) {
            return false;
        }
        if (over) {
            return collect_results(attempts, probes);
        }
    }
    return false;
}

void tcp_probe_each(struct tcp_probe *probes, size_t count, bool (*wanted)(void))
{
    struct attempts attempts = {0};
    for (size_t i = 0; i < count; i++) {
        start_probe(&attempts, probes, i);
    }
    const bool timed_out = await_results(&attempts, probes, wanted);
    for (size_t i = 0; i < attempts.count; i++) {
        if (attempts.sockets[i].fd < 0) {
            continue;
        }
        if (timed_out) {
            record_result(&probes[attempts.probes[i]], ETIMEDOUT);
        }
        close(attempts.sockets[i].fd);
    }
    free(attempts.sockets);
    free(attempts.probes);
}
