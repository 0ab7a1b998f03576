/* The daemon's local socket: checks who may connect, and keeps one grpc_server per user. One thread accepts
 * connections; a connection that fails the check is refused. */
#include "rpc_private.h"

#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <grpc/grpc_posix.h>
#include <poll.h>
#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/socket.h>
#include <unistd.h>

enum { GROUPS_MAX = 1024, ACCEPT_PAUSE_MS = 100 };

static bool user_name(uid_t uid, gid_t *gid, char *name, size_t size)
{
    struct passwd entry, *found = NULL;
    char text[8192];
    if (getpwuid_r(uid, &entry, text, sizeof(text), &found) != 0 || found == NULL)
        return false;
    *gid = entry.pw_gid;
    snprintf(name, size, "%s", entry.pw_name);
    return true;
}

/* Root, the daemon's own user, and members of the socket's group. */
static bool peer_allowed(const struct rpc_server *server, const struct ucred *peer, char *name, size_t size)
{
    gid_t gid = peer->gid;
    bool known = user_name(peer->uid, &gid, name, size);
    if (!known)
        snprintf(name, size, "uid-%u", (unsigned)peer->uid);
    if (peer->uid == 0 || peer->uid == geteuid())
        return true;
    if (server->group < 0)
        return false;
    if ((int64_t)peer->gid == server->group)
        return true;
    if (!known)
        return false;
    int count = GROUPS_MAX;
    gid_t *groups = xcalloc(GROUPS_MAX, sizeof(*groups));
    bool member = false;
    if (getgrouplist(name, gid, groups, &count) >= 0) {
        for (int i = 0; i < count; i++)
            member = member || (int64_t)groups[i] == server->group;
    } else {
        log_warn("rpc.peer", "user=%s text=\"in more than %d groups: refused\"", name, GROUPS_MAX);
    }
    free(groups);
    return member;
}

/* gRPC cannot trace a call to its connection, so each user gets a separate grpc_server, which identifies the caller. */
static struct endpoint *endpoint_of(struct rpc_server *server, uid_t uid, const char *name)
{
    pthread_mutex_lock(&server->lock);
    bool shared = false;
    struct endpoint *endpoint = server->endpoints;
    while (endpoint != NULL && (endpoint->shared || endpoint->uid != uid))
        endpoint = endpoint->next;
    if (endpoint == NULL && server->endpoint_count >= RPC_UNIX_USERS_MAX) {
        shared = true;
        for (endpoint = server->endpoints; endpoint != NULL && !endpoint->shared;)
            endpoint = endpoint->next;
    }
    pthread_mutex_unlock(&server->lock);
    if (endpoint != NULL)
        return endpoint;
    endpoint = server__endpoint_new(server, true); /* only this thread adds endpoints */
    endpoint->uid = uid;
    endpoint->shared = shared;
    snprintf(endpoint->username, sizeof(endpoint->username), "%s", shared ? "uid-many" : name);
    server__endpoint_start(endpoint);
    pthread_mutex_lock(&server->lock);
    endpoint->next = server->endpoints;
    server->endpoints = endpoint;
    server->endpoint_count++;
    pthread_mutex_unlock(&server->lock);
    return endpoint;
}

static void accept_one(struct rpc_server *server)
{
    int fd = accept4(server->listen_fd, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
    struct ucred peer;
    socklen_t size = sizeof(peer);
    char name[FINGERPRINT_SIZE];

    if (fd < 0) {
        if (errno == EMFILE || errno == ENFILE || errno == ENOBUFS || errno == ENOMEM) {
            log_warn("rpc.accept", "path=%s error=\"%m\"", server->path);
            struct pollfd stop = {server->stop_fd, POLLIN, 0};
            poll(&stop, 1, ACCEPT_PAUSE_MS); /* the connection is still pending: avoid a busy loop */
        }
        return;
    }
    if (getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &peer, &size) != 0 ||
        !peer_allowed(server, &peer, name, sizeof(name))) {
        log_info("rpc.refused", "path=%s uid=%u", server->path, (unsigned)peer.uid);
        close(fd);
        return;
    }
    grpc_server_add_channel_from_fd(endpoint_of(server, peer.uid, name)->server, fd, server->insecure); /* takes fd */
}

static void *accept_main(void *arg)
{
    struct rpc_server *server = arg;
    struct pollfd fds[2] = {{server->listen_fd, POLLIN, 0}, {server->stop_fd, POLLIN, 0}};

    for (;;) {
        int n = poll(fds, 2, -1);
        if (n < 0 && errno != EINTR)
            core_panic(__FILE__, __LINE__, "poll: %m");
        if (n > 0 && fds[1].revents != 0)
            return NULL;
        if (n > 0 && fds[0].revents != 0)
            accept_one(server);
    }
}

struct rpc_server *rpc_server_listen_unix(const char *path, int64_t group, struct error *err)
{
    struct rpc_server *server = server__new();

    server->listen_fd = inherited_socket(path);
    server->path = server->listen_fd < 0 || inherited_count() == 0 ? xstrdup(path) : NULL;
    if (server->listen_fd < 0 && (server->listen_fd = local_listen(path, 0660, group, 0, err)) < 0) {
        free(server->path);
        server->path = NULL; /* the socket file belongs to another server */
        rpc_server_destroy(server, 0);
        return NULL;
    }
    server->group = group;
    server->insecure = grpc_insecure_server_credentials_create();
    server->stop_fd = eventfd(0, EFD_CLOEXEC);
    if (server->stop_fd < 0 || pthread_create(&server->accept_thread, NULL, accept_main, server) != 0) {
        error_set(err, STATUS_INTERNAL, "cannot start the accept thread: %m");
        if (server->stop_fd >= 0)
            close(server->stop_fd);
        server->stop_fd = -1;
        rpc_server_destroy(server, 0);
        return NULL;
    }
    pthread_setname_np(server->accept_thread, "rpc-accept");
    return server;
}

int rpc_server_keep(struct rpc_server *server)
{
    free(server->path);
    server->path = NULL;
    return fcntl(server->listen_fd, F_DUPFD_CLOEXEC, 0);
}
