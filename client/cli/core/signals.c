/* Signals go to one thread: main blocks them before any other thread exists, so that gRPC's threads never get one. Without a handler an interrupt
 * ends the program as usual, with the terminal put back in order. */
#include "client/cli/core/signals.h"
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <sys/stat.h>
#include <termios.h>
#include <unistd.h>

static const int handled[] = {SIGINT, SIGTERM, SIGHUP, SIGQUIT, SIGWINCH, SIGUSR1, SIGUSR2, SIGALRM, SIGCONT};
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* all below; held while a handler runs */
static void (*handler)(int signal_number, void *ud);
static void *handler_ud;
static const char *farewell;
static struct termios saved;
static int saved_fd = -1;
static struct {
    int folder;
    const char *name; /* NULL: none */
} partial[PARTIAL_FILES];

static void fill(sigset_t *set)
{
    sigemptyset(set);
    for (size_t i = 0; i < sizeof(handled) / sizeof(*handled); i++)
        sigaddset(set, handled[i]);
    struct sigaction inherited; /* nohup has set it to be ignored, but a blocked signal would still arrive */
    if (sigaction(SIGHUP, NULL, &inherited) == 0 && inherited.sa_handler == SIG_IGN)
        sigdelset(set, SIGHUP);
}

/* lock held. */
static void drop_partial(size_t slot)
{
    if (partial[slot].name)
        (void)unlinkat(partial[slot].folder, partial[slot].name, 0); /* only a left-over if it fails */
    partial[slot].name = NULL;
}

/* lock held. */
_Noreturn void signals_exit(int signal_number)
{
    if (saved_fd >= 0)
        tcsetattr(saved_fd, TCSANOW, &saved);
    for (size_t i = 0; i < PARTIAL_FILES; i++)
        drop_partial(i);
    if (farewell)
        dprintf(STDERR_FILENO, "\n%s\n", farewell);
    _exit(128 + signal_number);
}

static void *wait_for_signals(void *ud)
{
    (void)ud;
    sigset_t set;
    fill(&set);
    for (;;) {
        int number;
        if (sigwait(&set, &number))
            continue;
        pthread_mutex_lock(&lock);
        if (handler)
            handler(number, handler_ud);
        else if (number != SIGWINCH && number != SIGCONT)
            signals_exit(number);
        pthread_mutex_unlock(&lock);
    }
    return NULL;
}

int signals_start(struct error *err)
{
    sigset_t set;
    fill(&set);
    pthread_sigmask(SIG_BLOCK, &set, NULL);
    pthread_t thread;
    if (pthread_create(&thread, NULL, wait_for_signals, NULL))
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "cannot start a thread");
    pthread_detach(thread);
    return STATUS_OK;
}

void signals_handle(void (*fn)(int signal_number, void *ud), void *ud)
{
    pthread_mutex_lock(&lock);
    handler = fn;
    handler_ud = ud;
    pthread_mutex_unlock(&lock);
}

void signals_set_farewell(const char *text)
{
    pthread_mutex_lock(&lock);
    farewell = text;
    pthread_mutex_unlock(&lock);
}

void signals_save_terminal(int fd, const struct termios *settings)
{
    pthread_mutex_lock(&lock);
    saved_fd = fd;
    if (settings)
        saved = *settings;
    pthread_mutex_unlock(&lock);
}

void signals_partial_begin(size_t slot, int folder, const char *name)
{
    struct stat info;
    const bool plain = fstatat(folder, name, &info, AT_SYMLINK_NOFOLLOW) == 0 && S_ISREG(info.st_mode);
    pthread_mutex_lock(&lock);
    partial[slot].folder = folder;
    partial[slot].name = plain ? name : NULL;
    pthread_mutex_unlock(&lock);
}

void signals_partial_end(size_t slot, bool whole)
{
    pthread_mutex_lock(&lock);
    if (whole)
        partial[slot].name = NULL;
    drop_partial(slot);
    pthread_mutex_unlock(&lock);
}
