/* The rows of DNS zones. Functions with `sql` run inside a transaction on the leader. */
#ifndef COVEY_SERVER_SERVICES_ZONES_ZONES_H
#define COVEY_SERVER_SERVICES_ZONES_ZONES_H

#include "server/core/base/daemon.h"
#include "server/core/base/settings.h"

enum {
    ZONES_MAX = 10000,
    RESTRICTED_ZONES_MAX = 256, /* of one restricted project, so that a tenant cannot use up the cluster's */
    ZONE_DEFAULT_TTL_S = 300,
};

struct zone_row {
    int64_t id, project_id, serial;
    const char *name, *project, *description, *digest;
};

/* Finds the project that holds the zones which `project` uses. *visible is false if the caller may not see it. */
int zones_owner(struct sql *sql, const char *project, const struct caller *caller, struct arena *arena, int64_t *id,
                bool *visible, struct error *err);
/* Lists the zones of a project, or of all if it is 0, in order of their names. `name` may select one. */
int zones_load(struct sql *sql, int64_t project, const char *name, struct arena *arena, struct zone_row **out,
               size_t *count, struct error *err);
/* Loads a zone of any project. NOT_FOUND `Network zone not found`. */
int zone_load(struct sql *sql, const char *name, struct arena *arena, struct zone_row *out, struct error *err);
/* The same for a zone that `project` uses and that the caller may see. */
int zone_find(struct sql *sql, const char *project, const char *name, const struct caller *caller, struct arena *arena,
              struct zone_row *out, struct error *err);
int zone_load_config(struct sql *sql, int64_t zone, struct arena *arena, struct settings *out, struct error *err);
/* Converts a map of a request. The result keeps empty values, which remove keys. */
int zone_read_changes(void *map, size_t count, struct arena *arena, struct settings *out, struct error *err);
/* The URL of a zone, or of its record if that is not NULL. */
char *zone_url(struct arena *arena, const char *zone, const char *record, const char *project);

/* Selects the networks that name the zone ?1, as `n`. */
#define ZONE_USERS                                                                                                     \
    "FROM networks AS n WHERE n.id IN (SELECT network_id FROM networks_config"                                         \
    " WHERE key >= 'dns.zone.' AND key < 'dns.zone/'"                                                                  \
    " AND instr(',' || lower(replace(value, ' ', '')) || ',', ',' || lower(?1) || ',') > 0)"

void zone_records_bind(void);
/* Makes networks refuse zones that do not exist or do not suit them. */
void zone_users_bind(void);
void zone_source_bind(void);

#endif
