/* The guest socket's folder in containers: STATE_DIR/devlxd, where the gateway listens, is /dev/lxd inside. The folder is bound and not the socket, so that
 * containers see the sockets of later gateways, too. Read only: a privileged container's root could remove the others' socket. */
#include "server/agent/lxc/config_build.h"
#include "server/agent/registry/instances_private.h"
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>

static bool is_wanted(const InstanceSpec *spec)
{
    return config__get(spec, "security.devlxd") == NULL || config__bool(spec, "security.devlxd");
}

int config__guest_socket(struct config_builder *b, struct error *err)
{
    const char *folder = arena_printf(b->arena, "%s/" GUEST_FOLDER, b->host->state_dir);
    if (is_wanted(b->spec))
        CONFIG_LINE("security.devlxd", "lxc.mount.entry = %s dev/lxd none bind,ro,create=dir 0 0",
                    config__mount_path(b->arena, folder));
    return STATUS_OK;
}

/* Whether the folder is to be seen inside. What the container made there itself is another one. */
static bool is_shown(int64_t pid, const char *folder)
{
    char path[64];
    struct stat inside, ours;
    snprintf(path, sizeof(path), "/proc/%lld/root/dev/lxd", (long long)pid);
    return lstat(path, &inside) == 0 && stat(folder, &ours) == 0 && inside.st_dev == ours.st_dev &&
           inside.st_ino == ours.st_ino;
}

int guest__follow(struct host *host, const InstanceSpec *spec, struct error *err)
{
    struct instance *one = NULL;
    int64_t pid = 0;
    if (instances__check_spec(spec, err) || instances__enter(host, spec, false, &one, err))
        return err->code == STATUS_NOT_FOUND ? STATUS_OK : (int)err->code;
    int rc = STATUS_OK;
    bool wanted = is_wanted(spec);
    char *folder = xasprintf("%s/" GUEST_FOLDER, host->state_dir);
    if (instances__alive(instances__look(host, one, &pid)) && pid > 0 && is_shown(pid, folder) != wanted) {
        json_t *in = instances__container_args(host, one->key);
        json_object_set_new(in, "folder", json_string(folder));
        json_object_set_new(in, "show", json_boolean(wanted));
        rc = host__helper(host, "guest-socket", in, HELPER_QUICK_MS_MAX, NULL, err);
    }
    instances__leave(host, one);
    free(folder);
    return rc;
}
