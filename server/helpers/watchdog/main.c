/* covey-watchdog DIR: see README.md. It has one thread, and allocates all its memory at startup. */
#include "kill.h"
#include "stand_in.h"
#include "supervisors.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/timerfd.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum {
    MESSAGE_BYTES_MAX = 64 << 10,
    NAMES_BYTES_MAX = 2 * MESSAGE_BYTES_MAX, /* each name also has a flag */
    MESSAGE_WAIT_MS = 100,                   /* for a client's message */
    EAGER_MS = 5000,                         /* scan often for this long after the lease has ended or after a kill */
    EAGER_GAP_MS = 50,                       /* the interval during that time */
    LATER_GAP_MS = 500,                      /* the interval afterwards, because a pending start may still finish */
    LONELY_MS = 300 * 1000,                  /* exit after this long without a message or anything to kill */
};

struct watchdog_state {
    const char *program, *dir;
    char path[4096];                 /* the directory of the containers */
    int listener, timer;             /* the socket and the timer */
    int64_t until_ms;                /* by the boot clock; 0 means never */
    int64_t heard_ms, killed_ms;     /* the last message; the last kill or the end of the lease */
    char names[NAMES_BYTES_MAX + 1]; /* a line for each watched container: a flag and the name */
    char answer[NAMES_BYTES_MAX + 64];
};

static struct watchdog_state *own; /* shared with the stand-in process */

enum { QUIET = '.', RUNS = 'r', KILLED = 'k' }; /* flags; KILLED stays until the daemon has been told */

static volatile sig_atomic_t asked_to_end;

static void note_end(int number)
{
    asked_to_end = 1;
}

/* This clock also runs while the host is suspended. */
static int64_t boot_ms(void)
{
    struct timespec now;
    clock_gettime(CLOCK_BOOTTIME, &now);
    return (int64_t)now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

/* ---- names ---- */

/* Returns the name's line, which starts with its flag, or NULL if the name is not watched. */
static char *line_of(const char *name)
{
    const size_t length = strlen(name);
    for (char *line = own->names; *line != '\0'; line = strchr(line, '\n') + 1) {
        if (strncmp(line + 1, name, length) == 0 && line[1 + length] == '\n') {
            return line;
        }
    }
    return NULL;
}

static bool watched(const char *name)
{
    return line_of(name) != NULL;
}

static void note_runs(const char *name)
{
    char *line = line_of(name);
    if (line != NULL && *line != KILLED) {
        *line = RUNS;
    }
}

static void note_killed(const char *name)
{
    char *line = line_of(name);
    if (line != NULL) {
        *line = KILLED;
    }
}

/* ---- the lease ---- */

static bool lease_has_ended(void)
{
    return own->until_ms != 0 && boot_ms() >= own->until_ms;
}

static void set_until(int64_t until_ms)
{
    struct itimerspec at = {.it_value = {.tv_sec = until_ms / 1000, .tv_nsec = until_ms % 1000 * 1000000}};
    own->until_ms = until_ms;
    own->killed_ms = until_ms;
    timerfd_settime(own->timer, TFD_TIMER_ABSTIME, &at, NULL);
}

/* Removes the records of the runs, so that the daemon does not take the kills for the containers' own shutdowns (see
 * server/agent/registry). A child does this, because the disk may hang. */
static void forget_runs(void)
{
    while (waitpid(-1, NULL, WNOHANG) > 0) {
    }
    if (fork() != 0) {
        return;
    }
    char path[sizeof own->path + NAME_MAX + 16];
    for (const char *line = own->names; *line != '\0'; line = strchr(line, '\n') + 1) {
        if (*line == KILLED) {
            snprintf(path, sizeof path, "%s/%.*s/run.json", own->path, (int)strcspn(line + 1, "\n"), line + 1);
            unlink(path);
        }
    }
    _exit(0);
}

static void kill_watched(void)
{
    const struct kill_order order = {own->path, watched, note_killed, true};
    const int64_t now = boot_ms();
    if (kill_children(&order) > 0) {
        own->killed_ms = now;
        forget_runs();
    } else if (now - own->killed_ms > LONELY_MS && now - own->heard_ms > LONELY_MS) {
        exit(0);
    }
}

/* ---- messages ---- */

/* Replaces the list by these lines, one name each. With `flagged`, each line begins with its flag. */
static void set_names(const char *lines, bool flagged)
{
    size_t length = 0;
    for (const char *line = lines; *line != '\0';) {
        const size_t size = strcspn(line, "\n");
        if (size > 0 && length + size + 2 < sizeof own->names) {
            if (!flagged) {
                own->names[length++] = QUIET;
            }
            memcpy(own->names + length, line, size);
            length += size;
            own->names[length++] = '\n';
        }
        line += size + (line[size] == '\n');
    }
    own->names[length] = '\0';
}

static void list_names(bool all)
{
    size_t length = 0;
    for (const char *line = own->names; *line != '\0';) {
        const size_t size = strcspn(line, "\n") + 1;
        if (all || *line == KILLED) {
            memcpy(own->answer + length, line, size);
            length += size;
        }
        line += size;
    }
    own->answer[length] = '\0';
}

static void scan_containers(void)
{
    const struct kill_order order = {own->path, watched, note_runs, false};
    for (char *line = own->names; *line != '\0'; line = strchr(line, '\n') + 1) {
        *line = *line == KILLED ? KILLED : QUIET;
    }
    kill_children(&order);
    list_names(true);
}

/* Re-executes the program as it is installed now, and passes the list in a memory file. On failure the old program
 * continues. */
static void reexecute(void)
{
    char numbers[2][16] = {"", ""};
    char *arguments[] = {(char *)own->program, (char *)own->dir, numbers[0], numbers[1], NULL};
    const int kept = memfd_create("covey-watchdog", 0);
    const size_t size = strlen(own->names);
    if (kept >= 0 && dprintf(kept, "%lld\n", (long long)own->until_ms) > 0 &&
        write(kept, own->names, size) == (ssize_t)size && fcntl(own->listener, F_SETFD, 0) == 0) {
        snprintf(numbers[0], sizeof numbers[0], "%d", own->listener);
        snprintf(numbers[1], sizeof numbers[1], "%d", kept);
        execv(own->program, arguments);
        fcntl(own->listener, F_SETFD, FD_CLOEXEC);
    }
    if (kept >= 0) {
        close(kept);
    }
}

static void handle_message(int peer, char *message)
{
    long long until = 0;
    int after = 0;
    own->answer[0] = '\0';
    own->heard_ms = boot_ms();
    const bool again = strcmp(message, "again") == 0, sets = sscanf(message, "until %lld\n%n", &until, &after) == 1;
    if (sets) {
        list_names(false);
        set_names(message + after, false);
        set_until(until);
    } else if (!again) {
        scan_containers();
    }
    /* An empty message would look like the end of the connection. */
    char head[64];
    const int size = snprintf(head, sizeof head, "until %lld\n", (long long)own->until_ms);
    memmove(own->answer + size, own->answer, strlen(own->answer) + 1);
    memcpy(own->answer, head, (size_t)size);
    send(peer, own->answer, strlen(own->answer), MSG_NOSIGNAL | MSG_DONTWAIT);
    if (sets && own->names[0] == '\0') {
        exit(0);
    }
    if (again) {
        stand_in_again();
    }
}

static void serve_connection(void)
{
    static char message[MESSAGE_BYTES_MAX + 1];
    const int peer = accept4(own->listener, NULL, NULL, SOCK_CLOEXEC);
    struct pollfd waiting = {.fd = peer, .events = POLLIN};
    if (peer < 0) {
        return;
    }
    const ssize_t length =
        poll(&waiting, 1, MESSAGE_WAIT_MS) > 0 ? recv(peer, message, MESSAGE_BYTES_MAX, MSG_DONTWAIT) : 0;
    if (length > 0) {
        message[length] = '\0';
        handle_message(peer, message);
    }
    close(peer);
}

/* ---- start ---- */

static void exit_with_error(const char *what)
{
    fprintf(stderr, "covey-watchdog: %s: %s\n", what, strerror(errno));
    exit(1);
}

static void open_listener(void)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    const int length = snprintf(address.sun_path, sizeof address.sun_path, "%s/watchdog.socket", own->dir);
    if (length >= (int)sizeof address.sun_path) {
        errno = ENAMETOOLONG;
        exit_with_error(own->dir);
    }
    own->listener = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0);
    unlink(address.sun_path); /* left by a dead watchdog; the daemon has already tried it */
    umask(0177);
    if (own->listener < 0 || bind(own->listener, (const struct sockaddr *)&address, sizeof address) != 0 ||
        listen(own->listener, SOMAXCONN) != 0) {
        exit_with_error(address.sun_path);
    }
}

/* Tells the starting process that the socket is listening, and detaches from it. */
static void detach_from_starter(void)
{
    const int null = open("/dev/null", O_RDWR | O_CLOEXEC);
    const pid_t pid = fork();
    if (pid < 0) {
        exit_with_error("fork");
    }
    if (pid > 0) {
        _exit(0);
    }
    setsid();
    for (int fd = 0; fd < 3; fd++) {
        dup2(null, fd);
    }
    if (chdir("/") != 0) {
        _exit(1);
    }
}

/* Restores the state that the previous program passed on. */
static void restore_state(int fd)
{
    long long until = 0;
    int after = 0;
    const ssize_t length = pread(fd, own->answer, sizeof own->answer - 1, 0);
    own->answer[length > 0 ? length : 0] = '\0';
    if (sscanf(own->answer, "%lld\n%n", &until, &after) == 1) {
        set_names(own->answer + after, true);
    }
    set_until(until);
    close(fd);
}

/* As far as the host allows, locks the memory, takes real-time priority and becomes exempt from the OOM killer. */
static void raise_priority(void)
{
    const struct sched_param priority = {.sched_priority = 1};
    const int fd = open("/proc/self/oom_score_adj", O_WRONLY | O_CLOEXEC);
    const bool spared = fd >= 0 && write(fd, "-1000", 5) == 5;
    const bool locked = mlockall(MCL_CURRENT | MCL_FUTURE) == 0;
    const bool first = sched_setscheduler(0, SCHED_RR, &priority) == 0;
    if (!spared || !locked || !first) { /* the message is seen only at the first start */
        fprintf(stderr, "covey-watchdog: failed to lock memory, raise the priority or avoid the OOM killer\n");
    }
    if (fd >= 0) {
        close(fd);
    }
}

int main(int argc, char **argv)
{
    if (argc != 2 && argc != 4) {
        fprintf(stderr, "usage: covey-watchdog DIR\ncoveyd starts it; DIR is the state directory\n");
        return 2;
    }
    own = stand_in_memory(sizeof *own);
    if (own == NULL) {
        exit_with_error("memory");
    }
    own->program = argv[0];
    own->dir = argv[1];
    own->heard_ms = boot_ms();
    snprintf(own->path, sizeof own->path, "%s/containers", own->dir);
    signal(SIGHUP, SIG_IGN);
    signal(SIGINT, SIG_IGN);
    struct sigaction end = {.sa_handler = note_end};
    sigaction(SIGTERM, &end, NULL);
    own->timer = timerfd_create(CLOCK_BOOTTIME, TFD_CLOEXEC | TFD_NONBLOCK);
    if (own->timer < 0) {
        exit_with_error("timerfd_create");
    }
    if (argc == 4) {
        own->listener = atoi(argv[2]);
        fcntl(own->listener, F_SETFD, FD_CLOEXEC);
        restore_state(atoi(argv[3]));
    } else {
        open_listener();
        detach_from_starter();
    }
    raise_priority();
    scan_containers(); /* allocate everything now, because that may fail later */
    stand_in_begin(reexecute);
    for (;;) {
        stand_in_check();
        struct pollfd events[] = {{.fd = own->listener, .events = POLLIN}, {.fd = own->timer, .events = POLLIN}};
        const bool eager = boot_ms() - own->killed_ms < EAGER_MS;
        const struct timespec gap = {.tv_nsec = (eager ? EAGER_GAP_MS : LATER_GAP_MS) * 1000000L};
        const int ready = ppoll(events, 2, lease_has_ended() ? &gap : NULL, stand_in_signals());
        uint64_t times;
        if (ready > 0 && events[1].revents != 0 && read(own->timer, &times, sizeof times) < 0 && errno != EAGAIN) {
            exit_with_error("timer");
        }
        if (lease_has_ended()) {
            kill_watched();
        }
        if (ready > 0 && events[0].revents != 0) {
            serve_connection();
        }
        if (asked_to_end) {
            const struct kill_order order = {own->path, watched, note_runs, false};
            asked_to_end = 0;
            if (kill_children(&order) == 0) {
                return 0;
            }
        }
    }
}
