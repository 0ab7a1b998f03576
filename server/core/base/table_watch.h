/* Tells a module that tables of the replicated database have changed. It works on every member, from its replica. */
#ifndef COVEY_SERVER_CORE_BASE_TABLE_WATCH_H
#define COVEY_SERVER_CORE_BASE_TABLE_WATCH_H

#include <stddef.h>

struct table_watch {
    /* Ends with NULL. A name that ends in "*" stands for all tables with that prefix. */
    const char *const *tables;
    /* Called on the database's loop thread after the commit, so a DB_LOCAL read on another thread sees the change. Also
     * called after a snapshot or a schema step, and while the log is replayed at startup. Must not block or use the
     * database: set a flag and wake a thread. */
    void (*changed)(void);
};

/* Every table of networks, with those of their NICs, ACLs, forwards, load balancers, peers and zones. */
#define NETWORK_TABLES "networks*"

/* Call at startup, in a noun's `bind`. `watch` must be static. Changes before this call are not reported. */
void table_watch_add(const struct table_watch *watch);
/* Calls the watches of these tables; a count of 0 stands for all tables. For state.c. */
void table_watch_notify(const char *const *tables, size_t count);

#endif
