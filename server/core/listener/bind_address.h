/* Opens listening sockets for configured addresses. Thread: any; name resolution may take seconds. */
#ifndef COVEY_SERVER_LISTENER_BIND_ADDRESS_H
#define COVEY_SERVER_LISTENER_BIND_ADDRESS_H

struct bind_failure {
    char reason[400];
    bool in_use; /* the address is in use, perhaps by our own socket that is being replaced */
};

/* Listens on `address` (canonical "host:port"). A name may resolve to several members, so the first address that
 * belongs to this host is used. An address that `covering` ("" for none) also resolves to is preferred, because one
 * socket must then serve both. Every wildcard accepts IPv4 and IPv6, unless its socket is inherited.
 * Returns the socket, or -1 with `why` set. */
int bind_address(const char *address, const char *covering, struct bind_failure *why);
/* Whether the listening socket receives the connections to `address`, or to one address of its name. */
bool bind_covers(int fd, const char *address);

#endif
