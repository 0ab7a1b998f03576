/* See files.h. The helper does the work (server/helpers/instance/files); this file finds the container's root directory
 * and manages the pipes. For a virtual machine, the helper passes the command on to the guest agent. */
#include "files.h"

#include "file_helpers.h"
#include "instance.h"
#include "server/agent/registry/registry.h"
#include "server/agent/storage/volume_visits.h"
#include "server/agent/storage/volumes.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/limits.h"
#include "server/agent/system/worker.h"
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

enum { HEAD_BYTES_MAX = 4096 };

struct host_file {
    struct host *host;
    const InstanceSpec *spec;               /* borrowed; NULL for a custom volume */
    struct volume_visit *visit;             /* borrowed; only for a custom volume */
    struct volume_visit *change;            /* only while a container's files are being changed */
    const struct disk_admission *admission; /* borrowed; NULL for a custom volume */
    struct stopped_disks *disks;            /* of a stopped container that has any */
    char *key;                              /* the ID of that visit */
    char *volume;
    char *relay;           /* the helper program of a virtual machine, or NULL */
    struct host_job *held; /* of the stopped container that is being written to, or NULL */
    int root;              /* the root directory of a running container, or -1 */
    int64_t pid;           /* its init process */
    struct file_helper *helper;
    int stream, aside; /* this side of the connections to the helper, or -1 */
    int64_t ended_ms;  /* 0, or when the helper was found to have ended a write before its commit */
    bool check_due;    /* a write was committed, and check_running() has not passed since it took effect */
};

/* What a command exchanges with the helper. */
struct file_pipes {
    enum { STREAM_NONE, STREAM_TO_HELPER, STREAM_FROM_HELPER } stream;
    enum { ASIDE_NONE, ASIDE_REQUESTS, ASIDE_SOCKET } aside;
};

static void close_fd(int *fd)
{
    if (*fd >= 0) {
        close(*fd);
    }
    *fd = -1;
}

/* Opens the root directory of a running container, or returns -1. If the pidfd shows that init is still alive
 * afterwards, its PID cannot have been reused. */
static int open_running_root(struct host *host, const InstanceSpec *spec, int64_t *pid)
{
    char *key = instances__key(spec->project, spec->name);
    registry__lock(host);
    const struct instance *one = instances__find(host, key);
    bool runs = one && !instances__is_other(one, spec) && instances__alive(one->status) && one->pidfd >= 0;
    int init = runs ? fcntl(one->pidfd, F_DUPFD_CLOEXEC, 0) : -1;
    *pid = runs ? one->pid : 0;
    const struct runtime *runtime = runs ? one->runtime : NULL;
    registry__unlock(host);
    free(key);
    if (init < 0) {
        return -1;
    }
    int root = runtime->open_root != NULL ? runtime->open_root(*pid) : -1;
    struct pollfd ended = {init, POLLIN, 0};
    if (root >= 0 && poll(&ended, 1, 0) != 0) {
        close(root);
        root = -1;
    }
    close(init);
    return root;
}

static struct host_file *file_new(struct host *host, struct host_files files)
{
    struct host_file *file = xmalloc(sizeof(*file));
    *file = (struct host_file){.host = host,
                               .spec = files.instance,
                               .visit = files.volume,
                               .admission = files.disks,
                               .root = -1,
                               .stream = -1,
                               .aside = -1};
    return file;
}

static void file_free(struct host_file *file)
{
    close_fd(&file->root);
    close_fd(&file->stream);
    close_fd(&file->aside);
    stopped_disks_end(file->disks);
    host_job_end(&file->held);
    volume_visit_end(file->change);
    free(file->key);
    free(file->volume);
    free(file->relay);
    free(file);
}

/* Finds the volume, and the root directory if the container is running. */
static int find_root(struct host_file *file, struct error *err)
{
    free(file->volume);
    if (volumes__root(file->host, file->spec, &file->volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    file->root = open_running_root(file->host, file->spec, &file->pid);
    return STATUS_OK;
}

/* The host never mounts a virtual machine's disk. */
static int find_relay(struct host_file *file, const struct runtime *runtime, struct error *err)
{
    const int status = instances__status(file->host, file->spec, &file->pid);
    if (!instances__alive(status)) {
        return error_because(
            err, CAUSE_NOT_RUNNING, STATUS_FAILED_PRECONDITION,
            "Instance is not running: the files of a virtual machine are accessible only while it runs");
    }
    file->relay = runtime->find_file_relay(err);
    if (file->relay == NULL || volumes__root(file->host, file->spec, &file->volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    char *key = instances__key(file->spec->project, file->spec->name), *directory = runtime_directory(file->host, key);
    file->root = open(directory, O_PATH | O_DIRECTORY | O_CLOEXEC);
    const int reason = errno;
    free(directory);
    free(key);
    return file->root >= 0 ? STATUS_OK : error_errno(err, reason, "Failed to open the run-time directory");
}

static bool changes_files(struct file_pipes pipes)
{
    return pipes.aside != ASIDE_NONE || pipes.stream == STREAM_NONE;
}

/* The commands that have an `aside` change files for as long as a client wants, so they keep a stopped container from
 * being moved or started until the transfer ends. */
static int locate_files(struct host_file *file, struct file_pipes pipes, struct error *err)
{
    const bool holds = pipes.aside != ASIDE_NONE;
    if (file->visit != NULL) {
        file->volume = xstrdup(volume_visit_path(file->visit));
        return STATUS_OK;
    }
    int status = instances__check_spec(file->spec, err);
    if (status != STATUS_OK) {
        return status;
    }
    const struct runtime *runtime = runtime_find(file->host, file->spec->type, err);
    if (runtime == NULL) {
        return (int)err->code;
    }
    if (runtime->find_file_relay != NULL) {
        return find_relay(file, runtime, err);
    }
    if (changes_files(pipes)) {
        file->key = instances__key(file->spec->project, file->spec->name);
        if (volume_visit_begin(file->host, file->key, &file->change, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    status = find_root(file, err);
    if (status != STATUS_OK || file->root >= 0 || !holds) {
        return status;
    }
    if (instances__visit(file->host, file->spec, &file->held, err) != STATUS_OK) {
        return (int)err->code;
    }
    return find_root(file, err); /* the container may have started before the visit began */
}

/* ---- starting a command ---- */

static int open_stopped_root(const char *volume, int *root, struct error *err)
{
    const int flags = O_PATH | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC;
    covey_assert(volume != NULL);
    const int directory = open(volume, flags);
    if (directory < 0) {
        return error_errno(err, errno, "Failed to open the volume");
    }
    *root = openat(directory, "rootfs", flags);
    const int status =
        *root >= 0 ? STATUS_OK : error_errno(err, errno, "Failed to open the root directory of the instance");
    close(directory);
    return status;
}

/* Adds the disks that a stopped container would mount. */
static int open_stopped_disks(struct host_file *file, struct file_pipes pipes, json_t *request, struct error *err)
{
    const struct stopped_root root = {.host = file->host,
                                      .spec = file->spec,
                                      .volume = file->volume,
                                      .admission = file->admission,
                                      .writes = changes_files(pipes)};
    if (file->visit != NULL || file->root >= 0) {
        return STATUS_OK;
    }
    return stopped_disks_begin(&root, &file->disks, &file->root, request, err);
}

static int open_pipe(int *from, int *to, struct error *err)
{
    int ends[2];
    if (pipe2(ends, O_CLOEXEC) < 0) {
        return error_errno(err, errno, "Failed to create a pipe");
    }
    *from = ends[0];
    *to = ends[1];
    return STATUS_OK;
}

static int open_socket_pair(int *one, int *other, struct error *err)
{
    int ends[2];
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends) < 0) {
        return error_errno(err, errno, "Failed to create a socket");
    }
    *one = ends[0];
    *other = ends[1];
    return STATUS_OK;
}

/* The caller closes the descriptors in `theirs`, after a failure too. */
static int open_descriptors(struct host_file *file, struct file_pipes pipes, int theirs[FILE_FDS], struct error *err)
{
    theirs[FILE_FD_ROOT] = file->root;
    file->root = -1;
    if (theirs[FILE_FD_ROOT] < 0 && open_stopped_root(file->volume, &theirs[FILE_FD_ROOT], err) != STATUS_OK) {
        return (int)err->code;
    }
    if (pipes.stream == STREAM_NONE) {
        return STATUS_OK;
    }
    const int status = pipes.stream == STREAM_TO_HELPER ? open_pipe(&theirs[FILE_FD_STREAM], &file->stream, err)
                                                        : open_pipe(&file->stream, &theirs[FILE_FD_STREAM], err);
    if (status != STATUS_OK) {
        return status;
    }
    if (fcntl(file->stream, F_SETPIPE_SZ, TRANSFER_PIPE_BYTES) < 0) {
        log_debug("file.pipe", "errno=%d", errno); /* the default size works, but is slower */
    }
    /* A container's helper reports its changes on the socket that carries the requests. */
    if (pipes.aside == ASIDE_SOCKET || (pipes.aside == ASIDE_REQUESTS && file->relay == NULL)) {
        return open_socket_pair(&theirs[FILE_FD_ASIDE], &file->aside, err);
    }
    return pipes.aside == ASIDE_REQUESTS ? open_pipe(&theirs[FILE_FD_ASIDE], &file->aside, err) : STATUS_OK;
}

/* Takes `request`, which is NULL if the path could not be encoded. Returns NULL on failure. */
static struct host_file *begin_command(struct host *host, struct host_files files, json_t *request,
                                       struct file_pipes pipes, struct error *err)
{
    if (request == NULL) {
        error_set(err, STATUS_INVALID_ARGUMENT, "Path is not UTF-8");
        return NULL;
    }
    struct host_file *file = file_new(host, files);
    struct file_command command = {.request = request,
                                   .fds = {-1, -1, -1},
                                   .timeout_ms =
                                       pipes.stream == STREAM_NONE ? HELPER_QUICK_MS_MAX : HELPER_TRANSFER_MS_MAX};
    const bool opened = locate_files(file, pipes, err) == STATUS_OK &&
                        open_stopped_disks(file, pipes, request, err) == STATUS_OK &&
                        open_descriptors(file, pipes, command.fds, err) == STATUS_OK;
    command.program = file->relay != NULL ? file->relay : host_helper_path(host);
    command.volume = file->volume;
    if (pipes.aside == ASIDE_SOCKET && file->relay == NULL) {
        json_object_set_new(request, "reports_stalls", json_true());
    }
    const int status = opened ? file_helper__begin(host, &command, &file->helper, err) : (int)err->code;
    for (size_t i = 0; i < FILE_FDS; i++) {
        close_fd(&command.fds[i]);
    }
    json_decref(request);
    if (status != STATUS_OK) {
        file_free(file);
        return NULL;
    }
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
    if (host_file_end(file, err) != STATUS_OK) {
        return (int)err->code;
    }
    return error_set(err, STATUS_INTERNAL, "The file helper exited without a response");
}

int host_file_read(struct host *host, struct host_files files, const char *path, bool attributes_only,
                   struct host_file **out, struct host_file_info *info, int *fd, struct error *err)
{
    json_t *request = json_pack("{s:s, s:s, s:b}", "command", "read", "path", path, "attributes_only", attributes_only);
    *out = begin_command(host, files, request, (struct file_pipes){STREAM_FROM_HELPER, ASIDE_NONE}, err);
    if (*out == NULL) {
        return (int)err->code;
    }
    if (files.volume != NULL) {
        volume_visit_detach(files.volume);
    }
    stopped_disks_detach((*out)->disks);
    *fd = (*out)->stream;
    return read_head(*fd, info) ? STATUS_OK : end_without_header(*out, err);
}

/* ---- writing ---- */

int host_file_write(struct host *host, struct host_files files, const struct host_file_change *change,
                    struct host_file **out, struct error *err)
{
    /* The agent of a machine that was started by version 0.5 refuses this command, but would ignore the write mode. */
    const char *command = str_eq(change->write, "replace") ? "replace" : "write";
    json_t *request = json_pack("{s:s, s:s, s:s, s:s, s:I, s:I, s:I}", "command", command, "path", change->path, "type",
                                change->type, "write", change->write, "uid", (json_int_t)change->uid, "gid",
                                (json_int_t)change->gid, "mode", (json_int_t)change->mode);
    *out = begin_command(host, files, request, (struct file_pipes){STREAM_TO_HELPER, ASIDE_SOCKET}, err);
    return *out != NULL ? STATUS_OK : (int)err->code;
}

bool host_file_pass(int to, const void *data, size_t len)
{
    return worker__write(to, data, len) == 0;
}

bool host_file_put(struct host_file *file, const void *data, size_t len)
{
    return host_file_pass(file->stream, data, len);
}

bool host_file_rests(const struct host_file *file)
{
    return file->held != NULL;
}

static bool has_run_all_along(const struct host_file *file)
{
    int64_t pid = 0;
    return file->pid > 0 && instances__alive(instances__status(file->host, file->spec, &pid)) && pid == file->pid;
}

bool host_file_is_offline(const struct host_file *file)
{
    return file->visit != NULL || (file->relay == NULL && (file->held != NULL || !has_run_all_along(file)));
}

int host_file_pipe(const struct host_file *file)
{
    return file->stream;
}

/* ---- SFTP ---- */

int host_sftp_begin(struct host *host, struct host_files files, struct host_file **out, int *from, int *to,
                    struct error *err)
{
    struct host_file_info ready;
    json_t *request = json_pack("{s:s}", "command", "sftp");
    struct host_file *file =
        begin_command(host, files, request, (struct file_pipes){STREAM_FROM_HELPER, ASIDE_REQUESTS}, err);
    if (file == NULL) {
        return (int)err->code;
    }
    if (!read_head(file->stream, &ready)) {
        return end_without_header(file, err);
    }
    *from = file->stream;
    *to = fcntl(file->aside, F_DUPFD_CLOEXEC, 0);
    if (*to < 0) {
        error_errno(err, errno, "Failed to duplicate a descriptor");
        host_file_end(file, ERROR_IGNORED);
        return (int)err->code;
    }
    if (file->relay != NULL) { /* a pipe ends only when all its writers have closed it */
        close_fd(&file->aside);
    }
    *out = file;
    return STATUS_OK;
}

void host_sftp_close_requests(int to)
{
    (void)shutdown(to, SHUT_WR); /* fails for a pipe */
    close(to);
}

bool host_sftp_take_change(struct host_file *file)
{
    char notices[4096];
    bool changed = false;
    for (ssize_t count = sizeof notices; file->aside >= 0 && count == (ssize_t)sizeof notices;) {
        count = TEMP_FAILURE_RETRY(recv(file->aside, notices, sizeof notices, MSG_DONTWAIT));
        changed = changed || count > 0;
    }
    return changed;
}

static bool is_awaited(const struct host_file *file)
{
    const struct volume_visit *visit = file->visit != NULL ? file->visit : file->change;
    return (visit != NULL && volume_visit_is_awaited(visit)) || stopped_disks_are_awaited(file->disks);
}

bool host_sftp_delays_copy(const struct host_file *file)
{
    return file->held != NULL && host_job_delays_only_copies(file->held) && !is_awaited(file);
}

/* Another job may slip in between the two visits, and start the container or replace its root. */
int host_sftp_pause(struct host_file *file, struct error *err)
{
    AUTO(free_memory) char *root = xasprintf("%s/rootfs", file->volume);
    struct stat before, after;
    int64_t pid = 0;
    if (lstat(root, &before) < 0) {
        return error_errno(err, errno, "Failed to open the root directory of the instance");
    }
    host_job_end(&file->held);
    if (instances__visit(file->host, file->spec, &file->held, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool is_same = lstat(root, &after) == 0 && after.st_dev == before.st_dev && after.st_ino == before.st_ino;
    return is_same && !instances__alive(instances__status(file->host, file->spec, &pid))
               ? STATUS_OK
               : error_set(err, STATUS_UNAVAILABLE, "The instance was started or changed: connect again");
}

static bool instance_is_unchanged(const struct host_file *file)
{
    int64_t pid = 0;
    if (file->held) {
        return !host_job_is_wanted(file->held);
    }
    return instances__alive(instances__status(file->host, file->spec, &pid)) && pid == file->pid;
}

int host_sftp_check(const struct host_file *file, struct error *err)
{
    if (is_awaited(file)) {
        return error_set(err, STATUS_UNAVAILABLE, "Another operation needs the storage volume: connect again");
    }
    return file->visit != NULL || instance_is_unchanged(file)
               ? STATUS_OK
               : error_set(err, STATUS_UNAVAILABLE, "The instance was started or stopped: connect again");
}

/* ---- the end of a write ---- */

/* A helper that has created a directory, or has failed, no longer waits for the data. */
static bool is_stalled(struct host_file *file)
{
    char notices[64];
    const ssize_t count = recv(file->aside, notices, sizeof notices, MSG_DONTWAIT);
    if (count == 0 && file->ended_ms == 0) {
        file->ended_ms = time_mono_ms();
    }
    return count > 0 || (count == 0 && time_mono_ms() - file->ended_ms >= FILE_STALL_MS);
}

/* A scheduled snapshot or an update of replicas is no reason to fail a user's upload. */
int host_file_check_stall(struct host_file *file, struct error *err)
{
    if (file->relay != NULL || !is_stalled(file)) {
        return STATUS_OK;
    }
    const bool delays_job =
        file->held != NULL && host_job_is_wanted(file->held) && !host_job_delays_only_copies(file->held);
    if (!delays_job && !is_awaited(file)) {
        return STATUS_OK;
    }
    return error_set(
        err, STATUS_ABORTED,
        "The upload sent no data for %d seconds, and another operation needed the %s: write the file again",
        FILE_STALL_MS / 1000, file->visit != NULL ? "storage volume" : "instance");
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

/* Returns whether the helper has replied that the file is in place. */
static bool await_reply(const struct host_file *file)
{
    char reply = FILE_STALL_NOTICE;
    while (reply == FILE_STALL_NOTICE) {
        if (!file_helper__wait_for(file->helper, file->aside) || recv(file->aside, &reply, 1, MSG_DONTWAIT) != 1) {
            return false;
        }
    }
    return true;
}

bool host_file_commit(struct host_file *file)
{
    (void)host_file_pass(file->aside, "w", 1); /* fails only if the command has ended, and its result says why */
    close_fd(&file->stream);
    const bool visible = await_reply(file) && check_running(file, ERROR_IGNORED) == STATUS_OK;
    file->check_due = !visible;
    return visible;
}

int host_file_end(struct host_file *file, struct error *err)
{
    close_fd(&file->aside);
    close_fd(&file->stream);
    int status = file_helper__end(file->helper, err);
    if (status == STATUS_OK && file->check_due) {
        status = check_running(file, err);
    }
    file_free(file);
    return status;
}

int host_file_remove(struct host *host, struct host_files files, const char *path, bool *is_offline, struct error *err)
{
    json_t *request = json_pack("{s:s, s:s}", "command", "remove", "path", path);
    struct host_file *file = begin_command(host, files, request, (struct file_pipes){STREAM_NONE, ASIDE_NONE}, err);
    if (file == NULL) {
        return (int)err->code;
    }
    const int status = file_helper__end(file->helper, err);
    *is_offline = host_file_is_offline(file);
    file_free(file);
    return status;
}
