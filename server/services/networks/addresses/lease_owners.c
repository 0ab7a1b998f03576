/* See lease_owners.h. */
#include "lease_owners.h"

#include <stdlib.h>
#include <strings.h>

/* The MAC addresses and names that only instances inside the project ?1 have, or without ?2 only those outside it. No
 * name looks like a MAC address. */
#define SELECT_MARKS                                                                                                   \
    "SELECT lower(mark) FROM (SELECT id AS instance, name AS mark FROM instances"                                      \
    " UNION ALL SELECT instance_id, value FROM instances_config WHERE key GLOB 'volatile.*.hwaddr'"                    \
    " UNION ALL SELECT d.instance_id, c.value FROM instances_devices_config c"                                         \
    " JOIN instances_devices d ON d.id = c.instance_device_id WHERE c.key = 'hwaddr'"                                  \
    " UNION ALL SELECT u.instance_id, c.value FROM profiles_devices_config c"                                          \
    " JOIN profiles_devices d ON d.id = c.profile_device_id"                                                           \
    " JOIN instances_profiles u ON u.profile_id = d.profile_id WHERE c.key = 'hwaddr')"                                \
    " JOIN instances i ON i.id = instance JOIN projects p ON p.id = i.project_id"                                      \
    " GROUP BY 1 HAVING min((p.name = ?1) = ?2) ORDER BY 1"

static int compare_marks(const void *a, const void *b)
{
    return strcasecmp(*(const char *const *)a, *(const char *const *)b);
}

int leases_drop_foreign(struct sql *sql, const char *project, bool only_own, Covey__V1__ListNetworkLeasesResponse *list,
                        struct arena *arena, struct error *err)
{
    const char **marks = NULL;
    size_t count = 0, kept = 0;
    struct sql_stmt *rows = sql_query(sql, SELECT_MARKS, "si", project, (int64_t)only_own);
    while (sql_next(rows)) {
        marks = arena_grow(arena, marks, count, sizeof *marks);
        marks[count++] = arena_printf(arena, "%s", sql_text(rows, 0));
    }
    if (sql_done(rows, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < list->n_leases; i++) {
        Covey__V1__NetworkLease *lease = list->leases[i];
        const char *mark = !str_empty(lease->hwaddr) || only_own ? lease->hwaddr : lease->hostname;
        const bool is_marked =
            count > 0 && !str_empty(mark) && bsearch(&mark, marks, count, sizeof *marks, compare_marks) != NULL;
        if (!str_eq(lease->type, "dynamic") || is_marked == only_own) {
            list->leases[kept++] = lease;
        }
    }
    list->n_leases = kept;
    return STATUS_OK;
}
