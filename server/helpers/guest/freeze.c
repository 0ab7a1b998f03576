/* The services `freeze` and `thaw`. The process that freezes also thaws, and writes nothing in between: not even a log
 * line, whose reader may be waiting for a frozen file system. */
#include "agent.h"
#include <errno.h>
#include <fcntl.h>
#include <linux/fs.h>
#include <signal.h>
#include <sys/file.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <unistd.h>

#define LOCK_PATH "/run/covey-agent.freeze"

/* This process must outlive the agent, whose exit ends its stream. The lock keeps an earlier call, which the host has
 * given up, from thawing what a later one has frozen. */
static int prepare_process(struct error *err)
{
    sigset_t all;
    sigfillset(&all);
    if (sigprocmask(SIG_BLOCK, &all, NULL) < 0 || prctl(PR_SET_PDEATHSIG, 0) < 0) {
        return error_errno(err, errno, "Failed to prepare the process");
    }
    const int lock = open(LOCK_PATH, O_RDONLY | O_CREAT | O_CLOEXEC, 0600);
    if (lock < 0 || flock(lock, LOCK_EX) < 0) {
        return error_errno(err, errno, "Failed to lock " LOCK_PATH);
    }
    return STATUS_OK;
}

/* The host sends nothing after its request. */
static bool ends_within(const struct agent_call *call, int ms)
{
    return poll(&(struct pollfd){call->control->fd, POLLIN, 0}, 1, ms) != 0;
}

static int check_wanted(const struct agent_call *call, struct error *err)
{
    return ends_within(call, 0) ? error_set(err, STATUS_CANCELLED, "The freeze is no longer wanted") : STATUS_OK;
}

static int report(const struct agent_call *call, const char *step, struct error *err)
{
    return lines_send(call->control->fd, json_pack("{s:b}", step, true), AGENT_NO_TIMEOUT)
               ? STATUS_OK
               : error_set(err, STATUS_CANCELLED, "The freeze is no longer wanted");
}

static void flush_all(const struct file_systems *list)
{
    for (size_t i = list->count; i-- > 0;) {
        if (list->items[i].fd >= 0) {
            (void)syncfs(list->items[i].fd); /* the freeze reports a failing disk */
        }
    }
}

/* Some file systems, such as FAT and ZFS, can only be flushed. EBUSY means that an administrator has frozen it. */
static int freeze_all(const struct agent_call *call, struct file_systems *list, struct error *err)
{
    for (size_t i = list->count; i-- > 0;) {
        struct file_system *one = &list->items[i];
        if (check_wanted(call, err) != STATUS_OK) {
            return (int)err->code;
        }
        one->frozen = one->fd >= 0 && ioctl(one->fd, FIFREEZE, 0) == 0;
        if (one->fd >= 0 && !one->frozen && errno != EBUSY &&
            ((errno != EOPNOTSUPP && errno != ENOTTY) || syncfs(one->fd) < 0)) {
            return error_errno(err, errno, "Failed to freeze %.200s", one->path);
        }
    }
    return STATUS_OK;
}

/* Returns whether any was frozen. */
static bool thaw_all(const struct file_systems *list)
{
    bool any = false;
    for (size_t i = 0; i < list->count; i++) {
        if (list->items[i].frozen && ioctl(list->items[i].fd, FITHAW, 0) == 0) {
            any = true;
        }
    }
    return any;
}

/* The first flush does most of the work while applications still run, and is all that a copy gets if a hook fails. */
int freeze__serve(const struct agent_call *call, json_t *answer, struct error *err)
{
    struct file_systems list;
    struct freeze_hooks hooks;
    if (report(call, "accepted", err) != STATUS_OK || prepare_process(err) != STATUS_OK ||
        file_systems__open(&list, err) != STATUS_OK) {
        return (int)err->code;
    }
    freeze_hooks__find(&hooks);
    flush_all(&list);
    const bool frozen = check_wanted(call, err) == STATUS_OK && freeze_hooks__freeze(&hooks, err) == STATUS_OK &&
                        freeze_all(call, &list, err) == STATUS_OK && report(call, "frozen", err) == STATUS_OK;
    if (frozen) {
        ends_within(call, AGENT_FROZEN_MS_MAX);
    }
    thaw_all(&list);
    freeze_hooks__thaw(&hooks);
    return frozen ? STATUS_OK : (int)err->code;
}

int freeze__serve_thaw(const struct agent_call *call, json_t *answer, struct error *err)
{
    struct file_systems list;
    struct freeze_hooks hooks;
    if (prepare_process(err) != STATUS_OK || file_systems__open(&list, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < list.count; i++) {
        list.items[i].frozen = list.items[i].fd >= 0;
    }
    if (thaw_all(&list)) {
        freeze_hooks__find(&hooks);
        hooks.started = hooks.count;
        freeze_hooks__thaw(&hooks);
    }
    return STATUS_OK;
}
