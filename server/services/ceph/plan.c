/* Checks a change of Ceph, and turns it into a plan for the user and a task for the operation; see plan.h. */
#include "plan.h"

#include "server/agent/ceph/daemons.h"
#include "server/agent/ceph/disks.h"
#include "server/model/network_rules.h"
#include <stdcountof.h>
#include <string.h>
#include <sys/socket.h>

#define GIB (1024.0 * 1024 * 1024)
#define FULL_RATIO 0.85 /* Ceph's nearfull ratio */

/* One host after the change. */
struct outlook {
    size_t osds, new_osds;
    int64_t capacity; /* of its OSDs that take data */
};

struct draft {
    struct ceph_planning *in;
    const char *network;
    bool *removed; /* parallel to the OSDs */
    bool *gains;   /* parallel to the hosts, like the next */
    struct outlook *outlooks;
};

static void append_text(struct arena *arena, char ***list, size_t *count, const char *format, va_list arguments)
    __attribute__((format(printf, 4, 0)));
static void append_text(struct arena *arena, char ***list, size_t *count, const char *format, va_list arguments)
{
    struct error text = ERROR_INIT;
    error_vset(&text, STATUS_FAILED_PRECONDITION, format, arguments);
    *list = (char **)arena_grow(arena, (void *)*list, *count, sizeof **list);
    (*list)[(*count)++] = arena_strdup(arena, text.text);
}

static void __attribute__((format(printf, 2, 3))) add_problem(struct draft *draft, const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    append_text(draft->in->arena, &draft->in->plan->problems, &draft->in->plan->n_problems, format, arguments);
    va_end(arguments);
}

static void __attribute__((format(printf, 2, 3))) add_step(struct draft *draft, const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    append_text(draft->in->arena, &draft->in->plan->steps, &draft->in->plan->n_steps, format, arguments);
    va_end(arguments);
}

static const struct ceph_host *host_by_name(const struct ceph_hosts *hosts, const char *name)
{
    for (size_t i = 0; i < hosts->count; i++) {
        if (str_eq(hosts->list[i].name, name)) {
            return &hosts->list[i];
        }
    }
    return NULL;
}

static bool sets_up(const struct ceph_planning *in)
{
    return in->change->n_add > 0 && (!in->exists || !in->pool_created);
}

static bool gets_disk(const struct ceph_planning *in, const struct ceph_host *host)
{
    bool named = false;
    for (size_t i = 0; i < in->change->n_add; i++) {
        named = named || str_eq(in->change->add[i]->member, host->name);
    }
    return named;
}

bool ceph_plan_concerns(const struct ceph_planning *in, const struct ceph_host *host)
{
    return gets_disk(in, host) || sets_up(in) || in->change->cephfs || (host->id == 0 && in->exists);
}

bool ceph_plan_introduces(const struct ceph_planning *in, const struct ceph_host *host)
{
    return gets_disk(in, host) && !ceph_has_daemons(in->state, host->id);
}

/* ---- hosts ---- */

static void check_network(struct draft *draft)
{
    const struct ceph_planning *in = draft->in;
    const char *wanted = in->change->network;
    draft->network = in->exists ? in->network : wanted;
    if (str_empty(wanted)) {
        return;
    }
    if (strchr(wanted, ',') != NULL || !str_plain(wanted) || strchr(wanted, ' ') != NULL ||
        !(subnet_list_valid(wanted, AF_INET) || subnet_list_valid(wanted, AF_INET6))) {
        add_problem(draft, "Ceph's network must be a subnet such as 192.0.2.0/24, not \"%.64s\"", wanted);
        draft->network = "";
    } else if (in->exists && !str_eq(wanted, in->network)) {
        add_problem(draft, "Ceph already uses %s, and its network cannot be changed",
                    str_empty(in->network) ? "the members' cluster addresses" : in->network);
    }
}

/* A subnet that every host has for itself, such as that of a bridge, does not connect them. */
static void check_address(struct draft *draft, const struct ceph_host *host)
{
    const char *own = ceph_address_in(draft->network, host->facts->addresses, host->facts->n_addresses);
    if (own == NULL) {
        add_problem(draft, "%s: it has no address in Ceph's network %s", host->name, draft->network);
        return;
    }
    for (const struct ceph_host *other = draft->in->hosts.list; other < host; other++) {
        if (other->facts != NULL &&
            str_eq(own, ceph_address_in(draft->network, other->facts->addresses, other->facts->n_addresses))) {
            add_problem(draft, "%s: its address in Ceph's network, %s, is also that of %s", host->name, own,
                        other->name);
            return;
        }
    }
}

static void check_client(struct draft *draft, const struct ceph_host *host)
{
    const CephHostFacts *facts = host->facts;
    const struct ceph_host *first = &draft->in->hosts.list[0];
    if (facts == NULL) {
        add_problem(draft, "%s: %s", host->name, host->failure != NULL ? host->failure : "it is offline");
        return;
    }
    if (facts->has_ceph && (str_empty(facts->owner) || !str_eq(facts->owner, draft->in->cluster_id))) {
        add_problem(draft,
                    "%s: it has files of another Ceph cluster in /etc/ceph or " CEPH_DATA
                    "; to use that cluster, create a ceph pool instead",
                    host->name);
    }
    if (!str_empty(facts->client_problem)) {
        add_problem(draft, "%s: %s", host->name, facts->client_problem);
    }
    if (!str_empty(draft->network)) {
        check_address(draft, host);
    } else if ((host->address[0] == '[') != (first->address[0] == '[')) {
        add_problem(draft, "%s: Ceph needs one address family, but %s and %s differ; give Ceph a network", host->name,
                    host->address, first->address);
    }
}

static void check_daemon_host(struct draft *draft, const struct ceph_host *host, const struct outlook *outlook)
{
    const int64_t needed = (int64_t)outlook->osds * CEPH_OSD_MEMORY_BYTES + CEPH_BASE_MEMORY_BYTES;
    if (!str_empty(host->facts->daemon_problem)) {
        add_problem(draft, "%s: %s", host->name, host->facts->daemon_problem);
    }
    if (host->blocked_port != 0) {
        add_problem(draft,
                    "%s: its TCP port %d cannot be reached; open 3300, 6789 and 6800 to 7568 between the members",
                    host->name, host->blocked_port);
    }
    if (outlook->new_osds > 0 && host->facts->memory_bytes < needed) {
        add_problem(draft, "%s: it has %.1f GiB of memory, but Ceph needs %.0f GiB with %zu disk%s", host->name,
                    (double)host->facts->memory_bytes / GIB, (double)needed / GIB, outlook->osds,
                    outlook->osds == 1 ? "" : "s");
    }
}

/* ---- new disks ---- */

static const CephDiskFacts *find_disk(const CephHostFacts *facts, const char *path)
{
    for (size_t i = 0; facts != NULL && i < facts->n_disks; i++) {
        if (str_eq(facts->disks[i]->path, path)) {
            return facts->disks[i];
        }
    }
    return NULL;
}

static bool is_stable(const char *path)
{
    static const char *const directories[] = {"by-id/", "by-path/", "by-uuid/", "by-partuuid/"};
    bool found = false;
    for (size_t i = 0; i < countof(directories); i++) {
        found = found || (str_prefix(path, "/dev/disk/") && str_prefix(path + strlen("/dev/disk/"), directories[i]));
    }
    return found && strstr(path, "/..") == NULL;
}

/* Returns why the disk must not be erased, to continue its name, or NULL. */
static const char *find_objection(const struct ceph_planning *in, const Covey__V1__CephNewDisk *wish,
                                  const CephDiskFacts *disk)
{
    const bool same = str_eq(wish->identity, disk->identity), other = !same && !str_empty(wish->identity);
    if (in->applying && other) {
        return "may no longer be the disk of the plan, because the host has rebooted or its devices have changed";
    }
    if (in->applying && in->change->reviewed && !same) {
        return "lacks the identity from the reviewed plan";
    }
    if (disk->busy) {
        return "is in use";
    }
    if (!str_empty(disk->content) && (!wish->wipe || other)) {
        return arena_printf(in->arena, "contains data (%s); to erase it, use --wipe", disk->content);
    }
    if (!disk->blank && !in->change->reviewed && !is_stable(wish->path)) {
        return arena_printf(in->arena, "is not blank, and a reboot can give its name to another disk; %s",
                            is_stable(disk->stable_path) ? arena_printf(in->arena, "name it %s", disk->stable_path)
                                                         : "confirm the plan instead of skipping the question");
    }
    return NULL;
}

static bool is_planned(const Covey__V1__CephPlan *plan, const char *identity)
{
    bool found = false;
    for (size_t i = 0; i < plan->n_disks; i++) {
        found = found || str_eq(plan->disks[i]->identity, identity);
    }
    return found;
}

static void record_disk(struct ceph_planning *in, const struct ceph_host *host, const CephDiskFacts *disk,
                        const struct ceph_osd *osd)
{
    Covey__V1__CephPlannedDisk *shown = arena_alloc(in->arena, sizeof *shown);
    covey__v1__ceph_planned_disk__init(shown);
    shown->member = (char *)host->name;
    shown->path = disk->stable_path;
    shown->identity = disk->identity;
    shown->size = disk->size;
    shown->model = disk->model;
    shown->content = osd != NULL ? "" : disk->content;
    shown->osd = osd != NULL ? arena_printf(in->arena, "osd.%d", osd->id) : "";
    in->plan->disks[in->plan->n_disks++] = shown;

    Covey__Internal__V1__CephTaskDisk *work = arena_alloc(in->arena, sizeof *work);
    covey__internal__v1__ceph_task_disk__init(work);
    work->member = host->id;
    work->disk = arena_alloc(in->arena, sizeof *work->disk);
    covey__v1__ceph_new_disk__init(work->disk);
    work->disk->path = disk->stable_path;
    work->disk->identity = osd != NULL ? "" : disk->identity; /* an OSD's disk is never erased */
    work->disk->wipe = !str_empty(shown->content);            /* only what the plan shows */
    in->task->add[in->task->n_add++] = work;
}

static bool takes_data(const struct ceph_osd *osd)
{
    return osd->up && osd->in && osd->weighted;
}

static void plan_disk(struct draft *draft, const Covey__V1__CephNewDisk *wish)
{
    struct ceph_planning *in = draft->in;
    const struct ceph_host *host = host_by_name(&in->hosts, wish->member);
    if (host == NULL) {
        add_problem(draft, "The cluster has no member \"%.64s\"", wish->member);
        return;
    }
    const size_t index = (size_t)(host - in->hosts.list);
    const CephDiskFacts *disk = find_disk(host->facts, wish->path);
    draft->gains[index] = true;
    if (disk == NULL) {
        if (host->facts != NULL) { /* otherwise check_client() has said why */
            add_problem(draft, "%s: %.200s was not inspected", host->name, wish->path);
        }
        return;
    }
    const struct ceph_osd *osd = ceph_state_find_osd(in->state, disk->osd_uuid);
    const char *objection = !str_empty(disk->problem)              ? disk->problem
                            : is_planned(in->plan, disk->identity) ? "is named twice"
                            : osd == NULL                          ? find_objection(in, wish, disk)
                                                                   : NULL;
    if (objection == NULL && osd != NULL &&
        (draft->removed[osd - in->state->osds] || (osd->member != host->id && osd->member != 0))) {
        objection = arena_printf(in->arena, "holds osd.%d; remove that OSD first", osd->id);
    }
    if (objection != NULL) {
        add_problem(draft, "%s: %.200s %s", host->name, wish->path, objection);
        return;
    }
    record_disk(in, host, disk, osd);
    struct outlook *outlook = &draft->outlooks[index];
    outlook->osds += osd == NULL || osd->member == 0;
    outlook->new_osds += osd == NULL;
    outlook->capacity += osd == NULL || !takes_data(osd) ? disk->size : 0;
    if (osd != NULL && osd->member != 0 && (!osd->in || !osd->weighted)) {
        add_step(draft, "Store data on osd.%d again.", osd->id);
    }
}

/* ---- removals ---- */

/* Advice from before a member's removal has the name that it had then. Returns 0 unless exactly one host fits. */
static uint64_t find_former_member(const struct ceph_planning *in, const char *name)
{
    const struct ceph_state *state = in->state;
    uint64_t found = 0;
    for (size_t i = 0; i < state->osd_count + state->monitor_count; i++) {
        const char *host = i < state->osd_count ? state->osds[i].host : state->monitors[i - state->osd_count].name;
        const uint64_t member = ceph_host_member(host);
        if (ceph_hosts_find(&in->hosts, member) != NULL || !str_eq(host, ceph_host_name(name, member, in->arena))) {
            continue;
        }
        if (found != 0 && found != member) {
            return 0;
        }
        found = member;
    }
    return found;
}

static uint64_t find_leaving_member(const struct ceph_planning *in)
{
    const char *name = in->change->remove_host;
    const struct ceph_host *host = host_by_name(&in->hosts, name);
    if (host != NULL) {
        return host->id;
    }
    for (size_t i = 0; i < in->state->osd_count; i++) {
        if (str_eq(in->state->osds[i].host, name)) {
            return in->state->osds[i].member;
        }
    }
    const struct ceph_monitor *monitor = ceph_state_find_monitor(in->state, ceph_host_member(name));
    return monitor != NULL && str_eq(monitor->name, name) ? monitor->member : find_former_member(in, name);
}

static void mark_removals(struct draft *draft)
{
    const struct ceph_planning *in = draft->in;
    const struct ceph_state *state = in->state;
    if (!str_empty(in->change->remove_host) && (in->task->leaving_member = find_leaving_member(in)) == 0) {
        add_problem(draft, "Neither the cluster nor Ceph has a host \"%.64s\"; \"covey ceph status\" lists them",
                    in->change->remove_host);
    } else if (in->task->leaving_member != 0 && !ceph_has_daemons(state, in->task->leaving_member)) {
        add_step(draft, "Ceph has no daemons on %s; delete any that are left there.", in->change->remove_host);
    }
    for (size_t i = 0; i < state->osd_count; i++) {
        draft->removed[i] = in->task->leaving_member != 0 && state->osds[i].member == in->task->leaving_member;
    }
    for (size_t k = 0; k < in->change->n_remove; k++) {
        size_t i = 0;
        while (i < state->osd_count &&
               !str_eq(in->change->remove[k], arena_printf(in->arena, "osd.%d", state->osds[i].id))) {
            i++;
        }
        if (i == state->osd_count) {
            add_problem(draft, "Ceph has no OSD \"%.64s\"; \"covey ceph status\" lists them", in->change->remove[k]);
        }
        draft->removed[i] = true; /* the array has a spare element */
    }
}

static bool is_online(const struct ceph_planning *in, uint64_t member)
{
    const struct ceph_host *host = ceph_hosts_find(&in->hosts, member);
    return host != NULL && host->online;
}

/* Each host holds at most one copy of the data. */
static void check_capacity(struct draft *draft)
{
    const struct ceph_planning *in = draft->in;
    double data = 0, fits = 0;
    size_t hosts = 0;
    for (size_t i = 0; i < in->state->osd_count; i++) {
        data += (double)in->state->osds[i].used_bytes / CEPH_COPIES;
    }
    for (size_t i = 0; i < in->hosts.count; i++) {
        const double space = (double)draft->outlooks[i].capacity * FULL_RATIO;
        hosts += draft->outlooks[i].capacity > 0;
        fits += space < data ? space : data;
    }
    if (hosts < CEPH_COPIES) {
        add_problem(draft,
                    "Only %zu host%s would keep a working disk, but the three copies need three; add a disk first",
                    hosts, hosts == 1 ? "" : "s");
    } else if (fits + 1 < data * CEPH_COPIES) {
        add_problem(draft, "The remaining disks are too small for three copies of %.1f GiB; add a disk first",
                    data / GIB);
    }
}

static void plan_osd_removals(struct draft *draft)
{
    struct ceph_planning *in = draft->in;
    bool drains = false;
    for (size_t i = 0; i < in->state->osd_count; i++) {
        const struct ceph_osd *osd = &in->state->osds[i];
        const struct ceph_host *host = ceph_hosts_find(&in->hosts, osd->member);
        const char *name = host != NULL ? host->name : osd->host;
        if (!draft->removed[i]) {
            continue;
        }
        if (osd->up && !is_online(in, osd->member)) {
            add_problem(draft, "osd.%d runs on %s, which covey cannot reach; start covey there, or switch the host off",
                        osd->id, name);
        }
        drains = drains || osd->up;
        if (str_empty(osd->host)) {
            add_step(draft, "Remove osd.%d, which has never started.", osd->id);
        } else {
            add_step(draft,
                     osd->up ? "Copy the data of osd.%d on %s to the other disks, and then remove it."
                             : "Remove osd.%d on %s, which is down. Its copy of the data is given up.",
                     osd->id, name);
        }
        Covey__Internal__V1__CephTaskOsd *work = arena_alloc(in->arena, sizeof *work);
        covey__internal__v1__ceph_task_osd__init(work);
        work->uuid = (char *)osd->uuid;
        work->member = osd->member;
        in->task->remove[in->task->n_remove++] = work;
    }
    if (in->task->n_remove == 0) {
        return;
    }
    const size_t stalled = ceph_state_stalled_groups(in->state, NULL);
    if (!in->state->groups_known) {
        add_problem(draft, "No manager of Ceph reports where the data is, so no OSD can be removed safely");
    } else if (stalled > 0) {
        add_problem(draft,
                    "%zu placement groups have too few working copies, and an OSD that is down may hold their newest "
                    "data; bring it back, or first follow the steps that \"covey ceph status\" names",
                    stalled);
    } else if (drains && in->task->n_add == in->change->n_add) { /* a refused disk has its own problem */
        check_capacity(draft);
    }
}

/* ---- monitors ---- */

static void plan_monitors(struct draft *draft)
{
    const struct ceph_planning *in = draft->in;
    const uint64_t leaving = in->task->leaving_member;
    const struct ceph_host *chosen[CEPH_MONITORS];
    const size_t added = ceph_choose_monitors(&in->hosts, in->state, draft->gains, leaving, chosen);
    const struct ceph_monitor *monitor = ceph_state_find_monitor(in->state, leaving);
    for (size_t i = 0; i < added; i++) {
        add_step(draft, "Start a monitor and a manager on %s.", chosen[i]->name);
    }
    for (size_t i = 0; i < in->hosts.count && in->change->n_add > 0; i++) {
        const struct ceph_host *host = &in->hosts.list[i];
        const struct ceph_monitor *own = ceph_state_find_monitor(in->state, host->id);
        if (own != NULL && draft->gains[i] && !own->in_quorum) {
            add_step(draft, "Start the monitor on %s again.", host->name);
        } else if (own != NULL && host->online && ceph_lacks_manager(in->state, own)) {
            add_step(draft, "Start the manager on %s again.", host->name);
        }
    }
    if (!in->exists && added > 0) {
        in->task->first_member = chosen[0]->id;
    }
    if (monitor == NULL) {
        return;
    }
    const char *name = in->change->remove_host;
    if (monitor->in_quorum && !is_online(in, leaving)) {
        add_problem(draft, "A monitor runs on %s, which covey cannot reach; start covey there, or switch the host off",
                    name);
    } else if (!ceph_quorum_survives_removal(in->state, leaving, added)) {
        add_problem(draft, "Without the monitor on %s, the others would have no quorum", name);
    } else if (monitor->in_quorum && in->state->monitor_count - 1 + added < CEPH_MONITORS) {
        add_problem(draft, "No other host can take over the monitor of %s; add a host with a disk first", name);
    }
    add_step(draft, "Remove the monitor and the manager of %s.", name);
}

/* ---- the whole change ---- */

static void count_existing_osds(struct draft *draft)
{
    const struct ceph_planning *in = draft->in;
    for (size_t i = 0; i < in->state->osd_count; i++) {
        const struct ceph_osd *osd = &in->state->osds[i];
        const struct ceph_host *host = ceph_hosts_find(&in->hosts, osd->member);
        if (host != NULL && !draft->removed[i]) {
            struct outlook *outlook = &draft->outlooks[host - in->hosts.list];
            outlook->osds++;
            outlook->capacity += takes_data(osd) ? osd->size : 0;
        }
    }
}

/* A host on which an earlier run has begun continues, so that no second Ceph cluster is created beside it. */
static void continue_set_up(const struct ceph_planning *in)
{
    for (size_t i = 0; i < in->hosts.count && !in->exists; i++) {
        const struct ceph_host *host = &in->hosts.list[i];
        if (host->facts != NULL && !str_empty(host->facts->owner)) {
            in->task->first_member = host->id;
        }
    }
}

static void plan_set_up(struct draft *draft)
{
    const struct ceph_planning *in = draft->in;
    size_t hosts = 0;
    for (size_t i = 0; i < in->hosts.count; i++) {
        hosts += draft->gains[i] || draft->outlooks[i].osds > 0;
    }
    if (hosts < CEPH_COPIES) {
        add_problem(draft, "Ceph needs a disk on each of at least three hosts, but has one on %zu", hosts);
    }
    if (in->pool_driver != NULL && (!in->exists || !str_eq(in->pool_driver, "ceph"))) {
        add_problem(draft, "The cluster already has a storage pool named \"" CEPH_POOL "\"");
    }
    continue_set_up(in);
    in->task->create_pool = true;
    in->task->default_pool = in->change->default_pool;
    in->task->network = (char *)draft->network;
    add_step(draft, "Create the storage pool \"" CEPH_POOL "\", with three copies on three hosts. Its traffic uses %s.",
             str_empty(draft->network) ? "the members' cluster addresses" : draft->network);
    if (in->change->default_pool) {
        add_step(draft, "Put the root disk of the default profile on that pool, unless instances use the profile.");
    }
}

static void check_metadata_host(struct draft *draft, const struct ceph_host *host, const struct outlook *outlook)
{
    const int64_t needed =
        (int64_t)outlook->osds * CEPH_OSD_MEMORY_BYTES + CEPH_BASE_MEMORY_BYTES + CEPH_METADATA_MEMORY_BYTES;
    if (!str_empty(host->facts->metadata_server_problem)) {
        add_problem(draft, "%s: %s", host->name, host->facts->metadata_server_problem);
    }
    if (host->facts->memory_bytes < needed) {
        add_problem(draft, "%s: it has %.1f GiB of memory, but Ceph needs %.0f GiB with a metadata server", host->name,
                    (double)host->facts->memory_bytes / GIB, (double)needed / GIB);
    }
}

/* A host that takes over a monitor gets a metadata server too. */
static void plan_metadata_servers(struct draft *draft)
{
    const struct ceph_planning *in = draft->in;
    const struct ceph_host *chosen[CEPH_MONITORS];
    const size_t added = ceph_choose_monitors(&in->hosts, in->state, draft->gains, in->task->leaving_member, chosen);
    for (size_t i = 0; i < in->hosts.count; i++) {
        const struct ceph_host *host = &in->hosts.list[i];
        bool gets = host->online && host->id != in->task->leaving_member &&
                    ceph_state_find_monitor(in->state, host->id) != NULL &&
                    ceph_state_find_metadata_server(in->state, host->id) == NULL;
        for (size_t k = 0; k < added; k++) {
            gets = gets || chosen[k] == host;
        }
        if (gets) {
            add_step(draft, "Start a metadata server on %s.", host->name);
        }
        if (gets && host->facts != NULL) {
            check_metadata_host(draft, host, &draft->outlooks[i]);
        }
    }
}

static void plan_cephfs(struct draft *draft)
{
    const struct ceph_planning *in = draft->in;
    if (!in->pool_created && !sets_up(in)) {
        add_problem(draft, "CephFS needs Ceph; set it up with \"covey ceph add\"");
    }
    if (in->cephfs_driver != NULL && !str_eq(in->cephfs_driver, "cephfs")) {
        add_problem(draft, "The cluster already has a storage pool named \"" CEPH_FS "\"");
    }
    for (size_t i = 0; i < in->hosts.count; i++) {
        const struct ceph_host *host = &in->hosts.list[i];
        if (host->facts != NULL && !str_empty(host->facts->cephfs_problem)) {
            add_problem(draft, "%s: %s", host->name, host->facts->cephfs_problem);
        }
    }
    in->task->create_cephfs = true;
    add_step(draft, in->cephfs_driver != NULL ? "Keep the storage pool \"" CEPH_FS "\"."
                                              : "Create the storage pool \"" CEPH_FS
                                                "\", with three copies on three hosts.");
}

static void allocate_results(struct ceph_planning *in)
{
    in->plan = arena_alloc(in->arena, sizeof *in->plan);
    in->task = arena_alloc(in->arena, sizeof *in->task);
    covey__v1__ceph_plan__init(in->plan);
    covey__internal__v1__ceph_task__init(in->task);
    in->plan->disks = (Covey__V1__CephPlannedDisk **)arena_alloc(in->arena, (in->change->n_add + 1) * sizeof(void *));
    in->task->add =
        (Covey__Internal__V1__CephTaskDisk **)arena_alloc(in->arena, (in->change->n_add + 1) * sizeof(void *));
    in->task->remove =
        (Covey__Internal__V1__CephTaskOsd **)arena_alloc(in->arena, (in->state->osd_count + 1) * sizeof(void *));
}

void ceph_plan(struct ceph_planning *in)
{
    struct draft draft = {.in = in,
                          .removed = arena_alloc(in->arena, (in->state->osd_count + 1) * sizeof(bool)),
                          .gains = arena_alloc(in->arena, (in->hosts.count + 1) * sizeof(bool)),
                          .outlooks = arena_alloc(in->arena, (in->hosts.count + 1) * sizeof(struct outlook))};
    allocate_results(in);
    if (!in->exists && (in->change->n_remove > 0 || !str_empty(in->change->remove_host))) {
        add_problem(&draft, "covey has set up no Ceph in this cluster");
        return;
    }
    check_network(&draft);
    mark_removals(&draft);
    count_existing_osds(&draft);
    for (size_t i = 0; i < in->change->n_add; i++) {
        plan_disk(&draft, in->change->add[i]);
    }
    for (size_t i = 0; i < in->hosts.count; i++) {
        const struct ceph_host *host = &in->hosts.list[i];
        if (ceph_plan_concerns(in, host)) {
            check_client(&draft, host);
        }
        if (draft.gains[i] && host->facts != NULL) {
            check_daemon_host(&draft, host, &draft.outlooks[i]);
        }
        if (draft.gains[i] && host->id != 0 && host->id == in->task->leaving_member) {
            add_problem(&draft, "%s cannot get a disk while it is removed", host->name);
        }
    }
    plan_monitors(&draft);
    if (sets_up(in)) {
        plan_set_up(&draft);
    }
    if (in->change->cephfs || in->state->has_cephfs) {
        plan_metadata_servers(&draft);
    }
    if (in->change->cephfs) {
        plan_cephfs(&draft);
    }
    plan_osd_removals(&draft);
}
