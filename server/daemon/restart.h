/* New starts in the same process. Private to server/daemon; daemon_start_anew is in daemon.h. */
#ifndef COVEY_SERVER_DAEMON_RESTART_H
#define COVEY_SERVER_DAEMON_RESTART_H

#include "server/core/base/daemon.h"

enum { RESTART_SOCKETS_MAX = 4 };

/* At the beginning of main. `sockets` gives descriptors of the listening sockets (-1: none) for the new start, so that who connects meanwhile waits. */
void restart_remember(char **argv, void (*sockets)(int fds[RESTART_SOCKETS_MAX]));
/* Takes the sockets; before anybody closes them. */
void restart_keep_sockets(void);
/* The same program in the same process, as a new start. Returns only when somebody asked for the end meanwhile, or a service manager holds the sockets and starts
 * this program when it is needed (0), or it is not possible (1). */
int restart_in_place(void);
/* A full disk ended the last start, or would end this one half-way: waits until there is room. CANCELLED when told to end meanwhile. */
int restart_wait_room(struct daemon *daemon, struct error *err);

#endif
