/* The services `freeze` and `thaw`. The process that freezes also thaws, and writes nothing in between: not even a log
 * line, whose reader may be waiting for a frozen file system. */
#include "agent.h"
#include <errno.h>
#include <linux/fs.h>
#include <signal.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <unistd.h>

/* The host sends nothing after its request. */
static bool ends_within(const struct agent_call *call, int ms)
{
    return poll(&(struct pollfd){call->control->fd, POLLIN, 0}, 1, ms) != 0;
}

static int check_wanted(const struct agent_call *call, struct error *err)
{
    return ends_within(call, 0) ? error_set(err, STATUS_CANCELLED, "The freeze is no longer wanted") : STATUS_OK;
}

/* Takes `line`. */
static int report(const struct agent_call *call, json_t *line, struct error *err)
{
    return lines_send(call->control->fd, line, AGENT_NO_TIMEOUT)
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

static void thaw_all(const struct file_systems *list, bool only_own)
{
    for (size_t i = 0; i < list->count; i++) {
        if (list->items[i].fd >= 0 && (list->items[i].frozen || !only_own)) {
            (void)ioctl(list->items[i].fd, FITHAW, 0); /* it fails if the file system is not frozen */
        }
    }
}

/* The host may have thawed the file systems already, but it cannot run the hooks. */
static void complete_killed_freeze(struct freeze_record *record, const struct file_systems *list)
{
    struct freeze_hooks hooks;
    thaw_all(list, false);
    freeze_record__restore_sysrq(record);
    freeze_hooks__find(&hooks);
    hooks.started = hooks.count;
    freeze_hooks__thaw(&hooks);
    freeze_record__end(record);
}

/* This process must outlive the agent, whose exit ends its stream. */
static int prepare(struct freeze_record *record, struct file_systems *list, struct error *err)
{
    sigset_t all;
    sigfillset(&all);
    if (sigprocmask(SIG_BLOCK, &all, NULL) < 0 || prctl(PR_SET_PDEATHSIG, 0) < 0) {
        return error_errno(err, errno, "Failed to prepare the process");
    }
    if (freeze_record__lock(record, err) != STATUS_OK || file_systems__open(list, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (record->unfinished) {
        complete_killed_freeze(record, list);
    }
    return STATUS_OK;
}

/* Returns when the file systems are thawed again. */
static int hold_frozen(const struct agent_call *call, const struct freeze_record *record, struct file_systems *list,
                       struct error *err)
{
    freeze_record__enable_sysrq(record);
    const bool frozen =
        freeze_all(call, list, err) == STATUS_OK && report(call, json_pack("{s:b}", "frozen", true), err) == STATUS_OK;
    if (frozen) {
        ends_within(call, AGENT_FROZEN_MS_MAX);
    }
    thaw_all(list, true);
    freeze_record__restore_sysrq(record);
    return frozen ? STATUS_OK : (int)err->code;
}

/* The first flush does most of the work while applications still run, and is all that a copy gets if a hook fails. */
int freeze__serve(const struct agent_call *call, json_t *answer, struct error *err)
{
    struct freeze_record record = {0};
    struct file_systems list = {0};
    struct freeze_hooks hooks;
    if (report(call, json_pack("{s:b, s:b}", "accepted", true, "sysrq", freeze_record__has_sysrq()), err) !=
            STATUS_OK ||
        prepare(&record, &list, err) != STATUS_OK) {
        return (int)err->code;
    }
    freeze_hooks__find(&hooks);
    flush_all(&list);
    if (check_wanted(call, err) != STATUS_OK || freeze_record__begin(&record, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status =
        freeze_hooks__freeze(&hooks, err) == STATUS_OK ? hold_frozen(call, &record, &list, err) : (int)err->code;
    freeze_hooks__thaw(&hooks);
    freeze_record__end(&record);
    return status;
}

int freeze__serve_thaw(const struct agent_call *call, json_t *answer, struct error *err)
{
    struct freeze_record record = {0};
    struct file_systems list = {0};
    return prepare(&record, &list, err);
}
