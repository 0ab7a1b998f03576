/* See import.h. */
#include "import.h"

#include "task.h"

#include "nfs.h"
#include "server/core/base/project.h"
#include "server/core/base/shared_objects.h"
#include "server/model/backups/consistency.h"
#include "server/model/keys/size_text.h"
#include "server/model/storage/nfs_rules.h"
#include "server/services/pools/pools.h"
#include <string.h>

/* ---- the index ---- */

static const char *text_of(const json_t *object, const char *key, struct arena *arena)
{
    const char *text = json_string_value(json_object_get(object, key));
    return text != NULL ? arena_strdup(arena, text) : "";
}

static int read_config(const json_t *object, struct arena *arena, struct settings *out, struct error *err)
{
    json_t *config = json_object_get(object, "config"), *value = NULL;
    const char *key = NULL;
    if (volume_admit_counts(json_object_size(config), 0, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_object_foreach(config, key, value)
    {
        settings_set(out, key, json_string_value(value), arena);
    }
    return STATUS_OK;
}

static int read_time(const json_t *object, const char *key, int64_t *out, struct error *err)
{
    const char *text = json_string_value(json_object_get(object, key));
    if (str_empty(text) || strcmp(text, "0001-01-01T00:00:00Z") == 0 || time_parse_rfc3339(text, out) == 0) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_INVALID_ARGUMENT, "The backup's index.yaml: %s must be an RFC 3339 time", key);
}

int volume_import_read(const json_t *index_config, struct arena *arena, struct volume_import *out, struct error *err)
{
    const json_t *volume = json_object_get(index_config, "volume");
    const json_t *snapshots = json_object_get(index_config, "volume_snapshots");
    struct settings names = {0};
    out->content = text_of(volume, "content_type", arena);
    out->description = text_of(volume, "description", arena);
    out->snapshot_count = json_array_size(snapshots);
    if (read_config(volume, arena, &out->config, err) != STATUS_OK ||
        volume_admit_counts(0, out->snapshot_count, err) != STATUS_OK) {
        return (int)err->code;
    }
    out->snapshots = arena_alloc(arena, (out->snapshot_count + 1) * sizeof *out->snapshots);
    for (size_t i = 0; i < out->snapshot_count; i++) {
        const json_t *one = json_array_get(snapshots, i);
        struct volume_snapshot *snapshot = &out->snapshots[i];
        *snapshot = (struct volume_snapshot){.name = text_of(one, "name", arena),
                                             .description = text_of(one, "description", arena),
                                             .consistency = consistency_named(text_of(one, "consistency", arena))};
        if (read_config(one, arena, &snapshot->config, err) != STATUS_OK ||
            read_time(one, "created_at", &snapshot->created_ns, err) != STATUS_OK ||
            read_time(one, "expires_at", &snapshot->expires_ns, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (settings_get(&names, snapshot->name) != NULL) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "The backup's index.yaml names snapshot \"%.64s\" twice",
                             snapshot->name);
        }
        settings_set(&names, snapshot->name, "seen", arena);
    }
    return STATUS_OK;
}

int volume_import_iso(int64_t bytes, struct arena *arena, struct volume_import *out, struct error *err)
{
    enum { SECTOR_BYTES = 2048 };
    if (bytes < SECTOR_BYTES) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "An ISO file must have at least %d bytes", SECTOR_BYTES);
    }
    out->content = "iso";
    out->raw = true;
    out->description = "";
    settings_set(&out->config, "size", arena_printf(arena, "%lld", (long long)bytes), arena);
    return STATUS_OK;
}

void volume_import_disk(Covey__Internal__V1__UploadedDisk *disk, struct arena *arena, struct volume_import *out)
{
    out->content = "block";
    out->raw = true;
    out->disk = disk;
    out->description = "";
    settings_set(&out->config, "size", size_text(disk->bytes, arena), arena);
}

/* The keys that a pool of this driver supports. With `valid_only`, invalid values are left out and logged. */
static struct settings select_keys(const struct settings *all, const char *driver, bool valid_only, struct arena *arena)
{
    struct settings out = {0};
    for (size_t i = 0; i < all->count; i++) {
        struct error why = ERROR_INIT;
        const struct settings one = {&all->items[i], 1};
        if (!volume_key_supported(one.items->key, driver)) {
            continue;
        }
        if (valid_only && volume_config_check(&one, &why) != STATUS_OK) {
            log_warn("volume.import", "left_out=\"%s\"", why.text);
            continue;
        }
        settings_set(&out, one.items->key, one.items->value, arena);
    }
    return out;
}

/* ---- the admission ---- */

struct imported_volume {
    struct volume volume;
    struct settings defaults; /* those of its keys that come from the pool */
    const char *driver;
};

static int compose_volume(struct sql *sql, const struct volume_import *import, bool valid_only, struct arena *arena,
                          struct imported_volume *out, struct error *err)
{
    const struct volume_filter *place = &import->place;
    struct phased_row pool = {0};
    *out = (struct imported_volume){.volume = {.name = place->name, .member = place->member}};
    volume_set_content(&out->volume, import->content);
    if (phased_load(sql, &pool_kind, place->pool, &pool, arena, err) != STATUS_OK ||
        pool_takes_custom(&pool, err) != STATUS_OK ||
        project_using(sql, place->project, "features.storage.volumes", &out->volume.project_id, err) != STATUS_OK) {
        return (int)err->code;
    }
    out->driver = pool.type;
    out->volume.pool_id = pool.id;
    out->volume.config = select_keys(&import->config, pool.type, valid_only, arena);
    if (settings_get(&import->config, VOLUME_DIRECTORY_KEY) != NULL) {
        volume_leave_directory(&out->volume.config, arena);
    }
    for (size_t i = 0; i < import->config.count && str_eq(pool.type, "nfs") && !out->volume.block; i++) {
        const struct setting *item = &import->config.items[i]; /* a backup's keys cannot be edited */
        if (nfs_volume_key_problem(item->key, item->value) != NULL) {
            settings_set(&out->volume.config, item->key, NULL, arena);
        }
    }
    return volume_add_defaults(sql, &out->volume, pool.type, arena, &out->defaults, err);
}

int volume_import_prepare(struct sql *sql, const struct volume_import *import, const struct caller *caller,
                          const char *operation, struct arena *arena, struct error *err)
{
    struct imported_volume next;
    const struct volume_admission admission = {.next = &next.volume,
                                               .inherited = &next.defaults,
                                               .snapshots = import->snapshots,
                                               .snapshot_count = import->snapshot_count,
                                               .project = import->place.project,
                                               .caller = caller,
                                               .targeted = import->targeted,
                                               .external = true,
                                               .from_backup = !import->raw};
    if (shared_objects_check_writer(sql, caller, &shared_volumes, import->place.project, err) != STATUS_OK ||
        compose_volume(sql, import, !caller->restricted, arena, &next, err) != STATUS_OK ||
        volume_name_free(sql, &next.volume, err) != STATUS_OK || volume_admit(sql, &admission, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct copy_owner owner = {operation, import->place.project, "", next.volume.pool_id};
    return copy_add(sql, owner, VOLUME_BACKUP, import->place.member, import->upload, operation, err);
}

int volume_import_compose(struct sql *sql, struct volume_import *import, struct arena *arena, struct volume *out,
                          struct error *err)
{
    struct imported_volume next;
    if (compose_volume(sql, import, true, arena, &next, err) != STATUS_OK) {
        return (int)err->code;
    }
    *out = next.volume;
    out->description = import->description;
    if (out->block && !str_eq(settings_get(&out->config, "size"), settings_get(&import->config, "size"))) {
        settings_set(&out->config, "size", NULL, arena); /* the disk in the file decides, not a default */
    }
    for (size_t i = 0; i < import->snapshot_count; i++) {
        import->snapshots[i].config = select_keys(&import->snapshots[i].config, next.driver, true, arena);
    }
    return STATUS_OK;
}

/* ---- the run ---- */

struct import_run {
    struct volume_import *import;
    struct arena *arena;
    struct imported_volume next;
    Covey__Internal__V1__VolumeTask request;
};

static int load_request(struct sql *sql, void *ud, struct error *err)
{
    struct volume_task *task = ud;
    struct import_run *run = task->ud;
    struct volume *volume = &run->next.volume;
    if (volume_import_compose(sql, run->import, run->arena, volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    covey__internal__v1__volume_task__init(&run->request);
    run->request.pool = volume->pool_id;
    run->request.project = volume->project_id;
    run->request.member = volume->member;
    run->request.name = (char *)volume->name;
    run->request.settings = volume_settings_message(&volume->config, run->import->description, run->arena);
    task->request = &run->request;
    return STATUS_OK;
}

int volume_import_plan(struct sql *sql, const struct volume_import *import, const struct volume *next,
                       struct transfer *transfer, struct error *err)
{
    struct arena *arena = op_arena(transfer->op);
    Covey__Internal__V1__VolumeSpec *configured = NULL, *target = transfer->volume.target;
    if (volume_spec(sql, next, arena, &configured, err) != STATUS_OK) {
        return (int)err->code;
    }
    target->pool = configured->pool; /* with the volume's own keys for the driver */
    target->unmapped = volume_flag(&import->config, VOLUME_UNMAPPED);
    for (size_t i = 0; i < import->snapshot_count; i++) {
        struct volume_snapshot snapshot = import->snapshots[i];
        struct transfer_part *part = transfer_add_snapshot(transfer, volume_task_snapshot(&snapshot, NULL, arena));
        snapshot.volume = part->target->id;
        part->target = volume_snapshot_spec(&snapshot, target, arena);
    }
    return STATUS_OK;
}

static int plan_import(struct sql *sql, struct volume_task *task, struct error *err)
{
    const struct import_run *run = task->ud;
    struct transfer *transfer = &task->transfer;
    if (run->import->disk != NULL) {
        transfer_from_uploaded_disk(transfer, run->import->upload, run->import->disk);
    } else {
        (run->import->raw ? transfer_from_raw_upload : transfer_from_backup)(transfer, run->import->upload);
    }
    return volume_import_plan(sql, run->import, &run->next.volume, transfer, err);
}

/* Earlier versions created the volume first, with a request of their own, and then filled it. The keys of their writes
 * show how far such a run has come. */

static int write_nothing(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return error_set(err, STATUS_NOT_FOUND, "The step has not been written");
}

static int was_written(const char *key, bool *written, struct error *err)
{
    struct error why = ERROR_INIT;
    const int status = daemon_write(the_daemon, key, write_nothing, NULL, NULL, NULL, NULL, &why);
    *written = status == STATUS_OK;
    if (status == STATUS_OK || status == STATUS_NOT_FOUND) {
        return STATUS_OK;
    }
    *err = why;
    return status;
}

static int write_unfilled_dropped(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct import_run *run = ud;
    if (compose_volume(sql, run->import, true, run->arena, &run->next, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_drop_named(sql, &run->next.volume, 0, run->arena, err);
}

static int resume_earlier_version(struct op *op, struct import_run *run, struct error *err)
{
    const char *uuid = op_uuid(op);
    bool created = false, filled = false, ended = false;
    if (was_written(arena_printf(run->arena, "%s/" VOLUME_CREATE_STEP, uuid), &created, err) != STATUS_OK ||
        was_written(arena_printf(run->arena, "op/%s/whole", uuid), &filled, err) != STATUS_OK ||
        was_written(arena_printf(run->arena, "op/%s/ended", uuid), &ended, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (filled) { /* without its records, the task finds itself done */
        return op_write(op, "ended", copies_write_give_up, (void *)uuid, NULL, err);
    }
    if (ended) {
        return error_set(err, STATUS_ABORTED, "The import failed under the former leader");
    }
    return created ? op_write(op, "unfilled", write_unfilled_dropped, run, NULL, err) : STATUS_OK;
}

int volume_import_run(struct op *op, struct volume_import *import, struct error *err)
{
    static const struct volume_task_steps steps = {.load = load_request,
                                                   .plan = plan_import,
                                                   .store = volume_task_store,
                                                   .store_step = "copied",
                                                   .crash_point = "volume:imported"};
    struct import_run run = {.import = import, .arena = op_arena(op)};
    struct volume_task task = {.steps = &steps, .ud = &run, .content = import->content, .from_backup = !import->raw};
    if (op_taken_up(op) && resume_earlier_version(op, &run, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_task_run(op, &task, err);
}
