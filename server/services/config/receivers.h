/* Reads the receivers of alerts from the server's keys. Set `out->arena` first. Any thread. */
#ifndef COVEY_SERVER_CONFIG_RECEIVERS_H
#define COVEY_SERVER_CONFIG_RECEIVERS_H

#include "server/model/keys/alert_rules.h"
#include "storage/sql.h"

/* Inside a transaction. The caller calls receivers_complete(). */
int receivers_read(struct sql *sql, struct receivers *out, struct error *err);
/* Completed, from this member's view, which it also has without a leader and after a restart. Never blocks. */
void receivers_of_view(struct receivers *out);

#endif
