/* Custom volumes in pools that all members share. The row names the member that has the volume or had it last, and only
 * that member works on it. Instances on other members can attach a `concurrent` volume nevertheless. On the leader;
 * blocks. */
#ifndef COVEY_SERVER_VOLUMES_REMOTE_H
#define COVEY_SERVER_VOLUMES_REMOTE_H

#include "server/core/operations/jobs.h"

/* For the job of an instance on `member`: hands the volume over to that member. FAILED_PRECONDITION if an instance on
 * another member is using it. */
int remote_volume_bring(int64_t id, uint64_t member, struct arena *arena, struct error *err);
/* The same for a concurrent volume, which stays where it is while it is busy. */
void remote_volume_try_bring(int64_t id, uint64_t member, struct arena *arena);
/* Begins a job that keeps the volume on this member, so that a request there cannot take it back from the next one.
 * ABORTED if it has already left. */
int remote_volume_pin(int64_t id, uint64_t member, struct job **out, struct error *err);
/* Hands the volumes of a member that is about to leave over to another. Fails for one that a running instance uses. */
int remote_volumes_hand_on(uint64_t member, struct error *err);
/* Adds the periodic job that takes over the unlocked volumes of offline members. */
void remote_volumes_register(void);

#endif
