/* Warnings about stored values of instances, profiles, projects and custom volumes that admission would refuse today.
 * The values stay in effect. The warning of an object names the first one, and is resolved when none is left. On the
 * leader. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_ADMISSION_ADMISSION_AUDIT_H
#define COVEY_SERVER_SERVICES_INSTANCES_ADMISSION_ADMISSION_AUDIT_H

#include "server/services/instances/instance.h"

/* Inside a transaction, when a change was admitted: it may resolve a warning. `inherits`: an instance whose values were
 * exempt from the newer rules, and so may need one; else NULL. */
void admission_audit_note(struct sql *sql, const struct instance *inherits, struct arena *arena);
/* After a change that may have made a stored value invalid. Any thread, also inside a transaction. */
void admission_audit_request(void);
/* On the sweep's thread: audits everything after a change of leader, and after changes that were noted. */
void admission_audit_sweep(void);

#endif
