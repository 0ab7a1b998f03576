/* Finds the containers that last ran with a writable root, although their root disk has readonly=true. Versions before
 * 0.3 ignored the option, so the next start may surprise their users. On the leader, inside a transaction. */
#ifndef COVEY_SERVER_HA_HEALTH_OPTION_CHECKS_H
#define COVEY_SERVER_HA_HEALTH_OPTION_CHECKS_H

#include "health.h"

int check_pending_options(struct sql *sql, struct findings *findings, struct error *err);

#endif
