/* Finds covey's helper programs, and starts programs. Any thread. */
#ifndef COVEY_PROTO_CORE_PROGRAM_H
#define COVEY_PROTO_CORE_PROGRAM_H

#include "error.h"
#include <stddef.h>
#include <sys/types.h>

/* Returns the path of one of covey's programs, which the caller frees, or NULL with FAILED_PRECONDITION. Searches
 * $COVEY_LIBEXEC, the directory of the running program, and libexec/covey in that directory and its parents. The last
 * rule covers both an installation and the build tree. */
char *program_find(const char *name, struct error *err);

enum {
    PROGRAM_FD_INHERIT = -1, /* the child keeps this process's descriptor of that number */
    PROGRAM_FD_NULL = -2,    /* the child gets /dev/null */
};

struct program {
    const char *path; /* NULL searches $PATH for argv[0], unless that contains a slash */
    const char *const *argv;
    const char *const *env; /* NULL passes this process's environment */
    /* fds[i] becomes the child's descriptor i. They are copied in order, so fds[i] must not be below i. All other
     * descriptors above 2 are closed, because libraries open some without FD_CLOEXEC. */
    const int *fds;
    size_t fd_count;
    bool isolated;    /* start a new process group, and reset ignored signals to their defaults */
    bool new_session; /* start a new session, which includes a new process group */
};

/* Starts the program with no signals blocked. Returns 0 or an errno value; the caller waits for *pid. Uses posix_spawn,
 * because a process with gRPC threads must not fork. */
int program_start(const struct program *program, pid_t *pid);

enum { PROGRAM_CAUSE_BYTES = 400 };
/* Extracts the cause from the messages of a program that has failed: the first line that is no banner, warning or usage
 * hint and, unless that reads like an error, the next line that does. `messages` may be NULL. Returns `out`, which is
 * empty if there is no message. */
const char *program_cause(const char *messages, char out[PROGRAM_CAUSE_BYTES]);

#endif
