/* Images of CDs that the host writes for a guest. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_QEMU_ISO_H
#define COVEY_SERVER_AGENT_QEMU_ISO_H

#include "server/agent/system/specs.h"

/* Writes the files of a directory, with their modes, to the file `target`, which only root can read. */
int iso__write(struct host *host, const char *directory, const char *label, const char *target, struct error *err);

#endif
