/* See rsync.h. The helper runs rsync between two pipes. The calling thread writes the incoming data, a second thread
 * forwards rsync's output, and a third waits for the helper. A thread that fails closes its pipe, which makes rsync
 * exit. */
#include "rsync.h"

#include "server/agent/storage/volumes.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/host_context.h"
#include "server/agent/system/limits.h"
#include "server/agent/system/worker.h"
#include "server/helpers/common/file_locks.h"
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

struct rsync_run {
    struct host *host;
    const struct rsync_lane *lane;
    json_t *args;
    /* pipes to and from rsync; the daemon uses in[1] and out[0], and the helper opens the other ends */
    int in[2], out[2];
    struct error helper, writing;
};

/* Whether the volume belongs to a privileged container, which alone can set the attributes trusted.* and security.*. A
 * tenant can exchange a custom volume without a UID/GID map with any server, so that never counts. */
static bool has_trusted_attributes(const struct host *host, const struct rsync_job *job)
{
    if (job->custom != NULL) {
        return false;
    }
    if (job->receives) {
        return job->devices;
    }
    struct id_ranges ids;
    if (id_ranges_of_volume(job->volume, host->map.size, &ids, ERROR_IGNORED) != STATUS_OK) {
        return false;
    }
    const bool unmapped = ids.count == 0;
    id_ranges_free(&ids);
    return unmapped;
}

static json_t *helper_arguments(const struct host *host, const struct rsync_job *job)
{
    char *files = xasprintf("%s/rootfs", job->volume);
    json_t *out = json_pack("{s:s, s:b, s:b, s:b, s:b, s:b, s:b}", "volume", job->custom != NULL ? files : job->volume,
                            "receives", (int)job->receives, "privileged", (int)job->devices, "all", (int)job->own,
                            "plain", (int)job->options.no_xattrs, "no_delete", (int)job->options.no_delete, "compress",
                            (int)job->options.compress);
    if (out != NULL && has_trusted_attributes(host, job)) {
        json_object_set_new(out, "trusted", json_true());
    }
    if (out != NULL && (job->options.checksums || job->options.ignore_times)) {
        json_object_set_new(out, job->options.checksums ? "checksums" : "ignore_times", json_true());
    }
    if (out != NULL && job->machine) {
        json_object_set_new(out, "machine", json_true());
    }
    if (out != NULL && job->custom != NULL) {
        json_object_set_new(out, "ids", id_ranges_json(job->custom));
    }
    free(files);
    return out;
}

/* Copies the former volume first. That keeps the holes and capabilities of unchanged files, which rsync's own local
 * copies lose. */
static int copy_former(struct host *host, const struct rsync_job *job, struct error *err)
{
    char *files = xasprintf("%s/rootfs", job->volume);
    const bool copies = job->former != NULL && access(files, F_OK) < 0; /* otherwise the volume is already a clone */
    free(files);
    return copies ? volumes__copy_files(host, job->former, job->volume, NULL, true, err) : STATUS_OK;
}

static void *helper_main(void *ud)
{
    struct rsync_run *exchange = ud;
    if (host__helper(exchange->host, "rsync", exchange->args, HELPER_TRANSFER_MS_MAX, NULL, &exchange->helper)) {
        log_debug("rsync", "error=\"%s\"", exchange->helper.text);
    }
    close(exchange->in[0]);
    close(exchange->out[1]);
    return NULL;
}

static void *forward_output(void *ud)
{
    struct rsync_run *exchange = ud;
    const struct rsync_lane *lane = exchange->lane;
    uint8_t *data = xmalloc(TRANSFER_CHUNK_BYTES);
    ssize_t n;
    do {
        n = read(exchange->out[0], data, TRANSFER_CHUNK_BYTES);
        if (n > 0 && lane->write(lane->ud, data, (size_t)n, &exchange->writing) != STATUS_OK) {
            break;
        }
    } while (n > 0 || (n < 0 && errno == EINTR));
    close(exchange->out[0]);
    free(data);
    if (exchange->writing.code == STATUS_OK) {
        lane->write(lane->ud, NULL, 0, &exchange->writing);
    }
    return NULL;
}

/* Keeps reading after rsync has exited, because the peer's remaining data belongs to this run. */
static int forward_input(const struct rsync_run *exchange, struct error *err)
{
    const uint8_t *data = NULL;
    size_t len = 0;
    int pipe = exchange->in[1];
    int status = STATUS_OK;
    do {
        status = exchange->lane->read(exchange->lane->ud, &data, &len, err);
        if (status == STATUS_OK && len > 0 && pipe >= 0 && worker__write(pipe, data, len) < 0) {
            close(pipe);
            pipe = -1;
        }
    } while (status == STATUS_OK && len > 0);
    if (pipe >= 0) {
        close(pipe);
    }
    return status;
}

static int open_pipes(struct rsync_run *exchange, struct error *err)
{
    char from[64], to[64];
    if (pipe2(exchange->in, O_CLOEXEC) < 0) {
        return error_errno(err, errno, "Failed to create a pipe");
    }
    if (pipe2(exchange->out, O_CLOEXEC) < 0) {
        close(exchange->in[0]);
        close(exchange->in[1]);
        return error_errno(err, errno, "Failed to create a pipe");
    }
    if (fcntl(exchange->in[1], F_SETPIPE_SZ, TRANSFER_PIPE_BYTES) < 0 ||
        fcntl(exchange->out[0], F_SETPIPE_SZ, TRANSFER_PIPE_BYTES) < 0) {
        log_debug("rsync.pipe", "errno=%d", errno); /* the default size works, but is slower */
    }
    /* The helper inherits no descriptors, so it opens the pipes by these paths. */
    snprintf(from, sizeof from, "/proc/%d/fd/%d", (int)getpid(), exchange->in[0]);
    snprintf(to, sizeof to, "/proc/%d/fd/%d", (int)getpid(), exchange->out[1]);
    json_object_set_new(exchange->args, "from", json_string(from));
    json_object_set_new(exchange->args, "to", json_string(to));
    return STATUS_OK;
}

int rsync__exchange(struct host *host, const struct rsync_job *job, const struct rsync_lane *lane, struct error *err)
{
    if (copy_former(host, job, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (job->receives) { /* the former files may be locked, and rsync sends no flags */
        char *root = xasprintf("%s/rootfs", job->volume);
        (void)file_locks_clear(root);
        free(root);
    }
    if (job->links != NULL && hard_links__separate(job->links, job->volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct rsync_run exchange = {
        .host = host, .lane = lane, .args = helper_arguments(host, job), .helper = ERROR_INIT, .writing = ERROR_INIT};
    struct error reading = ERROR_INIT;
    pthread_t helper, out;
    if (exchange.args == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Path is not UTF-8: %s", job->volume);
    }
    if (open_pipes(&exchange, err) != STATUS_OK) {
        json_decref(exchange.args);
        return err->code;
    }
    if (pthread_create(&helper, NULL, helper_main, &exchange) != 0) {
        json_decref(exchange.args);
        for (int i = 0; i < 2; i++) {
            close(exchange.in[i]);
            close(exchange.out[i]);
        }
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "Failed to start a thread");
    }
    const bool passes = pthread_create(&out, NULL, forward_output, &exchange) == 0;
    if (passes) {
        forward_input(&exchange, &reading);
        pthread_join(out, NULL);
    } else {
        error_set(&reading, STATUS_RESOURCE_EXHAUSTED, "Failed to start a thread");
        close(exchange.in[1]);
        close(exchange.out[0]);
    }
    pthread_join(helper, NULL);
    /* The first failure is the cause. A full disk is the exception: the peer's rsync learns of it too, and may
     * disconnect before the local one exits. */
    const bool full = exchange.helper.code == STATUS_RESOURCE_EXHAUSTED;
    const struct error *why[] = {full ? &exchange.helper : &reading, &exchange.writing, &exchange.helper};
    for (size_t i = 0; i < sizeof why / sizeof(void *); i++) {
        if (why[i]->code != STATUS_OK) {
            *err = *why[i];
            return err->code;
        }
    }
    return job->links != NULL ? hard_links__join(job->links, job->volume, err) : STATUS_OK;
}
