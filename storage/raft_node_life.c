/* Starts and stops the Raft node: libraft, its log, the thread and the event loop. See raft_node_private.h. */
#include "raft_node_private.h"
#include "raft_tidy.h"

#include <stdlib.h>
#include <string.h>

/* ---- hooks of the shim ---- */

static void hook_lost(void *ud, const char *why)
{
    struct raft_node *node = ud;
    if (node->config.callbacks.lost != NULL) {
        node->config.callbacks.lost(node->config.callbacks.ud, why);
    }
}

static int hook_snapshot_write(void *ud, void *snapshot, void **data, size_t *len, struct error *err)
{
    struct raft_node *node = ud;
    return node->config.callbacks.snapshot_write(node->config.callbacks.ud, snapshot, data, len, err);
}

static void hook_send(void *ud, uint64_t peer, const Covey__Internal__V1__RaftFrame *frame)
{
    struct raft_node *node = ud;
    node->config.callbacks.send(node->config.callbacks.ud, peer, frame);
}

static uint64_t hook_queued(void *ud, uint64_t peer)
{
    struct raft_node *node = ud;
    return node->config.callbacks.queued(node->config.callbacks.ud, peer);
}

/* ---- libraft ---- */

static void closed_cb(struct raft *raft)
{
    struct raft_shim *shim = raft->data;
    struct raft_node *node = shim->hooks.ud;
    node->running = false;
}

/* Closes libraft and raft_uv, running the loop until both have finished. */
static void raft_down(struct raft_node *node)
{
    raft_close(&node->raft, closed_cb);
    while (node->running) {
        uv_run(&node->loop, UV_RUN_ONCE);
    }
    raft_uv_close(&node->io);
    raft_mark_close(&node->mark);
    raft_shim_free(&node->shim);
}

static int raft_up(struct raft_node *node, int *rv, struct error *err)
{
    struct raft_shim_hooks hooks = {.ud = node,
                                    .send = hook_send,
                                    .snapshot_write = hook_snapshot_write,
                                    .queued = node->config.callbacks.queued != NULL ? hook_queued : NULL,
                                    .lost = hook_lost};
    memset(&node->raft, 0, sizeof node->raft);
    memset(&node->io, 0, sizeof node->io);
    node__null_transport(&node->transport);
    if (raft_tidy(node->dir, err) != STATUS_OK || raft_mark_open(&node->mark, node->dir, err) != STATUS_OK) {
        *rv = RAFT_IOERR;
        return err->code;
    }
    *rv = raft_uv_init(&node->io, &node->loop, node->dir, &node->transport);
    if (*rv != 0) {
        raft_mark_close(&node->mark);
        return error_set(err, STATUS_INTERNAL, "raft directory %s: %s: %s", node->dir, raft_strerror(*rv),
                         node->io.errmsg);
    }
    raft_shim_attach(&node->shim, &node->raft, &node->io, &node->loop, &hooks,
                     node->config.snapshot_bytes != 0 ? node->config.snapshot_bytes : NODE_SNAPSHOT_BYTES_DEFAULT,
                     node->config.snapshot_entries != 0 ? node->config.snapshot_entries
                                                        : NODE_SNAPSHOT_ENTRIES_DEFAULT);
    node->shim.mark = &node->mark;
    node->shim.alone = node->config.alone;
    node->shim.never_recovered = node->config.never_recovered;
    raft_uv_set_auto_recovery(&node->io, false); /* G14: never discard a corrupt segment silently */
    raft_uv_set_disk_retry(&node->io, NODE_DISK_RETRY_MS);
    raft_uv_set_tracer(&node->io, &node->shim.uv_tracer);
    node__state_machine(node);
    *rv = raft_init(&node->raft, &node->io, &node->fsm, node->config.id, node->address);
    if (*rv != 0) {
        int rc = error_set(err, STATUS_INTERNAL, "raft directory %s: %s: %s", node->dir, raft_strerror(*rv),
                           node->raft.errmsg);
        raft_uv_close(&node->io);
        raft_mark_close(&node->mark);
        raft_shim_free(&node->shim);
        return rc;
    }
    /* N30: libraft's own seed comes from the clocks. Two voters with one seed split the vote in every term. */
    raft_seed(&node->raft, random_u32());
    raft_shim_configure(&node->shim);
    node->running = true;
    *rv = raft_start(&node->raft);
    if (*rv != 0 && node->shim.foreign) {
        int rc = error_set(err, STATUS_DATA_LOSS,
                           "The local database (local.db) says that this server is in no cluster, but %s is the log of "
                           "a cluster's member:"
                           " restore local.db, or remove both to start again",
                           node->dir);
        node->shim.closing = true;
        raft_down(node);
        return rc;
    }
    if (*rv != 0) {
        int rc = error_set(err, *rv == RAFT_CORRUPT ? STATUS_DATA_LOSS : STATUS_INTERNAL, "raft log in %s: %s: %s",
                           node->dir, raft_strerror(*rv), node->raft.errmsg);
        node->shim.closing = true;
        raft_down(node);
        return rc;
    }
    return STATUS_OK;
}

static void handle_closed(uv_handle_t *handle)
{
}

static void handles_close(struct raft_node *node)
{
    uv_close((uv_handle_t *)&node->async, handle_closed);
    uv_close((uv_handle_t *)&node->prepare, handle_closed);
    uv_close((uv_handle_t *)&node->pace, handle_closed);
    uv_close((uv_handle_t *)&node->ticker, handle_closed);
    uv_close((uv_handle_t *)&node->beat, handle_closed);
    uv_close((uv_handle_t *)&node->rounds, handle_closed);
}

static void stop_shim_done(void *ud)
{
    struct raft_node *node = ud;
    uv_stop(&node->loop);
}

static void stop_post(struct raft_node *node, void *arg)
{
    struct error err = ERROR_INIT;
    node->stopping = true;
    node->transferring = false;
    node__change_stop(node);
    node__confirm_stop(node);
    error_set(&err, STATUS_UNAVAILABLE, "the database is shutting down");
    node__refuse_held(node, &err);
    raft_shim_stop(&node->shim, stop_shim_done, node);
}

static void started_set(struct raft_node *node, int status, const struct error *err)
{
    pthread_mutex_lock(&node->mutex);
    node->start_status = status;
    node->start_err = *err;
    node->started = true;
    pthread_cond_broadcast(&node->cond);
    pthread_mutex_unlock(&node->mutex);
}

static void *node_thread(void *arg)
{
    struct raft_node *node = arg;
    struct error err = ERROR_INIT;
    int status = STATUS_OK, rv = 0;
    pthread_setname_np(pthread_self(), "raft");
    for (int attempt = 0; attempt < NODE_START_ATTEMPTS_MAX; attempt++) {
        status = raft_up(node, &rv, &err);
        if (status == STATUS_OK || rv != RAFT_CORRUPT) {
            break; /* G13: a crash between a snapshot install and the removal of old segments fails one load */
        }
        log_warn("raft.corrupt", "attempt=%d error=\"%s\"", attempt + 1, err.text);
    }
    if (status == STATUS_OK) {
        uv_prepare_start(&node->prepare, node__prepare_cb);
        node__status_update(node);
    }
    started_set(node, status, &err);
    if (status == STATUS_OK) {
        uv_run(&node->loop, UV_RUN_DEFAULT); /* until stop */
        raft_down(node);
    }
    pthread_mutex_lock(&node->mutex);
    node->closed = true;
    pthread_mutex_unlock(&node->mutex);
    node->stopping = true;
    node__run_posts(node);
    handles_close(node);
    while (uv_run(&node->loop, UV_RUN_DEFAULT) != 0) {
    }
    node__run_posts(node);
    int closed = uv_loop_close(&node->loop);
    covey_assert(closed == 0);
    return NULL;
}

static void node_free(struct raft_node *node)
{
    pthread_mutex_destroy(&node->mutex);
    pthread_mutex_destroy(&node->change_mutex);
    pthread_cond_destroy(&node->cond);
    free(node->status.servers);
    free(node->round_acks);
    free(node->dir);
    free(node);
}

static struct raft_node *node_new(const struct raft_node_config *config)
{
    struct raft_node *node = xcalloc(1, sizeof *node);
    pthread_condattr_t attr;
    node->config = *config;
    node->dir = xstrdup(config->dir);
    node->config.dir = node->dir;
    node__address(config->id, node->address);
    pthread_mutex_init(&node->mutex, NULL);
    pthread_mutex_init(&node->change_mutex, NULL);
    pthread_condattr_init(&attr);
    pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
    pthread_cond_init(&node->cond, &attr);
    pthread_condattr_destroy(&attr);
    if (uv_loop_init(&node->loop) != 0 || uv_async_init(&node->loop, &node->async, node__wake_cb) != 0) {
        core_oom(); /* out of descriptors or memory */
    }
    uv_prepare_init(&node->loop, &node->prepare);
    uv_timer_init(&node->loop, &node->pace);
    uv_timer_init(&node->loop, &node->ticker);
    uv_timer_init(&node->loop, &node->beat);
    uv_timer_init(&node->loop, &node->rounds);
    node->async.data = node->prepare.data = node->pace.data = node->ticker.data = node->beat.data = node->rounds.data =
        node;
    return node;
}

int raft_node_start(const struct raft_node_config *config, struct raft_node **out, struct error *err)
{
    *out = NULL;
    if (config->id == 0 || config->id >= RAFT_WIRE_NUMBER_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "raft: member id %llu is out of range",
                         (unsigned long long)config->id);
    }
    int rc = dir_make(config->dir, 0700, err);
    if (rc != STATUS_OK) {
        return rc;
    }
    struct raft_node *node = node_new(config);
    *out = node; /* callbacks during the replay may need the node */
    if (pthread_create(&node->thread, NULL, node_thread, node) != 0) {
        core_oom();
    }
    pthread_mutex_lock(&node->mutex);
    while (!node->started) {
        pthread_cond_wait(&node->cond, &node->mutex);
    }
    int status = node->start_status;
    if (status != STATUS_OK) {
        *err = node->start_err;
    }
    pthread_mutex_unlock(&node->mutex);
    if (status != STATUS_OK) {
        pthread_join(node->thread, NULL);
        node_free(node);
        *out = NULL;
    }
    return status;
}

void raft_node_stop(struct raft_node *node)
{
    if (node == NULL) {
        return;
    }
    node__post(node, stop_post, NULL);
    pthread_join(node->thread, NULL);
    node_free(node);
}
