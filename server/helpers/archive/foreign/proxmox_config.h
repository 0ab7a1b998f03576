/* The configuration files of Proxmox VE, pct.conf and qemu-server.conf. Every function that returns a value marks it as
 * used, so that the rest can be named to the user. Untrusted input: call these in a confined child. Pure. */
#ifndef COVEY_HELPERS_ARCHIVE_PROXMOX_CONFIG_H
#define COVEY_HELPERS_ARCHIVE_PROXMOX_CONFIG_H

#include "proto/core/core.h"

enum {
    PROXMOX_CONFIG_BYTES_MAX = 256 << 10,
    PROXMOX_SETTINGS_MAX = 2048, /* a container can have 256 mount points, 256 devices and 256 unused volumes */
    PROXMOX_OPTIONS_MAX = 64,    /* of one setting; a drive has about 40 */
};

/* A part of a value such as "local:vm-100-disk-0,size=8G". */
struct proxmox_option {
    const char *name; /* "" if the part has none */
    const char *value;
    bool used;
};

struct proxmox_setting {
    const char *key; /* printable ASCII */
    const char *value;
    struct proxmox_option *options;
    size_t option_count;
    enum { PROXMOX_UNUSED, PROXMOX_USED, PROXMOX_OPTIONS_USED } use;
};

struct proxmox_line {
    size_t number; /* from 1 */
    const char *text;
};

struct proxmox_config {
    struct arena *arena; /* owns everything */
    struct proxmox_setting *settings;
    size_t count;
    const char *description; /* the comments; valid UTF-8 */
    struct proxmox_line *skipped;
    size_t skipped_count;
};

/* Reads the present settings, without the sections of snapshots. Skips the lines that are invalid, or not UTF-8. */
int proxmox_config__read(const char *text, struct arena *arena, struct proxmox_config *out, struct error *err);

/* Returns NULL if the key is not set, and the last line of a key of LXC. This does not mark it. */
struct proxmox_setting *proxmox_config__find(const struct proxmox_config *config, const char *key);
/* Returns the number of a key such as "net2" for the prefix "net", or -1. */
int proxmox_config__index(const char *key, const char *prefix);

/* Parses a decimal number, which may have a fraction, and multiplies it by `unit`. */
bool proxmox_config__parse_number(const char *text, int64_t unit, int64_t *out);
/* Parses a size such as "8G" or "0.5T". */
bool proxmox_config__parse_size(const char *text, int64_t *out);

/* These accept NULL as the setting, and return NULL for what is not set. */
const char *proxmox_setting__value(struct proxmox_setting *setting);
const char *proxmox_setting__option(struct proxmox_setting *setting, const char *name);
/* The same for the option whose name may be left out. */
const char *proxmox_setting__main_option(struct proxmox_setting *setting, const char *name);

/* Returns the unused keys, and options as KEY.OPTION, separated by commas. Returns "" if there are none. */
const char *proxmox_config__list_unused(const struct proxmox_config *config);
/* The same for the skipped lines, each with its number and its first word. */
const char *proxmox_config__list_skipped(const struct proxmox_config *config);

enum proxmox_firewall {
    PROXMOX_FIREWALL_NONE,
    PROXMOX_FIREWALL_OFF, /* it has rules, which are not in effect */
    PROXMOX_FIREWALL_ON,  /* with its own rules or the default ones */
};
/* Reads a guest's firewall file (pct.fw, qemu-server.fw). `text` need not end with a NUL. */
enum proxmox_firewall proxmox_firewall__read(const char *text, size_t length);

#endif
