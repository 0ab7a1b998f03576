/* See missing_volume.h. */
#include "missing_volume.h"

#include "proto/core/hint.h"
#include "server/core/base/advice.h"
#include "server/model/keys/project_name.h"
#include "server/services/volumes/bindings.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/volumes.h"

static int advise_device(struct sql *sql, const struct instance *instance, const struct device_settings *device,
                         struct arena *arena, const char **advice, struct error *err)
{
    const char *project = project_option(instance->project, arena), *lacking = NULL;
    const char *words = arena_printf(arena, "%s %s", instance->name, advice_word(device->name, arena));
    const bool is_own = devices_find(&instance->own.devices, device->name) != NULL;
    struct device_settings by_name = {.name = device->name, .options = device->options};
    struct volume *elsewhere = NULL;
    if (volume_of_disk(sql, device, arena, &elsewhere, err) != STATUS_OK ||
        volumes_lacking(sql, instance->project_id, instance->member, &(struct device_set){&by_name, 1}, arena, &lacking,
                        err) != STATUS_OK) {
        return (int)err->code;
    }

    if (elsewhere != NULL && !elsewhere->remote && elsewhere->member != instance->member) {
        *advice = arena_printf(arena, "run \"covey move %s%s --target %s\" to join the volume on that member",
                               instance->name, project, elsewhere->member_name);
    } else if (lacking != NULL) {
        *advice = arena_printf(arena, "restore the volume, or run \"covey config device %s %s%s%s\" to do without it",
                               is_own ? "remove" : "add", words, is_own ? "" : " none", project);
    } else if (is_own) {
        *advice = arena_printf(arena,
                               "run \"covey config device remove %s%s\", and attach the volume that has its name now "
                               "if that has the right data",
                               words, project);
    } else {
        *advice = arena_printf(arena,
                               "run \"covey config device override %s%s\" if the volume that has its name now has the "
                               "right data",
                               words, project);
    }
    return STATUS_OK;
}

int missing_volume_advise(struct sql *sql, const struct instance *instance, struct arena *arena, const char **advice,
                          struct error *err)
{
    *advice = NULL;
    for (size_t i = 0; i < instance->expanded.devices.count; i++) {
        const struct device_set one = {&instance->expanded.devices.items[i], 1};
        const char *missing = NULL;
        if (volumes_lacking(sql, instance->project_id, instance->member, &one, arena, &missing, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (missing != NULL) {
            return advise_device(sql, instance, one.items, arena, advice, err);
        }
    }
    return STATUS_OK;
}

struct volume_advice {
    const struct instance *instance;
    struct arena *arena;
    const char *text;
};

static int read_advice(struct sql *sql, void *ud, struct error *err)
{
    struct volume_advice *advice = ud;
    return missing_volume_advise(sql, advice->instance, advice->arena, &advice->text, err);
}

int missing_volume_hint(const struct instance *instance, struct arena *arena, struct error *err)
{
    struct volume_advice advice = {.instance = instance, .arena = arena};
    if (daemon_read(the_daemon, DB_LOCAL, read_advice, &advice, NULL, ERROR_IGNORED) == STATUS_OK &&
        advice.text != NULL) {
        error_hint(err, "%s", advice.text);
    }
    return (int)err->code;
}
