/* What the other end says on `control` while files travel on `fs`. */
#ifndef COVEY_SERVER_MIGRATION_WATCH_H
#define COVEY_SERVER_MIGRATION_WATCH_H

#include "stream.h"
#include <pthread.h>

struct migration_watch { /* {0} before it begins */
    struct migration_stream *control, *fs;
    bool sends; /* we are the sender: the other's last word says that it has all */
    bool runs;
    pthread_t thread;
    struct error theirs;
};

/* From now on nobody else reads `control`. When the other end gives up or is gone, `fs` ends: between streams that a client passes on it would stay open,
 * and whoever reads it would wait for ever. */
int migration_watch_begin(struct migration_watch *watch, struct migration_stream *control, struct migration_stream *fs,
                          bool sends, struct error *err);
/* `status`: of our own work, with `err`. The sender waits for the other's last word, if all went well. Gives the other's reason, if that is why it did not. */
int migration_watch_end(struct migration_watch *watch, int status, struct error *err);

#endif
