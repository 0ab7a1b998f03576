/* Ends the maintenance of a repository that has no backups left. A repository that stayed would need its key for ever:
 * for each prune, and for the backups of a later project with the same name. See maintenance.h. */
#include "maintenance.h"

#include "server/core/operations/warn.h"
#include "server/services/backups/repository.h"
#include <stdcountof.h>

struct project_use {
    const char *project;
    int64_t exists, running_backups;
};

static int read_use(struct sql *sql, void *ud, struct error *err)
{
    struct project_use *use = ud;
    if (sql_get_int(sql, &use->exists, err, "SELECT count(*) FROM projects WHERE name = ?1", "s", use->project) !=
        STATUS_OK) {
        return (int)err->code;
    }
    return sql_get_int(sql, &use->running_backups, err,
                       "SELECT count(*) FROM backups b LEFT JOIN instances i ON i.id = b.instance_id"
                       " LEFT JOIN storage_volumes v ON v.id = b.storage_volume_id"
                       " JOIN projects p ON p.id = coalesce(i.project_id, v.project_id)"
                       " WHERE b.operation <> '' AND p.name = ?1",
                       "s", use->project);
}

/* No backup of this cluster uses the repository of another one. */
static int find_use(const struct maintenance *in, struct project_use *use, struct error *err)
{
    *use = (struct project_use){.project = in->current->project};
    return in->current->is_own ? daemon_read(the_daemon, DB_LINEARIZABLE, read_use, use, NULL, err) : STATUS_OK;
}

/* Fails if a backup may be writing to the repository, or has done so since the snapshots were counted. */
static int check_unused(const struct maintenance *in, size_t snapshots_max, struct error *err)
{
    struct project_use use;
    size_t snapshots = 0;
    if (restic_check_operation(in->op, err) != STATUS_OK || find_use(in, &use, err) != STATUS_OK ||
        repository_count_snapshots(&in->bucket, in->current->path, in->arena, &snapshots, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (use.running_backups > 0 || snapshots > snapshots_max) {
        return error_set(err, STATUS_ABORTED, "A new backup uses the restic repository; prune again afterwards");
    }
    return STATUS_OK;
}

/* In this order, an interruption leaves a valid repository, or one that is gone. */
static int remove_files(const struct maintenance *in, size_t snapshots, struct error *err)
{
    static const char *const parts[] = {"snapshots/", "index/", "data/", "config", "keys/"};
    for (size_t i = 0; i < countof(parts); i++) {
        const char *prefix = arena_printf(in->arena, "%s/%s", in->current->path, parts[i]), **names = NULL;
        size_t count = 0;
        if (bucket_list_names(&in->bucket, prefix, in->arena, &names, &count, err) != STATUS_OK ||
            check_unused(in, i == 0 ? snapshots : 0, err) != STATUS_OK) {
            return (int)err->code;
        }
        for (size_t k = 0; k < count; k++) {
            if (restic_check_operation(in->op, err) != STATUS_OK ||
                bucket_delete(&in->bucket, names[k], in->arena, err) != STATUS_OK) {
                return (int)err->code;
            }
        }
    }
    return STATUS_OK;
}

/* The markers are last, because they make the next prune return to the repository. */
static int forget_repository(const struct maintenance *in, struct error *err)
{
    const struct backup_group *group = in->current;
    if (group->is_own && group_delete_state(&in->bucket, group, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < group->deleted_count; i++) {
        const char *marker = arena_printf(in->arena, RESTIC_DELETED "%s", group->deleted[i]);
        if (bucket_delete(&in->bucket, marker, in->arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

struct remains {
    struct project_use use;
    size_t snapshots, locks;
    bool has_backups; /* one was stored since the prune began */
};

/* A backup that has ended before the first step has its record in the last one. */
static int find_remains(const struct maintenance *in, struct remains *out, struct error *err)
{
    const char *path = in->current->path, **names = NULL;
    struct target_survey survey;
    *out = (struct remains){0};
    if (find_use(in, &out->use, err) != STATUS_OK ||
        repository_count_snapshots(&in->bucket, path, in->arena, &out->snapshots, err) != STATUS_OK ||
        repository_list_files(&in->bucket, arena_printf(in->arena, "%s/locks/", path), in->arena, &names, &out->locks,
                              err) != STATUS_OK ||
        survey_read(&in->bucket, in->arena, &survey, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct backup_group *now = survey_find_repository(&survey, path);
    out->has_backups = now != NULL && now->backup_count > 0;
    return STATUS_OK;
}

static bool is_idle(const struct maintenance *in, const struct remains *remains)
{
    return in->current->is_own && !remains->has_backups && remains->use.running_backups == 0 && remains->locks == 0;
}

int restic_retire_if_gone(const struct maintenance *in, bool *retired, struct error *err)
{
    enum repository_presence presence = REPOSITORY_PRESENT;
    if (repository_find(&in->bucket, in->current->path, in->arena, &presence, err) != STATUS_OK) {
        return (int)err->code;
    }
    *retired = presence == REPOSITORY_GONE;
    return *retired ? forget_repository(in, err) : STATUS_OK;
}

int restic_retire_if_empty(const struct maintenance *in, bool *retired, struct error *err)
{
    struct remains remains;
    if (find_remains(in, &remains, err) != STATUS_OK) {
        return (int)err->code;
    }
    *retired = is_idle(in, &remains) && remains.use.exists == 0 && remains.snapshots == 0;
    if (*retired && (remove_files(in, 0, err) != STATUS_OK || forget_repository(in, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return STATUS_OK;
}

/* More snapshots than deleted backups may be those of lost records, which restic alone can still restore. */
int restic_retire_unopened(const struct maintenance *in, const struct error *refusal, struct error *err)
{
    const struct backup_group *group = in->current;
    struct remains remains;
    if (find_remains(in, &remains, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (is_idle(in, &remains) && remains.snapshots <= group->deleted_count) {
        return remove_files(in, remains.snapshots, err) == STATUS_OK ? forget_repository(in, err) : (int)err->code;
    }
    if (remains.has_backups || remains.use.exists != 0) {
        *err = *refusal;
        return (int)err->code;
    }
    op_warn(in->op,
            "The restic repository %s has no backups left, and is no longer pruned: %s. To free its space, remove it "
            "from the target.",
            group->path, refusal->text);
    return forget_repository(in, err);
}
