/* See lost_replicas.h. */
#include "lost_replicas.h"

#include "lost_copy.h"
#include "server/services/volumes/lineages.h"

enum { FIRST_SUFFIX = 2 }; /* NAME-lost and VOLUME-lost are the copies on the failed member */

/* ---- which replicas ---- */

static bool has_more_volumes(const struct lost_replicas *lost, const struct followers *followers, uint64_t member)
{
    for (size_t i = 0; i < lost->parts.count; i++) {
        const struct replica_part *part = &lost->parts.items[i];
        if (part->kind == PART_SOURCE || part->member != member ||
            replica_parts_find(&lost->parts, lost->chosen->member, part->of, part->snapshot) != NULL) {
            continue;
        }
        for (size_t k = 0; k < followers->count; k++) {
            if (followers->volumes[k].id == part->of) {
                return true;
            }
        }
    }
    return false;
}

/* A verification may have found the chosen replica damaged, or have deleted a part of it. */
static int exceeds_chosen(struct sql *sql, const struct lost_replicas *lost, const struct replica *root, bool *exceeds,
                          struct error *err)
{
    const struct replica *chosen = lost->chosen;
    struct followers followers;
    int64_t snapshots = 0;
    if (followers_load(sql, lost->instance, lost->arena, &followers, err) != STATUS_OK ||
        sql_get_int(sql, &snapshots, err,
                    "SELECT count(*) FROM instances_replicas r JOIN instances_snapshots s ON s.id = r.snapshot_id"
                    " WHERE r.instance_id = ?1 AND s.instance_id = ?1 AND r.node_id = ?2 AND r.storage_pool_id = ?3"
                    " AND s.id NOT IN (SELECT snapshot_id FROM instances_replicas WHERE instance_id = ?1"
                    " AND node_id = ?4 AND storage_pool_id = ?5)",
                    "iiiii", root->instance, (int64_t)root->member, root->pool_id, (int64_t)chosen->member,
                    chosen->pool_id) != STATUS_OK) {
        return (int)err->code;
    }
    *exceeds = replica_exceeds(root, chosen->lineage) || snapshots > 0 ||
               has_more_volumes(lost, &followers, root->member) ||
               (chosen->state == REPLICA_DAMAGED && root->state != REPLICA_DAMAGED);
    return STATUS_OK;
}

int lost_replicas_find(struct sql *sql, struct lost_replicas *lost, struct error *err)
{
    const struct replica_filter filter = {.instance = lost->instance->id};
    lost->roots = NULL;
    lost->count = 0;
    if (replicas_load(sql, &filter, lost->arena, &lost->rows, &lost->row_count, err) != STATUS_OK ||
        replica_parts_load(sql, filter.instance, lost->arena, &lost->parts, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < lost->row_count; i++) {
        const struct replica *root = &lost->rows[i];
        bool exceeds = false;
        if (root->snapshot != 0 || replica_is_missing(root) || (lost->chosen != NULL && lost->chosen->id == root->id)) {
            continue;
        }
        if (lost->chosen == NULL) {
            exceeds = replica_exceeds(root, lost->lineage);
        } else if (exceeds_chosen(sql, lost, root, &exceeds, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (exceeds) {
            lost->roots = arena_grow(lost->arena, lost->roots, lost->count, sizeof *root);
            lost->roots[lost->count++] = *root;
        }
    }
    return STATUS_OK;
}

/* ---- one replica ---- */

struct keeping {
    const struct lost_replicas *lost;
    const struct replica *root;
    struct instance there;          /* the instance as the replica has it */
    struct changed_volumes volumes; /* with the ID of the `-lost` instance */
};

static int keep_volume_snapshots(struct sql *sql, const struct keeping *in, int64_t of, int64_t left, struct error *err)
{
    for (size_t i = 0; i < in->lost->parts.count; i++) {
        const struct replica_part *part = &in->lost->parts.items[i];
        if (part->kind == PART_SNAPSHOT && part->member == in->root->member && part->of == of &&
            (change_volumes_add_snapshot(sql, part, left, err) != STATUS_OK ||
             replica_part_claim(sql, part, err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int keep_volume(struct sql *sql, struct keeping *in, const struct replica_part *part, struct error *err)
{
    struct arena *arena = in->lost->arena;
    struct changed_volumes *volumes = &in->volumes;
    const size_t index = volumes->followers.count++;
    struct volume *original = NULL;
    if (volume_load(sql, part->of, arena, &original, err) != STATUS_OK) {
        return (int)err->code;
    }
    volumes->followers.volumes = arena_grow(arena, volumes->followers.volumes, index, sizeof *original);
    volumes->left = arena_grow(arena, volumes->left, index, sizeof *original);
    struct volume *left = &volumes->left[index];
    *left = volumes->followers.volumes[index] = *original;
    left->member = part->member;
    left->member_name = in->root->location;
    left->volume = part->volume;
    left->description = arena_printf(arena, "Replica that member %s held for volume %s", left->member_name, left->name);
    if (replica_part_claim(sql, part, err) != STATUS_OK ||
        change_volumes_insert_lost(sql, left, volumes->left_instance, FIRST_SUFFIX, arena, err) != STATUS_OK ||
        keep_volume_snapshots(sql, in, part->of, left->id, err) != STATUS_OK) {
        return (int)err->code;
    }
    return change_release_base(sql, &in->there, part->member, part->pool_id, part->volume, err);
}

static int keep_volumes(struct sql *sql, struct keeping *in, struct error *err)
{
    for (size_t i = 0; i < in->lost->parts.count; i++) {
        const struct replica_part *part = &in->lost->parts.items[i];
        if (part->kind == PART_VOLUME && part->member == in->root->member &&
            keep_volume(sql, in, part, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int keep_snapshots(struct sql *sql, const struct keeping *in, struct error *err)
{
    for (size_t i = 0; i < in->lost->row_count; i++) {
        const struct replica *row = &in->lost->rows[i];
        int64_t id = 0;
        if (row->snapshot != 0 && row->member == in->root->member && row->pool_id == in->root->pool_id &&
            replica_take_snapshot(sql, &in->there, row, in->volumes.left_instance, &id, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return change_volumes_attach_in_snapshots(sql, &in->volumes, err);
}

int lost_replica_record(struct sql *sql, int64_t lost, int64_t instance, int64_t date_ns, struct error *err)
{
    return sql_exec(sql, err,
                    "INSERT INTO instances_lost_replicas (lost_id, instance_id, taken_date) VALUES (?1, ?2, ?3)", "iii",
                    lost, instance, date_ns);
}

static int keep_replica(struct sql *sql, const struct lost_replicas *lost, const struct replica *root,
                        struct error *err)
{
    struct arena *arena = lost->arena;
    struct keeping in = {.lost = lost, .root = root, .there = *lost->instance};
    int64_t *id = &in.volumes.left_instance;
    const char *name = NULL;
    const char *description =
        arena_printf(arena, "Replica that member %s held for instance %s", root->location, in.there.name);
    in.there.member = root->member;
    in.there.member_name = root->location;
    in.there.volume = root->volume;
    in.there.own = (struct spec){};
    spec_overlay(&in.there.own, &lost->instance->own, arena);
    if (instance_assume_pool(sql, &in.there, root->pool_id, arena, &name, err) != STATUS_OK ||
        sql_exec(sql, err, "DELETE FROM instances_replicas WHERE id = ?1", "i", root->id) != STATUS_OK ||
        lost_copy_insert_row(sql, &in.there, FIRST_SUFFIX, description, arena, id, &name, err) != STATUS_OK ||
        lineage_continue(sql, *id, root->lineage, arena, err) != STATUS_OK ||
        lost_replica_record(sql, *id, root->instance, replica_date_ns(root), err) != STATUS_OK ||
        keep_volumes(sql, &in, err) != STATUS_OK || keep_snapshots(sql, &in, err) != STATUS_OK ||
        change_release_base(sql, &in.there, root->member, root->pool_id, root->volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    return lost_copy_configure(sql, &in.there, &in.volumes, arena, err);
}

int lost_replicas_keep(struct sql *sql, const struct lost_replicas *lost, struct error *err)
{
    for (size_t i = 0; i < lost->count; i++) {
        if (keep_replica(sql, lost, &lost->roots[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int lost_replicas_continue(struct sql *sql, const struct instance *instance, const char *from, struct arena *arena,
                           struct error *err)
{
    struct lost_replicas lost = {.arena = arena, .instance = instance, .lineage = from};
    if (lost_replicas_find(sql, &lost, err) != STATUS_OK || lost_replicas_keep(sql, &lost, err) != STATUS_OK) {
        return (int)err->code;
    }
    return lineage_continue(sql, instance->id, from, arena, err);
}
