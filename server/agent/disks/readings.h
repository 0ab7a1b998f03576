/* Reads that a hung disk can block for ever. Each runs on a thread of its own, which takes no lock of the agent and
 * which nobody joins. A key has at most one such thread, and keeps its last result. Any thread. */
#ifndef COVEY_SERVER_AGENT_DISKS_READINGS_H
#define COVEY_SERVER_AGENT_DISKS_READINGS_H

#include "proto/core/core.h"

enum { READING_PATIENCE_MS = 10 * 1000 }; /* nobody waits for a reading that has run for longer */

/* Returns a message that lives in the arena. */
typedef const ProtobufCMessage *reading_fn(const void *argument, struct arena *arena);

/* Starts `read` with a copy of the argument, unless the key's reading is running or began at most `age_ms` ago. Never
 * blocks. */
void reading_start(const char *key, reading_fn *read, const void *argument, size_t size, int64_t age_ms);
/* Waits for a running reading until `deadline_ms` by time_mono_ms(). Returns a copy of the last result, or NULL if
 * there is none. *is_late is set if a newer one is still awaited. */
ProtobufCMessage *reading_await(const char *key, int64_t deadline_ms, bool *is_late, struct arena *arena);

#endif
