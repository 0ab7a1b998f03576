/* See pause.h. */
#include "pause.h"

#include "proto/core/cleanup.h"
#include "proto/core/program.h"
#include "server/agent/system/host_context.h"
#include "server/agent/system/limits.h"
#include "server/agent/system/step.h"
#include "server/agent/system/tools.h"
#include "server/helpers/common/pause_protocol.h"
#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <stdcountof.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

/* Returns DEADLINE_EXCEEDED, or the status that the answer stands for. */
static int await_answer(int lease)
{
    struct pollfd wait = {.fd = lease, .events = POLLIN};
    enum pause_packet packet = PAUSE_FAILED;
    int ready = 0;
    do {
        ready = poll(&wait, 1, HELPER_QUICK_MS_MAX * host_patience);
    } while (ready < 0 && errno == EINTR);
    if (ready == 0) {
        return STATUS_DEADLINE_EXCEEDED;
    }
    if (recv(lease, &packet, sizeof packet, MSG_DONTWAIT) != sizeof packet || packet == PAUSE_FAILED) {
        return STATUS_INTERNAL;
    }
    return packet == PAUSE_DONE ? STATUS_OK : STATUS_FAILED_PRECONDITION;
}

static int start_guard(struct host *host, const char *key, const char *owner, struct runtime_pause *out,
                       struct error *err)
{
    static const char *const env[] = {HOST_TOOLS_ENV, "LC_ALL=C.UTF-8", NULL};
    AUTO(free_memory) char *lxcpath = runtime_directory(host, NULL);
    int ends[2] = {-1, -1};
    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends) < 0) {
        return error_errno(err, errno, "Failed to create a socket");
    }
    const char *const argv[] = {host->helper, PAUSE_COMMAND, lxcpath, key, owner, NULL};
    const int fds[] = {ends[1], PROGRAM_FD_NULL, PROGRAM_FD_NULL};
    const struct program program = {.argv = argv, .env = env, .fds = fds, .fd_count = countof(fds), .isolated = true};
    pid_t guard = 0;
    const int failure = program_start(&program, &guard);
    close(ends[1]);
    if (failure != 0) {
        close(ends[0]);
        return error_errno(err, failure, "Failed to start covey-instance");
    }
    *out = (struct runtime_pause){.guard = guard, .lease = ends[0]};
    return STATUS_OK;
}

int container__pause(struct host *host, const char *key, const char *owner, struct runtime_pause *out,
                     struct error *err)
{
    if (host__step(err) != STATUS_OK || start_guard(host, key, owner, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = await_answer(out->lease);
    if (status == STATUS_OK) {
        return STATUS_OK;
    }
    container__end_pause(out, false);
    if (status == STATUS_FAILED_PRECONDITION) {
        return error_set(err, status, "The container isn't running");
    }
    return error_set(err, status, "Failed to freeze the container%s",
                     status == STATUS_DEADLINE_EXCEEDED ? " in time" : "");
}

bool container__end_pause(struct runtime_pause *pause, bool thaws)
{
    const enum pause_packet request = PAUSE_THAW;
    const bool has_thawed = thaws && send(pause->lease, &request, sizeof request, MSG_NOSIGNAL) == sizeof request &&
                            await_answer(pause->lease) == STATUS_OK;
    kill(pause->guard, SIGKILL); /* first, because it would take the end of the lease for the daemon's death */
    close(pause->lease);
    while (waitpid(pause->guard, NULL, 0) < 0 && errno == EINTR) {
    }
    *pause = (struct runtime_pause){0};
    return has_thawed;
}
