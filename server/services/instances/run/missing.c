/* See missing.h. */
#include "missing.h"

#include "covey/internal/v1/boot.call.h"
#include "due_start.h"
#include "halted.h"
#include "power.h"
#include "server/cluster/agents.h"
#include "server/core/warnings/warnings.h"
#include "server/services/instances/apply/start.h"

struct failed_start {
    const struct instance *instance;
    struct arena *arena;
    Covey__Internal__V1__InstanceSpec spec;
    int64_t is_recovery; /* a failover or a member's restore has made it */
};

/* A start falls back on these values. */
static int read_values_in_effect(struct sql *sql, void *ud, struct error *err)
{
    struct failed_start *in = ud;
    return start_keep_all(sql, in->instance, &in->spec, in->arena, err);
}

static const char *ask_host(const struct failed_start *in)
{
    Covey__Internal__V1__FindMissingResponse *answer = NULL;
    const int status =
        boot_agent_find_missing(to_agent(in->instance->member, in->arena, 0), &in->spec, &answer, ERROR_IGNORED);
    return status == STATUS_OK && !str_empty(answer->missing) ? answer->missing : NULL;
}

const char *missing_find(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                         struct arena *arena)
{
    struct failed_start in = {.instance = instance, .arena = arena, .spec = *spec};
    const char *missing = ask_host(&in);
    const bool can_fall_back =
        missing != NULL && instance->pending_items.count > 0 &&
        daemon_read(the_daemon, DB_LOCAL, read_values_in_effect, &in, NULL, ERROR_IGNORED) == STATUS_OK &&
        ask_host(&in) == NULL;
    return can_fall_back ? NULL : missing;
}

static int read_is_recovery(struct sql *sql, void *ud, struct error *err)
{
    struct failed_start *in = ud;
    return sql_get_int(sql, &in->is_recovery, err,
                       "SELECT count(*) FROM operations WHERE uuid = ?1 AND type IN (?2, ?3)", "sii",
                       in->spec.operation, (int64_t)KIND_TAKEOVER, (int64_t)KIND_RESTORE);
}

/* The reconciler's pauses belong to the record, so a repeated start must not replace it. */
static int write_due(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct failed_start *in = ud;
    bool exists = false;
    const int status = due_start_exists(sql, in->instance->id, &exists, err);
    if (status != STATUS_OK || exists) {
        return status;
    }
    return due_start_put(sql, in->instance->id, in->spec.operation, err);
}

/* For an unmet precondition the host is not asked, because the device may have appeared since the failure. */
static bool should_repeat(struct failed_start *in, const struct error *why)
{
    if (why->code == STATUS_ABORTED || why->code == STATUS_UNAVAILABLE || instance_restarts_itself(in->instance)) {
        return false;
    }
    if (!in->spec.automatic_start &&
        (daemon_read(the_daemon, DB_LOCAL, read_is_recovery, in, NULL, ERROR_IGNORED) != STATUS_OK ||
         in->is_recovery == 0)) {
        return false;
    }
    return (in->spec.automatic_start && why->code == STATUS_FAILED_PRECONDITION) ||
           missing_find(in->instance, &in->spec, in->arena) != NULL;
}

bool missing_keep_start_due(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                            const struct error *why, struct arena *arena)
{
    struct failed_start in = {.instance = instance, .arena = arena, .spec = *spec};
    struct error err = ERROR_INIT;
    if (!should_repeat(&in, why)) {
        return false;
    }
    if (daemon_write(the_daemon, NULL, write_due, &in, NULL, NULL, NULL, &err) != STATUS_OK) {
        log_warn("instance.power", "instance=%s project=%s error=\"%s\"", instance->name, instance->project, err.text);
    }
    return true;
}

struct report {
    const struct instance *instance;
    struct warning warning;
};

static int write_report(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct report *in = ud;
    struct power_change change = {.instance = in->instance->id,
                                  .event = POWER_START_FAILED,
                                  .generation = in->instance->power.generation,
                                  .error = in->warning.message};
    bool is_active = false;
    if (power_apply(sql, &change, err) != STATUS_OK ||
        warning_active(sql, &in->warning, &is_active, err) != STATUS_OK) {
        return (int)err->code;
    }
    return change.applied && is_active ? warning_raise(sql, &in->warning, time_unix_ns(), err) : STATUS_OK;
}

int missing_report(const struct instance *instance, const char *cause, struct arena *arena, struct error *err)
{
    struct report in = {.instance = instance,
                        .warning = {.kind = WARNING_AUTOSTART,
                                    .member = instance->member,
                                    .project = instance->project,
                                    .entity_url = instance_url(arena, "instances", instance->project, instance->name),
                                    .message = cause}};
    return daemon_write(the_daemon, NULL, write_report, &in, NULL, NULL, NULL, err);
}
