/* See requirements.h. A value that the user or a profile has set is never overridden. */
#include "requirements.h"

#include "proto/core/hint.h"
#include "server/model/device_rules.h"
#include "server/model/instances/image_requirements.h"
#include <stdcountof.h>
#include <string.h>

struct rule {
    const char *name;
    const char *key; /* must have the same value; or NULL */
    const char *cd;  /* the source of a disk that the machine must have; or NULL */
    enum instance_type type;
    bool value;  /* the other value requires nothing */
    bool is_set; /* automatically; an image must not weaken the isolation of a container */
};

static const struct rule rules[] = {
    {"cdrom_agent", .cd = DEVICE_AGENT, .type = INSTANCE_TYPE_MACHINE, .value = true},
    {"cdrom_cloud_init", .cd = DEVICE_CLOUD_INIT, .type = INSTANCE_TYPE_MACHINE, .value = true},
    {"csm", "security.csm", .type = INSTANCE_TYPE_MACHINE, .value = true, .is_set = true},
    {"nesting", "security.nesting", .type = INSTANCE_TYPE_CONTAINER, .value = true},
    {"privileged", "security.privileged", .type = INSTANCE_TYPE_CONTAINER, .value = false},
    {"secureboot", "security.secureboot", .type = INSTANCE_TYPE_MACHINE, .value = false, .is_set = true},
};

static void add_cd(struct instance *next, const char *source, struct arena *arena)
{
    const struct device_set *all = &next->expanded.devices;
    for (size_t i = 0; i < all->count; i++) {
        if (str_eq(settings_get(&all->items[i].options, "source"), source)) {
            return;
        }
    }
    const char *base = arena_strndup(arena, source, strcspn(source, ":")), *name = base;
    for (int i = 1; devices_find(all, name) != NULL || devices_find(&next->own.devices, name) != NULL; i++) {
        name = arena_printf(arena, "%s%d", base, i);
    }
    struct device_settings *device = devices_add(&next->own.devices, name, arena);
    settings_set(&device->options, "type", "disk", arena);
    settings_set(&device->options, "source", source, arena);
}

static int apply_rule(const struct rule *rule, struct instance *next, struct arena *arena, struct error *err)
{
    const struct settings *config = &next->expanded.config;
    const char *wanted = rule->value ? "true" : "false";
    if (rule->cd != NULL) {
        add_cd(next, rule->cd, arena);
        return STATUS_OK;
    }
    if (rule->is_set && settings_get(config, rule->key) == NULL) {
        settings_set(&next->own.config, rule->key, wanted, arena);
    } else if ((config_flag(config, rule->key, false) != 0) != rule->value) {
        error_set(err, STATUS_INVALID_ARGUMENT, "The image has requirements.%s=%s", rule->name, wanted);
        return error_hint(err, "set %s=%s", rule->key, wanted);
    }
    if (str_eq(rule->name, "csm") && settings_get(config, "security.secureboot") == NULL) {
        settings_set(&next->own.config, "security.secureboot", "false", arena);
    }
    return STATUS_OK;
}

static int fulfill(const char *name, const char *text, struct instance *next, struct arena *arena, struct error *err)
{
    bool value = false;
    if (str_eq(name, "cgroup") && (str_eq(text, "v1") || str_eq(text, "v2"))) {
        return STATUS_OK;
    }
    for (size_t i = 0; i < countof(rules); i++) {
        if (str_eq(rules[i].name, name) && parse_bool(text, &value) == 0) {
            return value == rules[i].value && next->type == rules[i].type ? apply_rule(&rules[i], next, arena, err)
                                                                          : STATUS_OK;
        }
    }
    error_set(err, STATUS_INVALID_ARGUMENT, "The image has requirements.%.64s=%.64s, which covey cannot fulfill", name,
              text);
    return error_hint(
        err, "to ignore it, remove the property from the image, or add -c " REQUIREMENTS_PREFIX "%.64s=", name);
}

struct settings image_requirements_of_machine(const struct settings *config, struct arena *arena)
{
    struct settings properties = {0};
    for (size_t i = 0; i < countof(rules); i++) {
        const struct rule *rule = &rules[i];
        const char *value = settings_get(config, arena_printf(arena, REQUIREMENTS_PREFIX "%s", rule->name));
        if (rule->key != NULL) {
            const bool is_on = config_flag(config, rule->key, !rule->value) != 0;
            if (is_on == rule->value || value != NULL) {
                value = is_on ? "true" : "false";
            }
        }
        if (rule->type == INSTANCE_TYPE_MACHINE) {
            settings_set(&properties, arena_printf(arena, "requirements.%s", rule->name), value, arena);
        }
    }
    return properties;
}

int image_requirements_fulfill(struct sql *sql, struct instance *next, struct arena *arena, struct error *err)
{
    struct settings required = {0};
    for (size_t i = 0; i < next->own.config.count; i++) {
        const struct setting *one = &next->own.config.items[i];
        if (str_prefix(one->key, REQUIREMENTS_PREFIX)) {
            settings_set(&required, one->key + strlen(REQUIREMENTS_PREFIX), one->value, arena);
        }
    }
    next->expanded = (struct spec){0};
    if (required.count > 0 && instance_expand(sql, next->profile_ids, next->profile_count, &next->own, &next->expanded,
                                              arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < required.count; i++) {
        if (fulfill(required.items[i].key, required.items[i].value, next, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
