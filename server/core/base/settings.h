/* Configuration and devices of profiles and instances: in memory, in messages, in rows; expansion and validation. Pure but for load and store, which
 * run inside a transaction. Everything lives in the arena that was given. */
#ifndef COVEY_SERVER_BASE_SETTINGS_H
#define COVEY_SERVER_BASE_SETTINGS_H

#include "proto/rpc/codec.h"
#include "storage/sql.h"

enum { SETTINGS_MAX = 1024, SETTING_KEY_MAX = 255, SETTING_VALUE_MAX = 64 * 1024 };

struct setting {
    const char *key, *value;
};
struct settings { /* sorted by key, keys unique */
    struct setting *items;
    size_t count;
};
struct disk_binding { /* only services/volumes/bindings.h interprets it; comparisons, messages and spec_store() ignore it */
    int64_t volume;
    const char *pool, *name; /* what the disk named when it was bound; NULL: it is not bound */
};
struct device_settings {
    const char *name;
    struct settings options;
    struct disk_binding binding;
};
struct device_set { /* sorted by name, names unique */
    struct device_settings *items;
    size_t count;
};
struct spec { /* what a profile or an instance says */
    struct settings config;
    struct device_set devices;
};

const char *settings_get(const struct settings *settings, const char *key); /* NULL when absent */
/* value NULL or "" removes. Text is copied. */
void settings_set(struct settings *settings, const char *key, const char *value, struct arena *arena);
bool settings_same(const struct settings *a, const struct settings *b);
struct device_settings *devices_find(const struct device_set *devices, const char *name);
struct device_settings *devices_add(struct device_set *devices, const char *name, struct arena *arena); /* or the existing one */
bool devices_same(const struct device_set *a, const struct device_set *b);
const struct device_settings *root_device(const struct device_set *devices); /* NULL: none */
void devices_remove(struct device_set *devices, const char *name);
/* `from` on top of `to`: config key by key, devices whole (profile order, spec/api.md 7.1). */
void spec_overlay(struct spec *to, const struct spec *from, struct arena *arena);
bool spec_same(const struct spec *a, const struct spec *b);
void settings_overlay(struct settings *to, const struct settings *from, struct arena *arena);
/* The keys or devices of `after` that are new or differ from `before`. The result borrows their text. */
struct settings settings_changed(const struct settings *before, const struct settings *after, struct arena *arena);
struct device_set devices_changed(const struct device_set *before, const struct device_set *after, struct arena *arena);
/* INVALID_ARGUMENT for more than SETTINGS_MAX keys or DEVICES_MAX devices. */
int settings_check_count(size_t keys, size_t devices, struct error *err);
/* The same for the maps of a message, and for the options of each device, without reading keys or values. */
int spec_check_maps(size_t key_count, void *device_entries, size_t device_count, struct error *err);
/* Removes devices of type none. */
void spec_finish_expansion(struct spec *spec);

/* Messages: `entries` is the map field of a generated message (map<string,string>, or map<string, Device>). */
void settings_from_map(struct settings *settings, void *entries, size_t count, struct arena *arena);
/* Changes keep empty values, which take a key away. changes_apply says whether any made a difference. */
void changes_from_map(struct settings *changes, void *entries, size_t count, struct arena *arena);
bool changes_apply(struct settings *settings, const struct settings *changes, struct arena *arena);
void devices_from_map(struct device_set *devices, void *entries, size_t count, struct arena *arena);
void *settings_to_map(const struct settings *settings, const ProtobufCMessageDescriptor *entry, size_t *count, struct arena *arena);
void *devices_to_map(const struct device_set *devices, const ProtobufCMessageDescriptor *entry, size_t *count, struct arena *arena);

/* Rows: noun is "profile" or "instance" (tables <noun>s_config, <noun>s_devices, <noun>s_devices_config). store writes differences only. */
int spec_load(struct sql *sql, const char *noun, int64_t id, struct spec *spec, struct arena *arena, struct error *err);
int spec_store(struct sql *sql, const char *noun, int64_t id, const struct spec *spec, struct arena *arena, struct error *err);
/* The same when it is known what is stored. */
int spec_replace(struct sql *sql, const char *noun, int64_t id, const struct spec *old, const struct spec *spec, struct error *err);

/* Keys and values by spec/api.md 7.13 (profiles refuse volatile.* and image.*); devices by 7.14, with need_root for a complete set. Errors:
 * `Unknown configuration key: K`, `Invalid value for a boolean "x"`, `Invalid devices: Device validation failed for "NAME": …`. */
int config_check(const struct settings *config, bool profile, struct error *err);
int device_set_check(const struct device_set *devices, bool need_root, struct error *err);
/* Refuses devices that are not implemented, and those that cannot work. Those of `before` (NULL: none) stay as they are: older versions stored them. */
int device_set_supported(const struct device_set *before, const struct device_set *devices, struct error *err);
/* Refuses only devices that this version does not implement. */
int device_set_implemented(const struct device_set *devices, struct error *err);
/* Rules that released versions did not apply to the whole of a configuration. What `before` violates too is accepted. */
int config_check_new(const struct settings *before, const struct settings *config, struct error *err);

#endif
