/* What happens in one seed. A cluster grows from one member while clients write, an operator changes roles, and faults
 * occur. Then the faults end, and the cluster must recover. */
#include "sim.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    WRITE_MS_MAX = 200, /* between two bursts of writes */
    BURST_MAX = 4,
    CHANGE_MS_MAX = 600, /* between two membership changes */
    DOWN_MS_MAX = 3000,
    RECOVERY_MS_MAX = 2 * RAFT_INSTALL_QUIET_MS + 5000,
    LOSS_ATTEMPTS = 200,
    LOSS_DELAY_MS_MAX = 300, /* from the last change to the loss of its leader */
    RECOVERY_POLL_MS = 100,
    RECOVERY_ENTRIES = 20, /* must be committed after the last fault */
};

static struct {
    bool faulty;
    unsigned fault_ms_max; /* between two faults */
    unsigned voters_min;
    uint64_t command;
    const struct member *lost; /* does not restart */
} scenario;

static struct member *member_pick(void)
{
    return &sim.members[1 + sim_random(sim.member_count)];
}

/* Returns a member that accepts writes, or NULL. It may have been deposed without knowing it. */
static struct member *leader_pick(void)
{
    uint64_t first = sim_random(sim.member_count);
    for (unsigned i = 0; i < sim.member_count; i++) {
        struct member *member = &sim.members[1 + (first + i) % sim.member_count];
        if (member->node != NULL && node__ready(member->node)) {
            return member;
        }
    }
    return NULL;
}

/* ---- clients ---- */

static void write_next(struct member *unused, void *arg)
{
    struct member *leader = leader_pick();
    for (uint64_t count = 1 + sim_random(BURST_MAX); leader != NULL && count > 0; count--) {
        uint64_t *command = xmalloc(sizeof *command);
        *command = ++scenario.command;
        raft_node_propose(leader->node, command, sizeof *command, command);
    }
    event_add(1 + sim_random(WRITE_MS_MAX), NULL, write_next, NULL);
}

/* ---- operator ---- */

static void transfer_watch(struct member *member, void *arg)
{
    const struct node_change *change = arg;
    if (change->done) {
        sim.counters[COUNT_TRANSFERS] += change->status == STATUS_OK;
    } else {
        event_add(NODE_TICK_MS, member, transfer_watch, arg);
    }
}

/* Hands a change to the node's loop, as raft_node_add and its siblings do before they block. */
static void change_begin(struct member *leader, enum node_change_kind kind, uint64_t id, enum raft_node_role role)
{
    static const char *const names[] = {
        [NODE_ADD] = "add", [NODE_ASSIGN] = "assign", [NODE_REMOVE] = "remove", [NODE_TRANSFER] = "transfer"};
    struct node_change *change = xmalloc(sizeof *change);
    uint64_t limit_ms = kind == NODE_TRANSFER ? RAFT_TRANSFER_TIMEOUT_MS : RAFT_CHANGE_TIMEOUT_MS;
    sim_trace("member %" PRIu64 " is asked to %s %" PRIu64 ", role %d", leader->id, names[kind], id, (int)role);
    *change = (struct node_change){
        .kind = kind, .id = id, .role = role, .node = leader->node, .deadline_ms = sim.now_ms + limit_ms, .refs = 2};
    leader->node->change = change;
    member_wake(leader);
    if (kind == NODE_TRANSFER) {
        transfer_watch(leader, change);
    }
}

/* A removed member keeps running until it joins again, with a new ID and an empty disk. */
static void member_replace(struct member *member)
{
    *member = (struct member){.id = member->id + SLOTS};
    disk_format(&member->disk);
    member_start(member);
}

static void change_choose(struct member *leader, struct member *target)
{
    uint64_t roles = roles_encode(&leader->node->raft.configuration);
    int role = roles_get(roles, target->id);
    if (target->joined && roles_get(committed_roles(), target->id) == ROLE_ABSENT) {
        member_replace(target);
    } else if (role == ROLE_ABSENT) {
        change_begin(leader, NODE_ADD, target->id, RAFT_NODE_SPARE);
    } else if (role != RAFT_VOTER && sim_chance(60)) {
        change_begin(leader, NODE_ASSIGN, target->id, RAFT_NODE_VOTER);
    } else if (role == RAFT_VOTER && (roles_voters(roles) <= scenario.voters_min || sim_chance(40))) {
        change_begin(leader, NODE_TRANSFER, target->id, RAFT_NODE_VOTER);
    } else if (sim_chance(20)) {
        change_begin(leader, NODE_REMOVE, target->id, RAFT_NODE_SPARE);
    } else {
        change_begin(leader, NODE_ASSIGN, target->id, sim_chance(75) ? RAFT_NODE_STANDBY : RAFT_NODE_SPARE);
    }
}

static bool is_changing(const struct raft_node *node)
{
    return node->change != NULL || node->raft.legacy.change != NULL || node->raft.configuration_uncommitted_index != 0;
}

static void change_next(struct member *unused, void *arg)
{
    struct member *leader = leader_pick(), *target = member_pick();
    if (!scenario.faulty) {
        return;
    }
    if (leader != NULL && target != leader && !is_changing(leader->node)) {
        change_choose(leader, target);
    }
    event_add(1 + sim_random(1 + sim_random(CHANGE_MS_MAX)), NULL, change_next, NULL);
}

/* ---- faults ---- */

static void restart(struct member *unused, void *arg)
{
    struct member *member = arg;
    if (member->node == NULL && member != scenario.lost) {
        member_start(member);
    }
}

/* A log can be repaired only if the other voters can elect a leader and still have their entries. */
static bool may_damage(const struct member *victim)
{
    for (unsigned slot = 1; slot <= sim.member_count; slot++) {
        const struct member *member = &sim.members[slot];
        if (member != victim && (member->node == NULL || member->node->shim.owed.term != 0)) {
            return false;
        }
    }
    return scenario.voters_min >= 3 && roles_voters(committed_roles()) >= 3 &&
           roles_voters(log_last_roles(&victim->disk.stored)) >= 3;
}

static void crash(struct member *member)
{
    if (member->node == NULL) {
        return;
    }
    member_crash(member);
    if (sim_chance(30) && may_damage(member)) {
        disk_damage(&member->disk);
    }
    event_add(1 + sim_random(1 + sim_random(DOWN_MS_MAX)), NULL, restart, member);
}

/* Separates the slots whose bits are set from the others, sometimes in one direction only. */
static void partition(uint64_t side)
{
    bool both_ways = sim_chance(75);
    sim_trace("partition %" PRIx64 "%s", side, both_ways ? "" : ", one way");
    for (unsigned from = 0; from < SLOTS; from++) {
        for (unsigned to = 0; to < SLOTS; to++) {
            sim.blocked[from][to] = (side >> from & 1) != (side >> to & 1) && (both_ways || (side >> from & 1) != 0);
        }
    }
}

static void disks_fill(bool full)
{
    for (unsigned slot = 1; slot <= sim.member_count; slot++) {
        if (sim.members[slot].node != NULL) {
            sim.members[slot].node->io.capacity = full && sim_chance(70) ? 1 : UINT16_MAX;
        }
    }
}

static void conditions_change(void)
{
    sim.loss_percent = (unsigned)sim_random(1 + sim_random(25));
    sim.late_percent = (unsigned)sim_random(1 + sim_random(25));
    sim.delay_ms_max = 1 + (unsigned)sim_random(30);
    sim.disk_ms_max = 1 + (unsigned)sim_random(1 + sim_random(150));
    disks_fill(sim_chance(15));
}

static void fault_next(struct member *unused, void *arg)
{
    struct member *leader = leader_pick();
    struct member *victim = leader != NULL && sim_chance(30) ? leader : member_pick();
    uint64_t kind = sim_random(100);
    if (!scenario.faulty) {
        return;
    }
    if (kind < 35) {
        crash(victim);
    } else if (kind < 50) {
        partition(1U << victim->id % SLOTS);
    } else if (kind < 58) {
        partition(sim_random(1 << SLOTS));
    } else if (kind < 85) {
        partition(0);
    } else {
        conditions_change();
    }
    event_add(1 + sim_random(scenario.fault_ms_max), NULL, fault_next, NULL);
}

/* ---- recovery ---- */

static void faults_end(void)
{
    sim_trace("the faults end");
    scenario.faulty = false;
    sim.loss_percent = sim.late_percent = 0;
    sim.delay_ms_max = sim.disk_ms_max = 1;
    memset(sim.blocked, 0, sizeof sim.blocked);
    disks_fill(false);
    for (unsigned slot = 1; slot <= sim.member_count; slot++) {
        restart(NULL, &sim.members[slot]);
    }
}

/* Whether three or more voters with whole logs remain, so that the cluster must survive the loss of any one member. */
static bool tolerates_a_loss(void)
{
    for (unsigned slot = 1; slot <= sim.member_count; slot++) {
        const struct member *member = &sim.members[slot];
        if (member->node == NULL || member->node->shim.owed.index != 0) {
            return false;
        }
    }
    return scenario.voters_min >= 3 && roles_voters(committed_roles()) >= 3;
}

/* Begins a last change, which often reaches only the member that it concerns. Returns its leader, or NULL. */
static struct member *last_change_begin(void)
{
    struct member *leader = leader_pick(), *target = member_pick();
    if (leader == NULL || target == leader || is_changing(leader->node) || !tolerates_a_loss()) {
        return NULL;
    }
    if (sim_chance(50)) {
        partition(0);
        for (unsigned slot = 1; slot <= sim.member_count; slot++) {
            sim.blocked[leader->id % SLOTS][slot] = &sim.members[slot] != target;
        }
    }
    change_choose(leader, target);
    return leader;
}

/* The leader dies during a change, and returns only after the others have elected a new one. */
static void leader_lose(void)
{
    struct member *lost = NULL;
    for (unsigned i = 0; i < LOSS_ATTEMPTS && scenario.voters_min >= 3 && (lost = last_change_begin()) == NULL; i++) {
        events_run(RECOVERY_POLL_MS);
    }
    if (lost == NULL) {
        return;
    }
    scenario.faulty = false;
    events_run(sim_random(LOSS_DELAY_MS_MAX));
    sim.counters[COUNT_LOST_LEADERS]++;
    scenario.lost = lost;
    member_crash(lost);
    faults_end();
    for (uint64_t deadline_ms = sim.now_ms + RECOVERY_MS_MAX; leader_pick() == NULL; events_run(RECOVERY_POLL_MS)) {
        if (sim.now_ms >= deadline_ms) {
            check_fail(lost, "no leader replaces this one", committed_index());
        }
    }
    scenario.lost = NULL;
}

/* Returns a voter or stand-by that has not applied this entry, or NULL. */
static const struct member *member_behind(uint64_t index)
{
    for (unsigned slot = 1; slot <= sim.member_count; slot++) {
        const struct member *member = &sim.members[slot];
        int role = roles_get(committed_roles(), member->id);
        if ((role == RAFT_VOTER || role == RAFT_STANDBY) && member->node->raft.last_applied < index) {
            return member;
        }
    }
    return NULL;
}

static void recovery_wait(void)
{
    uint64_t deadline_ms = sim.now_ms + RECOVERY_MS_MAX, index = committed_index() + RECOVERY_ENTRIES;
    for (;; events_run(RECOVERY_POLL_MS)) {
        const struct member *leader = leader_pick(), *behind = member_behind(index);
        const char *problem = leader == NULL              ? "no leader is elected"
                              : committed_index() < index ? "nothing is committed"
                              : behind != NULL            ? "a member stays behind"
                              : is_changing(leader->node) ? "a membership change never ends"
                                                          : NULL;
        if (problem == NULL) {
            return;
        }
        if (sim.now_ms >= deadline_ms) {
            check_fail(behind, problem, index);
        }
    }
}

void scenario_run(unsigned seconds)
{
    sim.random = sim.seed;
    sim.now_ms = 10000; /* libraft and the guards subtract timeouts from the time */
    sim.snapshot_entries = 2 + (unsigned)sim_random(100);
    sim.snapshot_bytes = 16 + (unsigned)sim_random(1000);
    sim.snapshot_size = sizeof(struct state) + (sim_chance(4) ? RAFT_SNAPSHOT_CHUNK_BYTES : 0);
    scenario.faulty = true;
    scenario.fault_ms_max = 300 + (unsigned)sim_random(1500);
    scenario.voters_min = 1 + (unsigned)sim_random(3);
    conditions_change();
    for (unsigned slot = 1; slot <= sim.member_count; slot++) {
        sim.members[slot].id = slot;
        disk_format(&sim.members[slot].disk);
    }
    disk_bootstrap(&sim.members[1].disk, 1);
    for (unsigned slot = 1; slot <= sim.member_count; slot++) {
        member_start(&sim.members[slot]);
    }
    event_add(0, NULL, write_next, NULL);
    event_add(0, NULL, change_next, NULL);
    event_add(0, NULL, fault_next, NULL);
    events_run((uint64_t)seconds * 1000);
    leader_lose();
    faults_end();
    recovery_wait();
}
