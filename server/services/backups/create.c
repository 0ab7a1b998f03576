/* The requests for backups. The rows of the set are inserted with the operation, which make.c runs. */
#include "set.h"

#include "proto/rpc/account.h"
#include "server/cluster/members.h"
#include "server/cluster/offline.h"
#include "server/core/base/disk_usage.h"
#include "server/core/base/project.h"
#include "server/core/base/restrictions.h"
#include "server/core/base/timestamp.h"
#include "server/core/scheduler/run_queue.h"
#include "server/model/storage/compression.h"
#include "server/services/instances/read/unfinished.h"
#include "server/services/pools/pools.h"
#include "server/services/volumes/admission.h"
#include "server/services/volumes/serving.h"
#include <stdlib.h>
#include <string.h>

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
        return error_invalid(err, "name", "Backup names may not contain slashes");
    }
    if (!str_plain(name)) {
        return error_invalid(err, "name", "Backup names may not contain control characters");
    }
    return strlen(name) <= BACKUP_NAME_BYTES_MAX && strcmp(name, ".") != 0 && strcmp(name, "..") != 0
               ? STATUS_OK
               : error_invalid(err, "name", "Invalid backup name: at most %d bytes, and not \".\" or \"..\"",
                               BACKUP_NAME_BYTES_MAX);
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

int backup_check_project(struct sql *sql, const char *project, struct error *err)
{
    int64_t id = 0;
    bool blocked = false;
    if (project_id(sql, project, &id, err) != STATUS_OK ||
        project_blocks(sql, id, "restricted.backups", &blocked, err) != STATUS_OK) {
        return (int)err->code;
    }
    return blocked ? error_because(err, CAUSE_RESTRICTED, STATUS_PERMISSION_DENIED,
                                   "Project \"%s\" doesn't allow for backup creation", project)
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

/* A quota admits a backup when its size is known, so it bounds the unfinished ones by their number. */
static int check_unfinished(struct sql *sql, const struct backup_request *in, struct error *err)
{
    const struct backup_filter owner = backup_filter_of(&in->owner);
    int64_t count = 0;
    if (str_eq(in->caller->address, SCHEDULER_ADDRESS)) {
        return STATUS_OK;
    }
    if (sql_get_int(
            sql, &count, err,
            "SELECT count(*) FROM backups WHERE (instance_id = ?1 OR storage_volume_id = ?2) AND operation <> ''"
            " AND (SELECT id FROM projects WHERE name = ?3) IN (" STRICT_QUOTA_PROJECTS ")",
            "iis", owner.instance, owner.volume, in->owner.project) != STATUS_OK) {
        return (int)err->code;
    }
    return count == 0 ? STATUS_OK
                      : error_because(err, CAUSE_BUSY, STATUS_ABORTED,
                                      "Another backup of \"%s\" is being created, and the project's disk quota allows "
                                      "one at a time",
                                      in->owner.name);
}

static int insert_backup(struct sql *sql, struct backup_request *in, const char *uuid, struct error *err)
{
    int64_t count = 0;
    char file[37];
    if (backup_owner_load(sql, in->request, in->arena, &in->owner, err) != STATUS_OK ||
        backup_check_project(sql, in->owner.project, err) != STATUS_OK ||
        (in->owner.volume != NULL && volume_check_copy(sql, in->owner.volume, err) != STATUS_OK)) {
        return (int)err->code;
    }
    const struct instance *instance = in->owner.instance;
    if (instance != NULL && instance->phase != PHASE_CREATED) {
        return unfinished_refuse(instance, err);
    }
    if (backup_check_upload(sql, in->request, &in->owner, in->caller, in->arena, err) != STATUS_OK ||
        check_unfinished(sql, in, err) != STATUS_OK || (in->optimized && choose_format(sql, in, err) != STATUS_OK)) {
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
    if (backup_upload_of(in->request) != NULL && backup_set_choose_time(sql, &in->now_ns, err) != STATUS_OK) {
        return (int)err->code;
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

static int insert_set(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    struct backup_request *in = ud;
    const char *target = backup_set_is_one_file(in->request) ? NULL : backup_upload_of(in->request)->name;
    if (insert_backup(sql, in, uuid, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct instance *instance = in->owner.instance;
    if (instance != NULL && backup_set_has_volumes(in->request) &&
        backup_set_add_volumes(sql, instance, uuid, target, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return instance != NULL
               ? run_queue_claim(sql, in->caller, &backup_instance_timetable, instance->id, uuid, err)
               : run_queue_claim(sql, in->caller, &backup_volume_timetable, in->owner.volume->id, uuid, err);
}

/* ---- the request ---- */

/* The kinds for an instance and for a custom volume. */
static const struct op_kind kinds[] = {{.type = KIND_BACKUP_CREATE,
                                        .description = "Backing up instance",
                                        .class = OP_TASK,
                                        .may_cancel = true,
                                        .run = backup_run_of_instance},
                                       {.type = KIND_VOLUME_BACKUP_CREATE,
                                        .description = "Creating custom volume backup",
                                        .class = OP_TASK,
                                        .may_cancel = true,
                                        .run = backup_run_of_volume}};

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
        return member_refuse_offline(
            err, in->owner.member,
            arena_printf(in->arena, "The cluster member that has \"%s\" is offline", in->owner.name));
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
                             .prepare = insert_set,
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
