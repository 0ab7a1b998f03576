/* Asks a host whether it is there. */
#ifndef COVEY_SERVER_EVACUATION_PING_H
#define COVEY_SERVER_EVACUATION_PING_H

#include "proto/core/error.h"
#include <stdbool.h>

enum { PING_TRIES = 3, PING_WAIT_MS = 400 }; /* one lost packet must not make a host dead */

/* ICMP echo to the host of a member's address ("10.0.0.1:8443", "[fd00::1]:8443", a name). *answers is only set on success; any failure means that nobody
 * could ask. Blocks at most PING_TRIES * PING_WAIT_MS, and for the look-up of a name. Needs CAP_NET_RAW. */
int host_answers(const char *address, bool *answers, struct error *err);

#endif
