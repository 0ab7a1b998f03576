/* Shared by the load generators: member addresses, TLS connections with a client certificate, latencies and the JSON
 * report. Single-threaded. Any error prints a message and exits with 2. */
#ifndef COVEY_BENCH_LOAD_H
#define COVEY_BENCH_LOAD_H

#include <netinet/in.h>
#include <openssl/ssl.h>
#include <stdint.h>

enum {
    LOAD_ADDRESSES_MAX = 16,
    LOAD_OUTSTANDING_MAX = 1024,
    LOAD_STALL_MS_MAX = 30000, /* no progress on any connection for so long ends the run */
};

int64_t load_now_ns(void);

/* Reads H:P[,H:P…], IPv4 only; returns the count. `list` is changed. */
int load_addresses(char *list, struct sockaddr_in addresses[LOAD_ADDRESSES_MAX]);

/* For connections with the certificate BASE.crt and BASE.key, or none for NULL. The server's is not verified here. */
SSL_CTX *load_tls(const char *base);
/* Connects and completes the handshake, and then makes the socket non-blocking. Returns NULL on failure. */
SSL *load_connect(SSL_CTX *tls, const struct sockaddr_in *address);
void load_close(SSL *ssl); /* with its socket */

/* The measurement runs from load_begin() to load_report(). load_answered() counts a successful request that began at
 * `started_ns`. */
void load_begin(void);
void load_answered(int64_t started_ns);
/* Prints requests, errors, seconds, rate, latencies and this program's CPU time per request. Returns the exit code. */
int load_report(int64_t errors);

#endif
