/* One WebSocket of a migration. It has one reader, one writer, and a carrier, which is the connection that transports
 * the messages. */
#ifndef COVEY_SERVER_MIGRATION_STREAM_H
#define COVEY_SERVER_MIGRATION_STREAM_H

#include "proto/core/core.h"

enum {
    MIGRATION_CONNECT_MS = 10000,           /* for both streams to connect */
    MIGRATION_MESSAGE_BYTES_MAX = 64 << 20, /* of `control`: 10,000 snapshots with their configuration */
    MIGRATION_QUEUE_BYTES_MAX = 4 << 20,    /* unread bytes; above this, the carrier waits */
};

struct migration_stream;

struct migration_carrier {
    /* Sends one binary message, or with NULL data the empty text message that ends a run. Blocks. */
    int (*send)(void *ud, const void *data, size_t len, struct error *err);
    void (*resume)(void *ud); /* the queue has space again */
    void (*close)(void *ud);  /* the last call */
};

struct migration_stream *migration_stream_new(void);
struct migration_stream *migration_stream_ref(struct migration_stream *stream);
void migration_stream_unref(struct migration_stream *stream); /* NULL is fine */

/* ---- for the carrier; any thread ---- */
/* Returns false if the stream is closed or already has a carrier. `carrier` is then never called. */
bool migration_stream_connect(struct migration_stream *stream, const struct migration_carrier *carrier, void *ud);
/* Queues a part of a binary message. NULL data ends the other side's run. After false, wait for `resume`. */
bool migration_stream_put(struct migration_stream *stream, const void *data, size_t len, bool message_end);
void migration_stream_lost(struct migration_stream *stream); /* the connection has ended */

/* ---- for the reader and the writer; they block ---- */
int migration_stream_wait(struct migration_stream *stream, int64_t until_ms, struct error *err); /* for its carrier */
/* Returns the next data, which is valid until the next call. *len is 0 at the end of a run. */
int migration_stream_read(struct migration_stream *stream, const uint8_t **data, size_t *len, struct error *err);
/* Reads a whole binary message. */
int migration_stream_read_message(struct migration_stream *stream, struct buf *out, struct error *err);
int migration_stream_write(struct migration_stream *stream, const void *data, size_t len, struct error *err);
/* Closes the stream. Threads that wait for it get an error. */
void migration_stream_close(struct migration_stream *stream);

/* ---- dial.c ---- */
/* Connects the stream to another server's operation at https://HOST:PORT/1.0/operations/UUID. `certificate` is that
 * server's, in PEM. Without it, the host's certificate authorities must trust the server. */
int migration_dial(struct migration_stream *stream, const char *url, const char *secret, const char *certificate,
                   struct error *err);

#endif
