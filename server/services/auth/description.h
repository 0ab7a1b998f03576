/* The descriptions of trusted certificates. Runs inside a write transaction. */
#ifndef COVEY_SERVER_AUTH_DESCRIPTION_H
#define COVEY_SERVER_AUTH_DESCRIPTION_H

#include "storage/sql.h"

/* Replaces the description of the certificate with this row ID. NULL and "" remove it. */
int certificate_description_set(struct sql *sql, int64_t id, const char *description, struct error *err);

#endif
