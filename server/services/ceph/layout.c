/* Where Ceph's monitors run, and how many placement groups it has; see plan.h. */
#include "plan.h"

enum { GROUPS_PER_OSD = 100, GROUPS_MIN = 32 };

static bool has_osds(const struct ceph_state *state, uint64_t member)
{
    bool found = false;
    for (size_t i = 0; i < state->osd_count; i++) {
        found = found || (member != 0 && state->osds[i].member == member);
    }
    return found;
}

size_t ceph_choose_monitors(const struct ceph_hosts *hosts, const struct ceph_state *state, const bool *gains,
                            uint64_t leaving, const struct ceph_host *out[CEPH_MONITORS])
{
    const size_t staying = state->monitor_count - (ceph_state_find_monitor(state, leaving) != NULL);
    size_t count = 0;
    for (size_t i = 0; i < hosts->count && staying + count < CEPH_MONITORS; i++) {
        const struct ceph_host *host = &hosts->list[i];
        if (host->online && (leaving == 0 || host->id != leaving) && ceph_state_find_monitor(state, host->id) == NULL &&
            (gains[i] || has_osds(state, host->id))) {
            out[count++] = host;
        }
    }
    return count;
}

bool ceph_quorum_survives_removal(const struct ceph_state *state, uint64_t leaving, size_t added)
{
    size_t staying = added, answering = added;
    for (size_t i = 0; i < state->monitor_count; i++) {
        staying += state->monitors[i].member != leaving;
        answering += state->monitors[i].member != leaving && state->monitors[i].in_quorum;
    }
    return 2 * answering > staying;
}

int64_t ceph_groups_for(size_t osd_count)
{
    int64_t groups = GROUPS_MIN;
    while (2 * groups * CEPH_COPIES <= (int64_t)osd_count * GROUPS_PER_OSD) {
        groups *= 2;
    }
    return groups;
}
