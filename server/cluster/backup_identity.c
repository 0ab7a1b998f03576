/* See backup_identity.h. */
#include "backup_identity.h"

#include "server/model/sql_values.h"
#include <stdlib.h>

struct backup_identity backup_identity_standalone(struct arena *arena)
{
    char *id = local_state_get(the_daemon->local, BACKUP_ID_KEY);
    char *epoch = local_state_get(the_daemon->local, BACKUP_EPOCH_KEY);
    const struct backup_identity identity = {
        .id = arena_strndup(arena, id != NULL ? id : the_daemon->server.fingerprint, BACKUP_SERVER_ID_DIGITS),
        .former = "",
        .epoch = epoch != NULL ? strtoull(epoch, NULL, 10) : 1};
    free(epoch);
    free(id);
    return identity;
}

int backup_identity_read(struct sql *sql, struct arena *arena, struct backup_identity *out, struct error *err)
{
    *out = (struct backup_identity){.former = "", .epoch = 1};
    struct sql_stmt *row = sql_query(
        sql, "SELECT iif(backup_id = '', uuid, backup_id), epoch, former_backup_id FROM cluster WHERE uuid <> ''", "");
    if (sql_next(row)) {
        out->id = arena_strdup(arena, sql_text(row, 0));
        out->epoch = (uint64_t)sql_int(row, 1);
        out->former = arena_strdup(arena, sql_text(row, 2));
    } else {
        *out = backup_identity_standalone(arena);
    }
    return sql_done(row, err);
}

int backup_identity_inherit(struct sql *sql, struct error *err)
{
    struct arena arena;
    arena_init(&arena);
    const struct backup_identity own = backup_identity_standalone(&arena);
    int status = sql_exec(sql, err,
                          "UPDATE cluster SET backup_id = ?1, epoch = ?2 WHERE EXISTS (SELECT 1 FROM instances)"
                          " OR EXISTS (SELECT 1 FROM storage_volumes WHERE type = " SQL_VOLUME_CUSTOM ")"
                          " OR EXISTS (SELECT 1 FROM config WHERE key LIKE 'backups.target.%')",
                          "si", own.id, (int64_t)own.epoch);
    if (status == STATUS_OK) { /* the volumes that are being created or removed belong to the current epoch */
        status = sql_exec(sql, err, "UPDATE volume_copies SET epoch = (SELECT epoch FROM cluster) WHERE epoch = 1", "");
    }
    arena_clear(&arena);
    return status;
}

int backup_identity_renew(struct daemon *daemon, struct error *err)
{
    char id[BACKUP_SERVER_ID_DIGITS + 1];
    random_hex(id, BACKUP_SERVER_ID_DIGITS / 2);
    return local_state_set(daemon->local, BACKUP_ID_KEY, id, err);
}
