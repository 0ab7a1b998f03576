/* rename and move: an instance gets another name, member, pool, project or server; a snapshot gets another name. */
#include "client/cli/commands/commands.h"
#include "client/cli/commands/copies/snapshot.h"
#include "client/cli/commands/instance.h"
#include "client/cli/commands/instances/transfer.h"
#include "client/cli/commands/mistakes.h"
#include "client/cli/commands/noun.h"
#include "client/cli/core/call.h"
#include "client/cli/core/remote.h"

#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

struct move {
    struct covey_client *from, *to;
    char *name, *new_name; /* the new name is "" if the name stays */
};

/* Whether the flags ask for more than a new name. */
static bool changes_instance(const struct cli *cli)
{
    static const char *const flags[] = {"target", "storage", "target-project", "config",
                                        "device", "profile", "no-profiles"};
    for (size_t i = 0; i < countof(flags); i++) {
        if (cli_flag(cli, flags[i]) != NULL) {
            return true;
        }
    }
    return false;
}

static void add_profiles(const struct cli *cli, json_t *request)
{
    const char *names[CLI_FLAGS_MAX];
    const size_t count = cli_switch(cli, "no-profiles") ? 0 : cli_flag_list(cli, "profile", names, CLI_FLAGS_MAX);
    if (count == 0 && !cli_switch(cli, "no-profiles")) {
        return;
    }
    json_t *profiles = json_array();
    for (size_t i = 0; i < count; i++) {
        json_array_append_new(profiles, json_string(names[i]));
    }
    json_object_set_new(request, "profiles", profiles);
}

/* The request has only the given keys and devices, so that it undoes no change that is made during the move. */
static int add_overrides(struct cli *cli, const struct move *move, json_t *request, struct error *err)
{
    const char *pairs[CLI_FLAGS_MAX];
    const size_t count = cli_flag_list(cli, "config", pairs, CLI_FLAGS_MAX);
    if (count > 0) {
        json_t *config = cli_pairs((char **)pairs, (int)count, err);
        if (config == NULL) {
            return (int)err->code;
        }
        json_object_set_new(request, "config", config);
    }
    if (cli_flag(cli, "device") == NULL) {
        return STATUS_OK;
    }
    json_object_set_new(request, "devices", json_object());
    return override_devices(cli, move->from, move->name, move->from, request, err);
}

/* The server refuses a running container too, but in LXD's words, which report a stop that was never tried. */
static int check_not_live(struct cli *cli, const struct move *move, struct error *err)
{
    const char *target = cli_flag(cli, "target");
    const bool changes_storage = cli_flag(cli, "storage") != NULL || cli_flag(cli, "target-project") != NULL;
    json_t *instance = NULL;
    if (cli_switch(cli, "stateless") || (target == NULL && !changes_storage) ||
        noun_get_named(cli, &noun_instances, move->from, move->name, &instance, NULL, ERROR_IGNORED) != STATUS_OK) {
        return STATUS_OK; /* the move reports a missing instance */
    }
    const bool live = str_eq(json_text(instance, "status"), "Running") &&
                      !str_eq(json_text(instance, "type"), "virtual-machine") &&
                      (changes_storage || !str_eq(json_text(instance, "location"), target));
    json_decref(instance);
    return !live ? STATUS_OK
                 : error_set(err, STATUS_FAILED_PRECONDITION,
                             "Instance \"%s\" is running. Unable to perform container live migration; --stateless "
                             "stops it and starts it there",
                             move->name);
}

static int move_within_server(struct cli *cli, const struct move *move, const char *new_name, struct error *err)
{
    if (strchr(move->name, '/') != NULL) {
        return cli_rename_snapshot(cli, move->from, move->name, new_name, err);
    }
    if (check_not_live(cli, move, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *request =
        json_pack("{s:s, s:s, s:b, s:b, s:b, s:b, s:s*, s:s*}", "old_name", move->name, "name", new_name, "migration",
                  changes_instance(cli), "live", !cli_switch(cli, "stateless"), "instance_only",
                  cli_switch(cli, "instance-only"), "allow_inconsistent", cli_switch(cli, "allow-inconsistent"), "pool",
                  cli_flag(cli, "storage"), "target_project", cli_flag(cli, "target-project"));
    add_profiles(cli, request);
    if (add_overrides(cli, move, request, err) != STATUS_OK) {
        json_decref(request);
        return (int)err->code;
    }
    return cli_call_wait(cli, move->from, "Instances/RenameInstance", request, NULL, err);
}

/* Stops a running instance if --stateless allows it; *stopped tells whether it ran. */
static int stop_for_move(struct cli *cli, const struct move *move, const json_t *instance, bool *stopped,
                         struct error *err)
{
    const bool running = !str_eq(json_text(instance, "status"), "Stopped");
    const bool ephemeral = json_is_true(json_object_get(instance, "ephemeral"));
    if (!running) {
        return STATUS_OK;
    }
    if (!cli_switch(cli, "stateless") || ephemeral) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         ephemeral ? "A running ephemeral instance cannot be moved: a stop would delete it"
                                   : "The instance is running: stop it first or pass --stateless");
    }
    const int status = cli_change_and_wait(cli, move->from, move->name, "stop", -1, false, err);
    *stopped = status == STATUS_OK;
    return status;
}

/* Repeats in the map `copy` what has changed between the two others. Returns whether anything has. */
static bool repeat_changes(const json_t *before, const json_t *after, json_t *copy)
{
    json_auto_t *keys = json_object();
    const char *key = NULL;
    json_t *value = NULL;
    bool has_changed = false;
    json_object_update(keys, (json_t *)before);
    json_object_update(keys, (json_t *)after);
    json_object_foreach(keys, key, value)
    {
        if (str_prefix(key, "volatile.") || json_equal(json_object_get(before, key), json_object_get(after, key))) {
            continue;
        }
        has_changed = true;
        if (json_object_get(after, key) != NULL) {
            json_object_set(copy, key, value);
        } else {
            json_object_del(copy, key);
        }
    }
    return has_changed;
}

/* The source accepts changes just before and after the transfer, also from requests that have waited for it. */
static int carry_changes(struct cli *cli, const struct move *move, const json_t *before, const char *new_name,
                         struct error *err)
{
    static const char *const fields[] = {"config", "devices", "profiles", "description", "ephemeral", "architecture"};
    json_auto_t *copy = NULL;
    json_auto_t *after = NULL;
    if (noun_get_named(cli, &noun_instances, move->to, new_name, &copy, NULL, err) != STATUS_OK ||
        noun_get_named(cli, &noun_instances, move->from, move->name, &after, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_auto_t *request = json_pack("{s:s}", "name", new_name);
    bool has_changed = false;
    for (size_t i = 0; i < countof(fields); i++) {
        const json_t *was = json_object_get(before, fields[i]);
        json_t *now = json_object_get(after, fields[i]), *wanted = json_object_get(copy, fields[i]);
        if (json_is_object(wanted)) {
            has_changed |= repeat_changes(was, now, wanted);
        } else if (was != now && !json_equal(was, now)) {
            has_changed = true;
            wanted = now;
        }
        json_object_set(request, fields[i], wanted);
    }
    return has_changed ? cli_call_wait(cli, move->to, "Instances/UpdateInstance", json_incref(request), NULL, err)
                       : STATUS_OK;
}

static int delete_unused_volume(struct cli *cli, struct covey_client *client, const json_t *sent, struct error *err)
{
    const char *pool = json_text(sent, "pool"), *name = json_text(sent, "name"), *member = json_text(sent, "location");
    json_auto_t *volume = NULL;
    json_auto_t *request =
        json_pack("{s:s, s:s, s:s, s:s, s:s}", "pool", pool, "type", "custom", "name", name, "project",
                  cli_project(cli, client), "target", str_eq(member, "none") ? "" : member);
    if (client_call(client, "StorageVolumes/GetStorageVolume", json_incref(request), &volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (json_array_size(json_object_get(volume, "used_by")) > 0) {
        cli_say(cli, "Storage volume %s/%s also stays on this server, because a profile or an instance uses it\n", pool,
                name);
        return STATUS_OK;
    }
    return client_call(client, "StorageVolumes/DeleteStorageVolume", json_incref(request), NULL, err);
}

/* Only those that the other server has taken. */
static int delete_sent_volumes(struct cli *cli, const struct move *move, const json_t *operation, struct error *err)
{
    const json_t *metadata = json_object_get(json_object_get(operation, TRANSFER_SENDER), "metadata");
    const json_t *sent = json_object_get(metadata, "volumes");
    for (size_t i = 0; i < json_array_size(sent); i++) {
        if (delete_unused_volume(cli, move->from, json_array_get(sent, i), err) != STATUS_OK) {
            return error_prefix(err, "The instance has moved, but its former volume \"%s\" was not deleted",
                                json_text(json_array_get(sent, i), "name"));
        }
    }
    return STATUS_OK;
}

/* Copies the instance and deletes the original. A running instance is started again, at the source if the copy fails.
 */
static int move_to_server(struct cli *cli, const struct move *move, const char *new_name, struct error *err)
{
    bool stopped = false;
    json_auto_t *operation = NULL;
    json_auto_t *instance = NULL; /* stays NULL for a snapshot */
    if (strchr(move->name, '/') == NULL &&
        (noun_get_named(cli, &noun_instances, move->from, move->name, &instance, NULL, err) != STATUS_OK ||
         cli_check_deletable(cli->argv[0], instance, err) != STATUS_OK ||
         stop_for_move(cli, move, instance, &stopped, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (copy_instance(cli, move->from, move->name, move->to, new_name, &operation, err) != STATUS_OK) {
        if (stopped) { /* the failed copy is the error to report */
            (void)cli_change_and_wait(cli, move->from, move->name, "start", -1, false, ERROR_IGNORED);
        }
        return (int)err->code;
    }
    if (instance != NULL && carry_changes(cli, move, instance, new_name, err) != STATUS_OK) {
        return error_prefix(
            err, "The instance is stopped on both servers, because its copy may lack changes from during the move");
    }
    if (cli_delete_instance(cli, cli->argv[0], false, err) != STATUS_OK) {
        return error_prefix(err, "Failed to delete original instance after copying it");
    }
    if (stopped && cli_change_and_wait(cli, move->to, new_name, "start", -1, false, err) != STATUS_OK) {
        return (int)err->code;
    }
    return instance != NULL ? delete_sent_volumes(cli, move, operation, err) : STATUS_OK;
}

/* With `default_remote`, a target without a remote is on the default remote instead of the source's. */
static int resolve_move(struct cli *cli, bool default_remote, struct move *move, struct error *err)
{
    const char *target = cli->argc > 1 ? cli->argv[1] : "";
    if (cli_resolve(cli, cli->argv[0], &move->from, &move->name, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (strchr(target, ':') != NULL || (default_remote && cli->argc > 1)) {
        return cli_resolve(cli, target, &move->to, &move->new_name, err);
    }
    move->to = move->from;
    move->new_name = xstrdup(target);
    return STATUS_OK;
}

static int perform_move(struct cli *cli, bool renames_only, struct error *err)
{
    struct move move = {0};
    int status = resolve_move(cli, !renames_only && cli_is_stock(cli), &move, err);
    if (status == STATUS_OK && !renames_only && move.to == move.from) {
        status = mistake_check_new_name(cli, move.from, move.name, move.new_name, err);
    }
    if (status == STATUS_OK) {
        const char *new_name = str_empty(move.new_name) ? move.name : move.new_name;
        status = move.to == move.from ? move_within_server(cli, &move, new_name, err)
                                      : move_to_server(cli, &move, new_name, err);
    }
    free(move.name);
    free(move.new_name);
    return status;
}

int run_rename(struct cli *cli, struct error *err)
{
    return perform_move(cli, true, err);
}

int run_move(struct cli *cli, struct error *err)
{
    if (cli->argc == 1 && !changes_instance(cli)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Nothing to do: give a new name or --target");
    }
    return perform_move(cli, false, err);
}
