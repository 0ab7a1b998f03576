/* The standard streams of the program, by oci.streams. The init's own are the console. */
#include "init.h"

#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <termios.h>
#include <time.h>
#include <unistd.h>

enum { DRAIN_S_MAX = 10 };

static struct {
    enum { STREAMS_CONSOLE, STREAMS_TERMINAL, STREAMS_UNATTENDED, STREAMS_PIPES } mode;
    int input[2], output[2];
    pthread_t reader, writer;
} streams;

static void require(bool succeeded)
{
    if (!succeeded) {
        err(EXIT_SETUP_FAILED, "cannot set up the standard streams");
    }
}

/* Ctrl-D on the console does not end the copy, so that the program's input stays open. */
static void copy_until_hangup(int from, int to)
{
    char data[BUFSIZ];
    for (struct pollfd source = {.fd = from, .events = POLLIN}; poll(&source, 1, -1) > 0;) {
        const ssize_t count = read(from, data, sizeof data);
        if (count < 0 ? errno != EAGAIN : count == 0 && (source.revents & POLLHUP) != 0) {
            return;
        }
        for (ssize_t done = 0, written = 0; done < count; done += written) {
            if ((written = write(to, data + done, (size_t)(count - done))) < 0) {
                return;
            }
        }
    }
}

static void *copy_input(void *unused)
{
    copy_until_hangup(STDIN_FILENO, streams.input[1]);
    return NULL;
}

static void *copy_output(void *unused)
{
    copy_until_hangup(streams.output[0], STDOUT_FILENO);
    return NULL;
}

/* The mode lets a program open /dev/stdin or /dev/stdout after it has changed its user. */
static void open_pipe(int ends[2])
{
    require(pipe2(ends, O_CLOEXEC) == 0 && fchmod(ends[0], 0666) == 0);
}

static bool has_input_pipe(void)
{
    return streams.mode == STREAMS_UNATTENDED || streams.mode == STREAMS_PIPES;
}

void streams_open(const struct plan *plan)
{
    const char *mode = plan_next(plan, "streams", NULL);
    struct termios console;
    if (mode == NULL) {
        return;
    }
    streams.mode = strcmp(mode, "terminal") == 0 ? STREAMS_TERMINAL
                   : strcmp(mode, "pipes") == 0  ? STREAMS_PIPES
                                                 : STREAMS_UNATTENDED;
    if (streams.mode == STREAMS_PIPES) {
        open_pipe(streams.output);
        require(tcgetattr(STDOUT_FILENO, &console) == 0);
        console.c_oflag &= ~(tcflag_t)OPOST; /* the log gets the bytes unchanged */
        require(tcsetattr(STDOUT_FILENO, TCSANOW, &console) == 0);
    } else if (fchmod(STDOUT_FILENO, has_input_pipe() ? 0622 : 0666) != 0) {
        warn("cannot let all users open the console");
    }
    if (has_input_pipe()) {
        open_pipe(streams.input);
    }
    if (has_input_pipe() && plan_next(plan, "direct", NULL) != NULL) {
        const long child = syscall(SYS_clone, 0, 0, 0, 0, 0); /* without SIGCHLD, the program's wait() ignores it */
        require(child >= 0);
        if (child == 0) {
            copy_input(NULL);
            _exit(0);
        }
    }
}

void streams_adopt(void)
{
    if (streams.mode == STREAMS_TERMINAL) {
        setsid(); /* process 1 leads a session already */
        require(ioctl(STDIN_FILENO, TIOCSCTTY, 0) == 0);
        setenv("TERM", "xterm", 0);
        return;
    }
    setpgid(0, 0);
    tcsetpgrp(STDIN_FILENO, getpid());
    if (has_input_pipe()) {
        require(dup2(streams.input[0], STDIN_FILENO) >= 0);
    }
    if (streams.mode == STREAMS_UNATTENDED) {
        setenv("PAGER", "cat", 0); /* some programs page whenever their output is a terminal */
    } else if (streams.mode == STREAMS_PIPES) {
        require(dup2(streams.output[1], STDOUT_FILENO) >= 0 && dup2(streams.output[1], STDERR_FILENO) >= 0);
    }
}

void streams_relay(void)
{
    if (has_input_pipe()) {
        errno = pthread_create(&streams.reader, NULL, copy_input, NULL);
        require(errno == 0);
    }
    if (streams.mode == STREAMS_PIPES) {
        close(streams.output[1]);
        errno = pthread_create(&streams.writer, NULL, copy_output, NULL);
        require(errno == 0);
    }
}

void streams_drain(void)
{
    if (streams.mode == STREAMS_PIPES && getpid() == 1) {
        kill(-1, SIGKILL); /* the container's other processes, which may have the pipe open */
        pthread_timedjoin_np(streams.writer, NULL, &(struct timespec){.tv_sec = time(NULL) + DRAIN_S_MAX});
    }
}
