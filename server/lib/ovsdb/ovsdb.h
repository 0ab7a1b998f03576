/* A client for the OVSDB management protocol (RFC 7047), which serves the databases of OVN and Open vSwitch. Calls
 * block, and a connection belongs to one thread at a time. A server closes a TCP connection that does not answer its
 * echo requests for ten seconds; they are answered only during a call, so connect for each job. ovsdb_values.h builds
 * the operations and reads their results. */
#ifndef COVEY_SERVER_LIB_OVSDB_OVSDB_H
#define COVEY_SERVER_LIB_OVSDB_OVSDB_H

#include "proto/core/core.h"
#include "proto/core/error.h"

#include <jansson.h>
#include <stdint.h>

enum {
    OVSDB_CONNECT_MS_MAX = 10 * 1000,  /* for one address: connecting, TLS, and asking whether it leads */
    OVSDB_REQUEST_MS_MAX = 60 * 1000,  /* the default limit of one transaction */
    OVSDB_SILENCE_MS_MAX = 4 * 1000,   /* the default of `silence_ms` */
    OVSDB_ELECTION_MS_MAX = 10 * 1000, /* for a cluster to find a new leader */
    OVSDB_VERSION_BYTES = 32,
    OVSDB_MESSAGE_BYTES_MAX = 512 << 20, /* a switch port takes less than 1 KiB */
};

struct ovsdb_target {
    /* Comma-separated: unix:PATH, tcp:HOST[:PORT] or ssl:HOST[:PORT]. An IPv6 host is in brackets. */
    const char *addresses;
    const char *database; /* "OVN_Northbound", "OVN_Southbound" or "Open_vSwitch" */
    /* PEM texts for ssl. Each that is NULL or empty is read from ovn-central.crt, cert_host or key_host in
     * $OVN_SYSCONFDIR/ovn, by default /etc/ovn. The server's certificate must be signed by the CA; as in Open vSwitch,
     * its name is not checked. */
    const char *ca_cert, *client_cert, *client_key;
    int64_t request_ms; /* 0 selects OVSDB_REQUEST_MS_MAX */
    /* With several addresses, a server is given up after this long without a byte, although it was sent an echo request
     * halfway. 0 selects OVSDB_SILENCE_MS_MAX. */
    int64_t silence_ms;
};

struct ovsdb;

/* Tries the addresses in turn. In a clustered database it takes the leader, or else a follower that is connected to the
 * cluster, and it waits for an election. UNAVAILABLE with the reason for each address if none serves the database. */
int ovsdb_connect(const struct ovsdb_target *target, struct ovsdb **out, struct error *err);
void ovsdb_close(struct ovsdb *db); /* accepts NULL */

struct ovsdb_server {
    const char *address;
    bool serves;         /* it answers, has the database, and is connected to its cluster */
    const char *cluster; /* its cluster's UUID; "" for a standalone database; NULL for a relay, or unless it serves */
};
/* Asks each server of a target with several addresses, for at most OVSDB_SILENCE_MS_MAX. Returns their number, or 0 if
 * the target has only one address. The result is in `arena`. */
size_t ovsdb_survey(const struct ovsdb_target *target, struct arena *arena, struct ovsdb_server **out);

/* Runs a command on the control socket of a local server, as ovs-appctl does, for at most OVSDB_SILENCE_MS_MAX. *out is
 * its output in `arena`, or NULL if the server has refused it. */
int ovsdb_control(const char *path, const char *command, const char *argument, struct arena *arena, char **out,
                  struct error *err);

/* Runs an array of operations as one transaction, and always releases `take_operations`. On success *results, unless
 * `results` is NULL, is an array with one object for each operation, which the caller releases. Errors:
 *   ABORTED              a `wait` operation failed; nothing was changed
 *   FAILED_PRECONDITION  the server refused an operation or the commit, as the text says; nothing was changed
 *   UNAVAILABLE          the request was not sent
 *   UNKNOWN              the connection or the time limit ended first; the transaction may have been committed
 * After UNAVAILABLE or UNKNOWN the connection can only be closed. */
int ovsdb_transact(struct ovsdb *db, json_t *take_operations, json_t **results, struct error *err);
/* Reads the version of the database's schema, such as "7.0.0". Fails like ovsdb_transact(). */
int ovsdb_schema_version(struct ovsdb *db, char out[OVSDB_VERSION_BYTES], struct error *err);

#endif
