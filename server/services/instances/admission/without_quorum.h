/* boot.without_quorum is only for instances of which no second copy can run. Inside a transaction. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_ADMISSION_WITHOUT_QUORUM_H
#define COVEY_SERVER_SERVICES_INSTANCES_ADMISSION_WITHOUT_QUORUM_H

#include "admission.h"

#define WITHOUT_QUORUM_KEY "boot.without_quorum"

bool without_quorum_is_on(const struct instance *instance); /* pure */
/* Sets *conflict to a clause that names the instance's replicas or shared disk, or to NULL. */
int without_quorum_find_conflict(struct sql *sql, const struct instance *instance, struct arena *arena,
                                 const char **conflict, struct error *err);
/* Whether an operation is copying the instance's root to another member or pool. */
int without_quorum_find_move(struct sql *sql, const struct instance *instance, bool *moves, struct error *err);
int without_quorum_admit(struct sql *sql, const struct admission *admission, struct arena *arena, struct error *err);

#endif
