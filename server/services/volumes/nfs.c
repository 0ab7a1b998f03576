/* See nfs.h. */
#include "nfs.h"

#include "admission.h"
#include "proto/core/hint.h"
#include "proto/rpc/refusal.h"
#include "server/model/devices/volume_source.h"
#include "server/model/storage/nfs_rules.h"
#include "server/services/pools/remote.h"
#include "shown_users.h"

static const char *directory_of(const struct volume *volume)
{
    return volume != NULL ? settings_get(&volume->config, VOLUME_DIRECTORY_KEY) : NULL;
}

bool volume_has_directory(const struct volume *volume)
{
    return directory_of(volume) != NULL;
}

void volume_leave_directory(struct settings *config, struct arena *arena)
{
    settings_set(config, VOLUME_DIRECTORY_KEY, NULL, arena);
    if (str_eq(settings_get(config, "backups.schedule"), "@never")) {
        settings_set(config, "backups.schedule", NULL, arena);
    }
}

bool volume_is_unmapped(const struct volume *volume)
{
    return volume_flag(&volume->config, VOLUME_UNMAPPED) || volume_has_directory(volume);
}

/* ---- the admission ---- */

int volume_check_replaceable(const struct volume *volume, struct error *err)
{
    if (!volume_has_directory(volume)) {
        return STATUS_OK;
    }
    error_set(err, STATUS_FAILED_PRECONDITION,
              "Storage volume \"%s\" has an existing directory, whose contents covey never replaces", volume->name);
    return error_hint(err, "create a volume with another name, and copy the files that you need from it");
}

static int check_keys(const struct volume *next, const char *(*find_problem)(const char *key, const char *value),
                      struct error *err)
{
    for (size_t i = 0; i < next->config.count; i++) {
        const struct setting *item = &next->config.items[i];
        const char *problem = next->iso && str_eq(item->key, "size") ? NULL : find_problem(item->key, item->value);
        if (problem != NULL) {
            error_set(err, STATUS_INVALID_ARGUMENT, "Storage volume \"%s\" cannot have the key %s: %s", next->name,
                      item->key, problem);
            return error_field(err, "config.%s", item->key);
        }
    }
    return STATUS_OK;
}

/* The key gives access to any directory of the export. */
static int check_directory_key(const struct volume_admission *in, struct error *err)
{
    const char *now = directory_of(in->current), *next = directory_of(in->next);
    const bool is_tenant = in->caller != NULL && in->caller->restricted;
    const bool changes = (now != NULL || next != NULL) && !str_eq(now, next);
    if (changes && !in->is_empty) {
        return error_invalid(err, "config." VOLUME_DIRECTORY_KEY,
                             VOLUME_DIRECTORY_KEY " can only be given to a new volume without a source, and cannot "
                                                  "be changed");
    }
    if (is_tenant && (changes || (now != NULL && in->current->project_id != in->next->project_id))) {
        return error_because(err, CAUSE_RESTRICTED, STATUS_PERMISSION_DENIED,
                             "Only an administrator of the server can give an existing directory to a project");
    }
    return STATUS_OK;
}

static int check_directory(const struct volume_admission *in, struct error *err)
{
    if (in->current != NULL && in->current->pool_id != in->next->pool_id) {
        error_set(err, STATUS_FAILED_PRECONDITION,
                  "Storage volume \"%s\" has an existing directory, which cannot move to another pool",
                  in->current->name);
        return error_hint(err, "copy the volume instead");
    }
    if (in->snapshot_count > 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Storage volume \"%s\" has an existing directory, which has no snapshots; use those of the "
                         "NFS server",
                         in->next->name);
    }
    return check_keys(in->next, nfs_directory_key_problem, err);
}

#define POOL_KEY(alias, pool, key)                                                                                     \
    " JOIN storage_pools_config " alias " ON " alias ".storage_pool_id = " pool " AND " alias ".key = '" key "'"
/* For the pool ?1: its path, and the path and the existing directory ('' if none) of each volume on its server. */
// clang-format off
#define NEIGHBOURS                                                                                                     \
    "SELECT DISTINCT own.value, p.value, coalesce(d.value, '') FROM storage_volumes v"                                 \
    POOL_KEY("own", "?1", "nfs.path") POOL_KEY("host", "?1", "nfs.host")                                               \
    POOL_KEY("p", "v.storage_pool_id", "nfs.path") POOL_KEY("h", "v.storage_pool_id", "nfs.host")                      \
    " LEFT JOIN storage_volumes_config d ON d.storage_volume_id = v.id AND d.key = '" VOLUME_DIRECTORY_KEY "'"         \
    " WHERE h.value = host.value"
// clang-format on

/* Otherwise the directory's users could read the volumes of other projects, and its copy would contain itself. */
static int check_separation(struct sql *sql, const struct volume *next, struct error *err)
{
    const char *directory = directory_of(next);
    bool overlaps = false;
    struct sql_stmt *row = sql_query(sql, NEIGHBOURS, "i", next->pool_id);
    while (!overlaps && sql_next(row)) {
        const char *path = sql_text(row, 0), *other_path = sql_text(row, 1), *other = sql_text(row, 2);
        overlaps = directory != NULL ? str_empty(other) && nfs_directory_contains(path, directory, other_path)
                                     : !str_empty(other) && nfs_directory_contains(other_path, other, path);
    }
    if (sql_done(row, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!overlaps) {
        return STATUS_OK;
    }
    error_set(err, STATUS_FAILED_PRECONDITION, "%s",
              directory != NULL ? "The directory contains volumes that covey has created"
                                : "The pool's path is in the existing directory of another volume");
    return error_hint_shell(err, "keep the volumes that covey creates in a pool whose path is outside that directory[, "
                                 "which a restore takes with --storage]");
}

int volume_admit_nfs(struct sql *sql, const struct volume_admission *in, const char *driver, struct error *err)
{
    if (check_directory_key(in, err) != STATUS_OK ||
        (volume_has_directory(in->next) && check_directory(in, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (!str_eq(driver, "nfs")) {
        return STATUS_OK;
    }
    if (in->next->block && !in->next->iso) {
        return error_invalid(err, "content_type",
                             "An nfs pool cannot hold the disks of virtual machines: it has only volumes of the "
                             "content types \"filesystem\" and \"iso\"");
    }
    const bool arrives = in->current == NULL || in->current->pool_id != in->next->pool_id;
    if (arrives && check_separation(sql, in->next, err) != STATUS_OK) {
        return (int)err->code;
    }
    return check_keys(in->next, nfs_volume_key_problem, err);
}

/* ---- the specification ---- */

/* Whether the object ?1 has a device that attaches the volume ?2 of the pool ?3 without readonly=true. */
// clang-format off
#define WRITES(table, device, owner)                                                                                   \
    "EXISTS (SELECT 1 FROM " table "_devices d"                                                                        \
    " JOIN " table "_devices_config s ON s." device " = d.id AND s.key = 'source'"                                     \
    " AND " SQL_SOURCE_NAMES("s.value", "?2")                                                                          \
    " JOIN " table "_devices_config q ON q." device " = d.id AND q.key = 'pool' AND q.value = ?3"                      \
    " WHERE " owner " AND NOT EXISTS (SELECT 1 FROM " table "_devices_config r WHERE r." device " = d.id"              \
    " AND r.key = 'readonly' AND lower(r.value) IN ('true', '1', 'yes', 'on')))"
// clang-format on
#define OWN_WRITES WRITES("instances", "instance_device_id", "d.instance_id = ?1")
#define PROFILE_WRITES                                                                                                 \
    WRITES("profiles", "profile_device_id",                                                                            \
           "d.profile_id IN (SELECT profile_id FROM instances_profiles WHERE instance_id = ?1)")

/* *name stays NULL unless an instance on another member than the volume's may be writing to it. */
static int find_other_writer(struct sql *sql, const struct volume *volume, struct arena *arena, const char **name,
                             struct error *err)
{
    struct volume_user *users = NULL;
    size_t count = 0;
    int status = volume_users(sql, volume, arena, &users, &count, err);
    for (size_t i = 0; i < count && status == STATUS_OK && *name == NULL; i++) {
        if (users[i].instance == 0 || users[i].member == volume->member) {
            continue;
        }
        struct sql_stmt *row = sql_query(sql,
                                         "SELECT name FROM instances WHERE id = ?1 AND power NOT IN ('off', 'stopped',"
                                         " 'failed') AND (" OWN_WRITES " OR " PROFILE_WRITES ")",
                                         "iss", users[i].instance, volume->name, volume->pool);
        *name = sql_next(row) ? arena_strdup(arena, sql_text(row, 0)) : NULL;
        status = sql_done(row, err);
        if (*name != NULL && !volume_user_is_shown(&users[i], NULL, arena)) {
            *name = VOLUME_HIDDEN_USER;
        }
    }
    return status;
}

int volume_describe_nfs(struct sql *sql, const struct volume *volume, Covey__Internal__V1__VolumeSpec *spec,
                        struct arena *arena, struct error *err)
{
    const char *writer = NULL;
    if (!str_eq(spec->pool->driver, "nfs") || volume->block || volume->volume == NULL) {
        return STATUS_OK;
    }
    if (volume_has_directory(volume)) {
        pool_spec_tell(spec->pool, arena_printf(arena, POOL_DIRECTORY_OF "%s", volume->volume), directory_of(volume),
                       arena);
    }
    if (volume->remote && volume->id != 0 && find_other_writer(sql, volume, arena, &writer, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (writer != NULL) {
        pool_spec_tell(spec->pool, arena_printf(arena, POOL_WRITER_OF "%s", volume->volume), writer, arena);
    }
    return STATUS_OK;
}

/* ---- instances ---- */

/* The kernel ends a killed process only when the server has confirmed that its files are written and closed. */
void volumes_explain_stuck_stop(const Covey__Internal__V1__InstanceSpec *spec, struct error *err)
{
    for (size_t i = 0; i < spec->n_volumes; i++) {
        const Covey__Internal__V1__VolumeSpec *volume = spec->volumes[i]->volume;
        if (volume != NULL && str_eq(volume->pool->driver, "nfs")) {
            *err = (struct error)ERROR_INIT;
            error_set(err, STATUS_DEADLINE_EXCEEDED,
                      "The instance has not stopped in time. It may have open files on the NFS server of pool "
                      "\"%s\", and then stops when that server answers",
                      volume->pool->name);
            error_hint(err, "if the server will not return, reboot the instance's host; unwritten data is then lost");
            return;
        }
    }
}
