/* See backend_sockets.h. The files of /proc/PID/net need no thread to enter the namespace. */
#include "backend_sockets.h"

#include "server/model/acl_rules.h"
#include "server/model/port_lists.h"

#include <errno.h>
#include <linux/if_addr.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdlib.h>

enum { LINE_BYTES = 256, HEX_BYTES = 33 };
enum { PORT_RECEIVES = 1, PORT_CONNECTED = 2 };

struct inspection {
    int64_t pid;
    struct subnet address;
    bool has_address;
    uint8_t *ports; /* the flags of each port, in the protocol that is being read */
};

/* A kernel without IPv6 lacks some files, and a process that has exited lacks all. Neither has sockets. */
static int read_lines(struct inspection *in, const char *name, void (*visit)(struct inspection *in, char *line),
                      struct error *err)
{
    char line[LINE_BYTES];
    snprintf(line, sizeof line, "/proc/%lld/net/%s", (long long)in->pid, name);
    FILE *file = fopen(line, "re");
    if (file == NULL) {
        return errno == ENOENT ? STATUS_OK : error_errno(err, errno, "Failed to open %s", line);
    }
    while (fgets(line, sizeof line, file) != NULL) {
        visit(in, line);
    }
    (void)fclose(file); /* It was only read. */
    return STATUS_OK;
}

/* Splits a line into its first `count` fields. Returns whether it has so many. */
static bool split_line(char *line, const char *separators, char **fields, size_t count)
{
    char *rest = NULL;
    for (size_t i = 0; i < count; i++) {
        fields[i] = strtok_r(i == 0 ? line : NULL, separators, &rest);
        if (fields[i] == NULL) {
            return false;
        }
    }
    return true;
}

/* ---- addresses ---- */

/* "|-- 10.0.0.2" is a leaf of the routing tables. Each own address has one. */
static void visit_route(struct inspection *in, char *line)
{
    char *fields[2];
    struct subnet leaf;
    if (split_line(line, " \n", fields, 2) && str_eq(fields[0], "|--") && address_parse(fields[1], &leaf) == 0 &&
        subnet_contains(&in->address, &leaf)) {
        in->has_address = true;
    }
}

static void visit_ipv6_address(struct inspection *in, char *line)
{
    enum { ADDRESS, FLAGS = 4, FIELD_COUNT };
    char *fields[FIELD_COUNT];
    char wanted[HEX_BYTES];
    for (size_t i = 0; i < sizeof in->address.address; i++) {
        snprintf(wanted + 2 * i, 3, "%02x", in->address.address[i]);
    }
    if (split_line(line, " \n", fields, FIELD_COUNT) && str_eq(fields[ADDRESS], wanted) &&
        (strtoul(fields[FLAGS], NULL, 16) & IFA_F_TENTATIVE) == 0) {
        in->has_address = true;
    }
}

/* ---- sockets ---- */

/* The kernel prints each 32-bit word of an address as a number. An IPv6 socket on "::" also receives IPv4. */
static bool receives_at(const char *hex, const struct subnet *address)
{
    const size_t words = strlen(hex) / 8;
    struct in6_addr bound = {0};
    for (size_t i = 0; i < words && i < 4; i++) {
        char word[9];
        snprintf(word, sizeof word, "%.8s", hex + 8 * i);
        bound.s6_addr32[i] = (uint32_t)strtoul(word, NULL, 16);
    }
    const bool any = IN6_IS_ADDR_UNSPECIFIED(&bound);
    if (address->family == AF_INET6) {
        return words == 4 && (any || memcmp(&bound, address->address, sizeof bound) == 0);
    }
    return any || ((words == 1 || IN6_IS_ADDR_V4MAPPED(&bound)) &&
                   memcmp(&bound.s6_addr32[words == 1 ? 0 : 3], address->address, 4) == 0);
}

/* A UDP socket without a peer has the state TCP_CLOSE. */
static void visit_socket(struct inspection *in, char *line)
{
    enum { ADDRESS = 1, PORT, STATE = 5, FIELD_COUNT };
    char *fields[FIELD_COUNT];
    if (!split_line(line, " :", fields, FIELD_COUNT) || str_eq(fields[0], "sl") ||
        !receives_at(fields[ADDRESS], &in->address)) {
        return;
    }
    const unsigned long state = strtoul(fields[STATE], NULL, 16);
    uint8_t *flags = &in->ports[strtoul(fields[PORT], NULL, 16) & PORT_MAX];
    if (state == TCP_LISTEN || state == TCP_CLOSE) {
        *flags |= PORT_RECEIVES;
    } else if (state != TCP_FIN_WAIT2 && state != TCP_TIME_WAIT) { /* In those, the client has all data. */
        *flags |= PORT_CONNECTED;
    }
}

/* Sets *all to the flags that every listed port has, and *any to those that one has. */
static int read_ports(struct inspection *in, bool udp, const uint32_t *ports, size_t count, unsigned *all,
                      unsigned *any, struct error *err)
{
    memset(in->ports, 0, PORT_COUNT_MAX);
    if (count > 0 && (read_lines(in, udp ? "udp" : "tcp", visit_socket, err) != STATUS_OK ||
                      read_lines(in, udp ? "udp6" : "tcp6", visit_socket, err) != STATUS_OK)) {
        return (int)err->code;
    }
    *all = PORT_RECEIVES | PORT_CONNECTED;
    *any = 0;
    for (size_t i = 0; i < count; i++) {
        *all &= in->ports[ports[i] & PORT_MAX];
        *any |= in->ports[ports[i] & PORT_MAX];
    }
    return STATUS_OK;
}

int backend_sockets_inspect(int64_t pid, const Covey__Internal__V1__InspectBackendRequest *request,
                            Covey__Internal__V1__InspectBackendResponse *out, struct error *err)
{
    struct inspection in = {.pid = pid};
    struct {
        unsigned all, any;
    } tcp = {0}, udp = {0};
    if (packet_address_parse(request->address, &in.address) != 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid address \"%.64s\"", request->address);
    }
    const bool ipv4 = in.address.family == AF_INET;
    in.ports = xmalloc(PORT_COUNT_MAX);
    const bool read =
        read_lines(&in, ipv4 ? "fib_trie" : "if_inet6", ipv4 ? visit_route : visit_ipv6_address, err) == STATUS_OK &&
        read_ports(&in, false, request->tcp_ports, request->n_tcp_ports, &tcp.all, &tcp.any, err) == STATUS_OK &&
        read_ports(&in, true, request->udp_ports, request->n_udp_ports, &udp.all, &udp.any, err) == STATUS_OK;
    free(in.ports);
    out->listens = in.has_address && (tcp.all & udp.all & PORT_RECEIVES) != 0;
    out->refuses = !in.has_address || ((tcp.any | udp.any) & PORT_RECEIVES) == 0;
    out->has_connections = (tcp.any & PORT_CONNECTED) != 0;
    return read ? STATUS_OK : (int)err->code;
}
