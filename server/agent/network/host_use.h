/* Whether the host itself uses an interface, or a piece of hardware, that covey is about to take from it. The answer
 * comes from the kernel; interface_users.h compares covey's own uses with each other. Any thread; may block. */
#ifndef COVEY_SERVER_AGENT_NETWORK_HOST_USE_H
#define COVEY_SERVER_AGENT_NETWORK_HOST_USE_H

#include "ip_addresses.h"
#include "server/model/devices/host_facts.h"

enum host_need {
    HOST_NEED_NONE,
    HOST_NEED_USED,  /* it has an address or a default route, is a port, or carries an interface that is used */
    HOST_NEED_VITAL, /* the member would be cut off without it */
};

struct host_use {
    enum host_need need;
    char why[256]; /* follows the name: `is a port of "br0", which has the default route` */
};

/* The VLANs of an interface keep working while it is a port or the parent of a macvtap, but not when it leaves. */
enum host_taking { HOST_TAKING_WHOLE, HOST_TAKING_UNTAGGED };

/* An interface that does not exist is unused. Fails if the kernel cannot be asked. */
int host_use_of_interface(const char *name, enum host_taking taking, struct host_use *out, struct error *err);
/* Gives TRAIT_VITAL to those of the interfaces that no instance can take. Bridges are shared, not taken. */
int host_use_mark_vital(struct host_fact *interfaces, size_t count, struct error *err);
/* Like host_use_of_interface(), for the interfaces and disks of the device that has this directory in /sys. */
int host_use_of_hardware(const char *directory, struct host_use *out, struct error *err);

struct member_address {
    struct subnet address;
    bool is_own; /* this member listens on it; otherwise it is another member's */
};
/* Registers the function that lists the addresses of the members, in `arena`. It may block. Call at startup. */
void host_use_watch_members(size_t (*list)(struct arena *arena, struct member_address **out));

#endif
