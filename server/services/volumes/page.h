/* Finds the volumes of one page from the indexes of names. Inside a transaction. */
#ifndef COVEY_SERVER_SERVICES_VOLUMES_PAGE_H
#define COVEY_SERVER_SERVICES_VOLUMES_PAGE_H

#include "server/core/base/list_window.h"
#include "volumes.h"

/* Sets the filter's range of names to the volumes of its pool, project and type that are in the window. The type is
 * "custom" or that of an instance. Leaves first_name NULL if there are none. NOT_FOUND for an unknown pool or
 * project. */
int volume_page_select(struct sql *sql, struct list_window *window, struct volume_filter *filter, struct arena *arena,
                       struct error *err);

#endif
