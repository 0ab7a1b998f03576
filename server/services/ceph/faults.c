/* What is wrong with Ceph's daemons, and how to repair it; see plan.h. */
#include "plan.h"

#include "server/model/advice.h"
#include "server/model/conditions.h"

enum {
    REPORTERS = 2,      /* Ceph marks an OSD down when this many hosts miss it, or else after 15 minutes */
    WORKING_COPIES = 2, /* with fewer, a placement group stops serving */
};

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

const char *ceph_hosts_name(const struct ceph_hosts *hosts, const char *ceph_name)
{
    const struct ceph_host *host = ceph_hosts_find(hosts, ceph_host_member(ceph_name));
    return host != NULL ? host->name : ceph_name;
}

bool ceph_lacks_manager(const struct ceph_state *state, const struct ceph_monitor *monitor)
{
    return monitor->in_quorum && state->managers_known && ceph_state_find_manager(state, monitor->member) == NULL;
}

/* ---- counting hosts ---- */

typedef bool osd_filter(const struct ceph_state *state, const struct ceph_hosts *hosts, const struct ceph_osd *osd);

/* Counts up to CEPH_COPIES. */
static size_t count_hosts(const struct ceph_state *state, const struct ceph_hosts *hosts, osd_filter *counts)
{
    const char *seen[CEPH_COPIES] = {NULL};
    size_t count = 0;
    for (size_t i = 0; i < state->osd_count && count < CEPH_COPIES; i++) {
        size_t k = 0;
        while (k < count && !str_eq(seen[k], state->osds[i].host)) {
            k++;
        }
        if (k == count && counts(state, hosts, &state->osds[i])) {
            seen[count++] = state->osds[i].host;
        }
    }
    return count;
}

static bool is_weighted(const struct ceph_state *state, const struct ceph_hosts *hosts, const struct ceph_osd *osd)
{
    return osd->weighted;
}

static bool is_down(const struct ceph_state *state, const struct ceph_hosts *hosts, const struct ceph_osd *osd)
{
    return !osd->up && osd->in && osd->weighted;
}

/* covey or the monitors confirm that the host runs. */
static bool is_confirmed(const struct ceph_state *state, const struct ceph_hosts *hosts, const struct ceph_osd *osd)
{
    const struct ceph_host *host = ceph_hosts_find(hosts, osd->member);
    const struct ceph_monitor *monitor = ceph_state_find_monitor(state, osd->member);
    return osd->up && ((host != NULL && host->online) || (monitor != NULL && monitor->in_quorum));
}

static bool is_unconfirmed(const struct ceph_state *state, const struct ceph_hosts *hosts, const struct ceph_osd *osd)
{
    return osd->up && osd->member != 0 && !is_confirmed(state, hosts, osd);
}

bool ceph_has_unwatched_osds(const struct ceph_state *state, const struct ceph_hosts *hosts)
{
    return count_hosts(state, hosts, is_confirmed) < REPORTERS && count_hosts(state, hosts, is_unconfirmed) > 0;
}

/* ---- faults ---- */

struct faults {
    const struct ceph_hosts *hosts;
    struct arena *arena;
    struct ceph_fault *list;
    size_t count;
    bool lacks_copies; /* so nothing can be removed yet */
};

static void add_fault(struct faults *faults, const char *part, const char *cause, Advice *advice)
{
    for (size_t i = 0; i < faults->count; i++) {
        if (str_eq(faults->list[i].part, part)) {
            return;
        }
    }
    faults->list = arena_grow(faults->arena, faults->list, faults->count, sizeof *faults->list);
    faults->list[faults->count++] = (struct ceph_fault){part, cause, advice};
}

/* For a daemon that is down. Returns false if its host is online, so that the fault is the daemon's own. */
static bool add_absent_host(struct faults *faults, const char *ceph_name)
{
    const struct ceph_host *host = ceph_hosts_find(faults->hosts, ceph_host_member(ceph_name));
    const char *name = ceph_hosts_name(faults->hosts, ceph_name);
    if (host != NULL && host->online) {
        return false;
    }
    add_fault(faults, ceph_name, arena_printf(faults->arena, "Ceph's daemons on %s are down.", name),
              advise(faults->arena, "Start the host. %p",
                     last_resort(faults->arena, "If it is lost for good, run %p%s.",
                                 ACTION(faults->arena, CEPH_REMOVE_HOST, .member = name),
                                 faults->lacks_copies ? " when Ceph serves again" : "")));
    return true;
}

static void add_osd_fault(struct faults *faults, const struct ceph_osd *osd)
{
    struct arena *arena = faults->arena;
    const char *name = arena_printf(arena, "osd.%d", osd->id);
    if (str_empty(osd->host)) {
        add_fault(faults, name, arena_printf(arena, "Ceph's %s has never started.", name),
                  advise(arena, "Unless %p is still running, repeat it or run %p.",
                         ACTION(arena, CEPH_ADD, .member = READER_CHOOSES), ACTION(arena, CEPH_REMOVE, .name = name)));
    } else if (!add_absent_host(faults, osd->host)) {
        add_fault(faults, name,
                  arena_printf(arena, "Ceph's %s on %s is down; its disk was %s.", name,
                               ceph_hosts_name(faults->hosts, osd->host), osd->disk),
                  advise(arena, "See \"journalctl -u ceph-osd@%d\" there. If the disk has failed, run %p.", osd->id,
                         ACTION(arena, CEPH_REPLACE, .name = name)));
    }
}

/* Ceph copies the data of an OSD elsewhere only when that is out, and leaves it in if too many are down. */
static void add_copies_fault(struct faults *faults, const struct ceph_state *state)
{
    const struct ceph_hosts *hosts = faults->hosts;
    const bool unwatched = ceph_has_unwatched_osds(state, hosts);
    const bool has_one_host =
        count_hosts(state, hosts, is_confirmed) < WORKING_COPIES && count_hosts(state, hosts, is_weighted) > 1;
    struct buf ids = {0};
    faults->lacks_copies = has_one_host || count_hosts(state, hosts, is_down) > CEPH_COPIES - WORKING_COPIES;
    if (!faults->lacks_copies) {
        return;
    }
    for (const struct ceph_osd *osd = state->osds; osd < state->osds + state->osd_count; osd++) {
        if (is_down(state, hosts, osd) || (unwatched && is_unconfirmed(state, hosts, osd))) {
            buf_printf(&ids, " %d", osd->id);
        }
    }
    const char *give_up =
        ids.len > 0 ? arena_printf(faults->arena, "run \"ceph osd down%s; ceph osd out%s\", and ", ids.data, ids.data)
                    : "";
    add_fault(faults, "copies", "Ceph's disks on several hosts are down or unreachable, so data has too few copies.",
              advise(faults->arena,
                     "Start those hosts or disks. If they are lost for good, %sadd disks on other hosts with %p or %p. "
                     "Ceph serves again when all data has two copies.",
                     give_up, ACTION(faults->arena, CEPH_ADD, .member = READER_CHOOSES),
                     ACTION(faults->arena, CLUSTER_FORM, .flags = "join ceph-disk=DISK")));
    buf_free(&ids);
}

/* Those of the monitor's host: the monitor, the manager and the metadata server. */
static void add_monitor_faults(struct faults *faults, const struct ceph_state *state,
                               const struct ceph_monitor *monitor)
{
    struct arena *arena = faults->arena;
    const char *name = monitor->name, *member = ceph_hosts_name(faults->hosts, name);
    const char *type = !monitor->in_quorum ? "mon" : ceph_lacks_manager(state, monitor) ? "mgr" : NULL;
    if (type != NULL && !add_absent_host(faults, name)) {
        add_fault(faults, arena_printf(arena, "%s.%s", type, name),
                  arena_printf(arena, "Ceph's %s on %s is down.", monitor->in_quorum ? "manager" : "monitor", member),
                  advise(arena, "See \"journalctl -u ceph-%s@%s\" there; %p with one of Ceph's disks starts it again.",
                         type, name, ACTION(arena, CEPH_ADD, .member = member)));
    }
    if (state->has_cephfs && ceph_state_find_metadata_server(state, monitor->member) == NULL &&
        !add_absent_host(faults, name)) {
        add_fault(faults, arena_printf(arena, "mds.%s", name),
                  arena_printf(arena, "Ceph's metadata server on %s is down.", member),
                  advise(arena, "See \"journalctl -u ceph-mds@" CEPH_METADATA_SERVER "%s\" there; %p starts it again.",
                         name, ACTION(arena, CEPH_ADD_CEPHFS)));
    }
}

static void add_pool_faults(struct faults *faults, const struct ceph_state *state)
{
    if (state->unsafe_pool != NULL) {
        add_fault(
            faults, "min_size",
            arena_printf(faults->arena, "The OSD pool %s confirms writes that only one disk has.", state->unsafe_pool),
            advise(faults->arena, "When two hosts have the data, run \"ceph osd pool set %s min_size 2\".",
                   state->unsafe_pool));
    }
    if (state->has_lost_cephfs && faults->hosts->use_cephfs) {
        add_fault(faults, "cephfs", "Ceph has the OSD pools of CephFS, but its monitors do not know the file system.",
                  PLAIN_ADVICE("If the monitors were rebuilt, run \"ceph fs new " CEPH_FS " " CEPH_FS
                               "-metadata " CEPH_FS "-data --force --recover; ceph fs set " CEPH_FS
                               " joinable true; covey ceph add-cephfs\"."));
    }
}

size_t ceph_list_faults(const struct ceph_state *state, const struct ceph_hosts *hosts, struct arena *arena,
                        struct ceph_fault **out)
{
    struct faults faults = {.hosts = hosts, .arena = arena};
    const size_t with_disks = count_hosts(state, hosts, is_weighted);
    add_copies_fault(&faults, state);
    for (size_t i = 0; i < state->osd_count; i++) {
        if (!state->osds[i].up) {
            add_osd_fault(&faults, &state->osds[i]);
        }
    }
    for (size_t i = 0; i < state->monitor_count; i++) {
        add_monitor_faults(&faults, state, &state->monitors[i]);
    }
    add_pool_faults(&faults, state);
    if (with_disks < CEPH_COPIES) {
        add_fault(&faults, "hosts",
                  arena_printf(arena, "Ceph has disks on %zu host%s, so it cannot survive the loss of a host.",
                               with_disks, with_disks == 1 ? "" : "s"),
                  advise(arena, "Run %p until three members have a disk.",
                         ACTION(arena, CEPH_ADD, .member = READER_CHOOSES)));
    } else if (state->monitor_count < CEPH_MONITORS) {
        add_fault(&faults, "hosts",
                  arena_printf(arena, "Ceph has %zu monitor%s, so it cannot survive the loss of a host.",
                               state->monitor_count, state->monitor_count == 1 ? "" : "s"),
                  advise(arena, "Run %p with one of Ceph's disks, which starts the missing monitors.",
                         ACTION(arena, CEPH_ADD, .member = READER_CHOOSES)));
    }
    *out = faults.list;
    return faults.count;
}
