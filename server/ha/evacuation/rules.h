/* How instances leave a member and come back (spec/placement.md 7, 8). Pure. */
#ifndef COVEY_SERVER_EVACUATION_RULES_H
#define COVEY_SERVER_EVACUATION_RULES_H

#include "server/core/base/daemon.h"
#include "server/core/base/settings.h"
#include "server/services/instances/policy/power_rules.h"

#define EVACUATION_ORIGIN "volatile.evacuate.origin" /* name of the member that an instance was first moved away from */

enum evacuation_way {
    EVACUATION_MIGRATE,      /* a live move; or a clean stop, a move, and a start there */
    EVACUATION_STOP,         /* clean stop, stays */
    EVACUATION_FORCE_STOP,   /* stopped at once, stays */
    EVACUATION_STATEFUL_STOP /* stays; a virtual machine saves its state, and a container stops cleanly */
};

/* The `mode` of a request. alone: the cluster has one member only. Fails with INVALID_ARGUMENT. */
int evacuation_mode_check(const char *mode, bool alone, struct error *err);
int restoration_mode_check(const char *mode, struct error *err);

/* How an instance leaves: by the request's mode, its own cluster.evacuate, or its devices. *blocking: the device that keeps it, else NULL.
 * `remote`: see device_pins(). */
enum evacuation_way evacuation_decide(const char *mode, bool alone, const struct spec *expanded, const char *remote, const char **blocking);
/* Whether the request or cluster.evacuate has decided that, and not the devices. */
bool evacuation_insists(const char *mode, const struct settings *config);
/* Whether either of them names a stop, or "live-migrate". */
bool evacuation_asks_stop(const char *mode, const struct settings *config);
bool evacuation_asks_live(const char *mode, const struct settings *config);
/* Whether a virtual machine that moves may do so live. The mode "migrate" asks for a cold move, as in LXD. */
bool evacuation_allows_live(const char *mode, const struct settings *config);
/* For users: why evacuation_decide() does not move the instance. */
const char *evacuation_stay_reason(const char *mode, bool alone, const struct spec *expanded, const char *blocking, struct arena *arena);

/* Whether an instance ran before its operation stopped it: it does now, or an earlier run of the operation marked and stopped it. */
bool evacuation_ran(bool alive, enum power_state power, const struct settings *config, const char *home);
/* Whether it is started after a move: also when the rules for a member's start say so. */
bool evacuation_starts(bool ran, enum power_state power, const struct settings *config);

/* ---- healing: who is dead (spec/placement.md 9) ---- */
struct healing_member {
    uint64_t id;
    int64_t state;      /* enum member_state */
    int64_t silence_ms; /* since it was heard by this leader; 0 for the leader itself */
};
/* Whether more than half of the members, evacuated ones included, were heard within fresh_ms: a leader that hears fewer may itself be the one cut off. */
bool healing_majority(const struct healing_member *members, size_t count, int64_t fresh_ms);
/* Whether the member counts as dead for a leader that has heard a majority without a break for watched_ms. */
bool healing_due(const struct healing_member *member, int64_t threshold_ms, int64_t watched_ms);

#endif
