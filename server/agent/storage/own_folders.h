/* Folders of the server's own that may lie on custom volumes: image files and backups (own_folders.c). Any thread. */
#ifndef COVEY_SERVER_HOST_OWN_FOLDERS_H
#define COVEY_SERVER_HOST_OWN_FOLDERS_H

#include "server/agent/host_private.h"

/* At start, before anybody works in them: their volumes are mounted, and what was half moved goes. */
void own_folders__find(struct host *host);
/* They are in the state directory again, empty, whatever the volumes have. */
void own_folders__give_up(struct host *host);

#endif
