/* The host's side of a virtual machine's NIC. A NIC that is a veth pair for containers is a tap; the others are macvtap
 * interfaces on their parent. Both exist without QEMU, which receives only descriptors, so that filters and limits are
 * in place before the guest's first packet. */
#include "devices.h"
#include "proto/core/cleanup.h"
#include "server/agent/system/link.h"
#include "server/agent/system/sysfs.h"
#include "server/agent/system/tools.h"
#include <errno.h>
#include <fcntl.h>
#include <linux/if_tun.h>
#include <net/if.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <unistd.h>

bool taps__is_tap(const json_t *nic)
{
    return json_is_true(json_object_get(nic, "tap"));
}

static int attach_queue(int fd, const char *interface, int flags)
{
    struct ifreq request = {.ifr_flags = (short)(IFF_TAP | IFF_NO_PI | IFF_MULTI_QUEUE | flags)};
    snprintf(request.ifr_name, sizeof request.ifr_name, "%.*s", IF_NAMESIZE - 1, interface);
    return ioctl(fd, TUNSETIFF, &request);
}

static int add_tap(const char *name, struct error *err)
{
    const int fd = open("/dev/net/tun", O_RDWR | O_CLOEXEC);
    if (fd < 0) {
        return error_errno(err, errno, "Failed to open /dev/net/tun");
    }
    const int status = attach_queue(fd, name, IFF_TUN_EXCL) == 0 && ioctl(fd, TUNSETPERSIST, 1) == 0
                           ? STATUS_OK
                           : error_errno(err, errno, "Failed to create the tap interface \"%s\"", name);
    close(fd);
    return status;
}

/* In the mode passthru, the machine is the only user of the parent and receives all its packets. */
static int add_macvtap(const json_t *nic, struct error *err)
{
    const char *name = part_text(nic, "host_name"), *parent = part_text(nic, "parent"), *mtu = part_text(nic, "mtu");
    if (!str_eq(part_text(nic, "type"), "physical")) {
        return TOOL(err, "ip", "link", "add", "link", parent, "name", name, "address", part_text(nic, "hwaddr"), "type",
                    "macvtap", "mode", "bridge");
    }
    if ((*mtu != '\0' && TOOL(err, "ip", "link", "set", "dev", parent, "mtu", mtu) != STATUS_OK) ||
        TOOL(err, "ip", "link", "set", "dev", parent, "up") != STATUS_OK) {
        return (int)err->code;
    }
    return TOOL(err, "ip", "link", "add", "link", parent, "name", name, "type", "macvtap", "mode", "passthru");
}

/* A macvtap has the guest's MAC address, so the host must not derive an IPv6 address from it. */
static int disable_ipv6(const char *name, struct error *err)
{
    char *path = xasprintf("ipv6/conf/%s/disable_ipv6", name);
    const int status = tool__sysctl(path, "1", true, err);
    free(path);
    return status;
}

static int set_up(const json_t *nic, struct error *err)
{
    enum { WORDS_MAX = 16 };
    const char *type = part_text(nic, "type"), *name = part_text(nic, "host_name");
    const char *mtu = part_text(nic, json_object_get(nic, "port_mtu") != NULL ? "port_mtu" : "mtu");
    const char *argv[WORDS_MAX] = {"ip", "link", "set", "dev", name};
    size_t count = 5;
    if ((!nic_is_pair(type) || str_eq(type, "bridged")) && disable_ipv6(name, err) != STATUS_OK) {
        return (int)err->code;
    }
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    if (*mtu != '\0') {
        argv[count++] = "mtu";
        argv[count++] = mtu;
    }
    if (nic_is_pair(type)) { /* A bridge without an address of its own takes the lowest one of its ports. */
        argv[count++] = "address";
        argv[count++] = nics__random_address(&arena, "fe:16:3e");
    }
    if (str_eq(type, "bridged")) {
        argv[count++] = "master";
        argv[count++] = part_text(nic, "parent");
    }
    argv[count++] = "up";
    return tool__run(argv, NULL, NULL, err);
}

int taps__create(const json_t *nic, struct error *err)
{
    const char *name = part_text(nic, "host_name");
    if ((nic_is_pair(part_text(nic, "type")) ? add_tap(name, err) : add_macvtap(nic, err)) != STATUS_OK) {
        return (int)err->code;
    }
    if (set_up(nic, err) != STATUS_OK) {
        link__delete(name, ERROR_IGNORED); /* the first error is the cause */
        return (int)err->code;
    }
    return STATUS_OK;
}

/* The kernel names the node /dev/tapINDEX, which is ambiguous between network namespaces, so a private node is used. */
static int open_macvtap(const char *interface, unsigned index)
{
    char *numbers = sysfs_text("", "/sys/class/net/%s/macvtap/tap%u/dev", interface, index);
    char random[17], path[64];
    unsigned major = 0, minor = 0;
    const bool found = sscanf(numbers, "%u:%u", &major, &minor) == 2;
    free(numbers);
    random_hex(random, 8);
    snprintf(path, sizeof path, "/dev/.covey-tap-%s", random);
    errno = ENODEV;
    if (!found || mknod(path, S_IFCHR | 0600, makedev(major, minor)) < 0) {
        return -1;
    }
    const int fd = open(path, O_RDWR | O_CLOEXEC), failure = errno;
    unlink(path);
    errno = failure;
    return fd;
}

int taps__open(const char *interface, bool offload, int *fd, struct error *err)
{
    const unsigned index = if_nametoindex(interface);
    *fd = -1;
    if (index == 0) { /* attaching a queue would create it */
        return error_set(err, STATUS_FAILED_PRECONDITION, "The host has no interface \"%s\"", interface);
    }
    *fd = sysfs_exists("", "/sys/class/net/%s/macvtap", interface) ? open_macvtap(interface, index)
                                                                   : open("/dev/net/tun", O_RDWR | O_CLOEXEC);
    if (*fd >= 0 && attach_queue(*fd, interface, offload ? IFF_VNET_HDR : 0) == 0) {
        return STATUS_OK;
    }
    error_errno(err, errno, "Failed to open the interface \"%s\"", interface);
    if (*fd >= 0) {
        close(*fd);
    }
    *fd = -1;
    return (int)err->code;
}
