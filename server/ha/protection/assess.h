/* How an instance is protected by its configuration, whatever copies exist now. Plans, reports and the warnings of
 * requests all use this answer. It consists of the functions that the schedules of backups and replicas act on, so a
 * promise cannot differ from the work. Everything lives in the given arena. */
#ifndef COVEY_SERVER_PROTECTION_ASSESS_H
#define COVEY_SERVER_PROTECTION_ASSESS_H

#include "server/ha/replicas/followers.h"
#include "server/services/backups/policy.h"

enum gap_scope {
    GAP_BACKUPS = 1 << 0,
    GAP_FAILOVER = 1 << 1,
};

struct protection_gap { /* something that the copies of a protected instance lack */
    unsigned scope;     /* the kinds of copies; a set of enum gap_scope */
    const char *key;    /* identifies the gap, also after a rename */
    const char *text;   /* for the user */
};

struct protection {
    const struct instance *instance;
    bool is_unreachable; /* its member is offline, or has been lost just now */
    struct backup_policy backups;
    const char *target_problem; /* why the keys of the backups' target do not work; otherwise NULL */
    bool is_encrypted;          /* that target */

    bool shared;                  /* its root disk is in a pool that all members see */
    size_t wanted_replicas;       /* 0 if it is shared */
    size_t possible_replicas;     /* of those, if all members were in service */
    const char *replica_schedule; /* also the default */
    struct followers followers;   /* the volumes in its replicas */
    const char *obstacle;         /* why it is short of replicas, or bound to its member; otherwise NULL */
    bool automatic;               /* the cluster fails over without an administrator */

    struct protection_gap *gaps;
    size_t gap_count;
};

/* Inside a transaction. `instance` may have keys that are not stored yet. `online` only adds what the members
 * have reported about their hosts; if it is all zero, the answer depends on nothing but the database. */
int protection__assess(struct sql *sql, const struct instance *instance, const struct online_members *online,
                       struct arena *arena, struct protection *out, struct error *err);

/* Whether scheduled backups reach a target. */
bool protection__has_backups(const struct protection *protection);
/* Whether another member could start the instance. */
bool protection__has_failover(const struct protection *protection);

/* compare.c: appends a sentence for each way in which `after` is weaker than `before`. Pure. */
void protection__compare(const struct protection *before, const struct protection *after, char ***list, size_t *count,
                         struct arena *arena);

#endif
