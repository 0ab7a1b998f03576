/* Declarations shared by the simulator's files; see README.md. Each seed runs on one thread in its own process, so the
 * state is global, and the memory of a crashed member is not freed. */
#ifndef COVEY_TESTS_SIM_H
#define COVEY_TESTS_SIM_H

#include "storage/raft_node_private.h"

#include <inttypes.h>

/* A member's ID modulo SLOTS is its slot. Slot 0 is unused. A member that joins again gets the slot's next ID. */
enum { SLOTS = 8, MEMBERS_MAX = SLOTS - 1, ROLE_ABSENT = -1 };

enum counter {
    COUNT_COMMITTED,
    COUNT_ELECTIONS,
    COUNT_LOST_FRAMES,
    COUNT_CRASHES,
    COUNT_DAMAGED_LOGS,
    COUNT_TRUNCATIONS,
    COUNT_SNAPSHOTS,
    COUNT_INSTALLS,
    COUNT_DEFERRED_INSTALLS,
    COUNT_SNAPSHOT_STARTS,
    COUNT_ADDITIONS,
    COUNT_PROMOTIONS,
    COUNT_DEMOTIONS,
    COUNT_REMOVALS,
    COUNT_TRANSFERS,
    COUNT_LOST_LEADERS,
    COUNTERS,
};

struct entry {
    uint64_t term;
    uint64_t roles; /* the configuration that applies at this entry; see roles_encode */
    enum raft_entry_type type;
    struct raft_buffer data; /* shared between logs and never changed */
};

struct log {
    uint64_t offset;     /* entries[0] has the index offset + 1 */
    uint64_t base_roles; /* the configuration at `offset` */
    struct entry *entries;
    size_t count, capacity;
};

struct disk {
    raft_term term;
    raft_id vote;
    struct log stored;              /* survives a crash */
    struct log requested;           /* `stored` after all pending writes */
    struct raft_snapshot *snapshot; /* the latest one, or NULL */
    struct raft_mark mark;
    uint64_t idle_ms; /* when the last pending write completes */
    bool storing_snapshot;
};

/* The state machine: the index of the last command, and a hash of all commands. */
struct state {
    uint64_t index, hash;
};

struct member {
    uint64_t id;
    struct raft_node *node; /* NULL while the member is down */
    struct disk disk;
    struct state state;
    uint64_t commit_index; /* entries up to here have been checked since the start */
    bool awake;            /* an iteration of its loop is scheduled */
    bool joined;           /* a committed configuration has contained it */
};

struct sim {
    uint64_t seed, random, now_ms;
    bool verbose;
    uint64_t *counters; /* shared with the parent process */
    unsigned member_count;
    struct member members[SLOTS];
    unsigned snapshot_entries, snapshot_bytes; /* thresholds */
    size_t snapshot_size;
    unsigned disk_ms_max, delay_ms_max, loss_percent, late_percent;
    bool blocked[SLOTS][SLOTS];        /* by sender and receiver */
    uint64_t arrival_ms[SLOTS][SLOTS]; /* of the last frame that keeps its order */
};

extern struct sim sim;

/* ---- events.c ---- */

typedef void event_fn(struct member *member, void *arg);

uint64_t sim_random(uint64_t below);
bool sim_chance(unsigned percent);
/* Schedules fn. `member` may be NULL. Otherwise the event is dropped if that member crashes first. */
void event_add(uint64_t delay_ms, struct member *member, event_fn *fn, void *arg);
void events_run(uint64_t duration_ms);

/* ---- disk.c ---- */

uint64_t log_last_index(const struct log *log);
uint64_t log_last_roles(const struct log *log);
const struct entry *log_entry(const struct log *log, uint64_t index); /* NULL if the log does not have it */
/* Encodes a configuration in one byte per slot: the role, and the low bits of the ID's generation. */
uint64_t roles_encode(const struct raft_configuration *configuration);
int roles_get(uint64_t roles, uint64_t id); /* libraft's role, or ROLE_ABSENT */
unsigned roles_voters(uint64_t roles);
void disk_format(struct disk *disk);
void disk_bootstrap(struct disk *disk, uint64_t id);
void disk_attach(struct member *member, struct raft_io *io);
/* Removes a few commands from the end of a stopped member's log. */
void disk_damage(struct disk *disk);

/* ---- member.c ---- */

void member_start(struct member *member);
void member_crash(struct member *member);
void member_wake(struct member *member);

/* ---- check.c ---- */

void sim_trace(const char *format, ...) __attribute__((format(printf, 1, 2)));
[[noreturn]] void check_fail(const struct member *member, const char *rule, uint64_t index);
void check_member(struct member *member);
void check_state(struct member *member, uint64_t index); /* its state must be the one after this entry */
void check_snapshot(struct member *member, const struct raft_snapshot *snapshot);
void state_apply(struct state *state, uint64_t index, const void *command);
uint64_t committed_index(void);
uint64_t committed_roles(void);

/* ---- scenario.c ---- */

/* Runs sim.seed with faults for this long, and then without. Exits the process if an invariant is violated. */
void scenario_run(unsigned seconds);

#endif
