/* See load.h. */
#include "load.h"

#include <arpa/inet.h>
#include <err.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <openssl/err.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

enum { SAMPLES_MAX = 8 << 20, CONNECT_SECONDS_MAX = 10 };

static struct {
    int64_t started_ns, started_cpu_ns;
    int64_t requests;
    uint32_t *latency_us;
    size_t samples;
} load;

static int64_t read_clock(clockid_t clock)
{
    struct timespec ts;
    clock_gettime(clock, &ts);
    return (int64_t)ts.tv_sec * 1000000000 + ts.tv_nsec;
}

int64_t load_now_ns(void)
{
    return read_clock(CLOCK_MONOTONIC);
}

int load_addresses(char *list, struct sockaddr_in addresses[LOAD_ADDRESSES_MAX])
{
    int count = 0;
    for (char *rest = list, *one; (one = strsep(&rest, ","));) {
        char *colon = strrchr(one, ':');
        if (!colon || count == LOAD_ADDRESSES_MAX)
            errx(2, "--address H:P[,H:P...], at most %d", LOAD_ADDRESSES_MAX);
        *colon = 0;
        struct sockaddr_in *address = &addresses[count++];
        long port = strtol(colon + 1, NULL, 10);
        if (port < 1 || port > 65535 || inet_pton(AF_INET, one, &address->sin_addr) != 1)
            errx(2, "--address needs IPv4 addresses with ports");
        address->sin_family = AF_INET;
        address->sin_port = htons((uint16_t)port);
    }
    return count;
}

SSL_CTX *load_tls(const char *base)
{
    char file[4096];
    SSL_CTX *tls = SSL_CTX_new(TLS_client_method());
    if (!tls)
        errx(2, "out of resources");
    if (base) {
        snprintf(file, sizeof file, "%s.crt", base);
        if (SSL_CTX_use_certificate_file(tls, file, SSL_FILETYPE_PEM) != 1)
            errx(2, "cannot load the certificate %s", file);
        snprintf(file, sizeof file, "%s.key", base);
        if (SSL_CTX_use_PrivateKey_file(tls, file, SSL_FILETYPE_PEM) != 1)
            errx(2, "cannot load the key %s", file);
    }
    SSL_CTX_set_mode(tls, SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
    SSL_CTX_set_read_ahead(tls, 1); /* a record and its header in one system call */
    return tls;
}

SSL *load_connect(SSL_CTX *tls, const struct sockaddr_in *address)
{
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0)
        err(2, "socket");
    struct timeval limit = {.tv_sec = CONNECT_SECONDS_MAX};
    int one = 1;
    setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &limit, sizeof limit);
    setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &limit, sizeof limit);
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
    if (connect(fd, (const struct sockaddr *)address, sizeof *address)) {
        close(fd);
        return NULL;
    }
    SSL *ssl = SSL_new(tls);
    if (!ssl || !SSL_set_fd(ssl, fd))
        errx(2, "SSL_new");
    if (SSL_connect(ssl) != 1) {
        load_close(ssl);
        ERR_clear_error();
        return NULL;
    }
    if (fcntl(fd, F_SETFL, O_NONBLOCK))
        err(2, "fcntl");
    return ssl;
}

void load_close(SSL *ssl)
{
    int fd = SSL_get_fd(ssl);
    SSL_free(ssl);
    close(fd);
}

void load_begin(void)
{
    load.latency_us = malloc(SAMPLES_MAX * sizeof *load.latency_us);
    if (!load.latency_us)
        errx(2, "out of memory");
    load.started_cpu_ns = read_clock(CLOCK_PROCESS_CPUTIME_ID);
    load.started_ns = load_now_ns();
}

void load_answered(int64_t started_ns)
{
    load.requests++;
    if (load.samples < SAMPLES_MAX)
        load.latency_us[load.samples++] = (uint32_t)((load_now_ns() - started_ns) / 1000);
}

static int compare(const void *a, const void *b)
{
    uint32_t left = *(const uint32_t *)a, right = *(const uint32_t *)b;
    return (left > right) - (left < right);
}

static double percentile_ms(double share)
{
    return load.samples ? load.latency_us[(size_t)((double)(load.samples - 1) * share)] / 1000.0 : 0;
}

int load_report(int64_t errors)
{
    double seconds = (double)(load_now_ns() - load.started_ns) / 1e9;
    double cpu_us = (double)(read_clock(CLOCK_PROCESS_CPUTIME_ID) - load.started_cpu_ns) / 1e3;
    qsort(load.latency_us, load.samples, sizeof *load.latency_us, compare);
    printf("{\"requests\": %lld, \"errors\": %lld, \"seconds\": %.2f, \"per_second\": %.1f, \"p50_ms\": %.3f, "
           "\"p99_ms\": %.3f, \"max_ms\": %.3f, \"cpu_us\": %.2f}\n",
           (long long)load.requests, (long long)errors, seconds, (double)load.requests / seconds, percentile_ms(0.5),
           percentile_ms(0.99), percentile_ms(1), load.requests ? cpu_us / (double)load.requests : 0);
    free(load.latency_us);
    return load.requests ? 0 : 1;
}
