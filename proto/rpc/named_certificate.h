/* A second certificate of a TLS server, which clients select by SNI. Any thread. */
#ifndef COVEY_RPC_NAMED_CERTIFICATE_H
#define COVEY_RPC_NAMED_CERTIFICATE_H

struct rpc_server;

/* `pem` has the chain and its key, and is copied; NULL removes the certificate. Names that the server's own certificate
 * also has still select that one. */
void rpc_server_set_named(struct rpc_server *server, const char *pem);

#endif
