/* What the DHCP servers of managed bridges know of instances: a file for each NIC in <network>/dnsmasq.hosts, written when the instance starts and removed with
 * it. The servers read them on SIGHUP. Any thread. */
#include "server/model/device_rules.h"
#include "fixed_leases.h"
#include "network_subnets.h"
#include <dirent.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/stat.h>
#include <unistd.h>

enum { HOST_LINE_BYTES_MAX = 1024 };

/* Takes the name out of a NIC's file. Returns false if the file does not end in that name. */
static bool cut_name(const char *path, const char *name, struct buf *line)
{
    char *last = file_read(path, HOST_LINE_BYTES_MAX, line, ERROR_IGNORED) == STATUS_OK && line->data ? strrchr(line->data, ',') : NULL;
    if (!last || strncasecmp(last + 1, name, strlen(name)) != 0 || !str_eq(last + 1 + strlen(name), "\n"))
        return false;
    line->len = (size_t)(last - line->data);
    buf_puts(line, "\n");
    return true;
}

/* A failover may bring an instance to a host where one of another project has its name. A running instance keeps the
 * name. A stopped one loses it, until its next start writes its file again. */
static bool claim_name(const struct host *host, const struct dhcp_nic *nic, const char *hosts, const char *own_key)
{
    bool available = true;
    DIR *dir = opendir(hosts);
    for (struct dirent *entry; dir && available && (entry = readdir(dir));) {
        const char *dot = strrchr(entry->d_name, '.');
        if (!dot || entry->d_name[0] == '.' || !strcasestr(entry->d_name, nic->instance)) /* the key has the name */
            continue;
        char *key = xasprintf("%.*s", (int)(dot - entry->d_name), entry->d_name), *path = xasprintf("%s/%s", hosts, entry->d_name);
        struct buf line = {0};
        if (!str_eq(key, own_key) && cut_name(path, nic->instance, &line))
            available = !nic->is_running(host, key) && file_write_atomic(path, line.data, line.len, 0644, ERROR_IGNORED) == STATUS_OK;
        buf_free(&line);
        free(path);
        free(key);
    }
    if (dir)
        closedir(dir);
    return available;
}

/* Keys are [PROJECT_]INSTANCE. */
static const char *name_in_key(const char *key)
{
    return strrchr(key, '_') ? strrchr(key, '_') + 1 : key;
}

/* The NIC in `own` is about to be forgotten. If it has its instance's name, one that claim_name() left without gets it. */
static void pass_name_on(const char *hosts, const char *own, const char *own_key)
{
    const char *name = name_in_key(own_key);
    char *own_path = xasprintf("%s/%s", hosts, own);
    struct buf own_line = {0};
    DIR *dir = cut_name(own_path, name, &own_line) ? opendir(hosts) : NULL;
    bool passed = false;
    for (struct dirent *entry; dir && !passed && (entry = readdir(dir));) {
        const char *dot = strrchr(entry->d_name, '.');
        if (!dot || entry->d_name[0] == '.')
            continue;
        char *key = xasprintf("%.*s", (int)(dot - entry->d_name), entry->d_name), *path = xasprintf("%s/%s", hosts, entry->d_name);
        struct buf line = {0};
        passed = !str_eq(key, own_key) && strcasecmp(name_in_key(key), name) == 0;
        if (passed && !cut_name(path, name, &line) && line.len > 0) {
            line.len = strcspn(line.data, "\n");
            buf_printf(&line, ",%s\n", name_in_key(key));
            file_write_atomic(path, line.data, line.len, 0644, ERROR_IGNORED); /* else its next start writes it */
        }
        buf_free(&line);
        free(path);
        free(key);
    }
    if (dir)
        closedir(dir);
    buf_free(&own_line);
    free(own_path);
}

/* Files are <instance key>.<device>; a key may hold dots, the escaped name of a device none. */
static bool forget_in(struct network *network, const char *key, const char *device)
{
    char *hosts = xasprintf("%s/dnsmasq.hosts", network->dir), *prefix = xasprintf("%s.", key);
    char *own = device != NULL ? device_file_name(device, ".") : NULL;
    bool any = false;
    DIR *dir = opendir(hosts);
    for (struct dirent *entry; dir && (entry = readdir(dir));) {
        const char *rest = str_prefix(entry->d_name, prefix) ? entry->d_name + strlen(prefix) : NULL;
        if (!rest || strchr(rest, '.') || (device && !str_eq(rest, own)))
            continue;
        char *path = xasprintf("%s/%s", hosts, entry->d_name);
        fixed_leases__end_former(network, path, NULL); /* nothing else records the NIC's hardware address */
        free(path);
        pass_name_on(hosts, entry->d_name, key);
        any = unlinkat(dirfd(dir), entry->d_name, 0) == 0 || any;
    }
    if (dir)
        closedir(dir);
    free(prefix);
    free(own);
    free(hosts);
    return any;
}

/* In all networks but `but` (NULL: in all). The lock is held. */
static void forget_but(struct host *host, const struct network *but, const char *key, const char *device)
{
    struct network *network, *next;
    HASH_ITER(hh, host->networks->all, network, next)
        if (network != but && forget_in(network, key, device))
            dns__reload(network);
}

static void forget(struct host *host, const char *key, const char *device)
{
    pthread_mutex_lock(&host->networks->lock);
    forget_but(host, NULL, key, device);
    pthread_mutex_unlock(&host->networks->lock);
}

void networks__forget_nic(struct host *host, const char *key, const char *device)
{
    forget(host, key, device);
}

void networks__forget_instance(struct host *host, const char *key)
{
    forget(host, key, NULL);
}

char *network__nic_file(const struct network *network, const char *key, const char *device)
{
    char *name = device_file_name(device, "."), *path = xasprintf("%s/dnsmasq.hosts/%s.%s", network->dir, key, name);
    free(name);
    return path;
}

static int remember(const struct host *host, const struct network *network, const char *key, const struct dhcp_nic *nic, struct error *err)
{
    const char *ipv4 = nic->ipv4, *ipv6 = nic->ipv6;
    char *hosts = xasprintf("%s/dnsmasq.hosts", network->dir), *path = network__nic_file(network, key, nic->device);
    struct buf line = {0};
    struct stat st;
    int rc = STATUS_OK;
    buf_puts(&line, nic->hwaddr);
    if (*ipv4)
        buf_printf(&line, ",%s", ipv4);
    if (*ipv6)
        buf_printf(&line, ",[%s]", ipv6);
    if (network__names_instances(network) && claim_name(host, nic, hosts, key))
        buf_printf(&line, ",%s", nic->instance);
    buf_puts(&line, "\n");
    if (stat(hosts, &st) == 0) { /* else the network has no server */
        rc = file_write_atomic(path, line.data, line.len, 0644, err);
        rc = rc ? rc : announced__mark(network, strrchr(path, '/') + 1, nic->announced, err);
        dns__reload(network);
    }
    buf_free(&line);
    free(path);
    free(hosts);
    return rc;
}

int networks__remember_nic(struct host *host, const char *key, const struct dhcp_nic *nic, struct error *err)
{
    struct network *network = NULL;
    int rc = STATUS_OK;
    if (!*nic->network)
        return STATUS_OK;
    pthread_mutex_lock(&host->networks->lock);
    HASH_FIND_STR(host->networks->all, nic->network, network);
    forget_but(host, network, key, nic->device); /* it may have been in another one */
    if (network && network->driver->manages_addresses)
        rc = fixed_leases__claim(host, network, key, nic, err);
    if (!rc && network && network->driver->manages_addresses && !network->driver->spans_cluster) /* the leader names the NICs of an overlay */
        rc = remember(host, network, key, nic, err);
    pthread_mutex_unlock(&host->networks->lock);
    return rc;
}
