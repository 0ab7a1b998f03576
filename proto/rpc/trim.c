/* See trim.h. */
#include "trim.h"

#include "rpc_private.h"
#include <malloc.h>

enum {
    TRIM_RESPONSE_BYTES_MIN = 1 << 20,
    TRIM_DELAY_MS = 1000, /* responses in quick succession reuse the memory */
};

static atomic_bool scheduled;

static void trim(struct task *task)
{
    atomic_store(&scheduled, false);
    malloc_trim(0);
}

void trim__after_response(size_t bytes)
{
    static struct task task = {.run = trim};
    if (bytes >= TRIM_RESPONSE_BYTES_MIN && !atomic_exchange(&scheduled, true)) {
        pool_submit_later(rpc__pool_public, &task, TRIM_DELAY_MS);
    }
}
