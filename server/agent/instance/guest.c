/* Mounts or unmounts /dev/lxd in a running container when security.devlxd changes. */
#include "instance.h"
#include "server/agent/lxc/config.h"
#include "server/agent/registry/registry.h"
#include "server/agent/system/helper.h"
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>

/* Whether /dev/lxd in the container is the host's directory, and not one that the container created. */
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
    bool wanted = config__has_guest_socket(spec);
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
