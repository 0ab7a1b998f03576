/* See effects.h. */
#include "effects.h"

#include "proto/core/hint.h"
#include "server/model/keys/key_table.h"
#include "server/model/storage/volume_limit.h"
#include "server/services/networks/addresses/devices.h"
#include "server/services/pools/size_limits.h"

static const char *root_option(const struct spec *spec, const char *name)
{
    const struct device_settings *root = root_device(&spec->devices);
    return root != NULL ? settings_get(&root->options, name) : NULL;
}

static int check_root_size(struct sql *sql, const struct admission *admission, const struct spec *former,
                           struct error *err)
{
    const char *pool = root_option(&admission->next->expanded, "pool");
    const char *size = root_option(&admission->next->expanded, "size");
    const bool changes_project = admission->now != NULL && admission->now->project_id != admission->next->project_id;
    if (!changes_project && str_eq(root_option(former, "pool"), pool) && str_eq(root_option(former, "size"), size)) {
        return STATUS_OK;
    }
    return size_limits_check_root(sql, pool, size, err);
}

static int check_root_limit(const struct admission *admission, const struct spec *former, struct error *err)
{
    const char *size = root_option(&admission->next->expanded, "size");
    if ((admission->now != NULL && str_eq(size, root_option(&admission->now->expanded, "size"))) ||
        volume_limit_check_text("The size of the root disk", size, root_option(former, "size"), err) == STATUS_OK) {
        return STATUS_OK;
    }
    return error_field(err, "devices");
}

static bool is_on(const struct settings *config, const char *key)
{
    return key_bool(&instance_keys, key, settings_get(config, key));
}

/* A profile may serve containers and machines, so only the container's own keys count. */
static int check_container_keys(const struct instance *next, const struct spec *former, struct arena *arena,
                                struct error *err)
{
    const struct settings changed = settings_changed(&former->config, &next->own.config, arena);
    for (size_t i = 0; i < changed.count; i++) {
        const char *name = changed.items[i].key;
        const struct config_key *key = key_find(&instance_keys, NULL, name);
        if ((str_prefix(name, "limits.") || str_prefix(name, "security.")) && key != NULL &&
            !key_has_variant(key, instance_type_name(next->type))) {
            return error_invalid(err, "config", "Invalid config: %s: only virtual machines can have this key", name);
        }
    }
    if (is_on(&changed, "security.idmap.isolated") && is_on(&next->expanded.config, "security.privileged")) {
        error_invalid(err, "config",
                      "Invalid config: security.idmap.isolated: a privileged container has no UID/GID map");
        return error_hint(err, "set security.privileged=false");
    }
    return STATUS_OK;
}

/* QEMU limits drives, but the files of a share do not pass it. */
static int check_shares(const struct instance *next, const struct spec *former, struct arena *arena, struct error *err)
{
    const struct device_set changed = devices_changed(&former->devices, &next->own.devices, arena);
    for (size_t i = 0; i < changed.count; i++) {
        const struct settings *options = &changed.items[i].options;
        const bool is_share = str_eq(settings_get(options, "type"), "disk") &&
                              settings_get(options, "source") != NULL && settings_get(options, "path") != NULL;
        for (size_t k = 0; is_share && k < options->count; k++) {
            if (str_prefix(options->items[k].key, "limits.") && !str_empty(options->items[k].value)) {
                error_invalid(err, "devices",
                              "Invalid devices: Device validation failed for \"%s\": %s has no effect on a directory "
                              "that a virtual machine shares",
                              changed.items[i].name, options->items[k].key);
                return error_hint(err, "use a block volume, without the option path");
            }
        }
    }
    return STATUS_OK;
}

int effects_check(struct sql *sql, const struct admission *admission, const struct spec *former, struct arena *arena,
                  struct error *err)
{
    const struct instance *next = admission->next;
    const struct device_set changed = devices_changed(&former->devices, &next->expanded.devices, arena);
    if (networks_check_confinement(sql, next->project_id, &changed, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (check_root_limit(admission, former, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!admission->strict) {
        return STATUS_OK;
    }
    if (next->type == INSTANCE_TYPE_MACHINE) {
        return check_shares(next, former, arena, err);
    }
    return check_container_keys(next, former, arena, err) == STATUS_OK ? check_root_size(sql, admission, former, err)
                                                                       : (int)err->code;
}
