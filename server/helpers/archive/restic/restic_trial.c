/* The commands with which the test of a target does what a backup does, in a temporary repository. */
#include "restic.h"

#include "server/helpers/archive/commands.h"
#include "server/model/backups/bucket_rules.h"
#include <string.h>
#include <unistd.h>

/* `restic-trial` saves a small directory like the root of an unprivileged container. Input: that container's "uid",
 * "gid" and "size". restic locks the repository nevertheless, but the lock needs no cleanup. */
int helper__restic_trial(const json_t *in, json_t *out, struct error *err)
{
    struct restic_session session;
    struct id_ranges ids = {0};
    struct restic_run run = {.file = "/backup/index.json", .file_text = "{}\n", .ids = &ids, .needs_all = true};
    if (restic__open(in, &session, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (helper__number(in, "size", 0) > 0) {
        id_ranges_plain(&ids, helper__number(in, "uid", 0), helper__number(in, "gid", 0),
                        helper__number(in, "size", 0));
    }
    RESTIC_ADD(&session, &run, "backup", "--json", "--no-scan", RESTIC_FRESH_CACHE, "/backup");
    return restic__run(&session, &run, err);
}

/* `restic-remove-trial` removes that repository from a directory, and its parent if that is then empty. */
int helper__restic_remove_trial(const json_t *in, json_t *out, struct error *err)
{
    struct restic_session session;
    if (restic__open(in, &session, err) != STATUS_OK) {
        return (int)err->code;
    }
    char *location = arena_strdup(&session.arena, helper__text(session.repository, "location"));
    char *name = strrchr(location, '/');
    if (name == NULL || !str_prefix(name + 1, BUCKET_PROBE_PREFIX)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "%s is not a temporary repository", location);
    }
    if (dir_remove_all(location, err) != STATUS_OK) {
        return (int)err->code;
    }
    *name = '\0';
    (void)rmdir(location); /* it usually has other repositories */
    return STATUS_OK;
}
