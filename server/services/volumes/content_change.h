/* Records that covey itself has changed the content of an instance or a custom volume: by a file command, a restore, a
 * refresh, a rebuild or a resize. A stop does not prove that replicas are current, because such a change can follow it.
 * server/ha/replicas updates the replicas that are older than the record, and an instance that does not run waits for
 * its member until then.
 *
 * Record a change after it has taken effect and before it is acknowledged. An update that has begun earlier then counts
 * as older, and any later one reads the new content. An instance without replicas costs no write.
 *
 * A change also ends the record of unused_failover.h. */
#ifndef COVEY_SERVER_VOLUMES_CONTENT_CHANGE_H
#define COVEY_SERVER_VOLUMES_CONTENT_CHANGE_H

#include "covey/internal/v1/volume_visit.pb-c.h"
#include "server/core/base/daemon.h"

/* ---- inside a transaction ---- */

/* Sets *changed_ns to the date of the instance's last change, or to 0. It compares with the `taken_ns` of replicas. */
int content_change_load(struct sql *sql, int64_t instance, int64_t *changed_ns, struct error *err);
int content_change_mark_instance(struct sql *sql, int64_t instance, struct error *err);
/* The same, unless the instance is running: its replicas then follow their schedule, like for its own writes. */
int content_change_mark_if_stopped(struct sql *sql, int64_t instance, struct error *err);
/* Does that for each instance that attaches the custom volume, or whose replicas have a copy of it. */
int content_change_mark_volume(struct sql *sql, int64_t volume, struct error *err);

/* ---- these block ---- */

/* On the leader: content_change_mark_instance() in a write of its own. */
int content_change_record_instance(int64_t instance, struct error *err);
/* On the leader, before the instance with this UUID runs with the volume: marks the stopped ones whose replicas have a
 * copy. */
int content_change_record_attachment(int64_t volume, const char *uuid, struct error *err);
/* On any member, after a client's change of files. */
int content_change_report(const Covey__Internal__V1__RecordChangeRequest *change, struct error *err);
/* The leader's handler of that report. */
int content_change_serve(struct rpc_call *call, const Covey__Internal__V1__RecordChangeRequest *request,
                         Covey__V1__Empty **response, struct error *err, void *ud);

#endif
