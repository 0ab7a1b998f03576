/* See disk_writer.h. The caller fills one batch while the thread writes the other. */
#include "disk_writer.h"

#include "direct_io.h"
#include "server/agent/system/threads.h"
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    BATCH_BYTES = 4 << 20,
    FLUSH_BYTES = 16 << 20,
    BATCH_CHANGES_MAX = 1024,
    GATHER_MS = 10,     /* a batch that is not full waits so long for more; after that, an idle disk is flushed */
    FLUSH_MS_MAX = 250, /* scattered writes take long to flush, although they have few bytes */
    ZEROS_BYTES = 64 << 10,
};

struct change {
    int64_t offset, length;
    uint8_t *data; /* in the batch; NULL for zeros */
};

struct batch {
    uint8_t *data;
    size_t used, count;
    struct change changes[BATCH_CHANGES_MAX];
};

struct disk_writer {
    int file;
    pthread_t thread;
    int64_t unflushed_bytes, flush_at_ms; /* the thread's own; the time is 0 while all is flushed */
    struct batch batches[2];
    struct waitable_lock lock; /* protects the rest */
    struct batch *filling;
    bool full, finishing, cancelled, ended;
    struct error result;
};

/* ---- the thread ---- */

static bool write_zeros(int file, int64_t offset, int64_t length)
{
    static uint8_t zeros[ZEROS_BYTES];
    if (fallocate(file, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, offset, length) == 0) {
        return true;
    }
    bool written = errno == EOPNOTSUPP;
    for (; written && length > 0; length -= ZEROS_BYTES, offset += ZEROS_BYTES) {
        written = direct_io__write(file, zeros, length < ZEROS_BYTES ? (size_t)length : ZEROS_BYTES, offset);
    }
    return written;
}

static int flush(struct disk_writer *writer, struct error *err)
{
    writer->unflushed_bytes = writer->flush_at_ms = 0;
    return fdatasync(writer->file) < 0 ? error_errno(err, errno, "The target failed to flush it") : STATUS_OK;
}

/* An empty batch means that the disk is idle. */
static int write_batch(struct disk_writer *writer, const struct batch *batch, struct error *err)
{
    for (const struct change *change = batch->changes; change < batch->changes + batch->count; change++) {
        if (change->data != NULL ? !direct_io__write(writer->file, change->data, (size_t)change->length, change->offset)
                                 : !write_zeros(writer->file, change->offset, change->length)) {
            return error_errno(err, errno, "The target failed to write to it");
        }
    }
    writer->unflushed_bytes += (int64_t)batch->used;
    if (writer->flush_at_ms == 0) {
        writer->flush_at_ms = time_mono_ms() + FLUSH_MS_MAX;
    }
    const bool due =
        batch->count == 0 || writer->unflushed_bytes >= FLUSH_BYTES || time_mono_ms() >= writer->flush_at_ms;
    return due ? flush(writer, err) : STATUS_OK;
}

/* Returns NULL when nothing more is to be written. */
static struct batch *take_batch(struct disk_writer *writer)
{
    pthread_mutex_lock(&writer->lock.mutex);
    struct batch *batch = writer->filling;
    while (batch->count == 0 && writer->flush_at_ms == 0 && !writer->finishing) {
        pthread_cond_wait(&writer->lock.changed, &writer->lock.mutex);
    }
    const int64_t until = time_mono_ms() + GATHER_MS;
    for (int64_t left = GATHER_MS; left > 0 && !writer->full && !writer->finishing; left = until - time_mono_ms()) {
        waitable_lock_wait(&writer->lock, left);
    }
    writer->filling = &writer->batches[batch == &writer->batches[0]];
    writer->filling->used = writer->filling->count = 0;
    writer->full = false;
    const bool done = writer->cancelled || (writer->finishing && batch->count == 0);
    pthread_cond_broadcast(&writer->lock.changed);
    pthread_mutex_unlock(&writer->lock.mutex);
    return done ? NULL : batch;
}

static void *run_writer(void *ud)
{
    struct disk_writer *writer = ud;
    struct error result = ERROR_INIT;
    for (const struct batch *batch; (batch = take_batch(writer)) != NULL;) {
        if (write_batch(writer, batch, &result) != STATUS_OK) {
            break;
        }
    }
    pthread_mutex_lock(&writer->lock.mutex);
    writer->result = result;
    writer->ended = true;
    pthread_cond_broadcast(&writer->lock.changed);
    pthread_mutex_unlock(&writer->lock.mutex);
    return NULL;
}

/* ---- the queue ---- */

/* With the lock. Returns a batch with space for a change and some data, or NULL with the thread's error. */
static struct batch *await_space(struct disk_writer *writer, struct error *err)
{
    covey_assert(!writer->finishing);
    while (!writer->ended &&
           (writer->filling->count == BATCH_CHANGES_MAX || writer->filling->used > BATCH_BYTES - DIRECT_IO_ALIGNMENT)) {
        writer->full = true;
        pthread_cond_broadcast(&writer->lock.changed);
        pthread_cond_wait(&writer->lock.changed, &writer->lock.mutex);
    }
    if (writer->ended) {
        *err = writer->result;
        return NULL;
    }
    if (writer->filling->count == 0) {
        pthread_cond_broadcast(&writer->lock.changed);
    }
    return writer->filling;
}

/* Returns how many of the bytes have fitted. */
static size_t add_data(struct batch *batch, int64_t offset, const uint8_t *data, size_t length)
{
    struct change *change = &batch->changes[batch->count > 0 ? batch->count - 1 : 0];
    if (batch->count == 0 || change->data == NULL || change->offset + change->length != offset) {
        batch->used += ((size_t)offset - batch->used) % DIRECT_IO_ALIGNMENT;
        change = &batch->changes[batch->count++];
        *change = (struct change){offset, 0, batch->data + batch->used};
    }
    const size_t fitting = length < BATCH_BYTES - batch->used ? length : BATCH_BYTES - batch->used;
    memcpy(batch->data + batch->used, data, fitting);
    batch->used += fitting;
    change->length += (int64_t)fitting;
    return fitting;
}

int disk_writer__write(struct disk_writer *writer, int64_t offset, const uint8_t *data, size_t length,
                       struct error *err)
{
    size_t done = 0;
    pthread_mutex_lock(&writer->lock.mutex);
    for (struct batch *batch; done < length && (batch = await_space(writer, err)) != NULL;) {
        done += add_data(batch, offset + (int64_t)done, data + done, length - done);
    }
    pthread_mutex_unlock(&writer->lock.mutex);
    return done == length ? STATUS_OK : (int)err->code;
}

int disk_writer__zero(struct disk_writer *writer, int64_t offset, int64_t length, struct error *err)
{
    pthread_mutex_lock(&writer->lock.mutex);
    struct batch *batch = await_space(writer, err);
    if (batch != NULL && length > 0) {
        batch->changes[batch->count++] = (struct change){offset, length, NULL};
    }
    pthread_mutex_unlock(&writer->lock.mutex);
    return batch != NULL ? STATUS_OK : (int)err->code;
}

/* ---- the writer ---- */

static void free_writer(struct disk_writer *writer)
{
    direct_io__free(writer->batches[0].data, (size_t)2 * BATCH_BYTES);
    waitable_lock_destroy(&writer->lock);
    free(writer);
}

struct disk_writer *disk_writer__create(int file, struct error *err)
{
    struct disk_writer *writer = xcalloc(1, sizeof *writer);
    writer->file = file;
    writer->batches[0].data = direct_io__allocate((size_t)2 * BATCH_BYTES);
    writer->batches[1].data = writer->batches[0].data + BATCH_BYTES;
    writer->filling = &writer->batches[0];
    waitable_lock_init(&writer->lock);
    const int reason = pthread_create(&writer->thread, NULL, run_writer, writer);
    if (reason != 0) {
        free_writer(writer);
        error_set(err, STATUS_RESOURCE_EXHAUSTED, "Failed to start a thread: %s", strerror(reason));
        return NULL;
    }
    return writer;
}

static void end_thread(struct disk_writer *writer, bool cancelled)
{
    pthread_mutex_lock(&writer->lock.mutex);
    const bool joined = writer->finishing;
    writer->finishing = true;
    writer->cancelled = cancelled;
    pthread_cond_broadcast(&writer->lock.changed);
    pthread_mutex_unlock(&writer->lock.mutex);
    if (!joined) {
        pthread_join(writer->thread, NULL);
    }
}

int disk_writer__finish(struct disk_writer *writer, struct error *err)
{
    end_thread(writer, false);
    if (writer->result.code != STATUS_OK) {
        *err = writer->result;
        return (int)err->code;
    }
    return flush(writer, err);
}

void disk_writer__destroy(struct disk_writer *writer)
{
    end_thread(writer, true);
    free_writer(writer);
}
