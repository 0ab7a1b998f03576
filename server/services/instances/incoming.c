/* Snapshots on their way to an instance; see incoming.h. Everything lives in the arena that was given. */
#include "incoming.h"

#include <string.h>

enum { SECOND_NS = 1000000000 };

struct incoming *incoming_add(struct incomings *list, const char *name, struct arena *arena)
{
    char volume[37];
    uuid_new(volume);
    list->items = arena_grow(arena, list->items, list->count, sizeof *list->items);
    struct incoming *one = &list->items[list->count++];
    *one = (struct incoming){.name = name, .volume = arena_strdup(arena, volume)};
    return one;
}

void incomings_of_offer(struct incomings *list, const Covey__Internal__V1__MigrationOffer *offer, struct arena *arena)
{
    for (size_t i = 0; i < offer->n_snapshots; i++) {
        const Covey__Internal__V1__MigrationSnapshot *snapshot = offer->snapshots[i];
        struct incoming *one = incoming_add(list, snapshot->name, arena);
        one->created_ns = snapshot->created_at;
        one->expires_ns = snapshot->expires_at;
        one->was = snapshot->was;
    }
}

/* Other servers tell whole seconds. */
static bool is_same(const struct incoming *one, const struct snapshot *other)
{
    return strcmp(one->name, other->name) == 0 && one->created_ns / SECOND_NS == other->created_ns / SECOND_NS;
}

void incomings_compare(struct incomings *list, const struct snapshot *have, size_t have_count, int64_t *gone,
                       size_t *gone_count)
{
    size_t kept = 0;
    *gone_count = 0;
    for (size_t i = 0; i < have_count; i++) {
        bool known = false;
        for (size_t k = 0; k < list->count && !known; k++) {
            known = is_same(&list->items[k], &have[i]);
        }
        if (!known) {
            gone[(*gone_count)++] = have[i].id;
        }
    }
    for (size_t i = 0; i < list->count; i++) {
        bool known = false;
        for (size_t k = 0; k < have_count && !known; k++) {
            known = is_same(&list->items[i], &have[k]);
        }
        if (!known) {
            list->items[kept++] = list->items[i];
        }
    }
    list->count = kept;
}

int incomings_note(struct sql *sql, const struct incomings *list, const struct instance *instance,
                   const char *operation, struct error *err)
{
    for (size_t i = 0; i < list->count; i++) {
        if (copy_add(sql, instance_owner(instance), VOLUME_SNAPSHOT, instance->member, list->items[i].volume, operation,
                     err) != STATUS_OK) {
            return err->code;
        }
    }
    return list->count > 0 ? snapshots_ready(sql, err) : STATUS_OK;
}

int incomings_store(struct sql *sql, const struct incomings *list, int64_t instance, const char *operation,
                    struct error *err)
{
    for (size_t i = 0; i < list->count; i++) {
        const struct incoming *one = &list->items[i];
        if (sql_exec(sql, err, "DELETE FROM volume_copies WHERE volume = ?1 AND operation = ?2", "ss", one->volume,
                     operation) != STATUS_OK) {
            return err->code;
        }
        if (sql_changes(sql) != 1) {
            return error_set(err, STATUS_ABORTED, "The copy was given up meanwhile");
        }
        const struct snapshot row = {.instance_id = instance,
                                     .name = one->name,
                                     .volume = one->volume,
                                     .created_ns = one->created_ns,
                                     .expires_ns = one->expires_ns,
                                     .was = (Covey__V1__InstanceSnapshot *)one->was};
        int status = snapshot_insert(sql, &row, "", err);
        if (status == STATUS_ALREADY_EXISTS) { /* it was asked for while the files came, and waits for its turn */
            return error_set(err, STATUS_ALREADY_EXISTS, "Snapshot \"%s\" was taken meanwhile", one->name);
        }
        if (status != STATUS_OK) {
            return status;
        }
    }
    return STATUS_OK;
}

Covey__Internal__V1__MigrationSnapshot **
incomings_request(const struct incomings *list, const Covey__Internal__V1__InstanceSpec *spec, struct arena *arena)
{
    Covey__Internal__V1__MigrationSnapshot **out = arena_alloc(arena, (list->count + 1) * sizeof(void *));
    for (size_t i = 0; i < list->count; i++) {
        out[i] = arena_alloc(arena, sizeof **out);
        covey__internal__v1__migration_snapshot__init(out[i]);
        out[i]->name = (char *)list->items[i].name;
        out[i]->volume = snapshot_volume(list->items[i].volume, spec, arena);
    }
    return out;
}
