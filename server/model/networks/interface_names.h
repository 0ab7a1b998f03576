/* The names of the host interfaces that covey creates for itself. Pure. */
#ifndef COVEY_SERVER_MODEL_INTERFACE_NAMES_H
#define COVEY_SERVER_MODEL_INTERFACE_NAMES_H

#include "proto/core/error.h"

/* Refuses a name that the tunnel of an overlay or the bridge of an OVN uplink may need. Apply it to new values only,
 * because earlier versions stored such names. */
int interface_name_check(const char *name, struct error *err);

#endif
