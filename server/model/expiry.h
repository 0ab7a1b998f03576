/* Expiry expressions such as "3H" or "1d 2H". Pure. */
#ifndef COVEY_SERVER_MODEL_EXPIRY_H
#define COVEY_SERVER_MODEL_EXPIRY_H

#include "proto/core/core.h"

/* Adds the expression to a time. Returns 0, or -1 if the expression is invalid. */
int expiry_add(const char *expression, int64_t from_ns, int64_t *out_ns);

#endif
