/* Runs placement scriptlets for the daemon, each in a new covey-scriptlet process. Whatever a scriptlet does, it costs
 * the daemon only a bounded time. At most RUNNER_CHILDREN_MAX run at a time, and the others wait. */
#ifndef COVEY_SERVER_SCRIPTLET_RUNNER_H
#define COVEY_SERVER_SCRIPTLET_RUNNER_H

#include "proto/core/core.h"
#include "wire.h"

enum {
    RUNNER_TIME_MS = 5000,       /* wall time for one evaluation */
    RUNNER_SLACK_MS = 1000,      /* for starting and exiting, and for the answer to a last call */
    RUNNER_QUEUE_MS = 60 * 1000, /* the longest wait for a free slot */
    RUNNER_CHILDREN_MAX = 16,
    RUNNER_LOG_LINES_MAX = 200, /* further lines are only counted */
};

/* An argument that a function was called with. */
struct scriptlet_argument {
    enum scriptlet_given given;
    const char *text; /* "" unless GIVEN_TEXT */
};

struct scriptlet_run {
    const char *source;
    const struct buf *arguments; /* a value (values.h) for each parameter of the entry */
    unsigned time_ms;            /* 0 means RUNNER_TIME_MS */
    void *payload;
    /* Answers a function call by writing one value, or fails it with err->text. */
    int (*answer)(void *payload, enum scriptlet_function function, const struct scriptlet_argument *arguments,
                  struct buf *value, struct error *err);
    void (*line)(void *payload, enum scriptlet_level level, const char *text);
    bool (*gone)(void *payload); /* whether the caller has stopped waiting; may be NULL */
};

/* Runs a scriptlet to its end, on any thread that may block.
 * INVALID_ARGUMENT: the scriptlet failed, and the reason is one line ("Failed to run: fail: no"). If `where` is not
 * NULL, it gets the traceback, which the caller frees.
 * FAILED_PRECONDITION: the text is not a placement scriptlet, as scriptlet_check() would report.
 * Other codes: the child process failed. */
int scriptlet_run(const struct scriptlet_run *run, char **where, struct error *err);

/* Checks that the text may be configured. Returns FAILED_PRECONDITION with the reason, which begins with its position
 * if it has one. */
int scriptlet_check(const char *source, struct error *err);

#endif
