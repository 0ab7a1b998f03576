/* Sends backups of the cluster database to a target, on request and by backups.database.schedule. */
#include "backups.h"

#include "bucket.h"
#include "covey/internal/v1/recovery.pb-c.h"
#include "covey/v1/common.pb-c.h"
#include "retention.h"
#include "server/core/base/keys.h"
#include "server/core/scheduler/run_queue.h"
#include "server/services/volumes/admission.h"

typedef Covey__V1__CreateDatabaseBackupRequest Request;

int backup_database_bucket(const char *target, struct arena *arena, struct bucket *out, struct error *err)
{
    if (bucket_of_target(target, arena, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (*out->encryption_keys == '\0' && config_bool("backups.database.encrypted")) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "The database contains private keys: set backups.target.%.64s.encryption_key, or "
                         "backups.database.encrypted=false",
                         target);
    }
    return STATUS_OK;
}

/* ---- the operation ---- */

static int receive_chunks(struct rpc_call *stream, struct host_backup_upload *file, struct error *err)
{
    struct arena arena;
    int status = STATUS_OK;
    arena_init(&arena);
    while (status == STATUS_OK) {
        ProtobufCMessage *message = NULL;
        status = rpc_recv(stream, &message, &arena, err);
        if (status == STATUS_OK) {
            const ProtobufCBinaryData *data = &((const Covey__Internal__V1__BackupChunk *)message)->data;
            status = host_backup_write(file, data->data, data->len, err);
        }
        arena_clear(&arena);
    }
    if (status != STATUS_OUT_OF_RANGE) {
        rpc_cancel(stream);
        return status;
    }
    *err = (struct error)ERROR_INIT;
    return rpc_status(stream, err);
}

/* Writes the file that `covey admin cluster backup` would. */
static int write_database(struct host_backup_upload *file, struct error *err)
{
    const Covey__V1__Empty empty = COVEY__V1__EMPTY__INIT;
    struct rpc_channel *self = member_channel(the_daemon, daemon_id(the_daemon), err);
    if (self == NULL) {
        return (int)err->code;
    }
    struct rpc_call *stream = rpc_open(self, "covey.internal.v1.Recovery", "Backup", &empty.base,
                                       &(struct rpc_options){.timeout_ms = -1}, err);
    const int status = stream != NULL ? receive_chunks(stream, file, err) : (int)err->code;
    if (stream != NULL) {
        rpc_call_unref(stream);
    }
    rpc_channel_unref(self);
    return status;
}

struct database_run {
    struct op *op;
    int64_t created_ns;
};

/* Every run of the operation uses the same name, so the next leader finds the parts of an interrupted one. */
static int read_creation(struct sql *sql, void *ud, struct error *err)
{
    struct database_run *run = ud;
    return sql_get_int(sql, &run->created_ns, err, "SELECT created_at FROM operations WHERE uuid = ?1", "s",
                       op_uuid(run->op));
}

static int send_database(struct op *op, const Request *request, struct error *err)
{
    struct database_run run = {.op = op};
    struct bucket bucket;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_creation, &run, NULL, err) != STATUS_OK ||
        backup_database_bucket(request->backup_target, op_arena(op), &bucket, err) != STATUS_OK ||
        configuration_store(op, &bucket, run.created_ns, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct host_backup_upload file;
    const struct upload upload = {.op = op, .bucket = &bucket, .member = daemon_id(the_daemon), .file = file.id};
    struct stored_name name = {
        .kind = STORED_DATABASE, .created_ms = run.created_ns / 1000000, .scheduled = request->scheduled};
    int status = host_backup_begin(the_daemon->host, &file, err);
    if (status == STATUS_OK) {
        status = write_database(&file, err);
    }
    if (status == STATUS_OK) {
        const struct retention keep = retention_of_database();
        status = backup_send_to_target(&upload, request->backup_target, &name, &keep, err);
    }
    host_backup_end(the_daemon->host, &file, false);
    return status;
}

static int database_run(struct op *op, struct error *err)
{
    const Request *request =
        (const Request *)op_request(op, &covey__v1__create_database_backup_request__descriptor, err);
    if (request == NULL) {
        return (int)err->code;
    }
    const int status = send_database(op, request, err);
    if (status != STATUS_OK && request->scheduled) {
        backup_watch_failure(request->backup_target, STORED_DATABASE, 0, err);
    } else if (status != STATUS_OK && !op_cancelled(op)) {
        backup_watch_manual_failure(request->backup_target, STORED_DATABASE, 0, err);
    }
    return status;
}

static const struct op_kind database_kind = {.type = KIND_DATABASE_BACKUP_CREATE,
                                             .description = "Backing up database",
                                             .class = OP_TASK,
                                             .may_cancel = true,
                                             .run = database_run};

/* `ud` is the caller. */
static int admit_operation(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    return run_queue_claim(sql, ud, &backup_database_timetable, 0, uuid, err);
}

int create_database_backup(struct rpc_call *call, const Request *request, Covey__V1__Operation **response,
                           struct error *err, void *ud)
{
    struct bucket bucket;
    const int checks = backup_database_bucket(request->backup_target, rpc_arena(call), &bucket, err);
    const struct op_spec op = {
        .kind = &database_kind, .request = &request->base, .prepare = admit_operation, .ud = (void *)rpc_caller(call)};
    return op_create_checked(call, &op, checks, response, err);
}

void backup_database_register(void)
{
    op_register(&database_kind);
}

/* ---- the schedule ---- */

static int describe_scheduled(struct sql *sql, struct arena *arena, struct timetable_entry *entry, struct error *err)
{
    Request *request = arena_alloc(arena, sizeof *request);
    covey__v1__create_database_backup_request__init(request);
    request->backup_target = (char *)bucket_server_setting("backups.database.target", arena);
    request->scheduled = true;
    if (!str_empty(request->backup_target) &&
        !str_eq(bucket_server_setting("backups.database.schedule", arena), "@never")) {
        *entry = (struct timetable_entry){0, entry->minute, "", request->backup_target, &request->base};
    }
    return STATUS_OK;
}

static int list_scheduled(struct sql *sql, struct timetable_round *round, struct error *err)
{
    if (str_empty(bucket_server_setting("backups.database.target", round->arena))) {
        return STATUS_OK;
    }
    const char *schedule = bucket_server_setting("backups.database.schedule", round->arena);
    struct timetable_entry entry = {.minute = timetable_due(round, schedule, 0, 0)};
    const int status = entry.minute != 0 ? describe_scheduled(sql, round->arena, &entry, err) : STATUS_OK;
    if (entry.request != NULL) {
        timetable_add(round, entry);
    }
    return status;
}

/* No operation exists that could report the cause. */
static void report_refusal(const struct timetable_entry *entry, const struct error *why)
{
    backup_watch_failure(entry->name, STORED_DATABASE, 0, why);
}

struct timetable backup_database_timetable = {.event = "backups.database",
                                              .noun = "target",
                                              .key_prefix = "backup database",
                                              .service = "covey.v1.BackupTargets",
                                              .method = "CreateDatabaseBackup",
                                              .list = list_scheduled,
                                              .describe = describe_scheduled,
                                              .makes_up = true,
                                              .refused = report_refusal};
