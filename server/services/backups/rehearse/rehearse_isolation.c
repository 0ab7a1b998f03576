/* The settings that the temporary copy of a rehearsal keeps. They are listed, so that a future key or device type is
 * left out until someone has decided that it reaches neither a network nor the host. Pure. */
#include "rehearse.h"

#include "server/model/device_rules.h"
#include <fnmatch.h>

static bool matches_any(const char *const *patterns, const char *key)
{
    while (*patterns != NULL && fnmatch(*patterns, key, 0) != 0) {
        patterns++;
    }
    return *patterns != NULL;
}

static bool keeps_key(const char *key)
{
    static const char *const kept[] = {"backups.rehearsal.command",
                                       "backups.rehearsal.timeout",
                                       "cloud-init.*",
                                       "environment.*",
                                       "healthcheck.*",
                                       "image.*",
                                       "limits.*",
                                       "linux.sysctl.*",
                                       "oci.*",
                                       "security.csm",
                                       "security.devlxd",
                                       "security.idmap.isolated",
                                       "security.idmap.size",
                                       "security.nesting",
                                       "security.secureboot",
                                       "security.syscalls.intercept.mknod",
                                       "security.syscalls.intercept.setxattr",
                                       "security.syscalls.intercept.sysinfo",
                                       "user.*",
                                       NULL};
    /* The original has reserved the huge pages, and the interfaces are missing. */
    static const char *const excepted[] = {"limits.memory.hugepages", "linux.sysctl.net[./]*[./]conf[./]*",
                                           "linux.sysctl.net[./]*[./]neigh[./]*", NULL};
    return matches_any(kept, key) && !matches_any(excepted, key);
}

static bool keeps_device(const struct settings *options)
{
    const char *type = settings_get(options, "type"), *source = settings_get(options, "source");
    if (str_eq(type, "disk")) {
        return settings_get(options, "pool") != NULL || str_eq(source, DEVICE_TMPFS) ||
               device_source_is_generated(source);
    }
    return str_eq(type, "tpm"); /* emulated, with its state in the root volume */
}

struct spec backup_rehearsal_isolate(const struct spec *expanded, struct arena *arena)
{
    struct spec out = {0};
    for (size_t i = 0; i < expanded->config.count; i++) {
        if (keeps_key(expanded->config.items[i].key)) {
            settings_set(&out.config, expanded->config.items[i].key, expanded->config.items[i].value, arena);
        }
    }
    settings_set(&out.config, "boot.autostart", "false", arena);
    settings_set(&out.config, "cluster.evacuate", "force-stop", arena);
    for (size_t i = 0; i < expanded->devices.count; i++) {
        const struct device_settings *device = &expanded->devices.items[i];
        if (keeps_device(&device->options)) {
            settings_overlay(&devices_add(&out.devices, device->name, arena)->options, &device->options, arena);
        }
    }
    return out;
}

void backup_rehearsal_isolate_volume(struct settings *config, struct arena *arena)
{
    for (size_t i = config->count; i-- > 0;) {
        if (str_prefix(config->items[i].key, "backups.")) {
            settings_set(config, config->items[i].key, NULL, arena);
        }
    }
    settings_set(config, "snapshots.schedule", "@never", arena); /* the pool may have a default */
}
