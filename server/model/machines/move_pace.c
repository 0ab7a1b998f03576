/* See move_pace.h. */
#include "move_pace.h"

enum {
    FREE_PASSES = 3, /* the first ones are long for every guest */
    THROTTLE_PERCENT_MAX = 99,
    USUAL_STEP_MS = 200,
    LATE_STEP_MS = 3000, /* QEMU needs a few seconds to show the effect of its last step */
};

bool move_pace_follow(struct move_pace *pace, int64_t passes, int64_t throttle_percent, int64_t now_ms)
{
    const bool late = pace->pause_ms >= MOVE_PAUSE_USUAL_MS;
    if (passes <= FREE_PASSES || pace->changed_ms == 0 || (late && throttle_percent < THROTTLE_PERCENT_MAX)) {
        pace->passes = passes;
        pace->changed_ms = now_ms;
        return false;
    }
    if (passes == pace->passes || now_ms - pace->changed_ms < (late ? LATE_STEP_MS : USUAL_STEP_MS) ||
        pace->pause_ms >= MOVE_PAUSE_MS_MAX) {
        return false;
    }
    const int64_t limit = late ? MOVE_PAUSE_MS_MAX : MOVE_PAUSE_USUAL_MS;
    *pace = (struct move_pace){2 * pace->pause_ms < limit ? 2 * pace->pause_ms : limit, passes, now_ms};
    return true;
}
