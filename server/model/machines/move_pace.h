/* The pause that a live move allows. It starts short, and grows only for a guest that keeps changing more memory than
 * can be sent in that time. QEMU meanwhile slows the guest down, so every move ends. Pure. */
#ifndef COVEY_SERVER_MODEL_MOVE_PACE_H
#define COVEY_SERVER_MODEL_MOVE_PACE_H

#include <stdint.h>

enum {
    MOVE_PAUSE_FIRST_MS = 20,
    MOVE_PAUSE_USUAL_MS = 300,     /* the limit until the guest cannot be slowed down further */
    MOVE_PAUSE_MS_MAX = 20 * 1000, /* below the time for which the source waits for the target's confirmation */
};

struct move_pace {
    int64_t pause_ms;
    int64_t passes, changed_ms; /* at the last change; the second is 0 before the first look */
};
#define MOVE_PACE_INIT                                                                                                 \
    {                                                                                                                  \
        .pause_ms = MOVE_PAUSE_FIRST_MS                                                                                \
    }

/* Takes QEMU's count of passes over the memory. Returns whether pause_ms has changed. */
bool move_pace_follow(struct move_pace *pace, int64_t passes, int64_t throttle_percent, int64_t now_ms);

#endif
