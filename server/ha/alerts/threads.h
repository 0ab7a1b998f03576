/* A thread is everything that one destination is told about one incident, under one subject. It is not stored: the
 * open alert of each record has its thread's ID in `former_incident`. For plan.c; pure. */
#ifndef COVEY_SERVER_HA_ALERTS_THREADS_H
#define COVEY_SERVER_HA_ALERTS_THREADS_H

#include "plan.h"

struct thread {
    const char *id; /* of the incident when it was first sent; without one, the key of its only condition */
    /* The thread in which this incident has been sent: this one, or an earlier one with one of its causes. NULL if the
     * destination knows nothing of it. */
    struct thread *told;
    const char *subject;
    const Covey__V1__Alert **open; /* what has been sent */
    size_t open_count;
    enum warning_severity severity; /* the highest of those, like `escalation` */
    int escalation;

    /* For the planner. */
    bool lasts, has_news;
    int64_t left_ms; /* until the last of its conditions has been absent for long enough; may be negative */
};

/* A condition with its record. Either may be NULL. */
struct entry {
    const struct alert_condition *condition;
    const struct alert_record *record;
    struct thread *home;     /* of the record, if that is open */
    struct thread *incident; /* of the condition */
};

struct threads {
    struct entry *entries; /* sorted by key */
    size_t entry_count;
    struct thread *list; /* sorted by ID */
    size_t count;
};

struct threads threads__collect(const struct alert_input *input, struct arena *arena);
/* The thread in which the incident has been sent, or NULL. */
struct thread *threads__find_told(const struct threads *threads, const Covey__V1__Incident *incident);
/* A failover or a member's return is news only if it needs a person, and never makes an incident worse. */
bool thread__is_recovery(const struct alert_condition *condition);
/* Whether a condition that is new to a sent thread makes the incident worse, or needs a person. */
bool thread__has_news(const struct thread *thread, const struct alert_condition *condition);

#endif
