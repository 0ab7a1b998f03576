/* Configuration values that are credentials, which a viewer is not shown. They appear as "true", like the keys that
 * nobody can read. Pure. */
#ifndef COVEY_SERVER_CORE_BASE_CONCEAL_H
#define COVEY_SERVER_CORE_BASE_CONCEAL_H

#include "settings.h"

#include <jansson.h>

/* For the configuration of a network or a DNS zone: the passwords of BGP peers, and TSIG keys. */
void conceal_peer_secrets(struct settings *config);
/* For the server's configuration, as an object. */
void conceal_server_secrets(json_t *config);

#endif
