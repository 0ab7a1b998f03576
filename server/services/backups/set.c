/* Decides which backups form a set, and which of them are captured at one instant. The capture is a temporary snapshot
 * of each, as for replicas. Its records in volume_copies are written with the set's rows, so every run of the operation
 * uses the same snapshots, and the sweep removes them after a crash. See set.h. */
#include "set.h"

#include "policy.h"
#include "proto/core/time_units.h"
#include "server/core/base/daemon.h"
#include "server/model/backups/carried.h"
#include "server/model/keys/key_table.h"
#include "server/model/storage/compression.h"
#include "server/services/instances/create/carried_volumes.h"
#include "server/services/pools/pools.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/nfs.h"
#include "server/services/volumes/own.h"

typedef Covey__Internal__V1__VolumeSpec VolumeSpec;
typedef Covey__Internal__V1__SnapshotVolumeRequest SnapshotRequest;

static bool may_freeze(const struct instance *instance)
{
    return key_bool(&instance_keys, "backups.freeze", settings_get(&instance->expanded.config, "backups.freeze"));
}

int backup_accepts_inconsistent(struct sql *sql, const struct backup_owner *owner, struct arena *arena, bool *accepts,
                                struct error *err)
{
    struct volume_user *users = NULL;
    size_t count = 0;
    *accepts = owner->instance != NULL && !may_freeze(owner->instance);
    if (owner->volume != NULL && volume_users(sql, owner->volume, arena, &users, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        struct instance *user = NULL;
        if (users[i].instance == 0) {
            continue;
        }
        if (instance_load_id(sql, users[i].instance, arena, &user, err) != STATUS_OK) {
            return (int)err->code;
        }
        *accepts = !may_freeze(user);
        if (!*accepts) {
            break;
        }
    }
    return STATUS_OK;
}

bool backup_set_has_volumes(const ProtobufCMessage *asked)
{
    return codec_get_int(asked, "without_volumes") == 0 && codec_get_int(asked, "root_only") == 0;
}

bool backup_set_is_one_file(const ProtobufCMessage *asked)
{
    const Covey__V1__BackupUpload *upload = backup_upload_of(asked);
    return upload == NULL || str_empty(upload->name);
}

/* The ID of a part's temporary snapshot. */
static const char *view_id(const struct backup *row, struct arena *arena)
{
    return arena_printf(arena, "%s-%llu", row->file, (unsigned long long)row->member);
}

static int has_view(struct sql *sql, const struct backup *row, struct arena *arena, bool *has, struct error *err)
{
    int64_t count = 0;
    const int status =
        sql_get_int(sql, &count, err, "SELECT count(*) FROM volume_copies WHERE volume = ?1 AND operation = ?2", "ss",
                    view_id(row, arena), row->operation);
    *has = count > 0;
    return status;
}

/* In a shared pool, the row says which member reads the volume. */
static int load_row_volume(struct sql *sql, const struct backup *row, struct arena *arena, struct volume **out,
                           bool *is_elsewhere, struct error *err)
{
    if (volume_load(sql, row->volume, arena, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    *is_elsewhere = (*out)->remote && (*out)->member != row->member;
    (*out)->member = *is_elsewhere ? row->member : (*out)->member;
    return STATUS_OK;
}

/* ---- planning ---- */

int backup_set_choose_time(struct sql *sql, int64_t *created_ns, struct error *err)
{
    for (int64_t taken = 0;; *created_ns += NS_PER_MS) {
        const int status = sql_get_int(sql, &taken, err,
                                       "SELECT count(*) FROM backups WHERE operation <> '' AND creation_date / ?2 = ?1",
                                       "ii", *created_ns / NS_PER_MS, (int64_t)NS_PER_MS);
        if (status != STATUS_OK || taken == 0) {
            return status;
        }
    }
}

int backup_pool_has_snapshots(struct sql *sql, int64_t pool, uint64_t member, struct arena *arena, bool *has,
                              struct error *err)
{
    Covey__Internal__V1__PoolSpec *spec = NULL;
    struct settings config = {0};
    if (pool_spec_of(sql, pool, member, &spec, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    settings_from_map(&config, spec->config, spec->n_config, arena);
    *has = !words_contain("dir nfs", spec->driver) &&
           (!str_eq(spec->driver, "lvm") ||
            key_bool(&pool_keys, "lvm.use_thinpool", settings_get(&config, "lvm.use_thinpool")));
    return STATUS_OK;
}

/* A volume that another member has, in a shared pool, is not in use by the instance. An ISO never changes. The copy of
 * a disk needs all its machines paused, and the capture pauses only one. */
static int can_capture(struct sql *sql, const struct instance *instance, const struct volume *volume, bool freezes,
                       struct arena *arena, bool *can, struct error *err)
{
    *can = false;
    if (volume->member != instance->member || volume->iso || volume_has_directory(volume)) {
        return STATUS_OK;
    }
    int status = backup_pool_has_snapshots(sql, volume->pool_id, volume->member, arena, can, err);
    if (status != STATUS_OK || *can || !freezes) {
        return status;
    }
    struct volume_user *users = NULL;
    size_t count = 0;
    status = volume->block ? volume_users(sql, volume, arena, &users, &count, err) : STATUS_OK;
    *can = true;
    for (size_t i = 0; i < count; i++) {
        *can = *can && (users[i].profile || users[i].instance == instance->id);
    }
    return status;
}

static int record_view(struct sql *sql, const struct backup *row, int64_t pool, struct arena *arena, struct error *err)
{
    const struct copy_owner owner = {.uuid = row->operation, .project = "", .name = "", .pool_id = pool};
    bool has = false;
    const int status = has_view(sql, row, arena, &has, err);
    if (status != STATUS_OK || has) {
        return status;
    }
    return copy_add(sql, owner, VOLUME_SNAPSHOT, row->member, view_id(row, arena), row->operation, err);
}

/* The instance's row is the first. */
static int plan_capture(struct sql *sql, const char *operation, struct arena *arena, struct error *err)
{
    struct backup *rows = NULL;
    struct instance *instance = NULL;
    size_t count = 0;
    bool can = false, any = false;
    int status = backups_load(sql, &(struct backup_filter){.operation = operation}, arena, &rows, &count, err);
    if (status != STATUS_OK || count < 2 || rows[0].instance == 0) {
        return status;
    }
    if (instance_load_id(sql, rows[0].instance, arena, &instance, err) != STATUS_OK ||
        backup_pool_has_snapshots(sql, instance->pool_id, instance->member, arena, &can, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool freezes = may_freeze(instance);
    if (!can && !freezes) {
        return STATUS_OK;
    }
    for (size_t i = 1; i < count; i++) {
        struct volume *volume = NULL;
        if (load_row_volume(sql, &rows[i], arena, &volume, &(bool){false}, err) != STATUS_OK ||
            can_capture(sql, instance, volume, freezes, arena, &can, err) != STATUS_OK ||
            (can && record_view(sql, &rows[i], volume->pool_id, arena, err) != STATUS_OK)) {
            return (int)err->code;
        }
        any = any || can;
    }
    return any ? record_view(sql, &rows[0], instance->pool_id, arena, err) : STATUS_OK;
}

static int add_volume_row(struct sql *sql, const struct backup *first, const struct volume_policy *policy,
                          bool is_carried, struct error *err)
{
    const struct volume *volume = policy->volume;
    const bool is_scheduled = first->scheduled && !is_carried;
    char file[37];
    uuid_new(file);
    return sql_exec(sql, err,
                    "INSERT INTO backups (storage_volume_id, node_id, file, name, creation_date, without_snapshots,"
                    " optimized_storage, scheduled, operation) VALUES (?1, ?2, ?3, ?3, ?4, ?5, 0, ?6, ?7)",
                    "iisioos", volume->id, (int64_t)(is_carried ? first->member : volume->member), file,
                    first->created_ns, is_scheduled ? policy->plan.without_snapshots : first->without_snapshots,
                    is_scheduled, first->operation);
}

/* Only @never keeps an own volume out of a scheduled file. */
static int add_carried_rows(struct sql *sql, const struct instance *instance, const struct backup *first,
                            const struct backup_policy *policy, struct arena *arena, struct error *err)
{
    struct volume *own = NULL;
    size_t count = 0;
    if (carried_volumes_find(sql, instance, arena, &own, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < policy->volume_count; i++) {
        const struct volume_policy *one = &policy->volumes[i];
        const bool is_excluded =
            first->scheduled && str_eq(settings_get(&one->volume->config, "backups.schedule"), "@never");
        if (!is_excluded && volumes_contain(own, count, one->volume->id) &&
            add_volume_row(sql, first, one, true, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return plan_capture(sql, first->operation, arena, err);
}

int backup_set_add_volumes(struct sql *sql, const struct instance *instance, const char *operation, const char *target,
                           struct arena *arena, struct error *err)
{
    struct backup *first = NULL;
    struct backup_policy policy;
    size_t rows = 0;
    if (backups_load(sql, &(struct backup_filter){.operation = operation}, arena, &first, &rows, err) != STATUS_OK ||
        backup_policy_load(sql, instance, arena, &policy, err) != STATUS_OK) {
        return (int)err->code;
    }
    covey_assert(rows == 1);
    if (target == NULL) {
        return add_carried_rows(sql, instance, first, &policy, arena, err);
    }
    for (size_t i = 0; i < policy.volume_count; i++) {
        const struct volume_policy *volume = &policy.volumes[i];
        const bool is_library = volume_has_directory(volume->volume) && str_eq(volume->plan.schedule, "@never");
        const bool is_included = first->scheduled ? volume->in_set && str_eq(volume->plan.target, target) : !is_library;
        if (is_included && add_volume_row(sql, first, volume, false, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return plan_capture(sql, operation, arena, err);
}

#define OWNER_MEMBER                                                                                                   \
    "coalesce((SELECT node_id FROM instances WHERE id = instance_id),"                                                 \
    " (SELECT node_id FROM storage_volumes WHERE id = storage_volume_id))"

int backup_set_has_moved(struct sql *sql, const char *operation, bool *has_moved, struct error *err)
{
    int64_t count = 0;
    const int status = sql_get_int(sql, &count, err,
                                   "SELECT count(*) FROM backups WHERE node_id <> " OWNER_MEMBER
                                   " AND id = (SELECT min(id) FROM backups WHERE operation = ?1)",
                                   "s", operation);
    *has_moved = count > 0;
    return status;
}

/* The remaining parts would show a later instant than the stored ones, so the set gets a new time, and with that new
 * keys. The stored volumes stay in the target, like those of a set that has failed. */
static int begin_again(struct sql *sql, const char *operation, struct arena *arena, struct error *err)
{
    const struct backup_filter filter = {.operation = operation};
    struct backup *rows = NULL;
    size_t count = 0;
    int64_t created_ns = time_unix_ns();
    if (backups_load(sql, &filter, arena, &rows, &count, err) != STATUS_OK ||
        backups_abandon_files(sql, &filter, err) != STATUS_OK ||
        backup_set_choose_time(sql, &created_ns, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (struct backup *row = rows; row < rows + count; row++) {
        char file[37];
        uuid_new(file);
        row->consistency = "";
        if (sql_exec(sql, err, "UPDATE backups SET file = ?2, size = 0, creation_date = ?3 WHERE id = ?1", "isi",
                     row->id, file, created_ns) != STATUS_OK ||
            backup_store_consistency(sql, row, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int backup_set_follow(struct sql *sql, const char *operation, bool is_one_file, struct arena *arena, struct error *err)
{
    bool has_moved = false;
    if (backup_set_has_moved(sql, operation, &has_moved, err) != STATUS_OK ||
        (has_moved && begin_again(sql, operation, arena, err) != STATUS_OK) ||
        sql_exec(sql, err, "UPDATE backups SET node_id = " OWNER_MEMBER " WHERE operation = ?1", "s", operation) !=
            STATUS_OK) {
        return (int)err->code;
    }
    if (is_one_file && sql_exec(sql, err,
                                "UPDATE backups SET node_id = (SELECT node_id FROM backups WHERE operation = ?1"
                                " ORDER BY id LIMIT 1) WHERE operation = ?1",
                                "s", operation) != STATUS_OK) {
        return (int)err->code;
    }
    return has_moved ? plan_capture(sql, operation, arena, err) : STATUS_OK;
}

int backup_set_drop(struct sql *sql, const char *operation, struct error *err)
{
    if (backups_drop(sql, &(struct backup_filter){.operation = operation}, err) != STATUS_OK) {
        return (int)err->code;
    }
    return copies_give_up(sql, operation, err);
}

/* ---- loading ---- */

static void add_to_request(struct backup_part *part, VolumeSpec *volume, const char *prefix, struct arena *arena)
{
    Covey__Internal__V1__MakeBackupRequest *request = &part->request;
    Covey__Internal__V1__BackupVolume *one = arena_alloc(arena, sizeof *one);
    covey__internal__v1__backup_volume__init(one);
    one->volume = volume;
    one->prefix = (char *)prefix;
    one->custom = part->row.volume != 0;
    request->volumes = arena_grow(arena, request->volumes, request->n_volumes, sizeof(void *));
    request->volumes[request->n_volumes++] = one;
}

struct carrier { /* an instance whose file has its own volumes too */
    struct backup_part *part;
    json_t *list; /* for its index */
};

/* Makes the volume a part of the instance's file, and returns its directory there. */
static const char *carry_volume(const struct carrier *carrier, struct backup_part *part, json_t *entry,
                                struct arena *arena)
{
    Covey__Internal__V1__MakeBackupRequest *request = &carrier->part->request;
    json_array_append_new(carrier->list, entry);
    request->carried = arena_grow(arena, request->carried, request->n_carried, sizeof(void *));
    request->carried[request->n_carried++] = &part->request;
    return arena_printf(arena, CARRIED_DIRECTORY "%zu", request->n_carried);
}

/* Sets *view to the temporary snapshot that the part would have. `carrier` is NULL if the part has its own file. */
static int load_volume(struct sql *sql, struct backup_part *part, const struct carrier *carrier, struct arena *arena,
                       VolumeSpec **view, struct error *err)
{
    const struct volume_snapshot_filter all = {.volume = part->row.volume, .operation = ""};
    struct volume_snapshot *snapshots = NULL;
    struct volume *volume = NULL;
    VolumeSpec *spec = NULL;
    const char *index = NULL;
    size_t count = 0;
    if (load_row_volume(sql, &part->row, arena, &volume, &part->is_elsewhere, err) != STATUS_OK ||
        volume_spec(sql, volume, arena, &spec, err) != STATUS_OK ||
        (!part->row.without_snapshots &&
         volume_snapshots_load(sql, &all, arena, &snapshots, &count, err) != STATUS_OK) ||
        backup_volume_index(sql, volume, &part->row, snapshots, count, arena, &index, err) != STATUS_OK) {
        return (int)err->code;
    }
    part->owner = (struct backup_owner){.project = volume->project,
                                        .name = volume->name,
                                        .volume = volume,
                                        .member = volume->member,
                                        .uuid = volume->volume};
    const char *directory = "backup";
    if (carrier != NULL) {
        json_t *entry = carried_volume_describe(carrier->part->owner.instance, volume, snapshots, count, arena);
        directory = carry_volume(carrier, part, entry, arena);
    } else {
        part->request.index = (char *)index;
    }
    for (size_t i = 0; i < count; i++) {
        add_to_request(part, volume_snapshot_spec(&snapshots[i], spec, arena),
                       arena_printf(arena, "%s/volume-snapshots/%s", directory, snapshots[i].name), arena);
    }
    add_to_request(part, spec, arena_printf(arena, "%s/volume", directory), arena);
    *view = volume_snapshot_spec(
        &(struct volume_snapshot){.volume = view_id(&part->row, arena), .config = volume->config}, spec, arena);
    return STATUS_OK;
}

static int load_instance(struct sql *sql, struct backup_part *part, struct arena *arena, VolumeSpec **view,
                         struct error *err)
{
    const struct snapshot_filter all = {.instance = part->row.instance, .operation = ""};
    struct snapshot *snapshots = NULL;
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    const char *index = NULL;
    size_t count = 0;
    if (instance_load_id(sql, part->row.instance, arena, &instance, err) != STATUS_OK ||
        instance_agent_spec(sql, instance, arena, &spec, err) != STATUS_OK ||
        (!part->row.without_snapshots && snapshots_load(sql, &all, arena, &snapshots, &count, err) != STATUS_OK) ||
        backup_index(sql, instance, &part->row, snapshots, count, arena, &index, err) != STATUS_OK) {
        return (int)err->code;
    }
    part->owner = (struct backup_owner){.project = instance->project,
                                        .name = instance->name,
                                        .instance = instance,
                                        .member = instance->member,
                                        .uuid = instance_uuid(instance)};
    const bool machine = instance->type == INSTANCE_TYPE_MACHINE;
    const char *parent = machine ? "backup/virtual-machine-snapshots" : "backup/snapshots";
    for (size_t i = 0; i < count; i++) {
        add_to_request(part, named_snapshot_volume(snapshots[i].volume, snapshots[i].name, spec, arena),
                       arena_printf(arena, "%s/%s", parent, snapshots[i].name), arena);
    }
    const char *prefix = arena_printf(arena, "backup/%s", instance_type_name(instance->type));
    add_to_request(part, root_volume(spec, arena), prefix, arena);
    part->request.config_path = arena_printf(arena, "%s/backup.yaml", prefix);
    part->request.index = (char *)index;
    *view = snapshot_volume(view_id(&part->row, arena), spec, arena);
    return STATUS_OK;
}

/* Makes the part read `view` instead of its own volume. The instance comes first. */
static void add_to_capture(struct backup_set *set, struct backup_part *part, VolumeSpec *view, struct arena *arena)
{
    Covey__Internal__V1__BackupVolume *own = part->request.volumes[part->request.n_volumes - 1];
    SnapshotRequest *request = arena_alloc(arena, sizeof *request), *first = set->capture;
    covey__internal__v1__snapshot_volume_request__init(request);
    part->is_captured = true;
    request->volume = own->volume;
    request->snapshot = own->volume = view;
    if (first == NULL) {
        set->capture = request;
        return;
    }
    first->others = arena_grow(arena, first->others, first->n_others, sizeof(void *));
    first->others[first->n_others++] = request;
}

void backup_set_skip_capture(struct backup_set *set)
{
    size_t next = 0;
    for (size_t i = 0; i < set->count; i++) {
        struct backup_part *part = &set->parts[i];
        if (part->is_captured) {
            const SnapshotRequest *request = part->row.instance != 0 ? set->capture : set->capture->others[next++];
            part->request.volumes[part->request.n_volumes - 1]->volume = request->volume;
            part->is_captured = false;
        }
    }
    set->capture = NULL;
}

/* The instance's key decides for the whole set. */
static int apply_freeze_key(struct sql *sql, struct backup_set *set, struct arena *arena, struct error *err)
{
    const struct backup_owner *owner = &set->parts[set->count - 1].owner;
    bool accepts = false;
    if (backup_accepts_inconsistent(sql, owner, arena, &accepts, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < set->count; i++) {
        set->parts[i].request.accepts_inconsistent = accepts;
        set->parts[i].request.without_freeze = accepts && owner->instance != NULL;
    }
    if (set->capture != NULL) {
        set->capture->may_skip = !accepts;
    }
    return STATUS_OK;
}

static int load_part(struct sql *sql, struct backup_set *set, struct backup_part *part, const struct carrier *carrier,
                     const ProtobufCMessage *asked, struct arena *arena, struct error *err)
{
    const struct backup *row = &part->row;
    VolumeSpec *view = NULL;
    bool is_captured = false;
    covey__internal__v1__make_backup_request__init(&part->request);
    part->request.id = (char *)row->file;
    part->request.compression = arena_printf(arena, "%s%s", row->optimized ? BACKUP_AS_STREAMS : "",
                                             codec_get_string(asked, "compression_algorithm"));
    if ((row->volume != 0 ? load_volume(sql, part, carrier, arena, &view, err)
                          : load_instance(sql, part, arena, &view, err)) != STATUS_OK ||
        backup_plan_of(sql, &part->owner, arena, &part->plan, err) != STATUS_OK ||
        has_view(sql, row, arena, &is_captured, err) != STATUS_OK) {
        return (int)err->code;
    }
    const VolumeSpec *own = part->request.volumes[part->request.n_volumes - 1]->volume;
    part->disk_owner = own->machine || own->block ? own->id : NULL;
    if (is_captured && (row->instance != 0 || set->capture != NULL)) {
        add_to_capture(set, part, view, arena);
    }
    part->name = (struct stored_name){.kind = row->volume != 0 ? STORED_VOLUME : STORED_INSTANCE,
                                      .project = part->owner.project,
                                      .pool = part->owner.volume != NULL ? part->owner.volume->pool : "",
                                      .name = part->owner.name,
                                      .created_ms = row->created_ns / NS_PER_MS,
                                      .id = row->volume != 0 ? row->volume : row->instance,
                                      .scheduled = row->scheduled};
    return STATUS_OK;
}

int backup_set_load(struct sql *sql, const char *operation, const ProtobufCMessage *asked, struct arena *arena,
                    struct backup_set *out, struct error *err)
{
    struct backup *rows = NULL;
    size_t count = 0;
    *out = (struct backup_set){0};
    const int status = backups_load(sql, &(struct backup_filter){.operation = operation}, arena, &rows, &count, err);
    if (status != STATUS_OK || count == 0 || (rows[0].volume != 0) != backup_of_volume(asked)) {
        return status;
    }
    out->parts = arena_alloc(arena, count * sizeof *out->parts);
    json_auto_t *carried_list = json_array();
    const bool is_one_file = count > 1 && backup_set_is_one_file(asked);
    const struct carrier carrier = {&out->parts[count - 1], carried_list};
    for (size_t i = 0; i < count; i++) {
        struct backup_part *part = &out->parts[(i + count - 1) % count];
        part->row = rows[i];
        part->is_of_instance = i > 0;
        if (load_part(sql, out, part, is_one_file ? &carrier : NULL, asked, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (is_one_file) {
        json_auto_t *index = json_loads(carrier.part->request.index, 0, NULL);
        json_object_set(index, CARRIED_KEY, carried_list);
        carrier.part->request.index = carried_json_text(index, arena);
    }
    out->count = count;
    if (apply_freeze_key(sql, out, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct instance *instance = out->parts[count - 1].owner.instance;
    if (instance == NULL) {
        return STATUS_OK;
    }
    if (volumes_own(sql, instance->project_id, instance->id, instance->member, &instance->expanded, arena, &out->own,
                    &out->own_count, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volumes_attached(sql, instance->project_id, instance->member, &instance->expanded.devices, arena,
                            &out->attached, &out->attached_count, err);
}
