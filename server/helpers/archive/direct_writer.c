/* See direct_writer.h. The caller's thread reads into a ring of blocks, and another thread writes them. So the sender
 * does not wait while the disk flushes its cache (../common/writeback.c), and the disk does not wait for the sender. */
#include "direct_writer.h"
#include "archive_io.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

enum {
    BLOCK_BYTES = 2 << 20, /* a huge page, which is contiguous and so needs only one disk request */
    BLOCKS = 16,
    ALIGNED = 4096, /* an alignment that every disk accepts */
};

struct direct_writer {
    char *room;

    pthread_mutex_t lock; /* protects the next fields; the writer owns the blocks from `written` to `filled` */
    pthread_cond_t changed;
    size_t lengths[BLOCKS];
    unsigned filled, written; /* total numbers of blocks */
    bool over;                /* no more blocks will come */
    int failed;               /* the errno with which the writer stopped */

    /* used by the writer */
    int file;
    int64_t offset;
    bool cached; /* the file system does not support direct I/O */
};

static struct direct_writer *create_writer(void)
{
    struct direct_writer *writer = NULL;
    void *room = NULL;
    if (posix_memalign(&room, BLOCK_BYTES, (size_t)BLOCKS * BLOCK_BYTES) != 0) {
        core_oom();
    }
    (void)madvise(room, (size_t)BLOCKS * BLOCK_BYTES, MADV_HUGEPAGE); /* only affects speed */
    writer = xcalloc(1, sizeof(*writer));
    writer->room = room;
    pthread_mutex_init(&writer->lock, NULL);
    pthread_cond_init(&writer->changed, NULL);
    return writer;
}

void direct_writer_free(struct direct_writer *writer)
{
    if (writer) {
        pthread_cond_destroy(&writer->changed);
        pthread_mutex_destroy(&writer->lock);
        free(writer->room);
        free(writer);
    }
}

/* ---- the writer ---- */

/* Writes a whole block, which is page-aligned in memory if its file offset is. Returns 0 or an errno. */
static int write_block(struct direct_writer *to, const char *data, size_t len)
{
    while (len > 0) {
        const size_t whole = len - len % ALIGNED;
        bool direct = !to->cached && to->offset % ALIGNED == 0 && whole > 0;
        if (fcntl(to->file, F_SETFL, direct ? O_DIRECT : 0) < 0) {
            to->cached = true;
            direct = false;
        }
        const ssize_t n = pwrite(to->file, data, direct ? whole : len, to->offset);
        if (n < 0 && direct && errno == EINVAL) {
            to->cached = true;
        } else if (n < 0 && errno != EINTR) {
            return errno;
        }
        data += n > 0 ? n : 0;
        len -= n > 0 ? (size_t)n : 0;
        to->offset += n > 0 ? n : 0;
    }
    return 0;
}

static void *write_blocks(void *ud)
{
    struct direct_writer *to = ud;
    pthread_mutex_lock(&to->lock);
    while (to->failed == 0) {
        while (to->written == to->filled && !to->over) {
            pthread_cond_wait(&to->changed, &to->lock);
        }
        if (to->written == to->filled) {
            break;
        }
        const unsigned block = to->written % BLOCKS;
        const size_t len = to->lengths[block];
        pthread_mutex_unlock(&to->lock);
        const int failed = write_block(to, to->room + (size_t)block * BLOCK_BYTES, len);
        pthread_mutex_lock(&to->lock);
        to->failed = failed;
        to->written++;
        pthread_cond_signal(&to->changed);
    }
    pthread_mutex_unlock(&to->lock);
    return NULL;
}

/* ---- the reader ---- */

/* Returns a free block, or NULL if the writer has failed. */
static char *next_block(struct direct_writer *to)
{
    pthread_mutex_lock(&to->lock);
    while (to->filled - to->written == BLOCKS && to->failed == 0) {
        pthread_cond_wait(&to->changed, &to->lock);
    }
    char *block = to->failed == 0 ? to->room + (size_t)(to->filled % BLOCKS) * BLOCK_BYTES : NULL;
    pthread_mutex_unlock(&to->lock);
    return block;
}

static void submit_block(struct direct_writer *to, size_t len, bool over)
{
    pthread_mutex_lock(&to->lock);
    if (len > 0) {
        to->lengths[to->filled++ % BLOCKS] = len;
    }
    to->over = over;
    pthread_cond_signal(&to->changed);
    pthread_mutex_unlock(&to->lock);
}

static int read_block(int stream, char *block, size_t len, struct error *err)
{
    for (size_t done = 0; done < len;) {
        const ssize_t n = read(stream, block + done, len - done);
        if (n == 0) {
            return error_set(err, STATUS_DATA_LOSS, "The file shrank while it was being copied");
        }
        if (n < 0 && errno != EINTR) {
            return error_errno(err, errno, "Failed to read the transfer");
        }
        done += n > 0 ? (size_t)n : 0;
    }
    return STATUS_OK;
}

static int read_blocks(struct direct_writer *to, int stream, int64_t offset, int64_t size, int64_t *unchecked,
                       struct error *err)
{
    while (size > 0) {
        char *block = next_block(to);
        if (!block) {
            return STATUS_OK; /* the caller reports the writer's error */
        }
        int64_t len = BLOCK_BYTES - offset % ALIGNED; /* aligns all later blocks for direct I/O */
        len = len < size ? len : size;
        if (read_block(stream, block, (size_t)len, err) || helper__check_space(unchecked, len, err)) {
            return (int)err->code;
        }
        submit_block(to, (size_t)len, false);
        offset += len;
        size -= len;
    }
    return STATUS_OK;
}

int direct_writer_copy(struct direct_writer **writer, int stream, int file, int64_t offset, int64_t size,
                       int64_t *unchecked, struct error *err)
{
    struct direct_writer *to = *writer ? *writer : create_writer();
    pthread_t thread;
    *writer = to;
    to->filled = to->written = 0;
    to->over = to->cached = false;
    to->failed = 0;
    to->file = file;
    to->offset = offset;
    const int refused = pthread_create(&thread, NULL, write_blocks, to);
    if (refused != 0) {
        return error_errno(err, refused, "Failed to start a thread");
    }
    const int status = read_blocks(to, stream, offset, size, unchecked, err);
    submit_block(to, 0, true);
    pthread_join(thread, NULL);
    if (status != STATUS_OK || to->failed == 0) {
        return status;
    }
    return error_errno(err, to->failed, "Failed to write the file");
}
