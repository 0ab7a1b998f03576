/* covey file mount. sshfs does the mounting and speaks SFTP on its standard input and output, which are connected to
 * a stream to the server. The calling thread forwards responses, and a second thread forwards requests. */
#include "client/cli/commands/instances/file_mount.h"
#include "client/cli/commands/commands.h"
#include "client/cli/commands/instances/file_place.h"
#include "proto/rpc/data_field.h"

#include "covey/v1/instance.pb-c.h"
#include <errno.h>
#include <pthread.h>
#include <signal.h>
#include <spawn.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

enum { PIECE_BYTES = 256 << 10 };

struct sftp_link {
    struct covey_stream *stream;
    int socket; /* its other end is the SFTP client */
};

static void *forward_requests(void *ud)
{
    const struct sftp_link *link = ud;
    ProtobufCMessage *part = data_message_new(link->stream->method->input);
    ProtobufCBinaryData *content = data_field(part);
    content->data = xmalloc(PIECE_BYTES);
    for (bool more = true; more;) {
        ssize_t n = read(link->socket, content->data, PIECE_BYTES);
        content->len = n > 0 ? (size_t)n : 0;
        more = n > 0 ? rpc_send(link->stream->call, part, ERROR_IGNORED) == STATUS_OK : n < 0 && errno == EINTR;
    }
    free(content->data);
    free(part);
    rpc_half_close(link->stream->call); /* the SFTP client has left, so the server ends the stream */
    return NULL;
}

static int forward_responses(const struct sftp_link *link, struct error *err)
{
    ProtobufCMessage *message;
    int status;
    while ((status = client_stream_receive(link->stream, &message, err)) == STATUS_OK) {
        const ProtobufCBinaryData data = ((const Covey__V1__InstanceSftpResponse *)message)->data;
        for (size_t done = 0; done < data.len;) {
            ssize_t n = send(link->socket, data.data + done, data.len - done, MSG_NOSIGNAL);
            if (n < 0 && errno != EINTR) { /* the SFTP client has left */
                rpc_cancel(link->stream->call);
                return STATUS_OK;
            }
            done += n > 0 ? (size_t)n : 0;
        }
    }
    return status == STATUS_OUT_OF_RANGE ? client_stream_status(link->stream, err) : status;
}

int sftp_stream_forward(struct covey_stream *stream, int socket, struct error *err)
{
    struct sftp_link link = {stream, socket};
    pthread_t thread;
    if (pthread_create(&thread, NULL, forward_requests, &link) != 0) {
        shutdown(socket, SHUT_RDWR);
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "Failed to start a thread");
    }
    const int status = forward_responses(&link, err);
    shutdown(socket, SHUT_RDWR);
    pthread_join(thread, NULL);
    return status;
}

int sftp_stream_open(const struct sftp_target *target, struct covey_stream **stream, struct error *err)
{
    ProtobufCMessage *ready = NULL;
    if (client_stream_open(target->client, target->method, NULL, -1, stream, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = client_stream_send(*stream, json_deep_copy(target->request), err);
    if (status == STATUS_OK) {
        status = client_stream_receive(*stream, &ready, err);
    }
    if (status == STATUS_OUT_OF_RANGE) {
        status = client_stream_status(*stream, err);
    }
    if (status != STATUS_OK) {
        covey_stream_free(*stream);
        *stream = NULL;
    }
    return status;
}

static int start_sshfs(const char *path, const char *target, int socket, pid_t *pid, struct error *err)
{
    char *source = xasprintf(":%s", path);
    const char *const argv[] = {"sshfs", "-o", "passive", source, target, NULL};
    posix_spawn_file_actions_t actions;
    posix_spawnattr_t attributes;
    sigset_t none; /* this program blocks signals, but sshfs needs them to unmount */
    sigemptyset(&none);
    posix_spawnattr_init(&attributes);
    posix_spawnattr_setsigmask(&attributes, &none);
    posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETSIGMASK);
    posix_spawn_file_actions_init(&actions);
    posix_spawn_file_actions_adddup2(&actions, socket, STDIN_FILENO);
    posix_spawn_file_actions_adddup2(&actions, socket, STDOUT_FILENO);
    int failed = posix_spawnp(pid, argv[0], &actions, &attributes, (char *const *)argv, environ);
    posix_spawn_file_actions_destroy(&actions);
    posix_spawnattr_destroy(&attributes);
    free(source);
    return failed == 0        ? STATUS_OK
           : failed == ENOENT ? error_set(err, STATUS_FAILED_PRECONDITION, "sshfs is needed to mount files")
                              : error_errno(err, failed, "Failed to run sshfs");
}

/* Returns when the directory is unmounted, or when the server ends the session. */
static int mount_with_sshfs(struct covey_stream *stream, const char *path, const char *target, struct error *err)
{
    int ends[2], ended = 0;
    pid_t pid = -1;
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends) < 0) {
        return error_errno(err, errno, "Failed to create a socket");
    }
    int status = start_sshfs(path, target, ends[1], &pid, err);
    close(ends[1]);
    if (status == STATUS_OK) {
        status = sftp_stream_forward(stream, ends[0], err);
    }
    close(ends[0]); /* this ends sshfs */
    while (pid > 0 && waitpid(pid, &ended, 0) < 0 && errno == EINTR) {
    }
    if (status == STATUS_OK && WIFEXITED(ended) && WEXITSTATUS(ended) != 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "sshfs exited with code %d", WEXITSTATUS(ended));
    }
    return status;
}

static int check_mount_arguments(const struct cli *cli, struct error *err)
{
    const bool listens = cli->argc == 1;
    if (!listens && cli_flag(cli, "listen") != NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Target path and --listen flag cannot be used together");
    }
    if (!listens && (cli_switch(cli, "no-auth") || cli_flag(cli, "auth-user") != NULL)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "--no-auth and --auth-user cannot be used with a target path");
    }
    if (listens && strchr(cli->argv[0], '/') != NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "%s path cannot be used in SSH SFTP listener mode",
                         cli->pool != NULL ? "Volume" : "Instance");
    }
    return STATUS_OK;
}

static int mount_or_listen(struct cli *cli, const struct file_place *place, struct error *err)
{
    struct covey_stream *stream = NULL;
    json_t *request = file_request(cli, place, NULL, err);
    if (request == NULL) {
        return (int)err->code;
    }
    const struct sftp_target target = {place->client, file_method_name(cli, FILE_SERVE), request};
    int status = sftp_stream_open(&target, &stream, err); /* a listener also reports a missing instance at once */
    if (status == STATUS_OK && cli->argc > 1) {
        status = mount_with_sshfs(stream, place->path, cli->argv[1], err);
    }
    covey_stream_free(stream);
    if (status == STATUS_OK && cli->argc == 1) {
        status = sftp_listen(cli, &target, err);
    }
    json_decref(request);
    return status;
}

int run_file_mount(struct cli *cli, struct error *err)
{
    struct file_place place;
    if (check_mount_arguments(cli, err) != STATUS_OK) {
        return (int)err->code;
    }
    char *arg = xasprintf("%s/", cli->argv[0]);
    int status = file_place_parse(cli, arg, &place, err);
    free(arg);
    if (status == STATUS_OK) {
        status = mount_or_listen(cli, &place, err);
    }
    file_place_clear(&place);
    return status;
}
