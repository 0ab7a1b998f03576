/* See socket_states.h. The files of /proc/PID/net need no thread to enter the namespace. */
#include "socket_states.h"

#include <arpa/inet.h>
#include <errno.h>
#include <linux/if_addr.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { LINE_BYTES = 256, HEX_BYTES = 33, PORT_COUNT = UINT16_MAX + 1 };
enum { PORT_RECEIVES = 1, PORT_CONNECTED = 2 };

struct inspection {
    int64_t pid;
    int family;
    struct in6_addr address; /* an IPv4 address is in its first word */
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
    struct in_addr leaf;
    if (split_line(line, " \n", fields, 2) && str_eq(fields[0], "|--") && inet_pton(AF_INET, fields[1], &leaf) == 1 &&
        leaf.s_addr == in->address.s6_addr32[0]) {
        in->has_address = true;
    }
}

static void visit_ipv6_address(struct inspection *in, char *line)
{
    enum { ADDRESS, FLAGS = 4, FIELD_COUNT };
    char *fields[FIELD_COUNT];
    char wanted[HEX_BYTES];
    for (size_t i = 0; i < sizeof in->address; i++) {
        snprintf(wanted + 2 * i, 3, "%02x", in->address.s6_addr[i]);
    }
    if (split_line(line, " \n", fields, FIELD_COUNT) && str_eq(fields[ADDRESS], wanted) &&
        (strtoul(fields[FLAGS], NULL, 16) & IFA_F_TENTATIVE) == 0) {
        in->has_address = true;
    }
}

/* ---- sockets ---- */

/* The kernel prints each 32-bit word of an address as a number. An IPv6 socket on "::" also receives IPv4. */
static bool receives_at(const char *hex, const struct inspection *in)
{
    const size_t words = strlen(hex) / 8;
    struct in6_addr bound = {0};
    for (size_t i = 0; i < words && i < 4; i++) {
        char word[9];
        snprintf(word, sizeof word, "%.8s", hex + 8 * i);
        bound.s6_addr32[i] = (uint32_t)strtoul(word, NULL, 16);
    }
    const bool any = IN6_IS_ADDR_UNSPECIFIED(&bound);
    if (in->family == AF_INET6) {
        return words == 4 && (any || memcmp(&bound, &in->address, sizeof bound) == 0);
    }
    return any || ((words == 1 || IN6_IS_ADDR_V4MAPPED(&bound)) &&
                   bound.s6_addr32[words == 1 ? 0 : 3] == in->address.s6_addr32[0]);
}

/* A UDP socket without a peer has the state TCP_CLOSE. */
static void visit_socket(struct inspection *in, char *line)
{
    enum { ADDRESS = 1, PORT, STATE = 5, FIELD_COUNT };
    char *fields[FIELD_COUNT];
    if (!split_line(line, " :", fields, FIELD_COUNT) || str_eq(fields[0], "sl") || !receives_at(fields[ADDRESS], in)) {
        return;
    }
    const unsigned long state = strtoul(fields[STATE], NULL, 16);
    uint8_t *flags = &in->ports[strtoul(fields[PORT], NULL, 16) % PORT_COUNT];
    if (state == TCP_LISTEN || state == TCP_CLOSE) {
        *flags |= PORT_RECEIVES;
    } else if (state != TCP_FIN_WAIT2 && state != TCP_TIME_WAIT) { /* In those, the client has all data. */
        *flags |= PORT_CONNECTED;
    }
}

struct port_flags {
    unsigned all, any; /* those that every listed port has, and those that one has */
};

static int read_ports(struct inspection *in, bool udp, struct port_array ports, struct port_flags *out,
                      struct error *err)
{
    memset(in->ports, 0, PORT_COUNT);
    if (ports.count > 0 && (read_lines(in, udp ? "udp" : "tcp", visit_socket, err) != STATUS_OK ||
                            read_lines(in, udp ? "udp6" : "tcp6", visit_socket, err) != STATUS_OK)) {
        return (int)err->code;
    }
    *out = (struct port_flags){.all = PORT_RECEIVES | PORT_CONNECTED};
    for (size_t i = 0; i < ports.count; i++) {
        out->all &= in->ports[ports.items[i] % PORT_COUNT];
        out->any |= in->ports[ports.items[i] % PORT_COUNT];
    }
    return STATUS_OK;
}

int socket_states_read(int64_t pid, const struct socket_query *query, struct socket_states *out, struct error *err)
{
    const bool ipv4 = strchr(query->address, ':') == NULL;
    struct inspection in = {.pid = pid, .family = ipv4 ? AF_INET : AF_INET6};
    struct port_flags tcp = {0}, udp = {0};
    if (inet_pton(in.family, query->address, &in.address) != 1) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid address \"%.64s\"", query->address);
    }
    in.ports = xmalloc(PORT_COUNT);
    const bool read =
        read_lines(&in, ipv4 ? "fib_trie" : "if_inet6", ipv4 ? visit_route : visit_ipv6_address, err) == STATUS_OK &&
        read_ports(&in, false, query->tcp, &tcp, err) == STATUS_OK &&
        read_ports(&in, true, query->udp, &udp, err) == STATUS_OK;
    free(in.ports);
    out->listens = in.has_address && (tcp.all & udp.all & PORT_RECEIVES) != 0;
    out->refuses = !in.has_address || ((tcp.any | udp.any) & PORT_RECEIVES) == 0;
    out->has_connections = (tcp.any & PORT_CONNECTED) != 0;
    return read ? STATUS_OK : (int)err->code;
}
