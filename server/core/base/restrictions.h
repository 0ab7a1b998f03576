/* What a project with restricted=true allows, according to its restricted.* keys and their defaults. Loading runs
 * inside a transaction on the leader; the other functions are pure. */
#ifndef COVEY_SERVER_BASE_RESTRICTIONS_H
#define COVEY_SERVER_BASE_RESTRICTIONS_H

#include "settings.h"

struct restrictions {
    bool on;              /* if false, everything is allowed */
    bool implied;         /* only for this caller: see restrictions_load_for() */
    struct settings keys; /* the restricted.* keys that are set */
    /* The names of the project's own networks, separated by commas. Only restrictions_load() sets it; may be NULL. */
    const char *own_networks;
    const char *lans; /* likewise: the physical networks on bridges, which the project may use only by name */
};

int restrictions_load(struct sql *sql, int64_t project, struct restrictions *out, struct arena *arena,
                      struct error *err);
/* The same for a request. In a project without the key `restricted`, a tenant (any caller who is no administrator) gets
 * the restrictions that protect the hosts. Snapshots, backups and the choice of members stay free there. */
int restrictions_load_for(struct sql *sql, int64_t project, bool tenant, struct restrictions *out, struct arena *arena,
                          struct error *err);
/* Adds the way out to a refusal by implied restrictions. Returns the error's code. */
int restrictions_hint(const struct restrictions *restrictions, const char *project, struct error *err);
/* from a project's configuration */
void restrictions_from(struct restrictions *out, const struct settings *config, struct arena *arena);
/* Value of a key such as "restricted.devices.nic", or its default. */
const char *restriction_value(const struct restrictions *restrictions, const char *key);
/* Whether the project is restricted and the key is not "allow". */
bool restriction_blocks(const struct restrictions *restrictions, const char *key);
/* The same for a single key, which it loads from the database. */
int project_blocks(struct sql *sql, int64_t project, const char *key, bool *blocked, struct error *err);
int project_blocks_for(struct sql *sql, int64_t project, bool tenant, const char *key, bool *blocked,
                       struct error *err);
/* Whether instances may use the network. `managed` is true for a covey network, and false for a host interface. */
bool restriction_network(const struct restrictions *restrictions, const char *name, bool managed);
/* Whether bridges and overlays keep the project's instances to their own addresses and their own project. */
bool restriction_isolates(const struct restrictions *restrictions);
/* Whether a list such as "a, b" contains the name. */
bool list_names(const char *list, const char *name);

#endif
