/* The Raft participant: its thread, hand-over from other threads, status. See raft_node.h and raft_node_private.h. */
#include "raft_node_private.h"
#include "raft_stats.h"
#include <stdlib.h>
#include <string.h>
#include <time.h>

uint64_t node__now(struct raft_node *node)
{
    return uv_now(&node->loop);
}

void node__address(uint64_t id, char out[32])
{
    snprintf(out, 32, "member-%llu", (unsigned long long)id);
}

/* ---- hand-over ---- */

void node__post(struct raft_node *node, void (*fn)(struct raft_node *node, void *arg), void *arg)
{
    struct node_post *post = xcalloc(1, sizeof *post);
    post->fn = fn;
    post->arg = arg;
    pthread_mutex_lock(&node->mutex);
    bool was_empty = node->posts == NULL;
    if (was_empty) {
        node->posts = post;
    } else {
        node->posts_tail->next = post;
    }
    node->posts_tail = post;
    if (was_empty && !node->closed) {
        uv_async_send(&node->async);
    }
    pthread_mutex_unlock(&node->mutex);
}

void node__run_posts(struct raft_node *node)
{
    pthread_mutex_lock(&node->mutex);
    struct node_post *post = node->posts;
    node->posts = node->posts_tail = NULL;
    pthread_mutex_unlock(&node->mutex);
    while (post != NULL) {
        struct node_post *next = post->next;
        post->fn(node, post->arg);
        free(post);
        post = next;
    }
}

void node__wake_cb(uv_async_t *async)
{
    node__run_posts(async->data);
}

/* ---- leadership ---- */

bool node__ready(const struct raft_node *node)
{
    return !node->stopping && node->running && node->raft.state == RAFT_LEADER && node->ready_term != 0 &&
           node->ready_term == node->raft.current_term;
}

static bool silent(struct raft_node *node)
{
    return node__now(node) - node->heard_ms > NODE_LEADER_SILENT_MS;
}

uint64_t node__leader_id(struct raft_node *node)
{
    raft_id id = 0;
    const char *address;
    if (node->running && !node->stopping) {
        raft_leader(&node->raft, &id, &address);
    }
    /* A stand-by never starts an election and so never notices that its leader is gone; nobody tells a spare that was one. */
    return id != node->config.id && silent(node) ? 0 : id;
}

/* What leaders alone send. */
static bool is_from_leader(const struct raft_wire_in *in)
{
    return in->kind == RAFT_WIRE_PROBE || in->kind == RAFT_WIRE_CHUNK ||
           (in->kind == RAFT_WIRE_MESSAGE && (in->message.type == RAFT_APPEND_ENTRIES || in->message.type == RAFT_INSTALL_SNAPSHOT));
}

/* A member that lost its role is sent nothing any more, not even the entry that says so: it would ask for votes for ever. */
static bool rests(struct raft_node *node)
{
    return node->told_spare && node->raft.state != RAFT_LEADER && silent(node);
}

static void told_spare_post(struct raft_node *node, void *arg)
{
    node->told_spare = *(bool *)arg;
    free(arg);
}

void raft_node_told_spare(struct raft_node *node, bool spare)
{
    bool *arg = xmalloc(sizeof *arg);
    *arg = spare;
    node__post(node, told_spare_post, arg);
}

int node__not_leader(struct raft_node *node, struct error *err)
{
    uint64_t leader = node__leader_id(node);
    return error_not_leader(err, leader == node->config.id ? 0 : leader);
}

static void barrier_done(struct raft_barrier *barrier, int status)
{
    struct raft_node *node = barrier->data;
    node->barrier_pending = false;
    if (status == 0 && node->raft.state == RAFT_LEADER && node->raft.current_term == node->barrier_term) {
        node->ready_term = node->barrier_term;
    } else {
        node->barrier_term = 0; /* tried again while it leads */
    }
}

/* A new leader may only serve when it has applied everything from before its term. */
static void barrier_submit(struct raft_node *node)
{
    if (node->stopping || node->raft.state != RAFT_LEADER || node->barrier_pending || node->barrier_term == node->raft.current_term) {
        return;
    }
    node->barrier.data = node;
    node->barrier_term = node->raft.current_term;
    node->barrier_pending = true;
    int rv = raft_barrier(&node->raft, &node->barrier, barrier_done);
    if (rv != 0) { /* no space, or leadership is being handed over: again with the next tick */
        node->barrier_pending = false;
        node->barrier_term = 0;
        log_debug("raft.barrier", "error=\"%s\"", raft_strerror(rv));
    }
}

static void pace_cb(uv_timer_t *timer)
{
    struct raft_node *node = timer->data;
    if (!raft_shim_transfer(&node->shim)) {
        uv_timer_stop(timer);
        node->pace_running = false;
    }
}

/* ---- status ---- */

static enum raft_node_role role_of(struct raft_node *node, const struct raft_server *server)
{
    return server->id == node->config.id && rests(node) ? RAFT_NODE_SPARE : (enum raft_node_role)server->role;
}

static bool status_servers(struct raft_node *node)
{
    const struct raft_configuration *configuration = &node->raft.configuration;
    bool same = node->status.server_count == configuration->n;
    for (unsigned i = 0; same && i < configuration->n; i++) {
        same = node->status.servers[i].id == configuration->servers[i].id && node->status.servers[i].role == role_of(node, &configuration->servers[i]);
    }
    if (same) {
        return false;
    }
    free(node->status.servers);
    node->status.servers = xcalloc(configuration->n + 1, sizeof *node->status.servers);
    node->status.server_count = configuration->n;
    for (unsigned i = 0; i < configuration->n; i++) {
        node->status.servers[i].id = configuration->servers[i].id;
        node->status.servers[i].role = role_of(node, &configuration->servers[i]);
    }
    return true;
}

/* Whether the configuration changed. */
bool node__status_update(struct raft_node *node)
{
    pthread_mutex_lock(&node->mutex);
    node->status.leader = node__ready(node);
    node->status.term = node->raft.current_term;
    node->status.leader_id = node__leader_id(node);
    node->status.last_index = raft_shim_last_index(&node->raft);
    node->status.last_term = raft_shim_term_of(&node->raft, node->status.last_index);
    node->status.commit_index = node->raft.commit_index;
    node->status.heard_commit = node->shim.heard_commit;
    node->status.applied_index = node->raft.last_applied;
    node->status.snapshot_index = node->raft.trail.snapshot.index;
    node->status.log_bytes = node->shim.sizes.total;
    bool moved = status_servers(node);
    pthread_mutex_unlock(&node->mutex);
    return moved;
}

static void status_copy(const struct raft_node_status *from, struct raft_node_status *to)
{
    *to = *from;
    to->servers = xcalloc(from->server_count + 1, sizeof *to->servers);
    if (from->server_count > 0) {
        memcpy(to->servers, from->servers, from->server_count * sizeof *to->servers);
    }
}

int raft_node_status(struct raft_node *node, struct raft_node_status *out, struct error *err)
{
    pthread_mutex_lock(&node->mutex);
    status_copy(&node->status, out);
    pthread_mutex_unlock(&node->mutex);
    return STATUS_OK;
}

void raft_node_status_free(struct raft_node_status *status)
{
    free(status->servers);
    memset(status, 0, sizeof *status);
}

/* After whatever happened in this loop iteration: new leadership, callbacks, work that may go on. */
static void node_poll(struct raft_node *node)
{
    if (!node->running || node->stopping) {
        return;
    }
    barrier_submit(node);
    raft_shim_poll(&node->shim);
    node__change_run(node);
    raft_stats__update(node);
    bool moved = node__status_update(node);
    bool leader = node->raft.state == RAFT_LEADER, ready = node__ready(node);
    uint64_t term = node->raft.current_term, leader_id = node__leader_id(node);
    if (moved || leader != node->was_leader || ready != node->was_ready || term != node->was_term || leader_id != node->was_leader_id) {
        if (leader_id != node->was_leader_id || term != node->was_term) {
            log_info("raft.leader", "member=%llu term=%llu leader=%llu", (unsigned long long)node->config.id, (unsigned long long)term,
                     (unsigned long long)leader_id);
        }
        node->was_leader = leader;
        node->was_ready = ready;
        node->was_term = term;
        node->was_leader_id = leader_id;
        node__confirm_leadership(node);
        if (node->config.callbacks.changed != NULL) {
            node->config.callbacks.changed(node->config.callbacks.ud, &node->status); /* only this thread writes it */
        }
    }
    if (!node->pace_running && raft_shim_transfer(&node->shim)) {
        node->pace_running = true;
        uv_timer_start(&node->pace, pace_cb, RAFT_INSTALL_PACE_MS, RAFT_INSTALL_PACE_MS);
    }
}

static void ticker_cb(uv_timer_t *timer)
{
    struct raft_node *node = timer->data;
    if (node->running && !node->stopping) {
        node__confirm_run(node);
        node__change_run(node);
    }
}

/* Whether followers have something to learn: then they hear from the leader often. */
static bool is_busy(const struct raft_node *node)
{
    return node->raft.commit_index != node->beat_commit || raft_shim_last_index(&node->raft) != node->raft.commit_index || node->change != NULL ||
           node->pace_running || !node__ready(node);
}

/* raft_uv silently repeats a failed attempt to reserve a segment, so only its remaining capacity shows a full disk. */
static void warn_if_no_space(struct raft_node *node)
{
    uint64_t now = node__now(node), earliest = now + NODE_NO_SPACE_DELAY_MS;
    if (node->io.capacity >= node->raft.capacity_threshold || node->no_space_warn_ms == 0) {
        node->no_space_warn_ms = earliest > node->no_space_warn_ms ? earliest : node->no_space_warn_ms;
    } else if (now >= node->no_space_warn_ms) {
        node->no_space_warn_ms = now + NODE_NO_SPACE_REPEAT_MS;
        log_warn("raft.no-space", "dir=%s reserved_kib=%u text=\"cannot reserve disk space for the Raft log; writes need a majority of voters with free space\"",
                 node->dir, (unsigned)node->io.capacity);
    }
}

static void beat_cb(uv_timer_t *timer)
{
    struct raft_node *node = timer->data;
    if (node->running && !node->stopping) {
        unsigned interval_ms = is_busy(node) ? RAFT_HEARTBEAT_MS : RAFT_IDLE_HEARTBEAT_MS;
        warn_if_no_space(node);
        node->beat_commit = node->raft.commit_index;
        node->beat_due = node__now(node) + interval_ms;
        if (!rests(node)) {
            raft_shim_tick(&node->shim, interval_ms);
        }
    }
}

/* Timers run only while somebody waits for them: each wake-up of an idle member costs. */
static void timers_arm(struct raft_node *node)
{
    uint64_t now = node__now(node);
    if (node->confirm_count > 0 || node->change != NULL) {
        if (!uv_is_active((uv_handle_t *)&node->ticker)) {
            uv_timer_start(&node->ticker, ticker_cb, NODE_TICK_MS, NODE_TICK_MS);
        }
    } else {
        uv_timer_stop(&node->ticker);
    }
    uint64_t due = rests(node) ? now + RAFT_SHIM_REST_MS : raft_shim_due(&node->shim);
    if (node->raft.state == RAFT_LEADER) {
        uint64_t soon = now + (is_busy(node) ? RAFT_HEARTBEAT_MS : RAFT_IDLE_HEARTBEAT_MS);
        due = node->beat_due < soon ? node->beat_due : soon;
    }
    if (!uv_is_active((uv_handle_t *)&node->beat) || due < node->beat_armed) {
        node->beat_armed = due;
        uv_timer_start(&node->beat, beat_cb, due > now + NODE_BEAT_MS_MIN ? due - now : NODE_BEAT_MS_MIN, 0);
    }
}

void node__prepare_cb(uv_prepare_t *prepare)
{
    struct raft_node *node = prepare->data;
    node_poll(node);
    if (node->running && !node->stopping) {
        timers_arm(node);
    }
}

/* ---- frames ---- */

struct inbound { uint64_t peer; size_t bytes; struct raft_wire_in in; };

static void receive_post(struct raft_node *node, void *arg)
{
    struct inbound *inbound = arg;
    pthread_mutex_lock(&node->mutex);
    node->inbound_bytes -= inbound->bytes;
    pthread_mutex_unlock(&node->mutex);
    if (is_from_leader(&inbound->in)) {
        node->heard_ms = node__now(node);
    }
    if (!node->running || node->stopping) {
        raft_wire_in_clear(&inbound->in);
    } else if (inbound->in.kind == RAFT_WIRE_PROBE) {
        node__probe(node, inbound->peer, inbound->in.probe.term, inbound->in.probe.round);
    } else if (inbound->in.kind == RAFT_WIRE_PROBE_RESULT) {
        node__probe_result(node, inbound->peer, inbound->in.probe.term, inbound->in.probe.round, inbound->in.probe.ok);
    } else {
        raft_shim_receive(&node->shim, inbound->peer, &inbound->in);
    }
    free(inbound);
}

void raft_node_receive(struct raft_node *node, uint64_t peer, const Covey__Internal__V1__RaftFrame *frame)
{
    struct inbound *inbound = xcalloc(1, sizeof *inbound);
    struct error err = ERROR_INIT;
    if (raft_wire_in_set(&inbound->in, peer, frame, &err) != STATUS_OK) {
        log_warn("raft.frame.bad", "peer=%llu error=\"%s\"", (unsigned long long)peer, err.text);
        free(inbound);
        return;
    }
    inbound->peer = peer;
    inbound->bytes = inbound->in.bytes;
    pthread_mutex_lock(&node->mutex);
    bool full = node->inbound_bytes + inbound->bytes > NODE_INBOUND_BYTES_MAX;
    if (!full) {
        node->inbound_bytes += inbound->bytes;
    }
    pthread_mutex_unlock(&node->mutex);
    if (full) {
        log_warn("raft.frame.dropped", "peer=%llu limit=%d", (unsigned long long)peer, (int)NODE_INBOUND_BYTES_MAX);
        raft_wire_in_clear(&inbound->in);
        free(inbound);
        return;
    }
    node__post(node, receive_post, inbound);
}

struct lost_post { uint64_t peer; };

static void lost_post_run(struct raft_node *node, void *arg)
{
    struct lost_post *post = arg;
    if (node->running && !node->stopping) {
        raft_shim_lost(&node->shim, post->peer);
    }
    free(post);
}

void raft_node_lost(struct raft_node *node, uint64_t peer)
{
    struct lost_post *post = xcalloc(1, sizeof *post);
    post->peer = peer;
    node__post(node, lost_post_run, post);
}

struct plain_post { void (*fn)(void *ud); void *ud; };

static void plain_post_run(struct raft_node *node, void *arg)
{
    struct plain_post *post = arg;
    post->fn(post->ud);
    free(post);
}

void raft_node_post(struct raft_node *node, void (*fn)(void *ud), void *ud)
{
    struct plain_post *post = xcalloc(1, sizeof *post);
    post->fn = fn;
    post->ud = ud;
    node__post(node, plain_post_run, post);
}
