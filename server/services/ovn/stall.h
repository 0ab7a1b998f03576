/* Tells a counter that has stopped from one that is slow. Pure; the caller provides the time. */
#ifndef COVEY_SERVER_SERVICES_OVN_STALL_H
#define COVEY_SERVER_SERVICES_OVN_STALL_H

#include <stdint.h>

enum {
    OVN_STALL_MS = 60 * 1000,
    OVN_STALL_READINGS = 5, /* time alone proves nothing if the whole machine was paused */
};

/* Zero-initialize it, also to forget the earlier readings. */
struct ovn_stall {
    int64_t value, since_ms;
    unsigned readings; /* in a row that found `value` while it was behind */
    bool stalled;      /* for both limits above */
};

/* Records a reading. `behind` says that the counter has not reached its target. */
void ovn_stall_observe(struct ovn_stall *stall, int64_t value, bool behind, int64_t now_ms);

#endif
