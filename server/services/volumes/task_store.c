/* The write that stores a transferred custom volume with its snapshots: as a new volume, or into a refreshed one. */
#include "guard.h"
#include "proto/rpc/refusal.h"
#include "server/core/base/entering.h"
#include "server/model/keys/key_table.h"
#include "task.h"

typedef Covey__Internal__V1__VolumeTask Request;

#define OWN_FILE_SYSTEM_BYTES (INT64_C(10) << 30) /* the drivers' default */

int volume_task_admit(struct sql *sql, const Request *request, const char *content, struct volume_admission admission,
                      struct arena *arena, struct error *err)
{
    struct volume *refreshed = NULL;
    struct volume next = {
        .pool_id = request->pool, .project_id = request->project, .member = request->member, .name = request->name};
    if (request->refreshed == 0) {
        settings_from_map(&next.config, request->settings->config, request->settings->n_config, arena);
    } else if (volume_load(sql, request->refreshed, arena, &refreshed, err) == STATUS_OK &&
               volume_guard_content(sql, refreshed, LOSS_REFRESH, admission.project, err) == STATUS_OK) {
        next = *refreshed; /* it keeps its settings */
    } else {
        return (int)err->code;
    }
    volume_set_content(&next, content);
    admission.next = &next;
    admission.current = refreshed;
    return volume_admit(sql, &admission, err);
}

int volume_task_find_refreshed(struct sql *sql, const struct volume_filter *named, const struct volume *source,
                               uint64_t *member, struct arena *arena, struct error *err)
{
    struct volume *found = NULL;
    size_t count = 0, candidates = 0;
    if (volumes_load(sql, named, arena, &found, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (count == 0 || found->remote) {
        return STATUS_OK;
    }
    for (size_t i = 0; i < count; i++) {
        const char *origin = NULL;
        if (data_origin_load(sql, DATA_OF_VOLUME, found[i].id, arena, &origin, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (count == 1 || source == NULL || origin == NULL ||
            str_eq(origin, data_identity_of_volume(source->created_ns, arena))) {
            *member = found[i].member;
            candidates++;
        }
    }
    if (candidates == 1) {
        return STATUS_OK;
    }
    error_invalid(err, "target", "More than one cluster member has a volume named \"%s\"", named->name);
    return error_hint_shell(err, "choose the one to refresh[ with --destination-target], or rename the others");
}

int volume_task_guard(struct sql *sql, const Request *request, const struct volume *source,
                      const struct transfer *transfer, struct arena *arena, struct error *err)
{
    struct refresh_source from = {.replaces = request->replace};
    if (request->refreshed == 0) {
        return STATUS_OK;
    }
    if (source != NULL) {
        from.identity = data_identity_of_volume(source->created_ns, arena);
        from.row = source->id;
    } else {
        from.identity = transfer->identity;
        from.has_snapshot = transfer->has_common_snapshot;
    }
    return data_guard_origin(sql, DATA_OF_VOLUME, request->refreshed, &from, err);
}

/* The project's limits count the configured size, so that must be the real one. */
static void set_disk_size(const struct volume_task *task, struct settings *config)
{
    if (task->disk_bytes > 0) {
        settings_set(config, "size", arena_printf(task->arena, "%lldB", (long long)task->disk_bytes), task->arena);
    } else if (task->disk_bytes == VOLUME_UNLIMITED) {
        settings_set(config, "size", NULL, task->arena);
    }
}

/* Sets *config to that of `former` with the size of its new disk. */
static int admit_disk_size(struct sql *sql, const struct volume_task *task, const struct volume *former,
                           struct settings *config, struct error *err)
{
    struct volume next = *former;
    next.config = (struct settings){0};
    settings_overlay(&next.config, &former->config, task->arena);
    set_disk_size(task, &next.config);
    *config = next.config;
    return volume_admit(sql, &(struct volume_admission){.next = &next, .current = former}, err);
}

/* The limit of a file system volume that has no size in this pool. */
static int64_t default_limit(const Covey__Internal__V1__PoolSpec *pool)
{
    return words_contain("ceph lvm", pool->driver) ? OWN_FILE_SYSTEM_BYTES : INT64_MAX;
}

/* Whether a new copy of a source with this size would have more space than the refreshed volume. */
static bool is_too_small(const Covey__Internal__V1__VolumeSpec *volume, int64_t size, struct arena *arena)
{
    struct settings pool = {0};
    if (volume->block) {
        return size > volume->size;
    }
    const int64_t limit = volume->size > 0 ? volume->size : default_limit(volume->pool);
    settings_from_map(&pool, volume->pool->config, volume->pool->n_config, arena);
    return size > 0 ? size > limit
                    : str_empty(settings_get(&pool, "volume.size")) && default_limit(volume->pool) > limit;
}

int volume_task_follow_size(struct sql *sql, struct volume_task *task, const struct settings *source, struct error *err)
{
    Covey__Internal__V1__VolumeSpec *disk = task->transfer.volume.target;
    const int64_t size = volume_size(source);
    struct settings unused;
    if (task->refreshed == NULL || !is_too_small(disk, size, task->arena)) {
        return STATUS_OK;
    }
    disk->size = size;
    task->disk_bytes = size > 0 ? size : VOLUME_UNLIMITED;
    return admit_disk_size(sql, task, task->refreshed, &unused, err);
}

static int insert_volume(struct sql *sql, struct volume_task *task, int64_t *row, struct error *err)
{
    const Request *request = task->request;
    struct volume volume = {.pool_id = request->pool,
                            .project_id = request->project,
                            .name = request->name,
                            .description = request->settings->description,
                            .member = request->member,
                            .volume = task->transfer.id};
    volume_set_content(&volume, task->content);
    settings_from_map(&volume.config, request->settings->config, request->settings->n_config, task->arena);
    set_disk_size(task, &volume.config);
    const struct volume_admission admission = {.next = &volume,
                                               .inherited = &volume.config,
                                               .project = op_project(task->transfer.op),
                                               .external = task->from_backup,
                                               .from_backup = task->from_backup};
    if (entering_drop_schedules(sql, volume.project_id, arena_printf(task->arena, "Volume %s", volume.name),
                                &volume.config, task->arena, &task->left_out, err) != STATUS_OK ||
        volume_name_free(sql, &volume, err) != STATUS_OK || volume_admit(sql, &admission, err) != STATUS_OK ||
        volume_insert(sql, &volume, 0, err) != STATUS_OK) {
        return (int)err->code;
    }
    *row = volume.id;
    return STATUS_OK;
}

/* The volume gets the new content and loses its stale snapshots. It keeps its settings. */
static int refresh_volume(struct sql *sql, const struct volume_task *task, struct error *err)
{
    const struct transfer *transfer = &task->transfer;
    struct volume *former = NULL;
    if (volume_load(sql, task->request->refreshed, task->arena, &former, err) != STATUS_OK ||
        volume_guard_content(sql, former, LOSS_REFRESH, op_project(transfer->op), err) != STATUS_OK ||
        volume_task_guard(sql, task->request, task->source, transfer, task->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < transfer->stale_count; i++) {
        const struct volume_snapshot_filter stale = {.id = transfer->stale[i]};
        if (volume_snapshots_drop(sql, &stale, NULL, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    const int status = volume_replace(sql, former, transfer->id, op_uuid(transfer->op), err);
    if (status != STATUS_OK || task->disk_bytes == 0) {
        return status;
    }
    struct settings config;
    if (admit_disk_size(sql, task, former, &config, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_store_config(sql, former->id, &config, err);
}

int volume_task_store(struct sql *sql, struct volume_task *task, struct error *err)
{
    int64_t row = task->request->refreshed;
    const char *action = row != 0 ? "storage-volume-updated" : "storage-volume-created";
    if ((row != 0 ? refresh_volume(sql, task, err) : insert_volume(sql, task, &row, err)) != STATUS_OK ||
        data_origin_store(sql, DATA_OF_VOLUME, row, task->transfer.identity, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < task->transfer.snapshot_count; i++) {
        const struct transfer_part *part = &task->transfer.snapshots[i];
        struct volume_snapshot snapshot = {.volume_id = row,
                                           .name = part->name,
                                           .description = part->description,
                                           .volume = part->target->id,
                                           .config = part->config,
                                           .created_ns = part->created_ns > 0 ? part->created_ns : time_unix_ns(),
                                           .expires_ns = part->expires_ns,
                                           .consistency = part->consistency};
        if (volume_snapshot_add(sql, &snapshot, "", err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return volume_task_emit(sql, task, row, action, err);
}

int volume_task_emit(struct sql *sql, struct volume_task *task, int64_t row, const char *action, struct error *err)
{
    struct volume *volume = NULL;
    if (volume_load(sql, row, task->arena, &volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    task->row = row;
    volume_lifecycle(op_requestor(task->transfer.op), action, volume, NULL, NULL);
    return STATUS_OK;
}
