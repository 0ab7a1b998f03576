/* New starts in the same process: after leaving a cluster, once all has stopped, and at once when the copy of the database is of no use any more. A start that
 * follows from a full disk waits for room. Thread: main; daemon_start_anew: any. */
#include "restart.h"

#include "server/core/listener/listener.h"
#include "server/ha/alerts/outage.h"
#include "route.h"
#include <errno.h>
#include <jansson.h>
#include <limits.h>
#include <poll.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/statvfs.h>
#include <unistd.h>

enum {
    START_ROOM_BYTES = OUTAGE_SPACE_BYTES, /* free on the state directory's disk */
    ROOM_POLL_MS = 1000,
    REQUEST_MS_MAX = 200,
    REQUEST_BYTES_MAX = 16 << 10,
};

static char program[PATH_MAX], **arguments;
static void (*listening)(int fds[RESTART_SOCKETS_MAX]);
static int sockets[RESTART_SOCKETS_MAX];
static bool kept;

void restart_keep_sockets(void)
{
    if (!kept) {
        listening(sockets);
        kept = true;
    }
}

void restart_remember(char **argv, void (*sockets_of)(int fds[RESTART_SOCKETS_MAX]))
{
    listening = sockets_of;
    ssize_t n = readlink("/proc/self/exe", program, sizeof program - 1);
    program[n > 0 ? n : 0] = '\0';
    arguments = argv;
}

static bool told_to_end(void)
{
    sigset_t waiting;
    sigpending(&waiting);
    bool end = false;
    for (int i = 0; i < 4; i++) {
        end = end || sigismember(&waiting, (int[]){SIGTERM, SIGINT, SIGQUIT, SIGPWR}[i]) == 1;
    }
    return end;
}

/* Reads what a caller of unix.socket asks and says why it gets nothing. Whoever asks slowly is not waited for. */
static void refuse_caller(int caller, const char *body)
{
    char request[REQUEST_BYTES_MAX];
    struct pollfd asked = {.fd = caller, .events = POLLIN};
    if (poll(&asked, 1, REQUEST_MS_MAX) > 0 && recv(caller, request, sizeof(request), MSG_DONTWAIT) > 0) {
        char *answer = xasprintf("HTTP/1.1 503 Service Unavailable\r\nContent-Type: application/json\r\nConnection: close\r\n"
                                 "Content-Length: %zu\r\n\r\n%s", strlen(body), body);
        if (send(caller, answer, strlen(answer), MSG_NOSIGNAL | MSG_DONTWAIT) < 0) {
            log_info("daemon.no-space", "errno=%d", errno);
        }
        free(answer);
    }
    close(caller);
}

static void refuse_callers(int socket, const char *dir)
{
    struct pollfd wait = {.fd = socket, .events = POLLIN};
    char *text = xasprintf("No space left in %s: the server resumes when %d MiB are free", dir, START_ROOM_BYTES >> 20);
    json_t *error = json_pack("{s:s, s:i, s:s}", "type", "error", "error_code", 503, "error", text);
    char *body = error != NULL ? json_dumps(error, JSON_COMPACT) : NULL;
    if (poll(&wait, 1, ROOM_POLL_MS) > 0) { /* without a socket it only waits */
        int caller = accept4(socket, NULL, NULL, SOCK_CLOEXEC);
        if (caller >= 0) {
            refuse_caller(caller, body != NULL ? body : "{}");
        }
    }
    free(body);
    json_decref(error);
    free(text);
}

int restart_wait_room(struct daemon *daemon, struct error *err)
{
    struct statvfs disk;
    bool waits = false;
    int socket = -1, status = STATUS_OK;
    while (status == STATUS_OK && statvfs(daemon->dir, &disk) == 0 && disk.f_bavail * disk.f_frsize < START_ROOM_BYTES) {
        if (!waits) {
            log_error("daemon.no-space", "dir=%s free=%llu text=\"waiting for %d MiB\"", daemon->dir, (unsigned long long)(disk.f_bavail * disk.f_frsize), START_ROOM_BYTES >> 20);
            char *path = xasprintf("%s/unix.socket", daemon->dir);
            socket = inherited_socket(path);
            free(path);
            waits = true;
        }
        refuse_callers(socket, daemon->dir);
        if (told_to_end()) {
            status = error_set(err, STATUS_CANCELLED, "no space left in %s", daemon->dir);
        }
    }
    inherited_return(socket);
    outage_recall_full_disk(waits);
    return status;
}

int restart_in_place(void)
{
    if (inherited_count() > 0 || told_to_end()) {
        return 0;
    }
    restart_keep_sockets();
    close_range(STDERR_FILENO + 1, ~0U, CLOSE_RANGE_CLOEXEC);
    inherited_leave(sockets, RESTART_SOCKETS_MAX);
    execv(program, arguments);
    execv("/proc/self/exe", arguments); /* replaced or removed since */
    fprintf(stderr, "coveyd: cannot restart: %s\n", strerrordesc_np(errno));
    return 1;
}

void daemon_start_anew(void)
{
    static atomic_flag begun = ATOMIC_FLAG_INIT;
    while (atomic_flag_test_and_set(&begun)) {
        pause(); /* another thread does it */
    }
    outage_report_full_disk();
    gateway_kill();
    restart_in_place();
    _exit(1); /* whoever started this process starts it again */
}
