/* See worker.h. A second thread waits for the helper. */
#include "worker.h"

#include "helper.h"
#include "helper_cancel.h"
#include "server/agent/system/limits.h"
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

static void *worker_main(void *ud)
{
    struct worker *worker = ud;
    helpers_follow(worker->followed);
    helpers_follow_deadline(&worker->deadline_ms);
    worker->status =
        worker->run(worker->host, worker->command, worker->in, HELPER_TRANSFER_MS_MAX, &worker->out, &worker->err);
    close(worker->theirs);
    return NULL;
}

int worker__start(struct worker *worker, struct host *host, const char *command, json_t *in, bool writes,
                  struct error *err)
{
    return worker__start_program(worker, host__helper, host, command, in, writes, err);
}

int worker__start_program(struct worker *worker, worker_program run, struct host *host, const char *command, json_t *in,
                          bool writes, struct error *err)
{
    int ends[2];
    *worker = (struct worker){
        .host = host, .run = run, .command = command, .in = in, .theirs = -1, .ours = -1, .err = ERROR_INIT};
    worker->followed = helpers_followed_call();
    worker->deadline_ms = INT64_MAX;
    if (!in) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Path is not UTF-8");
    }
    if (pipe2(ends, O_CLOEXEC) < 0) {
        json_decref(in);
        return error_errno(err, errno, "Failed to create a pipe");
    }
    worker->theirs = ends[writes];
    worker->ours = ends[!writes];
    if (fcntl(worker->ours, F_SETPIPE_SZ, TRANSFER_PIPE_BYTES) < 0) {
        log_debug("worker.pipe", "errno=%d", errno); /* the default size works, but is slower */
    }
    char path[64];
    /* The helper inherits no descriptors, so it opens the pipe by this path. */
    snprintf(path, sizeof(path), "/proc/%d/fd/%d", (int)getpid(), worker->theirs);
    json_object_set_new(in, "stream", json_string(path));
    int failed = pthread_create(&worker->thread, NULL, worker_main, worker);
    if (!failed) {
        return STATUS_OK;
    }
    json_decref(in);
    close(ends[0]);
    close(ends[1]);
    return error_set(err, STATUS_RESOURCE_EXHAUSTED, "Failed to start a thread: %s", strerror(failed));
}

void worker__cancel(struct worker *worker, int64_t grace_ms)
{
    worker->deadline_ms = time_mono_ms() + grace_ms;
}

int worker__end(struct worker *worker, json_t **out, struct error *err)
{
    close(worker->ours);
    pthread_join(worker->thread, NULL);
    *out = worker->out;
    if (worker->status != STATUS_OK) {
        *err = worker->err;
    }
    return worker->status;
}

int worker__write(int fd, const void *data, size_t len)
{
    for (size_t done = 0; done < len;) {
        ssize_t n = write(fd, (const char *)data + done, len - done);
        if (n < 0 && errno != EINTR) {
            return -1;
        }
        done += n > 0 ? (size_t)n : 0;
    }
    return 0;
}
