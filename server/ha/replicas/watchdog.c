#include "watchdog.h"

#include "proto/core/program.h"
#include "server/agent/system/helper.h"
#include "server/core/base/daemon.h"
#include <errno.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

enum { START_MS = 5000, ANSWER_MS = 2000, ATTEMPTS_MAX = 10 };

int watchdog_start(struct error *err)
{
    char *program = program_find("covey-watchdog", err);
    if (program == NULL) {
        return (int)err->code;
    }
    const char *const command[] = {program, the_daemon->dir, NULL}, *const environment[] = {NULL};
    struct process_result result = {0};
    int status = process_run(command, environment, NULL, 0, START_MS, &result, err);
    if (status == STATUS_OK && result.exit_code != 0) {
        char cause[PROGRAM_CAUSE_BYTES];
        status = error_set(err, STATUS_INTERNAL, "covey-watchdog failed to start: %s",
                           program_cause(result.err.data, cause));
    }
    process_result_free(&result);
    free(program);
    return status;
}

/* Returns a socket, or -1 if no watchdog listens. */
static int connect_to_watchdog(void)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    const int length = snprintf(address.sun_path, sizeof address.sun_path, "%s/watchdog.socket", the_daemon->dir);
    const int fd = length < (int)sizeof address.sun_path ? socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0) : -1;
    if (fd >= 0 && connect(fd, (const struct sockaddr *)&address, sizeof address) != 0) {
        close(fd);
        return -1;
    }
    return fd;
}

/* Returns the answer's length, 0 if the watchdog has closed the connection without one, or -1 if it is silent. */
static ssize_t exchange(int fd, const char *message, char *answer, size_t size)
{
    struct pollfd waiting = {.fd = fd, .events = POLLIN};
    if (send(fd, message, strlen(message), MSG_NOSIGNAL) <= 0) {
        return 0;
    }
    int ready = 0;
    do {
        ready = poll(&waiting, 1, ANSWER_MS);
    } while (ready < 0 && errno == EINTR);
    if (ready <= 0) {
        return -1;
    }
    const ssize_t length = recv(fd, answer, size, MSG_DONTWAIT);
    return length > 0 ? length : 0;
}

int watchdog_ask(const char *message, char *answer, size_t size, struct error *err)
{
    ssize_t length = 0;
    answer[0] = '\0';
    /* The watchdog drops the connection if this thread is delayed before it sends. It must not be taken for dead then:
     * once replaced, it would hear of no further lease and kill its containers. */
    for (unsigned attempt = 0; attempt < ATTEMPTS_MAX && length == 0; attempt++) {
        const int fd = connect_to_watchdog();
        if (fd < 0) {
            return error_set(err, STATUS_UNAVAILABLE, "covey-watchdog is not running");
        }
        length = exchange(fd, message, answer, size - 1);
        close(fd);
    }
    if (length <= 0) {
        return error_set(err, STATUS_UNAVAILABLE, "covey-watchdog does not answer");
    }
    answer[length] = '\0';
    return STATUS_OK;
}

char watchdog_flag(const char *answer, const char *container)
{
    const size_t length = strlen(container);
    for (const char *line = strchr(answer, '\n'); line != NULL && line[1] != '\0'; line = strchr(line + 1, '\n')) {
        if (strncmp(line + 2, container, length) == 0 && line[2 + length] == '\n') {
            return line[1];
        }
    }
    return 0;
}
