/* Instances whose snapshots.schedule is due (server/services/volumes/snapshot_schedule.h). */
#include "snapshots.h"

#include "server/cluster/members.h"
#include <inttypes.h>

struct looking {
    struct instances_due *due;
    struct arena *arena;
};

static int look(struct sql *sql, void *ud, struct error *err)
{
    static const char any[] = "SELECT (SELECT count(*) FROM instances_config WHERE key = ?1) +"
                              " (SELECT count(*) FROM profiles_config WHERE key = ?1)";
    const struct looking *in = ud;
    struct instances_due *due = in->due;
    struct instance_filter all = {0};
    int64_t scheduled = 0;
    size_t count = 0;
    due->count = 0;
    if (sql_get_int(sql, &scheduled, err, any, "s", due->key) != STATUS_OK || scheduled == 0) {
        return err->code;
    }
    int status = instances_load(sql, &all, true, in->arena, &due->list, &count, err);
    due->minutes = arena_alloc(in->arena, (count + 1) * sizeof *due->minutes);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        const struct instance *one = &due->list[i];
        const char *schedule = settings_get(&one->expanded.config, due->key);
        int64_t minute = !str_empty(schedule) && one->phase == PHASE_CREATED
                             ? snapshot_due(&due->look_at, schedule, one->id, one->created_ns)
                             : 0;
        if (minute == 0 && !str_empty(schedule)) {
            minute = snapshot_waits_since(due->waits, one->id);
        }
        if (minute != 0) {
            due->minutes[due->count] = minute;
            due->list[due->count++] = *one;
        }
    }
    return status;
}

int instances_due(struct instances_due *due, struct arena *arena, struct error *err)
{
    struct looking in = {due, arena};
    return daemon_read(the_daemon, DB_LINEARIZABLE, look, &in, NULL, err);
}

static int take(const struct instance *instance, const char *occasion, struct arena *arena)
{
    struct error err = ERROR_INIT;
    Covey__V1__CreateInstanceSnapshotRequest request = COVEY__V1__CREATE_INSTANCE_SNAPSHOT_REQUEST__INIT;
    request.instance = (char *)instance->name;
    request.project = (char *)instance->project;
    const struct snapshot_occasion asked = {
        .service = "covey.v1.Instances",
        .method = "CreateInstanceSnapshot",
        .request = &request.base,
        .occasion = arena_printf(arena, "schedule %" PRId64 " %s", instance->id, occasion),
    };
    const int status = snapshot_ask(&asked, arena, &err);
    if (status != STATUS_OK && status != STATUS_FAILED_PRECONDITION) {
        log_warn("snapshots.schedule", "instance=%s project=%s error=\"%s\"", instance->name, instance->project,
                 err.text);
    }
    return status;
}

void snapshots_scheduled(void)
{
    static int64_t last; /* minute that was looked at */
    static struct snapshot_waits waits;
    struct snapshot_waits next = {0};
    struct arena arena;
    struct error err = ERROR_INIT;
    struct instances_due in = {.key = "snapshots.schedule", .waits = &waits};
    if (!snapshot_minutes_next(&last, &in.look_at) && waits.count == 0) {
        return;
    }
    arena_init(&arena);
    if (instances_due(&in, &arena, &err) != STATUS_OK) {
        log_warn("snapshots.schedule", "error=\"%s\"", err.text);
    }
    for (size_t i = 0; i < in.count; i++) {
        bool stopped =
            !code_alive(instance_status(the_daemon, in.list[i].member, in.list[i].project, in.list[i].name, NULL));
        if (!stopped || config_flag(&in.list[i].expanded.config, "snapshots.schedule.stopped", false)) {
            const int status = instance_busy(in.list[i].id) /* the operation would give up, and nobody hear of it */
                                   ? STATUS_FAILED_PRECONDITION
                                   : take(&in.list[i], arena_printf(&arena, "%" PRId64, in.minutes[i]), &arena);
            snapshot_answered(&next, in.list[i].id, in.minutes[i], status);
        }
    }
    snapshot_round_ended(&waits, &next);
    arena_clear(&arena);
}
