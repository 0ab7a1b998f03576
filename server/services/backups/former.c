/* The ID of this cluster in the names of backups. See former.h, and upload_identify() in bucket.h. */
#include "former.h"

#include "server/cluster/backup_identity.h"
#include <string.h>

struct identity_query {
    struct arena *arena;
    struct backup_identity identity;
};

static int read_identity(struct sql *sql, void *ud, struct error *err)
{
    struct identity_query *query = ud;
    return backup_identity_read(sql, query->arena, &query->identity, err);
}

int upload_identify(struct stored_name *name, struct arena *arena, struct error *err)
{
    struct identity_query query = {.arena = arena};
    const int status = daemon_read(the_daemon, DB_LOCAL, read_identity, &query, NULL, err);
    name->cluster = query.identity.id;
    name->epoch = query.identity.epoch;
    return status;
}

int former_adopt(struct stored *list, size_t count, struct arena *arena, struct error *err)
{
    struct identity_query query = {.arena = arena};
    const int status = daemon_read(the_daemon, DB_LOCAL, read_identity, &query, NULL, err);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        if (str_eq(list[i].name.cluster, query.identity.former)) {
            list[i].name.cluster = query.identity.id;
        }
    }
    return status;
}

int former_list_all(const struct bucket *bucket, const char *prefix, struct arena *arena, struct stored **out,
                    size_t *count, struct error *err)
{
    struct identity_query query = {.arena = arena};
    struct stored *present = NULL;
    size_t present_count = 0;
    *out = NULL;
    *count = 0;
    if (daemon_read(the_daemon, DB_LOCAL, read_identity, &query, NULL, err) != STATUS_OK ||
        bucket_list(bucket, prefix, arena, &present, &present_count, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *former = query.identity.former;
    if (*former != '\0' && bucket_list(bucket, arena_printf(arena, "%s%s", former, strchr(prefix, '/')), arena, out,
                                       count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < present_count; i++) {
        *out = arena_grow(arena, *out, *count, sizeof **out);
        (*out)[(*count)++] = present[i];
    }
    return STATUS_OK;
}
