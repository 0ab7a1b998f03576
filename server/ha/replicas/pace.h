/* The timer of the instances whose replica.schedule names an accepted loss, such as "@within 5s". The sweep tells it
 * which those are. Each turn of an instance goes the way of any scheduled update: idle_round.h, and then queue.h. The
 * state is only in the leader's memory. Any thread; nothing blocks. */
#ifndef COVEY_SERVER_REPLICAS_PACE_H
#define COVEY_SERVER_REPLICAS_PACE_H

#include "pace_rules.h"
#include "server/services/instances/instance.h"

/* The files of an instance at one time. The replicas have them if they were taken at `taken_ns` or later. */
struct pace_mark {
    char times[65]; /* see idle_marks_read(); "" matches nothing */
    int64_t taken_ns;
};

struct pace_report {
    int64_t accepted_s, loss_s; /* see pace_loss_ms() */
    bool is_behind, is_too_costly;
    int64_t equal_s; /* so long ago, the instance still equalled the replicas of `equal_taken_ns` and later ones */
    int64_t equal_taken_ns; /* INT64_MAX if there is no such check */
};

void pace_register(void); /* at startup */

/* The instance's accepted loss, or 0 if it has an ordinary schedule. */
int64_t pace_accepted_s(const struct instance *instance);
/* The schedule of the minutes in which the instance is updated, whatever its pace. */
const char *pace_minutes(const struct instance *instance);

/* For each instance with an accepted loss that may be updated now. `newest_ns` is the date of its newest replica. */
void pace_note(const struct instance *instance, int64_t newest_ns);
/* Forgets the instances that have not been noted since the last call. */
void pace_end_round(void);

struct pace_mark pace_mark_get(int64_t instance);
void pace_mark_set(int64_t instance, struct pace_mark mark);
/* Ends a turn. `taken_ns` is for PACE_UNCHANGED: the date of the replicas that the instance equals. */
void pace_end(int64_t instance, enum pace_outcome outcome, int64_t taken_ns);

struct op;
/* Whether the operation is one of the frequent updates between those of two minutes. */
bool pace_is_between_minutes(const struct op *op, const struct instance *instance);
/* Whether the update leaves a machine's guest alone. A freeze would stall its programs every few seconds, and the thaw
 * writes to the disk, so that the machine would never be idle. */
bool pace_skips_guest(const struct op *op, const struct instance *instance);

/* Returns false if the instance has no pace. */
bool pace_report(const struct instance *instance, struct pace_report *out);

#endif
