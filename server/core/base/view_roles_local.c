/* Keeps the view's principals in the local database, one row for each, so that a change writes only its own rows. */
#include "view_roles.h"

static int save_principal(struct sql *local, const view_principal *principal, struct error *err)
{
    struct buf packed = {0};
    const size_t length = protobuf_c_message_get_packed_size(&principal->base);
    protobuf_c_message_pack(&principal->base, (uint8_t *)buf_grow(&packed, length));
    const int status = sql_exec(local, err, "INSERT OR REPLACE INTO view_principals (key, packed) VALUES (?1, ?2)",
                                "sb", principal->key, packed.data, packed.len);
    buf_free(&packed);
    return status;
}

int view_roles_save(struct sql *local, const Covey__Internal__V1__View *change, bool replace, struct error *err)
{
    int status = replace ? sql_exec(local, err, "DELETE FROM view_principals", "") : STATUS_OK;
    for (size_t i = 0; i < change->n_removed_principals && status == STATUS_OK; i++) {
        status = sql_exec(local, err, "DELETE FROM view_principals WHERE key = ?1", "s", change->removed_principals[i]);
    }
    for (size_t i = 0; i < change->n_principals && status == STATUS_OK; i++) {
        status = save_principal(local, change->principals[i], err);
    }
    return status;
}

int view_roles_load(struct sql *local, struct arena *arena, Covey__Internal__V1__View *view, struct error *err)
{
    view->principals = NULL;
    view->n_principals = 0;
    struct sql_stmt *row = sql_query(local, "SELECT packed FROM view_principals ORDER BY key", "");
    while (sql_next(row)) {
        size_t length = 0;
        const uint8_t *packed = sql_blob(row, 0, &length);
        ProtobufCMessage *principal =
            codec_unpack_answer(&covey__internal__v1__view_principal__descriptor, packed, length, arena, err);
        if (principal == NULL) {
            sql_done(row, ERROR_IGNORED);
            return (int)err->code;
        }
        view->principals = arena_grow(arena, view->principals, view->n_principals, sizeof(view_principal *));
        view->principals[view->n_principals++] = (view_principal *)principal;
    }
    return sql_done(row, err);
}
