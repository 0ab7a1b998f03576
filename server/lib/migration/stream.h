/* One WebSocket of a migration, whoever carries it: one reader, one writer, and a carrier that brings what comes. */
#ifndef COVEY_SERVER_MIGRATION_STREAM_H
#define COVEY_SERVER_MIGRATION_STREAM_H

#include "proto/core/core.h"

enum {
    MIGRATION_CONNECT_MS = 10000,           /* for both streams to be there */
    MIGRATION_MESSAGE_BYTES_MAX = 64 << 20, /* of `control`: 10,000 snapshots with their configuration */
    MIGRATION_QUEUE_BYTES_MAX = 4 << 20,    /* not read yet; beyond, the carrier waits */
};

struct migration_stream;

struct migration_carrier {
    /* One message: binary, or (data NULL) the empty text that ends a run. Blocks. */
    int (*send)(void *ud, const void *data, size_t len, struct error *err);
    void (*resume)(void *ud); /* there is room again after a put that found none */
    void (*close)(void *ud);  /* the last call */
};

struct migration_stream *migration_stream_new(void);
struct migration_stream *migration_stream_ref(struct migration_stream *stream);
void migration_stream_unref(struct migration_stream *stream); /* NULL is fine */

/* ---- for the carrier; any thread ---- */
/* False: the stream is closed or has a carrier; then `carrier` is never called. */
bool migration_stream_connect(struct migration_stream *stream, const struct migration_carrier *carrier, void *ud);
/* A part of a binary message, or its last one; data NULL: the other side's run has ended. False: wait for `resume`. */
bool migration_stream_put(struct migration_stream *stream, const void *data, size_t len, bool message_end);
void migration_stream_lost(struct migration_stream *stream); /* nothing more will come */

/* ---- for the reader and the writer; they block ---- */
int migration_stream_wait(struct migration_stream *stream, int64_t until_ms, struct error *err); /* for its carrier */
/* What has come, valid until the next call; *len 0: the end of a run. */
int migration_stream_read(struct migration_stream *stream, const uint8_t **data, size_t *len, struct error *err);
/* A whole binary message. */
int migration_stream_read_message(struct migration_stream *stream, struct buf *out, struct error *err);
int migration_stream_write(struct migration_stream *stream, const void *data, size_t len, struct error *err);
/* Ends it for everybody; those who wait get an error. */
void migration_stream_close(struct migration_stream *stream);

/* ---- dial.c ---- */
/* Connects the stream to another server's operation: `url` is https://HOST:PORT/1.0/operations/UUID, `certificate` that
 * server's (PEM); without one it must be known to the host's authorities. */
int migration_dial(struct migration_stream *stream, const char *url, const char *secret, const char *certificate,
                   struct error *err);

#endif
