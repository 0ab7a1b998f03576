/* Sends parts of a stored configuration to the instance's host, whatever its version. On the leader; blocks. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_APPLY_DELIVERY_H
#define COVEY_SERVER_SERVICES_INSTANCES_APPLY_DELIVERY_H

#include "covey/internal/v1/change.pb-c.h"
#include "items.h"

struct delivery {
    const struct instance *instance; /* which the caller has claimed */
    Covey__Internal__V1__InstanceSpec *spec;
    struct arena *arena;
    unsigned parts;        /* enum change_part */
    int64_t generation;    /* 0 if there is none */
    bool may_be_withdrawn; /* a user is waiting: a failure skips the later parts, and a busy host gets more time */
    bool chooses_id_map;   /* `keys` gets the UID/GID map of the next start */
    Covey__Internal__V1__ChangedItems *requested; /* with may_be_withdrawn: the only items whose failure counts */

    /* The results, also after a failure. */
    unsigned applied;  /* completely */
    unsigned examined; /* the parts that are in effect, except for the items in `left` */
    struct left_item *left;
    size_t left_count;
    bool is_stopped;          /* the instance has got no limits and devices, because its start reads them */
    unsigned touched;         /* the parts that may have changed on the host */
    bool is_unanswered;       /* the host may have applied `touched` completely */
    int64_t newer_generation; /* if set, the host has seen this one, and has changed nothing */
    struct settings keys;     /* volatile keys that the host has chosen; an empty value removes one */

    struct volume_refusal { /* private */
        const char *device;
        struct error why;
    } * refusals;
    size_t refusal_count;
};

/* Whether a failure ends without anybody's help. */
bool apply__is_temporary(const struct error *err);

/* Returns the first failure that counts. */
int delivery__send(struct delivery *delivery, struct error *err);

#endif
