/* See lan_port.h. */
#include "lan_port.h"

#include "proto/core/cleanup.h"
#include "server/agent/system/link.h"
#include "server/agent/system/netns.h"
#include "server/agent/system/sysfs.h"
#include "server/agent/system/tools.h"

#include <arpa/inet.h>
#include <fcntl.h>
#include <linux/if_bridge.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>

enum { RECEIVE_BUFFER_BYTES = 1 << 20, DRAINED_FRAMES_MAX = 1 << 14 /* more than that buffer holds */ };

static struct {
    int namespace, socket;
} ports = {-1, -1};

static int set_up_namespace(void *ud, struct error *err)
{
    const int bytes = RECEIVE_BUFFER_BYTES;
    if (tool__sysctl("ipv6/conf/default/disable_ipv6", "1", true, err) != STATUS_OK) {
        return (int)err->code;
    }
    ports.namespace = open(NETNS_OWN_PATH, O_RDONLY | O_CLOEXEC);
    if (ports.namespace >= 0) {
        ports.socket = socket(AF_PACKET, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, htons(ETHERTYPE_ECHO_REPLY));
    }
    if (ports.socket < 0) {
        close_descriptor(&ports.namespace);
        return error_errno(err, errno, "Failed to open a packet socket");
    }
    (void)setsockopt(ports.socket, SOL_SOCKET, SO_RCVBUFFORCE, &bytes, sizeof bytes); /* as in neighbor_open() */
    return STATUS_OK;
}

void lan_port_hwaddr(const char *network, const struct lan_member *member, uint8_t out[MAC_BYTES])
{
    char digest[65];
    char text[32];
    /* The address tells apart the members of two clusters in one LAN. */
    AUTO(free_memory)
    char *identity = xasprintf("%s/%llu/%s", network, (unsigned long long)member->id, member->address);
    sha256_hex(identity, strlen(identity), digest);
    snprintf(text, sizeof text, "02:%.2s:%.2s:%.2s:%.2s:%.2s", digest, digest + 2, digest + 4, digest + 6, digest + 8);
    hwaddr_parse(text, out);
}

static int join_vlan(const char *name, const struct lan_port_plan *plan, struct error *err)
{
    const int64_t usual = sysfs_number("", 0, "/sys/class/net/%s/bridge/default_pvid", plan->bridge);
    struct buf lines = {0};
    if (usual != 0) {
        buf_printf(&lines, "vlan del dev %s vid %d\n", name, (int)usual);
    }
    buf_printf(&lines, "vlan add dev %s vid %s pvid untagged\n", name, plan->vlan);
    const int status = link__run_bridge_batch(lines.data, false, err);
    buf_free(&lines);
    return status;
}

/* Makes the kernel return each echo request. The table outlives the port, and the network's next port replaces it. */
static int answer_echoes(const char *path, const char *name, const struct lan_port_plan *plan, struct arena *arena,
                         struct error *err)
{
    const uint8_t *mac = plan->hwaddr;
    const char *own =
        arena_printf(arena, "%02x:%02x:%02x:%02x:%02x:%02x", mac[0], mac[1], mac[2], mac[3], mac[4], mac[5]);
    const char *table =
        arena_printf(arena, "table netdev port_%02x%02x%02x%02x%02x", mac[1], mac[2], mac[3], mac[4], mac[5]);
    const char *script =
        arena_printf(arena,
                     "%s\ndelete %s\n%s {\nchain requests {\ntype filter hook ingress device \"%s\" priority 0;\n"
                     "ether daddr %s ether type %d ether daddr set ether saddr ether saddr set %s "
                     "ether type set %d fwd to \"%s\"\n}\n}\n",
                     table, table, table, name, own, ETHERTYPE_ECHO_REQUEST, own, ETHERTYPE_ECHO_REPLY, name);
    const char *const argv[] = {"nsenter", arena_printf(arena, "--net=%s", path), "nft", "-f", "-", NULL};
    return tool__run(argv, script, NULL, err);
}

/* A bridge without a MAC address of its own takes the lowest one of its ports, so the host's end gets a high one. */
static int create_pair(const char *name, const struct lan_port_plan *plan, struct error *err)
{
    const uint8_t *mac = plan->hwaddr;
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    const char *path = arena_printf(&arena, "/proc/%d/fd/%d", (int)getpid(), ports.namespace);
    const char *tail = arena_printf(&arena, "%02x:%02x:%02x:%02x", mac[2], mac[3], mac[4], mac[5]);
    const char *outside = arena_printf(
        &arena,
        "link add dev %s mtu %d address fe:ff:%s type veth peer name %s mtu %d address %02x:%02x:%s netns %s\n"
        "link set dev %s alias \"covey probe of %s\" master %s\n",
        name, (int)plan->mtu, tail, name, (int)plan->mtu, mac[0], mac[1], tail, path, name, plan->network,
        plan->bridge);
    const char *inside = arena_printf(&arena, "link set dev %s up\n", name);
    if (link__run_batch(NULL, outside, err) != STATUS_OK ||
        tool__sysctl(arena_printf(&arena, "ipv6/conf/%s/disable_ipv6", name), "1", true, err) != STATUS_OK ||
        (plan->vlan != NULL && join_vlan(name, plan, err) != STATUS_OK) ||
        answer_echoes(path, name, plan, &arena, err) != STATUS_OK || link__run_batch(path, inside, err) != STATUS_OK) {
        return (int)err->code;
    }
    return TOOL(err, "ip", "link", "set", "dev", name, "up");
}

int lan_port_create(struct lan_port *port, const struct lan_port_plan *plan, struct error *err)
{
    struct ifreq request = {0};
    char random[12];
    covey_assert(port->name[0] == '\0');
    if (ports.socket < 0 && netns_run(NULL, set_up_namespace, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    random_hex(random, 5); /* The kernel may still be deleting the port of the previous daemon. */
    snprintf(request.ifr_name, sizeof request.ifr_name, "veth%s", random);
    int status = create_pair(request.ifr_name, plan, err);
    if (status == STATUS_OK && ioctl(ports.socket, SIOCGIFINDEX, &request) != 0) {
        status = error_errno(err, errno, "Failed to find the interface %s", request.ifr_name);
    }
    if (status != STATUS_OK) {
        link__delete(request.ifr_name, ERROR_IGNORED); /* the first error is the cause */
        return status;
    }
    *port = (struct lan_port){.link.index = request.ifr_ifindex};
    memcpy(port->name, request.ifr_name, sizeof port->name);
    memcpy(port->link.hwaddr, plan->hwaddr, MAC_BYTES);
    return STATUS_OK;
}

int lan_port_delete(struct lan_port *port, struct error *err)
{
    if (port->name[0] != '\0' && link__delete(port->name, err) != STATUS_OK) {
        return (int)err->code;
    }
    *port = (struct lan_port){0};
    return STATUS_OK;
}

bool lan_port_forwards(struct lan_port *port)
{
    if (port->name[0] != '\0' && !port->forwards) {
        port->forwards = sysfs_number("", 0, "/sys/class/net/%s/brport/state", port->name) == BR_STATE_FORWARDING;
    }
    return port->forwards;
}

int lan_port_socket(void)
{
    return ports.socket;
}

void lan_port_drain(void)
{
    struct neighbor_message message;
    int frames = 0;
    while (frames < DRAINED_FRAMES_MAX && neighbor_receive(ports.socket, AF_PACKET, &message)) {
        frames++;
    }
}
