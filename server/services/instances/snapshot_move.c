/* Snapshots go with an instance that moves: the target gets a new volume for each, and the transaction that lets the
 * instance change over swaps the two (copies.h). */
#include "snapshots.h"

#include <string.h>

int snapshots_move_begin(struct sql *sql, const struct instance *now, const struct instance *there,
                         const char *operation, struct arena *arena, struct moving **out, size_t *count,
                         struct error *err)
{
    struct snapshot_filter filter = {.instance = now->id, .operation = ""};
    struct snapshot *list = NULL;
    int status = snapshots_load(sql, &filter, arena, &list, count, err);
    *out = arena_alloc(arena, (*count + 1) * sizeof **out);
    for (size_t i = 0; i < *count && status == STATUS_OK; i++) {
        char volume[37];
        uuid_new(volume);
        (*out)[i] = (struct moving){.from = list[i].volume, .to = arena_strdup(arena, volume)};
        status = copy_add(sql, instance_owner(there), VOLUME_SNAPSHOT, there->member, volume, operation, err);
    }
    return status;
}

int snapshots_move_bring(struct op *op, const struct moving *list, size_t count, const struct volume_way *way,
                         const Covey__Internal__V1__InstanceSpec *from, const Covey__Internal__V1__InstanceSpec *to,
                         struct error *err)
{
    struct arena *arena = op_arena(op);
    for (size_t i = 0; i < count; i++) {
        if (volume_bring(way, snapshot_volume(list[i].from, from, arena), snapshot_volume(list[i].to, to, arena), arena,
                         err) != STATUS_OK) {
            return err->code;
        }
    }
    return STATUS_OK;
}

int snapshots_move_over(struct sql *sql, const struct moving *list, size_t count, const struct instance *former,
                        const char *operation, struct error *err)
{
    for (size_t i = 0; i < count; i++) {
        if (sql_exec(sql, err, "UPDATE instances_snapshots SET volume = ?2 WHERE volume = ?1", "ss", list[i].from,
                     list[i].to) != STATUS_OK ||
            copy_swap(sql, list[i].to, operation, former->member, list[i].from, err) != STATUS_OK ||
            copy_belongs(sql, list[i].from, instance_owner(former), err) != STATUS_OK) {
            return err->code;
        }
    }
    return STATUS_OK;
}
