/* A visit is a client's access to the files of a custom volume. Work that moves, replaces or removes the volume, or
 * changes the owners of its files, ends the visits first, so that no acknowledged write is lost.
 * A client that changes a container's files is a visit too, with the instance's key as its ID.
 *
 * The leader locks a volume and then calls EndVisits. A visitor begins its visit and then asks the leader about the
 * lock. One side therefore always sees the other. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_STORAGE_VOLUME_VISITS_H
#define COVEY_SERVER_AGENT_STORAGE_VOLUME_VISITS_H

#include "server/agent/system/specs.h"

struct volume_visit;

/* Waits while visits are excluded. `id` is borrowed until volume_visit_end(). */
int volume_visit_begin(struct host *host, const char *id, struct volume_visit **out, struct error *err);
/* Makes the files available, and keeps the volume from being removed. `spec` is borrowed until volume_visit_end(). */
int volume_visit_open(struct volume_visit *visit, const VolumeSpec *spec, struct error *err);
/* The directory around `rootfs`, after volume_visit_open(). */
const char *volume_visit_path(const struct volume_visit *visit);
/* Whether other work is waiting for the visit to end. Does not block. */
bool volume_visit_is_awaited(const struct volume_visit *visit);
/* For a visit that only reads from open files from now on: other work no longer waits for it. */
void volume_visit_detach(struct volume_visit *visit);
/* Accepts NULL. */
void volume_visit_end(struct volume_visit *visit);

/* Waits until the volume has no visits, and keeps new ones waiting until *out is passed to volume_visit_end(). */
int volume_visits__exclude(struct host *host, const char *id, struct volume_visit **out, struct error *err);
/* Only waits. The caller prevents new visits by other means. */
int volume_visits__end_all(struct host *host, const char *id, struct error *err);
void volume_visits__bind(struct host *host);

#endif
