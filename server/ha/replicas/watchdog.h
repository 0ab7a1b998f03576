/* The client of covey-watchdog, a separate process. server/helpers/watchdog/README.md describes its messages. Thread:
 * any; may block for seconds. */
#ifndef COVEY_SERVER_REPLICAS_WATCHDOG_H
#define COVEY_SERVER_REPLICAS_WATCHDOG_H

#include "proto/core/error.h"
#include <stddef.h>

enum { WATCHDOG_MESSAGE_BYTES_MAX = 64 << 10, WATCHDOG_ANSWER_BYTES = 2 * WATCHDOG_MESSAGE_BYTES_MAX + 64 };

int watchdog_start(struct error *err);
/* UNAVAILABLE if no watchdog runs. */
int watchdog_ask(const char *message, char *answer, size_t size, struct error *err);
/* Returns the container's flag in an answer, or 0 if it is not watched. */
char watchdog_flag(const char *answer, const char *container);

#endif
