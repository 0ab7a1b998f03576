/* The leader's sweep that removes what interrupted deletions and creations left. Thread: the scheduler's. */
#include "server/services/instances/run/lifecycle.h"
#include "server/services/instances/admission/admission_audit.h"
#include "server/services/instances/change/apply.h"
#include "server/services/instances/machines/state_files.h"
#include "server/services/instances/run/checks.h"
#include "server/services/instances/run/due_start_sweep.h"
#include "server/services/instances/run/halted.h"
#include "server/services/volumes/volumes.h"
#include "server/core/scheduler/scheduler.h"

#include "server/cluster/cluster.h"
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    SWEEP_MAX = 256,             /* instances in one round */
};

struct leftover {
    int64_t id;
    char project[256], name[64];
    enum { MARKED, UNCLEAR } kind; /* to be removed; its deletion has ended without a word of how */
};
struct sweep {
    struct leftover list[SWEEP_MAX];
    size_t count;
    int64_t after; /* a round goes on behind this id, so that instances that cannot be removed do not keep others waiting */
    int64_t id;    /* for take_back() */
    bool orphans;
};

static int look(struct sql *sql, void *ud, struct error *err)
{
    struct sweep *sweep = ud;
    int64_t orphans = 0;
    sweep->count = 0;
    struct sql_stmt *s = sql_query(sql, "SELECT i.id, p.name, i.name, i.operation FROM instances i JOIN projects p ON p.id = i.project_id"
                                        " WHERE i.phase = 2 AND i.id > ?1 AND (i.operation = '' OR i.operation NOT IN (SELECT uuid FROM operations))"
                                        " ORDER BY i.id", "i", sweep->after);
    while (sweep->count < SWEEP_MAX && sql_next(s)) { /* the others in a later round */
        struct leftover *one = &sweep->list[sweep->count++];
        one->id = sql_int(s, 0);
        snprintf(one->project, sizeof one->project, "%s", sql_text(s, 1));
        snprintf(one->name, sizeof one->name, "%s", sql_text(s, 2));
        one->kind = sql_text(s, 3)[0] == '\0' ? MARKED : UNCLEAR;
    }
    int status = sql_done(s, err);
    status = status == STATUS_OK ? sql_get_int(sql, &orphans, err, "SELECT count(*) FROM instances WHERE phase = 1 AND operation <> ''"
                                                                    " AND operation NOT IN (SELECT uuid FROM operations)", "") : status;
    sweep->orphans = orphans > 0;
    return status;
}

/* The creation has ended and could not write its last step: it is removed. */
static int settle_orphans(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return sql_exec(sql, err, "UPDATE instances SET phase = 2, operation = '' WHERE phase = 1 AND operation <> '' AND operation NOT IN (SELECT uuid FROM operations)", "");
}

/* Nothing of the instance is gone. */
static int take_back(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct sweep *sweep = ud;
    return sql_exec(sql, err, "UPDATE instances SET phase = 0, operation = '' WHERE id = ?1 AND phase = 2 AND operation NOT IN (SELECT uuid FROM operations)", "i", sweep->id);
}

static void sweep_one(struct sweep *sweep, const struct leftover *one)
{
    struct arena arena;
    struct error err = ERROR_INIT;
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    AUTO(job_end) struct job *job = job_try(JOB_DELETE, one->id);
    if (job == NULL) {
        return;
    }
    arena_init(&arena);
    int status = instance_find(one->project, one->name, &arena, &instance, &spec, &err);
    if (status != STATUS_OK || instance->id != one->id || (one->kind == UNCLEAR && !member_online(the_daemon, instance->member))) {
        arena_clear(&arena);
        return;
    }
    bool remove = one->kind == MARKED;
    sweep->id = one->id;
    if (one->kind == UNCLEAR) { /* it goes on if it has begun */
        remove = instance_is_gone(instance, spec, &err);
        if (!remove && err.code == STATUS_OK) {
            daemon_write(the_daemon, NULL, take_back, sweep, NULL, NULL, NULL, &err);
        }
        if (err.code != STATUS_OK) {
            log_info("instances.sweep", "instance=%s project=%s error=\"%s\"", one->name, one->project, err.text);
            scheduler_fail_instance(one->project, one->name, &err);
        }
    }
    if (remove) {
        const bool failed = one->kind == MARKED && !instance->ephemeral; /* its creation: of a deletion the row names the operation */
        if (one->kind == UNCLEAR) {
            status = instance_remove(instance, spec, NULL, &err);
        } else {
            status = failed ? instance_remove_failed(instance, spec, NULL, &err) : instance_remove_marked(instance, spec, NULL, &err);
        }
        if (status == STATUS_OK && (instance->ephemeral || one->kind == UNCLEAR)) {
            instance_event("instance-deleted", instance, NULL, NULL);
        } else if (status != STATUS_OK) {
            log_warn("instances.sweep", "instance=%s project=%s error=\"%s\"", one->name, one->project, err.text);
            scheduler_fail_instance(one->project, one->name, &err);
        }
    }
    arena_clear(&arena);
}

static void run_sweep(void)
{
    static struct sweep sweep;
    struct error err = ERROR_INIT;
    if (scheduler_read(DB_LINEARIZABLE, look, &sweep) != STATUS_OK) {
        return;
    }
    instances_settle_halted();
    if (instances_check_power(&err) != STATUS_OK) { /* the next sweep tries both again */
        scheduler_fail(&err);
    } else {
        instances_repeat_stops();
    }
    due_start_sweep(); /* after the check, which does not report an instance whose start is pending */
    if (sweep.orphans && daemon_write(the_daemon, NULL, settle_orphans, NULL, NULL, NULL, NULL, &err) != STATUS_OK) {
        log_info("instances.sweep", "error=\"%s\"", err.text);
        scheduler_fail(&err);
    }
    for (size_t i = 0; i < sweep.count; i++) {
        sweep_one(&sweep, &sweep.list[i]);
    }
    sweep.after = sweep.count == SWEEP_MAX ? sweep.list[SWEEP_MAX - 1].id : 0;
    volumes_sweep();
    copies_sweep(); /* the volumes of those too */
    apply_sweep();
    instances_settle_devices();
    state_files_sweep();
    admission_audit_sweep();
}

void instances_sweep_register(void)
{
    static const struct scheduler_job job = {
        .name = "sweep", .interval_ms = INSTANCE_SWEEP_MS, .run = run_sweep, .settles = true, .while_blocked = true};
    scheduler_add(&job);
}
