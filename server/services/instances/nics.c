/* Instances that cannot share a network: the DNS server of a member would know two of them by one name, or they have
 * the same address (addresses.c). */
#include "nics.h"
#include "relocate.h"
#include "server/services/networks/devices.h"

/* Checks against the instances of the same name, in other projects, on the same member. */
static int check_namesakes(struct sql *sql, const struct instance *who, const struct device_set *before,
                           const struct device_set *devices, struct arena *arena, struct error *err)
{
    struct sql_stmt *rows = sql_query(sql,
                                      "SELECT id FROM instances WHERE name = ?1 COLLATE NOCASE AND node_id = ?2"
                                      " AND NOT (name = ?1 AND project_id = ?3) AND id <> ?4",
                                      "siii", who->name, (int64_t)who->member, who->project_id, who->id);
    int64_t *ids = NULL;
    size_t count = 0;
    while (sql_next(rows)) {
        ids = arena_grow(arena, ids, count, sizeof *ids);
        ids[count++] = sql_int(rows, 0);
    }
    if (sql_done(rows, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        struct instance *other = NULL;
        if (instance_load_id(sql, ids[i], arena, &other, err) != STATUS_OK ||
            networks_check_beside(sql, who->name, before, devices, &other->expanded.devices, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int instance_check_nics(struct sql *sql, const struct instance *who, const struct device_set *before,
                        const struct device_set *devices, struct arena *arena, struct error *err)
{
    if ((before == NULL || !devices_same(before, devices)) &&
        (networks_check_beside(sql, who->name, before, devices, devices, err) != STATUS_OK ||
         check_namesakes(sql, who, before, devices, arena, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return instance_check_new_addresses(sql, who, before, devices, arena, err);
}

int instance_check_neighbours(struct sql *sql, const struct instance *who, struct arena *arena, struct error *err)
{
    if (check_namesakes(sql, who, NULL, &who->expanded.devices, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return instance_check_member_addresses(sql, who, arena, err);
}

int instance_avoid_namesakes(struct sql *sql, const struct instance *who, struct placement_query *query,
                             struct arena *arena, struct error *err)
{
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT DISTINCT node_id FROM instances WHERE name = ?1 COLLATE NOCASE"
                                   " AND NOT (name = ?1 AND project_id = ?2) AND id <> ?3",
                                   "sii", who->name, who->project_id, who->id);
    uint64_t *members = NULL;
    size_t count = 0;
    while (sql_next(s)) {
        members = arena_grow(arena, members, count, sizeof *members);
        members[count++] = (uint64_t)sql_int(s, 0);
    }
    int status = sql_done(s, err);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        struct error why = ERROR_INIT;
        struct placement_member *member = placement_member_of(query, members[i]);
        struct instance there = *who;
        there.member = members[i];
        if (member != NULL && instance_check_neighbours(sql, &there, arena, &why) != STATUS_OK) {
            member->neighbours++;
        }
    }
    return status;
}
