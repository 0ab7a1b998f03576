/* Scoped cleanup: a variable that is declared with AUTO is released when its scope ends, on every path.
 *
 *     AUTO(arena_clear) struct arena arena;
 *     arena_init(&arena);
 *     AUTO(free_memory) char *path = xasprintf(...);
 *     AUTO(close_descriptor) int fd = open(path, O_RDONLY | O_CLOEXEC);
 *
 * The function receives the variable's address. Initialize the variable before the first return, and do not jump over
 * its declaration with goto. */
#ifndef COVEY_CORE_CLEANUP_H
#define COVEY_CORE_CLEANUP_H

#include <errno.h>
#include <stdlib.h>
#include <unistd.h>

#define AUTO(release) __attribute__((cleanup(release)))

/* For a pointer to anything that free() releases. */
static inline void free_memory(void *variable)
{
    free(*(void **)variable);
}

/* For a file descriptor, or -1. Preserves errno. */
static inline void close_descriptor(const int *variable)
{
    const int saved = errno;
    if (*variable >= 0) {
        close(*variable);
    }
    errno = saved;
}

#endif
