/* process_run() of core.h, for a caller that may lose interest before the time limit. */
#ifndef COVEY_CORE_PROCESS_H
#define COVEY_CORE_PROCESS_H

#include "core.h"

struct process_limit {
    int64_t timeout_ms;
    /* For a program that waits for a server: up to this much of the time in which its main thread runs or waits for a
     * CPU does not count, so that a loaded host is not mistaken for a silent server. */
    int64_t cpu_grace_ms;
    /* NULL, or called at least once a second with the program's start by time_mono_ms(). If it returns false, the
     * program is killed, and the result is STATUS_CANCELLED. No process of such a program's group outlives the call,
     * or the death of the caller. */
    bool (*may_continue)(int64_t started_ms);
};

int process_run_limited(const char *const argv[], const char *const envp[], const char *input, size_t out_max,
                        struct process_limit limit, struct process_result *result, struct error *err);

#endif
