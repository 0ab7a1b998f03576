/* Work that follows a commit is skipped if the leader dies, or if the write times out and is committed later. Code that
 * makes up for such work runs once in each repair round. */
#ifndef COVEY_SERVER_CORE_BASE_REPAIR_ROUND_H
#define COVEY_SERVER_CORE_BASE_REPAIR_ROUND_H

#include "daemon.h"

/* A number that changes when this member becomes leader, and after each late commit. It is 0 while the member does not
 * lead. Any thread; never blocks. */
uint64_t repair_round(struct daemon *daemon);

#endif
