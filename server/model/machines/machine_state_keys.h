/* The saved state of a virtual machine, and the keys that tie it to a run. See docs/design/saved-state.md. */
#ifndef COVEY_SERVER_MODEL_MACHINE_STATE_KEYS_H
#define COVEY_SERVER_MODEL_MACHINE_STATE_KEYS_H

/* The prefix of its files, beside the disk (machine_files.h). */
#define MACHINE_STATE_NAME "qemu.state"

/* A UUID that every start replaces. A start uses only state that was saved under the current value. */
#define MACHINE_RUN_KEY "volatile.vm.run"
/* Only in the specification of a start: it fails, instead of booting the machine, if the state cannot be used. */
#define MACHINE_NEEDS_STATE_KEY "volatile.vm.needs_state"
/* Set by users: only an explicit request discards saved state, and a removed TPM keeps its state. */
#define MACHINE_PROTECTS_STATE_KEY "security.protection.state"

#endif
