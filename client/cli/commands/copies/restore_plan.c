/* Asks the server which backups a restore takes, and decides on which members they go. See restore.h. */
#include "client/cli/commands/copies/restore.h"

#include "client/cli/commands/copies/backup_choice.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/typed_time.h"
#include "proto/core/hint.h"
#include <stdcountof.h>
#include <string.h>

/* ---- the backups ---- */

/* A repetition keeps the time and the configuration with which it has begun. */
static int choose_backups(struct restore *run, struct error *err)
{
    const char *flag = NULL, *begun = json_text(run->state, "configuration");
    char converted[TYPED_TIME_SIZE];
    if (typed_time_flag(run->cli, "backup-before", converted, &flag, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *before = arena_strdup(&run->arena, flag != NULL ? flag : json_text(run->state, "before"));
    int64_t before_ns = 0;
    if (*before != '\0' && time_parse_rfc3339(before, &before_ns) != 0) { /* from the stored state */
        return error_set(err, STATUS_INVALID_ARGUMENT, "--before must be a time such as 2026-03-01T12:00:00Z");
    }
    json_t *request =
        restore_own(run, json_pack("{s:s, s:b, s:s*, s:s*, s:s*}", "backup_target", run->target, "all_targets", true,
                                   "cluster", cli_flag(run->cli, "backup-cluster"), "before",
                                   *before != '\0' ? before : NULL, "configuration", run->resumed ? begun : NULL));
    if (request == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The arguments must be valid UTF-8");
    }
    const int status = backup_choose_cluster(run->cli, run->client, request, &run->chosen, &run->configuration, err);
    restore_own(run, run->chosen);
    restore_own(run, run->configuration);
    if (status == STATUS_NOT_FOUND && run->resumed) {
        return error_hint(err, "this cluster has an unconfirmed restore of it. To abandon that, unset " RESTORE_KEY);
    }
    if (status != STATUS_OK) {
        return status;
    }
    json_object_set_new(run->state, "before", json_string(before));
    json_object_set(run->state, "configuration", json_object_get(json_object_get(run->chosen, "configuration"), "key"));
    json_object_set(run->state, "receivers", json_object_get(run->configuration, "alert_receivers"));
    return STATUS_OK;
}

/* ---- this cluster ---- */

static bool has_named(const json_t *records, const char *field, const char *name)
{
    for (size_t i = 0; i < json_array_size(records); i++) {
        const json_t *one = json_array_get(records, i);
        if (str_eq(field != NULL ? json_text(one, field) : json_string_value(one), name)) {
            return true;
        }
    }
    return false;
}

static int check_empty(struct restore *run, struct error *err)
{
    const json_t *instances = restore_call(run, "Instances/ListInstances", json_pack("{s:b}", "all-projects", 1), err);
    if (instances == NULL) {
        return (int)err->code;
    }
    return json_array_size(json_object_get(instances, "urls")) == 0
               ? STATUS_OK
               : error_set(err, STATUS_FAILED_PRECONDITION,
                           "This cluster has instances. Restore into a new cluster, or restore one instance "
                           "with \"covey backup restore %s NAME\"",
                           run->target);
}

static int check_pools(struct restore *run, struct error *err)
{
    const json_t *pools = restore_call(run, "StoragePools/ListStoragePools", json_pack("{s:i}", "recursion", 1), err);
    const json_t *one = NULL;
    const char *missing = "";
    size_t i = 0;
    if (pools == NULL) {
        return (int)err->code;
    }
    json_array_foreach(json_object_get(run->configuration, "pools"), i, one)
    {
        if (!has_named(json_object_get(pools, "pools"), "name", json_text(one, "name"))) {
            missing = arena_printf(&run->arena, "%s%s%s (was %s)", missing, *missing != '\0' ? ", " : "",
                                   json_text(one, "name"), json_text(one, "driver"));
        }
    }
    return *missing == '\0' ? STATUS_OK
                            : error_set(err, STATUS_FAILED_PRECONDITION,
                                        "Create these storage pools first, with any driver: %s", missing);
}

static int read_members(struct restore *run, struct error *err)
{
    run->members = restore_own(run, run->clustered ? json_array() : json_pack("[s]", ""));
    if (!run->clustered) {
        return STATUS_OK;
    }
    const json_t *list = restore_call(run, "Cluster/ListMembers", json_pack("{s:i}", "recursion", 1), err), *one = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(list, "members"), i, one)
    {
        json_array_append(run->members, json_object_get(one, "server_name"));
    }
    return list != NULL ? STATUS_OK : (int)err->code;
}

static int apply_member_flags(struct restore *run, json_t *mapping, struct error *err)
{
    const char *flags[CLI_FLAGS_MAX];
    const size_t count = cli_flag_list(run->cli, "backup-member", flags, CLI_FLAGS_MAX);
    for (size_t i = 0; i < count; i++) {
        const size_t len = strcspn(flags[i], "=");
        const char *old = arena_strndup(&run->arena, flags[i], len);
        if (flags[i][len] == '\0' || !has_named(json_object_get(run->configuration, "members"), "name", old) ||
            !has_named(run->members, NULL, flags[i] + len + 1)) {
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "--member %s: must be OLD=NEW, with a member of the old cluster and one of this cluster",
                             flags[i]);
        }
        json_object_set_new(mapping, old, json_string(flags[i] + len + 1));
    }
    return STATUS_OK;
}

/* The member that stands for the fewest old ones. */
static json_t *least_used_member(const struct restore *run, json_t *mapping)
{
    json_t *best = NULL, *member = NULL, *mapped = NULL;
    const char *old = NULL;
    size_t i = 0, best_uses = SIZE_MAX;
    json_array_foreach(run->members, i, member)
    {
        size_t uses = 0;
        json_object_foreach(mapping, old, mapped)
        {
            uses += json_equal(mapped, member) != 0;
        }
        if (uses < best_uses) {
            best = member;
            best_uses = uses;
        }
    }
    return best;
}

/* What was together stays together: an instance needs its volumes, and a standard bridge ends at its host. */
static int map_members(struct restore *run, struct error *err)
{
    json_t *mapping = json_object(), *one = NULL;
    size_t i = 0;
    json_object_update(mapping, json_object_get(run->state, "members"));
    json_object_set_new(run->state, "members", mapping);
    if (read_members(run, err) != STATUS_OK || apply_member_flags(run, mapping, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (int by_name = 1; by_name >= 0; by_name--) {
        json_array_foreach(json_object_get(run->configuration, "members"), i, one)
        {
            const char *old = json_text(one, "name");
            if (json_object_get(mapping, old) == NULL && (!by_name || has_named(run->members, NULL, old))) {
                json_object_set(mapping, old, by_name ? json_object_get(one, "name") : least_used_member(run, mapping));
            }
        }
    }
    return STATUS_OK;
}

/* ---- instances and volumes ---- */

static const char *id_key(struct restore *run, const char *kind, const json_t *object)
{
    return arena_printf(&run->arena, "%s %" JSON_INTEGER_FORMAT, kind,
                        json_integer_value(json_object_get(object, "id")));
}

static void apply_choice(struct restore *run, json_t *object, const json_t *choice)
{
    json_t *backup = json_object_get(choice, "backup");
    if (*json_text(backup, "key") != '\0') {
        json_object_set(object, "backup", backup);
    }
    json_object_set(object, "former_names", json_object_get(choice, "former_names"));
    json_object_set(object, "is_predecessor", json_object_get(choice, "predecessor"));
    json_object_set(object, "notes", json_object_get(choice, "notes"));
    json_object_set_new(object, "member", json_string(restore_member(run, json_text(object, "location"))));
}

static void apply_choices(struct restore *run, const char *list, const char *kind)
{
    json_t *by_id = restore_own(run, json_object()), *one = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(run->chosen, "objects"), i, one)
    {
        json_object_set(by_id, id_key(run, json_text(one, "kind"), one), one);
    }
    json_array_foreach(json_object_get(run->configuration, list), i, one)
    {
        apply_choice(run, one, json_object_get(by_id, id_key(run, kind, one)));
    }
}

/* A repetition may choose another backup than the one that an existing object has, for example after a verification.
 * Returns whether that is the case. Consumes the request for the method `get`. */
static bool record_time(struct restore *run, json_t *object, const char *place, const char *get, json_t *request)
{
    if (json_object_get(run->state, "volume_times") == NULL) {
        json_object_set_new(run->state, "volume_times", json_object());
    }
    json_t *times = json_object_get(run->state, "volume_times"), *earlier = json_object_get(times, place);
    json_t *chosen = json_object_get(json_object_get(object, "backup"), "created_at");
    const bool is_outdated = earlier != NULL && !json_equal(earlier, chosen) &&
                             restore_call(run, get, json_incref(request), ERROR_IGNORED) != NULL;
    json_decref(request);
    if (is_outdated) {
        json_object_set(object, "restored_from", earlier);
    } else {
        json_object_set(times, place, chosen);
    }
    return is_outdated;
}

static void record_instance_times(struct restore *run)
{
    json_t *one = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(run->configuration, "instances"), i, one)
    {
        if (json_object_get(one, "backup") != NULL) {
            record_time(run, one, restore_label(run, "instance", one), "Instances/GetInstance",
                        restore_instance_request(one));
        }
    }
}

/* A repetition takes a volume that exists for the one that it has restored. */
static int check_volumes(struct restore *run, struct error *err)
{
    json_t *one = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(run->configuration, "volumes"), i, one)
    {
        const char *label = restore_label(run, "volume", one), *member = json_text(one, "member");
        const char *place = arena_printf(&run->arena, "%s %s", label, member);
        struct error absent = ERROR_INIT;
        if (json_object_get(one, "backup") == NULL) {
            continue;
        }
        if (!run->resumed &&
            restore_call(run, "StorageVolumes/GetStorageVolume", restore_volume_request(one), &absent) != NULL) {
            return error_set(err, STATUS_FAILED_PRECONDITION, "This cluster already has a %s; delete or rename it",
                             label);
        }
        if (record_time(run, one, place, "StorageVolumes/GetStorageVolume", restore_volume_request(one))) {
            json_array_append(run->outdated, one);
        }
    }
    return STATUS_OK;
}

json_t *restore_instance_request(const json_t *instance)
{
    return json_pack("{s:s, s:s}", "project", json_text(instance, "project"), "name", json_text(instance, "name"));
}

json_t *restore_volume_request(const json_t *volume)
{
    return json_pack("{s:s, s:s, s:s, s:s, s:s}", "project", json_text(volume, "project"), "pool",
                     json_text(volume, "parent"), "type", "custom", "name", json_text(volume, "name"), "target",
                     json_text(volume, "member"));
}

int restore_plan(struct restore *run, struct error *err)
{
    run->outdated = restore_own(run, json_array());
    if (choose_backups(run, err) != STATUS_OK || (!run->resumed && check_empty(run, err) != STATUS_OK) ||
        check_pools(run, err) != STATUS_OK || map_members(run, err) != STATUS_OK) {
        return (int)err->code;
    }
    apply_choices(run, "volumes", "volume");
    apply_choices(run, "instances", "instance");
    restore_name_volumes(run);
    record_instance_times(run);
    return check_volumes(run, err);
}

static size_t print_objects(struct restore *run, const char *field, const char *kind)
{
    const json_t *one = NULL;
    size_t i = 0, missing = 0;
    json_array_foreach(json_object_get(run->configuration, field), i, one)
    {
        const json_t *backup = json_object_get(one, "backup");
        const char *member = json_text(one, "member"), *label = restore_label(run, kind, one);
        const char *exclusion = backup == NULL ? restore_exclusion(run, one) : NULL;
        char created[CLI_SHORT_TIME_SIZE];
        if (exclusion != NULL) {
            cli_say(run->cli, "  %s: left out (%s)\n", label, exclusion);
        } else if (backup == NULL) {
            cli_say(run->cli, "  %s: NO BACKUP\n", label);
            missing++;
        } else if (json_object_get(one, "restored_from") != NULL) {
            char earlier[CLI_SHORT_TIME_SIZE];
            cli_utc_time(json_text(one, "restored_from"), earlier);
            cli_utc_time(json_text(backup, "created_at"), created);
            cli_say(run->cli, "  %s: keeps the backup of %s from an earlier run, and does not get that of %s\n", label,
                    earlier, created);
        } else {
            cli_utc_time(json_text(backup, "created_at"), created);
            const char *target = backup_target_of(backup, run->target);
            const bool is_elsewhere = !str_eq(target, run->target);
            cli_say(run->cli, "  %s: backup of %s%s%s%s%s%s\n", label, created, is_elsewhere ? " in " : "",
                    is_elsewhere ? target : "", *member != '\0' ? ", on " : "", member,
                    json_is_true(json_object_get(one, "is_predecessor")) ? " (of an earlier one with this name)" : "");
        }
        restore_warn(run, label, json_object_get(one, "notes"));
        restore_warn_of_new_name(one, label);
    }
    return missing;
}

size_t restore_print_plan(struct restore *run)
{
    static const char *const lists[][2] = {{"projects", "Projects"},
                                           {"profiles", "Profiles"},
                                           {"networks", "Networks"},
                                           {"acls", "ACLs"},
                                           {"zones", "DNS zones"},
                                           {"forwards", "Forwards"},
                                           {"load_balancers", "Load balancers"},
                                           {"auth_groups", "Groups with roles"}};
    cli_say(run->cli, "Configuration: %s\n", json_text(run->state, "configuration"));
    restore_warn(run, "configuration", json_object_get(run->chosen, "notes"));
    for (size_t i = 0; i < countof(lists); i++) {
        const json_t *list = json_object_get(run->configuration, lists[i][0]);
        if (list != NULL) {
            cli_say(run->cli, "  %s: %zu\n", lists[i][1], json_array_size(list));
        }
    }
    if (json_object_get(run->configuration, "auth_groups") == NULL) {
        fprintf(stderr,
                "Warning: version 0.2 has stored this configuration without groups and roles; create them again\n");
    }
    cli_say(run->cli, "Volumes and instances:\n");
    const size_t volumes = print_objects(run, "volumes", "volume");
    return volumes + print_objects(run, "instances", "instance");
}
