/* Reads which parts of a stored configuration may not be in effect yet. apply/pending.h writes them. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_READ_PENDING_MARK_H
#define COVEY_SERVER_SERVICES_INSTANCES_READ_PENDING_MARK_H

#include "server/model/instances/change_parts.h"
#include "storage/db.h"

/* Until the table instances_changes exists, this hidden key marks the instance, because a leader of an earlier version
 * acts on it. Its value is the number of the parts, or a JSON object with the devices that the guest knows, in which
 * the name "" has that number. Earlier versions write "true" or the devices alone. */
#define PENDING_MARK_KEY "volatile.devices.follow"

unsigned pending_mark_parts(const char *value);

enum { PENDING_NAMES_MAX = 3 };
/* Fills `names` with the API's names of the parts, and returns their number. */
size_t pending_names(unsigned parts, const char *names[PENDING_NAMES_MAX]);

#endif
