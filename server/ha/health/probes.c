/* Has the members try their pools and published addresses, all at once, and turns the answers into findings. Runs on
 * the leader. */
#include "health.h"

#include "covey/internal/v1/probes.call.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/ha/evacuation/readiness.h"
#include "server/ha/replicas/data_loss.h"
#include "server/model/advice.h"
#include "server/model/culprits.h"
#include "server/model/sql_values.h"
#include "server/services/instances/instance.h"
#include "server/services/networks/addresses/backends.h"
#include "server/services/networks/addresses/proxy_ports.h"
#include "server/services/networks/delivery/rules.h"
#include "server/services/pools/pools.h"
#include "server/services/pools/size_limits.h"
#include "server/services/volumes/volumes.h"
#include "size_checks.h"

#define SHORTAGE(name) COVEY__INTERNAL__V1__VOLUME_SHORTAGE__SHORTAGE_##name
#define HOST_PART "host" /* begins the part of a condition in which the host itself forwards nothing */

enum { PROBE_CALL_MS = 9000 };

struct probe {
    uint64_t member;
    int64_t pool_id; /* 0 for the member's addresses */
    Covey__Internal__V1__PoolSpec *pool;
    struct arena arena; /* holds the answer */
    Covey__Internal__V1__PoolProbe *storage;
    Covey__Internal__V1__AddressProbe *addresses;
    struct error err;
};

struct round {
    struct findings *findings;
    bool only_outages;
    struct probe *probes;
    size_t count;
};

static int read_probes(struct sql *sql, void *ud, struct error *err)
{
    struct round *round = ud;
    struct arena *arena = round->findings->arena;
    struct sql_stmt *rows =
        sql_query(sql,
                  "SELECT n.id, p.id FROM nodes n, (SELECT 0 AS id UNION ALL SELECT id"
                  " FROM storage_pools WHERE state = " SQL_PHASED_CREATED ") p"
                  " WHERE n.state = ?1 OR (n.state = ?2 AND NOT ?3)",
                  "iii", (int64_t)MEMBER_CREATED, (int64_t)MEMBER_EVACUATED, (int64_t)round->only_outages);
    while (sql_next(rows)) {
        struct probe probe = {.member = (uint64_t)sql_int(rows, 0), .pool_id = sql_int(rows, 1)};
        if (probe.pool_id != 0 &&
            pool_spec_of(sql, probe.pool_id, probe.member, &probe.pool, arena, err) != STATUS_OK) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
        round->probes = arena_grow(arena, round->probes, round->count, sizeof probe);
        round->probes[round->count++] = probe;
    }
    return sql_done(rows, err);
}

static void run_probe(void *ud, size_t index, struct arena *unused)
{
    static const Covey__V1__Empty empty = COVEY__V1__EMPTY__INIT;
    struct probe *probe = &((struct round *)ud)->probes[index];
    arena_init(&probe->arena);
    const struct agent_route route = to_agent_as_leader(probe->member, &probe->arena, PROBE_CALL_MS);
    if (probe->pool != NULL) {
        pool_probe_agent_probe_pool(route, probe->pool, &probe->storage, &probe->err);
    } else {
        address_probe_agent_probe_addresses(route, &empty, &probe->addresses, &probe->err);
    }
}

/* ---- pools and volumes ---- */

#define FAILURE_ADVICE                                                                                                 \
    "If the pool is full, free some space in it first; otherwise \"dmesg\" on the member has the cause. "

static Advice *advise_on_root(const struct instance *instance, struct arena *arena)
{
    const bool runs =
        code_alive(instance_status(the_daemon, instance->member, instance->project, instance->name, NULL));
    return advise(
        arena, FAILURE_ADVICE "Then run %p, which mounts the volume again.",
        runs ? ACTION(arena, RESTART, .project = instance->project, .instance = instance->name, .flags = "force")
             : ACTION(arena, START, .project = instance->project, .instance = instance->name));
}

/* The kernel keeps the failed file system until the last instance has let go of it. */
static int advise_on_custom(struct sql *sql, const struct volume *volume, uint64_t member, Advice **out,
                            struct arena *arena, struct error *err)
{
    struct volume_user *users = NULL;
    size_t count = 0;
    Advice *stops = NULL, *starts = NULL;
    if (volume_users(sql, volume, arena, &users, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        struct instance *user = NULL;
        if (users[i].instance == 0 || users[i].member != member) {
            continue;
        }
        if (instance_load_id(sql, users[i].instance, arena, &user, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (code_alive(instance_status(the_daemon, member, user->project, user->name, NULL))) {
            stops = advice_join(stops, ", ",
                                ACTION(arena, STOP, .project = user->project, .instance = user->name, .flags = "force"),
                                arena);
            starts = advice_join(starts, ", ", ACTION(arena, START, .project = user->project, .instance = user->name),
                                 arena);
        }
    }
    *out = stops == NULL
               ? PLAIN_ADVICE(FAILURE_ADVICE "The next use of the volume then mounts it again.")
               : advise(arena,
                        FAILURE_ADVICE
                        "covey mounts the volume again when no instance has it, so then run %p, and after that %p.",
                        stops, starts);
    return STATUS_OK;
}

static void add_volume(const struct round *round, struct condition volume, bool is_disk,
                       Covey__Internal__V1__VolumeShortage shortage)
{
    static const char *const states[] = {[SHORTAGE(ALMOST_FULL)] = "is at least 95% full",
                                         [SHORTAGE(FULL)] = "is full",
                                         [SHORTAGE(NO_INODES)] = "is full: it has no inodes left",
                                         [SHORTAGE(READ_ONLY)] =
                                             "takes no writes, because its file system has had errors"};
    const bool is_root = volume.object == CONDITION_INSTANCE;
    /* A disk that its guest has written once fills most of its volume. */
    if (shortage < SHORTAGE(ALMOST_FULL) || shortage > SHORTAGE(READ_ONLY) ||
        (shortage == SHORTAGE(ALMOST_FULL) && (is_disk || round->only_outages))) {
        return;
    }
    if (round->only_outages && is_root &&
        !code_alive(instance_status(the_daemon, volume.member, volume.project, volume.name, NULL))) {
        return;
    }
    volume.kind = WARNING_VOLUME_FULL;
    volume.cause =
        arena_printf(round->findings->arena, "The %s %s.", is_root ? "root volume" : "volume", states[shortage]);
    findings_add(round->findings, volume);
}

/* Replicas and other copies have no such row. */
static int check_volumes(struct sql *sql, const struct round *round, const struct probe *probe, struct error *err)
{
    struct arena *arena = round->findings->arena;
    struct sql_stmt *rows =
        sql_query(sql,
                  "SELECT id, coalesce(nullif(volume, ''), (SELECT value FROM instances_config"
                  " WHERE instance_id = i.id AND key = 'volatile.uuid')), 1 FROM instances i WHERE node_id = ?1"
                  " UNION ALL SELECT id, volume, 0 FROM storage_volumes WHERE (node_id = ?1 OR ?3)"
                  " AND storage_pool_id = ?2 AND type = " SQL_VOLUME_CUSTOM " AND term = 0",
                  "iii", (int64_t)probe->member, probe->pool_id, (int64_t)str_eq(probe->pool->driver, "ceph"));
    int status = STATUS_OK;
    while (status == STATUS_OK && sql_next(rows)) {
        const Covey__Internal__V1__VolumeFault *fault = NULL;
        struct instance *instance = NULL;
        struct volume *volume = NULL;
        for (size_t i = 0; i < probe->storage->n_volumes && fault == NULL; i++) {
            fault = str_eq(probe->storage->volumes[i]->id, sql_text(rows, 1)) ? probe->storage->volumes[i] : NULL;
        }
        if (fault == NULL) {
            continue;
        }
        const bool has_failed = fault->shortage == SHORTAGE(READ_ONLY);
        status = sql_int(rows, 2) != 0 ? instance_load_id(sql, sql_int(rows, 0), arena, &instance, err)
                                       : volume_load(sql, sql_int(rows, 0), arena, &volume, err);
        if (status == STATUS_OK && instance != NULL) {
            const struct condition root = {.object = CONDITION_INSTANCE,
                                           .project = instance->project,
                                           .name = instance->name,
                                           .member = probe->member,
                                           .advice = has_failed ? advise_on_root(instance, arena) : NULL};
            add_volume(round, root, instance->type == INSTANCE_TYPE_MACHINE, fault->shortage);
        } else if (status == STATUS_OK && volume != NULL && !volume->iso) {
            struct condition custom = {.object = CONDITION_VOLUME,
                                       .project = volume->project,
                                       .pool = volume->pool,
                                       .name = volume->name,
                                       .member = probe->member};
            if (has_failed) {
                status = advise_on_custom(sql, volume, probe->member, &custom.advice, arena, err);
            }
            add_volume(round, custom, volume->block, fault->shortage);
        }
    }
    if (status != STATUS_OK) {
        sql_done(rows, ERROR_IGNORED);
        return status;
    }
    return sql_done(rows, err);
}

static int check_storage(struct sql *sql, const struct round *round, const struct probe *probe, struct error *err)
{
    if (!str_empty(probe->storage->failure)) {
        const bool on_ceph = words_contain("ceph cephfs", probe->pool->driver); /* its volumes are only measured */
        const char *cause = arena_printf(round->findings->arena, "%s has failed: %s.",
                                         on_ceph ? "A check of its volumes" : "A test write", probe->storage->failure);
        struct condition condition = {
            .kind = WARNING_POOL_UNWRITABLE,
            .object = CONDITION_POOL,
            .name = probe->pool->name,
            .member = probe->member,
            .cause = cause,
            .advice = on_ceph
                          ? PLAIN_ADVICE("Run \"ceph status\" on that member, and repair Ceph or the network to it.")
                          : NULL};
        const bool hangs = !probe->storage->is_examined && !pool_driver_remote(probe->pool->driver);
        if ((probe->storage->has_failed || hangs) &&
            data_loss_advise(sql, &condition, round->findings->arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        findings_add(round->findings, condition);
    }
    return probe->storage->n_volumes > 0 ? check_volumes(sql, round, probe, err) : STATUS_OK;
}

/* ---- published addresses ---- */

static int check_address(struct sql *sql, struct findings *findings, uint64_t member,
                         const Covey__Internal__V1__AddressFault *fault, struct error *err)
{
    struct arena *arena = findings->arena;
    struct address_holder holder = {.address = fault->target, .arena = arena};
    struct condition condition = {.kind = WARNING_FORWARDING,
                                  .object = CONDITION_NETWORK,
                                  .name = arena_strdup(arena, fault->network),
                                  .part = arena_printf(arena, "%s %s", fault->listen_address, fault->target),
                                  .member = member};
    if (str_empty(fault->target)) {
        condition.part = arena_printf(arena, HOST_PART " %s", fault->listen_address);
        condition.cause = arena_printf(arena, "The host forwards no connections to published addresses such as %s: %s.",
                                       fault->listen_address, fault->reason);
        condition.advice = str_empty(fault->fix) ? NULL : advise(arena, "%s", fault->fix);
        findings_add(findings, condition);
        return STATUS_OK;
    }
    if (sql_get_int(sql, &holder.network, err,
                    "SELECT coalesce(max(n.id), 0) FROM networks n JOIN projects p ON p.id = n.project_id"
                    " WHERE p.name = 'default' AND n.name = ?1",
                    "s", fault->network) != STATUS_OK ||
        backends_read_holder(sql, &holder, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* A stopped instance is as a user wants it, or has a condition of its own. */
    if (fault->refused || (holder.member == member &&
                           instance_status(the_daemon, member, holder.project, holder.name, NULL) == CODE_RUNNING)) {
        condition.cause = arena_printf(arena, "The address %s leads to %s, which %s on all its forwarded ports.",
                                       fault->listen_address, holder.member != 0 ? holder.name : fault->target,
                                       fault->refused ? "refuses connections" : "is silent");
        condition.advice = PLAIN_ADVICE("Start the service in the instance, or correct the forward or load balancer.");
        condition.culprit = holder.member != 0 ? culprit_instance(holder.project, holder.name, arena) : NULL;
        findings_add(findings, condition);
    }
    return STATUS_OK;
}

/* Moves avoid such conflicts, but a failover does not. */
static int check_proxy_ports(struct sql *sql, void *ud, struct error *err)
{
    struct findings *findings = ud;
    struct instance *list = NULL;
    size_t count = 0;
    int64_t forwards = 0;
    if (sql_get_int(sql, &forwards, err, "SELECT count(node_id) FROM networks_forwards", "") != STATUS_OK ||
        (forwards > 0 &&
         instances_load(sql, &(struct instance_filter){0}, true, findings->arena, &list, &count, err) != STATUS_OK)) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        struct error conflict;
        if (proxy_ports_find_on_member(sql, list[i].member, &list[i].expanded.devices, &conflict, findings->arena,
                                       err) != STATUS_OK) {
            return (int)err->code;
        }
        if (conflict.code != STATUS_OK) {
            findings_add(
                findings,
                (struct condition){.kind = WARNING_FORWARDING,
                                   .object = CONDITION_INSTANCE,
                                   .project = list[i].project,
                                   .name = list[i].name,
                                   .member = list[i].member,
                                   .cause = arena_strdup(findings->arena, conflict.text),
                                   .culprit = culprit_instance(list[i].project, list[i].name, findings->arena),
                                   .advice = PLAIN_ADVICE("Move the instance, or change the device or the forward.")});
        }
    }
    return STATUS_OK;
}

static int read_findings(struct sql *sql, void *ud, struct error *err)
{
    const struct round *round = ud;
    for (size_t i = 0; i < round->count; i++) {
        const struct probe *probe = &round->probes[i];
        /* Members that do not answer have conditions of their own. */
        if (probe->err.code != STATUS_OK && round->only_outages) {
            return error_set(err, STATUS_UNAVAILABLE, "A member's pools and addresses were not checked: %s",
                             probe->err.text);
        }
        if (probe->storage != NULL && check_storage(sql, round, probe, err) != STATUS_OK) {
            return (int)err->code;
        }
        for (size_t k = 0; probe->addresses != NULL && k < probe->addresses->n_faults; k++) {
            if (check_address(sql, round->findings, probe->member, probe->addresses->faults[k], err) != STATUS_OK) {
                return (int)err->code;
            }
        }
    }
    return STATUS_OK;
}

static int record_size_limits(const struct round *round, struct error *err)
{
    for (size_t i = 0; i < round->count; i++) {
        const struct probe *probe = &round->probes[i];
        if (probe->storage != NULL && probe->storage->is_examined &&
            size_limits_record(probe->pool->name, probe->member, probe->storage->ignores_sizes, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int run_probes(struct findings *findings, bool only_outages, struct error *err)
{
    struct round round = {.findings = findings, .only_outages = only_outages};
    if (daemon_read(the_daemon, DB_LOCAL, read_probes, &round, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    members_each(round.count, run_probe, &round);
    (void)record_size_limits(&round, ERROR_IGNORED); /* the next round repeats it; a full disk must not end this one */
    const int status = daemon_read(the_daemon, DB_LOCAL, read_findings, &round, NULL, err);
    for (size_t i = 0; i < round.count; i++) {
        arena_clear(&round.probes[i].arena);
    }
    if (status != STATUS_OK) {
        return status;
    }
    return check_ovn_targets(findings, err);
}

int check_by_probes(struct findings *findings, struct error *err)
{
    if (run_probes(findings, false, err) != STATUS_OK ||
        daemon_read(the_daemon, DB_LOCAL, check_ineffective_sizes, findings, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return daemon_read(the_daemon, DB_LOCAL, check_proxy_ports, findings, NULL, err);
}

int probes_list_outages(struct arena *arena, struct readiness_finding **out, size_t *count, struct error *err)
{
    struct findings findings = {.arena = arena};
    if (run_probes(&findings, true, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct view *view = view_get();
    *out = arena_alloc(arena, (findings.count + 1) * sizeof **out);
    *count = findings.count;
    for (size_t i = 0; i < findings.count; i++) {
        const struct condition *one = &findings.list[i];
        const Covey__Internal__V1__ViewMember *member = view_member_by_id(view, one->member);
        /* Only the faults of a host block its maintenance, because any tenant can cause the others. */
        (*out)[i].passes = one->kind == WARNING_POOL_UNWRITABLE ||
                           (one->kind == WARNING_FORWARDING && str_prefix(one->part, HOST_PART));
        (*out)[i].text = arena_printf(arena, "%s: %s", member != NULL ? member->name : "a removed member",
                                      condition_describe(one->kind, condition_url(one, arena), one->cause, arena));
    }
    view_unref(view);
    return STATUS_OK;
}
