/* See holdings.h. */
#include "holdings.h"

#include "newer_copies.h"
#include "proto/core/time_text.h"
#include "proto/core/time_units.h"
#include "replicas.h"
#include "salvage.h"
#include "server/core/base/data_guard.h"
#include "server/core/base/quota.h"
#include "server/model/advice.h"
#include "server/model/sql_values.h"
#include "server/model/storage/storage_keys.h"
#include "server/services/instances/run/power.h"

enum { MS_PER_S = 1000, RFC3339_SIZE = 40 };

struct covered_volume { /* it comes back with an instance */
    int64_t id;
    bool fails_over;
};

struct survey {
    struct holdings *out;
    struct online_members online;
    struct arena scratch; /* for one object */
    struct covered_volume *covered;
    size_t covered_count, advised;
};

static void cover_volume(struct survey *survey, int64_t id, bool fails_over)
{
    survey->covered = arena_grow(survey->out->arena, survey->covered, survey->covered_count, sizeof *survey->covered);
    survey->covered[survey->covered_count++] = (struct covered_volume){id, fails_over};
}

/* ---- backups ---- */

static int find_backup(struct sql *sql, const struct holding *object, struct arena *arena, struct newest_backup *out,
                       struct error *err)
{
    return newest_backup_find(sql, object->pool != NULL ? STORED_VOLUME : STORED_INSTANCE, object->id, arena, out, err);
}

/* `member` may be NULL. */
static Advice *restore_action(const struct holding *object, const struct newest_backup *backup, const char *flags,
                              const char *member, struct arena *arena)
{
    char before[RFC3339_SIZE];
    time_rfc3339(backup->before_ms * NS_PER_MS, before, sizeof before);
    return ACTION(arena, BACKUP_RESTORE, .backup_target = backup->target, .project = object->project,
                  .instance = object->pool == NULL ? object->name : NULL, .pool = object->pool,
                  .volume = object->pool != NULL ? object->name : NULL, .member = member,
                  .flags = backup->before_ms != 0 ? arena_printf(arena, "%s before=%s", flags, before) : flags);
}

/* Leaves *advice as it is if the object has no backup. */
static int advise_backup(struct sql *sql, struct survey *survey, const struct holding *object, const char *member,
                         Advice **advice, struct error *err)
{
    struct arena *arena = &survey->scratch;
    struct newest_backup backup;
    char created[TIME_TEXT_SIZE];
    struct instance *instance = NULL;
    int64_t seconds = 0;
    const int status = find_backup(sql, object, arena, &backup, err);
    if (status != STATUS_OK || backup.target == NULL) {
        return status;
    }
    if (lost_host_loss_s(sql, survey->out->member, backup.created_ms * NS_PER_MS, &seconds, err) != STATUS_OK ||
        (object->pool == NULL && instance_load_id(sql, object->id, arena, &instance, err) != STATUS_OK)) {
        return (int)err->code;
    }
    const char *name = object->pool != NULL ? arena_printf(arena, "%s/%s", object->pool, object->name) : object->name;
    const bool starts = instance != NULL && power_should_run(instance->power.state);
    const Advice *restore = restore_action(
        object, &backup, starts ? "in-place host-is-off start" : "in-place host-is-off", member, survey->out->arena);
    *advice = advise(
        survey->out->arena,
        "To bring %s%s back from its backup of %s in %s, switch the host off, and run %p. That may give up %s.%s",
        object->pool != NULL ? "volume " : "", name, time_text_utc(backup.created_ms / MS_PER_S, created),
        backup.target, restore, backup_loss_text(instance, seconds, arena),
        backup.before_ms != 0 ? " Later backups are damaged or incomplete." : "");
    return STATUS_OK;
}

/* The restore of an instance takes the volumes' backups that were made with the instance's, not their newest ones. */
static int advise_newer_volumes(struct sql *sql, struct survey *survey, const struct followers *local,
                                struct holding *object, struct error *err)
{
    struct arena *arena = &survey->scratch;
    struct newest_backup set;
    if (find_backup(sql, object, arena, &set, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < local->count; i++) {
        const struct volume *one = &local->volumes[i];
        const struct holding volume = {.id = one->id, .project = one->project, .name = one->name, .pool = one->pool};
        struct newest_backup backup;
        char created[TIME_TEXT_SIZE];
        bool is_newer = false;
        if (find_backup(sql, &volume, arena, &backup, err) != STATUS_OK ||
            newest_backup_compare(sql, (struct backup_place_key){object->id, one->id, backup.created_ms},
                                  (struct backup_place_key){object->id, 0, set.created_ms}, arena, &is_newer,
                                  err) != STATUS_OK) {
            return (int)err->code;
        }
        if (is_newer) {
            object->advice =
                advise(survey->out->arena,
                       "%p Volume %s/%s has a newer backup of %s. To use that afterwards, stop %s, and run %p.",
                       object->advice, one->pool, one->name, time_text_utc(backup.created_ms / MS_PER_S, created),
                       object->name, restore_action(&volume, &backup, "in-place", NULL, survey->out->arena));
        }
    }
    return STATUS_OK;
}

/* A replica that lacks a volume can take over once that volume has been restored on its member. */
static int advise_lacking_volume(struct sql *sql, struct survey *survey, const struct followers *local,
                                 const struct replica_choice *choice, struct holding *object, struct error *err)
{
    const struct replica *replica = choice->chosen->replica;
    Advice *advice = NULL;
    for (size_t i = 0; i < local->count && advice == NULL; i++) {
        const struct volume *one = &local->volumes[i];
        const struct holding volume = {.id = one->id, .project = one->project, .name = one->name, .pool = one->pool};
        bool is_replicated = false;
        for (size_t k = 0; k < choice->assessment.parts.count; k++) {
            is_replicated = is_replicated || choice->assessment.parts.items[k].of == one->id;
        }
        if (!is_replicated && advise_backup(sql, survey, &volume, replica->location, &advice, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (advice != NULL) {
        object->advice = advise(survey->out->arena, "The replica of %s on %s first needs a volume. %p", object->name,
                                replica->location, advice);
    }
    return STATUS_OK;
}

/* ---- replicas ---- */

static int advise_replica(struct sql *sql, struct survey *survey, const struct instance *instance,
                          const struct replica_choice *choice, struct holding *object, struct error *err)
{
    struct arena *arena = &survey->scratch;
    const struct replica *replica = choice->chosen->replica;
    struct sharers sharers = {0};
    int64_t seconds = 0;
    bool fenced = false;
    struct newest_backup backup;
    const char *verb = NULL;
    if (find_backup(sql, object, arena, &backup, err) != STATUS_OK ||
        newer_copies_compare_backup(sql, &backup, 0, choice->chosen, arena, &verb, err) != STATUS_OK ||
        lost_host_fences(sql, instance, &fenced, err) != STATUS_OK ||
        lost_host_loss_s(sql, instance->member, replica_date_ns(replica), &seconds, err) != STATUS_OK ||
        replica_choice_sharers(sql, choice, &sharers, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    fenced = fenced && sharers.unfenced == NULL;
    const char *cost = choice->chosen->lossless ? "The replica has its last changes."
                                                : arena_printf(arena, "That gives up %s.", loss_text(seconds, arena));
    for (size_t i = 0; i < choice->flaws.count; i++) {
        cost = arena_printf(arena, "%s %s.", cost, choice->flaws.items[i]);
    }
    if (newer_copies_add_replicas(sql, instance, replica, NULL, arena, &cost, err) != STATUS_OK ||
        newer_copies_add_volume_backups(sql, choice->chosen, arena, &cost, err) != STATUS_OK) {
        return (int)err->code;
    }
    Advice *restore = NULL;
    if (verb != NULL) {
        if (advise_backup(sql, survey, object, NULL, &restore, err) != STATUS_OK) {
            return (int)err->code;
        }
        cost = arena_printf(arena, "%s Its backup in %s %s newer.", cost, backup.target, verb);
    }
    const char *flags =
        arena_printf(arena, "%s%s", choice->level == SALVAGE_AS_IS ? "as-is " : "", fenced ? "" : "host-is-off");
    const Advice *promotion = ACTION(survey->out->arena, REPLICA_PROMOTE, .project = object->project,
                                     .instance = object->name, .flags = flags);
    object->advice =
        advise(survey->out->arena, "To bring %s back from its replica on %s, %srun %p. %s %p", object->name,
               replica->location, fenced ? "" : "switch the host off, and ", promotion, cost, restore);
    return STATUS_OK;
}

/* Such a replica must not be given up, because it only waits for the restore of its member. */
static bool advise_restore(struct survey *survey, const struct replica_choice *choice, struct holding *object)
{
    const char *member = replicas_find_evacuated(&choice->assessment);
    if (member == NULL) {
        return false;
    }
    object->advice =
        advise(survey->out->arena, "The replica of %s is on %s, which is evacuated. To make it usable, run %p.",
               object->name, member, ACTION(survey->out->arena, CLUSTER_RESTORE, .member = member));
    object->is_harmless = true;
    return true;
}

/* For an instance without a complete replica. A sound backup is preferred to a damaged replica. */
static int advise_other_way(struct sql *sql, struct survey *survey, const struct instance *instance,
                            const struct replica_choice *choice, struct holding *object, struct error *err)
{
    struct arena *arena = &survey->scratch;
    const bool is_sound = choice->chosen != NULL && choice->chosen->replica->state != REPLICA_DAMAGED;

    struct followers local;
    if (salvage_list_volumes(sql, instance, arena, &local, err) != STATUS_OK ||
        (is_sound ? advise_lacking_volume(sql, survey, &local, choice, object, err)
                  : advise_backup(sql, survey, object, NULL, &object->advice, err)) != STATUS_OK) {
        return (int)err->code;
    }
    if (!is_sound && object->advice != NULL && advise_newer_volumes(sql, survey, &local, object, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < local.count && object->advice != NULL; i++) {
        cover_volume(survey, local.volumes[i].id, false);
    }
    if (choice->chosen != NULL) {
        return object->advice == NULL ? advise_replica(sql, survey, instance, choice, object, err) : STATUS_OK;
    }
    if (choice->assessment.problems != NULL) {
        const bool has_backup = object->advice != NULL;
        if (!has_backup) {
            object->advice =
                advise(arena, "To do without %s, switch the host off, and run %p.", object->name,
                       ACTION(survey->out->arena, CLUSTER_GIVE_UP, .member = instance->member_name,
                              .project = object->project, .instance = object->name, .flags = "host-is-off"));
        }
        object->advice =
            advise(survey->out->arena,
                   "No replica of %s can start (%s); remove that cause if you can. %p Its replicas are then deleted%s.",
                   object->name, choice->assessment.problems, object->advice,
                   has_backup ? ", except those that may have more than the backup" : "");
    }
    return STATUS_OK;
}

static int examine_instance(struct sql *sql, struct survey *survey, struct holding *object, struct error *err)
{
    struct instance *instance = NULL;
    struct replica_choice choice;
    if (instance_load_id(sql, object->id, &survey->scratch, &instance, err) != STATUS_OK ||
        replica_choice_make(sql, &(struct replica_wish){instance, &survey->online, 0, SALVAGE_AS_IS}, &survey->scratch,
                            &choice, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool is_complete = choice.chosen != NULL && choice.level != SALVAGE_AS_IS;
    if (is_complete) {
        struct removal_risk risk = {0};
        if (replica_choice_risk(sql, &choice, &risk, &survey->scratch, err) != STATUS_OK) {
            return (int)err->code;
        }
        object->fate = risk.needs_promotion ? HOLDING_BLOCKS : HOLDING_FAILS_OVER;
        object->is_automatic = choice.level == SALVAGE_NONE && !choice.assessment.suspended;
    } else if (choice.assessment.count > 0 && replicas_wanted(instance) > 0) {
        object->fate = HOLDING_BLOCKS;
    }
    for (size_t i = 0; i < choice.volumes.count; i++) {
        cover_volume(survey, choice.volumes.volumes[i].id, object->fate != HOLDING_DELETED);
    }
    if (choice.chosen == NULL && advise_restore(survey, &choice, object)) {
        return STATUS_OK;
    }
    return (is_complete ? advise_replica : advise_other_way)(sql, survey, instance, &choice, object, err);
}

static int examine_volume(struct sql *sql, struct survey *survey, struct holding *object, struct error *err)
{
    bool is_covered = false;
    for (size_t i = 0; i < survey->covered_count; i++) {
        if (survey->covered[i].id == object->id) {
            is_covered = true;
            object->fate = survey->covered[i].fails_over ? HOLDING_FAILS_OVER : object->fate;
        }
    }
    return is_covered ? STATUS_OK : advise_backup(sql, survey, object, NULL, &object->advice, err);
}

/* ---- the list ---- */

enum {
    COLUMN_ID,
    COLUMN_PROJECT,
    COLUMN_POOL,
    COLUMN_NAME,
    COLUMN_SHARED,
    COLUMN_COMPLETE,
    COLUMN_REPLICATED,
    COLUMN_LOST
};
#define SELECT_OBJECTS                                                                                                 \
    "SELECT i.id, p.name, '', i.name, o." POOL_REMOTE ", i.phase = " SQL_PHASE_CREATED ","                             \
    " EXISTS (SELECT 1 FROM instances_replicas r WHERE r.instance_id = i.id),"                                         \
    " EXISTS (SELECT 1 FROM instances_config WHERE instance_id = i.id AND key = '" QUOTA_LEFT "'), 0 AS is_volume,"    \
    " ?2 AND i.power IN ('off', 'stopped') AS can_wait FROM instances i"                                               \
    " JOIN projects p ON p.id = i.project_id LEFT JOIN storage_pools o ON o.id = i.storage_pool_id"                    \
    " WHERE i.node_id = ?1 UNION ALL SELECT v.id, p.name, o.name, v.name, o." POOL_REMOTE ", 1, 0,"                    \
    " EXISTS (SELECT 1 FROM storage_volumes_config c JOIN instances_config l ON l.key = c.key"                         \
    " AND l.instance_id = CAST(c.value AS INTEGER) WHERE c.storage_volume_id = v.id AND c.key = '" QUOTA_LEFT          \
    "'), 1, 0"                                                                                                         \
    " FROM storage_volumes v JOIN projects p ON p.id = v.project_id JOIN storage_pools o ON o.id = v.storage_pool_id"  \
    " WHERE v.node_id = ?1 AND v.type = " SQL_VOLUME_CUSTOM " ORDER BY is_volume, can_wait, 2, 3, 4"

static int examine(struct sql *sql, struct survey *survey, struct sql_stmt *row, struct holding *object,
                   struct error *err)
{
    struct arena *arena = survey->out->arena;
    const char *pool = sql_text(row, COLUMN_POOL);
    *object = (struct holding){.id = sql_int(row, COLUMN_ID),
                               .project = arena_strdup(arena, sql_text(row, COLUMN_PROJECT)),
                               .name = arena_strdup(arena, sql_text(row, COLUMN_NAME)),
                               .pool = str_empty(pool) ? NULL : arena_strdup(arena, pool),
                               .is_lost_copy = sql_int(row, COLUMN_LOST) != 0};
    if (sql_int(row, COLUMN_COMPLETE) == 0) {
        return STATUS_OK;
    }
    if (sql_int(row, COLUMN_SHARED) != 0) {
        object->fate = HOLDING_MOVES;
        return STATUS_OK;
    }
    if (object->pool != NULL) {
        return examine_volume(sql, survey, object, err);
    }
    struct newest_backup backup;
    if (find_backup(sql, object, &survey->scratch, &backup, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool has_copy = sql_int(row, COLUMN_REPLICATED) != 0 || backup.target != NULL;
    if (has_copy && examine_instance(sql, survey, object, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct error why = ERROR_INIT;
    if (object->fate != HOLDING_DELETED || object->is_lost_copy ||
        data_guard_instance(sql, object->id, LOSS_MEMBER, &why) == STATUS_OK) {
        return STATUS_OK;
    }
    object->is_protected = why.cause == CAUSE_PROTECTED;
    if (!object->is_protected) {
        *err = why;
        return (int)err->code;
    }
    return STATUS_OK;
}

int holdings_read(struct sql *sql, struct holdings *out, struct error *err)
{
    struct survey survey = {.out = out};
    *out = (struct holdings){.arena = out->arena, .member = out->member, .advice_max = out->advice_max};
    online_members(&survey.online, out->arena);
    struct sql_stmt *row = sql_query(sql, SELECT_OBJECTS, "ii", (int64_t)out->member, (int64_t)(out->advice_max != 0));
    while (!out->is_cut && sql_next(row)) {
        struct holding object;
        arena_init(&survey.scratch);
        const int status = examine(sql, &survey, row, &object, err);
        arena_clear(&survey.scratch);
        if (status != STATUS_OK) {
            sql_done(row, ERROR_IGNORED);
            return status;
        }

        survey.advised += object.advice != NULL;
        out->is_cut = out->advice_max != 0 && survey.advised > out->advice_max;
        if (!out->is_cut) {
            out->items = arena_grow(out->arena, out->items, out->count, sizeof object);
            out->items[out->count++] = object;
        }
    }
    return sql_done(row, err);
}
