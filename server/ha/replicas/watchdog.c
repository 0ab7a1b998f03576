#include "watchdog.h"

#include "proto/core/program.h"
#include "server/agent/system/helper.h"
#include "server/core/base/daemon.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

enum { START_MS = 5000, ANSWER_MS = 2000 };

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
        status = error_set(err, STATUS_INTERNAL, "covey-watchdog failed to start:  %.300s", result.err.data);
    }
    process_result_free(&result);
    free(program);
    return status;
}

int watchdog_ask(const char *message, char *answer, size_t size, struct error *err)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    const struct timeval limit = {.tv_sec = ANSWER_MS / 1000};
    const int length = snprintf(address.sun_path, sizeof address.sun_path, "%s/watchdog.socket", the_daemon->dir);
    const int fd = length < (int)sizeof address.sun_path ? socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0) : -1;
    int status = STATUS_OK;
    ssize_t got = -1;
    if (fd < 0 || connect(fd, (const struct sockaddr *)&address, sizeof address) != 0) {
        status = error_set(err, STATUS_UNAVAILABLE, "covey-watchdog is not running");
    } else {
        setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &limit, sizeof limit);
        got = send(fd, message, strlen(message), MSG_NOSIGNAL) > 0 ? recv(fd, answer, size - 1, 0) : -1;
        status = got > 0 ? STATUS_OK : error_set(err, STATUS_UNAVAILABLE, "covey-watchdog does not answer");
    }
    answer[got > 0 ? got : 0] = '\0';
    if (fd >= 0) {
        close(fd);
    }
    return status;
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
