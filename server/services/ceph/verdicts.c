/* Whether Ceph serves, now and without some of its hosts; see plan.h. */
#include "plan.h"

#include "server/agent/storage/drivers/ceph_health.h"

/* ---- now ---- */

/* Sets only the fields about an outage. */
static struct ceph_verdict find_outage(const struct ceph_state *state, bool use_cephfs, struct arena *arena)
{
    const size_t stalled = ceph_state_stalled_groups(state, NULL);
    if (state->full) {
        return (struct ceph_verdict){.outage = "a disk is full, so all writes wait", .outage_fix = CEPH_FULL_FIX};
    }
    if (state->over_quota) {
        return (struct ceph_verdict){.outage = "the OSD pool " CEPH_POOL " has reached its quota",
                                     .outage_fix = CEPH_QUOTA_FIX};
    }
    if (state->paused) {
        return (struct ceph_verdict){.outage = "reads or writes are paused", .outage_fix = CEPH_PAUSE_FIX};
    }
    if (stalled > 0) {
        return (struct ceph_verdict){.outage = arena_printf(arena, "%zu of its %zu placement groups are not serving",
                                                            stalled, state->group_count)};
    }
    const bool lacks_cephfs = ceph_state_cephfs_is_stalled(state) || (state->has_lost_cephfs && use_cephfs);
    return (struct ceph_verdict){.outage = lacks_cephfs ? "CephFS has no active metadata server" : NULL,
                                 .serves_rbd = true};
}

/* An OSD that is out has been replaced by copies elsewhere, unless groups are incomplete. */
static const char *find_stopped_daemon(const struct ceph_state *state, const struct ceph_hosts *hosts,
                                       struct arena *arena)
{
    for (size_t i = 0; i < state->monitor_count; i++) {
        if (!state->monitors[i].in_quorum) {
            return arena_printf(arena, "Ceph's monitor on %s is down", ceph_hosts_name(hosts, state->monitors[i].name));
        }
    }
    for (size_t i = 0; i < state->osd_count; i++) {
        if (!state->osds[i].up && state->osds[i].in && state->osds[i].weighted) {
            return arena_printf(arena, "Ceph's osd.%d on %s is down", state->osds[i].id,
                                ceph_hosts_name(hosts, state->osds[i].host));
        }
    }
    for (size_t i = 0; i < state->monitor_count; i++) {
        if (ceph_lacks_manager(state, &state->monitors[i])) {
            return arena_printf(arena, "Ceph's manager on %s is down", ceph_hosts_name(hosts, state->monitors[i].name));
        }
    }
    return state->has_cephfs && state->metadata_server_count < 2 ? "CephFS lacks an active metadata server or a standby"
                                                                 : NULL;
}

static const char *find_obstacle(const struct ceph_state *state, const struct ceph_hosts *hosts, const char *outage,
                                 struct arena *arena)
{
    const char *daemon = find_stopped_daemon(state, hosts, arena);
    if (daemon != NULL) {
        return daemon;
    }
    if (outage != NULL) {
        return arena_printf(arena, "Ceph does not serve: %s", outage);
    }
    if (!state->groups_known) {
        return "no manager of Ceph reports the state of the data";
    }
    if (ceph_has_unwatched_osds(state, hosts)) {
        return "Ceph cannot tell whether its OSDs run";
    }
    if (state->monitor_count < CEPH_MONITORS) {
        return "Ceph has fewer than three monitors";
    }
    return ceph_state_incomplete_groups(state) > 0 ? "some of Ceph's data lacks a copy" : NULL;
}

struct ceph_verdict ceph_judge(const struct ceph_state *state, const struct ceph_hosts *hosts, struct arena *arena)
{
    struct ceph_verdict verdict = find_outage(state, hosts->use_cephfs, arena);
    verdict.obstacle = find_obstacle(state, hosts, verdict.outage, arena);
    verdict.fault_count = ceph_list_faults(state, hosts, arena, &verdict.faults);
    if (verdict.outage != NULL) {
        verdict.health = CEPH_UNAVAILABLE;
    } else if (!state->groups_known || ceph_has_unwatched_osds(state, hosts)) {
        verdict.health = CEPH_UNKNOWN;
    } else {
        verdict.health = verdict.fault_count > 0 || verdict.obstacle != NULL ? CEPH_DEGRADED : CEPH_HEALTHY;
    }
    return verdict;
}

/* ---- without some hosts ---- */

static bool is_among(uint64_t member, const uint64_t *members, size_t count)
{
    bool found = false;
    for (size_t i = 0; i < count; i++) {
        found = found || members[i] == member;
    }
    return found;
}

const char *ceph_outage_without(const struct ceph_state *state, const uint64_t *members, size_t count,
                                struct arena *arena)
{
    bool *lost = arena_alloc(arena, (state->osd_count + 1) * sizeof *lost), any = false;
    size_t monitors = 0;
    for (size_t i = 0; i < state->monitor_count; i++) {
        monitors += state->monitors[i].in_quorum && !is_among(state->monitors[i].member, members, count);
    }
    if (2 * monitors <= state->monitor_count) {
        return arena_printf(arena, "only %zu of its %zu monitors would be left", monitors, state->monitor_count);
    }
    const char *outage = find_outage(state, false, arena).outage;
    if (outage != NULL) {
        return outage;
    }
    size_t servers = 0;
    for (size_t i = 0; i < state->metadata_server_count; i++) {
        servers += !is_among(state->metadata_servers[i].member, members, count);
    }
    if (state->has_cephfs && servers == 0) {
        return "CephFS would have no metadata server";
    }
    for (size_t i = 0; i < state->osd_count; i++) {
        lost[i] = is_among(state->osds[i].member, members, count);
        any = any || (lost[i] && state->osds[i].up);
    }
    if (any && !state->groups_known) {
        return "no manager reports whether enough copies would be left";
    }
    const size_t stalled = ceph_state_stalled_groups(state, lost);
    return stalled == 0 ? NULL
                        : arena_printf(arena, "%zu of its %zu placement groups would have too few copies", stalled,
                                       state->group_count);
}

const struct ceph_host *ceph_find_awaited_member(const struct ceph_hosts *hosts, const enum ceph_shutdown_phase *phases,
                                                 uint64_t self, bool is_young)
{
    for (size_t i = 0; i < hosts->count; i++) {
        const bool may_begin = is_young && phases[i] == CEPH_NO_SHUTDOWN && hosts->list[i].online;
        if (hosts->list[i].id != self && (phases[i] == CEPH_STOPS_INSTANCES || may_begin)) {
            return &hosts->list[i];
        }
    }
    return NULL;
}
