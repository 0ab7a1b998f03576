/* See subnet_check.h. New overlaps are refused, but earlier versions accepted them, and a host's addresses change. */
#include "subnet_check.h"

#include "server/agent/network/host_subnets.h"
#include "server/agent/system/conditions.h"
#include "server/core/base/daemon.h"
#include "server/model/advice.h"

#include <string.h>
#include <sys/socket.h>

/* Of two managed networks, the narrower one takes addresses from the other. */
static bool is_culprit(const struct host_subnet *own, const struct host_subnet *other)
{
    if (!own->is_managed || str_eq(own->interface, other->interface) ||
        !subnet_overlaps(&own->subnet, &other->subnet)) {
        return false;
    }
    if (!other->is_managed) {
        return true;
    }
    if (own->subnet.prefix != other->subnet.prefix) {
        return own->subnet.prefix > other->subnet.prefix;
    }
    return strcmp(own->interface, other->interface) > 0;
}

static struct condition describe(const struct host_subnet *own, const struct host_subnet *other, struct arena *arena)
{
    const char *key = own->subnet.family == AF_INET ? "ipv4.address" : "ipv6.address";
    char own_text[SUBNET_TEXT_MAX], other_text[SUBNET_TEXT_MAX];
    subnet_text(&own->subnet, true, own_text);
    subnet_text(&other->subnet, true, other_text);
    return (struct condition){
        .kind = WARNING_SUBNET_OVERLAP,
        .object = CONDITION_NETWORK,
        .name = own->interface,
        .part = key,
        .cause = arena_printf(arena,
                              "Its subnet %s overlaps with %s of %s %s, so packets for the common addresses reach only "
                              "one of them.",
                              own_text, other_text, other->is_managed ? "network" : "the host's interface",
                              other->interface),
        .advice = advise(arena,
                         "Give the network a free subnet with %p, and restart its "
                         "instances. Their addresses change.",
                         ACTION(arena, NETWORK_SET, .name = own->interface, .config = {{key, "auto"}}))};
}

void check_subnets(struct arena *arena)
{
    struct host_subnet *subnets = NULL;
    struct condition *found = NULL;
    size_t count = 0, found_count = 0;
    struct error err = ERROR_INIT;
    if (host_subnets_list(the_daemon->host, &subnets, &count, arena, &err) != STATUS_OK) {
        log_info("health.subnets", "error=\"%s\"", err.text); /* the earlier findings stay */
        return;
    }
    for (size_t i = 0; i < count; i++) {
        size_t other = 0;
        while (other < count && !is_culprit(&subnets[i], &subnets[other])) {
            other++;
        }
        if (other < count) {
            found = arena_grow(arena, found, found_count, sizeof *found);
            found[found_count++] = describe(&subnets[i], &subnets[other], arena);
        }
    }
    conditions_replace(WARNING_SUBNET_OVERLAP, false, found, found_count);
}
