/* The DHCP and DNS server of a bridge: one dnsmasq per network. It makes itself a daemon, so it outlives ours and is taken over at the next start: known
 * by its pid file, its command line and, from then on, a pidfd. A server with other arguments than wanted is replaced. Under networks->lock. */
#include "host_names.h"
#include "network_names.h"
#include "network_resolver.h"
#include "proto/core/proc.h"
#include "proto/core/program.h"
#include "server/agent/system/detached.h"
#include "network_subnets.h"
#include "server/model/networks/dhcp_routes.h"
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/pidfd.h>
#include <sys/socket.h>
#include <unistd.h>

enum {
    ARGUMENTS_MAX = 182,
    IDLE_POLL_MS = 2,
    IDLE_POLLS_MAX = 250, /* the networks' lock is held meanwhile */
};

/* Arguments, owned; ends with NULL. */
struct arguments {
    char *items[ARGUMENTS_MAX + 1];
    size_t count;
};

static void add(struct arguments *list, const char *fmt, ...) __attribute__((format(printf, 2, 3)));
static void add(struct arguments *list, const char *fmt, ...)
{
    va_list args;
    covey_assert(list->count < ARGUMENTS_MAX);
    va_start(args, fmt);
    if (vasprintf(&list->items[list->count++], fmt, args) < 0)
        core_oom();
    va_end(args);
}

static void arguments_free(struct arguments *list)
{
    for (size_t i = 0; i < list->count; i++)
        free(list->items[i]);
}

/* ---- what it is told ---- */

/* Announces the servers of one family in dns.nameservers, or none if it has only others. Returns false without the key. */
static bool add_nameservers(const struct network *network, int family, struct arguments *list)
{
    const char *at = network__get(network, "dns.nameservers");
    char item[SUBNET_TEXT_MAX];
    struct buf servers = {0};
    struct subnet server;
    if (!at)
        return false;
    while (config__next_item(&at, item, sizeof(item)))
        if (packet_address_parse(item, &server) == 0 && server.family == family) {
            subnet_text(&server, false, item);
            buf_printf(&servers, family == AF_INET ? ",%s" : ",[%s]", item);
        }
    add(list, "--dhcp-option=%s%s", family == AF_INET ? "6" : "option6:dns-server", servers.len ? servers.data : "");
    buf_free(&servers);
    return true;
}

static void add_routes(const struct network *network, const char *gateway, struct arguments *list)
{
    struct buf routes = {0};
    if (!network__get(network, "ipv4.dhcp.routes"))
        return;
    dhcp_routes_format(network__get(network, "ipv4.dhcp.routes"), gateway, &routes);
    add(list, "--dhcp-option-force=121,%s", routes.data);
    buf_free(&routes);
}

static void add_ipv4(const struct network *network, struct arguments *list)
{
    struct subnet subnet, first, last;
    char from[SUBNET_TEXT_MAX], to[SUBNET_TEXT_MAX], item[2 * SUBNET_TEXT_MAX];
    if (!network__subnet(network, "ipv4", &subnet))
        return;
    subnet_text(&subnet, false, from);
    add(list, "--listen-address=%s", from);
    if (!network__bool(network, "ipv4.dhcp"))
        return;
    const char *ranges = network__get(network, "ipv4.dhcp.ranges"), *expiry = network__get(network, "ipv4.dhcp.expiry"), *gateway = network__get(network, "ipv4.dhcp.gateway");
    add(list, "--dhcp-no-override");
    add(list, "--dhcp-authoritative");
    add(list, "--dhcp-ignore-clid"); /* copies of a guest, and its NICs, may send the same client ID */
    if (gateway)
        add(list, "--dhcp-option-force=3,%s", gateway);
    add_routes(network, gateway ? gateway : from, list);
    const bool has_nameservers = add_nameservers(network, AF_INET, list);
    if (network->own_ipv4[0]) { /* dnsmasq would name the bridge's first address, which is the member's own */
        add(list, "--listen-address=%s", network->own_ipv4);
        if (!gateway)
            add(list, "--dhcp-option=3,%s", from);
    }
    if (!has_nameservers && (network->own_ipv4[0] || resolver__is_wanted(network))) /* dnsmasq announces itself only on port 53 */
        add(list, "--dhcp-option=6,%s", from);
    if (!str_eq(bridge__mtu(network), "1500"))
        add(list, "--dhcp-option-force=26,%s", bridge__mtu(network));
    if (network->driver->spans_cluster) { /* only the addresses that the database has allocated */
        subnet_nth(&subnet, 0, &first);
        subnet_text(&first, false, from);
        ipv4_text(UINT32_MAX << (32 - subnet.prefix), to);
        add(list, "--dhcp-range=%s,static,%s,%s", from, to, expiry);
        return;
    }
    for (const char *at = ranges; config__next_item(&at, item, sizeof(item));)
        if (!range_parse(item, &first, &last)) {
            subnet_text(&first, false, from);
            subnet_text(&last, false, to);
            add(list, "--dhcp-range=%s,%s,%s", from, to, expiry);
        }
    if (!ranges && subnet.prefix <= 30) { /* all but the network's and the broadcast address; dnsmasq leaves out its own */
        subnet_nth(&subnet, 1, &first);
        subnet_nth(&subnet, -2, &last);
        subnet_text(&first, false, from);
        subnet_text(&last, false, to);
        add(list, "--dhcp-range=%s,%s,%s", from, to, expiry);
    }
}

static void add_ipv6(const struct network *network, struct arguments *list)
{
    struct subnet subnet, first, last;
    char text[SUBNET_TEXT_MAX], to[SUBNET_TEXT_MAX], item[2 * SUBNET_TEXT_MAX];
    if (!network__subnet(network, "ipv6", &subnet))
        return;
    const char *ranges = network__get(network, "ipv6.dhcp.ranges"), *expiry = network__get(network, "ipv6.dhcp.expiry");
    subnet_text(&subnet, false, text);
    add(list, "--listen-address=%s", text);
    add(list, "--enable-ra");
    if (!add_nameservers(network, AF_INET6, list) && resolver__is_wanted(network))
        add(list, "--dhcp-option=option6:dns-server,[%s]", text);
    if (!network__bool(network, "ipv6.dhcp")) {
        add(list, "--dhcp-range=::,constructor:%s,ra-only", network->name);
        return;
    }
    if (!network__bool(network, "ipv6.dhcp.stateful")) {
        add(list, "--dhcp-range=::,constructor:%s,ra-stateless%s", network->name, network->driver->spans_cluster ? "" : ",ra-names");
        return;
    }
    if (network->driver->spans_cluster) {
        subnet_nth(&subnet, 0, &first);
        subnet_text(&first, false, text);
        add(list, "--dhcp-range=%s,static,%u,%s", text, subnet.prefix, expiry);
        return;
    }
    for (const char *at = ranges; config__next_item(&at, item, sizeof(item));)
        if (!range_parse(item, &first, &last)) {
            subnet_text(&first, false, text);
            subnet_text(&last, false, to);
            add(list, "--dhcp-range=%s,%s,%u,%s", text, to, subnet.prefix, expiry);
        }
    if (!ranges) {
        subnet_nth(&subnet, 2, &first);
        subnet_nth(&subnet, -1, &last);
        subnet_text(&first, false, text);
        subnet_text(&last, false, to);
        add(list, "--dhcp-range=%s,%s,%u,%s", text, to, subnet.prefix, expiry);
    }
}

/* An overlay's bridge also has the member's own addresses, which the name must not return. */
static void add_gateway_name(const struct network *network, const char *domain, struct arguments *list)
{
    static const char *const families[] = {"ipv4", "ipv6"};
    struct subnet gateway;
    char text[SUBNET_TEXT_MAX];
    if (!network->driver->spans_cluster) {
        add(list, "--interface-name=_gateway.%s,%s", domain, network->name);
        return;
    }
    for (size_t i = 0; i < sizeof(families) / sizeof(families[0]); i++)
        if (network__subnet(network, families[i], &gateway)) {
            subnet_text(&gateway, false, text);
            add(list, "--host-record=_gateway.%s,%s", domain, text);
        }
}

/* The user's own lines; the file is called after what they say, so that a server with others is known as another one. Caller frees. */
static char *raw_file(const struct network *network)
{
    const char *text = network__get(network, "raw.dnsmasq");
    uint32_t hash = 2166136261U;
    for (const char *c = text; c && *c; c++)
        hash = (hash ^ (unsigned char)*c) * 16777619U;
    return text ? xasprintf("%s/dnsmasq.raw-%08x", network->dir, hash) : xstrdup("");
}

static int write_raw(const struct network *network, struct error *err)
{
    char *path = raw_file(network), *text = *path ? xasprintf("%s\n", network__get(network, "raw.dnsmasq")) : NULL;
    int rc = text ? file_write_atomic(path, text, strlen(text), 0644, err) : STATUS_OK;
    free(text);
    free(path);
    return rc;
}

static void make_arguments(const struct network *network, struct arguments *list)
{
    const char *domain = network__get(network, "dns.domain"), *search = network__get(network, "dns.search");
    *list = (struct arguments){0};
    add(list, "dnsmasq");
    add(list, "--pid-file=%s/dnsmasq.pid", network->dir); /* second: how a running one is known again */
    char *raw = raw_file(network);
    add(list, "--conf-file=%s", *raw ? raw : "/dev/null"); /* with an empty name it reads /etc/dnsmasq.conf */
    free(raw);
    add(list, "--strict-order");
    if (resolver__is_wanted(network))
        add(list, "--port=%d", DNSMASQ_PORT);
    add(list, "--bind-interfaces");
    add(list, "--except-interface=lo");
    add(list, "--interface=%s", network->name);
    add(list, "--no-ping");
    add(list, "--quiet-dhcp");
    add(list, "--quiet-dhcp6");
    add(list, "--quiet-ra");
    add(list, "--dhcp-rapid-commit");
    add(list, "--dhcp-leasefile=%s/dnsmasq.leases", network->dir);
    add(list, "--no-hosts");
    add(list, "--addn-hosts=%s/" HOST_NAMES_FILE, network->dir);
    if (network->driver->spans_cluster) {
        add(list, "--dhcp-hostsdir=%s/" OVERLAY_DHCP_DIRECTORY, network->dir);
        add(list, "--hostsdir=%s/" OVERLAY_NAMES_DIRECTORY, network->dir);
        add(list, "--dhcp-lease-max=%d", NETWORK_LEASES_MAX);
    } else {
        add(list, "--dhcp-hostsfile=%s/dnsmasq.hosts", network->dir);
        add(list, "--addn-hosts=%s/" ANNOUNCED_NAMES_FILE, network->dir);
    }
    add_ipv4(network, list);
    add_ipv6(network, list);
    if (!str_eq(network__get(network, "dns.mode"), "none")) {
        add(list, "--domain=%s", domain);
        add(list, "--local=/%s/", domain);
        if (resolver__is_wanted(network))
            add(list, "--dhcp-fqdn"); /* covey-dns adds the domain to a single name */
        add_gateway_name(network, domain, list);
    }
    if (network->driver->spans_cluster)
        add(list, "--dhcp-ignore-names"); /* such a name would resolve on one member only */
    struct buf domains = {0};
    char item[256];
    for (const char *at = search; config__next_item(&at, item, sizeof(item));)
        buf_printf(&domains, ",%s", item);
    if (domains.len)
        add(list, "--dhcp-option-force=119%s", domains.data);
    buf_free(&domains);
}

/* ---- the process ---- */

void dns__forget(struct network *network)
{
    if (network->dns_fd >= 0)
        close(network->dns_fd);
    network->dns_fd = -1;
    network->dns_pid = 0;
}

static int open_server(const struct network *network, int *pid)
{
    char *path = xasprintf("%s/dnsmasq.pid", network->dir);
    int pidfd = detached_find("--pid-file=", path, pid);
    free(path);
    return pidfd;
}

static void find(struct network *network)
{
    if (detached_alive(network->dns_fd))
        return;
    dns__forget(network);
    network->dns_fd = open_server(network, &network->dns_pid);
}

int dns__pid(const struct network *network)
{
    if (detached_alive(network->dns_fd))
        return network->dns_pid;
    int pid = 0, pidfd = open_server(network, &pid); /* one that has not been adopted yet */
    if (pidfd >= 0)
        close(pidfd);
    return pid;
}

/* dnsmasq has one thread, which sleeps interruptibly only when it has no message to handle. */
static bool is_busy(int pid)
{
    struct proc_stat process;
    return proc_read_stat(pid, &process) && process.state != 'S' && process.state != 'Z';
}

void dns__await_idle(int pid)
{
    for (int i = 0; pid && i < IDLE_POLLS_MAX && is_busy(pid); i++)
        usleep(IDLE_POLL_MS * 1000);
}

void dns__stop(struct network *network)
{
    find(network);
    dns__await_idle(network->dns_pid); /* it would exit without handling a release that was just sent */
    resolver__stop(network);
    detached_stop(network->dns_fd, NETWORK_DNS_STOP_MS_MAX);
    dns__forget(network);
}

void dns__reload(const struct network *network)
{
    announced__write_names(network);
    host_names__write(network);
    if (detached_alive(network->dns_fd))
        pidfd_send_signal(network->dns_fd, SIGHUP, NULL, 0);
}

static int start(struct network *network, const struct arguments *list, struct error *err)
{
    static const char *const env[] = {"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL=C", NULL};
    struct process_result result;
    char *pid_file = xasprintf("%s/dnsmasq.pid", network->dir);
    unlink(pid_file);
    network->dns_started = time_mono_ms();
    /* It answers after it has bound its sockets and left for the background; a bad exit tells why it cannot. */
    int rc = process_run((const char *const *)list->items, env, NULL, 4096, NETWORK_DNS_START_MS_MAX, &result, err);
    char cause[PROGRAM_CAUSE_BYTES];
    if (!rc && result.exit_code)
        rc = error_set(err, STATUS_FAILED_PRECONDITION, "Failed to start dnsmasq for network \"%s\": %s", network->name, program_cause(result.err.data, cause));
    process_result_free(&result);
    if (!rc) {
        find(network);
        if (!detached_alive(network->dns_fd))
            rc = error_set(err, STATUS_INTERNAL, "dnsmasq of network \"%s\" exited immediately", network->name);
    }
    if (!rc && (rc = resolver__start(network, err)) != STATUS_OK)
        dns__stop(network);
    if (!rc)
        log_info("network.dns", "network=%s pid=%d", network->name, network->dns_pid);
    free(pid_file);
    return rc;
}

int dns__apply(struct network *network, struct error *err)
{
    struct arguments list;
    if (!network->driver->needs_dnsmasq(network)) {
        dns__stop(network);
        return STATUS_OK;
    }
    char *hosts = xasprintf("%s/dnsmasq.hosts", network->dir), *leases = xasprintf("%s/dnsmasq.leases", network->dir);
    int rc = network->driver->spans_cluster ? STATUS_OK : dir_make(hosts, 0755, err); /* it reads them as an unprivileged user */
    rc = rc ? rc : write_raw(network, err);
    announced__write_names(network);
    host_names__write(network);
    make_arguments(network, &list);
    find(network);
    if (!rc && (!detached_alive(network->dns_fd) || !detached_has_arguments(network->dns_pid, (const char *const *)list.items + 1) || resolver__is_missing(network) ||
                access(leases, F_OK) < 0)) { /* without its files nobody sees the leases */
        dns__stop(network);
        rc = start(network, &list, err);
    }
    arguments_free(&list);
    free(leases);
    free(hosts);
    return rc;
}

/* ---- leases ---- */

/* The hardware address inside a DUID of the two kinds that have one; false otherwise. */
static bool duid_hwaddr(const char *duid, char out[18])
{
    size_t skip = str_prefix(duid, "00:01:00:01:") ? 24 : str_prefix(duid, "00:03:00:01:") ? 12 : 0;
    if (!skip || strlen(duid) != skip + 17)
        return false;
    snprintf(out, 18, "%s", duid + skip);
    return true;
}

/* "<expiry> <hwaddr or iaid> <address> <name or *> <client id or duid>" a line. */
static bool lease_line(char *line, Covey__V1__NetworkLease *lease, struct arena *arena)
{
    char *field[5], *save = NULL, mac[18] = "";
    size_t count = 0;
    for (char *one = strtok_r(line, " ", &save); one && count < 5; one = strtok_r(NULL, " ", &save))
        field[count++] = one;
    struct subnet address;
    if (count < 5 || address_parse(field[2], &address))
        return false; /* the server's own "duid" line, too */
    int64_t expiry;
    if (parse_i64(field[0], 0, INT64_MAX, &expiry) || (expiry && expiry < time_unix_ns() / 1000000000))
        return false;
    bool v6 = strchr(field[2], ':') != NULL;
    if (v6 && !duid_hwaddr(field[4], mac))
        mac[0] = 0;
    covey__v1__network_lease__init(lease);
    lease->hwaddr = arena_strdup(arena, v6 ? mac : field[1]);
    lease->address = arena_strdup(arena, field[2]);
    lease->hostname = arena_strdup(arena, str_eq(field[3], "*") ? "" : field[3]);
    lease->type = (char *)"dynamic";
    return true;
}

int dns__leases(const struct network *network, struct arena *arena, Covey__V1__ListNetworkLeasesResponse *out, struct error *err)
{
    char *path = xasprintf("%s/dnsmasq.leases", network->dir), *save = NULL;
    struct buf text = {0};
    int rc = file_read(path, NETWORK_LEASE_FILE_BYTES_MAX, &text, err);
    if (rc == STATUS_NOT_FOUND) { /* nobody has asked yet */
        *err = (struct error)ERROR_INIT;
        rc = STATUS_OK;
    }
    size_t lines = 1;
    for (const char *c = text.data; !rc && c && *c; c++)
        lines += *c == '\n';
    out->leases = arena_alloc(arena, (lines < NETWORK_LEASES_MAX ? lines : NETWORK_LEASES_MAX) * sizeof(*out->leases));
    for (char *line = !rc && text.data ? strtok_r(text.data, "\n", &save) : NULL; line; line = strtok_r(NULL, "\n", &save)) {
        if (out->n_leases == NETWORK_LEASES_MAX) {
            rc = error_set(err, STATUS_RESOURCE_EXHAUSTED, "The network has more than %d leases", NETWORK_LEASES_MAX);
            break;
        }
        Covey__V1__NetworkLease *lease = arena_alloc(arena, sizeof(*lease));
        if (lease_line(line, lease, arena))
            out->leases[out->n_leases++] = lease;
    }
    names__restore(network, arena, out);
    buf_free(&text);
    free(path);
    return rc;
}
