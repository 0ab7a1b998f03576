/* See trim.h. */
#include "trim.h"

#include "packed.h"
#include "rpc_private.h"
#include <malloc.h>

enum {
    TRIM_RESPONSE_BYTES_MIN = 1 << 20,
    TRIM_DELAY_MS = 1000, /* responses in quick succession reuse the memory */
};

static atomic_bool scheduled;

/* The allocator unmaps a long buffer at once, and the next response would take a page fault for each of its pages. */
static struct {
    pthread_mutex_t lock; /* protects the rest */
    size_t count;
    struct buf buffers[RPC_LIST_BUFFERS_MAX];
} spare = {.lock = PTHREAD_MUTEX_INITIALIZER};

void trim__release_buffer(struct buf *buffer)
{
    pthread_mutex_lock(&spare.lock);
    if (buffer->cap >= TRIM_RESPONSE_BYTES_MIN && spare.count < RPC_LIST_BUFFERS_MAX && atomic_load(&scheduled)) {
        buffer->data[0] = '\0';
        spare.buffers[spare.count++] = (struct buf){.data = buffer->data, .cap = buffer->cap};
        *buffer = (struct buf){0};
    }
    pthread_mutex_unlock(&spare.lock);
    buf_free(buffer);
}

struct buf trim__reuse_buffer(void)
{
    pthread_mutex_lock(&spare.lock);
    const struct buf buffer = spare.count > 0 ? spare.buffers[--spare.count] : (struct buf){0};
    pthread_mutex_unlock(&spare.lock);
    return buffer;
}

static void trim(struct task *task)
{
    atomic_store(&scheduled, false); /* first, so that no buffer is kept after the next line */
    for (size_t i = 0; i < RPC_LIST_BUFFERS_MAX; i++) {
        struct buf unused = trim__reuse_buffer();
        buf_free(&unused);
    }
    malloc_trim(0);
}

void trim__after_response(size_t bytes)
{
    static struct task task = {.run = trim};
    if (bytes >= TRIM_RESPONSE_BYTES_MIN && !atomic_exchange(&scheduled, true)) {
        pool_submit_later(rpc__pool_public, &task, TRIM_DELAY_MS);
    }
}
