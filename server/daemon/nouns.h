/* All parts of the daemon that bind methods or follow membership (server/cluster/noun.h). */
#ifndef COVEY_SERVER_DAEMON_NOUNS_H
#define COVEY_SERVER_DAEMON_NOUNS_H

#include "server/core/base/daemon.h"

void nouns_bind(struct daemon *daemon); /* at startup, before any server listens */
void nouns_blocked(struct daemon *daemon);
void nouns_ready(struct daemon *daemon); /* when this member starts to serve */

#endif
