/* Runs a helper on one end of a pipe while the caller uses the other, for data that is too large for a response. */
#ifndef COVEY_SERVER_AGENT_SYSTEM_WORKER_H
#define COVEY_SERVER_AGENT_SYSTEM_WORKER_H

#include "specs.h"
#include <jansson.h>

typedef int (*worker_program)(struct host *host, const char *command, json_t *in, int64_t timeout_ms, json_t **out,
                              struct error *err);

struct worker {
    struct host *host;
    worker_program run;
    const char *command;
    json_t *in, *out;
    struct rpc_call *followed;   /* see helper_cancel.h */
    _Atomic int64_t deadline_ms; /* of the helper */
    pthread_t thread;
    int theirs, ours; /* `theirs` is closed when the helper exits, which wakes a thread that waits on `ours` */
    int status;
    struct error err;
};

/* Starts the command, which finds its end of the pipe in the field "stream". Takes `in`; NULL is reported as text that
 * is not UTF-8. With `writes`, the helper writes and the caller reads. After success, call worker__end(). */
int worker__start(struct worker *worker, struct host *host, const char *command, json_t *in, bool writes,
                  struct error *err);
/* The same for a program other than covey-instance and covey-archive. */
int worker__start_program(struct worker *worker, worker_program run, struct host *host, const char *command, json_t *in,
                          bool writes, struct error *err);
/* Before worker__end(), if the caller has given up: the helper and its children are killed unless it exits in time. */
void worker__cancel(struct worker *worker, int64_t grace_ms);
/* Closes the caller's end and waits for the helper. Returns its error, or its response, which the caller releases. */
int worker__end(struct worker *worker, json_t **out, struct error *err);
/* Writes all of `data`. Returns -1 and sets errno on failure; EPIPE means that the reader has exited. */
int worker__write(int fd, const void *data, size_t len);

#endif
