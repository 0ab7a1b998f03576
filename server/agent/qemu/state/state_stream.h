/* QEMU's migration: the stream of a machine's state, to or from a descriptor. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_QEMU_STATE_STREAM_H
#define COVEY_SERVER_AGENT_QEMU_STATE_STREAM_H

#include "server/agent/qemu/hardware/hardware_parts.h"
#include "server/agent/runtime/live_move.h"

/* Begins to write the state to the borrowed descriptor. With `halts`, the guest runs meanwhile if that is safe, and
 * QEMU waits for state_stream__finish() before the last part. */
int state_stream__send(const struct part_owner *machine, int fd, bool halts, struct error *err);
/* Fails if the stream has failed. */
int state_stream__look(const struct part_owner *machine, struct state_progress *out, struct error *err);
/* QEMU pauses the guest when it expects to send the rest within this time. */
int state_stream__allow_pause(const struct part_owner *machine, int64_t pause_ms, struct error *err);
int state_stream__finish(const struct part_owner *machine, struct error *err);
/* Returns when no stream is being written. */
int state_stream__cancel(const struct part_owner *machine, struct error *err);
/* Begins to load the state from the borrowed descriptor, through state_filter.h. QEMU exits if that fails. */
int state_stream__receive(const struct part_owner *machine, int fd, struct error *err);

/* Waits until a stream or a mirror changes its status, but at most `ms`. *seen starts at 0, and counts the changes that
 * the caller knows of. The first call may return at once. */
void state_stream__wait(const struct part_owner *machine, int64_t *seen, int64_t ms);

#endif
