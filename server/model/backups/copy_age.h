/* The age of a backup, a replica or a snapshot. A copy made under a wrong clock must never look fresh. Pure. */
#ifndef COVEY_SERVER_MODEL_COPY_AGE_H
#define COVEY_SERVER_MODEL_COPY_AGE_H

#include <stdint.h>

/* Whether the time is further ahead than the clocks of two leaders may differ. */
bool copy_is_future(int64_t copy_ns, int64_t now_ns);
/* A copy from the future may be of any age, so it gets that of its original, which was created at `created_ns`. If that
 * time is unknown (0) or in the future too, the age counts from 1970. */
int64_t copy_age_s(int64_t copy_ns, int64_t created_ns, int64_t now_ns);

#endif
