/* A replica may be updated every few seconds, so the lines about an ordinary transfer are for debugging. Tests add up
 * their sizes, and set COVEY_TEST_LOG_TRANSFERS to get them alone. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_TRANSFER_LOG_H
#define COVEY_SERVER_AGENT_TRANSFER_TRANSFER_LOG_H

#include "proto/core/core.h"
#include <stdlib.h>

#define log_transfer(...)                                                                                              \
    log_event(str_empty(getenv("COVEY_TEST_LOG_TRANSFERS")) ? LOG_LEVEL_DEBUG : LOG_LEVEL_INFO, __VA_ARGS__)

#endif
