/* Saved state fits only the attached disks as the guest left them: its cache would corrupt any other content. Moves
 * keep the time of a disk's last change, so that time identifies the content. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_QEMU_STATE_VOLUMES_H
#define COVEY_SERVER_AGENT_QEMU_STATE_VOLUMES_H

#include "server/agent/qemu/qemu.h"

/* Adds the block volumes of a paused machine, and its disks of the host, to the record of its state. */
int state_volumes__record(const struct host *host, const char *key, json_t *record, struct error *err);
/* FAILED_PRECONDITION if one of those disks of the starting machine is not as the record has it. */
int state_volumes__check(const struct host *host, const char *key, const json_t *record, struct error *err);

#endif
