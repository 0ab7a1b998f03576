/* The snapshots that one page of an object's list holds. */
#ifndef COVEY_SERVER_SERVICES_SNAPSHOTS_PAGE_H
#define COVEY_SERVER_SERVICES_SNAPSHOTS_PAGE_H

#include "rows.h"
#include "server/core/base/list_window.h"

struct snapshot_page {
    const struct snapshot_table *table;
    int64_t object;
    const char *prefix; /* precedes a snapshot's name in the keys of the list */
    struct list_window *window;
    const char **names; /* the result: the complete snapshots in the window, sorted */
    size_t count;
};

/* Inside a transaction: reads only the window's part of the name index. */
int snapshot_page_read(struct sql *sql, struct snapshot_page *page, struct arena *arena, struct error *err);

#endif
