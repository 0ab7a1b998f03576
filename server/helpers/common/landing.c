/* See landing.h. The caller's thread reads into blocks that lie in a ring, another one writes them: neither does the sender
 * wait for the disk, which does nothing else while it empties its own cache (early.c), nor the disk for the sender. */
#include "landing.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

enum {
    BLOCK_BYTES = 2 << 20, /* a huge page: a disk takes one piece at a time, and pages of 4 KiB may lie anywhere */
    BLOCKS = 16,
    ALIGNED = 4096, /* what every disk takes */
};

struct landing {
    char *room;

    pthread_mutex_t lock; /* protects the following; the blocks between `written` and `filled` are the writer's */
    pthread_cond_t changed;
    size_t lengths[BLOCKS];
    unsigned filled, written; /* blocks, ever */
    bool over;                /* no more blocks come */
    int failed;               /* errno of the writer, which has ended */

    /* the writer's */
    int file;
    int64_t offset;
    bool cached; /* this file system has no other way */
};

static struct landing *landing_new(void)
{
    struct landing *landing = NULL;
    void *room = NULL;
    if (posix_memalign(&room, BLOCK_BYTES, (size_t)BLOCKS * BLOCK_BYTES) != 0) {
        core_oom();
    }
    (void)madvise(room, (size_t)BLOCKS * BLOCK_BYTES, MADV_HUGEPAGE); /* slower without */
    landing = xcalloc(1, sizeof(*landing));
    landing->room = room;
    pthread_mutex_init(&landing->lock, NULL);
    pthread_cond_init(&landing->changed, NULL);
    return landing;
}

void landing_free(struct landing *landing)
{
    if (landing) {
        pthread_cond_destroy(&landing->changed);
        pthread_mutex_destroy(&landing->lock);
        free(landing->room);
        free(landing);
    }
}

/* ---- the writer ---- */

/* All of a block, which begins at a page's start when its place in the file does. 0 or errno. */
static int write_block(struct landing *to, const char *data, size_t len)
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
    struct landing *to = ud;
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

/* A block that may be filled, or NULL: the writer has failed. */
static char *next_block(struct landing *to)
{
    pthread_mutex_lock(&to->lock);
    while (to->filled - to->written == BLOCKS && to->failed == 0) {
        pthread_cond_wait(&to->changed, &to->lock);
    }
    char *block = to->failed == 0 ? to->room + (size_t)(to->filled % BLOCKS) * BLOCK_BYTES : NULL;
    pthread_mutex_unlock(&to->lock);
    return block;
}

static void hand_over(struct landing *to, size_t len, bool over)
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
            return error_set(err, STATUS_DATA_LOSS, "The file is shorter than it was");
        }
        if (n < 0 && errno != EINTR) {
            return error_errno(err, errno, "Failed to read the transfer");
        }
        done += n > 0 ? (size_t)n : 0;
    }
    return STATUS_OK;
}

static int read_blocks(struct landing *to, int stream, int64_t offset, int64_t size, int64_t *unchecked,
                       struct error *err)
{
    int status = STATUS_OK;
    while (status == STATUS_OK && size > 0) {
        char *block = next_block(to);
        if (!block) {
            break;
        }
        int64_t len = BLOCK_BYTES - offset % ALIGNED; /* from the second on they begin where direct writing can */
        len = len < size ? len : size;
        status = read_block(stream, block, (size_t)len, err);
        status = status == STATUS_OK ? helper__check_space(unchecked, len, err) : status;
        if (status == STATUS_OK) {
            hand_over(to, (size_t)len, false);
        }
        offset += len;
        size -= len;
    }
    return status;
}

int landing_copy(struct landing **landing, int stream, int file, int64_t offset, int64_t size, int64_t *unchecked,
                 struct error *err)
{
    struct landing *to = *landing ? *landing : landing_new();
    pthread_t writer;
    *landing = to;
    to->filled = to->written = 0;
    to->over = to->cached = false;
    to->failed = 0;
    to->file = file;
    to->offset = offset;
    const int refused = pthread_create(&writer, NULL, write_blocks, to);
    if (refused != 0) {
        return error_errno(err, refused, "Failed to start a thread");
    }
    const int status = read_blocks(to, stream, offset, size, unchecked, err);
    hand_over(to, 0, true);
    pthread_join(writer, NULL);
    return status == STATUS_OK && to->failed != 0 ? error_errno(err, to->failed, "Failed to write the file") : status;
}
