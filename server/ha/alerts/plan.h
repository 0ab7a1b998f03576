/* Decides what one destination is told next, from the conditions and from what it was last told. An incident causes
 * a message when it begins, when it gets worse, and when all its conditions have ended. All times are in the
 * rows, so a new leader comes to the same result. Pure. */
#ifndef COVEY_SERVER_HA_ALERTS_PLAN_H
#define COVEY_SERVER_HA_ALERTS_PLAN_H

#include "message.h"
#include "server/core/warnings/list.h"
#include "server/ha/incidents/incidents.h"

enum {
    ALERT_QUIET_MS = 15 * 1000,   /* a message waits until nothing else has happened for this long, */
    ALERT_GATHER_MS = 120 * 1000, /* but no longer than this */
    ALERT_GAP_MS = 30 * 1000,     /* between two messages */
    /* An end is news after this time. Within it, a restarted daemon or a new leader finds a condition again, and a
     * member restores a deleted warning. Each repetition doubles the time. */
    ALERT_HOLD_MS = 75 * 1000,
    ALERT_DOUBLINGS_MAX = 5,
    ALERT_FORGET_MS = 6 * 3600 * 1000, /* a condition that returns later is no repetition */
    ALERT_SEPARATE_MAX = 4,            /* more incidents at once share a message, or the last would wait too long */
    ALERTS_PER_MESSAGE = 1000,         /* keeps a log entry small; further alerts go into the next message */
};

struct alert_condition {
    struct warning_identity identity;
    const char *occurrence; /* changes when the condition begins again */
    const Covey__V1__Warning *warning;
    bool silenced; /* it is planned or acknowledged, so only its end can be news */
    /* The rest is as in struct scene_condition. */
    bool lost_data, awaits_person;
    const Covey__V1__Incident *incident; /* NULL if the condition has ended long ago */
    bool is_effect, is_symptom, needs_own_fix;
    const char *advice;
    const Covey__V1__Incident *outlasted;
    int64_t outlasted_ns;
};

/* A row of alert_records. */
struct alert_record {
    const char *key, *occurrence;
    int64_t repeats;
    int64_t ended_ns;
    /* NULL if the beginning has not been sent, or the end has. Its state is "ended" while only the rest of its incident
     * delays that message. */
    const Covey__V1__Alert *open;
};

struct alert_input {
    const struct alert_condition *conditions; /* both lists are sorted by key */
    size_t condition_count;
    const struct alert_record *records;
    size_t record_count;
    enum warning_severity severity; /* the destination's filter */
    int64_t created_ns, queued_ns;  /* of the destination, and of its last message */
    bool awaits_member;             /* a member is about to be offline, or its instances to fail over */
    bool is_full;                   /* the queue takes no message, so the news wait in the warnings */
    int64_t waited_ms;              /* since the first plan that had news and no message */
    int64_t now_ns;
};

struct alert_change {
    struct alert_record record;
    bool deletes;
};

struct alert_plan {
    Covey__V1__Alert **alerts; /* the next message; it must be stored together with the changes */
    size_t alert_count;
    const Covey__V1__Incident **incidents; /* of those alerts, each once, in the order of the alerts */
    size_t incident_count;
    struct alert_change *changes;
    size_t change_count;
    bool has_news;   /* that are not in `alerts` yet */
    int64_t next_ms; /* after which the plan may differ although the input does not; INT64_MAX for never */
};

/* For a condition of a scene, after incidents_make() and incidents_recall(). The result borrows from the arguments. */
struct alert_condition alert_condition_of(const struct scene_condition *grouped, struct warning_identity identity,
                                          const Covey__V1__Warning *warning, struct arena *arena);
/* The result lives in `arena`, and borrows from the input. */
struct alert_plan alert_plan_make(const struct alert_input *input, struct arena *arena);
/* Whether the subject of a queued message is still true. */
bool alert_subject_holds(const Covey__V1__AlertMessage *message, const struct alert_input *input, struct arena *arena);
/* How long a condition with this many repetitions must be absent before its end is sent. */
int64_t alert_hold_ms(int64_t repeats);

#endif
