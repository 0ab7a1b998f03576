/* Hairpin mode of bridge ports. With br_netfilter, a packet that an instance sends to its own forward or NAT proxy is
 * translated inside the bridge and has to leave by the port that it came from. The mode also reflects broadcasts, so
 * only ports that need it get it. Any thread. */
#include "device_parts.h"
#include "server/agent/network/networks.h"
#include "server/agent/registry/registry.h"
#include "server/agent/system/sysfs.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

static bool bridges_use_netfilter(void)
{
    char *ipv4 = sysfs_text("", "/proc/sys/net/bridge/bridge-nf-call-iptables");
    char *ipv6 = sysfs_text("", "/proc/sys/net/bridge/bridge-nf-call-ip6tables");
    const bool used = str_eq(ipv4, "1") || str_eq(ipv6, "1");
    free(ipv4);
    free(ipv6);
    return used;
}

static bool is_nat_target(struct host *host, const json_t *parts, const json_t *nic)
{
    if (networks__has_forwards(host, part_text(nic, "parent"))) {
        return true;
    }
    for (size_t i = 0; i < json_array_size(parts); i++) {
        const json_t *part = json_array_get(parts, i);
        if (parts__kind(part) == &nat_part && str_eq(part_text(part, "nic"), part_text(nic, "device"))) {
            return true;
        }
    }
    return false;
}

static void set_mode(const char *port, bool on)
{
    char *path = xasprintf("/sys/class/net/%s/brport/hairpin_mode", port);
    const int fd = open(path, O_WRONLY | O_CLOEXEC);
    /* The port is absent while its container starts or stops. */
    if ((fd < 0 || write(fd, on ? "1" : "0", 1) < 0) && errno != ENOENT && errno != ENODEV) {
        log_warn("network.hairpin", "interface=%s errno=%d", port, errno);
    }
    if (fd >= 0) {
        close(fd);
    }
    free(path);
}

void hairpin__apply(struct host *host, const char *key)
{
    /* A change of the forwards and a change of the record both end here, and the later one must win. */
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    pthread_mutex_lock(&lock);
    json_t *parts = devices__recorded(host, key, "now");
    for (size_t i = 0; i < json_array_size(parts); i++) {
        const json_t *nic = json_array_get(parts, i);
        if (parts__kind(nic) == &nic_part && str_eq(part_text(nic, "type"), "bridged")) {
            set_mode(part_text(nic, "host_name"), is_nat_target(host, parts, nic) && bridges_use_netfilter());
        }
    }
    pthread_mutex_unlock(&lock);
    json_decref(parts);
}

void hairpin__apply_all(struct host *host)
{
    struct arena arena;
    InstanceStatus **list = NULL;
    size_t count = 0;
    arena_init(&arena);
    host_instances(host, &arena, &list, &count);
    for (size_t i = 0; i < count; i++) {
        char *key = instances__key(list[i]->project, list[i]->name);
        hairpin__apply(host, key);
        free(key);
    }
    arena_clear(&arena);
}
