/* Translates an instance's configuration and devices into a liblxc configuration. */
#ifndef COVEY_SERVER_AGENT_LXC_CONFIG_H
#define COVEY_SERVER_AGENT_LXC_CONFIG_H

#include "server/agent/system/specs.h"
#include "server/model/instances/id_ranges.h"

struct device_view;
struct application_start;

struct config_paths {
    const char *rootfs, *log_dir, *seccomp;
    const char *syscalls;                        /* from seccomp__socket() */
    const char *binds;                           /* a directory for mounts that are bound on the host first */
    const struct id_ranges *ids;                 /* empty for a privileged container */
    const struct application_start *application; /* may be NULL */
};

/* Appends the configuration to `text`. The caller sets the host, spec, key and arena of `view`, and frees the parts and
 * keys that this function adds to it. */
int config__build(struct device_view *view, const struct config_paths *paths, struct buf *text, struct error *err);
/* Appends the cgroup rules for device nodes whose numbers are known only after devices__begin(). */
int config__add_late_rules(const struct device_view *view, struct buf *text, struct error *err);
/* Whether the configuration enables /dev/lxd. */
bool config__has_guest_socket(const InstanceSpec *spec);
/* Checks that this host can apply raw.apparmor. */
int apparmor__validate(const struct host *host, const InstanceSpec *spec, struct error *err);

#endif
