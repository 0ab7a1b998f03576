/* Processes that serve a device after the helper has answered. */
#ifndef COVEY_HELPERS_INSTANCE_CONTAINER_BACKGROUND_H
#define COVEY_HELPERS_INSTANCE_CONTAINER_BACKGROUND_H

#include "server/helpers/common/command.h"

/* Detaches a child: gives it its own session, sends its errors to the file "log", and locks the file "lock". */
int helper__detach(const json_t *in, struct error *err);

#endif
