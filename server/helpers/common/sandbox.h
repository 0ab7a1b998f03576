/* Runs a program of the host, such as rsync or qemu-img, on untrusted input. It has no network, its own PID namespace,
 * and a root directory with only a read-only /usr and what the caller attaches. Every function may block. */
#ifndef COVEY_HELPERS_COMMON_SANDBOX_H
#define COVEY_HELPERS_COMMON_SANDBOX_H

#include "proto/core/core.h"
#include "proto/core/program.h"
#include <sys/types.h>

struct sandbox {
    int64_t memory_bytes; /* the address space of each process */
    /* Runs in the new root directory before the host's mounts are detached, and calls sandbox__attach(). */
    int (*attach)(const void *ud, struct error *err);
    /* Drops privileges and executes the program, with `messages` as its error output. Returns only after a failure. */
    int (*execute)(const void *ud, int messages, struct error *err);
    /* Optional. Runs in the caller several times a second; an error kills the program. */
    int (*watch)(const void *ud, struct error *err);
    const void *ud;

    /* The rest is set by sandbox__start() and sandbox__wait(). */
    pid_t pid;
    int messages;
    int wait_status;
    char cause[PROGRAM_CAUSE_BYTES]; /* from the program's messages */
};

/* Returns a private copy of the mounts at an open file or directory, or -1. Call it before sandbox__start(). */
int sandbox__clone(int file);
/* Mounts the result of sandbox__clone() at `name` in the new root directory. */
int sandbox__attach(int tree, const char *name, bool read_only, struct error *err);

/* After success, call sandbox__wait(). */
int sandbox__start(struct sandbox *sandbox, struct error *err);
/* Waits for the program. Fails only with the error of `watch`; the program's own result is in `sandbox`. */
int sandbox__wait(struct sandbox *sandbox, struct error *err);

#endif
