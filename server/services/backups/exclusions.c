/* See exclusions.h. An object that merely has no schedule is not excluded: nobody has decided that it may be lost. */
#include "exclusions.h"

#include "server/core/base/quota.h"
#include "server/services/config/receivers.h"
#include "server/services/instances/instance.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/volumes.h"

/* Both maps have row IDs as their keys. */
struct exclusions {
    struct arena *arena;
    json_t *instances; /* the reason */
    json_t *volumes;   /* the reason, or null if an instance that is not excluded attaches the volume */
};

static const char *id_text(int64_t id, struct arena *arena)
{
    return arena_printf(arena, "%lld", (long long)id);
}

static bool has_schedule(const struct settings *config)
{
    const char *schedule = settings_get(config, "backups.schedule");
    return !str_empty(schedule) && !str_eq(schedule, "@never");
}

/* Returns NULL if the object is not excluded. */
static const char *reason_of(const struct settings *config, bool is_ephemeral)
{
    if (has_schedule(config)) {
        return NULL;
    }
    if (!str_empty(settings_get(config, QUOTA_LEFT))) {
        return "a copy that a failover has left";
    }
    if (is_ephemeral) {
        return "ephemeral";
    }
    return !str_empty(settings_get(config, "backups.schedule")) ? "its backups.schedule is @never" : NULL;
}

static int note_attachments(struct sql *sql, const struct instance *instance, bool is_excluded,
                            struct exclusions *found, struct error *err)
{
    struct volume *volumes = NULL;
    size_t count = 0;
    if (volumes_attached(sql, instance->project_id, instance->member, &instance->expanded.devices, found->arena,
                         &volumes, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        const char *id = id_text(volumes[i].id, found->arena);
        if (!is_excluded || has_schedule(&volumes[i].config)) {
            json_object_set_new(found->volumes, id, json_null());
        } else if (json_object_get(found->volumes, id) == NULL) {
            json_object_set_new(found->volumes, id,
                                json_string("only instances with backups.schedule=@never attach it"));
        }
    }
    return STATUS_OK;
}

static bool is_turned_off(const struct instance *instance)
{
    return str_eq(settings_get(&instance->expanded.config, "backups.schedule"), "@never");
}

static int find_instances(struct sql *sql, struct exclusions *found, struct error *err)
{
    struct instance *instances = NULL;
    size_t count = 0;
    bool any_turned_off = false;
    if (instances_load(sql, &(struct instance_filter){0}, true, found->arena, &instances, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        const char *reason = reason_of(&instances[i].expanded.config, instances[i].ephemeral);
        if (reason != NULL) {
            json_object_set_new(found->instances, id_text(instances[i].id, found->arena), json_string(reason));
        }
        any_turned_off = any_turned_off || is_turned_off(&instances[i]);
    }
    /* The volumes of an ephemeral instance outlive it, so only the schedule extends to them. */
    for (size_t i = 0; i < count && any_turned_off; i++) {
        if (note_attachments(sql, &instances[i], is_turned_off(&instances[i]), found, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int find_volumes(struct sql *sql, struct exclusions *found, struct error *err)
{
    struct volume *volumes = NULL;
    size_t count = 0;
    if (volumes_load_all(sql, found->arena, &volumes, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        const char *reason = reason_of(&volumes[i].config, false);
        if (reason != NULL) {
            json_object_set_new(found->volumes, id_text(volumes[i].id, found->arena), json_string(reason));
        }
    }
    return STATUS_OK;
}

static void mark_records(json_t *records, const json_t *reasons, struct arena *arena)
{
    json_t *record = NULL;
    size_t i = 0;
    json_array_foreach(records, i, record)
    {
        json_t *reason = json_object_get(reasons, id_text(json_integer_value(json_object_get(record, "id")), arena));
        if (json_is_string(reason)) {
            json_object_set(record, "excluded", reason);
        }
    }
}

static int record_all(struct sql *sql, struct exclusions *found, json_t *configuration, struct error *err)
{
    struct receivers receivers = {.arena = found->arena};
    if (find_instances(sql, found, err) != STATUS_OK || find_volumes(sql, found, err) != STATUS_OK ||
        receivers_read(sql, &receivers, err) != STATUS_OK) {
        return (int)err->code;
    }
    mark_records(json_object_get(configuration, "instances"), found->instances, found->arena);
    mark_records(json_object_get(configuration, "volumes"), found->volumes, found->arena);
    json_t *names = json_array();
    for (size_t i = 0; i < receivers.count; i++) {
        json_array_append_new(names, json_string(receivers.list[i].name));
    }
    json_object_set_new(configuration, "alert_receivers", names);
    return STATUS_OK;
}

int backup_exclusions_record(struct sql *sql, json_t *configuration, struct error *err)
{
    struct arena arena;
    struct exclusions found = {.arena = &arena, .instances = json_object(), .volumes = json_object()};
    arena_init(&arena);
    const int status = record_all(sql, &found, configuration, err);
    json_decref(found.volumes);
    json_decref(found.instances);
    arena_clear(&arena);
    return status;
}
