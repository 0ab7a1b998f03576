/* Which scheduled backups of one instance, volume or database are kept. Pure. */
#ifndef COVEY_SERVER_MODEL_RETENTION_H
#define COVEY_SERVER_MODEL_RETENTION_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* A backup stays if any of these keeps it. Periods without a backup do not count, so a pause deletes nothing. */
struct retention {
    int64_t last;                   /* the newest backups */
    int64_t daily, weekly, monthly; /* the newest backup of each of so many periods; weeks begin on Monday */
};

struct retained {
    int64_t created_ms;
    int64_t east_s; /* local time minus UTC when it was created */
    bool keep;      /* the result */
};

/* `backups` begins with the newest, which is always kept. */
void retention_select(const struct retention *rule, struct retained *backups, size_t count);
/* Also keeps those backups of a volume that belong to the backup of an instance, and therefore have its time. Sorts
 * `instances_ms`, the times of the instances' backups that exist. */
void retention_keep_sets(int64_t *instances_ms, size_t instance_count, struct retained *backups, size_t count);

#endif
