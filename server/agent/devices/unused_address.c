/* See unused_address.h. */
#include "unused_address.h"

#include "device_parts.h"
#include "nic_lan.h"
#include "proto/core/cleanup.h"
#include "proto/core/hint.h"
#include "server/agent/network/host_links.h"
#include "server/agent/network/neighbor_frames.h"
#include "server/agent/system/netns.h"

#include <errno.h>
#include <net/if.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>

enum { QUERIES = 4, QUERY_MS = 125 };

static int refuse(const json_t *part, const char *user, struct error *err)
{
    error_set(err, STATUS_FAILED_PRECONDITION, "Address %s is in use by %s", part_text(part, "address"), user);
    return error_hint(err, "free the address, or change %s of this NIC", part_text(part, "option"));
}

int unused_address__describe(struct device_view *view, const struct device *device, const char *key, const json_t *nic,
                             struct error *err)
{
    const char *value = device_get(device, key);
    const char *text = arena_strndup(view->arena, value, strcspn(value, "/"));
    struct subnet address;
    if (json_object_get(nic, "disconnected") != NULL || address_parse(text, &address) != 0) {
        return STATUS_OK;
    }
    /* The part repeats "parent" and "vlan", so that a NIC asks again in another segment. */
    json_t *part =
        json_pack("{s:s, s:s, s:s, s:s, s:s, s:s, s:s, s:s*}", "device", device->name, "kind", unused_address_part.name,
                  "option", key, "address", text, "interface", part_text(nic, "name"), "port",
                  part_text(nic, "host_name"), "parent", part_text(nic, "parent"), "vlan", device_get(device, "vlan"));
    json_array_append_new(view->parts, part);
    if (parts__have(view->now, part) || host_links_find_owner(&address) == 0) {
        return STATUS_OK;
    }
    refuse(part, "the host", err);
    return error_prefix(err, "Failed to start device \"%s\"", device->name);
}

/* Neighbor discovery needs a source. The interface may not have this address yet, but the answer is sent to its MAC. */
static struct subnet link_local_of(const uint8_t *mac)
{
    return (struct subnet){
        AF_INET6, {0xfe, 0x80, [8] = (uint8_t)(mac[0] ^ 2), mac[1], mac[2], 0xff, 0xfe, mac[3], mac[4], mac[5]}, 128};
}

/* A NIC that takes a whole interface has no MAC address in its part. */
static bool read_hwaddr(int fd, const char *interface, uint8_t out[MAC_BYTES])
{
    struct ifreq request = {0};
    snprintf(request.ifr_name, sizeof request.ifr_name, "%s", interface);
    if (ioctl(fd, SIOCGIFHWADDR, &request) != 0) {
        return false;
    }
    memcpy(out, request.ifr_hwaddr.sa_data, MAC_BYTES);
    return true;
}

static bool await_answer(int fd, const struct subnet *address, struct neighbor_message *out)
{
    const int64_t until_ms = time_mono_ms() + QUERY_MS;
    for (int64_t left_ms = QUERY_MS; left_ms > 0; left_ms = until_ms - time_mono_ms()) {
        poll(&(struct pollfd){.fd = fd, .events = POLLIN}, 1, (int)left_ms);
        if (neighbor_receive(fd, address->family, out) && out->kind == NEIGHBOR_ANSWER &&
            subnet_contains(address, &out->target)) {
            return true;
        }
    }
    return false;
}

static int ask_neighbors(void *ud, struct error *err)
{
    const json_t *part = ud;
    struct neighbor_link link = {.index = (int)if_nametoindex(part_text(part, "interface"))};
    struct neighbor_message answer;
    struct subnet address;
    uint8_t frame[NEIGHBOR_FRAME_BYTES_MAX];
    if (address_parse(part_text(part, "address"), &address) != 0) {
        return error_set(err, STATUS_INTERNAL, "The recorded address is invalid");
    }
    if (host_links_find_owner(&address) != 0) { /* A restarted daemon attaches all parts again. */
        return STATUS_OK;
    }
    AUTO(close_descriptor) const int fd = link.index > 0 ? neighbor_open(address.family, link.index, false) : -1;
    if (fd < 0 || !read_hwaddr(fd, part_text(part, "interface"), link.hwaddr)) {
        return error_errno(err, errno, "Failed to open a socket on %s", part_text(part, "interface"));
    }
    link.own = link_local_of(link.hwaddr);
    const size_t bytes = neighbor_write_query(&link, &address, false, frame);
    for (int i = 0; i < QUERIES; i++) {
        neighbor_send(fd, address.family, link.index, NULL, frame, bytes);
        if (await_answer(fd, &address, &answer) && memcmp(answer.source, link.hwaddr, MAC_BYTES) != 0) {
            const uint8_t *mac = answer.source;
            AUTO(free_memory)
            char *user = xasprintf("%02x:%02x:%02x:%02x:%02x:%02x", mac[0], mac[1], mac[2], mac[3], mac[4], mac[5]);
            return refuse(part, user, err);
        }
    }
    return STATUS_OK;
}

static int attach(const struct part_owner *owner, const json_t *part, struct error *err)
{
    AUTO(free_memory) char *path = xasprintf("/proc/%lld/ns/net", (long long)owner->pid);
    nic_lan__await_port(part_text(part, "port"));
    return netns_run(path, ask_neighbors, (void *)part, err);
}

static int detach(const struct part_owner *owner, const json_t *part, struct error *err)
{
    return STATUS_OK;
}

const struct part_kind unused_address_part = {.name = "unused_address", .attach = attach, .detach = detach};
