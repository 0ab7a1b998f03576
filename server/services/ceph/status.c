/* Ceph's state and verdict as the API shows them; see plan.h. */
#include "plan.h"
#include "server/model/advice.h"

static void describe_daemons(const struct ceph_state *state, const struct ceph_hosts *hosts, struct arena *arena,
                             Covey__V1__CephStatus *status)
{
    status->monitors = (Covey__V1__CephMonitor **)arena_alloc(arena, (state->monitor_count + 1) * sizeof(void *));
    status->osds = (Covey__V1__CephOsd **)arena_alloc(arena, (state->osd_count + 1) * sizeof(void *));
    for (size_t i = 0; i < state->monitor_count; i++) {
        Covey__V1__CephMonitor *shown = status->monitors[status->n_monitors++] = arena_alloc(arena, sizeof *shown);
        covey__v1__ceph_monitor__init(shown);
        shown->member = (char *)ceph_hosts_name(hosts, state->monitors[i].name);
        shown->address = (char *)state->monitors[i].address;
        shown->state = state->monitors[i].in_quorum ? "Online" : "Offline";
    }
    for (size_t i = 0; i < state->osd_count; i++) {
        const struct ceph_osd *osd = &state->osds[i];
        Covey__V1__CephOsd *shown = status->osds[status->n_osds++] = arena_alloc(arena, sizeof *shown);
        covey__v1__ceph_osd__init(shown);
        shown->name = arena_printf(arena, "osd.%d", osd->id);
        shown->member = (char *)ceph_hosts_name(hosts, osd->host);
        shown->disk = (char *)osd->disk;
        shown->state = !osd->up ? "Offline" : osd->in && osd->weighted ? "Online" : "Draining";
        shown->size = osd->size;
        shown->used = osd->used_bytes;
    }
}

static void describe_metadata_servers(const struct ceph_state *state, const struct ceph_hosts *hosts,
                                      struct arena *arena, Covey__V1__CephStatus *status)
{
    status->metadata_servers =
        (Covey__V1__CephMetadataServer **)arena_alloc(arena, (state->monitor_count + 1) * sizeof(void *));
    for (size_t i = 0; i < state->monitor_count && state->has_cephfs; i++) {
        const struct ceph_metadata_server *server = ceph_state_find_metadata_server(state, state->monitors[i].member);
        Covey__V1__CephMetadataServer *shown = arena_alloc(arena, sizeof *shown);
        covey__v1__ceph_metadata_server__init(shown);
        shown->member = (char *)ceph_hosts_name(hosts, state->monitors[i].name);
        shown->state = server == NULL    ? "Offline"
                       : server->active  ? "Active"
                       : server->standby ? "Standby"
                                         : "Starting";
        status->metadata_servers[status->n_metadata_servers++] = shown;
    }
}

static void describe_fault(const char *cause, const char *fix, struct arena *arena, Covey__V1__CephStatus *status)
{
    Covey__V1__CephFault *shown = status->faults[status->n_faults++] = arena_alloc(arena, sizeof *shown);
    covey__v1__ceph_fault__init(shown);
    shown->cause = (char *)cause;
    shown->fix = (char *)fix;
}

Covey__V1__CephStatus *ceph_describe(const struct ceph_state *state, const struct ceph_hosts *hosts,
                                     struct arena *arena)
{
    static char *const names[] = {[CEPH_HEALTHY] = "Healthy",
                                  [CEPH_DEGRADED] = "Degraded",
                                  [CEPH_UNAVAILABLE] = "Unavailable",
                                  [CEPH_UNKNOWN] = "Unknown"};
    const struct ceph_verdict verdict = ceph_judge(state, hosts, arena);
    Covey__V1__CephStatus *status = arena_alloc(arena, sizeof *status);
    covey__v1__ceph_status__init(status);
    status->state = names[verdict.health];
    status->faults = (Covey__V1__CephFault **)arena_alloc(arena, (verdict.fault_count + 2) * sizeof(void *));
    if (verdict.outage_fix != NULL) {
        describe_fault(arena_printf(arena, "Ceph does not serve: %s.", verdict.outage), verdict.outage_fix, arena,
                       status);
    }
    for (size_t i = 0; i < verdict.fault_count; i++) {
        describe_fault(verdict.faults[i].cause, advice_text(verdict.faults[i].advice, arena), arena, status);
    }
    status->health_checks = (char **)state->checks;
    status->n_health_checks = state->check_count;
    describe_daemons(state, hosts, arena, status);
    describe_metadata_servers(state, hosts, arena, status);
    return status;
}
