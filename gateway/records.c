/* Sends the header of a response and the start of its body in one TLS record. libmicrohttpd sends them separately,
 * which costs a second packet, and a second encryption and decryption. It has no option for this, so the program
 * defines gnutls_record_send() itself, and the dynamic linker finds that definition before the library's.
 *
 * Runs on the TLS server's thread, where every session has passed records_start(). Sessions of other threads, such as
 * those of an NSS module, are left alone. */
#include "http.h"
#include "request.h"

#include <gnutls/gnutls.h>
#include <string.h>

enum { RECORD_BYTES_MAX = 16 << 10 }; /* the limit of TLS; a client can negotiate a lower one */

static thread_local bool on_server_thread;

void records_start(struct MHD_Connection *connection, struct peer *peer)
{
    on_server_thread = true;
    const union MHD_ConnectionInfo *info = MHD_get_connection_info(connection, MHD_CONNECTION_INFO_GNUTLS_SESSION);
    gnutls_session_t session = info->tls_session;
    gnutls_transport_ptr_t from, to;
    peer->fd = MHD_get_connection_info(connection, MHD_CONNECTION_INFO_CONNECTION_FD)->connect_fd;
    gnutls_transport_get_ptr2(session, &from, &to);
    gnutls_transport_set_ptr2(session, peer, to);
    handshake_watch(connection, peer, session);
}

/* Sends the held header with as much of the body as fits, and returns the number of the body's bytes that were sent.
 * An error changes nothing, so a caller that retries after GNUTLS_E_AGAIN passes the same record to gnutls again. */
static ssize_t send_with_header(gnutls_session_t session, struct buf *header, const void *body, size_t size)
{
    char record[RECORD_BYTES_MAX];
    while (header->len > 0) {
        const size_t head = header->len, taken = size < sizeof record - head ? size : sizeof record - head;
        memcpy(record, header->data, head);
        memcpy(record + head, body, taken);
        const ssize_t sent = gnutls_record_send2(session, record, head + taken, 0, 0);
        if (sent < 0) {
            return sent;
        }
        if ((size_t)sent > head) {
            header->len = 0;
            return sent - (ssize_t)head;
        }
        header->len -= (size_t)sent; /* the header alone fills the client's record size */
        memmove(header->data, header->data + sent, header->len);
    }
    return gnutls_record_send2(session, body, size, 0, 0);
}

/* After GNUTLS_E_AGAIN, gnutls sends only the record that it has kept, even if the caller has more data by then. On an
 * upgraded connection, libmicrohttpd takes that short count for a full socket, and waits for an event that never comes.
 * The rest is therefore sent too, so that the count is short only if the socket is full. */
static ssize_t send_with_rest(gnutls_session_t session, const char *data, size_t size)
{
    const ssize_t sent = gnutls_record_send2(session, data, size, 0, 0);
    if (sent <= 0 || (size_t)sent == size || size > RECORD_BYTES_MAX) {
        return sent;
    }
    const ssize_t rest = gnutls_record_send2(session, data + sent, size - (size_t)sent, 0, 0);
    return rest > 0 ? sent + rest : sent; /* the next call gets the error again */
}

__attribute__((visibility("default"))) ssize_t gnutls_record_send(gnutls_session_t session, const void *data,
                                                                  size_t data_size)
{
    if (!on_server_thread) {
        return gnutls_record_send2(session, data, data_size, 0, 0);
    }
    struct peer *peer = gnutls_transport_get_ptr(session);
    const bool hold = peer->hold_next && data_size < RECORD_BYTES_MAX;
    peer->hold_next = false;
    if (peer->held.len > 0) {
        return send_with_header(session, &peer->held, data, data_size);
    }
    if (hold) {
        buf_add(&peer->held, data, data_size);
        return (ssize_t)data_size;
    }
    return send_with_rest(session, data, data_size);
}
