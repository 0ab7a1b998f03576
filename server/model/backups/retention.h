/* Which scheduled backups of one instance, volume or database the keys backups.keep* select. The catalog applies this
 * rule, and keeps further ones (backup_catalog.h). Pure. */
#ifndef COVEY_SERVER_MODEL_RETENTION_H
#define COVEY_SERVER_MODEL_RETENTION_H

#include <stddef.h>
#include <stdint.h>

/* A backup stays if any of these keeps it. Periods without a backup do not count, so a pause deletes nothing. */
struct retention {
    int64_t last;                   /* the newest backups */
    int64_t daily, weekly, monthly; /* the newest backup of each of so many periods; weeks begin on Monday */
};

struct retained {
    int64_t created_ms;
    int64_t east_s;       /* local time minus UTC when it was created */
    bool keep;            /* the result */
    bool is_flawed;       /* damaged or incomplete; it displaces no backup that is not */
    bool is_future;       /* its time lies in the future; it displaces only others of that kind */
    bool is_inconsistent; /* it stands for its period only if that has no consistent backup */
};

/* `backups` begins with the one that was made last, which is always kept. Their times can be in any order. */
void retention_select(const struct retention *rule, struct retained *backups, size_t count);

#endif
