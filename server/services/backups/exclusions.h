/* Records in a target's configuration object what the backups leave out on purpose, so that a restore can tell such an
 * omission from a loss. */
#ifndef COVEY_SERVER_BACKUPS_EXCLUSIONS_H
#define COVEY_SERVER_BACKUPS_EXCLUSIONS_H

#include "storage/sql.h"
#include <jansson.h>

/* Inside the transaction that has read the configuration's "instances" and "volumes". Gives those that need no backup
 * the field "excluded", with the reason. Adds "alert_receivers", with only their names, because keys are secret. */
int backup_exclusions_record(struct sql *sql, json_t *configuration, struct error *err);

#endif
