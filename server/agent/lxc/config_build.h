/* What the files that write a container's liblxc configuration share: config.c (paths, id map, and all of it in order),
 * config_system.c, config_limits.c, config_keys.c, config_devices.c. Only these include it. */
#ifndef COVEY_SERVER_HOST_CONFIG_BUILD_H
#define COVEY_SERVER_HOST_CONFIG_BUILD_H

#include "server/agent/system/specs.h"

struct config_builder {
    struct host *host;
    const InstanceSpec *spec;
    const struct config_paths *paths;
    struct buf *out;
    struct device_view *view; /* its devices; config_devices.c fills it */
    struct arena *arena;
    bool privileged, nesting;
};

/* Adds one line; `what` names the origin of its value for the error. */
int config__line(struct config_builder *b, const char *what, struct error *err, const char *fmt, ...)
    __attribute__((format(printf, 4, 5)));

/* The same in a function with an `err` and a status: returns when the line is refused. */
#define CONFIG_LINE(what, ...)                                                                                         \
    do {                                                                                                               \
        if (config__line(b, what, err, __VA_ARGS__))                                                                   \
            return err->code;                                                                                          \
    } while (0)

int config__confinement(struct config_builder *b, struct error *err); /* what it may do to the host */
int config__system(struct config_builder *b, struct error *err);      /* what an operating system expects around it */
int config__limits(struct config_builder *b, struct error *err);      /* CPU, memory, processes */
int config__keys(struct config_builder *b,
                 struct error *err); /* all other keys; refuses those that have no effect here */
int config__guest_socket(struct config_builder *b, struct error *err); /* guest.c: /dev/lxd */
char *config__mount_path(struct arena *arena, const char *path);       /* as fields of mount entries are written */
int config__raw_lines(struct config_builder *b, const char *text, struct error *err); /* raw.lxc */
int config__device_lines(struct config_builder *b, struct error *err);                /* NICs and disks */

#endif
