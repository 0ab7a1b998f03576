/* See later.h. */
#include "later.h"

#include "rpc_private.h"
#include <stdlib.h>

struct delayed_run {
    struct task task; /* first, so that the task is the whole */
    void (*run)(void *ud);
    void *ud;
};

static void run_delayed(struct task *task)
{
    struct delayed_run *delayed = (struct delayed_run *)task;
    delayed->run(delayed->ud);
    free(delayed);
}

void rpc_run_later(int64_t delay_ms, void (*run)(void *ud), void *ud)
{
    struct delayed_run *delayed = xmalloc(sizeof *delayed);
    *delayed = (struct delayed_run){.task.run = run_delayed, .run = run, .ud = ud};
    pool_submit_later(rpc__pool_agent, &delayed->task, delay_ms);
}
