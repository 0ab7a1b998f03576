/* The guards around libraft 0.22.1, one place for all of them; see raft_shim.h. "Why" is given with each number. */
#include "raft_shim_private.h"
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define PANIC(...) core_panic(__FILE__, __LINE__, __VA_ARGS__)

struct raft_shim *shim__of(struct raft_io *io)
{
    struct raft *raft = io->data;
    return raft->data;
}

uint64_t shim__now(void *ud)
{
    struct raft_shim *shim = ud;
    return shim->original.time(shim->io);
}

/* ---- log positions ---- */

/* libraft keeps terms as runs: records[i].index is the last index of a term, in a ring [front, back). */
raft_index raft_shim_last_index(const struct raft *raft)
{
    const struct raft_trail *trail = &raft->trail;
    if (trail->front == trail->back) {
        return trail->snapshot.index > trail->offset ? trail->snapshot.index : trail->offset;
    }
    return trail->records[(trail->back + trail->size - 1) % trail->size].index;
}

raft_term raft_shim_term_of(const struct raft *raft, raft_index index)
{
    const struct raft_trail *trail = &raft->trail;
    if (index > trail->offset) {
        for (unsigned i = trail->front; i != trail->back; i = (i + 1) % trail->size) {
            if (index <= trail->records[i].index) {
                return trail->records[i].term;
            }
        }
    }
    return index != 0 && index == trail->snapshot.index ? trail->snapshot.term : 0;
}

/* ---- S1: errors that libraft swallows end the process ---- */

/* G17, N4: a conflict with a committed entry is only traced, then memory is freed twice. The trace comes first. */
static void core_trace(struct raft_tracer *tracer, int type, const void *info)
{
    const struct raft_tracer_info *trace = info;
    if (type == RAFT_TRACER_DIAGNOSTIC && strstr(trace->diagnostic.message, "shutdown") != NULL) {
        PANIC("raft: %s", trace->diagnostic.message);
    }
}

/* N5: after a failed write raft_uv arms its retry on a foreign timer. */
static void uv_trace(struct raft_tracer *tracer, int type, const void *info)
{
    const struct raft_tracer_info *trace = info;
    if (type != RAFT_TRACER_DIAGNOSTIC) {
        return;
    }
    if (strstr(trace->diagnostic.message, "retry failed write") != NULL) {
        PANIC("raft log: %s", trace->diagnostic.message);
    }
    const struct raft_shim *shim = (const struct raft_shim *)((const char *)tracer - offsetof(struct raft_shim, uv_tracer));
    if (shim->mark != NULL) {
        raft_mark_refuse_gap(shim->mark->dir, trace->diagnostic.message);
    }
}

/* ---- S3: send ---- */

static void send_message(struct raft_shim *shim, const struct raft_message *message)
{
    struct raft_wire_out out;
    raft_wire_out_set(&out, message);
    shim->hooks.send(shim->hooks.ud, message->server_id, &out.frame);
    raft_wire_out_clear(&out);
}

static bool is_voter(const struct raft_configuration *configuration, raft_id id)
{
    for (unsigned i = 0; i < configuration->n; i++) {
        if (configuration->servers[i].id == id) {
            return configuration->servers[i].role == RAFT_VOTER;
        }
    }
    return false;
}

/* N29: a voter that has stored its demotion never campaigns, and refuses candidates with shorter logs. If the leader were lost before the others had
 * that entry, they could lack a majority. The member gets the entry only once it is committed, for which its answer does not count. */
static bool is_early_demotion(const struct raft *raft, const struct raft_message *message)
{
    raft_index change = raft->configuration_uncommitted_index;
    return change > raft->commit_index && message->append_entries.prev_log_index + message->append_entries.n_entries >= change &&
           is_voter(&raft->configuration_committed, message->server_id) && !is_voter(&raft->configuration, message->server_id);
}

/* Rule 5: parts of at most RAFT_MESSAGE_BYTES_MAX. N1: the receiver books a configuration change under the index of the message's first new entry, so
 * each change starts a message of its own. */
static void send_entries(struct raft_shim *shim, const struct raft_message *message)
{
    const struct raft_append_entries *args = &message->append_entries;
    struct raft_message part = *message;
    unsigned start = 0;
    do {
        unsigned end = start;
        size_t bytes = 0;
        while (end < args->n_entries && (end == start || (bytes + args->entries[end].buf.len <= RAFT_MESSAGE_BYTES_MAX &&
                                                          args->entries[end].type != RAFT_CHANGE))) {
            bytes += args->entries[end].buf.len;
            end++;
        }
        part.append_entries.entries = args->n_entries > 0 ? &args->entries[start] : NULL;
        part.append_entries.n_entries = end - start;
        part.append_entries.prev_log_index = args->prev_log_index + start;
        part.append_entries.prev_log_term = start > 0 ? args->entries[start - 1].term : args->prev_log_term;
        if (!is_early_demotion(shim->raft, &part)) {
            send_message(shim, &part);
        }
        start = end;
    } while (start < args->n_entries);
}

/* N20: libraft refuses a pre-vote for an old term with that same term, so the candidate never learns the current one. If the candidate has the best
 * log, nobody is ever elected. */
static void send_vote_result(struct raft_shim *shim, const struct raft_message *message)
{
    struct raft_message corrected = *message;
    struct raft_request_vote_result *result = &corrected.request_vote_result;
    if (!result->vote_granted && result->term < raft_current_term(shim->raft)) {
        result->term = raft_current_term(shim->raft);
    }
    send_message(shim, &corrected);
}

/* Rule 1: never an error (libraft would skip the rest of its step). Rule 4: everything is serialised before the return, peers are known by id only.
 * Rule 7: the hook drops what a full queue cannot take. Calling `done` at once is fine in this version. */
static int shim_send(struct raft_io *io, struct raft_io_send *request, const struct raft_message *message, raft_io_send_cb done)
{
    struct raft_shim *shim = shim__of(io);
    if (!shim->closing && message->type == RAFT_INSTALL_SNAPSHOT) {
        raft_term term = message->install_snapshot.last_term;
        if (message->install_snapshot.last_index == shim->loaded_index) { /* N7: a newer snapshot was loaded than asked for */
            term = shim->loaded_term;
        }
        raft_install_send(&shim->install, message, term, request, done); /* rule 6 */
        return 0;
    }
    if (!shim->closing) {
        if (message->type == RAFT_APPEND_ENTRIES) {
            send_entries(shim, message);
        } else if (message->type == RAFT_REQUEST_VOTE_RESULT) {
            send_vote_result(shim, message);
        } else {
            send_message(shim, message);
        }
    }
    if (done != NULL) {
        done(request, shim->closing ? RAFT_CANCELED : 0); /* rule 8 */
    }
    return 0;
}

/* ---- S4: receive ---- */

static void message_free(struct raft_message *message)
{
    if (message->type == RAFT_INSTALL_SNAPSHOT) {
        raft_configuration_close(&message->install_snapshot.conf);
        raft_free(message->install_snapshot.data.base);
    } else if (message->type == RAFT_APPEND_ENTRIES && message->append_entries.n_entries > 0) {
        raft_free(message->append_entries.entries[0].batch);
        raft_free(message->append_entries.entries);
    }
}

/* N3: libraft answers a message of an older term with uninitialised numbers, which can pass for a success. */
static void answer_older_term(struct raft_shim *shim, uint64_t peer, raft_index prev)
{
    struct raft_message answer = {.type = RAFT_APPEND_ENTRIES_RESULT, .server_id = peer};
    answer.append_entries_result.version = 1;
    answer.append_entries_result.term = raft_current_term(shim->raft);
    answer.append_entries_result.rejected = prev > 0 ? prev : 1;
    send_message(shim, &answer);
}

/* R4: libraft would write follower fields over its leader fields. It takes two leaders of one term, so it is worth a line. */
static bool is_from_second_leader(struct raft_shim *shim, uint64_t peer, raft_term term)
{
    if (shim->raft->state == RAFT_LEADER && term == raft_current_term(shim->raft)) {
        log_error("raft.second_leader", "peer=%llu term=%llu", (unsigned long long)peer, term);
        return true;
    }
    return false;
}

/* N13, found by tests/sim: a message that ends below what is committed here, sent by a leader that has committed more, sets the commit index back.
 * A snapshot taken then would carry that lower index with the newer state, and entries would be applied twice after a restart. */
static void keep_commit(struct raft_shim *shim, struct raft_append_entries *args)
{
    raft_index commit = shim->raft->commit_index;
    if (args->leader_commit > shim->heard_commit) {
        shim->heard_commit = args->leader_commit;
    }
    if (args->leader_commit > commit && args->prev_log_index + args->n_entries < commit) {
        args->leader_commit = commit;
    }
}

static void pass_on(struct raft_shim *shim, struct raft_message *message)
{
    char address[32];
    snprintf(address, sizeof address, "member-%llu", message->server_id);
    message->server_address = address; /* copied by libraft where it keeps it; must not be NULL */
    shim->recv(shim->io, message);
}

/* Turns the message into a heartbeat. */
static void drop_entries(struct raft_message *message)
{
    message_free(message);
    message->append_entries.entries = NULL;
    message->append_entries.n_entries = 0;
}

/* N24: libraft cannot match a message that starts in the compacted part of the log. It rejects it, which the leader takes for a late rejection, or
 * appends entry 1 to the end of the log. The answer confirms the snapshot instead, provided that this leader has committed as much. */
static void skip_compacted(const struct raft *raft, struct raft_message *message)
{
    struct raft_append_entries *args = &message->append_entries;
    const struct raft_trail *trail = &raft->trail;
    if (trail->offset == 0 || args->prev_log_index > trail->offset || args->prev_log_index == trail->snapshot.index) {
        return;
    }
    drop_entries(message);
    if (args->leader_commit >= trail->snapshot.index) {
        args->prev_log_index = trail->snapshot.index;
        args->prev_log_term = trail->snapshot.term;
    }
}

/* N23: raft_uv forgets a truncation that is requested while it stores a snapshot, and the replaced entries stay on disk. Entries that need one are
 * dropped meanwhile; the leader repeats them. */
static void postpone_truncation(const struct raft_shim *shim, struct raft_message *message)
{
    const struct raft_append_entries *args = &message->append_entries;
    if (!shim->taking.active || shim->taking.writing) {
        return;
    }
    for (unsigned i = 0; i < args->n_entries; i++) {
        raft_term term = raft_shim_term_of(shim->raft, args->prev_log_index + 1 + i);
        if (term != 0 && term != args->entries[i].term) {
            drop_entries(message);
            return;
        }
    }
}

/* N22: libraft remembers one uncommitted change. If the next one arrives first, a rollback or a snapshot uses the configuration from before both.
 * A leader appends a change only when the previous one is committed, so a heartbeat that says so is delivered first. */
static void commit_previous_change(struct raft_shim *shim, const struct raft_message *message)
{
    const struct raft_append_entries *args = &message->append_entries;
    raft_index previous = shim->raft->configuration_uncommitted_index;
    if (args->n_entries == 0 || args->entries[0].type != RAFT_CHANGE || previous == 0 || previous > args->prev_log_index ||
        raft_shim_term_of(shim->raft, args->prev_log_index) != args->prev_log_term) {
        return;
    }
    struct raft_message heartbeat = *message;
    heartbeat.append_entries.entries = NULL;
    heartbeat.append_entries.n_entries = 0;
    heartbeat.append_entries.leader_commit = previous;
    pass_on(shim, &heartbeat);
}

/* N2: an install that arrives while a snapshot is being taken ends in a NULL pointer; N8: one that arrives while another is installed leaks.
 * The last one is kept and delivered when that is over. */
static void pass_install(struct raft_shim *shim, struct raft_message *message)
{
    struct raft *raft = shim->raft;
    const struct raft_install_snapshot *args = &message->install_snapshot;
    if (args->term < raft_current_term(raft)) {
        answer_older_term(shim, message->server_id, args->last_index);
        message_free(message);
    } else if (is_from_second_leader(shim, message->server_id, args->term)) {
        message_free(message);
    } else if (raft->snapshot.installing && args->last_index <= raft->trail.snapshot.index) {
        message_free(message); /* the same again */
    } else if (raft->legacy.snapshot_taking || shim->taking.active || raft->snapshot.installing) {
        log_info("raft.install.deferred", "peer=%llu index=%llu", message->server_id, args->last_index);
        if (shim->deferred) {
            message_free(&shim->deferred_message);
        }
        shim->deferred_message = *message;
        shim->deferred = true;
    } else {
        pass_on(shim, message);
    }
}

/* N8: while a snapshot is on its way, heartbeats that overtake it are rejected at its index; each rejection would load and send it again. Such a
 * result only counts as a sign of life. */
static void calm_result(struct raft_shim *shim, uint64_t peer, struct raft_append_entries_result *result)
{
    if (shim->raft->state != RAFT_LEADER || result->term != raft_current_term(shim->raft)) {
        return;
    }
    raft_index match = 0;
    if (result->rejected == 0) {
        raft_install_confirmed(&shim->install, peer, result->last_log_index);
    } else if (raft_match_index(shim->raft, peer, &match) == 0 && result->rejected <= match) {
        /* N14, found by tests/sim: a late rejection of what the peer has confirmed since sets the next index to the match index, and libraft then
         * counts 2^32 - 1 entries in flight: the peer gets nothing any more. */
        result->rejected = 0;
        result->last_log_index = 0;
    } else if (result->rejected == shim->raft->trail.snapshot.index && (shim->loads > 0 || raft_install_busy(&shim->install, peer))) {
        result->rejected = 0;
        result->last_log_index = 0;
    }
}

/* N16, N26: a member that lost the end of its log, or is replaying it, votes as if it had it, and does not lead. */
static bool asks_too_much(const struct raft_shim *shim, const struct raft_message *message)
{
    if (shim->owed.term == 0) {
        return false;
    }
    const struct raft_request_vote *args = &message->request_vote;
    return message->type == RAFT_TIMEOUT_NOW || raft_end_before((struct raft_end){args->last_log_term, args->last_log_index}, shim->owed);
}

/* Returns this member's entry in its latest configuration, or NULL. */
static struct raft_server *own_server(const struct raft *raft)
{
    for (unsigned i = 0; i < raft->configuration.n; i++) {
        if (raft->configuration.servers[i].id == raft->id) {
            return &raft->configuration.servers[i];
        }
    }
    return NULL;
}

/* N25: a member that discarded its log after a recovery keeps its ID, so configurations from before the recovery name
 * it as a voter although it has forgotten what it acknowledged. Every term that it learns afterwards is later than
 * those configurations. Once its log reaches such a term, the log comparison refuses candidates that still use one.
 * Without any recovery there are no such configurations. That matters if the first term was not recorded. */
static bool has_caught_up(const struct raft_shim *shim)
{
    raft_term last_term = raft_shim_term_of(shim->raft, raft_shim_last_index(shim->raft));
    return last_term != 0 && (shim->never_recovered || last_term >= shim->first_term);
}

/* N25: libraft refuses the vote of a member that has not received its promotion yet, although the candidate may need
 * it. The member therefore counts as a voter for this one message, which cannot replace the configuration. libraft
 * still checks the term, the previous vote and the log, and stores the vote before it answers. */
static void pass_vote_request(struct raft_shim *shim, struct raft_message *message)
{
    struct raft *raft = shim->raft;
    struct raft_server *self = own_server(raft);
    if (raft->state != RAFT_FOLLOWER || self == NULL || self->role == RAFT_VOTER || !has_caught_up(shim)) {
        pass_on(shim, message);
        return;
    }
    /* A follower refuses while it has a leader, and only a voter's timer ever clears that. */
    if (shim__now(shim) - shim->leader_heard_ms >= raft->election_timeout) {
        raft->follower_state.current_leader.id = 0; /* libraft frees the address */
    }
    int role = self->role;
    self->role = RAFT_VOTER;
    pass_on(shim, message);
    covey_assert(own_server(raft) == self);
    self->role = role;
}

static void receive_chunk(struct raft_shim *shim, uint64_t peer, struct raft_wire_chunk *chunk)
{
    struct raft_message message;
    if (chunk->term < raft_current_term(shim->raft)) {
        if (chunk->offset == 0) {
            answer_older_term(shim, peer, chunk->last_index); /* N3, once per transfer */
        }
    } else if (!is_from_second_leader(shim, peer, chunk->term) && raft_install_receive(&shim->install, peer, chunk, &message)) {
        pass_install(shim, &message);
    }
}

void raft_shim_receive(struct raft_shim *shim, uint64_t peer, struct raft_wire_in *in)
{
    if (shim->recv == NULL || shim->closing || peer == shim->raft->id) {
        raft_wire_in_clear(in);
        return;
    }
    if (peer == shim->promotee.id) {
        shim->promotee.heard_ms = shim__now(shim);
        shim->promotee.lost = false;
    }
    if (in->kind == RAFT_WIRE_CHUNK) {
        receive_chunk(shim, peer, &in->chunk);
        raft_wire_in_clear(in);
        return;
    }
    if (in->kind != RAFT_WIRE_MESSAGE) {
        raft_wire_in_clear(in);
        return;
    }
    struct raft_message *message = &in->message;
    switch (message->type) {
    case RAFT_APPEND_ENTRIES:
        if (message->append_entries.term < raft_current_term(shim->raft)) {
            answer_older_term(shim, peer, message->append_entries.prev_log_index);
            raft_wire_in_clear(in);
            return;
        }
        if (is_from_second_leader(shim, peer, message->append_entries.term)) {
            raft_wire_in_clear(in);
            return;
        }
        shim->leader_heard_ms = shim__now(shim);
        skip_compacted(shim->raft, message);
        commit_previous_change(shim, message);
        postpone_truncation(shim, message);
        keep_commit(shim, &message->append_entries);
        break;
    case RAFT_APPEND_ENTRIES_RESULT: calm_result(shim, peer, &message->append_entries_result); break;
    case RAFT_REQUEST_VOTE:
    case RAFT_TIMEOUT_NOW:
        if (asks_too_much(shim, message)) {
            raft_wire_in_clear(in);
            return;
        }
        break;
    case RAFT_REQUEST_VOTE_RESULT:
    case RAFT_INSTALL_SNAPSHOT:
    default: break;
    }
    if (message->type == RAFT_REQUEST_VOTE) {
        pass_vote_request(shim, message);
    } else {
        pass_on(shim, message); /* its memory passes to libraft */
    }
}

/* ---- S6: time ---- */

static unsigned *random_timeout(struct raft *raft)
{
    return raft->state == RAFT_FOLLOWER    ? &raft->follower_state.randomized_election_timeout
           : raft->state == RAFT_CANDIDATE ? &raft->candidate_state.randomized_election_timeout
                                           : NULL;
}

/* N16, N26: instead of asking for votes when its leader is silent, it forgets that leader: else it would refuse its vote to others. */
static void elects_nobody(struct raft_shim *shim)
{
    enum { BEFORE_MS = 20 }; /* libraft looks at the clock again */
    struct raft *raft = shim->raft;
    raft_time now = shim__now(shim);
    if (now + BEFORE_MS >= raft->election_timer_start + *random_timeout(raft)) {
        raft->follower_state.current_leader.id = 0; /* the address is libraft's to free */
        raft->election_timer_start = now;
    }
}

/* Libraft waits a whole catch-up round for a member that has died or stopped, and no other change of roles or leadership can be made meanwhile.
 * A round without any time makes its next tick abort the promotion. Installing a snapshot is a reason for silence, while the connection holds. */
static void limit_catch_up(struct raft_shim *shim)
{
    bool installs = !shim->promotee.lost && raft_install_busy(&shim->install, shim->promotee.id);
    bool silent = !installs && shim__now(shim) - shim->promotee.heard_ms >= RAFT_SHIM_PROMOTEE_SILENCE_MS;
    raft_set_max_catch_up_round_duration(shim->raft, silent ? 0 : RAFT_CHANGE_TIMEOUT_MS);
}

/* N9: libraft clears "heard from" at every leader tick, so a follower that needs longer than one tick to answer is taken for unreachable. Half an
 * election timeout of memory is given back; a leader without a majority still steps down after one election timeout. */
static void shim_tick(struct raft_io *io)
{
    struct raft_shim *shim = shim__of(io);
    struct raft *raft = shim->raft;
    bool led = raft->state == RAFT_LEADER;
    raft_time start = raft->election_timer_start;
    if (shim->closing) {
        return;
    }
    if (shim->owed.term != 0 && raft->state == RAFT_FOLLOWER) {
        elects_nobody(shim);
    }
    if (led && raft->leader_state.promotee_id != 0) {
        limit_catch_up(shim);
    }
    shim->tick(io);
    if (led && raft->state == RAFT_LEADER && raft->election_timer_start != start && raft->election_timer_start == raft->now) {
        raft->election_timer_start -= raft->election_timeout / 2;
    }
}

static void shim_recv_unused(struct raft_io *io, struct raft_message *message)
{
    message_free(message); /* the null transport delivers nothing */
}

static int shim_start(struct raft_io *io, unsigned msecs, raft_io_tick_cb tick, raft_io_recv_cb recv)
{
    struct raft_shim *shim = shim__of(io);
    if (shim->hidden_id != 0) { /* N26: libraft has finished its start event */
        shim->raft->id = shim->hidden_id;
        shim->hidden_id = 0;
    }
    shim->tick = tick;
    shim->recv = recv;
    return shim->original.start(io, RAFT_SHIM_TICK_MS, shim_tick, shim_recv_unused);
}

static bool votes(const struct raft *raft)
{
    const struct raft_server *self = own_server(raft);
    return self != NULL && self->role == RAFT_VOTER;
}

void raft_shim_tick(struct raft_shim *shim, unsigned heartbeat_ms)
{
    if (shim->recv != NULL) {
        raft_set_heartbeat_timeout(shim->raft, heartbeat_ms - heartbeat_ms / 10); /* the timer's grain must not cost a whole interval */
        shim_tick(shim->io);
    }
}

uint64_t raft_shim_due(const struct raft_shim *shim)
{
    struct raft *raft = shim->raft;
    const unsigned *timeout = random_timeout(raft);
    uint64_t now = shim__now((void *)shim), rest = now + RAFT_SHIM_REST_MS;
    if (timeout == NULL || !votes(raft)) {
        return rest;
    }
    uint64_t due = raft->election_timer_start + *timeout;
    return due < rest ? due : rest;
}

void raft_shim_lost(struct raft_shim *shim, uint64_t peer)
{
    struct raft *raft = shim->raft;
    const unsigned *timeout = random_timeout(raft);
    unsigned delay = RAFT_LOST_DELAY_MS;
    shim->promotee.lost = shim->promotee.lost || peer == shim->promotee.id;
    if (shim->closing || raft->state != RAFT_FOLLOWER || raft->follower_state.current_leader.id != peer || !votes(raft)) {
        return;
    }
    for (unsigned i = 0; i < raft->configuration.n; i++) {
        const struct raft_server *server = &raft->configuration.servers[i];
        delay += server->role == RAFT_VOTER && server->id != peer && server->id < raft->id ? RAFT_LOST_STAGGER_MS : 0;
    }
    raft->follower_state.current_leader.id = 0; /* else it would refuse its vote to the others; the address is libraft's to free */
    uint64_t now = shim__now(shim), due = raft->election_timer_start + *timeout;
    if (now + delay < due && now + delay > *timeout) {
        raft->election_timer_start = now + delay - *timeout;
    }
    log_info("raft.leader.lost", "leader=%llu delay_ms=%u", (unsigned long long)peer, delay);
}

/* Libraft spreads elections over once to twice the timeout; half of that is spread enough for a few voters, and the time without a leader shorter. */
static void timeout_narrow(struct raft_shim *shim)
{
    unsigned *timeout = random_timeout(shim->raft), least = shim->raft->election_timeout;
    if (timeout != NULL && *timeout != shim->timeout_seen) {
        *timeout = *timeout > least ? least + (*timeout - least) / 2 : *timeout;
        shim->timeout_seen = *timeout;
    }
}

/* ---- life ---- */

static void install_hook_send(void *ud, uint64_t peer, const Covey__Internal__V1__RaftFrame *frame)
{
    struct raft_shim *shim = ud;
    shim->hooks.send(shim->hooks.ud, peer, frame);
}

static uint64_t install_hook_queued(void *ud, uint64_t peer)
{
    struct raft_shim *shim = ud;
    return shim->hooks.queued(shim->hooks.ud, peer);
}

void raft_shim_attach(struct raft_shim *shim, struct raft *raft, struct raft_io *io, uv_loop_t *loop, const struct raft_shim_hooks *hooks,
                      uint64_t snapshot_bytes, unsigned snapshot_entries)
{
    memset(shim, 0, sizeof *shim);
    shim->raft = raft;
    shim->io = io;
    shim->loop = loop;
    shim->hooks = *hooks;
    shim->original = *io;
    shim->snapshot_bytes = snapshot_bytes;
    shim->snapshot_entries = snapshot_entries;
    shim->sizes.first = 1;
    raft->data = shim;
    shim->core_tracer.version = shim->uv_tracer.version = 2;
    shim->core_tracer.emit = core_trace;
    shim->uv_tracer.emit = uv_trace;
    raft_install_init(&shim->install, &(struct raft_install_hooks){shim, install_hook_send,
                                                                   hooks->queued != NULL ? install_hook_queued : NULL, shim__now});
    io->load = shim__load;
    io->start = shim_start;
    io->set_term = shim__set_term;
    io->set_vote = shim__set_vote;
    io->send = shim_send;
    io->append = shim__append;
    io->truncate = shim__truncate;
    io->snapshot_put = shim__snapshot_put;
    io->snapshot_get = shim__snapshot_get;
}

void raft_shim_configure(struct raft_shim *shim)
{
    struct raft *raft = shim->raft;
    raft->data = shim;
    raft->tracer = &shim->core_tracer;
    raft_set_pre_vote(raft, true);
    raft_set_heartbeat_timeout(raft, RAFT_HEARTBEAT_MS);
    raft_set_election_timeout(raft, RAFT_ELECTION_TIMEOUT_MS);
    raft_set_max_inflight_entries(raft, RAFT_INFLIGHT_ENTRIES_MAX);
    raft_set_snapshot_threshold(raft, UINT32_MAX);
    raft_set_snapshot_trailing(raft, RAFT_SHIM_TRAILING_MAX);
}

/* N18: once a member has caught up, libraft submits its promotion itself and drops the error of that, which is a full disk. The request would stay
 * booked for ever, and no other change could be made. */
static void refuse_lost_change(struct raft *raft)
{
    struct raft_change *change = raft->legacy.change;
    if (raft->state == RAFT_LEADER && change != NULL && change->catch_up_id == 0 && raft->configuration_uncommitted_index == 0 &&
        raft->last_applied == raft->commit_index) {
        raft->legacy.change = NULL;
        change->cb(change, RAFT_NOSPACE);
    }
}

/* N21: once the leader has taken a newer snapshot, libraft ignores the rejections of a peer that did not get the older one, and waits for its
 * install timeout. The timeout is therefore long only while a snapshot is being loaded, sent or installed. */
static void limit_snapshot_wait(struct raft_shim *shim)
{
    bool busy = shim->loads > 0;
    for (int i = 0; i < RAFT_INSTALL_PEERS_MAX; i++) {
        busy = busy || shim->install.out[i].peer != 0;
    }
    raft_set_install_snapshot_timeout(shim->raft, busy ? RAFT_SHIM_INSTALL_TIMEOUT_MS : RAFT_ELECTION_TIMEOUT_MS);
}

/* N28: if the disks are full, the step that wins an election fails at its barrier, and libraft does not record the new
 * state. It would then keep its pending requests when it steps down, and complete them with another leader's entries. */
static void record_leadership(struct raft *raft)
{
    if (raft->state == RAFT_LEADER) {
        raft->legacy.prev_state = RAFT_LEADER;
    }
}

void raft_shim_poll(struct raft_shim *shim)
{
    struct raft *raft = shim->raft;
    if (shim->closing || shim->recv == NULL) {
        return;
    }
    if (raft->state != RAFT_LEADER) { /* transfers of a term that is over */
        for (int i = 0; i < RAFT_INSTALL_PEERS_MAX; i++) {
            if (shim->install.out[i].sending) {
                raft_install_abort(&shim->install);
                break;
            }
        }
    }
    if (shim->deferred && !raft->legacy.snapshot_taking && !shim->taking.active && !raft->snapshot.installing) {
        struct raft_message message = shim->deferred_message;
        shim->deferred = false;
        pass_install(shim, &message);
    }
    record_leadership(raft);
    refuse_lost_change(raft);
    limit_snapshot_wait(shim);
    if (shim->mark != NULL) {
        raft_mark_flush(shim->mark, shim__now(shim));
    }
    timeout_narrow(shim);
    shim__snapshot_decide(shim);
}

bool raft_shim_transfer(struct raft_shim *shim)
{
    return !shim->closing && raft_install_run(&shim->install);
}

void raft_shim_stop(struct raft_shim *shim, void (*fn)(void *ud), void *ud)
{
    shim->closing = true;
    raft_install_close(&shim->install);
    if (shim->deferred) {
        shim->deferred = false;
        message_free(&shim->deferred_message);
    }
    if (shim->taking.writing) { /* raft_uv must not be closed under a worker that will call it */
        shim->stopped = fn;
        shim->stopped_ud = ud;
    } else {
        fn(ud);
    }
}

void raft_shim_free(struct raft_shim *shim)
{
    free(shim->sizes.bytes);
    shim->sizes.bytes = NULL;
}

/* ---- S2: submit ---- */

/* R5: raft_uv refuses other lengths after libraft has booked the entry; the next one crashes. n = 1: more buffers are lost silently. */
int raft_shim_apply(struct raft *raft, struct raft_apply *request, const void *data, size_t len, raft_apply_cb done)
{
    struct raft_buffer buf = {NULL, len};
    if (len == 0 || len % 8 != 0 || len > RAFT_ENTRY_BYTES_MAX) {
        return RAFT_INVALID;
    }
    buf.base = raft_malloc(len);
    if (buf.base == NULL) {
        core_oom();
    }
    memcpy(buf.base, data, len);
    int rv = raft_apply(raft, request, &buf, 1, done);
    if (rv != 0) {
        raft_free(buf.base);
    }
    return rv;
}

/* N10: a change that fails at once stays booked and would be completed, and freed, later. */
static int change_result(struct raft *raft, struct raft_change *request, int rv)
{
    if (rv != 0 && raft->legacy.change == request) {
        raft->legacy.change = NULL;
    }
    return rv;
}

int raft_shim_add(struct raft *raft, struct raft_change *request, raft_id id, const char *address, raft_change_cb done)
{
    return raft->legacy.change != NULL ? RAFT_CANTCHANGE : change_result(raft, request, raft_add(raft, request, id, address, done));
}

int raft_shim_assign(struct raft *raft, struct raft_change *request, raft_id id, int role, raft_change_cb done)
{
    struct raft_shim *shim = raft->data;
    if (raft->legacy.change != NULL) {
        return RAFT_CANTCHANGE;
    }
    shim->promotee.id = id;
    shim->promotee.heard_ms = shim__now(shim);
    shim->promotee.lost = false;
    raft_set_max_catch_up_round_duration(raft, RAFT_CHANGE_TIMEOUT_MS); /* a round may need a snapshot */
    return change_result(raft, request, raft_assign(raft, request, id, role, done));
}

int raft_shim_remove(struct raft *raft, struct raft_change *request, raft_id id, raft_change_cb done)
{
    return raft->legacy.change != NULL ? RAFT_CANTCHANGE : change_result(raft, request, raft_remove(raft, request, id, done));
}
