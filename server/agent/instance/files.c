/* See files.h. The helper does the work (server/helpers/instance/files); this file finds the container's root directory
 * and manages the pipes. */
#include "files.h"

#include "instance.h"
#include "server/agent/registry/registry.h"
#include "server/agent/storage/volumes.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/worker.h"
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { HEAD_BYTES_MAX = 4096 };

struct host_file {
    struct host *host;
    const InstanceSpec *spec; /* borrowed */
    char *path;
    struct worker worker;
    struct instance *held; /* the stopped container that is being written to, or NULL */
    int root;              /* the root directory of a running container, or -1 */
    int64_t pid;           /* its init process */
    int aside[2];          /* a second pipe to the helper, for the verdict on a write or for SFTP requests; or -1 */
};

/* Opens the root directory of a running container, or returns -1. If the pidfd shows that init is still alive
 * afterwards, its PID cannot have been reused. */
static int open_running_root(struct host *host, const InstanceSpec *spec, int64_t *pid)
{
    char *key = instances__key(spec->project, spec->name), path[64];
    registry__lock(host);
    const struct instance *one = instances__find(host, key);
    bool runs = one && !instances__is_other(one, spec) && instances__alive(one->status) && one->pidfd >= 0;
    int init = runs ? fcntl(one->pidfd, F_DUPFD_CLOEXEC, 0) : -1;
    *pid = runs ? one->pid : 0;
    registry__unlock(host);
    free(key);
    if (init < 0) {
        return -1;
    }
    snprintf(path, sizeof(path), "/proc/%lld/root", (long long)*pid);
    int root = open(path, O_PATH | O_DIRECTORY | O_CLOEXEC);
    struct pollfd ended = {init, POLLIN, 0};
    if (root >= 0 && poll(&ended, 1, 0) != 0) {
        close(root);
        root = -1;
    }
    close(init);
    return root;
}

static void file_free(struct host_file *file)
{
    if (file->held) {
        instances__leave(file->host, file->held);
    }
    const int fds[] = {file->root, file->aside[0], file->aside[1]};
    for (size_t i = 0; i < sizeof(fds) / sizeof(fds[0]); i++) {
        if (fds[i] >= 0) {
            close(fds[i]);
        }
    }
    free(file->path);
    free(file);
}

/* Builds the helper's arguments that locate the container's files. */
static int locate_files(struct host_file *file, json_t **args, struct error *err)
{
    char *volume = NULL, root[64] = "";
    if (instances__check_spec(file->spec, err) != STATUS_OK ||
        volumes__root(file->host, file->spec, &volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    file->root = open_running_root(file->host, file->spec, &file->pid);
    if (file->root >= 0) {
        snprintf(root, sizeof(root), "/proc/%d/fd/%d", (int)getpid(), file->root);
    }
    *args = json_pack("{s:s, s:I, s:s, s:s}", "volume", volume, "size", (json_int_t)file->host->map.size, "root", root,
                      "path", file->path);
    free(volume);
    return *args ? STATUS_OK : error_set(err, STATUS_INVALID_ARGUMENT, "Path is not UTF-8");
}

static struct host_file *file_new(struct host *host, const InstanceSpec *spec, const char *path)
{
    struct host_file *file = xcalloc(1, sizeof(*file));
    *file = (struct host_file){.host = host, .spec = spec, .path = xstrdup(path), .root = -1, .aside = {-1, -1}};
    return file;
}

/* ---- reading ---- */

/* Reads the header line that precedes the data. Returns false if the helper exited without one. */
static bool read_head(int fd, struct host_file_info *info)
{
    char line[HEAD_BYTES_MAX];
    size_t len = 0;
    for (char byte; len < sizeof(line); line[len++] = byte) { /* byte by byte, because the caller reads the rest */
        ssize_t n = read(fd, &byte, 1);
        if (n < 0 && errno == EINTR) {
            continue;
        }
        if (n <= 0) {
            return false;
        }
        if (byte == '\n') {
            break;
        }
    }
    json_t *head = json_loadb(line, len, 0, NULL);
    const char *type = json_string_value(json_object_get(head, "type"));
    if (type) {
        *info = (struct host_file_info){.size = json_integer_value(json_object_get(head, "size")),
                                        .uid = json_integer_value(json_object_get(head, "uid")),
                                        .gid = json_integer_value(json_object_get(head, "gid")),
                                        .mode = json_integer_value(json_object_get(head, "mode")),
                                        .modified_s = json_integer_value(json_object_get(head, "modified_s")),
                                        .modified_ns = json_integer_value(json_object_get(head, "modified_ns"))};
        snprintf(info->type, sizeof(info->type), "%s", type);
    }
    json_decref(head);
    return type != NULL;
}

static int end_without_header(struct host_file *file, struct error *err)
{
    if (host_file_end(file, false, err) != STATUS_OK) {
        return (int)err->code;
    }
    return error_set(err, STATUS_INTERNAL, "The file helper exited without a response");
}

int host_file_read(struct host *host, const InstanceSpec *spec, const char *path, struct host_file **out,
                   struct host_file_info *info, int *fd, struct error *err)
{
    struct host_file *file = file_new(host, spec, path);
    json_t *args = NULL;
    int status = locate_files(file, &args, err);
    if (status == STATUS_OK) {
        status = worker__start(&file->worker, host, "file-read", args, true, err);
    }
    if (status != STATUS_OK) {
        file_free(file);
        return status;
    }
    if (!read_head(file->worker.ours, info)) {
        return end_without_header(file, err);
    }
    *fd = file->worker.ours;
    *out = file;
    return STATUS_OK;
}

/* ---- writing ---- */

/* Builds the helper's arguments for changing files, with a second pipe. Keeps a stopped container from being moved or
 * started meanwhile. */
static int prepare_changes(struct host_file *file, json_t **args, struct error *err)
{
    if (locate_files(file, args, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (file->root < 0) {
        json_decref(*args);
        /* The container may have started before the visit began, so its files are located again. */
        if (instances__visit(file->host, file->spec, &file->held, err) != STATUS_OK ||
            locate_files(file, args, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (pipe2(file->aside, O_CLOEXEC) < 0) {
        const int status = error_errno(err, errno, "Failed to create a pipe");
        json_decref(*args);
        return status;
    }
    json_object_set_new(*args, "aside", json_sprintf("/proc/%d/fd/%d", (int)getpid(), file->aside[0]));
    return STATUS_OK;
}

int host_file_write(struct host *host, const InstanceSpec *spec, const struct host_file_change *change,
                    struct host_file **out, struct error *err)
{
    struct host_file *file = file_new(host, spec, change->path);
    json_t *args = NULL;
    int status = prepare_changes(file, &args, err);
    if (status == STATUS_OK) {
        json_t *more =
            json_pack("{s:s, s:s, s:I, s:I, s:I}", "type", change->type, "write", change->write, "uid",
                      (json_int_t)change->uid, "gid", (json_int_t)change->gid, "mode", (json_int_t)change->mode);
        json_object_update(args, more);
        json_decref(more);
        status = worker__start(&file->worker, host, "file-write", args, false, err);
    }
    if (status != STATUS_OK) {
        file_free(file);
        return status;
    }
    *out = file;
    return STATUS_OK;
}

bool host_file_pass(int to, const void *data, size_t len)
{
    return worker__write(to, data, len) == 0;
}

bool host_file_put(struct host_file *file, const void *data, size_t len)
{
    return host_file_pass(file->worker.ours, data, len);
}

bool host_file_rests(const struct host_file *file)
{
    return file->held != NULL;
}

int host_file_pipe(const struct host_file *file)
{
    return file->worker.ours;
}

/* ---- SFTP ---- */

int host_sftp_begin(struct host *host, const InstanceSpec *spec, struct host_file **out, int *from, int *to,
                    struct error *err)
{
    struct host_file *file = file_new(host, spec, "");
    struct host_file_info ready;
    json_t *args = NULL;
    int status = prepare_changes(file, &args, err);
    if (status == STATUS_OK) {
        status = worker__start(&file->worker, host, "sftp", args, true, err);
    }
    if (status != STATUS_OK) {
        file_free(file);
        return status;
    }
    if (!read_head(file->worker.ours, &ready)) {
        return end_without_header(file, err);
    }
    close(file->aside[0]); /* so that writes fail once the helper exits */
    file->aside[0] = -1;
    *from = file->worker.ours;
    *to = file->aside[1];
    file->aside[1] = -1;
    *out = file;
    return STATUS_OK;
}

bool host_sftp_lasts(const struct host_file *file)
{
    int64_t pid = 0;
    if (file->held) {
        return !instances__wanted(file->host, file->held);
    }
    return instances__alive(instances__status(file->host, file->spec, &pid)) && pid == file->pid;
}

/* If the container stopped during the write, a move or copy made since may lack the file. */
static int check_running(const struct host_file *file, struct error *err)
{
    int64_t pid = 0;
    int status = file->pid > 0 && !file->held ? instances__status(file->host, file->spec, &pid) : INSTANCE_RUNNING;
    bool same = file->held || file->pid == 0 || (instances__alive(status) && pid == file->pid);
    return same ? STATUS_OK
                : error_set(err, STATUS_UNAVAILABLE,
                            "The instance was stopped while the file was written: write it again");
}

int host_file_end(struct host_file *file, bool whole, struct error *err)
{
    bool writes = str_eq(file->worker.command, "file-write");
    json_t *answer = NULL;
    if (writes && whole && write(file->aside[1], "w", 1) != 1) { /* the pipe is empty, so this cannot block */
        log_warn("file.verdict", "instance=%s errno=%d", file->spec->name, errno);
    }
    if (writes) {
        close(file->aside[1]);
        file->aside[1] = -1;
    }
    int status = worker__end(&file->worker, &answer, err);
    json_decref(answer);
    if (status == STATUS_OK && writes && whole) {
        status = check_running(file, err);
    }
    file_free(file);
    return status;
}

int host_file_remove(struct host *host, const InstanceSpec *spec, const char *path, struct error *err)
{
    struct host_file *file = file_new(host, spec, path);
    json_t *args = NULL;
    int status = locate_files(file, &args, err);
    if (status == STATUS_OK) {
        status = host__helper(host, "file-remove", args, HELPER_QUICK_MS_MAX, NULL, err);
    }
    file_free(file);
    return status;
}
