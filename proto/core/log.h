/* A hook for code that forwards log lines. core.h declares the functions that write them. */
#ifndef COVEY_PROTO_CORE_LOG_H
#define COVEY_PROTO_CORE_LOG_H

#include "core.h"

/* Sets the one function that is called with every log line. Set it at startup. It runs on any thread, possibly with
 * locks held, so it must not log or wait. */
void log_hook(void (*fn)(enum log_level level, const char *event, const char *text));

#endif
