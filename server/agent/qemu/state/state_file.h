/* The saved state of a machine in its root volume: QEMU's stream, and a record with the layout and the run that it
 * belongs to. The state is valid only while the record exists, and must be gone before the guest runs again.
 * `volume` is the volume's directory. The caller has marked the instance as busy. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_QEMU_STATE_FILE_H
#define COVEY_SERVER_AGENT_QEMU_STATE_FILE_H

#include "server/agent/qemu/qemu.h"

/* Writes and flushes the state of a machine, which stays paused. It is not valid until state_file__commit(). Returns
 * the volume in `arena`; call state_file__discard() on it after a failure too, unless it is NULL. */
int state_file__write(struct host *host, const char *key, const char *run, struct arena *arena, const char **volume,
                      struct error *err);
int state_file__commit(const char *volume, struct error *err);
int state_file__discard(const char *volume, struct error *err);
/* Returns the record of valid state of this run, which the caller releases, or NULL. It has the "layout". */
json_t *state_file__find(const char *volume, const char *run);
/* For struct runtime_arrival, with the record as `ud`: loads the state, discards it, and lets the machine run. */
int state_file__load(const struct runtime_start *start, void *ud, struct error *err);
/* Whether that has begun and not ended. If its daemon has died, the machine must not run beside its saved state. */
bool state_file__is_loading(const struct host *host, const char *key);

/* For every start, when QEMU is ready and before the guest runs: gives the machine a new run. A boot also discards the
 * saved state. */
int state_file__begin_run(const struct runtime_start *start, struct error *err);

#endif
