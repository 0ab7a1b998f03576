/* A byte stream to an OVSDB server: a Unix socket, TCP, or TLS. Used by ovsdb.c. Calls block until `deadline_ms` of the
 * monotonic clock at most. */
#ifndef COVEY_SERVER_LIB_OVSDB_OVSDB_STREAM_H
#define COVEY_SERVER_LIB_OVSDB_OVSDB_STREAM_H

#include "ovsdb.h"
#include "proto/core/core.h"

#include <openssl/ssl.h>

struct ovsdb_stream {
    int fd;
    SSL *ssl; /* NULL without TLS */
};

/* Connects to one address. `target` provides the certificates. Close the stream after a failure too. */
int ovsdb__open(struct ovsdb_stream *stream, const char *address, const struct ovsdb_target *target,
                int64_t deadline_ms, struct error *err);
void ovsdb__close(struct ovsdb_stream *stream);
int ovsdb__send(struct ovsdb_stream *stream, const char *data, size_t length, int64_t deadline_ms, struct error *err);
/* Appends at least one byte. */
int ovsdb__receive(struct ovsdb_stream *stream, struct buf *out, int64_t deadline_ms, struct error *err);

#endif
