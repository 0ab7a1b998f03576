/* See watch.h. The watch has its own thread between begin and end. */
#include "watch.h"

#include "offer.h"
#include <errno.h>
#include <time.h>
#include <unistd.h>

enum { REASON_S = 2 }; /* how long to wait for the reason if `fs` fails first */

static void *watch_main(void *ud)
{
    struct migration_watch *watch = ud;
    int status;
    do {
        status = migration_outcome_receive(watch->control, &watch->theirs);
    } while (status == STATUS_OK && !watch->sends);
    if (status != STATUS_OK) {
        migration_stream_close(watch->fs);
    }
    sem_post(&watch->ended);
    return NULL;
}

int migration_watch_begin(struct migration_watch *watch, struct migration_stream *control, struct migration_stream *fs,
                          bool sends, struct error *err)
{
    *watch = (struct migration_watch){.control = control, .fs = fs, .sends = sends, .theirs = ERROR_INIT};
    sem_init(&watch->ended, 0, 0);
    watch->runs = pthread_create(&watch->thread, NULL, watch_main, watch) == 0;
    return watch->runs ? STATUS_OK : error_set(err, STATUS_RESOURCE_EXHAUSTED, "Failed to start a thread");
}

int migration_watch_end(struct migration_watch *watch, int status, struct error *err)
{
    if (!watch->runs) {
        return status;
    }
    watch->runs = false;
    const bool last_word = status == STATUS_OK && watch->sends;
    const bool broke_off = status == STATUS_UNAVAILABLE || status == STATUS_DATA_LOSS;
    struct timespec until;
    clock_gettime(CLOCK_MONOTONIC, &until);
    until.tv_sec += broke_off ? REASON_S : 0;
    /* ThreadSanitizer does not know pthread_clockjoin_np(). */
    if (!last_word && TEMP_FAILURE_RETRY(sem_clockwait(&watch->ended, CLOCK_MONOTONIC, &until)) != 0) {
        migration_stream_close(watch->control);
    }
    pthread_join(watch->thread, NULL);
    sem_destroy(&watch->ended);
    if (watch->theirs.code != STATUS_OK &&
        (last_word || (broke_off && watch->theirs.code == STATUS_FAILED_PRECONDITION))) {
        *err = watch->theirs;
        return (int)err->code;
    }
    return status;
}
