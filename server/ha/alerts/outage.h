/* The alert of a single server whose disk is full, for the daemon's restart. */
#ifndef COVEY_SERVER_HA_ALERTS_OUTAGE_H
#define COVEY_SERVER_HA_ALERTS_OUTAGE_H

enum { OUTAGE_SPACE_BYTES = 24 << 20 }; /* two segments of Raft's log and a small database */

/* Before the daemon restarts, after which it would wait for space in silence. Does nothing in a cluster, or if there is
 * space. Any thread; blocks while it sends. */
void outage_report_full_disk(void);
/* At startup, before any thread runs, so that the end is reported. `has_waited`: this start has waited for space. */
void outage_recall_full_disk(bool has_waited);

#endif
