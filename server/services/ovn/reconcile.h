/* The jobs of the reconciler's thread, and those of the thread that connects the members. All of them block. */
#ifndef COVEY_SERVER_SERVICES_OVN_RECONCILE_H
#define COVEY_SERVER_SERVICES_OVN_RECONCILE_H

#include "inventory.h"
#include "network.h"
#include "server/lib/ovsdb/ovsdb.h"

/* ---- reconcile.c ---- */

struct ovn_ids {
    int64_t *items;
    size_t count;
};
void ovn_ids_add(struct ovn_ids *ids, int64_t id, struct arena *arena);

/* A connection to the northbound database that is opened on demand. Zero-initialize it. */
struct ovn_session {
    struct ovsdb *db;
    bool unreachable;               /* the last call failed for lack of a connection */
    bool interrupted;               /* it had one, which ended before the reply */
    unsigned repeats;               /* of the current job after interruptions; each doubles the time of silence */
    struct ovn_inventory inventory; /* comparisons of whole networks use it while it is complete */
};
void ovn_session_close(struct ovn_session *session);
/* The northbound database, with the server's certificates. */
struct ovsdb_target ovn_northbound(struct arena *arena);
struct ovsdb_target ovn_southbound(const char *addresses, struct arena *arena);
/* Sets *out to the southbound addresses of a member, or to NULL if no member has reported a chassis. */
int ovn_find_southbound(struct sql *sql, const char **out, struct arena *arena, struct error *err);
/* A read transaction that fills in a struct southbound_query. `southbound` stays NULL without a chassis. */
struct southbound_query {
    struct arena *arena;
    struct ovn_usage usage;
    const char *southbound;
};
int ovn_read_southbound(struct sql *sql, void *ud, struct error *err);

/* Makes the rows of a scope match the cluster database, in one transaction. Adds the networks that may have to follow
 * the change to `peers`. */
int ovn_reconcile(struct ovn_session *session, struct ovn_scope scope, struct ovn_ids *peers, struct arena *arena,
                  struct error *err);
/* Replaces session->inventory. */
int ovn_take_inventory(struct ovn_session *session, const char *cluster, struct arena *arena, struct error *err);

/* Sets `out` to the version of the northbound schema if it is older than covey needs, and else to "". */
int ovn_find_old_schema(struct ovn_session *session, char out[OVSDB_VERSION_BYTES], struct arena *arena,
                        struct error *err);

/* Tells the northbound database from an empty one or an older copy that has taken its place. */
struct ovn_lineage {
    char row[sizeof "01234567-0123-0123-0123-0123456789ab"]; /* the UUID of NB_Global; "" while that row is missing */
    int64_t number;                                          /* the heartbeat's, which only grows */
};
int ovn_read_lineage(struct ovn_session *session, struct ovn_lineage *out, struct arena *arena, struct error *err);

/* ---- queue.c ---- */

/* Has the northbound database contacted, so that an outage is noticed while nothing changes. Never blocks. */
void ovn_probe(void);

/* The server's keys or the gateways may have changed. Never blocks. */
void ovn_cluster_changed(void);

/* ---- gateways.c; neither blocks ---- */

/* Has the members connected to the uplinks in use, in the background. */
void ovn_gateways_check(void);
/* Repeats that every few seconds while the cluster uses OVN. */
void ovn_gateways_tick(void);

#endif
