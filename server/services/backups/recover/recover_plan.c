/* Decides the member of a recovery and what happens to each object, and tries the result. See recover.h. */
#include "recover.h"

#include "proto/core/hint.h"
#include "proto/rpc/refusal.h"
#include "server/cluster/members.h"
#include "server/core/base/entering.h"
#include "server/core/base/quota.h"
#include "server/core/base/rehearsal.h"
#include "server/core/base/timestamp.h"
#include "server/services/instances/admission/admission.h"
#include "server/services/instances/read/snapshots.h"
#include "server/services/instances/rules.h"
#include "server/services/instances/run/lifecycle.h"
#include "server/services/pools/copy_space.h"
#include "server/services/volumes/admission.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/nfs.h"
#include "server/services/volumes/snapshots.h"
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

enum {
    SUFFIX_BYTES = 4, /* "-99" and the final NUL */
    SUFFIX_MAX = 99,
};

static void add_note(struct recovery *recovery, Covey__V1__RecoveryNote *note)
{
    recovery->notes = arena_grow(recovery->arena, recovery->notes, recovery->note_count, sizeof(void *));
    recovery->notes[recovery->note_count++] = note;
}

Covey__V1__RecoveryNote *recovery__note(struct recovery *recovery, const char *fmt, ...)
{
    Covey__V1__RecoveryNote *note = arena_alloc(recovery->arena, sizeof *note);
    va_list arguments;
    char *text = NULL;
    covey__v1__recovery_note__init(note);
    va_start(arguments, fmt);
    if (vasprintf(&text, fmt, arguments) < 0) {
        core_oom();
    }
    va_end(arguments);
    note->text = arena_strdup(recovery->arena, text);
    free(text);
    add_note(recovery, note);
    return note;
}

void recovery__add_notes(struct recovery *recovery, const Covey__V1__RecoveryPlan *plan)
{
    for (size_t i = 0; i < plan->n_notes; i++) {
        add_note(recovery, plan->notes[i]);
    }
}

static const char *new_id(struct arena *arena)
{
    char id[37];
    uuid_new(id);
    return arena_strdup(arena, id);
}

static bool has_id(const uint64_t *ids, size_t count, uint64_t id)
{
    for (size_t i = 0; i < count; i++) {
        if (ids[i] == id) {
            return true;
        }
    }
    return false;
}

int recovery__find_volumes(struct sql *sql, const struct recovery *recovery, struct volume_filter filter,
                           struct volume **out, size_t *count, struct error *err)
{
    struct error why = ERROR_INIT;
    filter.project = recovery->project;
    const int status = volumes_load(sql, &filter, recovery->arena, out, count, &why);
    if (status == STATUS_OK || status == STATUS_NOT_FOUND) {
        return STATUS_OK;
    }
    *err = why;
    return status;
}

struct planning {
    struct recovery *recovery;
    uint64_t target, former; /* the requested member, and the one in the backup; 0 if there is none */
    struct space_demand space;
    bool decides, passed;
};

bool recovery__is_backup_of(const struct stored *backup, int64_t origin_ns, int64_t id, int64_t created_ns)
{
    return origin_ns > 0 ? origin_ns == created_ns : backup->name.id == id;
}

/* ---- the instance ---- */

static int find_present(struct sql *sql, struct recovery *recovery, struct error *err)
{
    struct recovery_instance *root = recovery->root;
    struct instance *found = NULL;
    struct error why = ERROR_INIT;
    const int status = instance_load(sql, recovery->project, recovery->name, recovery->arena, &found, &why);
    if (status == STATUS_NOT_FOUND) {
        return STATUS_OK;
    }
    if (status != STATUS_OK) {
        *err = why;
        return status;
    }
    if (!recovery->request->in_place || found->phase != PHASE_CREATED) {
        error_set(err, STATUS_ALREADY_EXISTS, "Instance \"%s\" already exists", recovery->name);
        return found->phase != PHASE_CREATED ? instance_hint_leftover(sql, found->id, err)
               : recovery->is_copy
                   ? (int)err->code
                   : error_offer(err, OPTION_IN_PLACE, "[replace it with {}, or ]give a new name for a copy");
    }
    if (!recovery__is_backup_of(root->backup, root->old.from.created_ns, found->id, found->created_ns)) {
        error_set(err, STATUS_ALREADY_EXISTS,
                  "Instance \"%s\" is not the one that was backed up, and only has its name", recovery->name);
        return error_hint(err,
                          "rename or delete that instance, name the original if it was renamed, or restore a copy");
    }
    root->present = found;
    return STATUS_OK;
}

static int choose_root_pool(struct sql *sql, struct recovery *recovery, struct error *err)
{
    struct recovery_instance *root = recovery->root;
    const char *pool = recovery->request->pool;
    if (root->present != NULL) {
        const struct device_settings *disk = root_device(&root->present->expanded.devices);
        const char *own = disk != NULL ? settings_get(&disk->options, "pool") : NULL;
        if (!str_empty(pool) && !str_eq(pool, own)) {
            return error_invalid(err, "pool", "pool: an instance that is replaced stays in its pool");
        }
        pool = own;
    }
    if (backup_instance_choose_pool(sql, &root->old, recovery->project, pool, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (str_empty(pool) && !str_eq(root->old.from.pool, root->old.pool)) {
        recovery__note(recovery, "Pool %s does not exist, so the instance is restored into %s", root->old.pool,
                       root->old.from.pool);
    }
    return STATUS_OK;
}

/* An instance that is replaced keeps its snapshots, and gets back those that it has lost. */
static int choose_root_snapshots(struct sql *sql, struct recovery *recovery, struct error *err)
{
    struct recovery_instance *root = recovery->root;
    struct backup_source *from = &root->old.from;
    size_t count = 0;
    root->volume = new_id(recovery->arena);
    root->snapshot_volumes = arena_alloc(recovery->arena, (from->count + 1) * sizeof *root->snapshot_volumes);
    for (size_t i = 0; i < from->count; i++) {
        bool taken = false;
        if (root->present != NULL && recovery__has_snapshot(sql, recovery, &instance_snapshot_table, root->present->id,
                                                            from->snapshots[i]->name, &taken, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (!taken) {
            root->snapshot_volumes[count] = new_id(recovery->arena);
            from->snapshots[count++] = from->snapshots[i];
        }
    }
    from->count = count;
    return STATUS_OK;
}

/* ---- the member ---- */

/* Finds the member that has a volume which the recovery would attach or replace; 0 if there is none. */
static int find_holder(struct sql *sql, const struct planning *in, struct error *err)
{
    struct recovery *recovery = in->recovery;
    /* Unless the user asks for them, only a volume on the former member decides. */
    const bool anywhere = recovery->request->keep_volumes || recovery->request->in_place;
    for (size_t i = 0; i < recovery->volume_count && recovery->member == 0 && recovery__may_attach(recovery); i++) {
        const struct recovery_volume *part = &recovery->volumes[i];
        const struct volume_filter place = {.pool = part->former_pool, .name = part->former_name};
        struct volume *found = NULL;
        size_t count = 0;
        if (recovery->root != NULL) {
            if (recovery__find_present_volume(sql, recovery, part, in->former, &found, err) != STATUS_OK) {
                return (int)err->code;
            }
            count = found != NULL;
        } else if (part->lost_id == 0 &&
                   recovery__find_volumes(sql, recovery, place, &found, &count, err) != STATUS_OK) {
            return (int)err->code;
        }
        for (size_t k = 0; k < count; k++) {
            if (!found[k].remote && !recovery__is_given_up(recovery, found[k].member) &&
                (found[k].member == in->former || (anywhere && count == 1))) {
                recovery->member = found[k].member;
            }
        }
    }
    return STATUS_OK;
}

static bool answers(const struct online_members *online, uint64_t member)
{
    return has_id(online->ids, online->count, member) && !has_id(online->lost, online->lost_count, member);
}

/* The former member comes first, because a standard bridge ends at its host. All volumes are still left out. */
static int place_instance(struct sql *sql, const struct planning *in, struct error *err)
{
    struct recovery *recovery = in->recovery;
    const size_t notes = recovery->note_count;
    if (recovery__adapt_settings(sql, recovery, err) != STATUS_OK ||
        recovery__admit_instance(sql, recovery, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct placement_query *place = &recovery->root->creation.place;
    const struct placement_member *former = placement_member_of(place, in->former);
    const bool returns = former != NULL && former->verdict < VERDICT_REFUSED && answers(&recovery->online, in->former);
    recovery->member = returns ? in->former : place->member;
    recovery->note_count = notes; /* the transaction adds them again */
    return STATUS_OK;
}

/* For a volume alone: prefers its former member and then this one, unless it does not fit there, or a volume there has
 * the name of a lost one. */
static int place_volume(struct sql *sql, const struct planning *in, struct error *err)
{
    struct recovery *recovery = in->recovery;
    const struct recovery_volume *part = &recovery->volumes[0];
    const struct online_members *online = &recovery->online;
    recovery->member = answers(online, in->former) ? in->former : daemon_id(the_daemon);
    for (size_t i = 0; i <= online->count; i++) {
        const struct volume_filter place = {.pool = part->former_pool,
                                            .name = recovery->name,
                                            .member = i == 0 ? recovery->member : online->ids[i - 1]};
        struct volume *found = NULL;
        size_t count = 0;
        if (part->lost_id != 0 && recovery__find_volumes(sql, recovery, place, &found, &count, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (count == 0 && answers(online, place.member) && space_demand_fits(&in->space, place.member)) {
            recovery->member = place.member;
            break;
        }
    }
    return STATUS_OK;
}

static int choose_member(struct sql *sql, const struct planning *in, struct error *err)
{
    struct recovery *recovery = in->recovery;
    const struct instance *present = recovery->root != NULL ? recovery->root->present : NULL;
    recovery->member = present != NULL ? present->member : in->target;
    if (in->target != 0 && in->target != recovery->member) {
        return error_invalid(err, "target", "target: an instance that is replaced stays on its member");
    }
    if (recovery->member == 0 && find_holder(sql, in, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (recovery->member == 0 && recovery->root != NULL) {
        return place_instance(sql, in, err);
    }
    if (recovery->member == 0 && place_volume(sql, in, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!has_id(recovery->online.ids, recovery->online.count, recovery->member)) {
        const struct view *view = view_get();
        const Covey__Internal__V1__ViewMember *member = view_member_by_id(view, recovery->member);
        error_because(err, CAUSE_MEMBER_OFFLINE, STATUS_UNAVAILABLE, "Cluster member %s is offline",
                      member != NULL ? member->name : "(unknown)");
        view_unref(view);
        return in->target != 0 ? (int)err->code
                               : error_offer(err, OPTION_IN_PLACE | OPTION_HOST_IS_OFF,
                                             "a copy under another name can go to another member[; to keep the name, "
                                             "turn that host off, and use {}]");
    }
    return STATUS_OK;
}

/* ---- volumes ---- */

/* The volumes of a plan are created together, so the database does not have those before `part` yet. */
static bool is_planned_earlier(const struct recovery *recovery, const struct recovery_volume *part)
{
    for (const struct recovery_volume *other = recovery->volumes; other < part; other++) {
        if (other->action == RECOVERY_CREATE && str_eq(other->import.place.pool, part->import.place.pool) &&
            str_eq(other->import.place.name, part->import.place.name)) {
            return true;
        }
    }
    return false;
}

/* The instance web2 gets web2-data for data or, if it is a copy of web, for web-data. */
static int choose_new_name(struct sql *sql, struct recovery *recovery, struct recovery_volume *part, struct error *err)
{
    struct volume_filter *place = &part->import.place;
    const char *prefix = arena_printf(recovery->arena, "%s-", recovery->source_name), *stem = part->former_name;
    stem =
        arena_printf(recovery->arena, "%s-%s", recovery->name, stem + (str_prefix(stem, prefix) ? strlen(prefix) : 0));
    size_t fits = strnlen(stem, VOLUME_NAME_BYTES_MAX + 1 - SUFFIX_BYTES);
    while (fits > 0 && (stem[fits] & 0xC0) == 0x80) { /* not inside a UTF-8 sequence */
        fits--;
    }
    for (int number = 1; number <= SUFFIX_MAX; number++) {
        struct volume *found = NULL;
        size_t count = 0;
        place->name = number == 1 && strlen(stem) <= VOLUME_NAME_BYTES_MAX
                          ? stem
                          : arena_printf(recovery->arena, "%.*s-%d", (int)fits, stem, number);
        if (recovery__find_volumes(sql, recovery, (struct volume_filter){.pool = place->pool, .name = place->name},
                                   &found, &count, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (count == 0 && !is_planned_earlier(recovery, part)) {
            return STATUS_OK;
        }
    }
    error_set(err, STATUS_ALREADY_EXISTS, "Volume %s/%s finds no free name, up to %s", part->former_pool,
              part->former_name, place->name);
    return error_hint(err, "restore the instance under another name");
}

/* A new volume keeps its name, unless it is for a copy with another name, or the name is in use. */
static int name_new_volume(struct sql *sql, struct recovery *recovery, struct recovery_volume *part, struct error *err)
{
    struct volume_filter *place = &part->import.place;
    const char *wanted = place->name;
    struct volume *found = NULL;
    size_t count = 0;
    if (recovery->is_copy && !str_eq(recovery->name, recovery->source_name)) {
        return choose_new_name(sql, recovery, part, err);
    }
    const struct volume_filter namesakes = {
        .pool = place->pool, .name = wanted, .member = recovery->is_copy ? 0 : place->member};
    if (recovery__find_volumes(sql, recovery, namesakes, &found, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (count == 0 && !is_planned_earlier(recovery, part)) {
        return STATUS_OK;
    }
    if (choose_new_name(sql, recovery, part, err) != STATUS_OK) {
        return (int)err->code;
    }
    recovery__note(recovery, "The present volume %s/%s is not the instance's, so its volume is restored as %s",
                   place->pool, wanted, place->name);
    return STATUS_OK;
}

static int choose_place(struct sql *sql, struct recovery *recovery, struct recovery_volume *part, struct error *err)
{
    struct volume_filter *place = &part->import.place;
    if (recovery__find_present_volume(sql, recovery, part, recovery->member, &part->present, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct volume *named = part->present != NULL ? part->present : recovery__lost_volume(recovery, part->lost_id);
    *place = (struct volume_filter){.pool = named != NULL ? named->pool : part->former_pool,
                                    .project = recovery->project,
                                    .name = named != NULL ? named->name : part->former_name,
                                    .member = recovery->member};
    if (part->present != NULL || part->backup == NULL) {
        return STATUS_OK;
    }
    if (!str_empty(recovery->request->pool) ||
        backup_check_driver(sql, place->pool, NULL, ERROR_IGNORED) == STATUS_NOT_FOUND) {
        place->pool = recovery->root->old.from.pool;
    }
    return name_new_volume(sql, recovery, part, err);
}

/* The request names the place of a volume that is restored alone. */
static int choose_place_alone(struct sql *sql, struct recovery *recovery, struct recovery_volume *part,
                              struct error *err)
{
    const char *pool = recovery->request->pool;
    struct volume_filter *place = &part->import.place;
    struct volume *found = NULL;
    size_t count = 0;
    *place = (struct volume_filter){.pool = !str_empty(pool) ? pool : part->former_pool,
                                    .project = recovery->project,
                                    .name = recovery->name,
                                    .member = recovery->member};
    if (recovery__find_volumes(sql, recovery, *place, &found, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    part->present = count > 0 ? found : NULL;
    if (count == 0 || !recovery->request->in_place ||
        recovery__is_backup_of(part->backup, part->origin_ns, found->id, found->created_ns)) {
        return STATUS_OK;
    }
    error_set(err, STATUS_ALREADY_EXISTS, "Volume %s/%s is not the one that was backed up, and only has its name",
              place->pool, place->name);
    return error_hint(err, "rename that volume, or restore a copy");
}

static void decide_without_backup(struct recovery *recovery, struct recovery_volume *part)
{
    const char *name = arena_printf(recovery->arena, "%s/%s", part->former_pool, part->former_name);
    part->action = part->present != NULL ? RECOVERY_KEEP : RECOVERY_OMIT;
    if (part->present == NULL) {
        Covey__V1__RecoveryNote *note = recovery__note(
            recovery, "Volume %s %s, so the devices that attach it are left out", name,
            recovery->request->keep_volumes ? "of the backup does not exist on the member" : "has no backup");
        note->incomplete = true;
        note->missing_kind = "volume";
        note->missing_name = (char *)name;
    } else if (!recovery->request->keep_volumes) {
        recovery__note(recovery, "Volume %s has no backup, and keeps its present data", name)->incomplete =
            !part->present->iso && !str_eq(settings_get(&part->present->config, "backups.schedule"), "@never");
    }
}

/* A volume that is replaced keeps its snapshots, like an instance. */
static int compose_volume(struct sql *sql, struct recovery *recovery, struct recovery_volume *part, struct error *err)
{
    struct volume_import *import = &part->import;
    const char *subject = arena_printf(recovery->arena, "Volume %s/%s", import->place.pool, import->place.name);
    const char *left_out = NULL;
    size_t count = 0;
    for (size_t i = 0; i < import->snapshot_count; i++) {
        bool taken = false;
        if (part->present != NULL && recovery__has_snapshot(sql, recovery, &volume_snapshot_table, part->present->id,
                                                            import->snapshots[i].name, &taken, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (!taken) {
            import->snapshots[count] = import->snapshots[i];
            import->snapshots[count++].volume = new_id(recovery->arena);
        }
    }
    import->snapshot_count = count;
    if (volume_import_compose(sql, import, recovery->arena, &part->next, err) != STATUS_OK ||
        (recovery->is_copy && entering_drop_schedules(sql, part->next.project_id, subject, &part->next.config,
                                                      recovery->arena, &left_out, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (left_out != NULL) {
        recovery__note(recovery, "%s", left_out);
    }
    part->next.volume = new_id(recovery->arena);
    return STATUS_OK;
}

static int decide_volume(struct sql *sql, struct recovery *recovery, struct recovery_volume *part, struct error *err)
{
    const struct volume_filter *place = &part->import.place;
    const char *other = NULL;
    if ((recovery->root != NULL ? choose_place : choose_place_alone)(sql, recovery, part, err) != STATUS_OK ||
        (part->present != NULL && recovery->root != NULL &&
         recovery__other_user(sql, recovery, part->present, &other, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (part->backup == NULL) {
        decide_without_backup(recovery, part);
        return STATUS_OK;
    }
    /* An instance that returns joins the other users. Nothing could replace the volume while they have it. */
    if (other != NULL && recovery->root->present == NULL) {
        part->action = RECOVERY_KEEP;
        recovery__note(recovery, "Volume %s/%s is attached with its present data, because %s uses it too", place->pool,
                       place->name, other);
        return STATUS_OK;
    }
    if (part->present != NULL && !recovery->request->in_place) {
        error_set(err, STATUS_ALREADY_EXISTS, "Volume %s/%s already exists", place->pool, place->name);
        if (recovery->root == NULL) {
            return error_offer(err, OPTION_IN_PLACE,
                               "[replace its data by the backup with {}, or ]give a new name for a copy");
        }
        error_offer(err, OPTION_KEEP_VOLUMES, "attach it with its present data with {}");
        error_offer(err, OPTION_IN_PLACE, ", replace its data by the backup with {}");
        return error_hint_shell(err, ", or give a new name for a copy");
    }
    if (part->present != NULL && volume_has_directory(part->present)) {
        part->action = RECOVERY_KEEP;
        recovery__note(recovery,
                       "Volume %s/%s keeps its present data, because covey never replaces an existing directory",
                       place->pool, place->name)
            ->incomplete = true;
        return recovery->root != NULL ? STATUS_OK : volume_check_replaceable(part->present, err);
    }
    if (other != NULL) {
        part->action = RECOVERY_KEEP;
        recovery__note(recovery, "Volume %s/%s keeps its present data, because %s uses it too", place->pool,
                       place->name, other)
            ->incomplete = true;
        return STATUS_OK;
    }
    part->action = part->present != NULL ? RECOVERY_REPLACE : RECOVERY_CREATE;
    if (part->backup->name.created_ms != recovery->backup->name.created_ms) {
        const char *time = stored_time_text(part->backup, recovery->arena);
        recovery__note(recovery, "Volume %s/%s %s %s", part->former_pool, part->former_name,
                       part->of_set ? "has lost the backup that was made with the instance's, and gets its data from"
                                    : "was backed up separately, at",
                       time)
            ->incomplete = part->of_set;
    }
    return compose_volume(sql, recovery, part, err);
}

/* ---- the trial ---- */

static int decide(struct sql *sql, const struct planning *in, struct error *err)
{
    struct recovery *recovery = in->recovery;
    int64_t project = 0;
    if (project_id(sql, recovery->project, &project, err) != STATUS_OK) {
        return error_hint(err, "create the project \"%.64s\", or restore into another one", recovery->project);
    }
    if (recovery__find_lost(sql, recovery, err) != STATUS_OK || recovery__give_up(sql, recovery, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < recovery->lost.notes.count; i++) {
        recovery__note(recovery, "%s", recovery->lost.notes.items[i]);
    }
    if ((recovery->root != NULL &&
         (find_present(sql, recovery, err) != STATUS_OK || choose_root_pool(sql, recovery, err) != STATUS_OK ||
          choose_root_snapshots(sql, recovery, err) != STATUS_OK)) ||
        choose_member(sql, in, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < recovery->volume_count; i++) {
        if (decide_volume(sql, recovery, &recovery->volumes[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    recovery->decided_notes = recovery->note_count;
    struct sql_stmt *s = sql_query(sql, "SELECT name FROM nodes WHERE id = ?1", "i", (int64_t)recovery->member);
    recovery->member_name = sql_next(s) ? arena_strdup(recovery->arena, sql_text(s, 0)) : "";
    return sql_done(s, err) == STATUS_OK ? recovery__check_not_back(recovery, err) : (int)err->code;
}

static int store_trial(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct planning *in = ud;
    if ((in->decides ? decide(sql, in, err) : recovery__give_up(sql, in->recovery, err)) != STATUS_OK ||
        recovery__store(sql, in->recovery, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->passed = true;
    return STATUS_OK;
}

/* A snapshot counts with the size of its disk until it has arrived, so the restore may still fit. */
static int store_dry_run(struct sql *sql, struct planning *in, struct buf *result, struct error *err)
{
    const int status =
        quota_write(sql, &(struct quota_write){in->recovery->project, NULL, store_trial, in}, result, err);
    if (status == STATUS_OK || !in->passed || err->cause != CAUSE_PROJECT_LIMIT) {
        return status;
    }
    *err = (struct error)ERROR_INIT;
    recovery__note(in->recovery, "The snapshots may exceed the project's disk quota, which is checked when they have "
                                 "arrived; a restore without snapshots needs less");
    return STATUS_OK;
}

/* Fails on purpose, which rolls the write back. A rehearsal keeps the objects for its later calls. */
static int write_trial(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct planning *in = ud;
    if ((in->recovery->request->dry_run ? store_dry_run(sql, in, result, err) : store_trial(sql, in, result, err)) !=
        STATUS_OK) {
        return (int)err->code;
    }
    return rehearsal_active() ? STATUS_OK : error_set(err, STATUS_ABORTED, "The trial has passed");
}

static int run_trial(struct planning *in, struct error *err)
{
    struct error why = ERROR_INIT;
    const int status = daemon_write(the_daemon, NULL, write_trial, in, NULL, NULL, NULL, &why);
    if (status == STATUS_OK || (in->passed && status == STATUS_ABORTED)) {
        return STATUS_OK;
    }
    *err = why;
    return status;
}

/* Collects what a transaction cannot: the members' states, and the server's configuration. */
static int prepare_creation(struct recovery *recovery, struct error *err)
{
    struct recovery_instance *root = recovery->root;
    const Covey__V1__Instance *was = root->old.was;
    if (instance_name_check(recovery->name, err) != STATUS_OK ||
        admission_check_size(was->n_config, was->devices, was->n_devices, was->n_profiles, err) != STATUS_OK) {
        return (int)err->code;
    }
    root->creation = (struct creation){.arena = recovery->arena,
                                       .source = &source_backup,
                                       .backup = &root->old.from,
                                       .project = recovery->project,
                                       .clustered = daemon_clustered(the_daemon),
                                       .admin = true,
                                       .place.uploaded = str_empty(recovery->request->target)};
    snprintf(root->creation.name, sizeof root->creation.name, "%s", recovery->name);
    creation_note_members(&root->creation);
    return STATUS_OK;
}

/* Finds out before the transfer that a running instance uses the volume. */
static int check_volume_idle(const struct recovery *recovery, struct error *err)
{
    const struct volume *present = recovery->root == NULL ? recovery->volumes[0].present : NULL;
    if (present == NULL || rehearsal_active()) {
        return STATUS_OK;
    }
    AUTO(job_end) struct job *job = NULL;
    return volume_hold(present, JOB_VOLUME_RECOVER, 0, &job, err);
}

/* The pools are those that the plan will choose, unless they no longer exist. */
static void measure_backups(struct planning *in)
{
    struct recovery *recovery = in->recovery;
    struct recovery_instance *root = recovery->root;
    const char *pool = recovery->request->pool;
    if (in->target != 0 || recovery->online.count < 2 || rehearsal_active()) {
        return;
    }
    if (root != NULL) {
        space_demand_add(&in->space, !str_empty(pool) ? pool : root->old.pool,
                         root->counts_holes ? 0 : root->data_bytes + root->snapshot_space.own_bytes, recovery->arena);
    }
    for (size_t i = 0; i < recovery->volume_count && !recovery->request->keep_volumes; i++) {
        const struct recovery_volume *part = &recovery->volumes[i];
        space_demand_add(&in->space, root == NULL && !str_empty(pool) ? pool : part->former_pool,
                         part->counts_holes ? 0 : part->data_bytes + part->snapshot_space.own_bytes, recovery->arena);
    }
    space_demand_ask(&in->space, recovery->arena);
    if (root != NULL) {
        root->creation.place.space = in->space;
    }
}

static int64_t take_snapshot_space(const struct recovery *recovery, struct snapshot_space *space, const char *pool)
{
    const struct snapshot_space taken = *space;
    *space = (struct snapshot_space){0};
    return taken.whole_bytes == 0 || copy_space_pool_clones(pool, recovery->member, recovery->arena)
               ? taken.own_bytes
               : taken.whole_bytes;
}

static void count_snapshots(struct recovery *recovery)
{
    struct recovery_instance *root = recovery->root;
    if (root != NULL) {
        root->data_bytes += take_snapshot_space(recovery, &root->snapshot_space, root->old.from.pool);
    }
    for (struct recovery_volume *part = recovery->volumes; part < recovery->volumes + recovery->volume_count; part++) {
        part->data_bytes += take_snapshot_space(recovery, &part->snapshot_space, part->import.place.pool);
    }
}

int recovery__plan(struct recovery *recovery, struct error *err)
{
    struct planning in = {.recovery = recovery, .decides = true};
    online_members(&recovery->online, recovery->arena);
    if (target_resolve(the_daemon, recovery->former_member, &in.former, ERROR_IGNORED) != STATUS_OK || in.former == 0) {
        in.former = daemon_clustered(the_daemon) ? 0 : daemon_id(the_daemon);
    }
    if (target_resolve(the_daemon, recovery->request->target, &in.target, err) != STATUS_OK ||
        (recovery->root != NULL ? prepare_creation(recovery, err) : volume_name_check(recovery->name, err)) !=
            STATUS_OK ||
        recovery__find_empty_snapshots(recovery, err) != STATUS_OK ||
        recovery__probe_present(recovery, err) != STATUS_OK) {
        return (int)err->code;
    }
    measure_backups(&in);
    if (run_trial(&in, err) != STATUS_OK) {
        return (int)err->code;
    }
    count_snapshots(recovery);
    return check_volume_idle(recovery, err);
}

/* What is replaced stays until the restore is complete. */
int recovery__check_space(const struct recovery *recovery, struct error *err)
{
    const struct recovery_instance *root = recovery->root;
    struct pool_need *needs = arena_alloc(recovery->arena, (recovery->volume_count + 1) * sizeof *needs);
    size_t count = 0;
    if (root != NULL && !root->counts_holes) {
        needs[count++] = (struct pool_need){root->old.from.pool, root->data_bytes};
    }
    for (size_t i = 0; i < recovery->volume_count; i++) {
        const struct recovery_volume *part = &recovery->volumes[i];
        if (recovery__restores(part) && !part->counts_holes) {
            needs[count++] = (struct pool_need){part->import.place.pool, part->data_bytes};
        }
    }
    return rehearsal_active() ? STATUS_OK
                              : copy_space_check_needs(needs, count, recovery->member, recovery->arena, err);
}

bool recovery__replaces_data(const struct recovery *recovery)
{
    bool replaces = recovery->root != NULL && recovery->root->present != NULL;
    for (size_t i = 0; i < recovery->volume_count; i++) {
        replaces = replaces || recovery->volumes[i].action == RECOVERY_REPLACE;
    }
    return replaces;
}

int recovery__check_complete(const struct recovery *recovery, struct error *err)
{
    if (recovery->request->dry_run || recovery->request->allow_incomplete || !recovery__replaces_data(recovery)) {
        return STATUS_OK;
    }
    for (size_t i = 0; i < recovery->note_count; i++) {
        const Covey__V1__RecoveryNote *note = recovery->notes[i];
        if (!note->incomplete) {
            continue;
        }
        error_set(err, STATUS_FAILED_PRECONDITION, "The restore would be incomplete, so nothing was changed: %s",
                  note->text);
        if (str_eq(note->missing_kind, "volume")) {
            return error_hint_shell(err,
                                    "attach a volume %s to the instance and keep the volumes[ with --keep-volumes], or "
                                    "restore a copy under a new name",
                                    note->missing_name);
        }
        if (!str_empty(note->missing_kind)) {
            return error_hint(err, "create the %s %s, or restore a copy under a new name", note->missing_kind,
                              note->missing_name);
        }
        return error_offer(err, OPTION_KEEP_VOLUMES,
                           "[leave the volumes as they are with {}, or ]restore a copy under a new name");
    }
    return STATUS_OK;
}

int recovery__try_again(struct recovery *recovery, struct error *err)
{
    return run_trial(&(struct planning){.recovery = recovery}, err);
}

/* ---- for clients ---- */

static void show_object(const struct recovery *recovery, Covey__V1__RecoveryPlan *plan, const char *kind,
                        struct volume_filter place, const char *action, const struct stored *backup, int64_t data_bytes)
{
    Covey__V1__RecoveredObject *out = plan->objects[plan->n_objects++] = arena_alloc(recovery->arena, sizeof *out);
    covey__v1__recovered_object__init(out);
    out->kind = (char *)kind;
    out->pool = (char *)place.pool;
    out->name = (char *)place.name;
    out->action = (char *)action;
    if (backup != NULL) {
        out->key = (char *)backup->key;
        out->created_at = timestamp_make(backup->name.created_ms * 1000000, recovery->arena);
        out->size = backup->size;
        out->data_bytes = data_bytes;
    }
}

Covey__V1__RecoveryPlan *recovery__show(const struct recovery *recovery)
{
    static const char *const actions[] = {
        [RECOVERY_KEEP] = "keep", [RECOVERY_CREATE] = "create", [RECOVERY_REPLACE] = "replace"};
    const struct recovery_instance *root = recovery->root;
    Covey__V1__RecoveryPlan *plan = arena_alloc(recovery->arena, sizeof *plan);
    covey__v1__recovery_plan__init(plan);
    plan->project = (char *)recovery->project;
    plan->location = (char *)recovery->member_name;
    plan->notes = recovery->notes;
    plan->n_notes = recovery->note_count;
    plan->objects = arena_alloc(recovery->arena, (recovery->volume_count + 1) * sizeof(void *));
    if (root != NULL) {
        show_object(
            recovery, plan, "instance", (struct volume_filter){.pool = root->old.from.pool, .name = recovery->name},
            actions[root->present != NULL || recovery->lost.instance != NULL ? RECOVERY_REPLACE : RECOVERY_CREATE],
            root->backup, root->data_bytes);
    }
    for (size_t i = 0; i < recovery->volume_count; i++) {
        const struct recovery_volume *part = &recovery->volumes[i];
        if (part->action != RECOVERY_OMIT) {
            show_object(recovery, plan, "volume", part->import.place,
                        actions[part->lost_id != 0 && recovery__restores(part) ? RECOVERY_REPLACE : part->action],
                        recovery__restores(part) ? part->backup : NULL, part->data_bytes);
        }
    }
    return plan;
}
