/* Finds a dnsmasq or covey-dns that hangs. The query passes both, and dnsmasq has one thread, so an answer shows that
 * DHCP is served too. One call sends the query and a later one looks for the answer. Runs on the watcher's
 * thread, with the lock held. */
#include "network_resolver.h"

#include <errno.h>
#include <netinet/in.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/pidfd.h>
#include <sys/socket.h>
#include <unistd.h>

enum {
    ANSWER_MS = 4000, /* less than the time between two checks */
    MISSES_TO_KILL = 2,
    MISSES_TO_REPORT = 4,
    DNS_PORT = 53,
};

/* The TXT record version.bind of the class CHAOS, without recursion. dnsmasq answers this itself. */
static const char query[] = "\0\1\0\0\0\1\0\0\0\0\0\0\7version\4bind\0\0\20\0\3";

union socket_address {
    struct sockaddr any;
    struct sockaddr_in ipv4;
    struct sockaddr_in6 ipv6;
};

static bool find_gateway(const struct network *network, struct subnet *out)
{
    return network__subnet(network, "ipv4", out) || network__subnet(network, "ipv6", out);
}

static union socket_address socket_address_of(const struct subnet *gateway, uint16_t port)
{
    union socket_address out = {.ipv6 = {.sin6_family = AF_INET6, .sin6_port = htons(port)}};
    if (gateway->family == AF_INET6) {
        memcpy(&out.ipv6.sin6_addr, gateway->address, sizeof out.ipv6.sin6_addr);
    } else {
        out.ipv4 = (struct sockaddr_in){.sin_family = AF_INET, .sin_port = htons(port)};
        memcpy(&out.ipv4.sin_addr, gateway->address, sizeof out.ipv4.sin_addr);
    }
    return out;
}

/* Binding fails unless the host can use the address, so no query leaves the host. */
static bool open_socket(struct dns_probe *probe, const struct subnet *gateway, int pid)
{
    const union socket_address from = socket_address_of(gateway, 0), to = socket_address_of(gateway, DNS_PORT);
    const int fd = socket(gateway->family, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0) {
        return false;
    }
    if (bind(fd, &from.any, sizeof from) < 0 || connect(fd, &to.any, sizeof to) < 0) {
        close(fd);
        return false;
    }
    probe->fd = fd;
    probe->pid = pid;
    return true;
}

void dns_probe__close(struct dns_probe *probe)
{
    if (probe->pid != 0) {
        close(probe->fd);
    }
    *probe = (struct dns_probe){.misses = probe->misses};
}

/* A closed port counts as an answer, because raw.dnsmasq can turn DNS off. Late answers are discarded too. */
static bool take_answers(const struct dns_probe *probe)
{
    char byte = 0;
    unsigned count = 0;
    while (count <= probe->misses && (recv(probe->fd, &byte, 1, 0) >= 0 || errno != EAGAIN)) {
        count++;
    }
    return count > 0;
}

static void count_miss(struct network *network, const struct subnet *gateway)
{
    const unsigned misses = ++network->dns_probe.misses;
    char address[SUBNET_TEXT_MAX];
    if (misses == MISSES_TO_KILL) { /* The watcher starts both programs again. */
        log_warn("network.dns_hangs", "network=%s pid=%d", network->name, network->dns_pid);
        pidfd_send_signal(network->dns_fd, SIGKILL, NULL, 0);
    } else if (misses >= MISSES_TO_REPORT) {
        subnet_text(gateway, false, address);
        char *reason = xasprintf("restarting dnsmasq has not helped, so a firewall may drop this host's queries to "
                                 "UDP port %d of %s",
                                 DNS_PORT, address);
        network__report(network, FAULT_DNS_SILENT, reason);
        free(reason);
    }
}

void dns_probe__run(struct network *network)
{
    struct dns_probe *probe = &network->dns_probe;
    struct subnet gateway;
    if (probe->pid != network->dns_pid) {
        dns_probe__close(probe);
    }
    if (network->dns_pid == 0 || !find_gateway(network, &gateway)) {
        network__report(network, FAULT_DNS_SILENT, NULL);
        return;
    }
    if (resolver__is_missing(network)) {
        pidfd_send_signal(network->dns_fd, SIGTERM, NULL, 0); /* The watcher starts both programs again. */
    }
    if (time_mono_ms() < probe->due_ms || (probe->pid == 0 && !open_socket(probe, &gateway, network->dns_pid))) {
        return;
    }
    probe->due_ms = time_mono_ms() + ANSWER_MS;
    if (probe->awaited && take_answers(probe)) {
        probe->awaited = false;
        probe->misses = 0;
        network__report(network, FAULT_DNS_SILENT, NULL);
        return;
    }
    if (probe->awaited) {
        count_miss(network, &gateway);
    }
    probe->awaited = send(probe->fd, query, sizeof query - 1, 0) >= 0;
}
