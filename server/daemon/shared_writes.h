/* Keeps restricted clients from changing the objects that their project shares (core/base/shared_objects.h). It covers
 * every unary method on the leader that writes images, profiles or volumes, so also a new one. The handlers of uploads
 * and of files check for themselves. */
#ifndef COVEY_SERVER_DAEMON_SHARED_WRITES_H
#define COVEY_SERVER_DAEMON_SHARED_WRITES_H

/* Call once, after all methods are bound. */
void shared_writes_intercept(void);

#endif
