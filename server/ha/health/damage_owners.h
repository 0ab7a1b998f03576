/* Says whose the damaged files of a pool are, and how to get rid of them. Inside a transaction. */
#ifndef COVEY_SERVER_HEALTH_DAMAGE_OWNERS_H
#define COVEY_SERVER_HEALTH_DAMAGE_OWNERS_H

#include "disk_survey.h"
#include "server/model/advice.h"
#include "storage/sql.h"

struct damage_owners {
    const char *cause;  /* "", or sentences that begin with a space */
    Advice *deletions;  /* of snapshots, replicas and other copies; may be NULL */
    bool has_originals; /* an instance or a volume itself is damaged */
};

/* `index` selects one of the member's pools. */
int damage_owners_find(struct sql *sql, const struct member_disks *member, size_t index, struct damage_owners *out,
                       struct arena *arena, struct error *err);

#endif
