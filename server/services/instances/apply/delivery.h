/* Sends parts of a stored configuration to the instance's host, whatever its version. On the leader; blocks. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_APPLY_DELIVERY_H
#define COVEY_SERVER_SERVICES_INSTANCES_APPLY_DELIVERY_H

#include "server/services/instances/instance.h"

struct delivery {
    const struct instance *instance; /* which the caller has claimed */
    Covey__Internal__V1__InstanceSpec *spec;
    struct arena *arena;
    unsigned parts;        /* enum change_part */
    int64_t generation;    /* 0 if there is none */
    bool may_be_withdrawn; /* a user is waiting: a failure skips the later parts, and a busy host gets more time */
    bool chooses_id_map;   /* `keys` gets the UID/GID map of the next start */

    /* The results, also after a failure. */
    unsigned applied;
    unsigned touched;         /* the parts that may have changed on the host */
    bool is_unanswered;       /* the host may have applied `touched` completely */
    int64_t newer_generation; /* if set, the host has seen this one, and has changed nothing */
    struct settings keys;     /* volatile keys that the host has chosen; an empty value removes one */
};

/* Returns the first failure. */
int delivery__send(struct delivery *delivery, struct error *err);

#endif
