/* Upgrades: what this member announces, whether it may serve beside the others, and what the leader makes of the announcements (docs/design/upgrade.md). */
#ifndef COVEY_SERVER_CLUSTER_UPGRADE_H
#define COVEY_SERVER_CLUSTER_UPGRADE_H

#include "cluster.h"
#include "server/core/base/levels.h"

/* What this process announces. COVEY_TEST_API_LEVEL_BUMP=<n> or LXD_ARTIFICIALLY_BUMP_API_EXTENSIONS=<n> in the environment raise the API level by n. */
struct level_claim upgrade_claim(void);

enum upgrade_state {
    UPGRADE_UNKNOWN, /* no leader of this run has told the levels yet, it has not written down this member's, or the schema steps run */
    UPGRADE_SERVE,
    UPGRADE_BLOCKED, /* another member must be upgraded first */
    UPGRADE_FATAL,   /* must not run; `err` says why */
};
enum upgrade_state upgrade_judge(struct daemon *daemon, struct error *err);

/* A view came from a leader in this run. Thread: any. */
void upgrade_view_seen(void);

/* Leader, controller thread: writes down what members announce and lets the schema follow. */
void upgrade_record(struct daemon *daemon);
/* Leader: gives the row of an absent member this member's level, so that the others no longer wait for it. */
int upgrade_count_as_current(struct daemon *daemon, uint64_t member, struct error *err);
/* Leader that is blocked, controller thread: hands leadership to a member that serves, if there is one. */
void upgrade_yield(struct daemon *daemon);

/* A thread that runs the program of COVEY_CLUSTER_UPDATE or LXD_CLUSTER_UPDATE once when others turn out to be newer. */
void upgrade_start(struct daemon *daemon);
void upgrade_stop(void);

#endif
