/* See loopback_check.h. Debian's installer gives the host's own name the address 127.0.1.1 in /etc/hosts. */
#include "loopback_check.h"

#include "server/agent/system/conditions.h"
#include "server/core/base/view.h"
#include "server/core/listener/listener.h"
#include "server/model/advice.h"
#include "server/model/known_hosts.h"

#include <arpa/inet.h>
#include <netdb.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* The host of a canonical address, without brackets. */
static const char *host_of(const char *address, struct arena *arena)
{
    const char *colon = strrchr(address, ':');
    const size_t brackets = address[0] == '[' ? 1 : 0;
    return colon != NULL ? arena_strndup(arena, address + brackets, (size_t)(colon - address) - 2 * brackets) : "";
}

static bool is_ip(const char *host)
{
    struct in_addr ip;
    return strchr(host, ':') != NULL || inet_pton(AF_INET, host, &ip) == 1;
}

static bool is_loopback(const char *ip)
{
    return is_ip(ip) && (str_prefix(ip, "127.") || str_eq(ip, "::1") || str_prefix(ip, "::ffff:127."));
}

/* The members of a cluster on one machine reach each other there. */
static bool has_local_peer(const struct view *view, uint64_t self, struct arena *arena)
{
    bool found = false;
    for (size_t i = 0; i < view->message->n_members && !found; i++) {
        const char *host = host_of(view->message->members[i]->address, arena);
        char *ips = known_hosts_get(host);
        found = view->message->members[i]->id != self &&
                is_loopback(ips != NULL ? arena_strndup(arena, ips, strcspn(ips, " ")) : host);
        free(ips);
    }
    return found;
}

/* Returns the address of a socket on this port if all such sockets are on loopback addresses, and otherwise NULL. The
 * sockets are the evidence, because they stay as they are when the name is corrected. */
static const char *find_loopback_socket(const char *port, struct arena *arena)
{
    const char *loopback = NULL;
    bool is_reachable = false;
    int fds[2];
    listener_keep(fds);
    for (size_t i = 0; i < countof(fds); i++) {
        struct sockaddr_storage own;
        socklen_t size = sizeof own;
        char ip[NI_MAXHOST], service[NI_MAXSERV];
        if (fds[i] < 0) {
            continue;
        }
        if (getsockname(fds[i], (struct sockaddr *)&own, &size) == 0 &&
            getnameinfo((struct sockaddr *)&own, size, ip, sizeof ip, service, sizeof service,
                        NI_NUMERICHOST | NI_NUMERICSERV) == 0 &&
            str_eq(service, port)) {
            is_reachable = is_reachable || !is_loopback(ip);
            loopback = arena_strdup(arena, ip);
        }
        close(fds[i]);
    }
    return is_reachable ? NULL : loopback;
}

void check_loopback(struct arena *arena)
{
    struct condition condition = {.kind = WARNING_ADDRESS_UNAVAILABLE, .part = "loopback"};
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *self = view_member_by_id(view, daemon_id(the_daemon));
    const char *name = self != NULL && daemon_clustered(the_daemon) ? host_of(self->address, arena) : NULL;
    const char *ip = NULL;
    if (name != NULL && !is_ip(name) && !str_eq(name, "localhost") && !has_local_peer(view, self->id, arena)) {
        ip = find_loopback_socket(strrchr(self->address, ':') + 1, arena);
    }
    if (ip != NULL) {
        condition.cause = arena_printf(
            arena, "No other host can connect to this member, because it has resolved its name %s to %s.", name, ip);
        condition.advice = advise(
            arena, "In /etc/hosts on %s, give %s the host's real address, and run \"systemctl restart covey\" there.",
            self->name, name);
        condition_set(&condition);
    } else {
        condition_clear(&condition);
    }
    view_unref(view);
}
