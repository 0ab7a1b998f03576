/* VLANs of interfaces of the host, which containers attach to: an interface of its own for each (`eth0.5`), made for the first container that needs it and gone with
 * the last. Who uses one is a folder of empty files, vlans/<interface>/<container>:<device>; interfaces that others have made stay. */
#include "devices.h"
#include "server/agent/network/network_private.h"
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define VLANS_FOLDER "vlans" /* in the state directory */

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* from the first look at an interface to its last change */

static char *folder_of(const struct part_owner *owner, const json_t *part)
{
    return xasprintf("%s/" VLANS_FOLDER "/%s", owner->host->state_dir, part_text(part, "name"));
}

static char *file_of(const struct part_owner *owner, const json_t *part)
{
    return xasprintf("%s/" VLANS_FOLDER "/%s/%s:%s", owner->host->state_dir, part_text(part, "name"), owner->key,
                     part_text(part, "device"));
}

/* Interfaces that route need what their parents have. */
static int allow_forwarding(const char *name, struct error *err)
{
    static const char *const switches[] = {"ipv4/conf/%s/forwarding", "ipv6/conf/%s/forwarding",
                                           "ipv6/conf/%s/proxy_ndp"};
    int status = STATUS_OK;
    for (size_t i = 0; i < sizeof switches / sizeof *switches && status == STATUS_OK; i++) {
        char path[96];
        snprintf(path, sizeof path, switches[i], name); /* one of the texts above */
        status = tool__sysctl(path, "1", i > 0, err);
    }
    return status;
}

static int make_link(const json_t *part, struct error *err)
{
    const char *name = part_text(part, "name");
    int status = TOOL(err, "ip", "link", "add", "link", part_text(part, "parent"), "name", name, "up", "type", "vlan",
                      "id", part_text(part, "id"), "gvrp", json_is_true(json_object_get(part, "gvrp")) ? "on" : "off");
    return status == STATUS_OK && json_is_true(json_object_get(part, "forwards")) ? allow_forwarding(name, err)
                                                                                  : status;
}

/* lock held. The folder is there exactly while the interface is ours. */
static int drop(const struct part_owner *owner, const json_t *part, struct error *err)
{
    char *file = file_of(owner, part), *folder = folder_of(owner, part);
    const char *name = part_text(part, "name");
    bool last = unlink(file) < 0 && errno != ENOENT ? false : rmdir(folder) == 0;
    int status = last && tool__interface(name) ? TOOL(err, "ip", "link", "del", "dev", name) : STATUS_OK;
    free(file);
    free(folder);
    return status;
}

static int attach(const struct part_owner *owner, const json_t *part, struct error *err)
{
    char *file = file_of(owner, part), *folder = folder_of(owner, part),
         *all = xasprintf("%s/" VLANS_FOLDER, owner->host->state_dir);
    pthread_mutex_lock(&lock);
    bool there = tool__interface(part_text(part, "name")), ours = access(folder, F_OK) == 0;
    int status = STATUS_OK;
    if (!there || ours) {
        status = dir_make(all, 0700, err);
        if (status == STATUS_OK) {
            status = dir_make(folder, 0700, err);
        }
        int fd = status == STATUS_OK ? open(file, O_WRONLY | O_CREAT | O_CLOEXEC, 0600) : -1;
        if (status == STATUS_OK && fd < 0) {
            status = error_errno(err, errno, "Failed to make %s", file);
        }
        if (fd >= 0) {
            close(fd);
        }
        if (status == STATUS_OK && !there) {
            status = make_link(part, err);
        }
        if (status != STATUS_OK) {
            drop(owner, part, ERROR_IGNORED);
        }
    }
    pthread_mutex_unlock(&lock);
    free(file);
    free(folder);
    free(all);
    return status;
}

static int detach(const struct part_owner *owner, const json_t *part, struct error *err)
{
    pthread_mutex_lock(&lock);
    int status = drop(owner, part, err);
    pthread_mutex_unlock(&lock);
    return status;
}

static void ended(const struct part_owner *owner, const json_t *part)
{
    struct error err = ERROR_INIT;
    if (detach(owner, part, &err) != STATUS_OK) {
        log_warn("host.vlans", "interface=%s text=\"%s\"", part_text(part, "name"), err.text);
    }
}

const struct part_kind vlan_part = {
    .name = "vlan", .by_start = true, .attach = attach, .detach = detach, .ended = ended, .prepare = attach};
