/*
 * Runs placement scriptlets for the daemon, each in a new covey-scriptlet that is gone afterwards: whatever it does, the
 * daemon loses a bounded time. At most RUNNER_CHILDREN_MAX run at a time, others wait.
 */
#ifndef COVEY_SERVER_SCRIPTLET_RUNNER_H
#define COVEY_SERVER_SCRIPTLET_RUNNER_H

#include "proto/core/core.h"
#include "wire.h"

enum {
    RUNNER_TIME_MS = 5000,       /* of one evaluation, by the wall clock */
    RUNNER_SLACK_MS = 1000,      /* for its start and end, and for the answer to a last question */
    RUNNER_QUEUE_MS = 60 * 1000, /* how long one waits for others to end */
    RUNNER_CHILDREN_MAX = 16,
    RUNNER_LOG_LINES_MAX = 200, /* further ones are counted */
};

/* An argument that a function was called with. */
struct scriptlet_argument {
    enum scriptlet_given given;
    const char *text; /* "" unless GIVEN_TEXT */
};

struct scriptlet_run {
    const char *source;
    const struct buf *arguments; /* a value (values.h) for each parameter of the entry */
    unsigned time_ms;            /* 0: RUNNER_TIME_MS */
    void *payload;
    /* Answers a function by writing one value, or refuses with err->text. */
    int (*answer)(void *payload, enum scriptlet_function function, const struct scriptlet_argument *arguments,
                  struct buf *value, struct error *err);
    void (*line)(void *payload, enum scriptlet_level level, const char *text);
    bool (*gone)(void *payload); /* nobody waits for it any more; may be NULL */
};

/*
 * Runs it to its end. INVALID_ARGUMENT when the scriptlet failed, with the reason in one line ("Failed to run: fail: no"); *where,
 * when not NULL, then gets the calls that led there, to be freed. FAILED_PRECONDITION when the text is no placement scriptlet, as
 * scriptlet_check() would say. Other codes: the child did not do its work. Thread: any that may block.
 */
int scriptlet_run(const struct scriptlet_run *run, char **where, struct error *err);

/* Whether the text may be configured: FAILED_PRECONDITION with the reason, which begins with a position where it has one. */
int scriptlet_check(const char *source, struct error *err);

#endif
