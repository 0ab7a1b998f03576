/* Whether this member is in contact with a leader, and so receives the cluster's events. Any thread; never blocks. */
#ifndef COVEY_SERVER_CORE_BASE_LEADER_CONTACT_H
#define COVEY_SERVER_CORE_BASE_LEADER_CONTACT_H

#include <stdint.h>

enum { LEADER_CONTACT_GRACE_MS = 5000 }; /* several elections, so that an ordinary failover disturbs no client */

/* Only the thread that keeps the Attach stream calls this. A leader and a standalone server have contact. */
void leader_contact_set(bool has_contact);
/* Whether there has been no contact for LEADER_CONTACT_GRACE_MS. */
bool leader_contact_is_lost(void);
bool leader_contact_is_lost_for(int64_t duration_ms);

#endif
