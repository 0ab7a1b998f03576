/* Comparing secrets. Pure. */
#ifndef COVEY_CORE_SECRET_H
#define COVEY_CORE_SECRET_H

/* Whether `given` is the secret. The time depends only on the lengths. A NULL `secret` matches nothing. */
bool secret_equal(const char *secret, const char *given);

#endif
