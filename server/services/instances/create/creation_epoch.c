/* See creation_epoch.h. */
#include "creation_epoch.h"

#include "proto/core/cleanup.h"
#include "server/cluster/backup_identity.h"
#include "server/services/transfer/copies.h"

int creation_epoch_record(struct sql *sql, int64_t instance, struct error *err)
{
    return sql_exec(sql, err, "UPDATE instances SET creation_epoch = " COPIES_EPOCH " WHERE id = ?1", "i", instance);
}

int creation_epoch_is_past(struct sql *sql, int64_t instance, bool *is_past, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    struct backup_identity identity;
    int64_t epoch = 0;
    arena_init(&arena);
    if (backup_identity_read(sql, &arena, &identity, err) != STATUS_OK ||
        sql_get_int(sql, &epoch, err, "SELECT creation_epoch FROM instances WHERE id = ?1", "i", instance) !=
            STATUS_OK) {
        return (int)err->code;
    }
    *is_past = identity.epoch > 1 && (uint64_t)epoch != identity.epoch;
    return STATUS_OK;
}
