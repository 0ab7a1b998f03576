/* The steps of a backup that goes to a bucket. See bucket.h and set.h. */
#include "set.h"

#include "facts.h"
#include "listing.h"
#include "proto/core/json_text.h"
#include "restic.h"
#include "retention.h"
#include "server/core/scheduler/run_queue.h"
#include "server/services/transfer/transfer.h"
#include "server/services/volumes/admission.h"
#include "server/services/volumes/devices.h"
#include <stdlib.h>

const Covey__V1__BackupUpload *backup_upload_of(const ProtobufCMessage *request)
{
    return request->descriptor == &covey__v1__create_volume_backup_request__descriptor
               ? ((const Covey__V1__CreateVolumeBackupRequest *)request)->upload
               : ((const Covey__V1__CreateInstanceBackupRequest *)request)->upload;
}

/* Otherwise a slow bucket would fill the member's disk. The timetable repeats the request. */
static int check_no_overlap(struct sql *sql, const struct backup_owner *owner, struct error *err)
{
    const struct backup_filter filter = backup_filter_of(owner);
    int64_t running = 0;
    if (sql_get_int(sql, &running, err,
                    "SELECT count(*) FROM backups WHERE (instance_id = ?1 OR storage_volume_id = ?2)"
                    " AND scheduled = 1 AND operation <> ''",
                    "ii", filter.instance, filter.volume) != STATUS_OK) {
        return (int)err->code;
    }
    return running > 0 ? error_set(err, STATUS_FAILED_PRECONDITION, "The previous scheduled backup is still running")
                       : STATUS_OK;
}

int backup_check_upload(struct sql *sql, const ProtobufCMessage *request, const struct backup_owner *owner,
                        const struct caller *caller, struct arena *arena, struct error *err)
{
    const Covey__V1__BackupUpload *upload = backup_upload_of(request);
    const bool scheduled = codec_get_int(request, "scheduled") != 0;
    struct bucket bucket;
    if (upload == NULL) {
        return STATUS_OK;
    }
    if (str_empty(upload->name) && caller->restricted) {
        return error_set(err, STATUS_PERMISSION_DENIED, "target.name: a restricted client must name a backup target");
    }
    if (str_empty(upload->name) && scheduled) {
        return error_invalid(err, "scheduled", "scheduled: needs target.name");
    }
    if (bucket_of_request(upload, arena, &bucket, err) != STATUS_OK) {
        return (int)err->code;
    }
    return scheduled ? check_no_overlap(sql, owner, err) : STATUS_OK;
}

int backup_fail_retention(struct op *op, struct error *err)
{
    if (err->code != STATUS_UNKNOWN && !err->not_leader) {
        run_queue_complete(op);
    }
    return error_prefix(err, "The backup was stored, but older ones were not deleted");
}

int backup_send_to_target(const struct upload *upload, const char *target, struct stored_name *name,
                          const struct retention *keep, struct error *err)
{
    name->encrypted = *upload->bucket->encryption_keys != '\0';
    struct arena *arena = op_arena(upload->op);
    struct backup_facts facts = {0};
    if (upload_identify(name, arena, err) != STATUS_OK ||
        marks_choose_order(upload->bucket, name->created_ms, arena, &facts, err) != STATUS_OK ||
        marks_store_facts(upload->bucket, name, &facts, arena, err) != STATUS_OK ||
        upload_named(upload, name, err) != STATUS_OK) {
        return (int)err->code;
    }
    op_set_metadata(upload->op, "key", json_string(stored_key(name, op_arena(upload->op))));
    backup_watch_success(target, name);
    crash_point("backup:stored");
    if (name->scheduled &&
        retention_apply(upload->op, upload->bucket, &(struct retention_task){name, *keep}, 1, err) != STATUS_OK) {
        return backup_fail_retention(upload->op, err);
    }
    return STATUS_OK;
}

/* ---- sets ---- */

static json_t *describe_volume(const struct backup_set *set, const struct volume *volume, struct arena *arena)
{
    json_t *config = json_object();
    const char *key = "";
    for (size_t i = 0; i < volume->config.count; i++) {
        if (!str_prefix(volume->config.items[i].key, "volatile.")) {
            json_object_set_new(config, volume->config.items[i].key, json_string(volume->config.items[i].value));
        }
    }
    for (size_t i = 0; i < set->count; i++) {
        key = set->parts[i].row.volume == volume->id ? stored_key(&set->parts[i].name, arena) : key;
    }
    return json_pack("{s:I, s:I, s:s, s:s, s:s, s:s, s:s, s:s, s:o, s:s, s:b}", "id", (json_int_t)volume->id,
                     "created_ns", (json_int_t)volume->created_ns, "project", volume->project, "parent", volume->pool,
                     "name", volume->name, "location", volume->member_name, "content_type", volume_content(volume),
                     "description", volume->description, "config", config, "key", key, "is_own",
                     volumes_contain(set->own, set->own_count, volume->id));
}

/* Takes `value`. */
static char *dump_json(json_t *value, struct arena *arena)
{
    char *text = json_dumps(value, JSON_COMPACT | JSON_SORT_KEYS);
    if (text == NULL) {
        core_oom();
    }
    char *copy = arena_strdup(arena, text);
    free(text);
    json_decref(value);
    return copy;
}

/* They are one string, because the reader of an index turns all other values into strings. */
static void add_dependencies(const struct backup_set *set, struct backup_part *part, const json_t *configuration,
                             struct arena *arena)
{
    json_t *index = json_loads(part->request.index, 0, NULL), *volumes = json_array();
    json_t *dependencies = backup_dependencies(configuration, part->owner.project, index);
    for (size_t i = 0; i < set->attached_count && part->owner.instance != NULL; i++) {
        json_array_append_new(volumes, describe_volume(set, &set->attached[i], arena));
    }
    json_object_set_new(dependencies, "volumes", volumes);
    json_object_set_new(dependencies, "configuration", json_string(json_text(configuration, "key")));
    json_object_set_new(index, "dependencies", json_string(dump_json(dependencies, arena)));
    part->request.index = dump_json(index, arena);
}

/* Every run of the operation gives the same names, so the next leader finds the parts of an interrupted upload. */
int backup_set_prepare(struct op *op, const struct bucket *bucket, struct backup_set *set, struct error *err)
{
    if (configuration_store(op, bucket, set->parts[0].row.created_ns, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < set->count; i++) {
        struct stored_name *name = &set->parts[i].name;
        name->encrypted = *bucket->encryption_keys != '\0';
        name->restic = bucket->format == BACKUP_FORMAT_RESTIC;
        if (upload_identify(name, op_arena(op), err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    json_t *configuration = configuration_copy(bucket);
    for (size_t i = 0; i < set->count; i++) {
        add_dependencies(set, &set->parts[i], configuration, op_arena(op));
    }
    json_decref(configuration);
    return facts_begin(bucket, set, op_arena(op), err);
}

static int send_file(const struct upload *upload, const struct stored_name *name, const char *key, int64_t *size,
                     struct error *err)
{
    if (key != NULL) {
        return upload_file(upload, key, size, err);
    }
    return name->restic ? restic_store_record(upload, name, *size, err) : upload_named(upload, name, err);
}

/* Marks without a backup mean nothing, and only take space. */
static void abandon(struct op *op, const struct bucket *bucket, const struct backup_part *part, bool may_have_marks)
{
    const char *key = stored_key(&part->name, op_arena(op));
    struct error err = ERROR_INIT;
    if (part->name.restic) {
        restic_abandon(bucket, key);
    }
    if (may_have_marks && marks_delete_unused(bucket, &part->name, op_arena(op), &err) != STATUS_OK) {
        log_warn("backup.abandon", "key=%s error=\"%s\"", key, err.text);
    }
}

int backup_part_store(struct op *op, const struct bucket *bucket, struct backup_part *part, const char *key,
                      bool *missing, struct error *err)
{
    const struct stored_name *name = &part->name;
    const struct upload upload = {.op = op, .bucket = bucket, .member = part->row.member, .file = part->row.file};
    int64_t size = 0;
    op_set_metadata(op, "progress_subject",
                    json_sprintf("%s%s%s", name->pool, *name->pool != '\0' ? "/" : "", name->name));
    *missing = false;
    if (name->restic && restic_prepare(op, bucket, name, part->disk_owner, &part->request, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = backup_part_write(op, part, &size, err);
    *missing = status == STATUS_NOT_FOUND;
    if (status != STATUS_OK || (key == NULL && facts_store(op, bucket, part, err) != STATUS_OK) ||
        send_file(&upload, name, key, &size, err) != STATUS_OK) {
        if (key == NULL && !*missing && !transfer_will_resume(err)) {
            abandon(op, bucket, part, status == STATUS_OK);
        }
        return (int)err->code;
    }
    if (key == NULL && part->facts.emptied) {
        backup_watch_deletion(); /* the condition comes from the list */
    }
    part->row.size = size > 0 ? size : 1;
    return STATUS_OK;
}

/* The instance comes first, because its remaining backups keep those of its volumes. */
int backup_set_prune(struct op *op, const struct bucket *bucket, const struct backup_set *set, struct error *err)
{
    struct retention_task *tasks = arena_alloc(op_arena(op), set->count * sizeof *tasks);
    size_t count = 0;
    for (size_t i = set->count; i-- > 0;) {
        const struct backup_part *part = &set->parts[i];
        if (part->row.scheduled && part->row.size > 0 && part->name.cluster != NULL) {
            tasks[count++] = (struct retention_task){&part->name, part->plan.keep};
        }
    }
    return retention_apply(op, bucket, tasks, count, err);
}
