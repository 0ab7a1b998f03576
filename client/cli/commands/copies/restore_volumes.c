/* The names of the volumes in a restored cluster, and which of them each instance attaches. An instance's backup names
 * its volumes as they were called then, and other volumes may have taken those names since. See restore.h. */
#include "client/cli/commands/copies/restore.h"

#include "client/cli/core/output.h"
#include "client/cli/core/terminal.h"
#include "proto/core/time_units.h"
#include "server/model/backups/bucket_rules.h"
#include "server/model/devices/volume_source.h"
#include <string.h>

/* ---- names ---- */

static void record_path(json_t *volume, const char *field)
{
    json_object_set_new(volume, field, json_sprintf("%s/%s", json_text(volume, "parent"), json_text(volume, "name")));
}

static const char *place_of(struct restore *run, const json_t *volume)
{
    return arena_printf(&run->arena, "%s %s", restore_label(run, "volume", volume), json_text(volume, "member"));
}

/* Volumes without a backup count too: their instances must not attach a namesake, and a repetition that finds more
 * backups must choose the same names. */
void restore_name_volumes(struct restore *run)
{
    json_t *volumes = json_object_get(run->configuration, "volumes"), *owners = json_object(), *one = NULL;
    size_t i = 0;
    json_array_foreach(volumes, i, one)
    {
        record_path(one, "old_path");
        record_path(one, "path");
        if (json_object_get(owners, place_of(run, one)) == NULL) {
            json_object_set(owners, place_of(run, one), one);
        }
    }
    json_array_foreach(volumes, i, one)
    {
        const json_t *owner = json_object_get(owners, place_of(run, one));
        if (owner == one) {
            continue;
        }
        const char *name = arena_printf(&run->arena, "%s-%s", json_text(one, "name"), json_text(one, "location"));
        json_object_set(one, "namesake_location", json_object_get(owner, "location"));
        json_object_set_new(one, "name", json_string(name));
        for (int number = 2; json_object_get(owners, place_of(run, one)) != NULL; number++) {
            json_object_set_new(one, "name", json_sprintf("%s-%d", name, number));
        }
        record_path(one, "path");
        json_object_set(owners, place_of(run, one), one);
    }
    json_decref(owners);
}

void restore_warn_of_new_name(const json_t *object, const char *label)
{
    if (json_object_get(object, "namesake_location") != NULL && json_object_get(object, "backup") != NULL) {
        line_fprintf(stderr,
                     "Warning: %s: It was %s on %s. It gets a new name, because the volume of that name from %s goes "
                     "to the same member\n",
                     label, json_text(object, "old_path"), json_text(object, "location"),
                     json_text(object, "namesake_location"));
    }
}

/* ---- the volumes of an instance ---- */

static const char *project_of_volumes(const struct restore *run, const char *name)
{
    const json_t *project = NULL;
    size_t i = 0;
    bool own = false;
    json_array_foreach(json_object_get(run->configuration, "projects"), i, project)
    {
        if (str_eq(json_text(project, "name"), name)) {
            parse_bool(json_text(json_object_get(project, "config"), "features.storage.volumes"), &own);
        }
    }
    return own ? name : "default";
}

/* `project` is the result of project_of_volumes(). */
static bool can_attach(const json_t *instance, const char *project, const json_t *volume)
{
    const char *location = json_text(volume, "location");
    return str_eq(json_text(volume, "project"), project) &&
           (*location == '\0' || str_eq(location, json_text(instance, "location")));
}

/* `path` is POOL/NAME, as in the old cluster. */
static bool had_disk(const json_t *instance, const char *path)
{
    const json_t *disk = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(instance, "disks"), i, disk)
    {
        const char *source = json_string_value(disk);
        if (str_prefix(source, path) && (source[strlen(path)] == '\0' || source[strlen(path)] == '/')) {
            return true;
        }
    }
    return false;
}

static bool had_name(const json_t *volume, const char *path)
{
    const json_t *name = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(volume, "former_names"), i, name)
    {
        if (str_eq(json_string_value(name), path)) {
            return true;
        }
    }
    return false;
}

/* Whether any instance attached the volume at the end of the old cluster. */
static bool had_user(const struct restore *run, const json_t *volume)
{
    const json_t *one = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(run->configuration, "instances"), i, one)
    {
        if (had_disk(one, json_text(volume, "old_path")) &&
            can_attach(one, project_of_volumes(run, json_text(one, "project")), volume)) {
            return true;
        }
    }
    return false;
}

static bool is_later_than_backup(struct restore *run, const json_t *instance, const json_t *volume)
{
    struct stored_name backup = {0};
    return stored_parse(json_text(json_object_get(instance, "backup"), "key"), &run->arena, &backup) &&
           json_integer_value(json_object_get(volume, "created_ns")) / NS_PER_MS > backup.created_ms;
}

/* How well a volume fits the POOL/NAME in an instance's backup; 0 if it is out of the question. What the instance
 * attached last weighs most, because it may have exchanged a volume for another of the same name. */
static int fit_of(struct restore *run, const json_t *instance, const json_t *volume, const char *path)
{
    enum { HAD_NAME = 1, HAS_NAME = 2, IS_MEANT = 4, WAS_ATTACHED = 8 };
    const json_t *backup = json_object_get(volume, "backup");
    const char *last = json_text(volume, "old_path"), *set = json_text(backup, "set");
    if (!str_eq(last, path) && !had_name(volume, path)) {
        return 0;
    }
    const bool is_in_set = *set != '\0' && str_eq(set, json_text(json_object_get(instance, "backup"), "key"));
    const bool is_meant = is_in_set && str_eq(path, arena_printf(&run->arena, "%s/%s", json_text(backup, "pool"),
                                                                 json_text(backup, "name")));
    if (is_in_set && !is_meant && !str_eq(last, path)) { /* it had already given the name up */
        return 0;
    }
    if (!is_meant && !had_disk(instance, last) &&
        (had_user(run, volume) || is_later_than_backup(run, instance, volume))) {
        return 0; /* it has only taken the name */
    }
    return (str_eq(last, path) ? HAS_NAME : HAD_NAME) + (is_meant ? IS_MEANT : 0) +
           (had_disk(instance, last) ? WAS_ATTACHED : 0);
}

static void add_renamed(struct restore *run, const json_t *instance, const json_t *candidates, const char *path,
                        json_t *renamed)
{
    const json_t *best = NULL, *one = NULL;
    size_t i = 0;
    int best_fit = 0;
    json_array_foreach(candidates, i, one)
    {
        const int fit = fit_of(run, instance, one, path);
        if (fit > best_fit) {
            best = one;
            best_fit = fit;
        }
    }
    /* The server recognizes the volume in the backup by itself, but not one that the instance has got instead. */
    if (best != NULL && (!str_eq(json_text(best, "path"), path) || had_disk(instance, json_text(best, "old_path")))) {
        json_object_set_new(renamed, path, json_string(json_text(best, "path")));
    }
}

/* Returns a new array of the volumes that were within the instance's reach in the old cluster. */
static json_t *attachable_volumes(struct restore *run, const json_t *instance)
{
    const char *project = project_of_volumes(run, json_text(instance, "project"));
    json_t *list = json_array(), *one = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(run->configuration, "volumes"), i, one)
    {
        if (can_attach(instance, project, one)) {
            json_array_append(list, one);
        }
    }
    return list;
}

json_t *restore_renamed_volumes(struct restore *run, const json_t *instance)
{
    json_t *candidates = attachable_volumes(run, instance), *renamed = json_object(), *one = NULL, *name = NULL;
    size_t i = 0, k = 0;
    json_array_foreach(candidates, i, one)
    {
        if (json_object_get(one, "namesake_location") != NULL || had_disk(instance, json_text(one, "old_path"))) {
            add_renamed(run, instance, candidates, json_text(one, "old_path"), renamed);
        }
        json_array_foreach(json_object_get(one, "former_names"), k, name)
        {
            add_renamed(run, instance, candidates, json_string_value(name), renamed);
        }
    }
    json_decref(candidates);
    return renamed;
}

bool restore_has_volume(struct restore *run, const json_t *instance, const char *path)
{
    json_t *candidates = attachable_volumes(run, instance), *one = NULL;
    size_t i = 0;
    bool has = false;
    json_array_foreach(candidates, i, one)
    {
        has = has || (json_object_get(one, "backup") != NULL && str_eq(path, json_text(one, "path")));
    }
    json_decref(candidates);
    return has;
}

static bool device_attaches(const json_t *device, const char *path)
{
    const char *pool = json_text(device, "pool");
    return str_prefix(path, pool) && path[strlen(pool)] == '/' &&
           volume_source_names(json_text(device, "source"), path + strlen(pool) + 1);
}

bool restore_attaches(const json_t *present, const char *path)
{
    const json_t *device = NULL;
    const char *name = NULL;
    json_object_foreach(json_object_get(present, "expanded_devices"), name, device)
    {
        if (device_attaches(device, path)) {
            return true;
        }
    }
    return false;
}

/* A device of type "none" also hides one that a profile provides. */
static void hide_devices(json_t *present, const char *path)
{
    json_t *device = NULL;
    const char *name = NULL;
    json_object_foreach(json_object_get(present, "expanded_devices"), name, device)
    {
        if (device_attaches(device, path)) {
            json_object_set_new(json_object_get(present, "devices"), name, json_pack("{s:s}", "type", "none"));
        }
    }
}

int restore_compare_volumes(struct restore *run, const json_t *instance, json_t *present, const char *label,
                            struct error *err)
{
    if (json_object_get(instance, "disks") == NULL) { /* in a configuration of version 0.4 */
        return STATUS_OK;
    }
    bool has_changed = false;
    json_t *candidates = attachable_volumes(run, instance), *one = NULL;
    size_t i = 0;
    json_array_foreach(candidates, i, one)
    {
        const char *path = json_text(one, "path");
        const bool had = had_disk(instance, json_text(one, "old_path")), has = restore_attaches(present, path);
        if (had && !has && json_object_get(one, "backup") != NULL) {
            line_fprintf(stderr,
                         "Warning: %s: It had the volume %s in the old cluster, but does not attach it here. Attach "
                         "that with \"covey storage volume attach\"\n",
                         label, path);
        } else if (has && !had && had_user(run, one)) {
            hide_devices(present, path);
            has_changed = true;
            line_fprintf(stderr, "Warning: %s: The volume %s is detached, because it had passed to another instance\n",
                         label, path);
        } else if (has && !had) {
            line_fprintf(stderr,
                         "Warning: %s: It attaches the volume %s, which it did not have at the end of the old cluster. "
                         "To detach that, run \"covey storage volume detach\"\n",
                         label, path);
        }
    }
    json_decref(candidates);
    return has_changed ? restore_change(run, "Instances/UpdateInstance", json_incref(present), err) : STATUS_OK;
}
