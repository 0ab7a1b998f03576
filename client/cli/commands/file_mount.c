/* file mount: all files of an instance in a folder of this machine. sshfs does the mounting and speaks SFTP over its standard
 * input and output, which are a stream to the instance. Threads: main passes on answers, one beside it requests. */
#include "client/cli/commands/commands.h"
#include "client/cli/core/remote.h"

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

struct mount {
    struct covey_stream *stream;
    int socket; /* the other end is sshfs's input and output */
};

static void *pass_requests(void *ud)
{
    const struct mount *mount = ud;
    Covey__V1__InstanceSftpRequest part = COVEY__V1__INSTANCE_SFTP_REQUEST__INIT;
    part.data.data = xmalloc(PIECE_BYTES);
    for (bool more = true; more;) {
        ssize_t n = read(mount->socket, part.data.data, PIECE_BYTES);
        part.data.len = n > 0 ? (size_t)n : 0;
        more = n > 0 ? rpc_send(mount->stream->call, &part.base, ERROR_IGNORED) == STATUS_OK : n < 0 && errno == EINTR;
    }
    free(part.data.data);
    rpc_half_close(mount->stream->call); /* it is unmounted: the instance ends the stream */
    return NULL;
}

static int pass_answers(const struct mount *mount, struct error *err)
{
    ProtobufCMessage *message;
    int status;
    while ((status = client_stream_receive(mount->stream, &message, err)) == STATUS_OK) {
        const ProtobufCBinaryData data = ((const Covey__V1__InstanceSftpResponse *)message)->data;
        for (size_t done = 0; done < data.len;) {
            ssize_t n = send(mount->socket, data.data + done, data.len - done, MSG_NOSIGNAL);
            if (n < 0 && errno != EINTR) {
                return STATUS_OK; /* it is unmounted */
            }
            done += n > 0 ? (size_t)n : 0;
        }
    }
    return status == STATUS_OUT_OF_RANGE ? rpc_status(mount->stream->call, err) : status;
}

static int start_sshfs(const char *path, const char *target, int socket, pid_t *pid, struct error *err)
{
    char *source = xasprintf(":%s", path);
    const char *const argv[] = {"sshfs", "-o", "passive", source, target, NULL};
    posix_spawn_file_actions_t actions;
    posix_spawnattr_t attributes;
    sigset_t none; /* ours are blocked for the thread that handles them; sshfs unmounts when it gets one */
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

/* Until it is unmounted, or the instance is started or stopped. */
static int serve(struct mount *mount, const char *path, const char *target, struct error *err)
{
    int ends[2], ended = 0;
    pid_t pid = -1;
    pthread_t thread;
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends) < 0) {
        return error_errno(err, errno, "Failed to make a socket");
    }
    mount->socket = ends[0];
    int status = start_sshfs(path, target, ends[1], &pid, err);
    close(ends[1]);
    if (status == STATUS_OK && pthread_create(&thread, NULL, pass_requests, mount) != 0) {
        kill(pid, SIGTERM);
        status = error_set(err, STATUS_RESOURCE_EXHAUSTED, "cannot start a thread");
    } else if (status == STATUS_OK) {
        status = pass_answers(mount, err);
        shutdown(ends[0], SHUT_RDWR); /* sshfs ends by that */
        pthread_join(thread, NULL);
    }
    close(ends[0]);
    while (pid > 0 && waitpid(pid, &ended, 0) < 0 && errno == EINTR) {
    }
    if (status == STATUS_OK && WIFEXITED(ended) && WEXITSTATUS(ended) != 0) {
        status = error_set(err, STATUS_FAILED_PRECONDITION, "sshfs ended with exit code %d", WEXITSTATUS(ended));
    }
    return status;
}

int run_file_mount(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    struct mount mount = {0};
    ProtobufCMessage *ready;
    char *name, *instance = xstrdup(cli->argv[0]), *slash = strchr(instance, '/');
    const char *path = slash != NULL ? cli->argv[0] + (slash - instance) : "/";
    if (slash != NULL) {
        *slash = '\0';
    }
    int status = cli_resolve(cli, instance, &client, &name, err);
    free(instance);
    if (status != STATUS_OK) {
        return status;
    }
    status = client_stream_open(client, "Instances/ServeInstanceFiles", NULL, -1, &mount.stream, err);
    if (status == STATUS_OK) {
        json_t *first = json_pack("{s:s, s:s}", "name", name, "project", cli_project(cli, client));
        status = client_stream_send(mount.stream, first, err);
        status = status == STATUS_OK ? client_stream_receive(mount.stream, &ready, err) : status;
        status = status == STATUS_OUT_OF_RANGE ? rpc_status(mount.stream->call, err) : status;
        status = status == STATUS_OK ? serve(&mount, path, cli->argv[1], err) : status;
        covey_stream_free(mount.stream);
    }
    free(name);
    return status;
}
