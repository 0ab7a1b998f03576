/* What Ceph's state means for the status, the doctor, maintenance and forecasts; see plan.h. */
#include "plan.h"

const struct ceph_host *ceph_hosts_find(const struct ceph_hosts *hosts, uint64_t member)
{
    for (size_t i = 0; i < hosts->count && member != 0; i++) {
        if (hosts->list[i].id == member) {
            return &hosts->list[i];
        }
    }
    return NULL;
}

bool ceph_has_daemons(const struct ceph_state *state, uint64_t member)
{
    bool found = ceph_state_find_monitor(state, member) != NULL;
    for (size_t i = 0; i < state->osd_count && member != 0; i++) {
        found = found || state->osds[i].member == member;
    }
    return found;
}

/* The member's name, or else Ceph's name for the host. */
static const char *name_of(const struct ceph_hosts *hosts, const char *ceph_name)
{
    const struct ceph_host *host = ceph_hosts_find(hosts, ceph_host_member(ceph_name));
    return host != NULL ? host->name : ceph_name;
}

/* ---- faults ---- */

struct faults {
    const struct ceph_hosts *hosts;
    struct arena *arena;
    struct ceph_fault *list;
    size_t count;
};

static void add_fault(struct faults *faults, const char *part, const char *cause, const char *fix)
{
    for (size_t i = 0; i < faults->count; i++) {
        if (str_eq(faults->list[i].part, part)) {
            return;
        }
    }
    faults->list = arena_grow(faults->arena, faults->list, faults->count, sizeof *faults->list);
    faults->list[faults->count++] = (struct ceph_fault){part, cause, fix};
}

/* For a daemon that is down. Returns false if its host is online, so that the fault is the daemon's own. */
static bool add_absent_host(struct faults *faults, const char *ceph_name)
{
    const struct ceph_host *host = ceph_hosts_find(faults->hosts, ceph_host_member(ceph_name));
    const char *name = name_of(faults->hosts, ceph_name);
    if (host != NULL && host->online) {
        return false;
    }
    add_fault(faults, ceph_name, arena_printf(faults->arena, "Ceph's daemons on %s are down.", name),
              arena_printf(faults->arena, "Start the host. If it is lost for good, run \"covey ceph remove-host %s\".",
                           name));
    return true;
}

static void add_osd_fault(struct faults *faults, const struct ceph_osd *osd)
{
    struct arena *arena = faults->arena;
    const char *name = arena_printf(arena, "osd.%d", osd->id);
    if (str_empty(osd->host)) {
        add_fault(faults, name, arena_printf(arena, "Ceph's %s has never started.", name),
                  arena_printf(arena,
                               "Unless \"covey ceph add\" is still running, repeat it or run \"covey ceph remove %s\".",
                               name));
    } else if (!add_absent_host(faults, osd->host)) {
        add_fault(faults, name,
                  arena_printf(arena, "Ceph's %s on %s is down; its disk was %s.", name,
                               name_of(faults->hosts, osd->host), osd->disk),
                  arena_printf(arena,
                               "See \"journalctl -u ceph-osd@%d\" there. If the disk has failed, run \"covey ceph "
                               "replace %s NEW-DISK\".",
                               osd->id, name));
    }
}

static size_t count_hosts_with_disks(const struct ceph_state *state)
{
    const char *seen[CEPH_COPIES] = {NULL};
    size_t count = 0;
    for (size_t i = 0; i < state->osd_count && count < CEPH_COPIES; i++) {
        size_t k = 0;
        while (k < count && !str_eq(seen[k], state->osds[i].host)) {
            k++;
        }
        if (k == count && state->osds[i].weighted) {
            seen[count++] = state->osds[i].host;
        }
    }
    return count;
}

static bool lacks_metadata_server(const struct ceph_state *state, const struct ceph_monitor *monitor)
{
    return state->has_cephfs && ceph_state_find_metadata_server(state, monitor->member) == NULL;
}

size_t ceph_list_faults(const struct ceph_state *state, const struct ceph_hosts *hosts, struct arena *arena,
                        struct ceph_fault **out)
{
    struct faults faults = {.hosts = hosts, .arena = arena};
    const size_t with_disks = count_hosts_with_disks(state);
    for (size_t i = 0; i < state->osd_count; i++) {
        if (!state->osds[i].up) {
            add_osd_fault(&faults, &state->osds[i]);
        }
    }
    for (size_t i = 0; i < state->monitor_count; i++) {
        const char *name = state->monitors[i].name;
        if (!state->monitors[i].in_quorum && !add_absent_host(&faults, name)) {
            add_fault(&faults, arena_printf(arena, "mon.%s", name),
                      arena_printf(arena, "Ceph's monitor on %s is down.", name_of(hosts, name)),
                      arena_printf(arena, "See \"journalctl -u ceph-mon@%s\" there.", name));
        }
        if (lacks_metadata_server(state, &state->monitors[i]) && !add_absent_host(&faults, name)) {
            add_fault(&faults, arena_printf(arena, "mds.%s", name),
                      arena_printf(arena, "Ceph's metadata server on %s is down.", name_of(hosts, name)),
                      arena_printf(arena,
                                   "See \"journalctl -u ceph-mds@" CEPH_METADATA_SERVER
                                   "%s\" there; \"covey ceph add-cephfs\" starts it again.",
                                   name));
        }
    }
    if (with_disks < CEPH_COPIES) {
        add_fault(&faults, "hosts",
                  arena_printf(arena, "Ceph has disks on %zu host%s, so it cannot survive the loss of a host.",
                               with_disks, with_disks == 1 ? "" : "s"),
                  "Run \"covey ceph add MEMBER=DISK\" until three members have a disk.");
    } else if (state->monitor_count < CEPH_MONITORS) {
        add_fault(&faults, "hosts",
                  arena_printf(arena, "Ceph has %zu monitor%s, so it cannot survive the loss of a host.",
                               state->monitor_count, state->monitor_count == 1 ? "" : "s"),
                  "Run \"covey ceph add MEMBER=DISK\" with one of Ceph's disks, which starts the missing monitors.");
    }
    *out = faults.list;
    return faults.count;
}

/* ---- the status ---- */

static void describe_daemons(const struct ceph_state *state, const struct ceph_hosts *hosts, struct arena *arena,
                             Covey__V1__CephStatus *status)
{
    status->monitors = (Covey__V1__CephMonitor **)arena_alloc(arena, (state->monitor_count + 1) * sizeof(void *));
    status->osds = (Covey__V1__CephOsd **)arena_alloc(arena, (state->osd_count + 1) * sizeof(void *));
    for (size_t i = 0; i < state->monitor_count; i++) {
        Covey__V1__CephMonitor *shown = status->monitors[status->n_monitors++] = arena_alloc(arena, sizeof *shown);
        covey__v1__ceph_monitor__init(shown);
        shown->member = (char *)name_of(hosts, state->monitors[i].name);
        shown->address = (char *)state->monitors[i].address;
        shown->state = state->monitors[i].in_quorum ? "Online" : "Offline";
    }
    for (size_t i = 0; i < state->osd_count; i++) {
        const struct ceph_osd *osd = &state->osds[i];
        Covey__V1__CephOsd *shown = status->osds[status->n_osds++] = arena_alloc(arena, sizeof *shown);
        covey__v1__ceph_osd__init(shown);
        shown->name = arena_printf(arena, "osd.%d", osd->id);
        shown->member = (char *)name_of(hosts, osd->host);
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
        shown->member = (char *)name_of(hosts, state->monitors[i].name);
        shown->state = server == NULL    ? "Offline"
                       : server->active  ? "Active"
                       : server->standby ? "Standby"
                                         : "Starting";
        status->metadata_servers[status->n_metadata_servers++] = shown;
    }
}

Covey__V1__CephStatus *ceph_describe(const struct ceph_state *state, const struct ceph_hosts *hosts,
                                     struct arena *arena)
{
    Covey__V1__CephStatus *status = arena_alloc(arena, sizeof *status);
    struct ceph_fault *faults = NULL;
    const size_t count = ceph_list_faults(state, hosts, arena, &faults);
    covey__v1__ceph_status__init(status);
    status->faults = (Covey__V1__CephFault **)arena_alloc(arena, (count + 1) * sizeof(void *));
    for (size_t i = 0; i < count; i++) {
        Covey__V1__CephFault *shown = status->faults[status->n_faults++] = arena_alloc(arena, sizeof *shown);
        covey__v1__ceph_fault__init(shown);
        shown->cause = (char *)faults[i].cause;
        shown->fix = (char *)faults[i].fix;
    }
    status->health_checks = (char **)state->checks;
    status->n_health_checks = state->check_count;
    describe_daemons(state, hosts, arena, status);
    describe_metadata_servers(state, hosts, arena, status);
    status->state = state->blocked || ceph_state_cephfs_is_stalled(state) || ceph_state_stalled_groups(state, NULL) > 0
                        ? "Unavailable"
                    : !state->groups_known                                 ? "Unknown"
                    : count > 0 || ceph_state_incomplete_groups(state) > 0 ? "Degraded"
                                                                           : "Healthy";
    return status;
}

/* ---- losing hosts ---- */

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
    size_t servers = 0;
    for (size_t i = 0; i < state->metadata_server_count; i++) {
        servers += !is_among(state->metadata_servers[i].member, members, count);
    }
    if (state->has_cephfs && servers == 0 && state->metadata_server_count > 0) {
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

/* An OSD that is out has been replaced by copies elsewhere, unless groups are incomplete. */
const char *ceph_unrecovered(const struct ceph_state *state, const struct ceph_hosts *hosts, struct arena *arena)
{
    for (size_t i = 0; i < state->monitor_count; i++) {
        if (!state->monitors[i].in_quorum) {
            return arena_printf(arena, "Ceph's monitor on %s is down", name_of(hosts, state->monitors[i].name));
        }
    }
    for (size_t i = 0; i < state->osd_count; i++) {
        if (!state->osds[i].up && state->osds[i].in && state->osds[i].weighted) {
            return arena_printf(arena, "Ceph's osd.%d on %s is down", state->osds[i].id,
                                name_of(hosts, state->osds[i].host));
        }
    }
    if (ceph_state_cephfs_is_stalled(state) || (state->has_cephfs && state->metadata_server_count < 2)) {
        return "CephFS lacks an active metadata server or a standby";
    }
    if (!state->groups_known) {
        return "no manager of Ceph reports the state of the data";
    }
    if (state->monitor_count < CEPH_MONITORS) {
        return "Ceph has fewer than three monitors";
    }
    return ceph_state_incomplete_groups(state) > 0 ? "some of Ceph's data lacks a copy" : NULL;
}
