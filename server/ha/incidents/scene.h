/* Loads the facts from which incidents are made. */
#ifndef COVEY_SERVER_HA_INCIDENTS_SCENE_H
#define COVEY_SERVER_HA_INCIDENTS_SCENE_H

#include "incidents.h"
#include "server/core/warnings/list.h"

/* Returns a scene with the cluster's keys and the members of the view, and without conditions. Never blocks. */
struct scene scene_begin(struct arena *arena);

/* On the leader, inside a read: adds the members' details and a condition for each warning, in the order of `warnings`,
 * which this function also fills. A resolved warning becomes a condition that has ended. */
int scene_read(struct sql *sql, struct scene *scene, struct warning_query *warnings, struct error *err);

/* Replaces the conditions by these problems, which the scene borrows. Each gets the details of its warning, if the
 * scene had that. */
void scene_set_problems(struct scene *scene, Covey__V1__Problem **problems, size_t count);

#endif
