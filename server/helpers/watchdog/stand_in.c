#include "stand_in.h"

#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

enum {
    AGAIN = 3,   /* the worker's exit code */
    GAP_MS = 20, /* before starting the next worker, which may also be killed or crash */
};

/* This differs from the program's name, so that killing by name spares this process. */
#define NAME "lease-guard"

static volatile sig_atomic_t alone;
static void (*execute_again)(void);

static void note_alone(int number)
{
    alone = 1;
}

void *stand_in_memory(size_t size)
{
    void *memory = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    return memory != MAP_FAILED ? memory : NULL;
}

/* Runs in the child. */
static void begin_work(pid_t parent, const char *name)
{
    const struct sigaction lost = {.sa_handler = note_alone};
    sigset_t later;
    sigemptyset(&later);
    sigaddset(&later, SIGUSR1);
    sigprocmask(SIG_BLOCK, &later, NULL);
    sigaction(SIGUSR1, &lost, NULL);
    prctl(PR_SET_NAME, name);
    prctl(PR_SET_PDEATHSIG, SIGUSR1);
    alone = getppid() != parent;
    mlockall(MCL_CURRENT | MCL_FUTURE); /* locks are not inherited; a refusal was already reported at startup */
}

void stand_in_begin(void (*again)(void))
{
    char name[16] = "";
    const pid_t self = getpid();
    execute_again = again;
    prctl(PR_GET_NAME, name);
    prctl(PR_SET_NAME, NAME);
    for (;;) {
        const pid_t worker = fork();
        if (worker < 0) { /* fork failed: work alone until the next check */
            prctl(PR_SET_NAME, name);
            alone = 1;
            return;
        }
        if (worker == 0) {
            begin_work(self, name);
            return;
        }
        int status = 0;
        while (waitpid(worker, &status, 0) < 0 && errno == EINTR) {
        }
        if (WIFEXITED(status) && WEXITSTATUS(status) != AGAIN) {
            _exit(WEXITSTATUS(status));
        }
        if (WIFEXITED(status)) {
            prctl(PR_SET_NAME, name);
            again();
            prctl(PR_SET_NAME, NAME);
        } else {
            poll(NULL, 0, GAP_MS);
        }
    }
}

const sigset_t *stand_in_signals(void)
{
    static sigset_t none;
    sigemptyset(&none);
    return &none;
}

void stand_in_check(void)
{
    if (alone) {
        alone = 0;
        poll(NULL, 0, GAP_MS);
        stand_in_begin(execute_again);
    }
}

void stand_in_again(void)
{
    if (!alone) {
        _exit(AGAIN);
    }
    execute_again();
}
