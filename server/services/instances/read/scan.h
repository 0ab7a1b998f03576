/* Reads instances from the database one at a time, so that memory does not grow with their number. Inside a
 * transaction. instances_load() (instance.h) is the variant that keeps all of them. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_READ_SCAN_H
#define COVEY_SERVER_SERVICES_INSTANCES_READ_SCAN_H

#include "server/services/instances/instance.h"
#include <stdatomic.h>

struct instance_scan {
    struct instance_filter filter;
    const char *name_in_any_case; /* NULL = all. Not together with a name or a profile in the filter */
    bool specs;                   /* also read configuration, devices and profiles */
    /* Decides from the index of names, before anything else of the instance is read. NULL selects all. */
    bool (*wanted)(void *ud, const char *project, const char *name);
    /* The instance is valid until the function returns. An error ends the scan. The function may read the database,
     * but must not write to it. */
    int (*visit)(void *ud, const struct instance *instance, struct error *err);
    void *ud;
};

struct instance_selection {
    int64_t *ids; /* ascending */
    size_t count;
    atomic_size_t taken; /* by instances_visit() */
};

/* Finds the instances that the scan wants. NOT_FOUND if the filter names an unknown project. */
int instances_select(struct sql *sql, const struct instance_scan *scan, struct instance_selection *out,
                     struct arena *arena, struct error *err);
/* Sorts the IDs of a selection that was made in another order. */
void instance_selection_sort(struct instance_selection *selection);
/* Visits selected instances in the order of their IDs until none is left. Threads that see the same state of the
 * database may share a selection; each instance is then visited by one of them. After an error, the last ones may have
 * been incomplete. */
int instances_visit(struct sql *sql, const struct instance_scan *scan, struct instance_selection *selection,
                    struct error *err);

/* Replaces the expanded settings of loaded instances, with the filter's `profile_as` in place of its profile. Reads
 * only the profiles. */
int instances_expand_again(struct sql *sql, const struct instance_filter *filter, struct instance *instances,
                           size_t count, struct arena *arena, struct error *err);

#endif
