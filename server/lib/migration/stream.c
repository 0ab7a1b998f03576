/* The queue between a carrier and the thread that reads; see stream.h. */
#include "stream.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

struct part {
    struct part *next;
    size_t len;
    bool message_end, run_end;
    uint8_t data[];
};

struct migration_stream {
    atomic_int refs;
    pthread_mutex_t lock; /* protects the fields below */
    pthread_cond_t changed;
    struct part *parts, **tail;
    size_t bytes;
    bool paused, lost, closed;
    const struct migration_carrier *carrier; /* NULL while not connected */
    void *ud;
    unsigned sending;  /* threads inside the carrier's functions; the last one closes it */
    struct part *read; /* the part that the reader is using */
};

struct migration_stream *migration_stream_new(void)
{
    struct migration_stream *stream = xcalloc(1, sizeof *stream);
    atomic_init(&stream->refs, 1);
    pthread_mutex_init(&stream->lock, NULL);
    pthread_condattr_t clock;
    pthread_condattr_init(&clock);
    pthread_condattr_setclock(&clock, CLOCK_MONOTONIC);
    pthread_cond_init(&stream->changed, &clock);
    pthread_condattr_destroy(&clock);
    stream->tail = &stream->parts;
    return stream;
}

struct migration_stream *migration_stream_ref(struct migration_stream *stream)
{
    atomic_fetch_add(&stream->refs, 1);
    return stream;
}

void migration_stream_unref(struct migration_stream *stream)
{
    if (stream == NULL || atomic_fetch_sub(&stream->refs, 1) != 1) {
        return;
    }
    covey_assert(stream->carrier == NULL);
    while (stream->parts != NULL) {
        struct part *next = stream->parts->next;
        free(stream->parts);
        stream->parts = next;
    }
    free(stream->read);
    pthread_cond_destroy(&stream->changed);
    pthread_mutex_destroy(&stream->lock);
    free(stream);
}

/* ---- the carrier's side ---- */

bool migration_stream_connect(struct migration_stream *stream, const struct migration_carrier *carrier, void *ud)
{
    pthread_mutex_lock(&stream->lock);
    const bool takes = !stream->closed && !stream->lost && stream->carrier == NULL;
    if (takes) {
        stream->carrier = carrier;
        stream->ud = ud;
        pthread_cond_broadcast(&stream->changed);
    }
    pthread_mutex_unlock(&stream->lock);
    return takes;
}

bool migration_stream_put(struct migration_stream *stream, const void *data, size_t len, bool message_end)
{
    struct part *part = xmalloc(sizeof *part + len);
    *part = (struct part){.len = len, .message_end = message_end, .run_end = data == NULL};
    if (data != NULL && len > 0) {
        memcpy(part->data, data, len);
    }
    pthread_mutex_lock(&stream->lock);
    *stream->tail = part;
    stream->tail = &part->next;
    stream->bytes += len;
    /* The stream stays paused until `resume`, which alone wakes the carrier. The reader may have taken data since the
     * put that found the queue full. */
    stream->paused = !stream->closed && (stream->paused || stream->bytes > MIGRATION_QUEUE_BYTES_MAX);
    const bool room = !stream->paused;
    pthread_cond_broadcast(&stream->changed);
    pthread_mutex_unlock(&stream->lock);
    return room;
}

void migration_stream_lost(struct migration_stream *stream)
{
    pthread_mutex_lock(&stream->lock);
    stream->lost = true;
    pthread_cond_broadcast(&stream->changed);
    pthread_mutex_unlock(&stream->lock);
}

/* ---- the reader's and the writer's side ---- */

static void wait_until(struct migration_stream *stream, int64_t until_ms)
{
    struct timespec until = {until_ms / 1000, until_ms % 1000 * 1000000};
    pthread_cond_timedwait(&stream->changed, &stream->lock, &until);
}

static int stream_error(struct error *err)
{
    return error_set(err, STATUS_UNAVAILABLE, "The connection to the other server broke off");
}

int migration_stream_wait(struct migration_stream *stream, int64_t until_ms, struct error *err)
{
    pthread_mutex_lock(&stream->lock);
    while (stream->carrier == NULL && !stream->closed && !stream->lost && time_mono_ms() < until_ms) {
        wait_until(stream, until_ms);
    }
    const bool there = stream->carrier != NULL, over = stream->closed || stream->lost;
    pthread_mutex_unlock(&stream->lock);
    return there  ? STATUS_OK
           : over ? stream_error(err)
                  : error_set(err, STATUS_DEADLINE_EXCEEDED, "Timed out waiting for migration connections");
}

/* Releases the lock. The last thread to leave closes the carrier. */
static void leave_locked(struct migration_stream *stream)
{
    const struct migration_carrier *carrier = NULL;
    void *ud = stream->ud;
    if (stream->closed && stream->sending == 0) {
        carrier = stream->carrier;
        stream->carrier = NULL;
    }
    pthread_mutex_unlock(&stream->lock);
    if (carrier != NULL) {
        carrier->close(ud);
    }
}

static int await_part(struct migration_stream *stream, struct error *err)
{
    free(stream->read);
    pthread_mutex_lock(&stream->lock);
    while (stream->parts == NULL && !stream->closed && !stream->lost) {
        pthread_cond_wait(&stream->changed, &stream->lock);
    }
    struct part *part = stream->closed ? NULL : stream->parts;
    if (part != NULL) {
        stream->parts = part->next;
        stream->tail = part->next != NULL ? stream->tail : &stream->parts;
        stream->bytes -= part->len;
    }
    stream->read = part;
    if (stream->paused && stream->bytes < MIGRATION_QUEUE_BYTES_MAX / 2 && stream->carrier != NULL) {
        const struct migration_carrier *carrier = stream->carrier;
        stream->paused = false;
        stream->sending++; /* keeps the carrier open */
        pthread_mutex_unlock(&stream->lock);
        carrier->resume(stream->ud);
        pthread_mutex_lock(&stream->lock);
        stream->sending--;
    }
    leave_locked(stream);
    return part != NULL ? STATUS_OK : stream_error(err);
}

int migration_stream_read(struct migration_stream *stream, const uint8_t **data, size_t *len, struct error *err)
{
    do {
        if (await_part(stream, err) != STATUS_OK) {
            return (int)err->code;
        }
    } while (stream->read->len == 0 && !stream->read->run_end);
    *data = stream->read->data;
    *len = stream->read->len;
    return STATUS_OK;
}

int migration_stream_read_message(struct migration_stream *stream, struct buf *out, struct error *err)
{
    do {
        if (await_part(stream, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (stream->read->run_end || out->len + stream->read->len > MIGRATION_MESSAGE_BYTES_MAX) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "The other server does not speak the migration protocol");
        }
        buf_add(out, stream->read->data, stream->read->len);
    } while (!stream->read->message_end);
    return STATUS_OK;
}

int migration_stream_write(struct migration_stream *stream, const void *data, size_t len, struct error *err)
{
    pthread_mutex_lock(&stream->lock);
    const struct migration_carrier *carrier = stream->closed ? NULL : stream->carrier;
    stream->sending += carrier != NULL;
    pthread_mutex_unlock(&stream->lock);
    if (carrier == NULL) {
        return stream_error(err);
    }
    int status = carrier->send(stream->ud, data, len, err);
    pthread_mutex_lock(&stream->lock);
    stream->sending--;
    leave_locked(stream);
    return status;
}

void migration_stream_close(struct migration_stream *stream)
{
    pthread_mutex_lock(&stream->lock);
    stream->closed = true;
    pthread_cond_broadcast(&stream->changed);
    leave_locked(stream);
}
