/* See screen.h. QEMU's SPICE server has no listener, so only the daemon can connect a client to it. */
#include "screen.h"

#include "server/agent/qemu/hardware/hardware_parts.h"
#include <errno.h>
#include <stdio.h>
#include <sys/socket.h>
#include <unistd.h>

static int check_server(struct host *host, const char *key, struct error *err)
{
    json_t *server = NULL;
    if (qemu__qmp(host, key, "query-spice", NULL, -1, &server, err) != STATUS_OK) {
        return error_prefix(err, "Failed to reach the machine's screen");
    }
    const bool enabled = hardware__flag(server, "enabled");
    json_decref(server);
    return enabled ? STATUS_OK
                   : error_set(err, STATUS_FAILED_PRECONDITION,
                               "The machine has no screen, because QEMU lacks its SPICE module: install that on this "
                               "member, and restart the machine");
}

int machine_screen__connect(struct host *host, const char *key, int *fd, struct error *err)
{
    const struct part_owner owner = {host, key, 0};
    char random[17], name[32];
    int ends[2];
    if (check_server(host, key, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends) < 0) {
        return error_errno(err, errno, "Failed to connect to the machine's screen");
    }
    random_hex(random, 8); /* channels connect concurrently */
    snprintf(name, sizeof name, "screen-%s", random);
    if (hardware__pass_named(&owner, name, ends[1], err) != STATUS_OK ||
        hardware__run(&owner, "add_client", json_pack("{s:s, s:s}", "protocol", "spice", "fdname", name), err) !=
            STATUS_OK) {
        close(ends[0]);
        return error_prefix(err, "Failed to connect to the machine's screen");
    }
    *fd = ends[0];
    return STATUS_OK;
}
