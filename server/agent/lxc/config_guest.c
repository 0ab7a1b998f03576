/* Mounts the directory of the guest socket as /dev/lxd and /dev/incus. Binding the directory instead of the socket lets
 * containers see the sockets of later gateways. The mount is read-only, because a privileged container's root could
 * otherwise remove the socket for everyone. */
#include "config.h"
#include "config_build.h"
#include "server/agent/system/host_context.h"
#include "server/model/keys/key_table.h"

bool config__has_guest_socket(const InstanceSpec *spec)
{
    return key_bool(&instance_keys, "security.devlxd", config__get(spec, "security.devlxd"));
}

int config__guest_socket(struct config_builder *b, struct error *err)
{
    const char *folder = arena_printf(b->arena, "%s/" GUEST_FOLDER, b->host->state_dir);
    if (!config__has_guest_socket(b->spec)) {
        return STATUS_OK;
    }
    const char *source = config__mount_path(b->arena, folder);
    CONFIG_LINE("security.devlxd", "lxc.mount.entry = %s dev/lxd none bind,ro,create=dir 0 0", source);
    CONFIG_LINE("security.devlxd", "lxc.mount.entry = %s dev/incus none bind,ro,create=dir 0 0", source);
    return STATUS_OK;
}
