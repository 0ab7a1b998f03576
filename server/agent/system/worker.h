/* A helper that works on one end of a pipe while we work on the other: for bytes that are too many for an answer. */
#ifndef COVEY_SERVER_HOST_WORKER_H
#define COVEY_SERVER_HOST_WORKER_H

#include "specs.h"
#include <jansson.h>

typedef int (*worker_program)(struct host *host, const char *command, json_t *in, int64_t timeout_ms, json_t **out,
                              struct error *err);

struct worker {
    struct host *host;
    worker_program run;
    const char *command;
    json_t *in, *out;
    pthread_t thread;
    int theirs, ours; /* theirs is closed when the helper has ended: whoever waits at ours wakes up */
    int status;
    struct error err;
};

/* Starts the command; the helper finds its end of the pipe by the field "stream". `in` is taken, NULL: it has a text that
 * is not UTF-8. `writes`: the helper writes to the pipe, we read. On success end it with worker__end. */
int worker__start(struct worker *worker, struct host *host, const char *command, json_t *in, bool writes,
                  struct error *err);
/* The same with another program than covey-instance. */
int worker__start_program(struct worker *worker, worker_program run, struct host *host, const char *command, json_t *in,
                          bool writes, struct error *err);
/* Closes our end and waits for the helper: its error, or its answer, which the caller releases. */
int worker__end(struct worker *worker, json_t **out, struct error *err);
/* Writes all; -1 when nobody reads any more (errno EPIPE), or another error of the descriptor. */
int worker__write(int fd, const void *data, size_t len);

#endif
