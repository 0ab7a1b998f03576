/* The key that makes the listen address of a forward or load balancer fail over, and the keys of forwards. Pure. */
#ifndef COVEY_SERVER_MODEL_FAILOVER_RULES_H
#define COVEY_SERVER_MODEL_FAILOVER_RULES_H

#include "server/model/keys/key_table.h"

enum { FAILOVER_ADDRESSES_MAX = 128 }; /* of a cluster: each costs two broadcasts every two seconds */

extern const struct value_type failover_value;
#define FAILOVER_KEY "failover"
#define FAILOVER_KEY_ROW                                                                                               \
    {                                                                                                                  \
        FAILOVER_KEY, &failover_value, "false", KEY_LIVE,                                                              \
            "On an overlay: one member serves the listen address in the hosts' LAN; if it fails, another one does."    \
    }
extern const struct key_table forward_keys;

/* Both take the `config` and `n_config` of a forward, a load balancer or a request for one. The first returns NULL if
 * the key is absent. */
const char *failover_key_value(const void *config, size_t count);
bool failover_is_on(const void *config, size_t count);

#endif
