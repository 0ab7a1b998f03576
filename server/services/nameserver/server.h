/* The DNS server's sockets and their thread, which never blocks. */
#ifndef COVEY_SERVER_SERVICES_NAMESERVER_SERVER_H
#define COVEY_SERVER_SERVICES_NAMESERVER_SERVER_H

#include "proto/core/core.h"

struct dns_server;

/* Listens on UDP and TCP at a canonical address. *in_use says whether a failure was due to another socket. */
struct dns_server *dns_server_start(const char *address, bool *in_use, struct error *err);
/* An eventfd that makes the server look at the current copies of the zones. */
int dns_server_wake_fd(const struct dns_server *server);
/* Closes all sockets and waits for the thread. NULL is fine. */
void dns_server_stop(struct dns_server *server);

#endif
