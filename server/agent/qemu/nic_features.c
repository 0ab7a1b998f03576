/* See nic_features.h. */
#include "nic_features.h"

#include "server/agent/qemu/hardware/hardware_parts.h"
#include <fcntl.h>
#include <linux/vhost.h>
#include <stdcountof.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/utsname.h>
#include <unistd.h>

#define VERSION_PREFIX "pc-q35-"
#define QUEUE_RESET "nic_queue_reset"
#define USO "nic_uso"
#define USO_KERNEL "6.2"

enum { RING_RESET_BIT = 40, PROPERTIES_MAX = 4 };
enum vhost_support { VHOST_ABSENT, VHOST_WITHOUT_RESET, VHOST_COMPLETE };

static enum vhost_support examine_vhost(void)
{
    uint64_t offered = 0;
    const int fd = open("/dev/vhost-net", O_RDWR | O_CLOEXEC);
    if (fd < 0) {
        return VHOST_ABSENT;
    }
    const bool resets = ioctl(fd, VHOST_GET_FEATURES, &offered) == 0 && (offered >> RING_RESET_BIT & 1U) != 0;
    close(fd);
    return resets ? VHOST_COMPLETE : VHOST_WITHOUT_RESET;
}

static bool offers_queue_reset(const json_t *layout)
{
    return hardware__flag(layout, "emulated") || examine_vhost() != VHOST_WITHOUT_RESET;
}

static bool offers_uso(const json_t *layout)
{
    struct utsname system;
    return uname(&system) == 0 && strverscmp(system.release, USO_KERNEL) >= 0;
}

static const struct feature {
    const char *flag;
    const char *since; /* the first machine version that has it; a QEMU without that may not know the properties */
    const char *properties[PROPERTIES_MAX];
    bool (*is_offered)(const json_t *layout); /* NULL if that cannot be found out */
} features[] = {
    {QUEUE_RESET, "7.2", {"queue_reset"}, offers_queue_reset},
    {USO, "8.1", {"guest_uso4", "guest_uso6", "host_uso"}, offers_uso},
    {"nic_udp_tunnels", "10.2", {"guest_tunnel", "guest_tunnel_csum", "host_tunnel", "host_tunnel_csum"}, NULL},
};

/* A distribution's own versions, such as "pc-q35-rhel9.4.0", do not tell which properties exist. */
static bool is_in_version(const struct feature *feature, const json_t *facts)
{
    const char *version = part_text(facts, "version");
    if (!str_prefix(version, VERSION_PREFIX)) {
        return false;
    }
    const char *number = version + strlen(VERSION_PREFIX);
    return *number >= '0' && *number <= '9' && strverscmp(number, feature->since) >= 0;
}

static void turn_off(const struct feature *feature, struct qemu_plan *plan)
{
    for (size_t i = 0; i < PROPERTIES_MAX && feature->properties[i] != NULL; i++) {
        qemu__add_option(plan, "-global", "virtio-net-device.%s=off", feature->properties[i]);
    }
}

void nic_features__configure(json_t *facts, const json_t *layout, struct qemu_plan *plan)
{
    for (size_t i = 0; i < countof(features); i++) {
        const struct feature *feature = &features[i];
        const json_t *flag = layout != NULL ? json_object_get(layout, feature->flag) : json_false();
        if (!json_is_boolean(flag) || !is_in_version(feature, facts)) {
            continue;
        }
        json_object_set_new(facts, feature->flag, json_boolean(json_is_true(flag)));
        if (json_is_false(flag)) {
            turn_off(feature, plan);
        }
    }
}

/* A feature that the host does not offer stays unknown: the host may have offered it when the guest has asked. */
void nic_features__describe(json_t *layout)
{
    for (size_t i = 0; i < countof(features); i++) {
        const struct feature *feature = &features[i];
        if (json_object_get(layout, feature->flag) == NULL && is_in_version(feature, layout) &&
            feature->is_offered != NULL && feature->is_offered(layout)) {
            json_object_set_new(layout, feature->flag, json_true());
        }
    }
}

int nic_features__check(const json_t *layout, struct error *err)
{
    if (hardware__flag(layout, USO) && !offers_uso(layout)) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Until its next boot, the virtual machine needs Linux " USO_KERNEL
                         " or later on its host, for the UDP offloads of its network cards");
    }
    return STATUS_OK;
}

bool nic_features__suit_vhost(const json_t *facts)
{
    const enum vhost_support vhost = examine_vhost();
    return vhost == VHOST_COMPLETE || (vhost == VHOST_WITHOUT_RESET && !hardware__flag(facts, QUEUE_RESET));
}
