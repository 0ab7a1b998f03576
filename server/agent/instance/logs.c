/* Log files of a container: what liblxc and recorded commands left in logs/VOLUME. Thread: any; may block on the disk. */
#include "logs.h"

#include "server/agent/registry/registry.h"
#include "server/helpers/common/console_index.h"
#include "server/helpers/init/plan.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

enum { LOGS_MAX = 10000 }; /* files of one container in a list; beyond: RESOURCE_EXHAUSTED */

static bool recorded(const char *name)
{
    const char *end = strrchr(name, '.');
    return str_prefix(name, "exec_") && end && (str_eq(end, ".stdout") || str_eq(end, ".stderr"));
}

/* Only what is meant for users; "lxc.log.old" is the previous start's. */
bool logs__known(const char *name)
{
    static const char *const names[] = {"lxc.log", "lxc.log.old", "lxc.conf", "console.log", "console.log.1", "qemu.log", "qemu.log.1", "qemu.log.old", "qemu.conf", APPLICATION_EXIT_LOG,
                                        CONSOLE_INDEX, (CONSOLE_INDEX ".1")};
    for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++)
        if (str_eq(name, names[i]))
            return true;
    return recorded(name) && !strchr(name, '/');
}

/* The folder by the volume's id, and the one that an older version named by the container. A name that looks
 * like an id must not reach the logs of that volume. */
static void folders(struct host *host, const InstanceSpec *spec, char **path, char **former)
{
    char *id = instances__id(spec), *key = instances__key(spec->project, spec->name);
    *path = xasprintf("%s/logs/%s", host->state_dir, id);
    *former = xasprintf("%s/logs/%s", host->state_dir, uuid_valid(key) ? id : key);
    free(id);
    free(key);
}

char *logs__folder(struct host *host, const InstanceSpec *spec)
{
    char *path, *former;
    folders(host, spec, &path, &former);
    bool old = access(path, F_OK) < 0 && access(former, F_OK) == 0; /* it has been running since an older version started it */
    free(old ? path : former);
    return old ? former : path;
}

void logs__adopt(struct host *host, const InstanceSpec *spec)
{
    char *path, *former;
    folders(host, spec, &path, &former);
    if (!str_eq(path, former) && access(path, F_OK) < 0 && rename(former, path) < 0 && errno != ENOENT)
        log_warn("logs.adopt", "path=%s errno=%d", former, errno);
    free(path);
    free(former);
}

void logs__add_exit_status(struct host *host, const InstanceSpec *spec, Covey__V1__InstanceState *state)
{
    if (state->_exit_status_case != 0 || state->status_code != INSTANCE_STOPPED)
        return;
    char *folder = logs__folder(host, spec), *path = xasprintf("%s/" APPLICATION_EXIT_LOG, folder);
    struct buf text = {0};
    if (file_read(path, sizeof "255\n", &text, ERROR_IGNORED) == STATUS_OK && text.len > 0) {
        text.data[text.len - 1] = '\0';
        if (parse_i64(text.data, 0, UINT8_MAX, &state->exit_status) == 0)
            state->_exit_status_case = COVEY__V1__INSTANCE_STATE___EXIT_STATUS_EXIT_STATUS;
    }
    buf_free(&text);
    free(path);
    free(folder);
}

static int by_name(const void *a, const void *b)
{
    return strcmp(*(char *const *)a, *(char *const *)b);
}

int logs__list(struct host *host, const InstanceSpec *spec, struct arena *arena, char ***names, size_t *count, struct error *err)
{
    int rc = instances__check_spec(spec, err);
    *names = NULL;
    *count = 0;
    if (rc)
        return rc;
    char *path = logs__folder(host, spec);
    DIR *dir = opendir(path);
    free(path);
    if (!dir)
        return errno == ENOENT ? STATUS_OK : error_errno(err, errno, "Failed to read the log directory");
    size_t room = 0;
    char **found = NULL;
    for (struct dirent *entry; !rc && (entry = readdir(dir));) {
        if (!logs__known(entry->d_name))
            continue;
        if (*count == LOGS_MAX) {
            rc = error_set(err, STATUS_RESOURCE_EXHAUSTED, "Instance has more than %d log files", LOGS_MAX);
            break;
        }
        if (*count == room)
            found = xrealloc(found, (room = room ? 2 * room : 16) * sizeof(*found));
        found[(*count)++] = arena_strdup(arena, entry->d_name);
    }
    closedir(dir);
    if (!rc && *count) {
        *names = arena_alloc(arena, *count * sizeof(**names));
        memcpy(*names, found, *count * sizeof(**names));
        qsort(*names, *count, sizeof(**names), by_name);
    }
    free(found);
    return rc;
}

int host_log_open(struct host *host, const InstanceSpec *spec, const char *name, int *out, int64_t *size, struct error *err)
{
    struct stat info;
    int rc = instances__check_spec(spec, err);
    if (rc)
        return rc;
    if (!logs__known(name))
        return error_set(err, STATUS_NOT_FOUND, "Log file not found");
    char *dir = logs__folder(host, spec), *path = xasprintf("%s/%s", dir, name);
    int fd = open(path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK);
    int failed = fd < 0 ? errno : 0;
    free(dir);
    free(path);
    if (failed == ENOENT && str_eq(name, str_eq(spec->type, "virtual-machine") ? "qemu.log" : "lxc.log")) { /* it has not run here yet */
        *size = 0;
        *out = memfd_create("empty", MFD_CLOEXEC);
        return *out >= 0 ? STATUS_OK : error_errno(err, errno, "Failed to open the log file");
    }
    if (failed)
        return failed == ENOENT ? error_set(err, STATUS_NOT_FOUND, "Log file not found") : error_errno(err, failed, "Failed to open the log file");
    if (fstat(fd, &info) < 0 || !S_ISREG(info.st_mode)) {
        close(fd);
        return error_set(err, STATUS_NOT_FOUND, "Log file not found");
    }
    *size = info.st_size;
    *out = fd;
    return STATUS_OK;
}

int logs__read(struct host *host, const InstanceSpec *spec, const char *name, int64_t offset, struct arena *arena, ProtobufCBinaryData *data, int64_t *size,
               struct error *err)
{
    int fd = -1;
    if (host_log_open(host, spec, name, &fd, size, err))
        return err->code;
    data->data = arena_alloc(arena, LOG_READ_BYTES);
    ssize_t n;
    do {
        n = pread(fd, data->data, LOG_READ_BYTES, offset < 0 ? 0 : offset);
    } while (n < 0 && errno == EINTR);
    int failed = errno;
    close(fd);
    data->len = n > 0 ? (size_t)n : 0;
    return n < 0 ? error_errno(err, failed, "Failed to read the log file") : STATUS_OK;
}

int logs__delete(struct host *host, const InstanceSpec *spec, const char *name, struct error *err)
{
    int rc = instances__check_spec(spec, err);
    if (rc)
        return rc;
    if (!logs__known(name))
        return error_set(err, STATUS_NOT_FOUND, "Log file not found");
    if (!recorded(name))
        return error_set(err, STATUS_INVALID_ARGUMENT, "lxc.log and lxc.conf may not be deleted");
    char *dir = logs__folder(host, spec), *path = xasprintf("%s/%s", dir, name);
    int failed = unlink(path) < 0 ? errno : 0;
    free(dir);
    free(path);
    if (failed == ENOENT)
        return error_set(err, STATUS_NOT_FOUND, "Log file not found");
    return failed ? error_errno(err, failed, "Failed to delete the log file") : STATUS_OK;
}
