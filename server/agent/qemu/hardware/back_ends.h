/* Removes the host's side of a device from QEMU. Any thread that may block. */
#ifndef COVEY_SERVER_AGENT_QEMU_BACK_ENDS_H
#define COVEY_SERVER_AGENT_QEMU_BACK_ENDS_H

#include "hardware_parts.h"

enum back_end_kind { BACK_END_BLOCK, BACK_END_CHARACTER };

/* QEMU frees a removed device a moment later, and its back end is in use until then, so this waits. Succeeds if QEMU
 * does not have the back end. */
int back_ends__remove(const struct part_owner *owner, enum back_end_kind kind, const char *id, struct error *err);

#endif
