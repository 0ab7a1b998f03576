/* covey-address: configures an interface of an application from the host; see README.md. It joins only the network
 * namespace of the process PID.
 *
 *   covey-address set PID INTERFACE ADDRESS/LENGTH… SUBNET,GATEWAY… GATEWAY…
 *   covey-address add PID INTERFACE …       the same, but the interface is not ready until it has a lease
 *   covey-address clear PID INTERFACE ADDRESS/LENGTH… GATEWAY…
 *   covey-address release PID INTERFACE …   the same, and deletes the leased address too
 *   covey-address --pid-file=FILE PID INTERFACE HOSTNAME RESOLV_CONF [GATEWAY|none]    runs udhcpc in the background
 *   covey-address EVENT                     is that client's script
 *
 * IGNORE_ROUTERS may stand among the gateways.
 */
#include "plan.h"

#include <arpa/inet.h>
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/rtnetlink.h>
#include <net/if.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/pidfd.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#define PID_FILE_OPTION "--pid-file="
#define RESOLVER_VARIABLE "COVEY_RESOLV_CONF"
#define GATEWAY_VARIABLE "COVEY_GATEWAY" /* replaces the router of a lease */
#define NAME_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-_ "

enum { MESSAGE_BYTES = 1024, IPV4_BITS = 32, RESTART_PAUSE_MS = 5000, MTU_MIN = 576 };
enum { ARG_MODE = 1, ARG_PID, ARG_INTERFACE, ARG_REST, ARG_RESOLVER, ARG_GATEWAY };

/* ---- netlink, without libmnl: each start of an application would wait for that library to load ---- */

union message {
    struct nlmsghdr head;
    char bytes[MESSAGE_BYTES];
};

struct address {
    int family;
    size_t size;
    unsigned length; /* of the prefix; 0 for a gateway */
    union {
        uint32_t ipv4;
        struct in6_addr ipv6;
    } value;
};

static void begin(union message *message, int type, int flags, const void *body, size_t size)
{
    memset(message, 0, sizeof *message);
    message->head = (struct nlmsghdr){.nlmsg_len = NLMSG_LENGTH(size),
                                      .nlmsg_type = (uint16_t)type,
                                      .nlmsg_flags = (uint16_t)(NLM_F_REQUEST | NLM_F_ACK | flags)};
    memcpy(message->bytes + NLMSG_HDRLEN, body, size);
}

static void add(union message *message, int type, const void *data, size_t size)
{
    char *at = message->bytes + NLMSG_ALIGN(message->head.nlmsg_len);
    memcpy(at, &(struct rtattr){(uint16_t)RTA_LENGTH(size), (uint16_t)type}, sizeof(struct rtattr));
    memcpy(at + RTA_LENGTH(0), data, size);
    message->head.nlmsg_len = NLMSG_ALIGN(message->head.nlmsg_len) + RTA_SPACE(size);
}

/* Returns 0 or an errno value. */
static int send_message(union message *message)
{
    struct nlmsgerr answer;
    const int fd = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, NETLINK_ROUTE);
    if (fd < 0 || send(fd, message, message->head.nlmsg_len, 0) < 0 || recv(fd, message, sizeof *message, 0) < 0) {
        err(1, "netlink");
    }
    close(fd);
    memcpy(&answer, message->bytes + NLMSG_HDRLEN, sizeof answer);
    return -answer.error;
}

static struct address parse_address(const char *text)
{
    char plain[INET6_ADDRSTRLEN];
    const char *slash = strchr(text, '/');
    const bool ipv6 = strchr(text, ':') != NULL;
    struct address out = {.family = ipv6 ? AF_INET6 : AF_INET,
                          .size = ipv6 ? sizeof out.value.ipv6 : sizeof out.value.ipv4,
                          .length = slash != NULL ? (unsigned)strtoul(slash + 1, NULL, 10) : 0};
    snprintf(plain, sizeof plain, "%.*s", (int)strcspn(text, "/ "), text);
    if (inet_pton(out.family, plain, &out.value) != 1 || out.length > out.size * CHAR_BIT) {
        errx(1, "invalid address \"%s\"", text);
    }
    return out;
}

static int change_address(int type, unsigned link, const struct address *address)
{
    union message message;
    const struct ifaddrmsg body = {.ifa_family = (uint8_t)address->family,
                                   .ifa_prefixlen = (uint8_t)address->length,
                                   .ifa_flags = address->family == AF_INET6 ? IFA_F_NODAD : 0,
                                   .ifa_index = link};
    begin(&message, type, type == RTM_NEWADDR ? NLM_F_CREATE | NLM_F_EXCL : 0, &body, sizeof body);
    add(&message, IFA_LOCAL, &address->value, address->size);
    if (address->family == AF_INET && address->length < IPV4_BITS - 1) {
        const uint32_t broadcast = address->value.ipv4 | htonl(UINT32_MAX >> address->length);
        add(&message, IFA_BROADCAST, &broadcast, sizeof broadcast);
    }
    return send_message(&message);
}

/* The first interface with a route to a subnet provides it. The gateway 0.0.0.0 means the link itself. */
static int add_route(unsigned link, const struct address *subnet, const struct address *gateway)
{
    union message message;
    const bool direct = gateway->family == AF_INET && gateway->value.ipv4 == 0;
    const struct rtmsg body = {.rtm_family = (uint8_t)gateway->family,
                               .rtm_dst_len = (uint8_t)subnet->length,
                               .rtm_scope = direct ? RT_SCOPE_LINK : RT_SCOPE_UNIVERSE,
                               .rtm_table = RT_TABLE_MAIN,
                               .rtm_protocol = RTPROT_STATIC,
                               .rtm_type = RTN_UNICAST,
                               .rtm_flags = gateway->family == AF_INET && !direct ? RTNH_F_ONLINK : 0};
    begin(&message, RTM_NEWROUTE, NLM_F_CREATE | NLM_F_EXCL, &body, sizeof body);
    if (subnet->length > 0) {
        add(&message, RTA_DST, &subnet->value, subnet->size);
    }
    if (!direct) {
        add(&message, RTA_GATEWAY, &gateway->value, gateway->size);
    }
    add(&message, RTA_OIF, &link, sizeof link);
    return send_message(&message);
}

static int add_default_route(unsigned link, const struct address *gateway)
{
    return add_route(link, &(struct address){0}, gateway);
}

static void delete_ipv6_default_routes(unsigned link, uint8_t protocol)
{
    union message message;
    const struct rtmsg body = {.rtm_family = AF_INET6, .rtm_table = RT_TABLE_MAIN, .rtm_protocol = protocol};
    do {
        begin(&message, RTM_DELROUTE, 0, &body, sizeof body);
        add(&message, RTA_OIF, &link, sizeof link);
    } while (send_message(&message) == 0);
}

static int change_link(unsigned link, int attribute, const void *value, size_t size)
{
    union message message;
    const struct ifinfomsg body = {.ifi_index = (int)link, .ifi_flags = IFF_UP, .ifi_change = IFF_UP};
    begin(&message, RTM_NEWLINK, 0, &body, sizeof body);
    add(&message, attribute, value, size);
    return send_message(&message);
}

static void require(int reason, const char *what)
{
    errno = reason;
    if (reason != 0 && reason != EEXIST) {
        err(1, "cannot set %s", what);
    }
}

static void set_ready(unsigned link, bool ready)
{
    require(change_link(link, IFLA_IFALIAS, INTERFACE_READY, ready ? strlen(INTERFACE_READY) : 0), "the alias");
}

/* ---- fixed addresses ---- */

static void set_one(unsigned link, const char *text)
{
    const struct address address = parse_address(text);
    const char *comma = strchr(text, ',');
    if (comma != NULL) {
        const struct address gateway = parse_address(comma + 1);
        const int refusal = add_route(link, &address, &gateway);
        require(refusal == EINVAL ? 0 : refusal, text); /* The application may be that gateway itself. */
        return;
    }
    if (address.length == 0) {
        require(add_default_route(link, &address), text);
        return;
    }
    int reason = change_address(RTM_NEWADDR, link, &address);
    if (reason == EEXIST && address.family == AF_INET6) { /* from a router advertisement, and not usable yet */
        change_address(RTM_DELADDR, link, &address);
        reason = change_address(RTM_NEWADDR, link, &address);
    }
    require(reason, text);
}

static bool has_ipv6(const char *interface)
{
    char path[PATH_MAX];
    snprintf(path, sizeof path, "/proc/sys/net/ipv6/conf/%s/disable_ipv6", interface);
    FILE *file = fopen(path, "re");
    const bool enabled = file != NULL && fgetc(file) == '0';
    if (file != NULL) {
        fclose(file);
    }
    return enabled;
}

/* Returns false with errno. */
static bool accept_routers(const char *interface, bool accepts)
{
    char path[PATH_MAX];
    snprintf(path, sizeof path, "/proc/sys/net/ipv6/conf/%s/accept_ra_defrtr", interface);
    FILE *file = fopen(path, "we");
    const bool written = file != NULL && fputc(accepts ? '1' : '0', file) != EOF;
    return file != NULL && fclose(file) == 0 && written;
}

static void add_all(const char *interface, unsigned link, char **items)
{
    set_ready(link, false); /* routes need the link to be up */
    for (; *items != NULL; items++) {
        const bool ignores_routers = strcmp(*items, IGNORE_ROUTERS) == 0;
        if ((ignores_routers || strchr(*items, ':') != NULL) && !has_ipv6(interface)) {
            continue;
        }
        if (!ignores_routers) {
            set_one(link, *items);
            continue;
        }
        require(accept_routers(interface, false) ? 0 : errno, "accept_ra_defrtr");
        delete_ipv6_default_routes(link, RTPROT_RA);
    }
}

/* IPv4 routes go with the addresses. */
static void clear_all(const char *interface, unsigned link, char **items)
{
    for (; link != 0 && *items != NULL; items++) {
        if (strcmp(*items, IGNORE_ROUTERS) == 0) {
            accept_routers(interface, true); /* the interface may lack IPv6 */
            continue;
        }
        const struct address address = parse_address(*items);
        if (address.length > 0) {
            change_address(RTM_DELADDR, link, &address);
        } else if (address.family == AF_INET6) {
            delete_ipv6_default_routes(link, RTPROT_STATIC);
        }
    }
}

/* ---- DHCP ---- */

/* Returns a value of the lease, or "" if it has other characters than names and addresses do. */
static const char *lease_value(const char *name)
{
    const char *value = getenv(name);
    return value != NULL && value[strspn(value, NAME_CHARACTERS)] == '\0' ? value : "";
}

static void write_resolver(const char *path)
{
    const char *search = lease_value(*lease_value("search") != '\0' ? "search" : "domain");
    FILE *file = path != NULL && *lease_value("dns") != '\0' ? fopen(path, "we") : NULL;
    if (file == NULL) {
        return;
    }
    for (const char *at = lease_value("dns"); *at != '\0'; at += strspn(at, " ")) {
        fprintf(file, "nameserver %.*s\n", (int)strcspn(at, " "), at);
        at += strcspn(at, " ");
    }
    if (*search != '\0') {
        fprintf(file, "search %s\n", search);
    }
    fclose(file);
}

/* A request without an address deletes the interface's first one. */
static void clear_ipv4(unsigned link)
{
    union message message;
    const struct ifaddrmsg body = {.ifa_family = AF_INET, .ifa_index = link};
    do {
        begin(&message, RTM_DELADDR, 0, &body, sizeof body);
    } while (send_message(&message) == 0);
}

static void handle_event(const char *event)
{
    char address[2 * INET6_ADDRSTRLEN];
    const unsigned link = if_nametoindex(getenv("interface") != NULL ? getenv("interface") : "");
    const uint32_t mtu = (uint32_t)strtoul(lease_value("mtu"), NULL, 10);
    if (link == 0) {
        errx(2, "usage: see server/helpers/init/address.c; started by coveyd");
    }
    if (strcmp(event, "deconfig") == 0) {
        set_ready(link, false);
        clear_ipv4(link);
    }
    if (strcmp(event, "bound") != 0 && strcmp(event, "renew") != 0) {
        return;
    }
    if (mtu >= MTU_MIN) {
        change_link(link, IFLA_MTU, &mtu, sizeof mtu); /* the parent may not allow it */
    }
    snprintf(address, sizeof address, "%.15s/%.2s", lease_value("ip"),
             *lease_value("mask") != '\0' ? lease_value("mask") : "32");
    set_one(link, address);
    const char *router = lease_value(getenv(GATEWAY_VARIABLE) != NULL ? GATEWAY_VARIABLE : "router");
    if (*router != '\0' && strcmp(router, "none") != 0) {
        const struct address gateway = parse_address(router);
        add_default_route(link, &gateway);
    }
    write_resolver(getenv(RESOLVER_VARIABLE));
    set_ready(link, true);
}

static pid_t start_client(char **argv)
{
    char self[PATH_MAX] = "", name[PATH_MAX];
    snprintf(name, sizeof name, "hostname:%s", argv[ARG_REST]);
    const pid_t child = readlink("/proc/self/exe", self, sizeof self - 1) > 0 ? fork() : -1;
    if (child == 0) {
        self[strstr(self, " (deleted)") != NULL ? strlen(self) - strlen(" (deleted)") : strlen(self)] = '\0';
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        execlp("udhcpc", "udhcpc", "-f", "-t5", "-T1", "-A3", "-Omtu", "-Osearch", "-i", argv[ARG_INTERFACE], "-x",
               name, "-s", self, NULL);
        _exit(1);
    }
    return child;
}

/* Keeps a client running in the background until the container's init has exited. */
static void run_client(char **argv, int init)
{
    if (setenv(RESOLVER_VARIABLE, argv[ARG_RESOLVER], 1) != 0 ||
        (argv[ARG_GATEWAY] != NULL && setenv(GATEWAY_VARIABLE, argv[ARG_GATEWAY], 1) != 0)) {
        err(1, "setenv");
    }
    FILE *file = fopen(argv[ARG_MODE] + strlen(PID_FILE_OPTION), "we");
    const int null = open("/dev/null", O_RDWR | O_CLOEXEC);
    const pid_t supervisor = file != NULL && null >= 0 ? fork() : -1;
    if (supervisor < 0 || (supervisor > 0 && (fprintf(file, "%d\n", supervisor) < 0 || fclose(file) != 0))) {
        err(1, "cannot start the DHCP client");
    }
    if (supervisor > 0) {
        return;
    }
    if (fclose(file) != 0 || setsid() < 0 || chdir("/") != 0 || dup2(null, STDIN_FILENO) < 0 ||
        dup2(null, STDOUT_FILENO) < 0 || dup2(null, STDERR_FILENO) < 0) {
        exit(1);
    }
    for (pid_t client = -1; true;) {
        if (client < 0 || waitpid(client, NULL, WNOHANG) != 0) {
            client = start_client(argv);
        }
        if (poll(&(struct pollfd){init, POLLIN, 0}, 1, RESTART_PAUSE_MS) > 0) {
            return;
        }
    }
}

int main(int argc, char **argv)
{
    if (argc < ARG_REST) {
        handle_event(argc > 1 ? argv[1] : "");
        return 0;
    }
    const int init = pidfd_open((pid_t)strtol(argv[ARG_PID], NULL, 10), 0);
    if (init < 0 || setns(init, CLONE_NEWNET) != 0) {
        err(1, "cannot enter the container's network");
    }
    const unsigned link = if_nametoindex(argv[ARG_INTERFACE]);
    const bool releases = strcmp(argv[ARG_MODE], "release") == 0;
    if (releases && link != 0) {
        clear_ipv4(link);
    }
    if (releases || strcmp(argv[ARG_MODE], "clear") == 0) {
        clear_all(argv[ARG_INTERFACE], link, argv + ARG_REST);
    } else if (link == 0) {
        errx(1, "the container has no interface %s", argv[ARG_INTERFACE]);
    } else if (strcmp(argv[ARG_MODE], "set") == 0) {
        add_all(argv[ARG_INTERFACE], link, argv + ARG_REST);
        set_ready(link, true);
    } else if (strcmp(argv[ARG_MODE], "add") == 0) {
        add_all(argv[ARG_INTERFACE], link, argv + ARG_REST);
    } else if (argc > ARG_RESOLVER && strncmp(argv[ARG_MODE], PID_FILE_OPTION, strlen(PID_FILE_OPTION)) == 0) {
        run_client(argv, init);
    } else {
        errx(2, "unknown command %s", argv[ARG_MODE]);
    }
    return 0;
}
