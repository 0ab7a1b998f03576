/* VLAN interfaces of the host, such as `eth0.5`, to which NICs attach. The first container that needs one creates it,
 * and the last deletes it. Each user has an empty file vlans/<interface>/<container>:<device>. Interfaces that others
 * have created are never deleted. */
#include "devices.h"
#include "server/agent/system/host_context.h"
#include "server/agent/system/link.h"
#include "server/agent/system/tools.h"
#include <errno.h>
#include <fcntl.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define VLANS_DIRECTORY "vlans" /* in the state directory */

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* held from checking an interface until it is changed */

static char *users_directory(const struct part_owner *owner, const json_t *part)
{
    return xasprintf("%s/" VLANS_DIRECTORY "/%s", owner->host->state_dir, part_text(part, "name"));
}

static char *user_file(const struct part_owner *owner, const json_t *part)
{
    return xasprintf("%s/" VLANS_DIRECTORY "/%s/%s:%s", owner->host->state_dir, part_text(part, "name"), owner->key,
                     part_text(part, "device"));
}

/* Routed and ipvlan NICs need forwarding on the VLAN interface. */
static int allow_forwarding(const char *name, struct error *err)
{
    static const char *const switches[] = {"ipv4/conf/%s/forwarding", "ipv6/conf/%s/forwarding",
                                           "ipv6/conf/%s/proxy_ndp"};
    int status = STATUS_OK;
    for (size_t i = 0; i < countof(switches) && status == STATUS_OK; i++) {
        char path[96];
        snprintf(path, sizeof path, switches[i], name); /* The format is from the table above. */
        status = tool__sysctl(path, "1", i > 0, err);
    }
    return status;
}

static int create_link(const json_t *part, struct error *err)
{
    const char *name = part_text(part, "name");
    int status = TOOL(err, "ip", "link", "add", "link", part_text(part, "parent"), "name", name, "up", "type", "vlan",
                      "id", part_text(part, "id"), "gvrp", json_is_true(json_object_get(part, "gvrp")) ? "on" : "off");
    if (status != STATUS_OK || !json_is_true(json_object_get(part, "forwards"))) {
        return status;
    }
    return allow_forwarding(name, err);
}

/* The caller holds the lock. The directory exists exactly while the interface is ours. */
static int remove_user(const struct part_owner *owner, const json_t *part, struct error *err)
{
    char *file = user_file(owner, part), *directory = users_directory(owner, part);
    const char *name = part_text(part, "name");
    bool last = unlink(file) < 0 && errno != ENOENT ? false : rmdir(directory) == 0;
    int status = last ? link__delete(name, err) : STATUS_OK;
    free(file);
    free(directory);
    return status;
}

static int attach_vlan(const struct part_owner *owner, const json_t *part, struct error *err)
{
    char *file = user_file(owner, part), *directory = users_directory(owner, part),
         *all = xasprintf("%s/" VLANS_DIRECTORY, owner->host->state_dir);
    pthread_mutex_lock(&lock);
    bool there = tool__interface(part_text(part, "name")), ours = access(directory, F_OK) == 0;
    int status = STATUS_OK;
    if (!there || ours) {
        status = dir_make(all, 0700, err);
        if (status == STATUS_OK) {
            status = dir_make(directory, 0700, err);
        }
        int fd = status == STATUS_OK ? open(file, O_WRONLY | O_CREAT | O_CLOEXEC, 0600) : -1;
        if (status == STATUS_OK && fd < 0) {
            status = error_errno(err, errno, "Failed to create %s", file);
        }
        if (fd >= 0) {
            close(fd);
        }
        if (status == STATUS_OK && !there) {
            status = create_link(part, err);
        }
        if (status != STATUS_OK) {
            remove_user(owner, part, ERROR_IGNORED);
        }
    }
    pthread_mutex_unlock(&lock);
    free(file);
    free(directory);
    free(all);
    return status;
}

static int detach_vlan(const struct part_owner *owner, const json_t *part, struct error *err)
{
    pthread_mutex_lock(&lock);
    int status = remove_user(owner, part, err);
    pthread_mutex_unlock(&lock);
    return status;
}

static void clean_up_vlan(const struct part_owner *owner, const json_t *part)
{
    struct error err = ERROR_INIT;
    if (detach_vlan(owner, part, &err) != STATUS_OK) {
        log_warn("host.vlans", "interface=%s text=\"%s\"", part_text(part, "name"), err.text);
    }
}

const struct part_kind vlan_part = {.name = "vlan",
                                    .by_start = true,
                                    .attach = attach_vlan,
                                    .detach = detach_vlan,
                                    .ended = clean_up_vlan,
                                    .prepare = attach_vlan};
