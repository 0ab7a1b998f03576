/* Reads the other end's messages on `control` while files travel on `fs`. */
#ifndef COVEY_SERVER_MIGRATION_WATCH_H
#define COVEY_SERVER_MIGRATION_WATCH_H

#include "stream.h"
#include <pthread.h>
#include <semaphore.h>

struct migration_watch { /* initialize with {0} */
    struct migration_stream *control, *fs;
    bool sends; /* this side sends, so the other's outcome confirms that everything has arrived */
    bool runs;
    pthread_t thread;
    sem_t ended;
    struct error theirs;
};

/* From now on, only the watch reads `control`. It closes `fs` when the other end aborts or disconnects. If a client
 * relays the streams, `fs` would otherwise stay open and its reader would wait forever. */
int migration_watch_begin(struct migration_watch *watch, struct migration_stream *control, struct migration_stream *fs,
                          bool sends, struct error *err);
/* `status` and `err` are the result of this side's work. After a success, a sender waits for the other's outcome. If
 * the other side caused the failure, returns its reason. */
int migration_watch_end(struct migration_watch *watch, int status, struct error *err);

#endif
