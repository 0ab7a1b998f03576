/* See backup_identity.h. */
#include "backup_identity.h"

#include "server/model/sql_values.h"
#include <stdlib.h>

#define RENEWED_KEY "backup_id" /* in the local database */

enum {
    SERVER_ID_DIGITS = 16,
    SCHEMA_STEP = 39, /* storage/schema/039_scheduled_runs.sql */
};

static const char *server_id(struct arena *arena)
{
    char *renewed = local_state_get(the_daemon->local, RENEWED_KEY);
    const char *id = arena_strndup(arena, renewed != NULL ? renewed : the_daemon->server.fingerprint, SERVER_ID_DIGITS);
    free(renewed);
    return id;
}

int backup_identity_read(struct sql *sql, struct arena *arena, struct backup_identity *out, struct error *err)
{
    bool known = false;
    *out = (struct backup_identity){.former = "", .epoch = 1};
    if (db_schema_has(sql, SCHEMA_STEP, &known, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *row =
        sql_query(sql,
                  known ? "SELECT iif(backup_id = '', uuid, backup_id), epoch, former_backup_id FROM cluster"
                          " WHERE uuid <> ''"
                        : "SELECT uuid, epoch, (SELECT substr(fingerprint, 1, 16) FROM nodes WHERE id = 1) FROM cluster"
                          " WHERE uuid <> ''",
                  "");
    if (sql_next(row)) {
        out->id = arena_strdup(arena, sql_text(row, 0));
        out->epoch = (uint64_t)sql_int(row, 1);
        out->former = arena_strdup(arena, sql_text(row, 2));
    } else {
        out->id = server_id(arena);
    }
    return sql_done(row, err);
}

int backup_identity_inherit(struct sql *sql, struct error *err)
{
    bool known = false;
    if (db_schema_has(sql, SCHEMA_STEP, &known, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!known) { /* the step will record the former ID */
        return STATUS_OK;
    }
    struct arena arena;
    arena_init(&arena);
    const int status = sql_exec(sql, err,
                                "UPDATE cluster SET backup_id = ?1 WHERE EXISTS (SELECT 1 FROM instances)"
                                " OR EXISTS (SELECT 1 FROM storage_volumes WHERE type = " SQL_VOLUME_CUSTOM ")"
                                " OR EXISTS (SELECT 1 FROM config WHERE key LIKE 'backups.target.%')",
                                "s", server_id(&arena));
    arena_clear(&arena);
    return status;
}

int backup_identity_renew(struct daemon *daemon, struct error *err)
{
    char id[SERVER_ID_DIGITS + 1];
    random_hex(id, SERVER_ID_DIGITS / 2);
    return local_state_set(daemon->local, RENEWED_KEY, id, err);
}
