/* The kernel's side of the interfaces that lead into Open vSwitch; see ovn_private.h. */
#include "ovn_private.h"

#include "server/agent/system/sysfs.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/ethtool.h>
#include <linux/sockios.h>
#include <net/if.h>
#include <netinet/in.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>

/* With rp_filter, an interface that has no address accepts no packet. */
const struct ovn_sysctl ovn__port_sysctls[] = {{"ipv4", "arp_ignore", "8"},
                                               {"ipv4", "rp_filter", "1"},
                                               {"ipv4", "forwarding", "0"},
                                               {"ipv6", "disable_ipv6", "1"},
                                               {NULL, NULL, NULL}};

static int set_sysctl(const struct ovn_sysctl *sysctl, const char *interface, const char *value, struct error *err)
{
    char *path = xasprintf("%s/conf/%s/%s", sysctl->family, interface, sysctl->name);
    const int status = tool__sysctl(path, value, true, err);
    free(path);
    return status;
}

int ovn__isolate_link(const char *name, struct error *err)
{
    for (const struct ovn_sysctl *one = ovn__port_sysctls; one->family != NULL; one++) {
        if (set_sysctl(one, name, one->value, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* The host's forwarding and rp_filter settings can overwrite the other sysctls. */
bool ovn__is_isolated(const char *name)
{
    const struct ovn_sysctl *first = &ovn__port_sysctls[0];
    char *value = sysfs_text("", "/proc/sys/net/%s/conf/%s/%s", first->family, name, first->name);
    const bool isolated = str_eq(value, first->value);
    free(value);
    return isolated;
}

void ovn__release_link(const char *name)
{
    for (const struct ovn_sysctl *one = ovn__port_sysctls; one->family != NULL; one++) {
        struct error err = ERROR_INIT;
        char *value = sysfs_text("", "/proc/sys/net/%s/conf/default/%s", one->family, one->name);
        if (*value != '\0' && set_sysctl(one, name, value, &err) != STATUS_OK) {
            log_warn("network.ovn", "interface=%s text=\"%s\"", name, err.text);
        }
        free(value);
    }
}

/* ---- checksum offload ---- */

struct offload_change {
    int64_t pid;
    int index; /* of the interface, whose name a container may have changed */
    int failure;
};

/* Runs on a thread of its own, because it enters another network namespace. */
static void *disable_offload(void *ud)
{
    struct offload_change *change = ud;
    struct ethtool_value off = {.cmd = ETHTOOL_STXCSUM, .data = 0};
    struct ifreq request = {.ifr_ifindex = change->index};
    char path[64];
    snprintf(path, sizeof path, "/proc/%lld/ns/net", (long long)change->pid);
    const int namespace = open(change->pid != 0 ? path : "/proc/thread-self/ns/net", O_RDONLY | O_CLOEXEC);
    const int fd =
        namespace >= 0 && setns(namespace, CLONE_NEWNET) == 0 ? socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0) : -1;
    const bool named = fd >= 0 && ioctl(fd, SIOCGIFNAME, &request) == 0;
    request.ifr_data = (char *)&off;
    change->failure = named && ioctl(fd, SIOCETHTOOL, &request) == 0 ? 0 : errno;
    if (fd >= 0) {
        close(fd);
    }
    if (namespace >= 0) {
        close(namespace);
    }
    return NULL;
}

int ovn__disable_peer_offload(const char *name, int64_t pid, struct error *err)
{
    struct offload_change change = {.pid = pid, .index = (int)sysfs_number("", 0, "/sys/class/net/%s/iflink", name)};
    pthread_t thread;
    if (pthread_create(&thread, NULL, disable_offload, &change) != 0) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "Failed to start a thread");
    }
    pthread_join(thread, NULL);
    if (change.failure != 0 && !(pid != 0 && change.failure == ENODEV)) { /* A container may have moved its end. */
        return error_errno(err, change.failure, "Failed to disable checksum offload at the peer of \"%s\"", name);
    }
    return STATUS_OK;
}

/* ---- addresses ---- */

int64_t ovn__mtu_of_address(const struct subnet *address)
{
    char interface[IF_NAMESIZE];
    if (if_indextoname(host_links_find_owner(address), interface) == NULL) {
        return 0;
    }
    return sysfs_number("", 0, "/sys/class/net/%s/mtu", interface);
}
