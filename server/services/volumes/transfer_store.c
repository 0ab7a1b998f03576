/* The write that lets copied custom volumes count: a new volume, or one that gets new content, with its snapshots. */
#include "transfer.h"

typedef Covey__Internal__V1__VolumeTask Task;

int volume_task_admit(struct sql *sql, const Task *task, bool block, struct volume_admission admission,
                      struct arena *arena, struct error *err)
{
    struct volume *refreshed = NULL;
    struct volume next = {
        .pool_id = task->pool, .project_id = task->project, .member = task->member, .name = task->name};
    if (task->refreshed == 0) {
        settings_from_map(&next.config, task->settings->config, task->settings->n_config, arena);
    } else if (volume_load(sql, task->refreshed, arena, &refreshed, err) == STATUS_OK) {
        next = *refreshed; /* its settings stay */
    } else {
        return (int)err->code;
    }
    next.block = block;
    admission.next = &next;
    admission.current = refreshed;
    return volume_admit(sql, &admission, err);
}

/* The row of the new volume. */
static int insert_volume(struct sql *sql, const struct volume_transfer *transfer, const char *id, int64_t *row,
                         struct error *err)
{
    const Task *task = transfer->task;
    struct settings config = {0};
    settings_from_map(&config, task->settings->config, task->settings->n_config, op_arena(transfer->op));
    const struct volume made = {
        .pool_id = task->pool, .project_id = task->project, .name = task->name, .member = task->member};
    const struct volume_admission admission = {.inherited = &config, .project = op_project(transfer->op)};
    if (volume_name_free(sql, &made, err) != STATUS_OK ||
        volume_task_admit(sql, task, transfer->block, admission, op_arena(transfer->op), err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = sql_exec(sql, err,
                          "INSERT INTO storage_volumes (storage_pool_id, node_id, project_id, type, name, description, "
                          "creation_date, volume, content_type) VALUES (?1, ?2, ?3, 2, ?4, ?5, ?6, ?7, ?8)",
                          "iiissisi", task->pool, (int64_t)task->member, task->project, task->name,
                          task->settings->description, time_unix_ns(), id, (int64_t)transfer->block);
    *row = status == STATUS_OK ? sql_last_id(sql) : 0;
    return status == STATUS_OK ? volume_store_config(sql, *row, &config, err) : status;
}

/* The volume that is there gets the new content and loses its stale snapshots; its settings stay. */
static int refresh_volume(struct sql *sql, const struct volume_transfer *transfer, const char *id, struct error *err)
{
    struct volume *former = NULL;
    if (volume_load(sql, transfer->task->refreshed, op_arena(transfer->op), &former, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < transfer->stale_count; i++) {
        const struct volume_snapshot_filter stale = {.id = transfer->stale[i]};
        if (volume_snapshots_drop(sql, &stale, NULL, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return volume_replace(sql, former, id, op_uuid(transfer->op), err);
}

/* Limits of the project go by what the settings say. */
static int store_size(struct sql *sql, const struct volume_transfer *transfer, int64_t row, struct error *err)
{
    struct arena *arena = op_arena(transfer->op);
    struct volume *volume = NULL;
    if (volume_load(sql, row, arena, &volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct volume next = *volume;
    next.config = (struct settings){0};
    for (size_t i = 0; i < volume->config.count; i++) {
        settings_set(&next.config, volume->config.items[i].key, volume->config.items[i].value, arena);
    }
    settings_set(&next.config, "size", arena_printf(arena, "%lldB", (long long)transfer->disk_bytes), arena);
    if (volume_admit(sql, &(struct volume_admission){.next = &next, .current = volume}, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_store_config(sql, row, &next.config, err);
}

int volume_transfer_store(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct volume_transfer *transfer = ud;
    const struct volume_transfer_part *whole = &transfer->parts[transfer->count - 1];
    int64_t row = transfer->task->refreshed;
    if (volume_transfer_end(sql, transfer, err) != STATUS_OK ||
        (row != 0 ? refresh_volume(sql, transfer, whole->target->id, err)
                  : insert_volume(sql, transfer, whole->target->id, &row, err)) != STATUS_OK) {
        return (int)err->code;
    }
    transfer->row = row;
    int status = transfer->disk_bytes > 0 ? store_size(sql, transfer, row, err) : STATUS_OK;
    for (size_t i = 0; i + 1 < transfer->count && status == STATUS_OK; i++) {
        struct volume_snapshot snapshot = *transfer->parts[i].snapshot;
        snapshot.volume_id = row;
        snapshot.volume = transfer->parts[i].target->id;
        status = volume_snapshot_add(sql, &snapshot, "", err);
    }
    const char *action = transfer->task->refreshed != 0 ? "storage-volume-updated" : "storage-volume-created";
    return status == STATUS_OK ? volume_transfer_tell(sql, transfer, action, err) : status;
}
