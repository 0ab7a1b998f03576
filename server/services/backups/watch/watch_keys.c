/* The condition about targets without an encryption_key, which only versions before 0.6 could store. */
#include "watch.h"

#include "server/agent/system/conditions.h"
#include "server/model/advice.h"
#include "server/model/backups/encryption_keys.h"
#include "server/services/backups/bucket.h"

void watch_check_keys(struct arena *arena)
{
    const char **names = NULL;
    const size_t count = bucket_target_names(arena, &names);
    struct condition *found = arena_alloc(arena, (count + 1) * sizeof *found);
    size_t found_count = 0;
    for (size_t i = 0; i < count; i++) {
        const struct settings keys = bucket_settings(names[i], arena);
        struct bucket bucket;
        if (settings_get(&keys, "encryption_key") != NULL ||
            bucket_of_settings(names[i], &keys, arena, &bucket, ERROR_IGNORED) != STATUS_OK) {
            continue;
        }
        found[found_count++] = (struct condition){
            .kind = WARNING_BACKUP_PLAIN,
            .part = names[i],
            .cause = arena_printf(arena, "%s has no encryption_key, so whoever reads it gets all data.", bucket.label),
            .advice = advise(arena,
                             "Add an encrypted target with %p, send the backups there, and remove this one. To keep "
                             "unencrypted backups, run %p.",
                             ACTION(arena, BACKUP_TARGET_ADD),
                             ACTION(arena, BACKUP_TARGET_EDIT, .backup_target = names[i],
                                    .config = {{"encryption_key", ENCRYPTION_NONE}}))};
    }
    conditions_replace(WARNING_BACKUP_PLAIN, true, found, found_count);
}
