/* See parallel.h. */
#include "parallel.h"

#include <pthread.h>
#include <sched.h>
#include <sys/param.h>

struct helper_thread {
    pthread_t thread;
    void (*work)(void *ud, size_t index);
    void *ud;
    size_t index;
};

static void *helper_main(void *ud)
{
    const struct helper_thread *self = ud;
    self->work(self->ud, self->index);
    return NULL;
}

/* Returns how many threads were started. They are kept off this thread's core, because the kernel may otherwise queue
 * them there for longer than the work takes, although another core is idle. */
static size_t start_helpers(struct helper_thread *helpers, size_t count)
{
    cpu_set_t others;
    pthread_attr_t attributes;
    const int own = sched_getcpu();
    if (own < 0 || sched_getaffinity(0, sizeof others, &others) != 0 || pthread_attr_init(&attributes) != 0) {
        return 0;
    }
    CPU_CLR((size_t)own, &others);
    const size_t possible = MIN(count, (size_t)CPU_COUNT(&others));
    size_t started = 0;
    if (pthread_attr_setaffinity_np(&attributes, sizeof others, &others) == 0) {
        while (started < possible &&
               pthread_create(&helpers[started].thread, &attributes, helper_main, &helpers[started]) == 0) {
            started++;
        }
    }
    pthread_attr_destroy(&attributes);
    return started;
}

void parallel_run(size_t wanted, void (*work)(void *ud, size_t index), void *ud)
{
    struct helper_thread helpers[PARALLEL_THREADS_MAX - 1];
    for (size_t i = 0; i < PARALLEL_THREADS_MAX - 1; i++) {
        helpers[i] = (struct helper_thread){.work = work, .ud = ud, .index = i + 1};
    }
    const size_t started = wanted > 1 ? start_helpers(helpers, MIN(wanted, (size_t)PARALLEL_THREADS_MAX) - 1) : 0;
    work(ud, 0);
    for (size_t i = 0; i < started; i++) {
        pthread_join(helpers[i].thread, NULL);
    }
}
