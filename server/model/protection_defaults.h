/* The settings of automatic failover that `covey protect` and `covey cluster form` choose. */
#ifndef COVEY_SERVER_MODEL_PROTECTION_DEFAULTS_H
#define COVEY_SERVER_MODEL_PROTECTION_DEFAULTS_H

#define HEALING_THRESHOLD_KEY "cluster.healing_threshold"
#define HEALING_RESTORE_KEY "cluster.healing_restore_delay"

enum {
    HEALING_MEMBERS_MIN = 3,          /* with fewer, the loss of one leaves no majority */
    HEALING_THRESHOLD_DEFAULT_S = 60, /* the lease then outlasts a restart or an upgrade of the daemon */
    HEALING_RESTORE_DEFAULT_S = 300,  /* a host that keeps crashing gets no instances back */
};

#endif
