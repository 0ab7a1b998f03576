/* Finds the `-lost` copies that no warning about their failover names any more. Runs on the leader. */
#include "health.h"

#include "server/core/base/quota.h"
#include "server/core/warnings/list.h"
#include "server/model/advice.h"
#include "server/model/sql_values.h"
#include "server/services/volumes/volumes.h"

static int check_volume(struct sql *sql, int64_t id, struct findings *findings, struct error *err)
{
    struct arena *arena = findings->arena;
    struct volume *volume = NULL;
    struct volume_user *users = NULL;
    size_t count = 0;
    if (volume_load(sql, id, arena, &volume, err) != STATUS_OK ||
        volume_users(sql, volume, arena, &users, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (count > 0) {
        return STATUS_OK;
    }
    Advice *advice = advise(
        arena,
        "Copy the files that you need. This report ends when you delete the volume, or attach it to an instance. %p",
        last_resort(arena,
                    "When you need nothing more from it, run %p. That deletes its files, snapshots and local backups.",
                    ACTION(arena, VOLUME_DELETE, .project = volume->project, .pool = volume->pool,
                           .volume = volume->name, .member = volume->member_name)));
    findings_add(findings,
                 (struct condition){.kind = WARNING_LOST_COPY,
                                    .object = CONDITION_VOLUME,
                                    .project = volume->project,
                                    .pool = volume->pool,
                                    .name = volume->name,
                                    .by_leader = true,
                                    .member = volume->member,
                                    .cause = "The failure of its member has left this old copy of a volume behind. It "
                                             "may have data that no other copy has, and takes disk space",
                                    .advice = advice});
    return STATUS_OK;
}

/* Those that were given up alone, or whose `-lost` instance was deleted. The key has the ID of that instance. */
static int check_lone_volumes(struct sql *sql, struct findings *findings, struct error *err)
{
    struct sql_stmt *row =
        sql_query(sql,
                  "SELECT v.id FROM storage_volumes_config m JOIN storage_volumes v ON v.id = m.storage_volume_id"
                  " JOIN nodes n ON n.id = v.node_id WHERE m.key = ?1 AND v.term = 0 AND n.state = ?2 AND n.online"
                  " AND CAST(m.value AS INTEGER) NOT IN (SELECT id FROM instances)",
                  "si", QUOTA_LEFT, (int64_t)MEMBER_CREATED);
    while (sql_next(row)) {
        if (check_volume(sql, sql_int(row, 0), findings, err) != STATUS_OK) {
            sql_done(row, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(row, err);
}

/* A warning about lost writes names its newest copy for as long as that exists, also once it is acknowledged. Any other
 * ends when the copy's member is back in service. */
int check_lost_copies(struct sql *sql, struct findings *findings, struct error *err)
{
    struct arena *arena = findings->arena;
    struct sql_stmt *row = sql_query(
        sql,
        "SELECT p.name, i.name, n.id, (SELECT group_concat(o.name || '/' || v.name, ', ') FROM storage_volumes_config m"
        " JOIN storage_volumes v ON v.id = m.storage_volume_id JOIN storage_pools o ON o.id = v.storage_pool_id"
        " WHERE m.key = ?1 AND m.value = CAST(i.id AS TEXT)),"
        " (SELECT o.name FROM instances_lost_replicas r JOIN instances o ON o.id = r.instance_id WHERE r.lost_id = "
        "i.id), i.id IN (SELECT lost_id FROM instances_lost_places WHERE is_older)"
        " FROM instances_config c JOIN instances i ON i.id = c.instance_id JOIN projects p ON p.id = i.project_id"
        " JOIN nodes n ON n.id = i.node_id WHERE c.key = ?1 AND i.phase = 0 AND n.state = ?2 AND n.online"
        " AND i.id NOT IN (SELECT max(l.instance_id) FROM warnings_lost_copies l"
        " JOIN warnings w ON w.id = l.warning_id WHERE w.status <> ?3 GROUP BY w.id)",
        "sii", QUOTA_LEFT, (int64_t)MEMBER_CREATED, (int64_t)WARNING_RESOLVED);
    while (sql_next(row)) {
        const char *volumes = sql_text(row, 3);
        const char *cause = "The failure of its member has left this old copy of an instance behind. It may have data "
                            "that no other copy has, and takes disk space";
        if (sql_int(row, 5) != 0) {
            cause = "A disk of its member has lost data since this old copy of an instance was left behind. The rest "
                    "takes disk space";
        } else if (!str_empty(sql_text(row, 4))) {
            cause = arena_printf(arena,
                                 "This former replica has data that instance \"%s\" lacks. It may be the newest "
                                 "surviving copy of that data, and takes disk space",
                                 sql_text(row, 4));
        }
        Advice *lost_disk = NULL;
        if (warnings_advise_lost_disk(sql, sql_text(row, 0), sql_text(row, 1), arena, &lost_disk, err) != STATUS_OK) {
            sql_done(row, ERROR_IGNORED);
            return (int)err->code;
        }
        Advice *advice =
            lost_disk == NULL
                ? NULL
                : advise(arena, "%p %p", lost_disk,
                         last_resort(arena,
                                     "Run %p. That deletes whatever is left of its files, snapshots and backups, but "
                                     "not its custom volumes.",
                                     ACTION(arena, DELETE, .project = sql_text(row, 0), .instance = sql_text(row, 1))));
        findings_add(findings,
                     (struct condition){.kind = WARNING_LOST_COPY,
                                        .object = CONDITION_INSTANCE,
                                        .advice = advice,
                                        .project = arena_strdup(arena, sql_text(row, 0)),
                                        .name = arena_strdup(arena, sql_text(row, 1)),
                                        .by_leader = true,
                                        .member = (uint64_t)sql_int(row, 2),
                                        .cause = str_empty(volumes) ? cause
                                                                    : arena_printf(arena, "%s. So do its volumes: %s",
                                                                                   cause, volumes)});
    }
    return sql_done(row, err) == STATUS_OK ? check_lone_volumes(sql, findings, err) : (int)err->code;
}
