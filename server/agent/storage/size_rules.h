/* When a volume must be measured again, and how much time measurements may take. Pure. */
#ifndef COVEY_SERVER_AGENT_STORAGE_SIZE_RULES_H
#define COVEY_SERVER_AGENT_STORAGE_SIZE_RULES_H

#include <stdint.h>

enum {
    SIZE_TIME_DIVISOR = 40, /* measurements take at most this part of the time */
    SIZE_SHORT_MS = 100,    /* a request waits for a measurement that takes less */
};

/* What is known about a volume since its last measurement began. */
struct size_evidence {
    bool is_frozen;      /* a snapshot or an image */
    bool is_measured;    /* at least once, perhaps without a result */
    bool is_wanted;      /* a client has just asked for its size */
    bool is_in_use;      /* now, or at some time since */
    bool has_generation; /* the driver can tell whether it has changed, with some delay */
    bool has_changed;    /* in the driver's view */
    int64_t bytes;       /* the last result, or -1 */
    int64_t moved_bytes; /* by how much the used space of the pool's file system has risen and fallen */
    int64_t age_ms;      /* of the measurement; without one, the time since the volume was found */
    int64_t cost_ms;     /* of the measurement */
};

enum size_verdict {
    SIZE_UNCHANGED, /* the last result is current */
    SIZE_KEPT,      /* it may be a little off, or missing, and stays so */
    SIZE_DUE,
};
enum size_verdict size_rules__decide(const struct size_evidence *evidence);

/* The time that all measurements of a host share. They may take a second at once, and then wait. Long ones leave half
 * of that second to the short ones, but always get up to half of the turns. Zero-initialize. */
struct size_budget {
    int64_t paid_us;      /* the monotonic time at which the time that was spent will have been earned */
    int64_t long_turn_us; /* from then on, a long measurement may compete with the short ones */
};
void size_budget__spend(struct size_budget *budget, int64_t now_us, int64_t spent_us, bool is_long);
/* Returns 0 if a measurement may take its next step now. */
int64_t size_budget__wait_ms(const struct size_budget *budget, int64_t now_us, bool is_long);

#endif
