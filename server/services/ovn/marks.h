/* The list of what the reconciler has to compare. Pure; the caller serializes access and provides the time.
 *
 * Events are ordered by numbers from one counter, so that a waiter can tell the marks that came before it. */
#ifndef COVEY_SERVER_SERVICES_OVN_MARKS_H
#define COVEY_SERVER_SERVICES_OVN_MARKS_H

#include "rows.h"

enum { OVN_RETRY_MS_MIN = 500, OVN_RETRY_MS_MAX = 8000 };

/* The kinds before MARK_NETWORK are resolved into marks of networks, and are taken first. */
enum ovn_mark_kind {
    MARK_CLUSTER, /* the server's keys or the gateways */
    MARK_AUDIT,   /* all networks, including those that only OVN has */
    MARK_UPLINK,
    MARK_PROJECT,
    MARK_NETWORK,
    MARK_PROBE, /* whether the database answers, its version and lineage; no request waits for it */
};

struct ovn_mark {
    enum ovn_mark_kind kind;
    int64_t id;
    int64_t nics[OVN_SCOPE_NICS_MAX];
    size_t nic_count; /* 0 for the whole network */
    bool routine;     /* no change is known, so it yields to others */
    uint64_t since;   /* the event that it covers first */
    /* After a failure: */
    uint64_t attempt; /* the event of the attempt's start; 0 again when the mark is renewed */
    uint64_t tried;   /* the same of its last own attempt; others go first, in case it is what makes OVN time out */
    int64_t retry_ms, delay_ms;
    char *failure; /* owned */
};

struct ovn_marks {
    struct ovn_mark *items;
    size_t count, capacity;
    struct ovn_mark running;
    bool is_running;
    uint64_t events;
};

/* Adds a mark, or merges it into the one for the same object. A `since` of 0 means now. */
void ovn_marks_add(struct ovn_marks *marks, struct ovn_mark mark);
/* Moves the most urgent mark that is due to marks->running; false if there is none. */
bool ovn_marks_take(struct ovn_marks *marks, int64_t now_ms);
bool ovn_marks_due(const struct ovn_marks *marks, int64_t now_ms);
/* The number of whole networks that are due for a comparison. */
size_t ovn_marks_backlog(const struct ovn_marks *marks, int64_t now_ms);
/* Ends the running mark. With a `failure` it is tried again later, and with `all_fail` so are all that need OVN. */
void ovn_marks_finish(struct ovn_marks *marks, const char *failure, bool all_fail, int64_t now_ms);
/* The failure of any mark, or NULL. */
const char *ovn_marks_failure(const struct ovn_marks *marks);

/* Whether marks from before the event `ticket` remain for a network. These become urgent and due. *failure is set if
 * one of them has failed in an attempt after `ticket`. */
bool ovn_marks_await(struct ovn_marks *marks, int64_t network, uint64_t ticket, const char **failure);

#endif
