/* Pauses TLS handshakes that wait for their client. libmicrohttpd 0.9.75 retries immediately when gnutls has nothing to
 * read, so a stalled handshake would use a whole core. The connection is suspended for increasing intervals, and closed
 * when it takes too long.
 *
 * Runs on the connection's thread; the hub thread resumes it. */
#include "http.h"
#include "hub.h"
#include "request.h"
#include <errno.h>
#include <gnutls/gnutls.h>
#include <sys/socket.h>
#include <unistd.h>

enum { PAUSE_MS_MAX = 64, HANDSHAKE_MS_MAX = 30 * 1000, SETTLE_STEP_US = 1000 };

static atomic_uint paused; /* connections that are suspended here */

static void wake(void *ud)
{
    MHD_resume_connection(ud);
    atomic_fetch_sub(&paused, 1);
}

static void pause_handshake(struct peer *peer)
{
    atomic_fetch_add(&paused, 1);
    if (gateway_draining()) { /* handshakes_settle() may already have checked */
        atomic_fetch_sub(&paused, 1);
        return;
    }
    peer->pause_ms = peer->pause_ms == 0 ? 1 : peer->pause_ms < PAUSE_MS_MAX ? 2 * peer->pause_ms : PAUSE_MS_MAX;
    MHD_suspend_connection(peer->connection);
    hub_post(peer->pause_ms, wake, peer->connection);
}

static ssize_t receive(gnutls_transport_ptr_t ptr, void *data, size_t size)
{
    struct peer *peer = ptr;
    ssize_t got = recv(peer->fd, data, size, 0);
    if (got >= 0 || errno != EAGAIN || peer->shaken) {
        return got;
    }
    if (time_mono_ms() - peer->opened_ms > HANDSHAKE_MS_MAX) {
        errno = ECONNRESET;
        return -1;
    }
    pause_handshake(peer);
    errno = EAGAIN;
    return -1;
}

static int on_finished(gnutls_session_t session, unsigned type, unsigned when, unsigned incoming,
                       const gnutls_datum_t *message)
{
    gnutls_transport_ptr_t from, to;
    (void)type;
    (void)when;
    (void)message;
    gnutls_transport_get_ptr2(session, &from, &to);
    ((struct peer *)from)->shaken = incoming != 0;
    return 0;
}

void handshake_watch(struct MHD_Connection *connection, struct peer *peer, void *session)
{
    peer->connection = connection;
    peer->opened_ms = time_mono_ms();
    gnutls_transport_set_pull_function(session, receive);
    gnutls_handshake_set_hook_function(session, GNUTLS_HANDSHAKE_FINISHED, GNUTLS_HOOK_POST, on_finished);
}

void handshakes_settle(void)
{
    while (atomic_load(&paused) > 0) {
        usleep(SETTLE_STEP_US); /* PAUSE_MS_MAX in total */
    }
}
