/* Selects the instances of one page from the index of names. Inside a transaction. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_READ_PAGE_H
#define COVEY_SERVER_SERVICES_INSTANCES_READ_PAGE_H

#include "scan.h"
#include "server/core/base/list_window.h"

struct instance_page {
    const struct instance_scan *scan; /* only its project and `wanted` apply */
    const struct caller *caller;
    struct list_window *window;
    struct arena *arena;
};

/* Like instances_select(), but only for the window. */
int instances_select_page(struct sql *sql, const struct instance_page *page, struct instance_selection *out,
                          struct error *err);

#endif
