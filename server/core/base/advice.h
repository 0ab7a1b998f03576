/* Advice that depends on this member. The results live in the arena. */
#ifndef COVEY_SERVER_CORE_BASE_ADVICE_H
#define COVEY_SERVER_CORE_BASE_ADVICE_H

#include "server/model/advice.h"

/* For an action's --target: this member's name, or NULL on a server that is not clustered. */
const char *advice_own_target(struct arena *arena);
/* The words of a sentence that advise rebooting this host. */
Advice *advice_for_reboot(struct arena *arena);
/* For a listen address that is unavailable. `key` is the member's key that has the address. */
Advice *advice_for_address(const char *key, struct arena *arena);

#endif
