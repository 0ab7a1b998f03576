/* The screen of a virtual machine. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_QEMU_SCREEN_H
#define COVEY_SERVER_AGENT_QEMU_SCREEN_H

#include "qemu.h"

/* Implements runtime.connect_screen. */
int machine_screen__connect(struct host *host, const char *key, int *fd, struct error *err);

#endif
