/* See new_volumes.h. Each volume is a struct volume_task, whose steps the instance's operation takes. */
#include "new_volumes.h"

#include "bindings.h"
#include "devices.h"
#include "import.h"
#include "proto/core/hint.h"
#include "server/core/base/data_guard.h"
#include "server/core/base/project.h"
#include "server/model/devices/volume_source.h"
#include "server/model/sql_values.h"
#include "server/services/pools/pools.h"
#include "server/services/transfer/arrival.h"
#include <string.h>

#define FEATURE "features.storage.volumes"

enum {
    NAME_NUMBER_MAX = 999,
    NAME_DEVICE_BYTES_MAX = 31, /* a longer name of a device is shortened before that of the instance */
};

static int name_failure(const struct new_volume *volume, struct error *err)
{
    return error_prefix(err, "Storage volume \"%s/%s\"", volume->former.pool, volume->former.name);
}

/* ---- settings and names ---- */

/* A copy in this cluster does not take the pool's defaults, and keeps values that would be refused today. */
static int compose_copy(struct sql *sql, const struct new_volumes *set, const struct volume *former, const char *name,
                        struct volume *out, struct error *err)
{
    struct phased_row pool = {0};
    *out = (struct volume){0};
    if (phased_load(sql, &pool_kind, name, &pool, set->arena, err) != STATUS_OK ||
        pool_takes_custom(&pool, err) != STATUS_OK ||
        project_using(sql, set->project, FEATURE, &out->project_id, err) != STATUS_OK) {
        return (int)err->code;
    }
    out->pool_id = pool.id;
    for (size_t i = 0; i < former->config.count; i++) {
        const struct setting *item = &former->config.items[i];
        if (pool.id == former->pool_id || volume_key_supported(item->key, pool.type)) {
            settings_set(&out->config, item->key, item->value, set->arena);
        }
    }
    return STATUS_OK;
}

int new_volumes_add(struct sql *sql, struct new_volumes *set, const struct volume *former, const char *pool,
                    struct new_volume **out, struct error *err)
{
    const char *description = former->description != NULL ? former->description : "";
    struct volume_import import = {.place = {pool, set->project, former->name},
                                   .config = former->config,
                                   .description = description,
                                   .content = volume_content(former)};
    struct new_volume *volume = arena_alloc(set->arena, sizeof *volume);
    struct volume next;
    *volume = (struct new_volume){.former = *former, .pool = pool};
    if ((former->id != 0 ? compose_copy(sql, set, former, pool, &next, err)
                         : volume_import_compose(sql, &import, set->arena, &next, err)) != STATUS_OK) {
        return name_failure(volume, err);
    }
    covey__internal__v1__volume_task__init(&volume->request);
    volume->request.source = former->id;
    volume->request.pool = next.pool_id;
    volume->request.project = next.project_id;
    volume->request.settings = volume_settings_message(&next.config, description, set->arena);
    set->items = (struct new_volume **)arena_grow(set->arena, (void *)set->items, set->count, sizeof(void *));
    set->items[set->count++] = *out = volume;
    return STATUS_OK;
}

/* Selects the projects of a table's objects with a disk that names the volume ?1 in the pool ?2. */
#define NAMING_PROJECTS(table, owner)                                                                                  \
    "SELECT o.project_id FROM " table "_devices_config s JOIN " table "_devices d ON d.id = s." owner "_device_id"     \
    " JOIN " table "_devices_config q ON q." owner "_device_id = d.id AND q.key = 'pool' AND q.value = ?2"             \
    " JOIN " table " o ON o.id = d." owner "_id WHERE s.key = 'source' AND " SQL_SOURCE_NAMES("s.value", "?1")

/* A disk reserves the name of a volume that another copy is still creating. A profile's would attach the new one. */
static int find_naming_disk(struct sql *sql, const struct new_volume *volume, const char *name, bool *is_taken,
                            struct error *err)
{
    struct sql_stmt *row =
        sql_query(sql, NAMING_PROJECTS("instances", "instance") " UNION " NAMING_PROJECTS("profiles", "profile"), "ss",
                  name, volume->pool);
    while (!*is_taken && sql_next(row)) {
        *is_taken = project_of_feature(sql, sql_int(row, 0), FEATURE) == volume->request.project;
    }
    return sql_done(row, err);
}

static int check_name(struct sql *sql, const struct new_volumes *set, const struct new_volume *volume, const char *name,
                      bool *is_taken, struct error *err)
{
    int64_t rows = 0;
    if (sql_get_int(sql, &rows, err,
                    "SELECT count(*) FROM storage_volumes WHERE storage_pool_id = ?1 AND project_id = ?2"
                    " AND type = " SQL_VOLUME_CUSTOM " AND name = ?3 AND name <> ''",
                    "iis", volume->request.pool, volume->request.project, name) != STATUS_OK) {
        return (int)err->code;
    }
    *is_taken = rows > 0;
    for (size_t i = 0; i < set->count && !*is_taken; i++) {
        const struct new_volume *other = set->items[i];
        *is_taken = other != volume && other->request.pool == volume->request.pool && str_eq(other->request.name, name);
    }
    return *is_taken ? STATUS_OK : find_naming_disk(sql, volume, name, is_taken, err);
}

/* The number 1 is left out. */
static char *compose_name(const char *instance, const char *device, unsigned number, struct arena *arena)
{
    const char *suffix = number > 1 ? arena_printf(arena, "-%u", number) : "";
    const size_t space = VOLUME_NAME_BYTES_MAX - 1 - strlen(suffix);
    size_t device_bytes = strlen(device);
    if (strlen(instance) + device_bytes > space && device_bytes > NAME_DEVICE_BYTES_MAX) {
        device_bytes = NAME_DEVICE_BYTES_MAX;
        while (device_bytes > 0 && (device[device_bytes] & 0xc0) == 0x80) { /* inside a character of UTF-8 */
            device_bytes--;
        }
    }
    char *name =
        arena_printf(arena, "%.*s-%.*s%s", (int)(space - device_bytes), instance, (int)device_bytes, device, suffix);
    for (char *slash = strchr(name, '/'); slash != NULL; slash = strchr(slash, '/')) {
        *slash = '-';
    }
    return name;
}

int new_volumes_choose_name(struct sql *sql, const struct new_volumes *set, struct new_volume *volume,
                            const char *device, bool prefers_former, struct error *err)
{
    volume->device = device;
    for (unsigned number = prefers_former ? 0 : 1; number <= NAME_NUMBER_MAX; number++) {
        const char *name = number == 0 ? volume->former.name : compose_name(set->instance, device, number, set->arena);
        bool is_taken = false;
        if (check_name(sql, set, volume, name, &is_taken, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (!is_taken) {
            volume->request.name = (char *)name;
            return STATUS_OK;
        }
    }
    error_set(err, STATUS_ALREADY_EXISTS, "The volume name \"%s\" is taken, also with every number up to %d",
              compose_name(set->instance, device, 1, set->arena), NAME_NUMBER_MAX);
    return error_hint(err, "delete unused volumes, or give the instance another name");
}

/* ---- disks ---- */

bool disk_names_volume(const struct device_settings *disk, const struct volume *volume)
{
    return disk != NULL && disk_attaches(disk, (struct volume_ref){.pool = volume->pool, .name = volume->name});
}

void new_volume_attach(const struct new_volume *volume, const struct device_settings *disk, struct device_set *own,
                       struct arena *arena)
{
    struct device_settings attached = *disk;
    disk_redirect(&attached, (struct volume_ref){DISK_UNBOUND, volume->pool, volume->request.name}, arena);
    *devices_add(own, disk->name, arena) = attached;
}

void new_volumes_attach(const struct new_volumes *set, const struct device_set *expanded, struct device_set *own)
{
    for (size_t i = 0; i < expanded->count; i++) {
        for (size_t k = 0; k < set->count; k++) {
            if (disk_names_volume(&expanded->items[i], &set->items[k]->former)) {
                new_volume_attach(set->items[k], &expanded->items[i], own, set->arena);
                break;
            }
        }
    }
}

const struct volume *new_volumes_list(const struct new_volumes *set)
{
    struct volume *list = arena_alloc(set->arena, (set->count + 1) * sizeof *list);
    for (size_t i = 0; i < set->count; i++) {
        list[i] = (struct volume){.pool = set->items[i]->pool, .name = set->items[i]->request.name};
    }
    return list;
}

void new_volumes_bind(const struct new_volumes *set, struct device_set *devices)
{
    const struct volume *list = new_volumes_list(set);
    for (size_t i = 0; i < devices->count; i++) {
        for (size_t k = 0; k < set->count; k++) {
            if (set->items[k]->task.row != 0 && disk_names_volume(&devices->items[i], &list[k])) {
                disk_set_volume(&devices->items[i], set->items[k]->task.row, set->arena);
            }
        }
    }
}

void new_volumes_map(const struct new_volumes *set, struct volume_map *map)
{
    for (size_t i = 0; i < set->count; i++) {
        const struct new_volume *volume = set->items[i];
        const struct volume_ref copy = {volume->task.row, volume->pool, volume->request.name};
        if (volume->former.id != 0) {
            volume_map_add(map, volume_ref_of(&volume->former), copy, set->arena);
        }
    }
}

/* ---- admission ---- */

static int admit_volume(struct sql *sql, const struct new_volumes *set, const struct new_volume *volume,
                        struct volume_admission admission, struct error *err)
{
    const struct volume *former = &volume->former;
    admission.project = set->project;
    admission.snapshots = volume->snapshots;
    admission.snapshot_count = volume->snapshot_count;
    admission.from_backup = set->from_backup;
    admission.external = former->id == 0 || former->project_id != volume->request.project;
    if (former->id != 0) {
        admission.inherited = &former->config;
        admission.is_copy_in_pool = !admission.external && former->pool_id == volume->request.pool;
        admission.source_unmapped = admission.external && volume_flag(&former->config, VOLUME_UNMAPPED);
    }
    return volume_task_admit(sql, &volume->request, volume_content(former), admission, set->arena, err);
}

/* The quota of the next volume then counts this one. */
static int insert_trial(struct sql *sql, const struct new_volumes *set, const struct new_volume *volume, int64_t *id,
                        struct error *err)
{
    const Covey__Internal__V1__VolumeTask *request = &volume->request;
    char uuid[37];
    uuid_new(uuid);
    struct volume trial = {.pool_id = request->pool,
                           .project_id = request->project,
                           .member = request->member,
                           .name = request->name,
                           .description = "",
                           .volume = uuid};
    settings_from_map(&trial.config, request->settings->config, request->settings->n_config, set->arena);
    const int status = volume_insert(sql, &trial, 0, err);
    *id = trial.id;
    return status;
}

int new_volumes_admit(struct sql *sql, const struct new_volumes *set, uint64_t member, struct volume_admission how,
                      bool is_write, struct error *err)
{
    int64_t *trials = arena_alloc(set->arena, (set->count + 1) * sizeof *trials);
    for (size_t i = 0; i < set->count; i++) {
        struct new_volume *volume = set->items[i];
        const bool is_tried = is_write && volume->request.refreshed == 0;
        volume->request.member = member;
        if (admit_volume(sql, set, volume, how, err) != STATUS_OK ||
            (is_tried && insert_trial(sql, set, volume, &trials[i], err) != STATUS_OK)) {
            return name_failure(volume, err);
        }
    }
    for (size_t i = 0; i < set->count; i++) {
        if (trials[i] != 0 &&
            sql_exec(sql, err, "DELETE FROM storage_volumes WHERE id = ?1", "i", trials[i]) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- the operation ---- */

int new_volume_begin(struct sql *sql, const struct new_volumes *set, struct new_volume *volume,
                     const struct transfer *root, struct error *err)
{
    static const struct volume_task_steps no_steps;
    struct volume_task *task = &volume->task;
    struct transfer *transfer = &task->transfer;
    volume->request.member = root->member;
    *task = (struct volume_task){.arena = set->arena,
                                 .steps = &no_steps,
                                 .request = &volume->request,
                                 .content = volume_content(&volume->former),
                                 .from_backup = set->from_backup};
    transfer_init(transfer, root->op);
    if (volume_task_set_endpoints(sql, task, err) != STATUS_OK ||
        (task->source != NULL && volume_task_plan_copy(sql, task, err) != STATUS_OK) ||
        (task->refreshed != NULL && volume_spec(sql, task->refreshed, set->arena, &transfer->like, err) != STATUS_OK)) {
        return name_failure(volume, err);
    }
    transfer->owner.uuid = root->owner.uuid;
    return STATUS_OK;
}

int new_volumes_record(struct sql *sql, const struct new_volumes *set, struct error *err)
{
    for (size_t i = 0; i < set->count; i++) {
        struct volume_task *task = &set->items[i]->task;
        if ((task->source == NULL && !set->from_backup && volume_task_admit_snapshots(sql, task, err) != STATUS_OK) ||
            transfer_record(sql, &task->transfer, err) != STATUS_OK) {
            return name_failure(set->items[i], err);
        }
    }
    return STATUS_OK;
}

int new_volume_run(struct new_volume *volume, struct error *err)
{
    if (transfer_run(&volume->task.transfer, err) != STATUS_OK ||
        volume_task_measure_disk(&volume->task, err) != STATUS_OK) {
        return name_failure(volume, err);
    }
    return STATUS_OK;
}

int new_volumes_run(const struct new_volumes *set, struct error *err)
{
    for (size_t i = 0; i < set->count; i++) {
        if (new_volume_run(set->items[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int new_volumes_store(struct sql *sql, const struct new_volumes *set, struct volume_map *map, struct error *err)
{
    for (size_t i = 0; i < set->count; i++) {
        struct volume_task *task = &set->items[i]->task;
        if (transfer_claim(sql, &task->transfer, err) != STATUS_OK || volume_task_store(sql, task, err) != STATUS_OK ||
            arrival_store(sql, &task->transfer, err) != STATUS_OK) {
            return name_failure(set->items[i], err);
        }
    }
    if (map != NULL) {
        new_volumes_map(set, map);
    }
    return STATUS_OK;
}

void new_volumes_finish(const struct new_volumes *set)
{
    for (size_t i = 0; i < set->count; i++) {
        volume_task_finish(&set->items[i]->task);
    }
}
