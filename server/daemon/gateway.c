/* Supervises covey-gateway: starts it, starts it again when it ends (after a short pause), ends it with the daemon. Its stdin is a pipe whose other end
 * only this process holds, so that it ends however the daemon dies. The number of changes is memory that both share: a look at it tells the gateway whether
 * what it was answered still holds. One thread. */
#include "server/core/listener/listener.h"
#include "route.h"
#include "proto/core/program.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

enum { KILL_WAIT_MS = 500, RESTART_PAUSE_MS = 200, STOP_WAIT_MS = 3000 };

/* In the gateway. */
#define CHANGES_FD "3"
#define SOCKET_FD "4"

extern char **environ;

static struct {
    struct daemon *daemon;
    pthread_t thread;
    atomic_bool started;
    atomic_bool stop;
    atomic_int pid;
    char *path;
    int changes_fd;
    int socket; /* unix.socket, which every gateway gets: who connects between two of them waits */
    char *socket_path; /* NULL: its file is not ours to remove */
    _Atomic(atomic_uint_least64_t *) changes; /* NULL before the start */
} gateway;

void daemon_changed(void)
{
    atomic_uint_least64_t *changes = atomic_load(&gateway.changes);
    if (changes != NULL) {
        atomic_fetch_add(changes, 1);
    }
}

static int share_changes(struct error *err)
{
    gateway.changes_fd = memfd_create("covey-changes", MFD_CLOEXEC);
    if (gateway.changes_fd < 0 || ftruncate(gateway.changes_fd, sizeof(atomic_uint_least64_t)) != 0) {
        return error_errno(err, errno, "Failed to create the memory that is shared with the gateway");
    }
    void *shared = mmap(NULL, sizeof(atomic_uint_least64_t), PROT_READ | PROT_WRITE, MAP_SHARED, gateway.changes_fd, 0);
    if (shared == MAP_FAILED) {
        return error_errno(err, errno, "Failed to create the memory that is shared with the gateway");
    }
    atomic_store(&gateway.changes, shared);
    return STATUS_OK;
}

/* The environment with the socket that is handed over; free() ends it, its texts are borrowed. */
static const char **environment(void)
{
    static char socket[] = "COVEY_SOCKETS=" SOCKET_FD;
    size_t count = 0, out = 0;
    while (environ[count] != NULL) {
        count++;
    }
    const char **all = xcalloc(count + 2, sizeof *all);
    for (size_t i = 0; i < count; i++) {
        if (!str_prefix(environ[i], "COVEY_SOCKETS=")) {
            all[out++] = environ[i];
        }
    }
    all[out] = socket;
    return all;
}

/* Returns -1 and sets errno on failure. *keep is the write end of the gateway's standard input. */
static pid_t spawn(int *keep)
{
    int ends[2];
    if (pipe2(ends, O_CLOEXEC) != 0) {
        return -1;
    }
    const char *argv[9] = {gateway.path, "--dir", gateway.daemon->dir, "--supervised", "--changes", CHANGES_FD, NULL};
    if (gateway.daemon->group != NULL) {
        argv[6] = "--group";
        argv[7] = gateway.daemon->group;
    }
    const int fds[] = {ends[0], PROGRAM_FD_INHERIT, PROGRAM_FD_INHERIT, gateway.changes_fd, gateway.socket};
    const char **env = environment();
    const struct program program = {.argv = argv, .env = env, .fds = fds, .fd_count = sizeof fds / sizeof *fds};
    pid_t pid = -1;
    const int failed = program_start(&program, &pid);
    free(env);
    close(ends[0]);
    if (failed != 0) {
        close(ends[1]);
        errno = failed;
        return -1;
    }
    *keep = ends[1];
    return pid;
}

static void *gateway_main(void *ud)
{
    while (!atomic_load(&gateway.stop)) {
        int keep = -1, status = 0;
        pid_t pid = spawn(&keep);
        if (pid > 0) {
            atomic_store(&gateway.pid, pid);
            log_info("gateway.started", "pid=%d", (int)pid);
            while (waitpid(pid, &status, 0) < 0 && errno == EINTR) {
            }
            atomic_store(&gateway.pid, 0);
            close(keep);
            if (!atomic_load(&gateway.stop)) {
                log_warn("gateway.ended", "pid=%d status=%d", (int)pid, status);
            }
        } else {
            log_error("gateway.spawn", "error=\"%s\"", strerrordesc_np(errno));
        }
        if (!atomic_load(&gateway.stop)) {
            usleep(RESTART_PAUSE_MS * 1000);
        }
    }
    return NULL;
}

int gateway_listen(struct daemon *daemon, int64_t group, struct error *err)
{
    gateway.socket_path = xasprintf("%s/unix.socket", daemon->dir);
    gateway.socket = inherited_socket(gateway.socket_path);
    if (gateway.socket < 0) { /* the lock of the folder says that another one's gateway is about to end */
        gateway.socket = local_listen(gateway.socket_path, 0660, group, -1, err);
    } else if (inherited_count() > 0) { /* the file is the service manager's */
        free(gateway.socket_path);
        gateway.socket_path = NULL;
    }
    if (gateway.socket >= 0 && gateway.socket <= atoi(SOCKET_FD)) { /* out of the way of what the gateway gets */
        int low = gateway.socket;
        gateway.socket = fcntl(low, F_DUPFD_CLOEXEC, atoi(SOCKET_FD) + 1);
        close(low);
    }
    return gateway.socket >= 0 ? STATUS_OK : (int)err->code;
}

int gateway_keep(void)
{
    free(gateway.socket_path);
    gateway.socket_path = NULL;
    return gateway.socket > 0 ? fcntl(gateway.socket, F_DUPFD_CLOEXEC, 0) : -1;
}

int gateway_start(struct daemon *daemon, struct error *err)
{
    gateway.daemon = daemon;
    free(gateway.path);
    gateway.path = program_find("covey-gateway", err);
    if (gateway.path == NULL || share_changes(err) != STATUS_OK) {
        return err->code;
    }
    if (pthread_create(&gateway.thread, NULL, gateway_main, NULL) != 0) {
        return error_set(err, STATUS_INTERNAL, "cannot start a thread");
    }
    gateway.started = true;
    return STATUS_OK;
}

bool gateway_serves(void)
{
    int pid = atomic_load(&gateway.pid);
    return !gateway.started || (pid > 0 && listener_gateway_pid() == pid); /* not one that a killed daemon left and that is about to end */
}

void gateway_kill(void)
{
    int pid = atomic_load(&gateway.pid);
    atomic_store(&gateway.stop, true);
    if (pid > 0) {
        kill(pid, SIGKILL);
    }
    for (int64_t end = time_mono_ms() + KILL_WAIT_MS; atomic_load(&gateway.pid) > 0 && time_mono_ms() < end;) {
        usleep(1000); /* its thread takes it in */
    }
}

void gateway_unlink(void)
{
    if (gateway.started && gateway.socket_path != NULL) {
        unlink(gateway.socket_path);
    }
}

void gateway_stop(void)
{
    if (!gateway.started) {
        return;
    }
    atomic_store(&gateway.stop, true);
    int64_t end = time_mono_ms() + STOP_WAIT_MS;
    bool asked = false;
    for (int pid; (pid = atomic_load(&gateway.pid)) > 0; usleep(10000)) {
        kill(pid, !asked ? SIGTERM : time_mono_ms() > end ? SIGKILL : 0);
        asked = true;
    }
    pthread_join(gateway.thread, NULL);
    close(gateway.socket);
    gateway.started = false;
}
