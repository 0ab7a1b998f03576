/* The operation that changes Ceph: it adds OSDs, monitors and the pool, and then removes OSDs and a host. Each step
 * reads Ceph's state and does what is missing, so a new leader starts from the beginning. */
#include "internal.h"

#include "covey/internal/v1/ceph.call.h"
#include "server/agent/ceph/tool.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include <inttypes.h>
#include <stdcountof.h>
#include <stdlib.h>

#define TIB (1024.0 * 1024 * 1024 * 1024) /* the unit of CRUSH weights */

enum {
    CALL_MS = 30 * 60 * 1000,
    ABSENCE_MS = 120 * 1000, /* a member may restart its daemon meanwhile */
    OSD_UP_MS = 300 * 1000,
    OSD_POLL_SHARE = 10, /* a pause takes a tenth of the wait so far */
    PAUSE_MS = 1000,
    DRAIN_POLL_MS_MAX = 16 * 1000,
    GROUP_GROWTH = 4, /* splitting groups moves data, so a smaller shortfall is accepted */
};

struct change {
    struct op *op;
    const CephTask *task;
    struct arena arena; /* cleared by refresh() */
    struct ceph_hosts hosts;
    struct ceph_state state;
    uint64_t term;
    int32_t *started; /* the OSDs of task->add */
};

static void report(const struct change *change, const char *text)
{
    op_set_metadata(change->op, "ceph_progress", json_string(text));
}

/* Fails if the operation is to end here. */
static int pause_change(const struct change *change, int64_t ms, struct error *err)
{
    for (int64_t left_ms = ms;; left_ms -= PAUSE_MS) {
        if (op_cancelled(change->op)) {
            return error_set(err, STATUS_CANCELLED, "The change was cancelled");
        }
        if (daemon_leading_term(the_daemon) != change->term || !background_pause(left_ms > 0 ? PAUSE_MS : 0)) {
            return error_not_leader(err, 0);
        }
        if (left_ms <= 0) {
            return STATUS_OK;
        }
    }
}

static int refresh(struct change *change, bool with_groups, struct error *err)
{
    arena_clear(&change->arena);
    change->hosts = ceph__list_members(&change->arena);
    if (pause_change(change, 0, err) != STATUS_OK) {
        return (int)err->code;
    }
    return with_groups ? ceph_state_read(&change->arena, &change->state, err)
                       : ceph_state_read_daemons(CEPH_COMMAND_MS, &change->arena, &change->state, err);
}

static bool is_online(const struct change *change, uint64_t member)
{
    const struct ceph_host *host = ceph_hosts_find(&change->hosts, member);
    return host != NULL && host->online;
}

static int send_patiently(const struct agent_route *route, const char *service, const char *method,
                          const ProtobufCMessage *request, ProtobufCMessage **response, struct error *err)
{
    const struct change *change = route->ud;
    const struct agent_route plain = to_agent_as_leader(route->member, route->arena, CALL_MS);
    const struct ceph_host *host = ceph_hosts_find(&change->hosts, route->member);
    for (int64_t end_ms = 0;;) {
        const int status = plain.send(&plain, service, method, request, response, err);
        end_ms = end_ms != 0 ? end_ms : time_mono_ms() + ABSENCE_MS;
        if (status == STATUS_OK || err->not_leader) {
            return status;
        }
        if ((status != STATUS_UNAVAILABLE && status != STATUS_UNKNOWN) || time_mono_ms() >= end_ms) {
            const struct error why = *err; /* UNKNOWN would start the operation again without end */
            return error_set(err, STATUS_FAILED_PRECONDITION, "%.64s: %.900s",
                             host != NULL ? host->name : "A former member", why.text);
        }
        if (pause_change(change, PAUSE_MS, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
}

static struct agent_route to_member(struct change *change, uint64_t member, struct arena *arena)
{
    return (struct agent_route){.send = send_patiently, .member = member, .arena = arena, .ud = change};
}

static bool gets_disk(const struct change *change, uint64_t member)
{
    bool found = false;
    for (size_t i = 0; i < change->task->n_add; i++) {
        found = found || change->task->add[i]->member == member;
    }
    return found;
}

/* ---- work on all members at once ---- */

struct round {
    struct change *change;
    int (*work)(struct round *round, const struct ceph_host *host, struct arena *arena, struct error *err);
    const CephAccess *access;
    const char *osd_uuid;
    struct error *results;
};

static void work_on_member(void *ud, size_t index, struct arena *arena)
{
    struct round *round = ud;
    struct error why = ERROR_INIT;
    if (round->work(round, &round->change->hosts.list[index], arena, &why) != STATUS_OK) {
        round->results[index] = why;
    }
}

static int run_round(struct round round, struct error *err)
{
    const size_t count = round.change->hosts.count;
    round.results = arena_alloc(&round.change->arena, (count + 1) * sizeof *round.results);
    members_each(count, work_on_member, &round);
    for (size_t i = 0; i < count; i++) {
        if (round.results[i].code != STATUS_OK) {
            *err = round.results[i];
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* A member that misses an update of the monitors catches up at its next start. */
static int configure_if_online(struct round *round, const struct ceph_host *host, struct arena *arena,
                               struct error *err)
{
    struct error why = ERROR_INIT;
    if (host->online && ceph_agent_configure(to_agent(host->id, arena, 0), round->access, NULL, &why) != STATUS_OK) {
        log_warn("ceph.configure", "member=%s error=\"%s\"", host->name, why.text);
    }
    return STATUS_OK;
}

static int configure_member(struct round *round, const struct ceph_host *host, struct arena *arena, struct error *err)
{
    return round->change->task->create_pool || gets_disk(round->change, host->id)
               ? ceph_agent_configure(to_member(round->change, host->id, arena), round->access, NULL, err)
               : configure_if_online(round, host, arena, err);
}

static int spread_configuration(struct change *change, struct error *err)
{
    CephAccess access;
    if (refresh(change, false, err) != STATUS_OK ||
        ceph__current_access(&change->state, &change->arena, &access, err) != STATUS_OK) {
        return (int)err->code;
    }
    return run_round((struct round){.change = change, .work = configure_member, .access = &access}, err);
}

/* ---- adding ---- */

static int bootstrap(struct change *change, struct error *err)
{
    Covey__Internal__V1__CephBootstrap request = COVEY__INTERNAL__V1__CEPH_BOOTSTRAP__INIT;
    CephAccess *access = NULL;
    if (change->task->first_member == 0 || ceph_is_managed()) {
        return STATUS_OK;
    }
    request.member = change->task->first_member;
    request.network = change->task->network;
    report(change, "Starting Ceph's first monitor");
    change->hosts = ceph__list_members(&change->arena);
    if (ceph_agent_bootstrap(to_member(change, request.member, &change->arena), &request, &access, err) != STATUS_OK) {
        return (int)err->code;
    }
    return ceph__configure_self(access, &change->arena, err);
}

/* Starts the monitor and the manager of a host that gets a disk, unless they work. Another host's manager is started
 * too, but only the status shows if that fails. */
static int repair_monitor(struct change *change, const struct ceph_host *host, struct error *err)
{
    const Covey__V1__Empty empty = COVEY__V1__EMPTY__INIT;
    const struct ceph_monitor *monitor = ceph_state_find_monitor(&change->state, host->id);
    struct error why = ERROR_INIT;
    if (monitor == NULL || (monitor->in_quorum && host->id == change->task->first_member)) { /* it has just started */
        return STATUS_OK;
    }
    if (gets_disk(change, host->id)) {
        return ceph_agent_start_monitor(to_member(change, host->id, &change->arena), &empty, NULL, err);
    }
    if (change->task->n_add > 0 && host->online && ceph_lacks_manager(&change->state, monitor) &&
        ceph_agent_start_monitor(to_agent_as_leader(host->id, &change->arena, CALL_MS), &empty, NULL, &why) !=
            STATUS_OK) {
        log_warn("ceph.manager", "member=%s error=\"%s\"", host->name, why.text);
    }
    return STATUS_OK;
}

/* One at a time, because each changes the majority. */
static int add_monitors(struct change *change, struct error *err)
{
    const Covey__V1__Empty empty = COVEY__V1__EMPTY__INIT;
    const struct ceph_host *chosen[CEPH_MONITORS];
    bool *gains = arena_alloc(&change->arena, (change->hosts.count + 1) * sizeof *gains);
    if (change->task->n_add > 0 && change->task->first_member == 0 &&
        ceph_state_read_managers(CEPH_COMMAND_MS, &change->arena, &change->state, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < change->hosts.count; i++) {
        gains[i] = gets_disk(change, change->hosts.list[i].id);
        change->hosts.list[i].online |= gains[i];
        if (repair_monitor(change, &change->hosts.list[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    const size_t count =
        ceph_choose_monitors(&change->hosts, &change->state, gains, change->task->leaving_member, chosen);
    for (size_t i = 0; i < count; i++) {
        report(change, arena_printf(&change->arena, "Starting Ceph's monitor on %s", chosen[i]->name));
        if (pause_change(change, 0, err) != STATUS_OK ||
            ceph_agent_start_monitor(to_member(change, chosen[i]->id, &change->arena), &empty, NULL, err) !=
                STATUS_OK) {
            return (int)err->code;
        }
        crash_point("ceph:monitor");
    }
    return count > 0 ? spread_configuration(change, err) : STATUS_OK;
}

static int start_osds(struct round *round, const struct ceph_host *host, struct arena *arena, struct error *err)
{
    const CephTask *task = round->change->task;
    for (size_t i = 0; i < task->n_add; i++) {
        Covey__Internal__V1__CephStartedOsd *osd = NULL;
        if (task->add[i]->member != host->id) {
            continue;
        }
        if (pause_change(round->change, 0, err) != STATUS_OK ||
            ceph_agent_start_osd(to_member(round->change, host->id, arena), task->add[i]->disk, &osd, err) !=
                STATUS_OK) {
            return (int)err->code;
        }
        round->change->started[i] = osd->id;
    }
    return STATUS_OK;
}

static int add_osds(struct change *change, struct error *err)
{
    for (size_t i = 0; i < change->task->n_add; i++) {
        if (ceph_hosts_find(&change->hosts, change->task->add[i]->member) == NULL) {
            return error_set(err, STATUS_FAILED_PRECONDITION, "A member that was to get a disk has left the cluster");
        }
    }
    if (change->task->n_add == 0) {
        return STATUS_OK;
    }
    report(change, "Starting Ceph's OSDs");
    if (run_round((struct round){.change = change, .work = start_osds}, err) != STATUS_OK) {
        return (int)err->code;
    }
    crash_point("ceph:booting");
    return STATUS_OK;
}

/* Returns the OSD on this disk of the task if it is up, and otherwise NULL. */
static const struct ceph_osd *running_osd(const struct change *change, size_t index)
{
    for (size_t i = 0; i < change->state.osd_count; i++) {
        if (change->state.osds[i].id == change->started[index] && change->state.osds[i].up) {
            return &change->state.osds[i];
        }
    }
    return NULL;
}

/* The OSDs have had the time of the monitors' elections to start. All must be up at once, because a removal may count
 * on them. */
static int await_osds(struct change *change, struct error *err)
{
    const int64_t begun_ms = time_mono_ms();
    for (int64_t pause_ms = 0; change->task->n_add > 0; pause_ms = 1 + (time_mono_ms() - begun_ms) / OSD_POLL_SHARE) {
        if (pause_change(change, pause_ms, err) != STATUS_OK || refresh(change, false, err) != STATUS_OK) {
            return (int)err->code;
        }
        size_t late = 0;
        while (late < change->task->n_add && running_osd(change, late) != NULL) {
            late++;
        }
        if (late == change->task->n_add) {
            break;
        }
        const struct ceph_host *host = ceph_hosts_find(&change->hosts, change->task->add[late]->member);
        const char *name = host != NULL ? host->name : "A former member";
        const int id = change->started[late];
        if (time_mono_ms() - begun_ms >= OSD_UP_MS) {
            return error_set(err, STATUS_FAILED_PRECONDITION,
                             "%.64s: osd.%d has not started; see \"journalctl -u ceph-osd@%d\" there", name, id, id);
        }
        report(change, arena_printf(&change->arena, "%s: waiting until osd.%d has started", name, id));
    }
    crash_point("ceph:osds");
    return STATUS_OK;
}

/* A weight of 0 moves the data once. Marking the OSD out would move it again when the OSD is deleted. */
static int set_weight(struct change *change, const struct ceph_osd *osd, bool drain, struct error *err)
{
    if (str_empty(osd->host) || osd->weighted != drain) {
        return STATUS_OK;
    }
    return CEPH_COMMAND(err, "osd", "crush", "reweight", arena_printf(&change->arena, "osd.%d", osd->id),
                        arena_printf(&change->arena, "%.5f", drain ? 0 : (double)osd->size / TIB));
}

/* A disk that was an OSD before this change, and so has no identity, may be left from a removal that has failed. */
static int resume_osds(struct change *change, struct error *err)
{
    for (size_t i = 0; i < change->task->n_add; i++) {
        const struct ceph_osd *osd = running_osd(change, i);
        covey_assert(osd != NULL);
        if (str_empty(change->task->add[i]->disk->identity) &&
            (set_weight(change, osd, false, err) != STATUS_OK ||
             (!osd->in && CEPH_COMMAND(err, "osd", "in", arena_printf(&change->arena, "%d", osd->id)) != STATUS_OK))) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int provide_pool(struct change *change, struct error *err)
{
    const CephTask *task = change->task;
    const size_t staying = change->state.osd_count > task->n_remove ? change->state.osd_count - task->n_remove : 0;
    const int64_t groups = ceph_groups_for(staying), present = change->state.pool_groups;
    if (task->create_pool) {
        report(change, "Creating the storage pool");
        if (ceph__create_pool(groups, &change->arena, err) != STATUS_OK) {
            return error_prefix(err, "Failed to create the storage pool");
        }
        return task->default_pool ? ceph__use_pool_by_default(&change->arena, err) : STATUS_OK;
    }
    if (task->n_add == 0 || present == 0 || groups < GROUP_GROWTH * present) {
        return STATUS_OK;
    }
    return CEPH_COMMAND(err, "osd", "pool", "set", CEPH_POOL, "pg_num",
                        arena_printf(&change->arena, "%" PRId64, groups));
}

/* Every monitor has a metadata server beside it. One that does not start fails only the change that has asked for
 * CephFS; the status shows it in any case. */
static int provide_cephfs(struct change *change, struct error *err)
{
    const Covey__V1__Empty empty = COVEY__V1__EMPTY__INIT;
    const bool creates = change->task->create_cephfs;
    if (!creates && !change->state.has_cephfs) {
        return STATUS_OK;
    }
    if (refresh(change, false, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < change->state.monitor_count; i++) {
        const struct ceph_monitor *monitor = &change->state.monitors[i];
        struct error why = ERROR_INIT;
        if (!monitor->in_quorum || !is_online(change, monitor->member) ||
            monitor->member == change->task->leaving_member ||
            ceph_state_find_metadata_server(&change->state, monitor->member) != NULL) {
            continue;
        }
        report(change, "Starting Ceph's metadata servers");
        if (ceph_agent_start_metadata_server(to_member(change, monitor->member, &change->arena), &empty, NULL, &why) ==
            STATUS_OK) {
            continue;
        }
        if (creates || why.not_leader || why.code == STATUS_CANCELLED) {
            *err = why;
            return (int)err->code;
        }
        log_warn("ceph.metadata_server", "host=%s error=\"%s\"", monitor->name, why.text);
    }
    if (!creates) {
        return STATUS_OK;
    }
    report(change, "Creating the storage pool"); /* its two OSD pools together get as many groups as the first */
    return ceph__create_cephfs_pool(ceph_groups_for(change->state.osd_count) / 2, &change->arena, err) == STATUS_OK
               ? STATUS_OK
               : error_prefix(err, "Failed to create the storage pool");
}

/* ---- removing ---- */

/* NULL once it has been removed. */
static const struct ceph_osd *leaving_osd(const struct change *change, size_t index)
{
    return ceph_state_find_osd(&change->state, change->task->remove[index]->uuid);
}

static int set_leaving_weights(struct change *change, bool drain, struct error *err)
{
    for (size_t i = 0; i < change->task->n_remove; i++) {
        const struct ceph_osd *osd = leaving_osd(change, i);
        if (osd != NULL && set_weight(change, osd, drain, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* Ceph never calls an OSD that is down safe to destroy while three hosts lack its copy, so for such an OSD it is enough
 * that every group serves without it. */
static bool may_destroy(struct change *change)
{
    const struct ceph_state *state = &change->state;
    bool *lost = arena_alloc(&change->arena, (state->osd_count + 1) * sizeof *lost);
    const char **argv = (const char **)arena_alloc(&change->arena, (change->task->n_remove + 4) * sizeof *argv);
    size_t words = 0, held = 0;
    argv[words++] = "ceph";
    argv[words++] = "osd";
    argv[words++] = "safe-to-destroy";
    const size_t first_osd = words;
    for (size_t i = 0; i < change->task->n_remove; i++) {
        const struct ceph_osd *osd = leaving_osd(change, i);
        if (osd != NULL) {
            lost[osd - state->osds] = true;
        }
        if (osd != NULL && osd->up) {
            argv[words++] = arena_printf(&change->arena, "%d", osd->id);
        }
    }
    for (size_t i = 0; i < state->group_count; i++) {
        for (size_t k = 0; k < state->groups[i].acting_count; k++) {
            held += lost[state->groups[i].acting[k] - state->osds];
        }
    }
    report(change, arena_printf(&change->arena,
                                "Waiting until Ceph no longer needs the OSDs: %zu placement groups to move", held));
    return state->groups_known && held == 0 && ceph_state_stalled_groups(state, lost) == 0 &&
           (words == first_osd || ceph_tool_ask(argv, ERROR_IGNORED) == STATUS_OK);
}

/* Copying terabytes has no useful time limit. */
static int drain(struct change *change, struct error *err)
{
    if (set_leaving_weights(change, true, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (int64_t pause_ms = PAUSE_MS; refresh(change, true, ERROR_IGNORED) != STATUS_OK || !may_destroy(change);) {
        if (pause_change(change, pause_ms, err) != STATUS_OK) {
            return (int)err->code;
        }
        pause_ms = pause_ms < DRAIN_POLL_MS_MAX ? pause_ms + PAUSE_MS : pause_ms;
    }
    return STATUS_OK;
}

static int retire(struct change *change, uint64_t member, const char *osd_uuid, struct error *err)
{
    Covey__Internal__V1__CephRetirement request = COVEY__INTERNAL__V1__CEPH_RETIREMENT__INIT;
    request.osd_uuid = osd_uuid != NULL ? (char *)osd_uuid : "";
    request.all = osd_uuid == NULL;
    return ceph_agent_retire(to_member(change, member, &change->arena), &request, NULL, err);
}

/* For an OSD that has never started, whose host Ceph does not know. A member that misses this catches up at its next
 * start. */
static int retire_if_present(struct round *round, const struct ceph_host *host, struct arena *arena, struct error *err)
{
    Covey__Internal__V1__CephRetirement request = COVEY__INTERNAL__V1__CEPH_RETIREMENT__INIT;
    struct error why = ERROR_INIT;
    request.osd_uuid = (char *)round->osd_uuid;
    if (host->online && attach_member_ready(host->id) &&
        ceph_agent_retire(to_agent_as_leader(host->id, arena, CEPH_COMMAND_MS), &request, NULL, &why) != STATUS_OK) {
        log_warn("ceph.retire", "member=%s error=\"%s\"", host->name, why.text);
    }
    return STATUS_OK;
}

static int remove_osds(struct change *change, struct error *err)
{
    if (change->task->n_remove > 0 && drain(change, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < change->task->n_remove; i++) {
        const struct ceph_osd *osd = leaving_osd(change, i);
        if (osd == NULL) {
            continue;
        }
        const char *id = arena_printf(&change->arena, "%d", osd->id);
        /* A host that has just died still counts as online, and must not be waited for. */
        const bool reachable = osd->up || (is_online(change, osd->member) && attach_member_ready(osd->member));
        const struct round everywhere = {.change = change, .work = retire_if_present, .osd_uuid = osd->uuid};
        if ((reachable && retire(change, osd->member, osd->uuid, err) != STATUS_OK) ||
            (str_empty(osd->host) && run_round(everywhere, err) != STATUS_OK) ||
            CEPH_COMMAND(err, "osd", "down", id) != STATUS_OK ||
            CEPH_COMMAND(err, "osd", "purge", id, "--yes-i-really-mean-it") != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* Without its key, the server may be unable to report its stop, and CephFS would wait a minute for a standby.
 * Ceph 18 asks for a confirmation if a server has a health warning, but Ceph 16 does not know that option. */
static int fail_metadata_server(const char *server, struct error *err)
{
    struct error why = ERROR_INIT;
    if (CEPH_COMMAND(&why, "mds", "fail", server) == STATUS_OK ||
        CEPH_COMMAND(err, "mds", "fail", server, "--yes-i-really-mean-it") == STATUS_OK) {
        return STATUS_OK;
    }
    return error_prefix(err, "Failed to hand CephFS over to a standby: %.400s; with a confirmation", why.text);
}

/* Those of the manager and the metadata server. A missing key is no error for Ceph. */
static int revoke_keys(struct change *change, const char *host, struct error *err)
{
    if (CEPH_COMMAND(err, "auth", "rm", arena_printf(&change->arena, "mgr.%s", host)) != STATUS_OK) {
        return (int)err->code;
    }
    if (!change->state.has_cephfs) {
        return STATUS_OK;
    }
    const char *server = arena_printf(&change->arena, CEPH_METADATA_SERVER "%s", host);
    if (CEPH_COMMAND(err, "auth", "rm", arena_printf(&change->arena, "mds.%s", server)) != STATUS_OK) {
        return (int)err->code;
    }
    const bool is_up = ceph_state_find_metadata_server(&change->state, change->task->leaving_member) != NULL;
    return is_up ? fail_metadata_server(server, err) : STATUS_OK;
}

/* The removal renumbers the other monitors, and `ceph` may then hang although its command has taken effect. After a
 * failure, Ceph's list of monitors therefore decides. */
static int remove_monitor(struct change *change, const struct ceph_monitor *monitor, struct error *err)
{
    struct error why = ERROR_INIT;
    struct ceph_state after = {0};
    if (CEPH_COMMAND(&why, "mon", "rm", monitor->name) == STATUS_OK) {
        return STATUS_OK;
    }
    if (ceph_state_read_daemons(CEPH_COMMAND_MS, &change->arena, &after, ERROR_IGNORED) == STATUS_OK &&
        ceph_state_find_monitor(&after, monitor->member) == NULL) {
        return STATUS_OK;
    }
    *err = why;
    return error_prefix(err, "Ceph has not confirmed the removal of the monitor %s", monitor->name);
}

/* Removes what Ceph has under the host's names. Its keys can outlast its monitor, which the administrator may have
 * removed, or a new monitor with the same address may have replaced. */
static int forget_host(struct change *change, struct error *err)
{
    const uint64_t member = change->task->leaving_member;
    const struct ceph_monitor *monitor = ceph_state_find_monitor(&change->state, member);
    for (size_t i = 0; i < change->state.bucket_count; i++) {
        const char *bucket = change->state.buckets[i];
        if (ceph_host_member(bucket) == member && ((monitor == NULL && revoke_keys(change, bucket, err) != STATUS_OK) ||
                                                   CEPH_COMMAND(err, "osd", "crush", "rm", bucket) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    if (monitor == NULL) {
        return STATUS_OK;
    }
    if (!ceph_quorum_survives_removal(&change->state, member, 0)) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "The monitor %s stays, because the others would have no quorum", monitor->name);
    }
    if (revoke_keys(change, monitor->name, err) != STATUS_OK) {
        return (int)err->code;
    }
    return remove_monitor(change, monitor, err);
}

static int remove_host(struct change *change, struct error *err)
{
    const uint64_t member = change->task->leaving_member;
    if (member == 0) {
        return STATUS_OK;
    }
    report(change, "Removing the host from Ceph");
    if (refresh(change, false, err) != STATUS_OK || forget_host(change, err) != STATUS_OK ||
        spread_configuration(change, err) != STATUS_OK) {
        return (int)err->code;
    }
    return is_online(change, member) && attach_member_ready(member) ? retire(change, member, NULL, err) : STATUS_OK;
}

/* After a failure in any step, because a former leader may have come further. The members must learn of the monitors
 * that were added, and a cancellation gives the OSDs their data back. */
static void clean_up(struct change *change, bool cancelled)
{
    CephAccess access;
    const bool ends_drain = cancelled && change->task->n_remove > 0;
    if (!ceph_is_managed() || ceph_state_read_daemons(ends_drain ? CEPH_COMMAND_MS : CEPH_QUERY_MS, &change->arena,
                                                      &change->state, ERROR_IGNORED) != STATUS_OK) {
        return;
    }
    if (ends_drain) {
        (void)set_leaving_weights(change, false, ERROR_IGNORED); /* the status shows an OSD that keeps draining */
    }
    change->hosts = ceph__list_members(&change->arena);
    if (ceph__current_access(&change->state, &change->arena, &access, ERROR_IGNORED) == STATUS_OK) {
        const struct round round = {.change = change, .work = configure_if_online, .access = &access};
        (void)run_round(round, ERROR_IGNORED); /* it logs its failures */
    }
}

static int run_change(struct op *op, struct error *err)
{
    static int (*const steps[])(struct change * change, struct error * err) = {
        bootstrap,   spread_configuration, add_osds,       add_monitors, await_osds,
        resume_osds, provide_pool,         provide_cephfs, remove_osds,  remove_host};
    struct change change = {.op = op, .term = daemon_leading_term(the_daemon)};
    change.task = (const CephTask *)op_request(op, &covey__internal__v1__ceph_task__descriptor, err);
    if (change.task == NULL) {
        return (int)err->code;
    }
    int status = STATUS_OK;
    arena_init(&change.arena);
    change.started = xcalloc(change.task->n_add + 1, sizeof *change.started);
    for (size_t i = 0; i < countof(steps) && status == STATUS_OK; i++) {
        status = steps[i](&change, err);
    }
    if (status != STATUS_OK && !err->not_leader) {
        clean_up(&change, status == STATUS_CANCELLED);
    }
    arena_clear(&change.arena);
    free(change.started);
    return status;
}

const struct op_kind ceph__change_kind = {.type = KIND_CEPH_CHANGE,
                                          .description = "Changing Ceph",
                                          .class = OP_TASK,
                                          .may_cancel = true,
                                          .ends_at_stop = true,
                                          .run = run_change};
