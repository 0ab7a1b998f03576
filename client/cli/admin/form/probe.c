/* The exchange of datagrams on the tunnel port; see probe.h. */
#include "probe.h"

#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    ROUND_MS = 50,
    ROUNDS_MIN = 4,   /* a host that has heard everyone still sends this often, because datagrams may be lost */
    ROUNDS_MAX = 100, /* five seconds */
    HEADERS_V4 = 28,
    HEADERS_V6 = 48,
    MTU_MIN = 576,
    MTU_MAX = 65535,
    RECEIVE_BUFFER_BYTES = 8 << 20, /* the first rounds of FORM_HOSTS_MAX hosts */
};

struct peers {
    union ip_address addresses[FORM_HOSTS_MAX];
    bool heard[FORM_HOSTS_MAX];
    size_t count, silent;
};

void probe_open(struct probe *probe, const char *member_address, unsigned port)
{
    const int forbid_fragments = IP_PMTUDISC_PROBE, buffer = RECEIVE_BUFFER_BYTES;
    *probe = (struct probe){.fd = -1};
    if (port == 0 || !ip_parse(member_address, port, &probe->own))
        return;
    const bool v6 = probe->own.any.sa_family == AF_INET6;
    probe->fd = socket(probe->own.any.sa_family, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (probe->fd < 0)
        return;
    /* A failure of these calls shows as missing datagrams. */
    (void)setsockopt(probe->fd, v6 ? IPPROTO_IPV6 : IPPROTO_IP, v6 ? IPV6_MTU_DISCOVER : IP_MTU_DISCOVER,
                     &forbid_fragments, sizeof forbid_fragments);
    (void)setsockopt(probe->fd, SOL_SOCKET, SO_RCVBUFFORCE, &buffer, sizeof buffer);
    ip_set_port(&probe->own, port);
    probe->listening = bind(probe->fd, &probe->own.any, ip_size(&probe->own)) == 0;
    if (!probe->listening) {
        union ip_address any_port = probe->own;
        ip_set_port(&any_port, 0);
        (void)bind(probe->fd, &any_port.any, ip_size(&any_port));
    }
}

void probe_close(struct probe *probe)
{
    if (probe->fd >= 0)
        close(probe->fd);
    probe->fd = -1;
}

/* Receives for one round, and marks the senders of datagrams that equal `datagram` in size and nonce. */
static void receive_round(const struct probe *probe, struct peers *peers, const char *datagram, size_t size)
{
    const int64_t end = time_mono_ms() + ROUND_MS;
    for (int64_t left = ROUND_MS; left > 0; left = end - time_mono_ms()) {
        struct pollfd wanted = {.fd = probe->fd, .events = POLLIN};
        char nonce[FORM_NONCE_SIZE];
        union ip_address sender;
        socklen_t sender_size = sizeof sender;
        if (poll(&wanted, 1, (int)left) <= 0 ||
            recvfrom(probe->fd, nonce, sizeof nonce, MSG_TRUNC, &sender.any, &sender_size) != (ssize_t)size ||
            memcmp(nonce, datagram, sizeof nonce) != 0)
            continue;
        for (size_t i = 0; i < peers->count; i++) {
            if (!peers->heard[i] && ip_equal(&peers->addresses[i], &sender)) {
                peers->heard[i] = true;
                peers->silent--;
            }
        }
    }
}

static int report_silent(const struct probe *probe, const struct peers *peers, unsigned mtu, struct error *err)
{
    struct arena arena;
    struct buf list = {0};
    arena_init(&arena);
    for (size_t i = 0; i < peers->count; i++) {
        if (!peers->heard[i])
            buf_printf(&list, "%s%s", list.len ? ", " : "", ip_text(&peers->addresses[i], 0, &arena));
    }
    error_set(err, STATUS_FAILED_PRECONDITION,
              "packets of %u bytes do not reach its UDP port %u from %s; check the firewall and the MTU", mtu,
              ip_port(&probe->own), list.data);
    buf_free(&list);
    arena_clear(&arena);
    return (int)err->code;
}

static int exchange_datagrams(const struct probe *probe, const Covey__Internal__V1__FormationProbe *request,
                              struct error *err)
{
    struct peers peers = {0};
    if (request->n_addresses > FORM_HOSTS_MAX || request->mtu < MTU_MIN || request->mtu > MTU_MAX)
        return error_set(err, STATUS_INVALID_ARGUMENT, "cannot probe %zu hosts with an MTU of %u", request->n_addresses,
                         request->mtu);
    for (size_t i = 0; i < request->n_addresses; i++) {
        union ip_address *address = &peers.addresses[peers.count];
        if (ip_parse(request->addresses[i], ip_port(&probe->own), address) && !ip_equal(address, &probe->own))
            peers.count++;
    }
    peers.silent = probe->listening ? peers.count : 0;
    const size_t size = request->mtu - (probe->own.any.sa_family == AF_INET6 ? HEADERS_V6 : HEADERS_V4);
    char *datagram = xcalloc(1, size);
    snprintf(datagram, FORM_NONCE_SIZE, "%s", request->nonce);
    for (int round = 0; round < ROUNDS_MAX && (round < ROUNDS_MIN || peers.silent > 0); round++) {
        for (size_t i = 0; i < peers.count; i++) /* the receiver reports a datagram that could not be sent */
            (void)sendto(probe->fd, datagram, size, 0, &peers.addresses[i].any, ip_size(&peers.addresses[i]));
        receive_round(probe, &peers, datagram, size);
    }
    free(datagram);
    return probe->listening && peers.silent > 0 ? report_silent(probe, &peers, request->mtu, err) : STATUS_OK;
}

int probe_run(struct probe *probe, const Covey__Internal__V1__FormationProbe *request, struct error *err)
{
    int status = probe->fd >= 0 && request->n_addresses > 1 ? exchange_datagrams(probe, request, err) : STATUS_OK;
    probe_close(probe);
    return status;
}
