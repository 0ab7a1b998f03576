/* Talking to covey-watchdog, a process beside this one (server/helpers/watchdog/README.md has its messages). Thread: any; may block
 * for seconds. */
#ifndef COVEY_SERVER_REPLICAS_WATCHDOG_H
#define COVEY_SERVER_REPLICAS_WATCHDOG_H

#include "proto/core/error.h"
#include <stddef.h>

enum { WATCHDOG_MESSAGE_BYTES_MAX = 64 << 10, WATCHDOG_ANSWER_BYTES = 2 * WATCHDOG_MESSAGE_BYTES_MAX + 64 };

int watchdog_start(struct error *err);
/* UNAVAILABLE: there is none. */
int watchdog_ask(const char *message, char *answer, size_t size, struct error *err);
/* The flag that an answer has for the container; 0: it is not watched. */
char watchdog_flag(const char *answer, const char *container);

#endif
