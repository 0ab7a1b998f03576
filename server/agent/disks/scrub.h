/* Scrubs of btrfs file systems. They run in the program `btrfs`, which outlives the daemon, and which records the
 * result in /var/lib/btrfs whoever has started it. Private to this directory. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_DISKS_SCRUB_H
#define COVEY_SERVER_AGENT_DISKS_SCRUB_H

#include "inspection.h"

struct scrub_subject {
    const char *uuid;
    bool is_running;
    bool is_ready;          /* no device is missing, and no replacement or balance is running */
    int tolerance;          /* the number of devices that all data can lose */
    const uint64_t *absent; /* the IDs of the devices that are missing or have missed writes */
    int absent_count;
    uint64_t read_faults; /* the sum of the other devices' read and checksum errors */
};
struct scrub_findings {
    bool has_lost_data;   /* a scrub could not repair something, and none has come out clean since */
    bool has_read_faults; /* without a spare copy, and since the last scrub that came out clean */
};
/* Also adds the scrub to the report if this is the pool's own file system. */
struct scrub_findings scrub_inspect(struct inspection *in, const struct scrub_subject *subject);

/* Starts or resumes a scrub of the btrfs that holds the directory, at idle priority. */
int scrub_start(const char *directory, bool resume, struct error *err);

#endif
