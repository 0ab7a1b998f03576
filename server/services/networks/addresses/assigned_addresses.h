/* The addresses of the hosts' LAN that an administrator has assigned to a project, and what follows for the listeners
 * (forwards and load balancers) of the networks that projects share:
 *
 * - A tenant sees and changes only the listeners on the addresses of its project.
 * - Such a listener leads only to that project's instances. It names them, because another project's instance can get
 *   an address later.
 *
 * Addresses are canonical. The functions with `sql` run inside a transaction. */
#ifndef COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_ASSIGNED_ADDRESSES_H
#define COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_ASSIGNED_ADDRESSES_H

#include "server/services/networks/delivery/rules.h"

#include <jansson.h>

#define ASSIGNED_ADDRESSES_KEY "restricted.networks.addresses"

/* ---- assigned_addresses.c: who may see and change a listener ---- */

/* Reads the value of the project's key into `arena`. It is "" if the key is not set, or the project does not exist. */
int assigned_addresses_read(struct sql *sql, const char *project, const char **list, struct arena *arena,
                            struct error *err);
/* *project is NULL if no project has the address. */
int assigned_addresses_find_owner(struct sql *sql, const char *address, const char **project, struct arena *arena,
                                  struct error *err);
/* Refuses the stored content of a listener on the project's address unless it names only that project's instances. */
int assigned_addresses_check_targets(const char *project, const char *address, const json_t *content,
                                     struct error *err);

/* What a request in one project sees of the listeners of one network. */
struct listener_view {
    bool shows_all, shows_names; /* on any address */
    const char *assigned;        /* the project's addresses, on which it sees everything */
};
/* `caller` may be NULL, and then sees everything. */
int listener_view_load(struct sql *sql, const struct caller *caller, const char *project,
                       const struct stored_network *network, struct listener_view *out, struct arena *arena,
                       struct error *err);
bool listener_view_shows(const struct listener_view *view, const char *address);
enum target_form listener_view_form(const struct listener_view *view, const char *address);

/* PERMISSION_DENIED for a restricted client, unless the project has the address or its own networks. */
int listener_check_writer(struct sql *sql, const struct caller *caller, const char *project, const char *address,
                          struct arena *arena, struct error *err);
/* network_load_for_write() for a change of the listener on this address. */
int listener_load_network(struct sql *sql, const struct caller *caller, const char *project, const char *network,
                          const char *address, struct stored_network *out, struct arena *arena, struct error *err);

/* ---- assignment.c: changes of the key, whose value is valid or NULL ---- */

/* Asks the members whether the addresses that the project does not have yet are on their link and free. The project
 * need not exist. Blocks for about a second; call it before the transaction. */
int assignment_probe(const char *project, const char *list, struct arena *arena, struct error *err);
/* Call after the project's configuration is stored. `before` is the key's former value. */
int assignment_check(struct sql *sql, const char *project, const char *before, struct arena *arena, struct error *err);
/* Deletes the listeners on the addresses of a project that is about to be deleted. */
int assignment_release(struct sql *sql, const char *project, struct arena *arena, struct error *err);

#endif
