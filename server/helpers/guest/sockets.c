/* The service `sockets`. */
#include "agent.h"
#include "server/helpers/common/socket_states.h"
#include <stdio.h>
#include <string.h>
#include <unistd.h>

static struct port_array read_ports(const json_t *list, struct arena *arena)
{
    uint32_t *ports = arena_alloc(arena, (json_array_size(list) + 1) * sizeof *ports);
    for (size_t i = 0; i < json_array_size(list); i++) {
        ports[i] = (uint32_t)json_integer_value(json_array_get(list, i));
    }
    return (struct port_array){ports, json_array_size(list)};
}

/* Such a guest may pass connections on to its own containers, and then has no sockets for them. */
static bool forwards_packets(const char *address)
{
    const bool ipv4 = strchr(address, ':') == NULL;
    FILE *file = fopen(ipv4 ? "/proc/sys/net/ipv4/ip_forward" : "/proc/sys/net/ipv6/conf/all/forwarding", "re");
    if (file == NULL) {
        return true; /* unknown */
    }
    const bool forwards = fgetc(file) != '0';
    (void)fclose(file); /* It was only read. */
    return forwards;
}

int sockets__serve(const struct agent_call *call, json_t *answer, struct error *err)
{
    struct arena arena;
    struct socket_states found = {0};
    arena_init(&arena);
    const struct socket_query query = {.address = helper__text(call->request, "address"),
                                       .tcp = read_ports(json_object_get(call->request, "tcp"), &arena),
                                       .udp = read_ports(json_object_get(call->request, "udp"), &arena)};
    const int status = socket_states_read(getpid(), &query, &found, err);
    const bool idle = query.tcp.count == 0 || (!found.has_connections && !forwards_packets(query.address));
    json_object_set_new(answer, "listens", json_boolean(found.listens));
    json_object_set_new(answer, "idle", json_boolean(idle));
    arena_clear(&arena);
    return status;
}
