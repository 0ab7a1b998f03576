/* See repository.h. */
#include "repository.h"

#include "server/core/operations/warn.h"
#include "server/services/backups/maintenance/maintenance.h"

#include <string.h>

enum { ID_DIGITS = 64 };

static bool is_file_of_restic(const char *key)
{
    const char *name = strrchr(key, '/') + 1;
    return str_eq(name, "config") || (strlen(name) == ID_DIGITS && strspn(name, "0123456789abcdef") == ID_DIGITS);
}

int repository_list_files(const struct bucket *bucket, const char *prefix, struct arena *arena, const char ***names,
                          size_t *count, struct error *err)
{
    size_t all = 0;
    *count = 0;
    if (bucket_list_names(bucket, prefix, arena, names, &all, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < all; i++) {
        if (is_file_of_restic((*names)[i])) {
            (*names)[(*count)++] = (*names)[i];
        }
    }
    return STATUS_OK;
}

int repository_count_snapshots(const struct bucket *bucket, const char *path, struct arena *arena, size_t *count,
                               struct error *err)
{
    const char **names = NULL;
    return repository_list_files(bucket, arena_printf(arena, "%s/snapshots/", path), arena, &names, count, err);
}

int repository_find(const struct bucket *bucket, const char *path, struct arena *arena, enum repository_presence *out,
                    struct error *err)
{
    const char *config = arena_printf(arena, "%s/config", path), **names = NULL;
    size_t count = 0, snapshots = 0, indexes = 0;
    *out = REPOSITORY_PRESENT;
    if (bucket_list_names(bucket, config, arena, &names, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (count > 0 && str_eq(names[0], config)) {
        return STATUS_OK;
    }
    if (repository_count_snapshots(bucket, path, arena, &snapshots, err) != STATUS_OK ||
        repository_list_files(bucket, arena_printf(arena, "%s/index/", path), arena, &names, &indexes, err) !=
            STATUS_OK) {
        return (int)err->code;
    }
    *out = snapshots + indexes > 0 ? REPOSITORY_WITHOUT_CONFIG : REPOSITORY_GONE;
    return STATUS_OK;
}

int repository_record_loss(struct op *op, const struct bucket *bucket, const char *path, struct error *err)
{
    struct target_survey survey;
    if (survey_read(bucket, op_arena(op), &survey, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct backup_group *group = survey_find_repository(&survey, path);
    if (group == NULL || group->backup_count == 0) {
        return STATUS_OK;
    }
    group_set_lost(group);
    if (group_store_state(bucket, group, err) != STATUS_OK) {
        return error_prefix(err, "The restic repository %s is gone", path);
    }
    log_warn("restic.lost", "target=%s repository=%s backups=%zu", bucket->name, path, group->backup_count);
    op_warn(op,
            "%s has lost its restic repository %s, so a new one is created. The earlier backups in that repository "
            "(%zu) cannot be restored, and are listed as damaged.",
            bucket->label, path, group->backup_count);
    maintenance_watch_change(bucket->name);
    backup_watch_deletion();
    return STATUS_OK;
}
