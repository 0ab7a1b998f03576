/* See facts.h. */
#include "facts.h"

#include "inventory.h"
#include "listing.h"
#include "retention.h"
#include "server/core/warnings/warnings.h"
#include "server/services/backups/rehearse/rehearse.h"
#include "server/services/instances/move/source_places.h"
#include "server/services/volumes/backup_places.h"
#include "server/services/volumes/nfs.h"
#include "server/services/volumes/volumes.h"

struct rehearsed {
    const struct backup_owner *owner;
    struct arena *arena;
    bool holds;
};

/* A volume is rehearsed with each instance that attaches it. */
static int read_rehearsed(struct sql *sql, void *ud, struct error *err)
{
    struct rehearsed *in = ud;
    struct volume_user *users = NULL;
    size_t count = 0;
    if (in->owner->instance != NULL) {
        return backup_rehearsal_holds(sql, in->owner->instance, in->arena, &in->holds, err);
    }
    const int status = volume_users(sql, in->owner->volume, in->arena, &users, &count, err);
    for (size_t i = 0; i < count && status == STATUS_OK && !in->holds; i++) {
        struct instance *user = NULL;
        if (users[i].instance != 0 && (instance_load_id(sql, users[i].instance, in->arena, &user, err) != STATUS_OK ||
                                       backup_rehearsal_holds(sql, user, in->arena, &in->holds, err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    return status;
}

/* An ISO never changes, so it shows every instant. */
static int64_t count_other_volumes(const struct backup_set *set)
{
    int64_t others = 0;
    for (size_t i = 0; i < set->attached_count; i++) {
        bool in_set = false;
        for (size_t k = 0; k < set->count; k++) {
            in_set = in_set || set->parts[k].row.volume == set->attached[i].id;
        }
        others += !in_set && !set->attached[i].iso;
    }
    return others;
}

struct placing {
    const struct backup *row;
    struct arena *arena;
    int64_t instance; /* whose replicas have the object, or 0 */
};

static int find_replicated(struct sql *sql, void *ud, struct error *err)
{
    struct placing *in = ud;
    return sql_get_int(
        sql, &in->instance, err,
        "SELECT coalesce((SELECT instance_id FROM instances_replicas WHERE instance_id = ?1), max(instance_id), 0)"
        " FROM instances_replicas_parts WHERE storage_volume_id = nullif(?2, 0)",
        "ii", in->row->instance, in->row->volume);
}

static int write_place(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct placing *in = ud;
    return backup_place_take(sql, in->row, in->arena, err);
}

/* Without replicas, there is nothing to compare the backup with. A backup from a disk that may lack their writes gets
 * no place either, so it never counts as newer than they are. */
static int take_place(const struct backup *row, struct arena *arena, struct error *err)
{
    struct placing placing = {.row = row, .arena = arena};
    struct older_source older = {};
    if (daemon_read(the_daemon, DB_LOCAL, find_replicated, &placing, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (placing.instance == 0 ||
        source_places_find_older(NULL, placing.instance, arena, &older, ERROR_IGNORED) != STATUS_OK ||
        older.place != NULL) {
        return STATUS_OK;
    }
    return daemon_write(the_daemon, NULL, write_place, &placing, NULL, NULL, NULL, err);
}

int facts_begin(const struct bucket *bucket, struct backup_set *set, struct arena *arena, struct error *err)
{
    struct backup_part *last = &set->parts[set->count - 1];
    struct rehearsed rehearsed = {.owner = &last->owner, .arena = arena};
    struct backup_facts common = {0};
    if (marks_choose_order(bucket, last->name.created_ms, arena, &common, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < set->count; i++) {
        set->parts[i].facts = common;
    }
    if (daemon_read(the_daemon, DB_LOCAL, read_rehearsed, &rehearsed, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (last->owner.instance != NULL) {
        last->facts.volumes = (int64_t)set->count - 1;
        last->facts.other_volumes = count_other_volumes(set);
    }
    last->facts.holds_rehearsed = rehearsed.holds;
    return take_place(&last->row, arena, err);
}

/* ---- silent changes ---- */

const char *facts_owner_url(const struct backup_owner *owner, struct arena *arena)
{
    return owner->volume != NULL ? volume_url(owner->volume, "custom", arena)
                                 : instance_url(arena, "instances", owner->project, owner->name);
}

struct suspicion {
    const char *url;
    int64_t warnings;
};

static int read_suspicion(struct sql *sql, void *ud, struct error *err)
{
    struct suspicion *in = ud;
    return sql_get_int(sql, &in->warnings, err,
                       "SELECT count(*) FROM warnings WHERE type_code = ?1 AND entity = ?2 AND status = ?3", "isi",
                       (int64_t)WARNING_SILENT_CHANGE, in->url, (int64_t)WARNING_NEW);
}

/* Retention keeps the backup from before a silent change until a user has acknowledged the warning. */
static int note_suspicion(struct backup_part *part, struct arena *arena, struct error *err)
{
    struct suspicion suspicion = {.url = facts_owner_url(&part->owner, arena)};
    const int status = daemon_read(the_daemon, DB_LOCAL, read_suspicion, &suspicion, NULL, err);
    part->facts.is_suspect = part->facts.is_suspect || suspicion.warnings > 0;
    return status;
}

/* ---- contents ---- */

struct past {
    const struct backup *row;
    bool had_contents;
};

static int read_past(struct sql *sql, void *ud, struct error *err)
{
    struct past *in = ud;
    int64_t count = 0;
    if (sql_get_int(sql, &count, err,
                    "SELECT count(*) FROM backup_contents WHERE instance_id = ?1 OR storage_volume_id = ?2", "ii",
                    in->row->instance, in->row->volume) != STATUS_OK) {
        return (int)err->code;
    }
    in->had_contents = count > 0;
    return STATUS_OK;
}

/* The backup's row is gone if its instance or volume was deleted meanwhile. */
static int write_contents(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct past *in = ud;
    return sql_exec(sql, err,
                    "INSERT OR IGNORE INTO backup_contents (instance_id, storage_volume_id)"
                    " SELECT instance_id, storage_volume_id FROM backups WHERE id = ?1",
                    "i", in->row->id);
}

static int note_contents(struct backup_part *part, struct error *err)
{
    struct past past = {.row = &part->row};
    if (daemon_read(the_daemon, DB_LOCAL, read_past, &past, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    part->facts.empty = part->row.contents == CONTENTS_EMPTY;
    part->facts.emptied = part->facts.empty && past.had_contents;
    part->facts.unmeasured = part->row.contents == CONTENTS_UNKNOWN;
    part->facts.is_spool = !retention_keeps_contents(&part->owner);
    if (part->row.contents != CONTENTS_PRESENT || past.had_contents) {
        return STATUS_OK;
    }
    return daemon_write(the_daemon, NULL, write_contents, &past, NULL, NULL, NULL, err);
}

int facts_store(struct op *op, const struct bucket *bucket, struct backup_part *part, struct error *err)
{
    struct arena *arena = op_arena(op);
    part->facts.consistency = part->row.consistency;
    part->facts.omitted = part->row.omitted;
    part->facts.is_directory = volume_has_directory(part->owner.volume);
    if (note_contents(part, err) != STATUS_OK || note_suspicion(part, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    inventory_note_facts(&(struct stored_object){bucket->name, part->name.kind, part->name.id},
                         catalog_facts_are_flawed(&part->facts));
    /* An interrupted run may have found other facts. */
    if (op_taken_up(op) && marks_delete_unused(bucket, &part->name, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return marks_store_facts(bucket, &part->name, &part->facts, arena, err);
}
