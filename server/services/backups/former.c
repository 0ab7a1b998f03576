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

/* A cluster stops using its former ID before it stores the first backup under the present one. */
static int find_other_user(const struct bucket *bucket, const struct backup_identity *identity, struct arena *arena,
                           bool *found, struct error *err)
{
    struct stored *former = NULL, *own = NULL;
    size_t former_count = 0, own_count = 0;
    int64_t first_ms = INT64_MAX;
    if (bucket_list(bucket, arena_printf(arena, "%s/", identity->former), arena, &former, &former_count, err) !=
            STATUS_OK ||
        bucket_list(bucket, arena_printf(arena, "%s/", identity->id), arena, &own, &own_count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < own_count; i++) {
        first_ms = own[i].name.created_ms < first_ms ? own[i].name.created_ms : first_ms;
    }
    *found = false;
    for (size_t i = 0; i < former_count; i++) {
        *found = *found || former[i].name.created_ms >= first_ms;
    }
    return STATUS_OK;
}

int former_adopt(const struct bucket *bucket, struct stored *list, size_t count, struct arena *arena, struct error *err)
{
    struct identity_query query = {.arena = arena};
    bool checked = false, shared = false;
    if (daemon_read(the_daemon, DB_LOCAL, read_identity, &query, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        if (!str_eq(list[i].name.cluster, query.identity.former)) {
            continue;
        }
        if (!checked && find_other_user(bucket, &query.identity, arena, &shared, err) != STATUS_OK) {
            return (int)err->code;
        }
        checked = true;
        list[i].name.cluster = shared ? query.identity.former : query.identity.id;
    }
    return STATUS_OK;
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
    bool shared = false;
    if (*count > 0 && find_other_user(bucket, &query.identity, arena, &shared, err) != STATUS_OK) {
        return (int)err->code;
    }
    *count = shared ? 0 : *count;
    for (size_t i = 0; i < present_count; i++) {
        *out = arena_grow(arena, *out, *count, sizeof **out);
        (*out)[(*count)++] = present[i];
    }
    return STATUS_OK;
}
