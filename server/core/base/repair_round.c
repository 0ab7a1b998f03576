/* See repair_round.h. */
#include "repair_round.h"

#include "storage/late_commits.h"

uint64_t repair_round(struct daemon *daemon)
{
    const uint64_t term = daemon_leading_term(daemon);
    return term != 0 ? term + db_late_commits() : 0;
}
