/* A rehearsal runs real handlers on a private copy of the database, to learn what they would refuse.
 *
 * It belongs to one thread. While it lasts, that thread's daemon_read() and daemon_write() use the copy, a change ends
 * after its `write`, an operation ends after its `prepare`, events are dropped, and calls to members fail, except
 * those that read DHCP leases, subnets and MTUs. A handler that does more after its write must ask rehearsal_active().
 * server/daemon/rehearse.c lists the handlers that do. */
#ifndef COVEY_SERVER_BASE_REHEARSAL_H
#define COVEY_SERVER_BASE_REHEARSAL_H

#include "daemon.h"

/* Copies the leader's database into memory. Blocks. After a success, the caller must call rehearsal_end(). */
int rehearsal_begin(struct error *err);
void rehearsal_end(void);
bool rehearsal_active(void);

/* Run a function on the copy. A failed write changes nothing; so does a successful one with `discard`. Writes may be
 * nested. `result` may be NULL. */
int rehearsal_read(db_read_fn fn, void *ud, struct error *err);
int rehearsal_write(db_write_fn fn, void *ud, bool discard, struct buf *result, struct error *err);

#endif
