/* Updates that have nothing to send. The instance's member proves that no volume has changed since the replicas were
 * taken, and the other members that they still have their copies. The replicas then only get a new date, and no pool
 * is written to. Any doubt means an ordinary update. On the leader; everything lives in the given arena. */
#ifndef COVEY_SERVER_REPLICAS_IDLE_H
#define COVEY_SERVER_REPLICAS_IDLE_H

#include "dates.h"
#include "targets.h"

struct idle_check {
    bool possible;           /* by their rows, the targets' replicas are complete and of one date */
    bool unchanged;          /* after the run: the hosts agree */
    const char *fingerprint; /* after the run: to store with replicas that are taken later; "" if there is none */
    const char *mark;        /* after idle_marks_read(); "" if there is none */

    struct op *op; /* optional, after loading: its cancellation ends the run */
    const struct instance *instance;
    struct replica_date date;
    char settings[65]; /* a hash of all that the hosts are told about the instance and its volumes */
    Covey__Internal__V1__SnapshotVolumeRequest *source;
    const struct replica *replicas[REPLICAS_MAX];
    size_t replica_count;
    struct idle_copy {
        uint64_t member;
        Covey__Internal__V1__VolumeSpec *volume;
    } * copies;
    size_t copy_count;
};

/* Inside a transaction. */
int idle_check_load(struct sql *sql, const struct instance *instance, const struct online_members *online,
                    const struct replica_targets *targets, struct arena *arena, struct idle_check *out,
                    struct error *err);
/* Asks the hosts about instances of one member, with one call to each host. Blocks. */
void idle_checks_run(struct idle_check *checks, size_t count, int64_t timeout_ms, struct arena *arena);
/* Asks the member of the instances for the times of their files, which costs no flush. An instance that still has the
 * mark that it had before an update or a run has not been written to since, except in a guest's cache. Blocks. */
void idle_marks_read(struct idle_check *checks, size_t count, int64_t timeout_ms, struct arena *arena);
/* Asks only the instance's member, and returns whether the volumes appear to equal the replicas. Blocks. */
bool idle_check_source(struct idle_check *check, int64_t timeout_ms, struct arena *arena);
/* Inside a write, for an unchanged instance: advances the dates. ABORTED, without a change, if the instance has moved
 * or its replicas were replaced or marked as damaged meanwhile. */
int idle_check_confirm(struct sql *sql, const struct idle_check *check, struct error *err);

#endif
