/* Refuses a recovery from a backup that the last verification has found to be damaged. See recover.h. */
#include "recover.h"

#include "proto/core/hint.h"
#include "restic.h"
#include <string.h>

static bool is_listed(const struct restic_state *state, const char *key)
{
    for (size_t i = 0; i < state->damaged_count; i++) {
        if (str_eq(state->damaged[i], key)) {
            return true;
        }
    }
    return false;
}

/* Adds nothing if the target cannot be listed. */
static void hint_intact(const struct recovery *recovery, const struct stored *backup, struct error *err)
{
    struct arena *arena = recovery->arena;
    const char *directory = arena_strndup(arena, backup->key, (size_t)(strrchr(backup->key, '/') + 1 - backup->key));
    struct restic_survey repository = {.path = restic_path_of(backup->key, arena)};
    if (bucket_list(&recovery->bucket, directory, arena, &repository.backups, &repository.backup_count,
                    ERROR_IGNORED) != STATUS_OK ||
        restic_load_state(&recovery->bucket, &repository, arena, ERROR_IGNORED) != STATUS_OK) {
        return;
    }
    for (size_t i = repository.backup_count; i-- > 0;) {
        const struct stored *other = &repository.backups[i];
        if (other->name.id == backup->name.id && other->name.epoch == backup->name.epoch &&
            !is_listed(&repository.state, other->key)) {
            error_hint(err, "the newest intact one is %s", other->key);
            return;
        }
    }
    error_hint(err, "the %s has no intact backup under this name", stored_kind_name(backup->name.kind));
}

/* Damage of unknown extent may have spared the backup, so it is worth a try. */
static int check_backup(const struct recovery *recovery, const struct stored *backup, struct error *err)
{
    if (backup == NULL || !backup->name.restic) {
        return STATUS_OK;
    }
    struct stored only = *backup;
    struct restic_survey repository = {
        .path = restic_path_of(backup->key, recovery->arena), .backups = &only, .backup_count = 1};
    const int status = restic_load_state(&recovery->bucket, &repository, recovery->arena, err);
    if (status != STATUS_OK || repository.state.damaged_count == 0 || *repository.state.unrepaired != '\0') {
        return status;
    }
    error_set(err, STATUS_FAILED_PRECONDITION, "The last verification found that backup %s is damaged", backup->key);
    hint_intact(recovery, backup, err);
    return error_hint(err, "choose another backup by its key, or with --before");
}

int recovery__check_damage(const struct recovery *recovery, struct error *err)
{
    if (recovery->root != NULL && check_backup(recovery, recovery->backup, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < recovery->volume_count; i++) {
        if (check_backup(recovery, recovery->volumes[i].backup, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
