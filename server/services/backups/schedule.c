/* Requests the backups that policy.h asks for, and keeps the newest backups.keep of those on members. */
#include "backups.h"

#include "policy.h"
#include "retention.h"
#include "server/core/base/keys.h"
#include "server/core/scheduler/run_queue.h"
#include "server/core/scheduler/scheduler.h"
#include "server/services/backups/rehearse/rehearse.h"
#include "server/services/instances/read/scheduled.h"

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

static const ProtobufCMessage *instance_request(const struct instance *instance, struct backup_plan plan,
                                                struct arena *arena)
{
    Covey__V1__CreateInstanceBackupRequest *request = arena_alloc(arena, sizeof *request);
    covey__v1__create_instance_backup_request__init(request);
    request->instance = (char *)instance->name;
    request->project = (char *)instance->project;
    request->scheduled = true;
    request->instance_only = plan.without_snapshots;
    request->upload = upload_to(plan.target, arena);
    return &request->base;
}

const ProtobufCMessage *backup_scheduled_request(const struct instance *instance, struct arena *arena)
{
    return instance_request(instance, backup_plan_of_instance(instance), arena);
}

/* The queue keeps only the instance and the minute, and describe_instance() builds the request that is sent. */
static int list_instances(struct sql *sql, struct timetable_round *round, struct error *err)
{
    return instances_list_scheduled(sql, "backups.schedule", backup_scheduled_request, round, err);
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
    struct backup_policy policy;
    if (instance_load_id(sql, entry->object, arena, &one, err) != STATUS_OK ||
        backup_policy_load_own(sql, one, arena, &policy, err) != STATUS_OK) {
        return forgive_deletion((int)err->code, err);
    }
    /* With another obstacle, the refusal of the request becomes a condition. */
    if (policy.obstacle != BACKUP_OBSTACLE_NO_SCHEDULE && one->phase == PHASE_CREATED) {
        *entry = (struct timetable_entry){
            one->id, entry->minute, one->project, one->name, instance_request(one, policy.plan, arena), one->member};
    }
    return STATUS_OK;
}

const ProtobufCMessage *backup_scheduled_volume_request(const struct volume_policy *one, struct arena *arena)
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

static struct timetable_entry volume_entry(const struct volume_policy *one, int64_t minute, struct arena *arena)
{
    const struct volume *volume = one->volume;
    return (struct timetable_entry){
        volume->id, minute, volume->project, volume->name, backup_scheduled_volume_request(one, arena), volume->member};
}

static int describe_volume(struct sql *sql, struct arena *arena, struct timetable_entry *entry, struct error *err)
{
    struct volume *volume = NULL;
    struct scheduled_volume one;
    if (volume_load(sql, entry->object, arena, &volume, err) != STATUS_OK ||
        backup_volume_ways(sql, volume, arena, &one, err) != STATUS_OK) {
        return forgive_deletion((int)err->code, err);
    }
    for (size_t i = 0; i < one.way_count && entry->request == NULL; i++) {
        if (!one.ways[i].in_set) {
            *entry = volume_entry(&one.ways[i], entry->minute, arena);
        }
    }
    return STATUS_OK;
}

/* The ways of a volume outside of sets all lead to its own target, so one request serves them. */
static void add_volume_if_due(struct timetable_round *round, const struct scheduled_volume *one)
{
    /* The time can be an instance's, while a repetition is always the volume's. */
    const struct timetable_round minutes = {
        .first_minute = round->first_minute, .last_minute = round->last_minute, .seen = round->seen};
    const struct timetable_round retries = {
        .first_minute = 1, .retries = round->retries, .retry_count = round->retry_count};
    for (const struct volume_policy *way = one->ways; way < one->ways + one->way_count; way++) {
        if (way->in_set) {
            continue;
        }
        int64_t minute = timetable_due(&minutes, way->plan.schedule, way->plan.timing, one->volume->created_ns);
        if (minute == 0) {
            minute = timetable_due(&retries, way->plan.schedule, one->volume->id, 0);
        }
        if (minute != 0) {
            timetable_add(round, volume_entry(way, minute, round->arena));
            return;
        }
    }
}

static int list_volumes(struct sql *sql, struct timetable_round *round, struct error *err)
{
    struct scheduled_volume *list = NULL;
    size_t count = 0;
    if (backup_scheduled_volumes(sql, round->arena, &list, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        add_volume_if_due(round, &list[i]);
    }
    return STATUS_OK;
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
                                              .makes_up = true,
                                              .refused = report_refusal};
struct timetable backup_volume_timetable = {.event = "backups.schedule",
                                            .noun = "volume",
                                            .key_prefix = "backup volume",
                                            .service = "covey.v1.Backups",
                                            .method = "CreateVolumeBackup",
                                            .list = list_volumes,
                                            .describe = describe_volume,
                                            .makes_up = true,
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
