/* One TCP connection of the server. It handles one query at a time. Runs on the server's thread. */
#ifndef COVEY_SERVER_SERVICES_NAMESERVER_TCP_H
#define COVEY_SERVER_SERVICES_NAMESERVER_TCP_H

#include "request.h"

#include <poll.h>

struct dns_connection;

/* Takes a nonblocking socket. */
struct dns_connection *connection_create(int fd, const struct sockaddr_storage *from, const struct server_pass *pass);
struct pollfd connection_poll(const struct dns_connection *connection);
/* Does what is possible without blocking. Returns false if the connection must be destroyed. */
bool connection_run(struct dns_connection *connection, short events, struct server_pass *pass);
/* Whether a peer is being served on it. */
bool connection_serves_peer(const struct dns_connection *connection);
void connection_destroy(struct dns_connection *connection);

#endif
