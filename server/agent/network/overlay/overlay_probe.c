/* Checks that full-sized datagrams pass between the tunnel ports of several hosts, which all run this at the same time.
 *
 * Like VXLAN, it sends from an arbitrary port, so that a stateful firewall does not take the peers' datagrams for
 * replies. It receives with a raw socket, which gets a copy of what has passed the firewall, also if an overlay already
 * owns the port. The tunnel itself discards the datagrams, because they are not VXLAN packets. A probe
 * of ESP sends the same payload with that protocol, and the kernel discards it for lack of a key. */
#include "overlay.h"

#include "proto/rpc/rpc.h"

#include <arpa/inet.h>
#include <errno.h>
#include <linux/filter.h>
#include <netinet/udp.h>
#include <poll.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    ROUND_MS = 50,
    ROUNDS_MAX = 200, /* ten seconds, which also covers a host that starts late */
    LAST_ROUNDS = 3,  /* the confirmation is repeated, because nothing confirms it in turn */
    PEERS_MAX = 4096,
    IPV4_HEADER_BYTES = 20,
    IPV6_HEADER_BYTES = 40,
    PACKET_BYTES_MIN = 576,
    PACKET_BYTES_MAX = 65535,
    RECEIVE_BUFFER_BYTES = 8 << 20, /* several rounds of a hundred hosts */
    NONCE_BYTES = 64,
    ESP_HEADER_BYTE = 0x63,
};

/* The start of each datagram. The rest is padding. */
struct payload {
    uint8_t vxlan_header[8]; /* zeros for UDP; the SPI and the sequence number for ESP */
    char nonce[NONCE_BYTES];
    uint8_t heard; /* the sender has received a datagram from the recipient */
};

struct peer {
    struct subnet address;
    bool heard, confirmed; /* this host has heard the peer; the peer has heard this host */
    int last_rounds;
};

struct probe {
    const Covey__Internal__V1__ProbeTunnelRequest *request;
    struct subnet own;
    struct peer *peers;
    int sender, receiver;
    struct payload *payload;
    size_t payload_bytes;
};

static size_t transport_bytes(const struct probe *probe)
{
    return probe->request->esp ? 0 : sizeof(struct udphdr);
}

static int read_request(struct probe *probe, struct arena *arena, struct error *err)
{
    const Covey__Internal__V1__ProbeTunnelRequest *request = probe->request;
    if (address_parse(request->address, &probe->own) != 0 || request->port == 0 || request->port > UINT16_MAX ||
        strlen(request->nonce) != NONCE_BYTES) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "A probe needs an IP address, a port and a nonce of %d bytes",
                         NONCE_BYTES);
    }
    if (request->mtu < PACKET_BYTES_MIN || request->mtu > PACKET_BYTES_MAX || request->n_peers > PEERS_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "A probe takes an MTU of %d to %d and at most %d peers",
                         PACKET_BYTES_MIN, PACKET_BYTES_MAX, PEERS_MAX);
    }
    probe->peers = arena_alloc(arena, (request->n_peers + 1) * sizeof *probe->peers);
    for (size_t i = 0; i < request->n_peers; i++) {
        struct subnet *address = &probe->peers[i].address;
        if (address_parse(request->peers[i], address) != 0 || address->family != probe->own.family) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "\"%.64s\" is not an address of the same family as %s",
                             request->peers[i], request->address);
        }
    }
    probe->payload_bytes =
        request->mtu - transport_bytes(probe) - (probe->own.family == AF_INET6 ? IPV6_HEADER_BYTES : IPV4_HEADER_BYTES);
    probe->payload = arena_alloc(arena, probe->payload_bytes);
    memset(probe->payload->vxlan_header, request->esp ? ESP_HEADER_BYTE : 0, sizeof probe->payload->vxlan_header);
    memcpy(probe->payload->nonce, request->nonce, NONCE_BYTES);
    return STATUS_OK;
}

/* Keeps the traffic of a busy tunnel out of the socket. Raw IPv4 packets start with the IP header; IPv6 ones do not. */
static int attach_filter(const struct probe *probe)
{
    struct sock_filter code[] = {
        BPF_STMT(probe->own.family == AF_INET6 ? BPF_LDX | BPF_IMM : BPF_LDX | BPF_B | BPF_MSH, 0),
        BPF_STMT(BPF_LD | BPF_H | BPF_IND, offsetof(struct udphdr, dest)),
        BPF_JUMP(BPF_JMP | BPF_JEQ, probe->request->port, 0, 3),
        BPF_STMT(BPF_LD | BPF_W | BPF_IND, sizeof(struct udphdr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ, 0, 0, 1),
        BPF_STMT(BPF_RET, PACKET_BYTES_MAX),
        BPF_STMT(BPF_RET, 0),
    };
    if (probe->request->esp) { /* The SPI takes the place of the ports. */
        code[2].k = ESP_HEADER_BYTE * 0x0101;
        code[3].k = 0;
        code[4].k = ESP_HEADER_BYTE * 0x01010101;
    }
    const struct sock_fprog program = {.len = countof(code), .filter = code};
    return setsockopt(probe->receiver, SOL_SOCKET, SO_ATTACH_FILTER, &program, sizeof program);
}

/* The caller closes the sockets, also after an error. */
static int open_sockets(struct probe *probe, struct error *err)
{
    const int forbid_fragments = IP_PMTUDISC_PROBE;
    const int buffer = RECEIVE_BUFFER_BYTES;
    const bool ipv6 = probe->own.family == AF_INET6, esp = probe->request->esp;
    const int protocol = esp ? IPPROTO_ESP : IPPROTO_UDP;
    struct sockaddr_storage own;
    const socklen_t length = overlay__socket_address(probe->request->address, 0, &own);
    probe->sender = socket(probe->own.family, (esp ? SOCK_RAW : SOCK_DGRAM) | SOCK_CLOEXEC | SOCK_NONBLOCK, protocol);
    probe->receiver = socket(probe->own.family, SOCK_RAW | SOCK_CLOEXEC | SOCK_NONBLOCK, protocol);
    if (probe->sender < 0 || probe->receiver < 0 || attach_filter(probe) != 0 ||
        bind(probe->sender, (struct sockaddr *)&own, length) != 0 ||
        bind(probe->receiver, (struct sockaddr *)&own, length) != 0 ||
        setsockopt(probe->sender, ipv6 ? IPPROTO_IPV6 : IPPROTO_IP, ipv6 ? IPV6_MTU_DISCOVER : IP_MTU_DISCOVER,
                   &forbid_fragments, sizeof forbid_fragments) != 0) {
        return error_errno(err, errno, "Failed to open a socket at %s", probe->request->address);
    }
    /* A daemon in a container may not do this, and then needs more rounds. */
    (void)setsockopt(probe->receiver, SOL_SOCKET, SO_RCVBUFFORCE, &buffer, sizeof buffer);
    (void)setsockopt(probe->sender, SOL_SOCKET, SO_SNDBUFFORCE, &buffer, sizeof buffer);
    return STATUS_OK;
}

/* Returns whether any peer still needed a datagram. */
static bool send_round(struct probe *probe)
{
    bool sent = false;
    for (size_t i = 0; i < probe->request->n_peers; i++) {
        struct peer *peer = &probe->peers[i];
        struct sockaddr_storage to;
        if (peer->confirmed && peer->last_rounds++ >= LAST_ROUNDS) {
            continue;
        }
        const int port = probe->request->esp ? 0 : (int)probe->request->port;
        const socklen_t length = overlay__socket_address(probe->request->peers[i], port, &to);
        probe->payload->heard = peer->heard;
        /* The peer reports a datagram that could not be sent. */
        (void)sendto(probe->sender, probe->payload, probe->payload_bytes, 0, (struct sockaddr *)&to, length);
        sent = true;
    }
    return sent;
}

static bool is_same_address(const struct sockaddr *address, const struct subnet *wanted)
{
    if (address->sa_family != wanted->family) {
        return false;
    }
    if (wanted->family == AF_INET6) {
        return memcmp(&((const struct sockaddr_in6 *)address)->sin6_addr, wanted->address, 16) == 0;
    }
    return memcmp(&((const struct sockaddr_in *)address)->sin_addr, wanted->address, 4) == 0;
}

static void receive_datagram(struct probe *probe)
{
    enum { IPV4_HEADER_BYTES_MAX = 60 };
    uint8_t packet[IPV4_HEADER_BYTES_MAX + sizeof(struct udphdr) + sizeof(struct payload)] = {0};
    struct sockaddr_storage from = {0};
    socklen_t length = sizeof from;
    const ssize_t size = recvfrom(probe->receiver, packet, sizeof packet, MSG_TRUNC, (struct sockaddr *)&from, &length);
    const size_t offset = (probe->own.family == AF_INET6 ? 0 : (size_t)(packet[0] & 0xf) * 4) + transport_bytes(probe);
    const struct payload *payload = (const struct payload *)(packet + offset);
    if (size != (ssize_t)(offset + probe->payload_bytes) ||
        memcmp(payload->nonce, probe->request->nonce, NONCE_BYTES) != 0) {
        return;
    }
    for (size_t i = 0; i < probe->request->n_peers; i++) {
        struct peer *peer = &probe->peers[i];
        if (is_same_address((struct sockaddr *)&from, &peer->address)) {
            peer->heard = true;
            peer->confirmed = peer->confirmed || payload->heard != 0;
        }
    }
}

static void receive_round(struct probe *probe)
{
    const int64_t end = time_mono_ms() + ROUND_MS;
    for (int64_t left = ROUND_MS; left > 0; left = end - time_mono_ms()) {
        struct pollfd wanted = {.fd = probe->receiver, .events = POLLIN};
        if (poll(&wanted, 1, (int)left) > 0) {
            receive_datagram(probe);
        }
    }
}

static void list_silent_peers(const struct probe *probe, struct arena *arena,
                              Covey__Internal__V1__ProbeTunnelResponse *out)
{
    out->silent_peers = arena_alloc(arena, (probe->request->n_peers + 1) * sizeof *out->silent_peers);
    for (size_t i = 0; i < probe->request->n_peers; i++) {
        if (!probe->peers[i].heard) {
            out->silent_peers[out->n_silent_peers++] = arena_strdup(arena, probe->request->peers[i]);
        }
    }
}

int overlay__probe_tunnel(struct rpc_call *call, const Covey__Internal__V1__ProbeTunnelRequest *request,
                          Covey__Internal__V1__ProbeTunnelResponse **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct probe probe = {.request = request, .sender = -1, .receiver = -1};
    *response = arena_alloc(arena, sizeof **response);
    covey__internal__v1__probe_tunnel_response__init(*response);
    if (request->esp) {
        const int status = overlay__check_kernel(err);
        if (status != STATUS_OK || request->n_peers == 0) {
            return status;
        }
    }
    if (read_request(&probe, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = open_sockets(&probe, err);
    if (status == STATUS_OK) {
        for (int round = 0; round < ROUNDS_MAX && !rpc_call_cancelled(call) && send_round(&probe); round++) {
            receive_round(&probe);
        }
        list_silent_peers(&probe, arena, *response);
    }
    if (probe.sender >= 0) {
        close(probe.sender);
    }
    if (probe.receiver >= 0) {
        close(probe.receiver);
    }
    return status;
}
