/* See newer_copies.h. */
#include "newer_copies.h"

#include "lost_replicas.h"
#include "proto/core/time_text.h"
#include "proto/core/time_units.h"
#include "server/core/base/advice.h"
#include "server/core/base/quota.h"
#include "server/core/warnings/lost_advice.h"
#include "server/ha/replicas/rules.h"
#include "server/model/instances/instance_type.h"

enum { RFC3339_SIZE = 40 };

/* ---- replicas ---- */

int newer_copies_add_replicas(struct sql *sql, const struct instance *instance, const struct replica *chosen,
                              const struct online_members *survivors, struct arena *arena, const char **text,
                              struct error *err)
{
    struct lost_replicas lost = {.arena = arena, .instance = instance, .chosen = chosen};
    if (lost_replicas_find(sql, &lost, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < lost.count; i++) {
        const struct replica *root = &lost.roots[i];
        char taken[TIME_TEXT_SIZE];
        if (survivors == NULL || members_contain(survivors->ids, survivors->count, root->member)) {
            *text = arena_printf(arena,
                                 "%s The replica of %s on %s %s data that the one on %s lacks, and would stay as a "
                                 "-lost copy.",
                                 *text, time_text_utc(replica_date_ns(root) / NS_PER_S, taken), root->location,
                                 root->state == REPLICA_DAMAGED ? "may have" : "has", chosen->location);
        }
    }
    return STATUS_OK;
}

/* A copy that has been started is an instance of its own. */
int newer_copies_add_lost(struct sql *sql, const struct instance *instance, int64_t after, struct arena *arena,
                          const char **text, struct error *err)
{
    struct sql_stmt *row =
        sql_query(sql,
                  "SELECT i.name, n.name, l.taken_date, p.name, i.type FROM instances_lost_replicas l"
                  " JOIN instances i ON i.id = l.lost_id JOIN nodes n ON n.id = i.node_id"
                  " JOIN projects p ON p.id = i.project_id JOIN instances_config c ON c.instance_id = i.id"
                  " AND c.key = '" QUOTA_LEFT "' WHERE l.instance_id = ?1 AND i.id > ?2"
                  " AND i.id NOT IN (SELECT lost_id FROM instances_lost_places WHERE is_older) ORDER BY i.id",
                  "ii", instance->id, after);
    while (sql_next(row)) {
        char taken[TIME_TEXT_SIZE];
        const int64_t date_s = sql_int(row, 2) / NS_PER_S;
        const struct lost_advice advice = lost_advice_for_instance(sql_text(row, 3), sql_text(row, 0),
                                                                   sql_int(row, 4) == INSTANCE_TYPE_MACHINE, arena);
        *text = arena_printf(arena,
                             "%s The replica%s%s on %s had data that the instance lacks, and is now instance \"%s\"; "
                             "%s copies from it.",
                             *text, date_s != 0 ? " of " : "", date_s != 0 ? time_text_utc(date_s, taken) : "",
                             sql_text(row, 1), sql_text(row, 0), advice.command->text);
    }
    return sql_done(row, err);
}

/* ---- backups ---- */

/* Times decide only where lineages cannot. */
int newest_backup_compare(struct sql *sql, struct backup_place_key one, struct backup_place_key other,
                          struct arena *arena, bool *is_newer, struct error *err)
{
    struct backup_place first = {}, second = {};
    if (backup_place_load(sql, one, arena, &first, err) != STATUS_OK ||
        backup_place_load(sql, other, arena, &second, err) != STATUS_OK) {
        return (int)err->code;
    }
    const enum lineage_relation relation = lineage_compare(first.lineage, second.lineage);
    const bool is_earlier = relation == LINEAGE_ANCESTOR || lineage_succeeds(second.lineage, first.lineage);
    const bool is_later = relation == LINEAGE_DESCENDANT || lineage_succeeds(first.lineage, second.lineage);
    *is_newer = is_later || (!is_earlier && one.created_ms > other.created_ms);
    return STATUS_OK;
}

int newest_backup_find(struct sql *sql, enum stored_kind kind, int64_t id, struct arena *arena,
                       struct newest_backup *out, struct error *err)
{
    struct newest_backup *backups = NULL;
    const int64_t volume = kind == STORED_VOLUME ? id : 0, instance = volume == 0 ? id : 0;
    const size_t count = inventory_list_newest(kind, id, arena, &backups);
    *out = count > 0 ? backups[0] : (struct newest_backup){};
    for (size_t i = 1; i < count; i++) {
        bool is_newer = false;
        if (newest_backup_compare(sql, (struct backup_place_key){instance, volume, backups[i].created_ms},
                                  (struct backup_place_key){instance, volume, out->created_ms}, arena, &is_newer,
                                  err) != STATUS_OK) {
            return (int)err->code;
        }
        *out = is_newer ? backups[i] : *out;
    }
    return STATUS_OK;
}

int newer_copies_compare_backup(struct sql *sql, const struct newest_backup *backup, int64_t volume,
                                const struct replica_status *chosen, struct arena *arena, const char **verb,
                                struct error *err)
{
    struct backup_place place = {};
    *verb = NULL;
    if (chosen->lossless || backup->target == NULL) {
        return STATUS_OK;
    }
    const struct backup_place_key key = {chosen->replica->instance, volume, backup->created_ms};
    if (backup_place_load(sql, key, arena, &place, err) != STATUS_OK) {
        return (int)err->code;
    }
    const enum lineage_relation relation = lineage_compare(place.lineage, chosen->replica->lineage);
    if (relation == LINEAGE_DESCENDANT) {
        *verb = "is";
    } else if (relation == LINEAGE_UNKNOWN && backup->created_ms * NS_PER_MS > chosen->date_ns) {
        *verb = "may be"; /* a date proves nothing, but is worth a look */
    }
    return STATUS_OK;
}

/* The command keeps its meaning when further backups have the replica's data. */
static Advice *restore_as_copy(const struct stored_name *name, const struct newest_backup *backup, struct arena *arena)
{
    const bool is_volume = name->kind == STORED_VOLUME;
    char before[RFC3339_SIZE];
    time_rfc3339((backup->created_ms + 1) * NS_PER_MS, before, sizeof before);
    return ACTION(arena, BACKUP_RESTORE, .backup_target = backup->target, .project = name->project,
                  .instance = is_volume ? NULL : name->name, .pool = name->pool,
                  .volume = is_volume ? name->name : NULL, .name = arena_printf(arena, "%.56s-backup", name->name),
                  .flags = arena_printf(arena, "before=%s", before));
}

/* `volume` is 0 for the instance. */
static int add_backup(struct sql *sql, const struct stored_name *name, int64_t volume,
                      const struct replica_status *chosen, struct arena *arena, const char **text, struct error *err)
{
    struct newest_backup backup = {};
    char created[TIME_TEXT_SIZE];
    const char *verb = NULL;
    if (newest_backup_find(sql, name->kind, volume != 0 ? volume : chosen->replica->instance, arena, &backup, err) !=
            STATUS_OK ||
        newer_copies_compare_backup(sql, &backup, volume, chosen, arena, &verb, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (verb == NULL) {
        return STATUS_OK;
    }
    const char *subject = "Its backup";
    if (volume != 0) {
        subject = arena_printf(arena, "The backup of volume %s",
                               shell_word(arena_printf(arena, "%s/%s", name->pool, name->name), arena));
    }
    *text = arena_printf(arena, "%s %s of %s in %s %s newer than the replica on %s; %s restores a copy.", *text,
                         subject, time_text_utc(backup.created_ms * NS_PER_MS / NS_PER_S, created), backup.target, verb,
                         chosen->replica->location, restore_as_copy(name, &backup, arena)->text);
    return STATUS_OK;
}

int newer_copies_add_volume_backups(struct sql *sql, const struct replica_status *chosen, struct arena *arena,
                                    const char **text, struct error *err)
{
    struct sql_stmt *row =
        sql_query(sql,
                  "SELECT v.id, p.name, o.name, v.name FROM storage_volumes v JOIN projects p ON p.id = v.project_id"
                  " JOIN storage_pools o ON o.id = v.storage_pool_id WHERE v.id IN (SELECT storage_volume_id"
                  " FROM instances_backup_places WHERE instance_id = ?1) ORDER BY 3, 4",
                  "i", chosen->replica->instance);
    while (sql_next(row)) {
        const struct stored_name name = {
            .kind = STORED_VOLUME, .project = sql_text(row, 1), .pool = sql_text(row, 2), .name = sql_text(row, 3)};
        if (add_backup(sql, &name, sql_int(row, 0), chosen, arena, text, err) != STATUS_OK) {
            sql_done(row, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(row, err);
}

int newer_copies_add_backup(struct sql *sql, const struct instance *instance, const struct replica_status *chosen,
                            struct arena *arena, const char **text, struct error *err)
{
    const struct stored_name name = {.kind = STORED_INSTANCE, .project = instance->project, .name = instance->name};
    if (add_backup(sql, &name, 0, chosen, arena, text, err) != STATUS_OK) {
        return (int)err->code;
    }
    return newer_copies_add_volume_backups(sql, chosen, arena, text, err);
}
