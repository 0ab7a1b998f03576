/* The volumes that follow an instance into another project. Only their rows change; cargo.h copies those that also
 * change their member. `now` and `there` are the instance before and after the move. Inside transactions. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_MOVE_PROJECT_VOLUMES_H
#define COVEY_SERVER_SERVICES_INSTANCES_MOVE_PROJECT_VOLUMES_H

#include "server/services/instances/instance.h"

struct volume;

/* False also if both projects use the volumes of the default one. */
bool project_volumes_differ(struct sql *sql, const struct instance *now, const struct instance *there);
/* The list is empty unless project_volumes_differ(). */
int project_volumes_list(struct sql *sql, const struct instance *now, const struct instance *there, struct arena *arena,
                         struct volume **out, size_t *count, struct error *err);
/* For a move that gives the instance other profiles. Makes each inherited disk of a volume that follows an own device
 * of `there`, unless those profiles have the same disk. The caller expands its settings before and afterwards. */
int project_volumes_keep_disks(struct sql *sql, const struct instance *now, struct instance *there, struct arena *arena,
                               struct error *err);
/* Checks the names, and the restrictions and quotas of the new project. `is_tenant`: no administrator asks for it.
 * The member of `there` is 0 if it is not chosen yet. */
int project_volumes_admit(struct sql *sql, const struct instance *now, const struct instance *there, bool is_tenant,
                          struct arena *arena, struct error *err);
/* Gives the volumes their new project and member. In the write, after the instance's row has got those. */
int project_volumes_store(struct sql *sql, const struct instance *now, const struct instance *there,
                          struct arena *arena, struct error *err);

#endif
