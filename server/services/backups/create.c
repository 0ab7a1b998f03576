/* Creates backups. The row is inserted with the operation, and becomes visible once the member has written the file.
 * After a crash, the next run requests the same file, or the sweep removes it. A backup for a bucket never becomes
 * visible: its row and file go when it has been sent. */
#include "backups.h"

#include "bucket.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/base/project.h"
#include "server/core/base/restrictions.h"
#include "server/core/base/timestamp.h"
#include "server/model/compression.h"
#include "server/services/pools/pools.h"
#include "server/services/volumes/serving.h"
#include <stdlib.h>
#include <string.h>

enum { MAKE_ATTEMPTS_MAX = 3 }; /* for an instance whose volumes keep being replaced */

struct backup_request {
    const ProtobufCMessage *request;
    const struct caller *caller;
    struct arena *arena;
    struct backup_owner owner;
    int64_t expires_ns, now_ns;
    char name[BACKUP_NAME_BYTES_MAX + 1];
    bool name_taken;
    const char *compression;
    bool without_snapshots, optimized, scheduled;
};

/* ---- the transaction that creates the operation ---- */

int backup_name_check(const char *name, struct error *err)
{
    if (strchr(name, '/') != NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Backup names may not contain slashes");
    }
    if (!str_plain(name)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Backup names may not contain control characters");
    }
    return strlen(name) <= BACKUP_NAME_BYTES_MAX && strcmp(name, ".") != 0 && strcmp(name, "..") != 0
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT,
                           "Invalid backup name: at most %d bytes, and not \".\" or \"..\"", BACKUP_NAME_BYTES_MAX);
}

/* The first response already contains the name, so it is generated before the operation exists. */
static int read_name(struct sql *sql, void *ud, struct error *err)
{
    struct backup_request *in = ud;
    struct backup *list = NULL;
    size_t count = 0;
    int64_t next = 0, number = 0;
    if (backup_owner_load(sql, in->request, in->arena, &in->owner, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct backup_filter filter = backup_filter_of(&in->owner);
    filter.operation = NULL;
    int status = backups_load(sql, &filter, in->arena, &list, &count, err);
    for (size_t i = 0; i < count; i++) {
        if (str_prefix(list[i].name, "backup") && parse_i64(list[i].name + 6, 0, INT64_MAX - 1, &number) == 0 &&
            number >= next) {
            next = number + 1;
        }
    }
    snprintf(in->name, sizeof in->name, "backup%lld", (long long)next);
    return status;
}

static int check_project(struct sql *sql, const char *project, struct error *err)
{
    int64_t id = 0;
    bool blocked = false;
    if (project_id(sql, project, &id, err) != STATUS_OK ||
        project_blocks(sql, id, "restricted.backups", &blocked, err) != STATUS_OK) {
        return (int)err->code;
    }
    return blocked
               ? error_set(err, STATUS_PERMISSION_DENIED, "Project \"%s\" doesn't allow for backup creation", project)
               : STATUS_OK;
}

/* Only a driver with its own stream format can write optimized backups. Others write ordinary ones, as in LXD. */
static int choose_format(struct sql *sql, struct backup_request *in, struct error *err)
{
    Covey__Internal__V1__PoolSpec *pool = NULL;
    const struct volume *volume = in->owner.volume;
    int status = volume != NULL ? pool_spec_of(sql, volume->pool_id, volume->member, &pool, in->arena, err)
                                : instance_pool(sql, in->owner.instance, in->arena, &pool, err);
    in->optimized = pool != NULL && str_eq(pool->driver, "btrfs");
    return status;
}

static int insert_backup(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    struct backup_request *in = ud;
    int64_t count = 0;
    char file[37];
    bool known = false;
    if (backup_owner_load(sql, in->request, in->arena, &in->owner, err) != STATUS_OK ||
        check_project(sql, in->owner.project, err) != STATUS_OK ||
        (in->owner.volume != NULL && volume_check_copy(sql, in->owner.volume, err) != STATUS_OK) ||
        backups_known(sql, &known, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!known) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Wait for other cluster nodes to upgrade their versions");
    }
    const struct instance *instance = in->owner.instance;
    if (instance != NULL && instance->phase != PHASE_CREATED) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Instance is busy running a \"%s\" operation",
                         instance->phase == PHASE_CREATING ? "create" : "delete");
    }
    if (backup_check_upload(sql, in->request, &in->owner, in->caller, in->arena, err) != STATUS_OK ||
        (in->optimized && choose_format(sql, in, err) != STATUS_OK)) {
        return (int)err->code;
    }
    const struct backup_filter owner = backup_filter_of(&in->owner);
    if (sql_get_int(sql, &count, err, "SELECT count(*) FROM backups WHERE instance_id = ?1 OR storage_volume_id = ?2",
                    "ii", owner.instance, owner.volume) != STATUS_OK) {
        return (int)err->code;
    }
    if (count >= BACKUPS_MAX) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "An instance or volume can have at most %d backups",
                         BACKUPS_MAX);
    }
    uuid_new(file);
    int status = sql_exec(sql, err,
                          "INSERT INTO backups (instance_id, storage_volume_id, node_id, file, name, creation_date, "
                          "expiry_date, without_snapshots, optimized_storage, scheduled, operation)"
                          " VALUES (nullif(?1, 0), nullif(?2, 0), ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11)",
                          "iiissiiooos", owner.instance, owner.volume, (int64_t)in->owner.member, file, in->name,
                          in->now_ns, in->expires_ns, in->without_snapshots, in->optimized, in->scheduled, uuid);
    in->name_taken = status == STATUS_ALREADY_EXISTS;
    return in->name_taken
               ? error_set(err, STATUS_ALREADY_EXISTS, "Backup \"%s/%s\" already exists", in->owner.name, in->name)
               : status;
}

/* ---- the operation ---- */

struct backup_run {
    struct op *op;
    const ProtobufCMessage *asked;
    struct arena *arena;
    struct backup *backup;
    size_t count;
    struct backup_owner owner;
    Covey__Internal__V1__MakeBackupRequest request;
    int64_t size;
};

static void add_volume(struct backup_run *run, Covey__Internal__V1__VolumeSpec *volume, const char *prefix, bool custom)
{
    Covey__Internal__V1__BackupVolume *one = arena_alloc(run->arena, sizeof *one);
    covey__internal__v1__backup_volume__init(one);
    one->volume = volume;
    one->prefix = (char *)prefix;
    one->custom = custom;
    run->request.volumes = arena_grow(run->arena, run->request.volumes, run->request.n_volumes, sizeof(void *));
    run->request.volumes[run->request.n_volumes++] = one;
}

static int read_volume(struct sql *sql, struct backup_run *run, struct error *err)
{
    const struct volume_snapshot_filter all = {.volume = run->backup->volume, .operation = ""};
    struct volume_snapshot *snapshots = NULL;
    Covey__Internal__V1__VolumeSpec *spec = NULL;
    const char *index = NULL;
    size_t count = 0;
    if (volume_load(sql, run->backup->volume, run->arena, &run->owner.volume, err) != STATUS_OK ||
        volume_spec(sql, run->owner.volume, run->arena, &spec, err) != STATUS_OK ||
        (!run->backup->without_snapshots &&
         volume_snapshots_load(sql, &all, run->arena, &snapshots, &count, err) != STATUS_OK)) {
        return (int)err->code;
    }
    const struct volume *volume = run->owner.volume;
    run->owner = (struct backup_owner){.project = volume->project,
                                       .name = volume->name,
                                       .volume = run->owner.volume,
                                       .member = volume->member,
                                       .uuid = volume->volume};
    for (size_t i = 0; i < count; i++) {
        add_volume(run, volume_snapshot_spec(&snapshots[i], spec, run->arena),
                   arena_printf(run->arena, "backup/volume-snapshots/%s", snapshots[i].name), true);
    }
    add_volume(run, spec, "backup/volume", true);
    int status = backup_volume_index(sql, volume, run->backup, snapshots, count, run->arena, &index, err);
    run->request.index = (char *)index;
    return status;
}

static int read_instance(struct sql *sql, struct backup_run *run, struct error *err)
{
    struct snapshot *snapshots = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    size_t count = 0;
    struct snapshot_filter all = {.instance = run->backup->instance, .operation = ""};
    struct instance *instance = NULL;
    if (instance_load_id(sql, run->backup->instance, run->arena, &instance, err) != STATUS_OK ||
        instance_agent_spec(sql, instance, run->arena, &spec, err) != STATUS_OK ||
        (!run->backup->without_snapshots &&
         snapshots_load(sql, &all, run->arena, &snapshots, &count, err) != STATUS_OK)) {
        return (int)err->code;
    }
    run->owner = (struct backup_owner){.project = instance->project,
                                       .name = instance->name,
                                       .instance = instance,
                                       .member = instance->member,
                                       .uuid = instance_uuid(instance)};
    const bool machine = instance->type == INSTANCE_TYPE_MACHINE;
    const char *parent = machine ? "backup/virtual-machine-snapshots" : "backup/snapshots";
    for (size_t i = 0; i < count; i++) {
        add_volume(run, snapshot_volume(snapshots[i].volume, spec, run->arena),
                   arena_printf(run->arena, "%s/%s", parent, snapshots[i].name), false);
    }
    const char *prefix = arena_printf(run->arena, "backup/%s", instance_type_name(instance->type));
    add_volume(run, root_volume(spec, run->arena), prefix, false);
    run->request.config_path = arena_printf(run->arena, "%s/backup.yaml", prefix);
    const char *index = NULL;
    int status = backup_index(sql, instance, run->backup, snapshots, count, run->arena, &index, err);
    run->request.index = (char *)index;
    return status;
}

static int read_run(struct sql *sql, void *ud, struct error *err)
{
    struct backup_run *run = ud;
    struct backup_filter filter = {.operation = op_uuid(run->op)};
    covey__internal__v1__make_backup_request__init(&run->request);
    int status = backups_load(sql, &filter, run->arena, &run->backup, &run->count, err);
    if (status != STATUS_OK || run->count == 0) {
        return status;
    }
    run->request.id = (char *)run->backup->file;
    run->request.compression = arena_printf(run->arena, "%s%s", run->backup->optimized ? BACKUP_AS_STREAMS : "",
                                            codec_get_string(run->asked, "compression_algorithm"));
    return run->backup->volume != 0 ? read_volume(sql, run, err) : read_instance(sql, run, err);
}

static int write_made(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct backup_run *run = ud;
    if (backup_upload_of(run->asked) != NULL) {
        return backups_drop(sql, &(struct backup_filter){.operation = op_uuid(run->op)}, err);
    }
    int status = sql_exec(sql, err, "UPDATE backups SET operation = '', size = ?2 WHERE operation = ?1", "si",
                          op_uuid(run->op), run->size);
    if (status != STATUS_OK || !run->backup->scheduled) {
        return status;
    }
    return backups_keep_newest(sql, &run->owner, run->arena, err);
}

/* Takes the place of write_made() when the row is gone, and so runs only if no earlier run has made that write. */
static int write_missed(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return error_set(err, STATUS_ABORTED, "The backup has failed, or its instance or volume was deleted");
}

/* The file will be made where the instance is now. A failed attempt has left none. */
static int write_member(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct backup_run *run = ud;
    return sql_exec(sql, err,
                    "UPDATE backups SET node_id = (SELECT node_id FROM instances WHERE id = backups.instance_id)"
                    " WHERE operation = ?1",
                    "s", op_uuid(run->op));
}

static int write_given_up(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return backups_drop(sql, &(struct backup_filter){.operation = ud}, err);
}

/* "12.34MB", as LXD shows sizes. */
static void size_text(int64_t bytes, char *out, size_t size)
{
    static const char *const units[] = {"kB", "MB", "GB", "TB", "PB"};
    double value = (double)bytes / 1000;
    size_t unit = 0;
    while (value >= 1000 && unit + 1 < sizeof units / sizeof *units) {
        value /= 1000;
        unit++;
    }
    if (bytes < 1000) {
        snprintf(out, size, "%lldB", (long long)bytes);
    } else {
        snprintf(out, size, "%.2f%s", value, units[unit]);
    }
}

void backup_report_progress(struct op *op, const char *key, int64_t bytes, int64_t since_ms)
{
    char done[32], speed[32];
    int64_t ms = time_mono_ms() - since_ms;
    size_text(bytes, done, sizeof done);
    size_text(ms > 0 ? bytes * 1000 / ms : 0, speed, sizeof speed);
    op_set_metadata(op, key, json_sprintf("%s (%s/s)", done, speed));
}

static int write_file(struct backup_run *run, struct error *err)
{
    int64_t since = time_mono_ms();
    for (;;) {
        struct arena arena;
        Covey__Internal__V1__MakeBackupResponse *made = NULL;
        arena_init(&arena);
        int status = leads_still(err);
        if (status == STATUS_OK && op_cancelled(run->op)) {
            status = error_set(err, STATUS_CANCELLED, "The backup was cancelled");
        }
        if (status == STATUS_OK) {
            status = agent_make_backup(to_agent_as_leader(run->backup->member, &arena, 0), &run->request, &made, err);
        }
        bool done = status != STATUS_OK || made->done;
        run->size = status == STATUS_OK ? made->size : 0;
        arena_clear(&arena);
        if (done) {
            return status;
        }
        backup_report_progress(run->op, "create_backup_progress", run->size, since);
    }
}

/* A backup does not lock its instance, which may be moved, rebuilt or renamed between reading the rows and reading the
 * volumes. A new leader also resumes all such operations at once. This waits for them and reads the rows again. */
static int follow_instance(struct backup_run *run, struct error *err)
{
    const int64_t instance = run->backup->instance;
    char id[37], step[48];
    if (instance_enter(instance, "backup", false, err) != STATUS_OK) {
        return (int)err->code;
    }
    uuid_new(id);
    snprintf(step, sizeof step, "follow-%s", id); /* each run and attempt has its own */
    int status = op_write(run->op, step, write_member, run, NULL, err);
    if (status == STATUS_OK) {
        status = daemon_read(the_daemon, DB_LINEARIZABLE, read_run, run, NULL, err);
    }
    instance_leave(instance);
    return status != STATUS_OK || run->count > 0 ? status : error_set(err, STATUS_NOT_FOUND, "Instance not found");
}

static int write_file_following(struct backup_run *run, struct error *err)
{
    /* A root disk that is being shrunk must not be read. */
    if (busy_with(BUSY_INSTANCE, run->backup->instance, "update") && follow_instance(run, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (unsigned attempt = 1;; attempt++) {
        const int status = write_file(run, err);
        if (status != STATUS_NOT_FOUND || run->backup->instance == 0 || attempt == MAKE_ATTEMPTS_MAX) {
            return status;
        }
        *err = (struct error)ERROR_INIT;
        if (follow_instance(run, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
}

static int make_backup(struct backup_run *run, struct error *err)
{
    if (backup_prepare_upload(run->op, run->asked, run->backup, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = write_file_following(run, err);
    crash_point("backup:made");
    if (status != STATUS_OK || (backup_upload_of(run->asked) != NULL &&
                                backup_upload(run->op, run->asked, run->backup, &run->owner, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return op_write(run->op, "made", write_made, run, NULL, err);
}

static int run_backup(struct op *op, const ProtobufCMessageDescriptor *descriptor, struct error *err)
{
    struct backup_run run = {.op = op, .arena = op_arena(op), .asked = op_request(op, descriptor, err)};
    if (run.asked == NULL || daemon_read(the_daemon, DB_LINEARIZABLE, read_run, &run, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (run.count == 0) {
        return op_write(op, "made", write_missed, NULL, NULL, err);
    }
    const struct backup requested = *run.backup; /* the row goes with its instance */
    const int status = make_backup(&run, err);
    if (status == STATUS_OK && backup_upload_of(run.asked) != NULL) {
        copies_remove(run.owner.uuid);
    } else if (status == STATUS_OK) {
        backup_event("created", &run.owner, run.backup->name, op_requestor(op), NULL);
        if (run.owner.volume != NULL) {
            volume_name_follow(run.owner.volume);
        }
        if (run.backup->scheduled) {
            copies_remove_later(run.owner.uuid);
        }
    } else if (status != STATUS_UNKNOWN && !err->not_leader) {
        struct error undone = ERROR_INIT;
        backup_upload_failed(run.asked, &requested, err);
        if (op_write(op, "undo", write_given_up, (void *)op_uuid(op), NULL, &undone) != STATUS_OK) {
            log_warn("backup.create", "error=\"%s\"", undone.text); /* the sweep removes rows without an operation */
        }
        copies_remove(run.owner.uuid);
    }
    return status;
}

static int instance_run(struct op *op, struct error *err)
{
    return run_backup(op, &covey__v1__create_instance_backup_request__descriptor, err);
}

static int volume_run(struct op *op, struct error *err)
{
    return run_backup(op, &covey__v1__create_volume_backup_request__descriptor, err);
}

/* The kinds for an instance and for a custom volume. */
static const struct op_kind kinds[] = {{.type = KIND_BACKUP_CREATE,
                                        .description = "Backing up instance",
                                        .class = OP_TASK,
                                        .may_cancel = true,
                                        .run = instance_run},
                                       {.type = KIND_VOLUME_BACKUP_CREATE,
                                        .description = "Creating custom volume backup",
                                        .class = OP_TASK,
                                        .may_cancel = true,
                                        .run = volume_run}};

static int choose_compression(struct backup_request *in, struct error *err)
{
    in->compression = codec_get_string(in->request, "compression_algorithm");
    if (in->compression[0] == '\0') {
        char usual[256];
        if (project_setting(project_or_default(codec_get_string(in->request, "project")),
                            "backups.compression_algorithm", usual, sizeof usual, err) != STATUS_OK) {
            return (int)err->code;
        }
        in->compression = arena_strdup(in->arena, usual);
    }
    return compression_check(in->compression, err);
}

/* The checks that precede the operation. */
static int check_request(struct backup_request *in, ProtobufCMessage *stored, struct error *err)
{
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_name, in, NULL, err) != STATUS_OK ||
        choose_compression(in, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!member_online(the_daemon, in->owner.member)) {
        return error_set(err, STATUS_UNAVAILABLE, "The cluster member that has \"%s\" is offline", in->owner.name);
    }
    return codec_set_text(stored, "compression_algorithm", in->compression, in->arena, err);
}

static int create_backup(struct rpc_call *call, const ProtobufCMessage *message,
                         const Google__Protobuf__Timestamp *expires, Covey__V1__Operation **response, struct error *err)
{
    struct arena *arena = rpc_arena(call);
    ProtobufCMessage *stored = codec_copy(message, arena);
    const bool volume = backup_of_volume(message);
    const char *name = codec_get_string(message, "name");
    struct backup_request in = {.request = message,
                                .caller = rpc_caller(call),
                                .arena = arena,
                                .now_ns = time_unix_ns(),
                                .without_snapshots = codec_get_int(message, "instance_only") != 0 ||
                                                     codec_get_int(message, "container_only") != 0 ||
                                                     codec_get_int(message, "volume_only") != 0,
                                .optimized = codec_get_int(message, "optimized_storage") != 0,
                                .scheduled = codec_get_int(message, "scheduled") != 0};
    if (timestamp_read(expires, "expires_at", &in.expires_ns, err) != STATUS_OK ||
        backup_name_check(name, err) != STATUS_OK) {
        return (int)err->code;
    }
    unsigned tries = 0;
    int status;
    do {
        int checks = check_request(&in, stored, err);
        if (name[0] != '\0') {
            snprintf(in.name, sizeof in.name, "%s", name);
        }
        struct op_spec op = {.kind = &kinds[volume],
                             .project = project_or_default(codec_get_string(message, "project")),
                             .member = in.owner.member,
                             .resources_json =
                                 backup_resources(message, backup_upload_of(message) == NULL ? in.name : NULL, arena),
                             .request = stored,
                             .prepare = insert_backup,
                             .ud = &in};
        in.name_taken = false;
        status = op_create_checked(call, &op, checks, response, err);
    } while (in.name_taken && name[0] == '\0' && ++tries < NAME_TRIES_MAX);
    return status;
}

int create_instance_backup(struct rpc_call *call, const Covey__V1__CreateInstanceBackupRequest *request,
                           Covey__V1__Operation **response, struct error *err, void *ud)
{
    return create_backup(call, &request->base, request->expires_at, response, err);
}

int create_volume_backup(struct rpc_call *call, const Covey__V1__CreateVolumeBackupRequest *request,
                         Covey__V1__Operation **response, struct error *err, void *ud)
{
    return create_backup(call, &request->base, request->expires_at, response, err);
}

void backup_create_register(void)
{
    op_register(&kinds[0]);
    op_register(&kinds[1]);
}
