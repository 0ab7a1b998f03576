/* The tables of abilities in runtime_qemu. */
#ifndef COVEY_SERVER_AGENT_QEMU_ABILITIES_H
#define COVEY_SERVER_AGENT_QEMU_ABILITIES_H

#include "server/agent/runtime/live_move.h"

extern const struct runtime_virtualization qemu__virtualization;
extern const struct runtime_saving qemu__saving;
extern const struct runtime_live_move qemu__live_move;

#endif
