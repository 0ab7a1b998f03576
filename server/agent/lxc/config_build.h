/* Shared by the files that write a container's liblxc configuration. Private to this directory. */
#ifndef COVEY_SERVER_AGENT_LXC_CONFIG_BUILD_H
#define COVEY_SERVER_AGENT_LXC_CONFIG_BUILD_H

#include "server/agent/system/specs.h"

struct config_builder {
    struct host *host;
    const InstanceSpec *spec;
    const struct config_paths *paths;
    struct buf *out;
    struct device_view *view; /* filled by config_devices.c */
    struct arena *arena;
    bool privileged, nesting;
};

/* Adds one line. `what` names the source of the value in an error. */
int config__line(struct config_builder *b, const char *what, struct error *err, const char *fmt, ...)
    __attribute__((format(printf, 4, 5)));

/* The same in a function that has `b` and `err`: returns from it if the line is refused. */
#define CONFIG_LINE(what, ...)                                                                                         \
    do {                                                                                                               \
        if (config__line(b, what, err, __VA_ARGS__))                                                                   \
            return err->code;                                                                                          \
    } while (0)

int config__confinement(struct config_builder *b, struct error *err); /* capabilities, device access, AppArmor */
/* mounts and settings that an operating system expects */
int config__system(struct config_builder *b, struct error *err);
int config__limits(struct config_builder *b, struct error *err);      /* CPU, memory, processes */
int config__keys(struct config_builder *b, struct error *err);        /* all other keys */
int config__application(struct config_builder *b, struct error *err); /* the init and mounts of an application */
bool config__is_application(const struct config_builder *b);
int config__root_access(struct config_builder *b, struct error *err);  /* after config__device_lines() */
int config__guest_socket(struct config_builder *b, struct error *err); /* /dev/lxd */
char *config__mount_path(struct arena *arena, const char *path);       /* escapes a path for a mount entry */
int config__raw_lines(struct config_builder *b, const char *text, struct error *err); /* raw.lxc */
int config__device_lines(struct config_builder *b, struct error *err);                /* NICs and disks */

#endif
