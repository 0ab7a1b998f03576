/* Usage: covey-dns --pid-file=FILE VERSION DNSMASQ_PID BRIDGE DIRECTORY DOMAIN labels|client-names FURTHER.
 * See README.md. VERSION only makes a daemon of another version replace this process. FURTHER has other addresses and
 * interfaces of the host to listen on, separated by commas. */
#include "resolver.h"

#include "proto/core/cleanup.h"

#include <arpa/inet.h>
#include <errno.h>
#include <fnmatch.h>
#include <grp.h>
#include <ifaddrs.h>
#include <net/if.h>
#include <netpacket/packet.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/pidfd.h>
#include <sys/prctl.h>
#include <unistd.h>

#define PID_FILE_OPTION "--pid-file="

enum {
    ARG_PID_FILE = 1,
    ARG_VERSION,
    ARG_DNSMASQ,
    ARG_BRIDGE,
    ARG_DIRECTORY,
    ARG_DOMAIN,
    ARG_MODE,
    ARG_FURTHER,
    ARG_COUNT
};
enum { FD_DNSMASQ, FD_CHANGES, FD_LISTENERS }; /* each address then has a UDP and a TCP socket */
enum {
    NOBODY = 65534,
    DNS_PORT = 53,
    /* Above the limits of dnsmasq, and together within 1,024 descriptors. Clients repeat what is beyond them. */
    QUERIES_MAX = 512,
    CONNECTIONS_MAX = 128,
    STACK_BYTES = 256 << 10,
};

struct settings settings;
static atomic_int queries, connections;

/* A datagram or a connection, which has a thread of its own. */
struct job {
    int fd; /* the listener, or the connection */
    union endpoint source;
    struct message message;
};

[[noreturn]] static void fail(const char *what)
{
    fprintf(stderr, "covey-dns: failed to %s: %s\n", what, strerror(errno));
    exit(1);
}

/* ---- serving ---- */

static void *serve_datagram(void *ud)
{
    struct job *job = ud;
    if (answer_query(&job->source, SOCK_DGRAM, &job->message)) { /* The client repeats a query without a response. */
        (void)sendto(job->fd, job->message.bytes, job->message.size, 0, &job->source.any, sizeof job->source);
    }
    free(job);
    queries--;
    return NULL;
}

static void *serve_connection(void *ud)
{
    struct job *job = ud;
    bool is_open = socket_limit_waits(job->fd);
    while (is_open) {
        is_open = message_receive(job->fd, SOCK_STREAM, &job->message) &&
                  answer_query(&job->source, SOCK_STREAM, &job->message) &&
                  message_send(job->fd, SOCK_STREAM, &job->message);
    }
    close(job->fd);
    free(job);
    connections--;
    return NULL;
}

static bool start_thread(void *(*serve)(void *), struct job *job, atomic_int *running, int limit)
{
    pthread_attr_t attributes;
    pthread_t thread;
    pthread_attr_init(&attributes);
    pthread_attr_setstacksize(&attributes, STACK_BYTES);
    pthread_attr_setdetachstate(&attributes, PTHREAD_CREATE_DETACHED);
    const bool started = ++*running <= limit && pthread_create(&thread, &attributes, serve, job) == 0;
    if (!started) {
        --*running;
    }
    pthread_attr_destroy(&attributes);
    return started;
}

static void take_datagram(int listener)
{
    struct job *job = xmalloc(sizeof *job);
    socklen_t length = sizeof job->source;
    job->fd = listener;
    job->source = (union endpoint){.ipv6 = {0}};
    const ssize_t size = recvfrom(listener, job->message.bytes, MESSAGE_BYTES_MAX, 0, &job->source.any, &length);
    job->message.size = (size_t)size;
    if (size <= 0 || !start_thread(serve_datagram, job, &queries, QUERIES_MAX)) {
        free(job);
    }
}

static void take_connection(int listener)
{
    struct job *job = xmalloc(sizeof *job);
    socklen_t length = sizeof job->source;
    job->source = (union endpoint){.ipv6 = {0}};
    const int fd = job->fd = accept4(listener, &job->source.any, &length, SOCK_CLOEXEC);
    if (fd >= 0 && start_thread(serve_connection, job, &connections, CONNECTIONS_MAX)) {
        return;
    }
    if (fd >= 0) {
        close(fd);
    }
    free(job);
}

/* Returns when dnsmasq has exited, or the table of NICs cannot be kept up to date. The daemon then restarts both. */
static void serve(struct pollfd *fds, size_t count)
{
    while ((poll(fds, count, -1) >= 0 || errno == EINTR) && fds[FD_DNSMASQ].revents == 0 &&
           nics_refresh(fds[FD_CHANGES].fd)) {
        for (size_t i = FD_LISTENERS; i < count; i += 2) {
            if (fds[i].revents != 0) {
                take_datagram(fds[i].fd);
            }
            if (fds[i + 1].revents != 0) {
                take_connection(fds[i + 1].fd);
            }
        }
    }
}

/* ---- starting ---- */

/* Whether the list has the address, or a pattern for its interface. dnsmasq is told to avoid the loopback interface. */
static bool is_listed(const struct ifaddrs *one, const union endpoint *address, const char *list)
{
    AUTO(free_memory) char *copy = xstrdup(list);
    char *save = NULL;
    const bool is_ipv4 = address->any.sa_family == AF_INET;
    const void *bytes = is_ipv4 ? (const void *)&address->ipv4.sin_addr : (const void *)&address->ipv6.sin6_addr;
    for (const char *item = strtok_r(copy, ",", &save); item != NULL; item = strtok_r(NULL, ",", &save)) {
        struct in6_addr parsed;
        if (inet_pton(address->any.sa_family, item, &parsed) == 1
                ? memcmp(&parsed, bytes, is_ipv4 ? sizeof(struct in_addr) : sizeof parsed) == 0
                : !str_eq(one->ifa_name, "lo") && fnmatch(item, one->ifa_name, 0) == 0) {
            return true;
        }
    }
    return false;
}

/* The kernel derives the bridge's link-local address from its MAC address, but only once the bridge has a carrier.
 * Returns false if the bridge has that address already, or has no IPv6. */
static bool predict_link_local(const struct ifaddrs *all, const char *bridge, struct sockaddr_in6 *out)
{
    const struct ifaddrs *link = all;
    while (link != NULL &&
           !(link->ifa_addr != NULL && link->ifa_addr->sa_family == AF_PACKET && str_eq(link->ifa_name, bridge))) {
        link = link->ifa_next;
    }
    if (link == NULL) {
        return false;
    }
    const uint8_t *mac = ((const struct sockaddr_ll *)(const void *)link->ifa_addr)->sll_addr;
    *out = (struct sockaddr_in6){
        .sin6_family = AF_INET6,
        .sin6_addr.s6_addr = {0xfe, 0x80, [8] = mac[0] ^ 2, mac[1], mac[2], 0xff, 0xfe, mac[3], mac[4], mac[5]},
        .sin6_scope_id = settings.bridge};
    bool has_ipv6 = false;
    for (size_t i = 0; i < settings.address_count; i++) {
        const struct sockaddr_in6 *known = &settings.addresses[i].ipv6;
        if (known->sin6_family == AF_INET6 && IN6_ARE_ADDR_EQUAL(&known->sin6_addr, &out->sin6_addr)) {
            return false;
        }
        has_ipv6 = has_ipv6 || known->sin6_family == AF_INET6;
    }
    return has_ipv6;
}

static void add_listener(union endpoint out[LISTENERS_MAX], size_t *count, union endpoint address)
{
    if (*count == LISTENERS_MAX) {
        errno = E2BIG;
        fail("listen on all addresses");
    }
    out[(*count)++] = address;
}

/* Sets the bridge's addresses in the settings. Returns the number of all addresses to listen on. */
static size_t read_addresses(const char *bridge, const char *further, union endpoint out[LISTENERS_MAX])
{
    struct ifaddrs *all = NULL;
    size_t count = 0;
    if (getifaddrs(&all) != 0) {
        fail("list the addresses");
    }
    for (const struct ifaddrs *one = all; one != NULL; one = one->ifa_next) {
        const int family = one->ifa_addr != NULL ? one->ifa_addr->sa_family : AF_UNSPEC;
        if (family != AF_INET && family != AF_INET6) {
            continue;
        }
        const size_t size = family == AF_INET ? sizeof(struct sockaddr_in) : sizeof(struct sockaddr_in6);
        const bool is_bridge = str_eq(one->ifa_name, bridge);
        union endpoint address = {.ipv6 = {0}};
        memcpy(&address, one->ifa_addr, size);
        if (!is_bridge && !is_listed(one, &address, further)) {
            continue;
        }
        add_listener(out, &count, address);
        if (is_bridge) {
            settings.addresses[settings.address_count] = address;
            memcpy(&settings.masks[settings.address_count++], one->ifa_netmask, size);
        }
    }
    union endpoint link_local;
    if (predict_link_local(all, bridge, &link_local.ipv6)) {
        add_listener(out, &count, link_local);
        settings.addresses[settings.address_count] = link_local;
        memset(&settings.masks[settings.address_count++].ipv6.sin6_addr, 0xff, sizeof(struct in6_addr) / 2);
    }
    freeifaddrs(all);
    return count;
}

/* An IPv6 address may still be tentative, or missing. */
static struct pollfd listen_at(union endpoint address, int type)
{
    const int on = 1;
    const int fd = socket(address.any.sa_family, type | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    address.ipv4.sin_port = htons(DNS_PORT); /* Both families have the port here. */
    if (fd < 0 || setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on) != 0 ||
        setsockopt(fd, IPPROTO_IP, IP_FREEBIND, &on, sizeof on) != 0 || bind(fd, &address.any, sizeof address) != 0 ||
        (type == SOCK_STREAM && listen(fd, CONNECTIONS_MAX) != 0)) {
        fail("listen on port 53");
    }
    return (struct pollfd){.fd = fd, .events = POLLIN};
}

/* The parent exits when the file names a process that has all its sockets. Closes the file. */
static void detach(FILE *file)
{
    const pid_t child = fork();
    if (child < 0) {
        fail("detach");
    }
    if (child > 0) { /* On a full disk, the daemon finds the process by its arguments. */
        fprintf(file, "%d\n", (int)child);
        fclose(file);
        _exit(0);
    }
    fclose(file);
    if (setsid() < 0 || freopen("/dev/null", "r", stdin) == NULL || freopen("/dev/null", "w", stdout) == NULL ||
        freopen("/dev/null", "w", stderr) == NULL) {
        fail("detach");
    }
}

int main(int argc, char **argv)
{
    struct pollfd fds[FD_LISTENERS + 2 * LISTENERS_MAX];
    int64_t dnsmasq = 0;
    if (argc != ARG_COUNT || !str_prefix(argv[ARG_PID_FILE], PID_FILE_OPTION) ||
        parse_i64(argv[ARG_DNSMASQ], 1, INT32_MAX, &dnsmasq) != 0) {
        fprintf(stderr, "covey-dns is started by coveyd\n");
        return 2;
    }
    settings = (struct settings){.bridge = if_nametoindex(argv[ARG_BRIDGE]),
                                 .domain = argv[ARG_DOMAIN],
                                 .has_client_names = str_eq(argv[ARG_MODE], "client-names")};
    union endpoint addresses[LISTENERS_MAX];
    const size_t address_count = read_addresses(argv[ARG_BRIDGE], argv[ARG_FURTHER], addresses);
    fds[FD_DNSMASQ] = (struct pollfd){.fd = pidfd_open((pid_t)dnsmasq, 0), .events = POLLIN};
    if (fds[FD_DNSMASQ].fd < 0) {
        fail("find dnsmasq");
    }
    size_t count = FD_LISTENERS;
    for (size_t i = 0; i < address_count; i++) {
        fds[count++] = listen_at(addresses[i], SOCK_DGRAM);
        fds[count++] = listen_at(addresses[i], SOCK_STREAM);
    }
    FILE *pid_file = fopen(argv[ARG_PID_FILE] + strlen(PID_FILE_OPTION), "we");
    if (pid_file == NULL || chdir(argv[ARG_DIRECTORY]) != 0) {
        fail("open its files");
    }
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0 || setgroups(0, NULL) != 0 || setgid(NOBODY) != 0 ||
        setuid(NOBODY) != 0) {
        fail("drop privileges");
    }
    fds[FD_CHANGES] = (struct pollfd){.fd = nics_open(), .events = POLLIN};
    if (fds[FD_CHANGES].fd < 0) {
        fail("watch the NICs");
    }
    detach(pid_file);
    serve(fds, count);
    /* An exiting process loses its arguments before its sockets, so the daemon would not wait for the port. */
    for (size_t i = FD_LISTENERS; i < count; i += 2) {
        close(fds[i + 1].fd);
    }
    _exit(0);
}
