/* What the DHCP servers of managed bridges know of instances: a file for each NIC in <network>/dnsmasq.hosts, written when the instance starts and removed with
 * it. The servers read them on SIGHUP. Any thread. */
#include "server/model/device_rules.h"
#include "fixed_leases.h"
#include "network_names.h"
#include "network_subnets.h"
#include <dirent.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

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

static int remember(const struct network *network, const char *key, const struct dhcp_nic *nic, struct error *err)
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
    names__add_label(network, key, &line);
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
        rc = remember(network, key, nic, err);
    pthread_mutex_unlock(&host->networks->lock);
    return rc;
}
