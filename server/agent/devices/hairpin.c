/* Hairpin mode of bridge ports, and bridged_nics.h. With br_netfilter, a packet that an instance sends to its own
 * forward or NAT proxy is translated inside the bridge and has to leave by the port that it came from. The mode also
 * reflects broadcasts, so only ports that need it get it. Any thread. */
#include "bridged_nics.h"
#include "device_parts.h"
#include "server/agent/network/firewall/firewall_advice.h"
#include "server/agent/network/networks.h"
#include "server/agent/registry/registry.h"

#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <unistd.h>

static bool bridges_use_netfilter(void)
{
    return bridged_frames_are_filtered(false) || bridged_frames_are_filtered(true);
}

static bool is_bridged_nic(const json_t *part)
{
    return parts__kind(part) == &nic_part && str_eq(part_text(part, "type"), "bridged");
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
        if (is_bridged_nic(nic)) {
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

void bridged_nics_follow_netfilter(struct host *host)
{
    static atomic_int last = -1;
    const int now = bridges_use_netfilter();
    if (atomic_exchange(&last, now) != now) {
        hairpin__apply_all(host);
    }
}

size_t bridged_nics_list_bridges(struct host *host, struct arena *arena, const char ***out)
{
    InstanceStatus **list = NULL;
    size_t count = 0, found = 0;
    json_t *seen = json_object();
    *out = NULL;
    host_instances(host, arena, &list, &count);
    for (size_t i = 0; i < count; i++) {
        char *key = instances__key(list[i]->project, list[i]->name);
        json_t *parts = devices__recorded(host, key, "now");
        for (size_t k = 0; k < json_array_size(parts); k++) {
            const json_t *part = json_array_get(parts, k);
            const char *bridge = part_text(part, "parent");
            if (is_bridged_nic(part) && json_object_get(seen, bridge) == NULL) {
                json_object_set_new(seen, bridge, json_true());
                *out = arena_grow(arena, (void *)*out, found, sizeof **out);
                (*out)[found++] = arena_strdup(arena, bridge);
            }
        }
        json_decref(parts);
        free(key);
    }
    json_decref(seen);
    return found;
}
