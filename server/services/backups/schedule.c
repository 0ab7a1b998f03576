/* Requests the backups that backups.schedule asks for, and keeps the newest backups.keep of those on members. */
#include "backups.h"

#include "rehearse.h"
#include "retention.h"
#include "server/core/base/keys.h"
#include "server/core/base/restrictions.h"
#include "server/core/scheduler/run_queue.h"
#include "server/core/scheduler/scheduler.h"
#include "server/model/key_table.h"
#include "server/model/storage_keys.h"
#include "server/services/instances/read/scheduled.h"

/* ---- which keys apply ---- */

static struct backup_plan read_keys(const struct settings *config, const struct key_table *table, int64_t id)
{
    return (struct backup_plan){.schedule = settings_get(config, "backups.schedule"),
                                .target = settings_get(config, "backups.target"),
                                .keep = retention_of_config(config, table),
                                .timing = id,
                                .without_snapshots =
                                    !key_bool(table, "backups.snapshots", settings_get(config, "backups.snapshots"))};
}

struct backup_plan backup_plan_of_instance(const struct instance *instance)
{
    return read_keys(&instance->expanded.config, &instance_keys, instance->id);
}

static int plan_volume(struct sql *sql, const struct volume *volume, struct arena *arena, struct backup_plan *out,
                       struct error *err)
{
    struct volume_user *users = NULL;
    size_t count = 0;
    *out = read_keys(&volume->config, &volume_keys, volume->id);
    if (str_empty(out->schedule) && volume_users(sql, volume, arena, &users, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count && str_empty(out->schedule); i++) {
        struct instance *instance = NULL;
        if (users[i].instance == 0) {
            continue;
        }
        if (instance_load_id(sql, users[i].instance, arena, &instance, err) != STATUS_OK) {
            return (int)err->code;
        }
        const struct backup_plan plan = backup_plan_of_instance(instance);
        if (str_empty(plan.schedule) || str_eq(plan.schedule, "@never") || str_empty(plan.target)) {
            continue;
        }
        bool blocked = false; /* the request for the backup names the volume's project, which may be another one */
        if (project_blocks(sql, instance->project_id, "restricted.backups", &blocked, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (!blocked) {
            out->schedule = plan.schedule;
            out->timing = plan.timing;
            out->target = !str_empty(out->target) ? out->target : plan.target;
            out->with_instance = str_eq(out->target, plan.target) ? instance->id : 0;
            if (str_empty(settings_get(&volume->config, "backups.snapshots"))) {
                out->without_snapshots = plan.without_snapshots;
            }
            out->keep = retention_override(&plan.keep, &volume->config);
        }
    }
    /* The schedule may have ended during a backup, and the default may be far less than its instance had kept. */
    if ((str_empty(out->schedule) || str_eq(out->schedule, "@never")) && !retention_is_set(&volume->config)) {
        out->keep.last = INT64_MAX;
    }
    return STATUS_OK;
}

int backup_plan_of(struct sql *sql, const struct backup_owner *owner, struct arena *arena, struct backup_plan *out,
                   struct error *err)
{
    if (owner->volume != NULL) {
        return plan_volume(sql, owner->volume, arena, out, err);
    }
    *out = backup_plan_of_instance(owner->instance);
    return STATUS_OK;
}

int backup_planned_volumes(struct sql *sql, struct arena *arena, struct planned_volume **out, size_t *count,
                           struct error *err)
{
    struct volume *volumes = NULL;
    size_t all = 0;
    int64_t used = 0;
    *out = NULL;
    *count = 0;
    if (sql_get_int(sql, &used, err,
                    "SELECT EXISTS (SELECT 1 FROM storage_volumes_config WHERE key = 'backups.schedule')"
                    " OR EXISTS (SELECT 1 FROM profiles_config WHERE key = ?1)"
                    " OR EXISTS (SELECT 1 FROM instances_config WHERE key = ?1)",
                    "s", "backups.target") != STATUS_OK ||
        (used != 0 && volumes_load_all(sql, arena, &volumes, &all, err) != STATUS_OK)) {
        return (int)err->code;
    }
    for (size_t i = 0; i < all; i++) {
        struct planned_volume one = {.volume = &volumes[i]};
        if (plan_volume(sql, one.volume, arena, &one.plan, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (!str_empty(one.plan.schedule)) {
            *out = arena_grow(arena, *out, *count, sizeof one);
            (*out)[(*count)++] = one;
        }
    }
    return STATUS_OK;
}

/* ---- the requests ---- */

static Covey__V1__BackupUpload *upload_to(const char *target, struct arena *arena)
{
    if (str_empty(target)) {
        return NULL;
    }
    Covey__V1__BackupUpload *upload = arena_alloc(arena, sizeof *upload);
    covey__v1__backup_upload__init(upload);
    upload->name = (char *)target;
    return upload;
}

const ProtobufCMessage *backup_scheduled_request(const struct instance *instance, struct arena *arena)
{
    const struct backup_plan plan = backup_plan_of_instance(instance);
    Covey__V1__CreateInstanceBackupRequest *request = arena_alloc(arena, sizeof *request);
    covey__v1__create_instance_backup_request__init(request);
    request->instance = (char *)instance->name;
    request->project = (char *)instance->project;
    request->scheduled = true;
    request->instance_only = plan.without_snapshots;
    request->upload = upload_to(plan.target, arena);
    return &request->base;
}

static int list_instances(struct sql *sql, struct timetable_round *round, struct error *err)
{
    return instances_list_scheduled(sql, "backups.schedule", backup_scheduled_request, round, err);
}

static bool has_schedule(const struct backup_plan *plan)
{
    return !str_empty(plan->schedule) && !str_eq(plan->schedule, "@never");
}

static int forgive_deletion(int status, struct error *err)
{
    if (status != STATUS_NOT_FOUND) {
        return status;
    }
    *err = (struct error)ERROR_INIT;
    return STATUS_OK;
}

static int describe_instance(struct sql *sql, struct arena *arena, struct timetable_entry *entry, struct error *err)
{
    struct instance *one = NULL;
    const int status = instance_load_id(sql, entry->object, arena, &one, err);
    if (status != STATUS_OK) {
        return forgive_deletion(status, err);
    }
    const struct backup_plan plan = backup_plan_of_instance(one);
    if (has_schedule(&plan) && one->phase == PHASE_CREATED) {
        *entry = (struct timetable_entry){
            one->id, entry->minute, one->project, one->name, backup_scheduled_request(one, arena), one->member};
    }
    return STATUS_OK;
}

const ProtobufCMessage *backup_scheduled_volume_request(const struct planned_volume *one, struct arena *arena)
{
    Covey__V1__CreateVolumeBackupRequest *request = arena_alloc(arena, sizeof *request);
    covey__v1__create_volume_backup_request__init(request);
    request->pool = (char *)one->volume->pool;
    request->type = "custom";
    request->volume = (char *)one->volume->name;
    request->project = (char *)one->volume->project;
    request->target = (char *)(daemon_clustered(the_daemon) ? one->volume->member_name : "");
    request->scheduled = true;
    request->volume_only = one->plan.without_snapshots;
    request->upload = upload_to(one->plan.target, arena);
    return &request->base;
}

static struct timetable_entry volume_entry(const struct planned_volume *one, int64_t minute, struct arena *arena)
{
    const struct volume *volume = one->volume;
    return (struct timetable_entry){
        volume->id, minute, volume->project, volume->name, backup_scheduled_volume_request(one, arena), volume->member};
}

static int describe_volume(struct sql *sql, struct arena *arena, struct timetable_entry *entry, struct error *err)
{
    struct planned_volume one = {0};
    if (volume_load(sql, entry->object, arena, &one.volume, err) != STATUS_OK ||
        plan_volume(sql, one.volume, arena, &one.plan, err) != STATUS_OK) {
        return forgive_deletion((int)err->code, err);
    }
    if (has_schedule(&one.plan)) {
        *entry = volume_entry(&one, entry->minute, arena);
    }
    return STATUS_OK;
}

static int list_volumes(struct sql *sql, struct timetable_round *round, struct error *err)
{
    /* The time can be an instance's, while a repetition is always the volume's. */
    const struct timetable_round minutes = {.first_minute = round->first_minute, .last_minute = round->last_minute};
    const struct timetable_round retries = {
        .first_minute = 1, .retries = round->retries, .retry_count = round->retry_count};
    struct planned_volume *list = NULL;
    size_t count = 0;
    const int status = backup_planned_volumes(sql, round->arena, &list, &count, err);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        const struct volume *volume = list[i].volume;
        int64_t minute = timetable_due(&minutes, list[i].plan.schedule, list[i].plan.timing, volume->created_ns);
        minute = minute != 0 ? minute : timetable_due(&retries, list[i].plan.schedule, volume->id, 0);
        if (minute != 0 && list[i].plan.with_instance == 0) {
            timetable_add(round, volume_entry(&list[i], minute, round->arena));
        }
    }
    return status;
}

/* No operation exists that could report the cause. */
static void report_refusal(const struct timetable_entry *entry, const struct error *why)
{
    const char *target = codec_get_string(entry->request, "upload.name");
    const bool of_volume = entry->request->descriptor == &covey__v1__create_volume_backup_request__descriptor;
    if (!str_empty(target)) {
        backup_watch_failure(target, of_volume ? STORED_VOLUME : STORED_INSTANCE, entry->object, why);
    }
}

struct timetable backup_instance_timetable = {.event = "backups.schedule",
                                              .noun = "instance",
                                              .key_prefix = "backup",
                                              .service = "covey.v1.Backups",
                                              .method = "CreateInstanceBackup",
                                              .list = list_instances,
                                              .describe = describe_instance,
                                              .refused = report_refusal};
struct timetable backup_volume_timetable = {.event = "backups.schedule",
                                            .noun = "volume",
                                            .key_prefix = "backup volume",
                                            .service = "covey.v1.Backups",
                                            .method = "CreateVolumeBackup",
                                            .list = list_volumes,
                                            .describe = describe_volume,
                                            .refused = report_refusal};

void backups_scheduled(void)
{
    const int64_t now_ns = time_unix_ns();
    timetable_run(&backup_instance_timetable, now_ns);
    timetable_run(&backup_volume_timetable, now_ns);
    timetable_run(&backup_database_timetable, now_ns);
    timetable_run(&backup_rehearsal_timetable, now_ns);
}

static void start_waiting(void)
{
    static const struct timetable *const timetables[] = {&backup_instance_timetable, &backup_volume_timetable,
                                                         &backup_database_timetable, &backup_rehearsal_timetable};
    run_queue_start(timetables, sizeof timetables / sizeof(void *), config_int("backups.concurrency"));
}

void backup_queue_register(void)
{
    static const struct scheduler_job job = {.name = "backups.queue",
                                             .interval_ms = (int64_t)BACKUP_SWEEP_S * 1000,
                                             .is_due = run_queue_is_due,
                                             .run = start_waiting};
    scheduler_add(&job);
}

/* ---- retention on members ---- */

int backups_keep_newest(struct sql *sql, const struct backup_owner *owner, struct arena *arena, struct error *err)
{
    struct backup_plan plan = {0};
    if (backup_plan_of(sql, owner, arena, &plan, err) != STATUS_OK) {
        return (int)err->code;
    }
    return retention_apply_to_rows(sql, owner, &plan.keep, arena, err);
}
