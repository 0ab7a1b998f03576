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
#include "server/model/keys/project_name.h"
#include "server/services/volumes/backup_places.h"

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
                                 "%s The replica of %s on %s has data that the one on %s lacks, and would stay as a "
                                 "-lost copy.",
                                 *text, time_text_utc(replica_date_ns(root) / NS_PER_S, taken), root->location,
                                 chosen->location);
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
                  " AND c.key = '" QUOTA_LEFT "' WHERE l.instance_id = ?1 AND i.id > ?2 ORDER BY i.id",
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
                             sql_text(row, 1), sql_text(row, 0), advice.command);
    }
    return sql_done(row, err);
}

/* ---- backups ---- */

#define IS_RESTORED(table)                                                                                             \
    "SELECT count(*) FROM " table " WHERE id = ?1 AND creation_date <= ?2 AND NOT EXISTS (SELECT 1 FROM " table        \
    " WHERE id = ?3)"

/* Times decide only where lineages cannot, as between the backups of a volume. */
static int choose_among_targets(struct sql *sql, const struct stored_name *name, int64_t id, struct arena *arena,
                                struct newest_backup *out, struct error *err)
{
    struct newest_backup *backups = NULL;
    const char *lineage = NULL;
    const size_t count = inventory_list_newest(name->kind, id, name->name, arena, &backups);
    *out = (struct newest_backup){};
    for (size_t i = 0; i < count; i++) {
        struct backup_place place = {};
        if (name->kind == STORED_INSTANCE &&
            backup_place_load(sql, id, backups[i].created_ms, arena, &place, err) != STATUS_OK) {
            return (int)err->code;
        }
        const enum lineage_relation relation = lineage_compare(place.lineage, lineage);
        const bool is_earlier = relation == LINEAGE_ANCESTOR || lineage_succeeds(lineage, place.lineage);
        const bool is_later = relation == LINEAGE_DESCENDANT || lineage_succeeds(place.lineage, lineage);
        if (is_later || (!is_earlier && backups[i].created_ms > out->created_ms)) {
            *out = backups[i];
            lineage = place.lineage;
        }
    }
    return STATUS_OK;
}

/* A restored object has a new ID, but the name and the creation time of its original, which no longer exists. */
int newest_backup_find(struct sql *sql, const struct stored_name *name, int64_t id, struct arena *arena,
                       struct newest_backup *out, struct error *err)
{
    int64_t original = 0, is_restored = 0;
    if (choose_among_targets(sql, name, id, arena, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct newest_backup named = out->target == NULL ? inventory_find_by_name(name, &original, arena) : *out;
    if (out->target != NULL || named.target == NULL) {
        return STATUS_OK;
    }
    if (sql_get_int(sql, &is_restored, err,
                    name->kind == STORED_VOLUME ? IS_RESTORED("storage_volumes") : IS_RESTORED("instances"), "iii", id,
                    named.created_ms * NS_PER_MS, original) != STATUS_OK) {
        return (int)err->code;
    }
    *out = is_restored != 0 ? named : *out;
    return STATUS_OK;
}

const char *backup_before_option(int64_t before_ms, struct arena *arena)
{
    char before[RFC3339_SIZE];
    time_rfc3339(before_ms * NS_PER_MS, before, sizeof before);
    return before_ms != 0 ? arena_printf(arena, " --before %s", before) : "";
}

int newer_copies_compare_backup(struct sql *sql, const struct newest_backup *backup,
                                const struct replica_status *chosen, struct arena *arena, const char **verb,
                                struct error *err)
{
    struct backup_place place = {};
    *verb = NULL;
    if (chosen->lossless || backup->target == NULL) {
        return STATUS_OK;
    }
    if (backup_place_load(sql, chosen->replica->instance, backup->created_ms, arena, &place, err) != STATUS_OK) {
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

/* The command keeps its meaning when the instance gets further backups, which have the replica's data. */
int newer_copies_add_backup(struct sql *sql, const struct instance *instance, const struct replica_status *chosen,
                            struct arena *arena, const char **text, struct error *err)
{
    const struct stored_name name = {.kind = STORED_INSTANCE, .project = instance->project, .name = instance->name};
    struct newest_backup backup = {};
    char created[TIME_TEXT_SIZE];
    const char *verb = NULL;
    if (newest_backup_find(sql, &name, instance->id, arena, &backup, err) != STATUS_OK ||
        newer_copies_compare_backup(sql, &backup, chosen, arena, &verb, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (verb == NULL) {
        return STATUS_OK;
    }
    *text = arena_printf(arena,
                         "%s Its backup of %s in %s %s newer than the replica on %s; \"covey backup restore %s %s "
                         "%.56s-backup%s%s\" restores a copy.",
                         *text, time_text_utc(backup.created_ms * NS_PER_MS / NS_PER_S, created), backup.target, verb,
                         chosen->replica->location, advice_word(backup.target, arena), instance->name, instance->name,
                         project_option(instance->project, arena), backup_before_option(backup.created_ms + 1, arena));
    return STATUS_OK;
}
