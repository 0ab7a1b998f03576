/* What a project with restricted=true allows: its keys restricted.*, with LXD's defaults. Loading runs inside a
 * transaction on the leader, the rest is pure. */
#ifndef COVEY_SERVER_BASE_RESTRICTIONS_H
#define COVEY_SERVER_BASE_RESTRICTIONS_H

#include "settings.h"

struct restrictions {
    bool on;              /* else everything is allowed */
    struct settings keys; /* those that are set */
};

int restrictions_load(struct sql *sql, int64_t project, struct restrictions *out, struct arena *arena,
                      struct error *err);
void restrictions_from(struct restrictions *out, const struct settings *config, struct arena *arena); /* of a project */
/* Value of a key such as "restricted.devices.nic", or its default. */
const char *restriction_value(const struct restrictions *restrictions, const char *key);
/* Whether the project is restricted and the key is not "allow". */
bool restriction_blocks(const struct restrictions *restrictions, const char *key);
/* The same, for a single question. */
int project_blocks(struct sql *sql, int64_t project, const char *key, bool *blocked, struct error *err);
/* Whether instances may use the network; `managed`: made by covey, else an interface of the host. */
bool restriction_network(const struct restrictions *restrictions, const char *name, bool managed);
/* Whether a list like "a, b" has the name. */
bool list_names(const char *list, const char *name);

#endif
