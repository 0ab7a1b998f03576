/* See leader_contact.h. */
#include "leader_contact.h"

#include "daemon.h"
#include <stdatomic.h>

static _Atomic int64_t lost_at_ms = INT64_MAX; /* INT64_MAX while there is contact */

void leader_contact_set(bool has_contact)
{
    if (has_contact) {
        lost_at_ms = INT64_MAX;
    } else if (lost_at_ms == INT64_MAX) {
        lost_at_ms = time_mono_ms();
    }
}

bool leader_contact_is_lost_for(int64_t duration_ms)
{
    return time_mono_ms() - duration_ms >= lost_at_ms && !daemon_leads(the_daemon);
}

bool leader_contact_is_lost(void)
{
    return leader_contact_is_lost_for(LEADER_CONTACT_GRACE_MS);
}
