/* The volatile keys that tie a virtual machine to its saved state. See docs/design/saved-state.md. */
#ifndef COVEY_SERVER_MODEL_MACHINE_STATE_KEYS_H
#define COVEY_SERVER_MODEL_MACHINE_STATE_KEYS_H

/* A UUID that every start replaces. A start uses only state that was saved under the current value. */
#define MACHINE_RUN_KEY "volatile.vm.run"
/* Only in the specification of a start: it fails, instead of booting the machine, if the state cannot be used. */
#define MACHINE_NEEDS_STATE_KEY "volatile.vm.needs_state"

#endif
