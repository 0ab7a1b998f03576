/* Refuses a recovery from a backup that the last verification has found to be damaged. See recover.h. */
#include "recover.h"

#include "proto/core/hint.h"
#include "verdicts.h"
#include <string.h>

/* Adds nothing if the target cannot be listed. */
static void hint_intact(const struct recovery *recovery, const struct stored *backup, struct error *err)
{
    struct arena *arena = recovery->arena;
    const char *directory = arena_strndup(arena, backup->key, (size_t)(strrchr(backup->key, '/') + 1 - backup->key));
    struct stored *list = NULL;
    size_t count = 0;
    if (bucket_list(&recovery->bucket, directory, arena, &list, &count, ERROR_IGNORED) != STATUS_OK) {
        return;
    }
    const struct verdict *verdicts = verdicts_read(&recovery->bucket, list, count, arena);
    for (size_t i = count; i-- > 0;) {
        if (list[i].name.id == backup->name.id && list[i].name.epoch == backup->name.epoch &&
            verdicts[i].kind != VERDICT_DAMAGED) {
            error_hint(err, "the newest intact one is %s", list[i].key);
            return;
        }
    }
    error_hint(err, "the %s has no intact backup under this name", stored_kind_name(backup->name.kind));
}

static int check_backup(const struct recovery *recovery, const struct stored *backup, struct error *err)
{
    if (backup == NULL || verdicts_read(&recovery->bucket, backup, 1, recovery->arena)->kind != VERDICT_DAMAGED) {
        return STATUS_OK;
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
