/* Releases the DHCP leases of a NIC that is gone, or renews that of one that arrives, by sending the messages that the
 * NIC would have sent, because nothing else may write the lease file of a running dnsmasq. dnsmasq ignores a message
 * about an address outside its present subnet. Such a lease is deleted from the file while dnsmasq is stopped. */
#include "network_private.h"
#include <arpa/inet.h>
#include <errno.h>
#include <net/if.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

enum {
    MESSAGE_BYTES = 576,
    ID_BYTES = 255, /* of a client's or a server's identifier, as dnsmasq stores it */
    FIXED_BYTES = 236,
    SERVER_V4 = 67,
    SERVER_V6 = 547,
    DHCP_REQUEST = 3,
    DHCP_RELEASE = 7,
    RELEASE_ROUNDS = 3, /* each reads what the one before has left */
};

struct lease {                             /* a line of the server's file */
    const char *hwaddr, *address, *client; /* for IPv6, hwaddr holds the IAID */
    const char *server;                    /* for IPv6: the server's DUID */
};

/* Parses bytes like "01:0a:ff" and returns their number. */
static size_t parse_bytes(const char *text, uint8_t out[ID_BYTES])
{
    size_t count = 0;
    unsigned byte = 0;
    for (int used = 0; count < ID_BYTES && sscanf(text, "%2x%n", &byte, &used) == 1; text += *text == ':') {
        out[count++] = (uint8_t)byte;
        text += used;
    }
    return count;
}

static void append_bytes(uint8_t *message, size_t *length, const void *data, size_t size)
{
    if (*length + size <= MESSAGE_BYTES) {
        memcpy(message + *length, data, size);
        *length += size;
    }
}

static void send_message(const struct network *network, int family, const void *message, size_t length,
                         const struct sockaddr *to, socklen_t size)
{
    int fd = socket(family, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    if (fd < 0 || setsockopt(fd, SOL_SOCKET, SO_BINDTODEVICE, network->name, (socklen_t)strlen(network->name)) < 0 ||
        sendto(fd, message, length, MSG_DONTWAIT, to, size) < 0) {
        log_warn("network.release", "network=%s errno=%d", network->name, errno);
    }
    if (fd >= 0) {
        close(fd);
    }
}

static void send_v4(const struct network *network, const struct lease *lease, uint8_t type)
{
    static const uint8_t start[] = {1, 1, 6}, server_option[] = {54, 4}, end = 255;
    const uint8_t options[] = {0x63, 0x82, 0x53, 0x63, 53, 1, type};
    uint8_t message[MESSAGE_BYTES] = {0}, id[ID_BYTES];
    size_t length = FIXED_BYTES, count = parse_bytes(lease->client, id);
    struct sockaddr_in server = {.sin_family = AF_INET, .sin_port = htons(SERVER_V4)};
    struct subnet own;
    const char *address = network__get(network, "ipv4.address");
    if (address == NULL || subnet_parse(address, &own) != 0) {
        return;
    }
    char text[INET_ADDRSTRLEN];
    snprintf(text, sizeof text, "%.*s", (int)strcspn(address, "/"), address);
    /* dnsmasq identifies itself by the bridge's first address. */
    inet_pton(AF_INET, *network->own_ipv4 != '\0' ? network->own_ipv4 : text, &server.sin_addr);
    memcpy(message, start, sizeof start);
    random_bytes(message + 4, 4);
    inet_pton(AF_INET, lease->address, message + 12);
    uint8_t hwaddr[ID_BYTES];
    memcpy(message + 28, hwaddr, parse_bytes(lease->hwaddr, hwaddr) == 6 ? 6 : 0);
    append_bytes(message, &length, options, sizeof options);
    if (type == DHCP_RELEASE) { /* a request that names a server is not a renewal */
        append_bytes(message, &length, server_option, sizeof server_option);
        append_bytes(message, &length, &server.sin_addr, 4);
    }
    if (count > 0) {
        const uint8_t head[] = {61, (uint8_t)count};
        append_bytes(message, &length, head, sizeof head);
        append_bytes(message, &length, id, count);
    }
    append_bytes(message, &length, &end, 1);
    send_message(network, AF_INET, message, length, (struct sockaddr *)&server, sizeof server);
}

static void add_option(uint8_t *message, size_t *length, uint16_t code, const void *data, size_t size)
{
    const uint16_t head[] = {htons(code), htons((uint16_t)size)};
    append_bytes(message, length, head, sizeof head);
    append_bytes(message, length, data, size);
}

static void release_v6(const struct network *network, const struct lease *lease)
{
    uint8_t message[MESSAGE_BYTES] = {8}, id[ID_BYTES], association[40] = {0};
    size_t length = 4;
    struct sockaddr_in6 servers = {
        .sin6_family = AF_INET6, .sin6_port = htons(SERVER_V6), .sin6_scope_id = if_nametoindex(network->name)};
    const uint32_t number = htonl((uint32_t)strtoul(lease->hwaddr + (lease->hwaddr[0] == 'T'), NULL, 10));
    const uint16_t address_head[] = {htons(5), htons(24)};
    inet_pton(AF_INET6, "ff02::1:2", &servers.sin6_addr);
    random_bytes(message + 1, 3);
    add_option(message, &length, 1, id, parse_bytes(lease->client, id));
    add_option(message, &length, 2, id, parse_bytes(lease->server, id));
    memcpy(association, &number, 4);
    memcpy(association + 12, address_head, 4);
    inet_pton(AF_INET6, lease->address, association + 16);
    add_option(message, &length, 3, association, sizeof association);
    add_option(message, &length, 8, "\0", 2);
    send_message(network, AF_INET6, message, length, (struct sockaddr *)&servers, sizeof servers);
}

static bool read_leases_once(const char *path, struct buf *text)
{
    buf_free(text);
    *text = (struct buf){0};
    return file_read(path, NETWORK_LEASE_FILE_BYTES_MAX, text, ERROR_IGNORED) == STATUS_OK && text->len > 0;
}

/* dnsmasq truncates its lease file and writes it again after each change, and may not have handled the NIC's request
 * yet. A file without the NIC is therefore read again when dnsmasq is idle. */
static bool read_leases(int pid, const char *path, const char *mark, struct buf *text)
{
    covey_assert(mark != NULL);
    if (read_leases_once(path, text) && text->data[text->len - 1] == '\n' && strcasestr(text->data, mark) != NULL) {
        return true;
    }
    dns__await_idle(pid);
    return read_leases_once(path, text);
}

static bool is_ipv6(const struct lease *lease)
{
    return strchr(lease->address, ':') != NULL;
}

static bool belongs_to(const struct lease *lease, const char *hwaddr)
{
    const size_t client = strlen(lease->client), own = strlen(hwaddr);
    if (!is_ipv6(lease)) {
        return strcasecmp(lease->hwaddr, hwaddr) == 0;
    }
    return client > own && strcasecmp(lease->client + client - own, hwaddr) == 0; /* Most DUIDs end with the MAC. */
}

static bool is_selected(const struct lease *lease, struct lease_selection selection)
{
    return selection.hwaddr != NULL ? belongs_to(lease, selection.hwaddr) : str_eq(lease->address, selection.address);
}

/* Sends a release for each selected lease, and counts them in *sent. If no dnsmasq runs, deletes them from the file,
 * from which the next one starts. */
static int release_leases(const struct network *network, struct lease_selection selection, size_t *sent,
                          struct error *err)
{
    char *path = xasprintf("%s/dnsmasq.leases", network->dir), *save = NULL, server[3 * ID_BYTES + 1] = "";
    struct buf text = {0}, kept = {0};
    const int pid = dns__pid(network);
    const bool known = read_leases(pid, path, selection.hwaddr != NULL ? selection.hwaddr : selection.address, &text);
    bool edited = false;
    *sent = 0;
    for (char *line = known ? strtok_r(text.data, "\n", &save) : NULL; line != NULL;
         line = strtok_r(NULL, "\n", &save)) {
        char field[4][3 * ID_BYTES + 1];
        const struct lease lease = {field[0], field[1], field[3], server};
        if (str_prefix(line, "duid ")) { /* dnsmasq writes its own identifier before the IPv6 leases. */
            snprintf(server, sizeof server, "%s", line + strlen("duid "));
        }
        if (sscanf(line, "%*s %765s %765s %765s %765s", field[0], field[1], field[2], field[3]) != 4 ||
            !is_selected(&lease, selection)) {
            buf_printf(&kept, "%s\n", line);
        } else if (pid == 0) {
            edited = true;
        } else if (is_ipv6(&lease)) {
            release_v6(network, &lease);
            (*sent)++;
        } else {
            send_v4(network, &lease, DHCP_RELEASE);
            (*sent)++;
        }
    }
    const int status = edited ? file_write_atomic(path, kept.len > 0 ? kept.data : "", kept.len, 0644, err) : STATUS_OK;
    buf_free(&kept);
    buf_free(&text);
    free(path);
    return status;
}

void dns__release(const struct network *network, const char *hwaddr)
{
    struct error err = ERROR_INIT;
    size_t sent = 0;
    if (release_leases(network, (struct lease_selection){.hwaddr = hwaddr}, &sent, &err) != STATUS_OK) {
        log_warn("network.release", "network=%s text=\"%s\"", network->name, err.text);
    }
}

int dns__end_leases(struct network *network, struct lease_selection selection, struct error *err)
{
    size_t sent = 0;
    for (int round = 0; round < RELEASE_ROUNDS; round++) {
        const int status = release_leases(network, selection, &sent, err);
        if (status != STATUS_OK || sent == 0) {
            return status;
        }
        dns__await_idle(dns__pid(network));
    }
    log_info("network.release", "network=%s text=\"restarting dnsmasq, which has ignored a release\"", network->name);
    dns__stop(network);
    const bool edited = release_leases(network, selection, &sent, err) == STATUS_OK;
    const bool restarted = dns__apply(network, edited ? err : ERROR_IGNORED) == STATUS_OK;
    networks__wake_watcher((struct networks *)network->all); /* it watches the new process, or tries again */
    if (!edited || !restarted) {
        return (int)err->code;
    }
    return sent == 0 ? STATUS_OK
                     : error_set(err, STATUS_UNAVAILABLE, "dnsmasq of network \"%s\" does not stop", network->name);
}

void dns__renew(const struct network *network, const char *hwaddr, const char *address)
{
    send_v4(network, &(struct lease){.hwaddr = hwaddr, .address = address, .client = ""}, DHCP_REQUEST);
}
