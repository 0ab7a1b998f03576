/* Identifies the peer of a connection: a local user, a TLS client, or a process in a container. Runs on the server's
 * thread. */
#include "http.h"
#include "request.h"
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/nsfs.h>
#include <pwd.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

enum { USER_NAME_BYTES = 4096, PROCESS_NAME_BYTES = 64, NAMESPACES_DEEP_MAX = 33 /* the kernel allows 32 */ };

static void peer_user(struct peer *peer, const struct ucred *cred)
{
    static thread_local uid_t last_uid; /* one cached name is enough, because the user is nearly always the same */
    static thread_local char last_name[FINGERPRINT_SIZE];
    if (last_name[0] == '\0' || last_uid != cred->uid) {
        struct passwd entry, *found = NULL;
        char text[USER_NAME_BYTES];
        bool named = getpwuid_r(cred->uid, &entry, text, sizeof(text), &found) == 0 && found != NULL &&
                     strlen(found->pw_name) < sizeof(last_name);
        for (const char *p = named ? found->pw_name : ""; *p != '\0'; p++)
            named = named && *p > ' ' && *p < 0x7f; /* the name is sent as a header value */
        if (named)
            snprintf(last_name, sizeof(last_name), "%s", found->pw_name);
        else
            snprintf(last_name, sizeof(last_name), "%u", (unsigned)cred->uid);
        last_uid = cred->uid;
    }
    memcpy(peer->user, last_name, sizeof(peer->user));
}

/* Returns a nonzero key for the source: an IPv4 address, or the prefix of an IPv6 address, since one client controls a
 * whole prefix. */
static uint64_t source_of(const struct sockaddr *addr)
{
    uint32_t words[4] = {0};
    if (addr != NULL && addr->sa_family == AF_INET) {
        words[0] = ((const struct sockaddr_in *)addr)->sin_addr.s_addr;
    } else if (addr != NULL && addr->sa_family == AF_INET6) {
        const struct in6_addr *in6 = &((const struct sockaddr_in6 *)addr)->sin6_addr;
        memcpy(words, in6, sizeof(words));
        if (IN6_IS_ADDR_V4MAPPED(in6))
            words[0] = words[3];
    }
    return ((uint64_t)words[0] << 32 | words[1]) + 1;
}

static void peer_address(struct peer *peer, const struct sockaddr *addr)
{
    char text[INET6_ADDRSTRLEN] = "";
    if (addr != NULL && addr->sa_family == AF_INET) {
        const struct sockaddr_in *in = (const struct sockaddr_in *)addr;
        inet_ntop(AF_INET, &in->sin_addr, text, sizeof(text));
        snprintf(peer->address, sizeof(peer->address), "%s:%u", text, ntohs(in->sin_port));
    } else if (addr != NULL && addr->sa_family == AF_INET6) {
        const struct sockaddr_in6 *in = (const struct sockaddr_in6 *)addr;
        inet_ntop(AF_INET6, &in->sin6_addr, text, sizeof(text));
        snprintf(peer->address, sizeof(peer->address), "[%s]:%u", text, ntohs(in->sin6_port));
    }
}

/* Returns the process's outermost PID namespace below the gateway's, which is its container's at any nesting depth.
 * Returns 0 if the process has exited or is not in a container. */
static uint64_t guest_namespace(pid_t pid)
{
    char path[64];
    struct stat own, here = {0};
    snprintf(path, sizeof(path), "/proc/%d/ns/pid", (int)pid);
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    bool found = false;
    if (stat("/proc/self/ns/pid", &own) != 0 || fd < 0 || fstat(fd, &here) != 0 || here.st_ino == own.st_ino) {
        if (fd >= 0)
            close(fd);
        return 0;
    }
    for (int i = 0; i < NAMESPACES_DEEP_MAX && !found; i++) {
        struct stat above;
        int parent = ioctl(fd, NS_GET_PARENT);
        close(fd);
        fd = parent;
        if (parent < 0 || fstat(parent, &above) != 0)
            break;
        found = above.st_ino == own.st_ino;
        if (!found)
            here = above;
    }
    if (fd >= 0)
        close(fd);
    return found ? here.st_ino : 0;
}

static void local_peer(struct peer *peer, struct MHD_Connection *connection)
{
    const union MHD_ConnectionInfo *info = MHD_get_connection_info(connection, MHD_CONNECTION_INFO_CONNECTION_FD);
    struct ucred cred = {.pid = 0, .uid = (uid_t)-1};
    socklen_t len = sizeof(cred);
    peer->fd = info->connect_fd;
    bool known = getsockopt(peer->fd, SOL_SOCKET, SO_PEERCRED, &cred, &len) == 0;
    if (peer->kind == PEER_GUEST) {
        peer->uid = cred.uid;
        peer->source = known && cred.pid > 0 ? guest_namespace(cred.pid) : 0;
        if (known && peer->source == 0 && cred.uid == 0) { /* each machine has its own limit of connections */
            peer->host_pid = cred.pid;
            peer->source = (uint64_t)cred.pid << 32; /* the inode of a namespace has 32 bits */
        }
        snprintf(peer->address, sizeof(peer->address), "@devlxd");
        return;
    }
    if (known)
        peer_user(peer, &cred);
    else
        snprintf(peer->user, sizeof(peer->user), "unknown");
    snprintf(peer->address, sizeof(peer->address), "@");
}

bool peer_is_local_incus(const struct peer *peer)
{
    char path[64];
    struct buf name = {0};
    struct ucred cred = {0};
    socklen_t len = sizeof(cred);
    if (peer->kind != PEER_LOCAL || getsockopt(peer->fd, SOL_SOCKET, SO_PEERCRED, &cred, &len) != 0) {
        return false;
    }
    snprintf(path, sizeof(path), "/proc/%d/comm", (int)cred.pid);
    const bool is_incus =
        file_read(path, PROCESS_NAME_BYTES, &name, ERROR_IGNORED) == STATUS_OK && str_eq(name.data, "incus\n");
    buf_free(&name);
    return is_incus;
}

struct peer *peer_open(struct MHD_Connection *connection, enum peer_kind kind)
{
    struct peer *peer = xcalloc(1, sizeof(*peer));
    peer->kind = kind;
    peer->tls = kind == PEER_STRANGER;
    if (!peer->tls) {
        local_peer(peer, connection);
        return peer;
    }
    const union MHD_ConnectionInfo *info = MHD_get_connection_info(connection, MHD_CONNECTION_INFO_CLIENT_ADDRESS);
    peer_address(peer, info != NULL ? info->client_addr : NULL);
    peer->source = source_of(info != NULL ? info->client_addr : NULL);
    certificates_request(connection);
    records_start(connection, peer);
    return peer;
}

void peer_close(struct peer *peer)
{
    free(peer->cert_base64);
    free(peer->guest_project);
    free(peer->authorization);
    free(peer->guest_name);
    free(peer->room);
    buf_free(&peer->held);
    free(peer);
}
