/* See missing_volume.h. */
#include "missing_volume.h"

#include "proto/rpc/refusal.h"
#include "server/model/advice.h"
#include "server/services/volumes/bindings.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/namesakes.h"
#include "server/services/volumes/volumes.h"

/* Whether the instance could attach a volume with the disk's name, other than another instance's. */
static int find_namesake(struct sql *sql, const struct instance *instance, const struct device_settings *device,
                         struct arena *arena, bool *exists, struct error *err)
{
    const struct disk_user user = {instance->id, instance->project_id, instance->member};
    struct device_settings by_name = {.name = device->name, .options = device->options};
    const char *lacking = NULL;
    int64_t holder = 0;
    if (volumes_lacking(sql, user.project, user.member, &(struct device_set){&by_name, 1}, arena, &lacking, err) !=
            STATUS_OK ||
        namesake_find_holder(sql, &user, &by_name, DISK_FROM_FILE, arena, &holder, err) != STATUS_OK) {
        return (int)err->code;
    }
    *exists = lacking == NULL && holder == 0;
    return STATUS_OK;
}

/* The command that leaves the instance without the disk. Its removal must not uncover a profile's device. */
static Advice *describe_removal(const struct instance *instance, const char *device, bool is_inherited,
                                struct arena *arena)
{
    struct advised_action removal = {ACTION_CONFIG_DEVICE_REMOVE, .project = instance->project,
                                     .instance = instance->name, .part = device};
    if (devices_find(&instance->own.devices, device) == NULL) {
        removal.type = ACTION_CONFIG_DEVICE_ADD;
    } else if (is_inherited) {
        removal.type = ACTION_CONFIG_DEVICE_SET;
        removal.config[0] = (struct action_setting){"type", "none"};
    }
    return advise_action(&removal, arena);
}

static int advise_device(struct sql *sql, const struct instance *instance, const struct device_settings *device,
                         struct arena *arena, Advice **advice, struct error *err)
{

    struct volume *elsewhere = NULL;
    struct spec inherited = {};
    bool has_namesake = false;
    if (volume_of_disk(sql, device, arena, &elsewhere, err) != STATUS_OK ||
        find_namesake(sql, instance, device, arena, &has_namesake, err) != STATUS_OK ||
        instance_expand(sql, instance->profile_ids, instance->profile_count, &(struct spec){}, &inherited, arena,
                        err) != STATUS_OK) {
        return (int)err->code;
    }
    const Advice *removal =
        describe_removal(instance, device->name, devices_find(&inherited.devices, device->name) != NULL, arena);

    if (elsewhere != NULL && !elsewhere->remote && elsewhere->member != instance->member) {
        *advice = advise(arena, "run %p to join the volume on that member",
                         ACTION(arena, MOVE, .project = instance->project, .instance = instance->name,
                                .member = elsewhere->member_name));
    } else if (!has_namesake) {
        *advice = advise(arena, "restore the volume, or run %p to do without it", removal);
    } else if (devices_find(&instance->own.devices, device->name) != NULL) {
        *advice =
            advise(arena, "run %p, and attach the volume that has its name now if that has the right data", removal);
    } else {
        *advice = advise(arena, "run %p if the volume that has its name now has the right data",
                         ACTION(arena, CONFIG_DEVICE_OVERRIDE, .project = instance->project, .instance = instance->name,
                                .part = device->name));
    }
    return STATUS_OK;
}

int missing_volume_advise(struct sql *sql, const struct instance *instance, struct arena *arena, Advice **advice,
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
    Advice *text;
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
        error_hint_shell(err, "%s", advice.text->text);
    }
    return (int)err->code;
}
