/* See mobility.h. */
#include "mobility.h"

#include "server/agent/runtimes.h"
#include "server/cluster/group_config.h"
#include "server/cluster/members.h"
#include "server/core/base/restrictions.h"
#include "server/model/instances/key_rules.h"
#include "server/model/keys/cluster_group_keys.h"
#include "server/model/machines/machine_hardware.h"
#include "server/services/instances/apply/pass.h"
#include "server/services/placement/machine_hosts.h"
#include <stdlib.h>
#include <string.h>

struct question {
    const struct instance *instance;
    uint64_t target;
    struct arena *arena;
    struct machine_boot boot;
    struct machine_common common;
    struct settings group_config;
    bool blocks_nesting; /* the project does */
};

void machine_spec_set(Covey__Internal__V1__InstanceSpec *spec, const char *key, const char *value, struct arena *arena)
{
    struct settings config = {0};
    settings_from_map(&config, spec->config, spec->n_config, arena);
    settings_set(&config, key, value, arena);
    spec->config =
        settings_to_map(&config, &covey__internal__v1__instance_spec__config_entry__descriptor, &spec->n_config, arena);
}

static bool may_move(const struct instance *instance)
{
    return config_flag(&instance->expanded.config, "migration.stateful", true);
}

static struct machine_boot describe_boot(const struct instance *instance, struct arena *arena)
{
    const char *memory = settings_get(&instance->expanded.config, "limits.memory");
    struct machine_boot boot = {.member = instance->member,
                                .project = instance->project_id,
                                .group = settings_get(&instance->own.config, "volatile.cluster.group")};
    if (memory != NULL && memory_limit_parse(memory, 0, &boot.memory_bytes) != 0) {
        boot.memory_bytes = 0;
    }
    online_members(&boot.online, arena);
    return boot;
}

/* As in Incus, a machine that was not placed in a group has the configuration of the group "default". */
static const char *configuring_group(const struct question *in)
{
    return in->boot.group != NULL ? in->boot.group : "default";
}

static void add_cpu(const struct question *in, Covey__Internal__V1__InstanceSpec *spec)
{
    struct arena *arena = in->arena;
    const char *baseline = settings_get(&in->group_config, arena_printf(arena, GROUP_CPU_BASELINE_KEY, "x86_64"));
    const char *flags = settings_get(&in->group_config, arena_printf(arena, GROUP_CPU_FLAGS_KEY, "x86_64"));
    const char *limits = in->common.limits;
    if (str_eq(flags, "auto")) { /* the members' common CPU, whatever the baseline is */
        baseline = flags = NULL;
    }
    if (baseline != NULL || (flags != NULL && (flags[0] == '-' || strstr(flags, ",-") != NULL))) {
        limits = arena_printf(arena, "the configuration of cluster group %s%s%s", configuring_group(in),
                              limits != NULL ? "; " : "", limits != NULL ? limits : "");
    }
    machine_spec_set(spec, MACHINE_COMMON_CPU_KEY, in->common.model.cpu, arena);
    machine_spec_set(spec, MACHINE_COMMON_VERSIONS_KEY, in->common.model.versions, arena);
    machine_spec_set(spec, MACHINE_GROUP_BASELINE_KEY, baseline, arena);
    machine_spec_set(spec, MACHINE_GROUP_FLAGS_KEY, flags, arena);
    machine_spec_set(spec, MACHINE_COMMON_LIMITS_KEY, limits, arena);
}

static int read_common(struct sql *sql, void *ud, struct error *err)
{
    struct question *in = ud;
    if (project_blocks(sql, in->instance->project_id, "restricted.virtual-machines.nesting", &in->blocks_nesting,
                       err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!may_move(in->instance)) {
        return STATUS_OK;
    }
    in->group_config = (struct settings){0};
    if (group_config_load(sql, configuring_group(in), &in->group_config, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return machine_hosts_common(sql, &in->boot, in->arena, &in->common, err);
}

int machine_prepare_start(const struct instance *instance, Covey__Internal__V1__InstanceSpec *spec, struct arena *arena,
                          struct error *err)
{
    struct question in = {.instance = instance, .arena = arena};
    if (instance->type != INSTANCE_TYPE_MACHINE) {
        return STATUS_OK;
    }
    in.boot = describe_boot(instance, arena);
    if ((may_move(instance) && machine_hosts_refresh(arena, err) != STATUS_OK) ||
        daemon_read(the_daemon, DB_LINEARIZABLE, read_common, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    add_cpu(&in, spec);
    machine_spec_set(spec, MACHINE_COMMON_REVISION_KEY, arena_printf(arena, "%d", MACHINE_REVISION), arena);
    if (in.blocks_nesting) {
        machine_spec_set(spec, "security.nesting", "false", arena);
    }
    return STATUS_OK;
}

int machine_follow_devices(const struct instance *instance, struct arena *arena, struct error *err)
{
    struct apply_pass pass = {.instance = instance->id, .parts = CHANGE_LIMITS | CHANGE_DEVICES};
    struct error why = ERROR_INIT;
    if (instance->pending == 0 || apply_now(&pass, arena, &why) == STATUS_OK) {
        return STATUS_OK;
    }
    const bool has_only_failed_limits = (instance->pending & CHANGE_DEVICES) == 0 || pass.applied == CHANGE_DEVICES;
    if (has_only_failed_limits && !why.not_leader && why.code != STATUS_UNKNOWN) {
        return STATUS_OK;
    }
    *err = why;
    if (!err->not_leader && err->code != STATUS_UNKNOWN && err->code != STATUS_UNAVAILABLE) {
        err->code = STATUS_FAILED_PRECONDITION;
    }
    return error_prefix(err, "Failed to give instance \"%s\" the devices of its profiles", instance->name);
}

static int check_target(struct sql *sql, void *ud, struct error *err)
{
    const struct question *in = ud;
    const char *misfit = NULL;
    char *name = NULL;
    const int status = machine_hosts_misfit(sql, in->target, &in->instance->own.config, in->arena, &misfit, err);
    if (status != STATUS_OK || misfit == NULL) {
        return status;
    }
    if (sql_get_text(sql, &name, err, "SELECT name FROM nodes WHERE id = ?1", "i", (int64_t)in->target) != STATUS_OK) {
        return (int)err->code;
    }
    error_set(err, STATUS_FAILED_PRECONDITION, "Instance \"%s\" cannot move live to member \"%s\": %s",
              in->instance->name, name, misfit);
    free(name);
    return (int)err->code;
}

int machine_check_live_move(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                            uint64_t target, struct arena *arena, struct error *err)
{
    struct question in = {.instance = instance, .target = target, .arena = arena};
    const char *obstacle = runtimes_find_obstacle(spec, MOBILITY_MOVE, arena);
    if (obstacle != NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Instance \"%s\" cannot move live: %s", instance->name,
                         obstacle);
    }
    if (target == 0 || target == instance->member) {
        return STATUS_OK;
    }
    if (machine_hosts_refresh(arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return daemon_read(the_daemon, DB_LINEARIZABLE, check_target, &in, NULL, err);
}
