/* What has become of this member's instances with boot.without_quorum since its daemon started. For the status of a
 * member without a leader. Any thread; never blocks. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_BOOT_OUTCOMES_H
#define COVEY_SERVER_SERVICES_INSTANCES_BOOT_OUTCOMES_H

#include "proto/core/core.h"

enum boot_state { BOOT_WAITING, BOOT_STARTED, BOOT_SKIPPED, BOOT_FAILED };

struct boot_outcome {
    const char *project, *name;
    enum boot_state state;
    const char *text; /* whole sentences that name the instance and the reason */
};

/* Copies the outcomes into `arena`, and returns their number. There are none once a leader has taken over. */
size_t boot_outcomes(struct arena *arena, struct boot_outcome **out);

/* `reason` is a clause for BOOT_SKIPPED, an error for BOOT_FAILED, and otherwise NULL. Logs a change. */
void boot__set_outcome(const char *project, const char *name, enum boot_state state, const char *reason);
void boot__clear_outcomes(void);

#endif
