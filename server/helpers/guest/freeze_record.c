/* Prepares for a freeze whose process is killed. A record tells the next agent to thaw. That agent's loader may wait
 * for a frozen file system, however, so the kernel is also made to accept the key SysRq-J, which thaws them all. */
#include "agent.h"
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/utsname.h>
#include <unistd.h>

#define RECORD_PATH "/run/covey-agent.freeze"
#define SYSRQ_PATH "/proc/sys/kernel/sysrq"

enum {
    SYSRQ_UNKNOWN = -1,
    SYSRQ_ALL = 1,
    SYSRQ_SIGNALS = 64, /* the group of keys that includes J */
    NUMBER_BYTES_MAX = 32,
};

/* Before Linux 4.17, that key does not undo FIFREEZE, and may loop for ever. */
bool freeze_record__has_sysrq(void)
{
    struct utsname system;
    char *rest = NULL;
    if (uname(&system) < 0 || access(SYSRQ_PATH, W_OK) < 0) {
        return false;
    }
    const long major = strtol(system.release, &rest, 10), minor = *rest == '.' ? strtol(rest + 1, NULL, 10) : 0;
    return major > 4 || (major == 4 && minor >= 17);
}

static bool read_number(int fd, long *out)
{
    char text[NUMBER_BYTES_MAX] = "";
    if (pread(fd, text, sizeof text - 1, 0) <= 0) {
        return false;
    }
    *out = strtol(text, NULL, 10);
    return true;
}

/* The freeze does not depend on that key, so a failure is ignored. */
static void set_sysrq(const struct freeze_record *record, long value)
{
    const int fd = record->sysrq != SYSRQ_UNKNOWN ? open(SYSRQ_PATH, O_WRONLY | O_CLOEXEC) : -1;
    if (fd >= 0) {
        dprintf(fd, "%ld\n", value);
        close(fd);
    }
}

/* O_CREAT would wait if /run is on a frozen disk. */
int freeze_record__lock(struct freeze_record *out, struct error *err)
{
    *out = (struct freeze_record){.fd = open(RECORD_PATH, O_RDONLY | O_CLOEXEC), .sysrq = SYSRQ_UNKNOWN};
    if (out->fd < 0) {
        out->fd = open(RECORD_PATH, O_RDONLY | O_CREAT | O_CLOEXEC, 0600);
    }
    if (out->fd < 0 || flock(out->fd, LOCK_EX) < 0) {
        return error_errno(err, errno, "Failed to lock " RECORD_PATH);
    }
    out->unfinished = read_number(out->fd, &out->sysrq);
    return STATUS_OK;
}

int freeze_record__begin(struct freeze_record *record, struct error *err)
{
    const int setting = freeze_record__has_sysrq() ? open(SYSRQ_PATH, O_RDONLY | O_CLOEXEC) : -1;
    if (setting < 0 || !read_number(setting, &record->sysrq)) {
        record->sysrq = SYSRQ_UNKNOWN;
    }
    if (setting >= 0) {
        close(setting);
    }
    const int fd = open(RECORD_PATH, O_WRONLY | O_TRUNC | O_CLOEXEC);
    const int reason = fd < 0 || dprintf(fd, "%ld\n", record->sysrq) < 0 ? errno : 0;
    if (fd >= 0) {
        close(fd);
    }
    return reason == 0 ? STATUS_OK : error_errno(err, reason, "Failed to write " RECORD_PATH);
}

void freeze_record__enable_sysrq(const struct freeze_record *record)
{
    set_sysrq(record, record->sysrq == SYSRQ_ALL ? SYSRQ_ALL : record->sysrq | SYSRQ_SIGNALS);
}

void freeze_record__restore_sysrq(const struct freeze_record *record)
{
    set_sysrq(record, record->sysrq);
}

void freeze_record__end(struct freeze_record *record)
{
    record->unfinished = false;
    if (truncate(RECORD_PATH, 0) < 0) { /* the hooks would be called with `thaw` once more */
        log_warn("agent.thaw", "errno=%d", errno);
    }
}
