/* `covey backup restore-cluster`: the order of the work, and the instances and volumes. See restore.h. */
#include "client/cli/commands/copies/restore.h"

#include "client/cli/commands/commands.h"
#include "client/cli/commands/copies/backup_choice.h"
#include "client/cli/commands/copies/recover.h"
#include "client/cli/core/command.h"
#include "client/cli/core/questions.h"
#include "client/cli/core/terminal.h"
#include <string.h>

/* Whether the restore of a profile, network or volume of this name has failed in this run. */
static bool has_failed(const struct restore *run, const char *kind, const char *name)
{
    const json_t *one = NULL;
    size_t i = 0;
    json_array_foreach(run->failed, i, one)
    {
        const char *label = json_string_value(one);
        const size_t start = strlen(label) > strlen(name) ? strlen(label) - strlen(name) : 0;
        if (start > 0 && str_prefix(label, kind) && str_eq(label + start, name) &&
            strchr(" /", label[start - 1]) != NULL) {
            return true;
        }
    }
    return false;
}

/* The server would restore the instance without the failed object, and a repetition would not add it. */
static int check_dependencies(struct restore *run, const json_t *request, struct error *err)
{
    json_t *trial = json_deep_copy(request), *plan = NULL, *note = NULL;
    size_t i = 0;
    json_object_set_new(trial, "dry_run", json_true());
    if (recover_run(run->cli, run->client, trial, &plan, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_array_foreach(json_object_get(restore_own(run, plan), "notes"), i, note)
    {
        const char *kind = json_text(note, "missing_kind"), *name = json_text(note, "missing_name");
        const char *renamed = json_text(json_object_get(request, "renamed_volumes"), name);
        if (str_eq(kind, "volume") && *renamed != '\0') {
            name = renamed;
        }
        if (*kind != '\0' && has_failed(run, kind, name)) {
            return error_set(err, STATUS_FAILED_PRECONDITION, "It needs %s %s, which has not been restored%s", kind,
                             name, str_eq(kind, "volume") ? ". If that is lost, create an empty one of its name" : "");
        }
    }
    return STATUS_OK;
}

/* An earlier run may have restored a volume from another set than the one that the instance gets now. */
static int check_same_set(struct restore *run, const json_t *backup, struct error *err)
{
    const json_t *volume = NULL;
    size_t i = 0;
    json_array_foreach(run->outdated, i, volume)
    {
        if (str_eq(json_text(json_object_get(volume, "backup"), "set"), json_text(backup, "key"))) {
            return error_set(err, STATUS_FAILED_PRECONDITION,
                             "Its backup is of %s, but an earlier run has restored the %s from that of %s. Delete the "
                             "volume, so that the next run restores both from one backup",
                             json_text(backup, "created_at"), restore_label(run, "volume", volume),
                             json_text(volume, "restored_from"));
        }
    }
    return STATUS_OK;
}

static void note_all(struct restore *run, const char *label, const json_t *notes, enum note_origin origin)
{
    const json_t *note = NULL;
    size_t i = 0;
    json_array_foreach(notes, i, note)
    {
        restore_note(run, label, note, origin);
    }
}

static int recover_object(struct restore *run, const json_t *object, const char *label, struct error *err)
{
    const json_t *backup = json_object_get(object, "backup");
    const bool is_instance = str_eq(json_text(backup, "kind"), "instance");
    json_t *request =
        restore_own(run, json_pack("{s:s, s:s, s:s, s:s, s:s, s:s, s:O*, s:b, s:b, s:b}", "backup_target",
                                   backup_target_of(backup, run->target), "key", json_text(backup, "key"), "to_project",
                                   json_text(object, "project"), "target", json_text(object, "member"), "pool",
                                   json_text(object, "parent"), "name", json_text(object, "name"), "profiles",
                                   json_object_get(object, "profiles"), "keep_volumes", is_instance, "allow_incomplete",
                                   true, "dry_run", run->calls != NULL));
    json_t *plan = NULL;
    if (is_instance) {
        json_object_set_new(request, "renamed_volumes", restore_renamed_volumes(run, object));
    }
    if (check_same_set(run, backup, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (run->calls != NULL) {
        run->label = label;
        restore_forget_omissions(run, label, false);
        note_all(run, label, json_object_get(object, "notes"), NOTE_OF_CHOICE);
        return restore_change(run, "BackupRecovery/RecoverBackup", json_incref(request), err);
    }
    cli_say(run->cli, "Restoring %s\n", label);
    if ((is_instance && run->failures > 0 && check_dependencies(run, request, err) != STATUS_OK) ||
        recover_run(run->cli, run->client, json_incref(request), &plan, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool had_omissions = restore_forget_omissions(run, label, false); /* of an object that was deleted since */
    const size_t omitted = json_object_size(json_object_get(run->state, "omitted"));
    note_all(run, label, json_object_get(object, "notes"), NOTE_OF_CHOICE);
    note_all(run, label, json_object_get(restore_own(run, plan), "notes"), NOTE_OF_RECOVERY);
    const bool has_omissions = json_object_size(json_object_get(run->state, "omitted")) > omitted;
    return had_omissions || has_omissions ? restore_save(run, err) : STATUS_OK;
}

/* An earlier run may have left out a volume whose backup is back. Only the instance's backup has the devices, and
 * restoring it again would lose the changes since, so that is left to the user. */
static int check_kept_instance(struct restore *run, const json_t *instance, const json_t *present, const char *label,
                               struct error *err)
{
    json_t *omitted = json_object_get(run->state, "omitted"), *one = NULL;
    const char *text = NULL, *unattached = NULL;
    void *next = NULL;
    if (json_object_get(instance, "restored_from") == NULL && restore_forget_omissions(run, label, true)) {
        note_all(run, label, json_object_get(instance, "notes"), NOTE_OF_CHOICE);
    }
    json_object_foreach_safe(omitted, next, text, one)
    {
        const char *former = json_text(one, "volume");
        if (*former == '\0' || !str_eq(json_text(one, "label"), label)) {
            continue;
        }
        const char *renamed = json_text(restore_own(run, restore_renamed_volumes(run, instance)), former);
        const char *path = *renamed != '\0' ? renamed : former;
        if (restore_attaches(present, path)) {
            json_object_del(omitted, text);
        } else if (restore_has_volume(run, instance, path) && !has_failed(run, "volume", path)) {
            unattached = path;
        }
    }
    if (unattached == NULL) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_FAILED_PRECONDITION,
                     "An earlier run has restored it without the volume %s, which has a backup now. Delete the "
                     "instance, so that the next run restores it with that volume, or attach the volume yourself",
                     unattached);
}

/* Restores an instance or a volume of the plan, unless `get` finds it. Consumes that method's request. */
static int import_missing(struct restore *run, const json_t *object, const char *label, const char *get,
                          json_t *request, struct error *err)
{
    struct error absence = ERROR_INIT;
    const json_t *present = restore_call(run, get, request, &absence);
    if (present != NULL) {
        const bool is_instance = str_eq(json_text(json_object_get(object, "backup"), "kind"), "instance");
        return is_instance ? check_kept_instance(run, object, present, label, err) : STATUS_OK;
    }
    if (absence.code != STATUS_NOT_FOUND) {
        *err = absence;
        return (int)err->code;
    }
    return recover_object(run, object, label, err);
}

static int restore_volume(struct restore *run, const json_t *volume, const char *label, struct error *err)
{
    return import_missing(run, volume, label, "StorageVolumes/GetStorageVolume", restore_volume_request(volume), err);
}

/* Forwards, ACLs and applications name the IPv4 addresses that the old cluster had allocated. A NIC keeps its address
 * when that stops being fixed, so this fixes the addresses for a moment. */
static int regain_addresses(struct restore *run, const json_t *instance, json_t *present, struct error *err)
{
    json_t *address = NULL;
    json_t *fixed = restore_own(run, json_deep_copy(present));
    const char *name = NULL;
    json_object_foreach(json_object_get(instance, "addresses"), name, address)
    {
        const json_t *nic = json_object_get(json_object_get(present, "expanded_devices"), name);
        if (str_eq(json_text(nic, "type"), "nic") && *json_text(nic, "ipv4.address") == '\0') {
            json_t *own = json_deep_copy(nic);
            json_object_set(own, "ipv4.address", address);
            json_object_set_new(json_object_get(fixed, "devices"), name, own);
        }
    }
    if (json_equal(fixed, present) || !str_eq(json_text(present, "status"), "Stopped")) {
        return STATUS_OK;
    }
    if (restore_change(run, "Instances/UpdateInstance", json_incref(fixed), err) != STATUS_OK) {
        return error_prefix(err, "It is restored, but not with its former IPv4 address");
    }
    /* The first update may have generated volatile keys. */
    json_t *again = restore_call(run, "Instances/GetInstance", restore_instance_request(instance), err);
    if (again == NULL) {
        return (int)err->code;
    }
    json_object_set(present, "config", json_object_get(again, "config"));
    return restore_change(run, "Instances/UpdateInstance", json_incref(present), err);
}

static int restore_instance(struct restore *run, const json_t *instance, const char *label, struct error *err)
{
    if (import_missing(run, instance, label, "Instances/GetInstance", restore_instance_request(instance), err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    if (run->calls != NULL) {
        return STATUS_OK;
    }
    crash_point("restore:imported");
    json_t *present = restore_call(run, "Instances/GetInstance", restore_instance_request(instance), err);
    if (present == NULL) {
        return (int)err->code;
    }
    json_object_set(present, "project", json_object_get(instance, "project"));
    if (restore_compare_volumes(run, instance, present, label, err) != STATUS_OK) {
        return (int)err->code;
    }
    return regain_addresses(run, instance, present, err);
}

static void restore_each(struct restore *run, const char *list, const char *kind,
                         int (*restore)(struct restore *run, const json_t *object, const char *label,
                                        struct error *err))
{
    const json_t *object = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(run->configuration, list), i, object)
    {
        struct error err = ERROR_INIT;
        const char *label = restore_label(run, kind, object);
        if (json_object_get(object, "backup") != NULL && restore(run, object, label, &err) != STATUS_OK) {
            restore_report(run, label, &err);
        }
    }
}

static json_t *instances_to_start(const struct restore *run)
{
    json_t *list = json_array(), *one = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(run->configuration, "instances"), i, one)
    {
        if (json_object_get(one, "backup") != NULL && json_integer_value(json_object_get(one, "runs")) != 0) {
            json_array_append_new(list, restore_instance_request(one));
        }
    }
    return list;
}

static int restore_all(struct restore *run, struct error *err)
{
    run->publish = restore_own(run, json_array());
    run->unreplaced = restore_own(run, json_object());
    json_object_del(run->state, "complete");
    note_all(run, "configuration", json_object_get(run->chosen, "notes"), NOTE_OF_CHOICE);
    if (restore_save(run, err) != STATUS_OK) { /* this pauses the cluster before it has anything to start */
        return (int)err->code;
    }
    restore_foundations(run);
    json_object_set(run->state, "publish", run->publish);
    json_object_set_new(run->state, "start", instances_to_start(run));
    if (restore_save(run, err) != STATUS_OK) {
        return (int)err->code;
    }
    restore_each(run, "volumes", "volume", restore_volume);
    restore_profiles(run);
    restore_each(run, "instances", "instance", restore_instance);
    restore_settings(run);
    restore_roles(run);
    json_object_set(run->state, "unreplaced", run->unreplaced);
    json_object_set_new(run->state, "complete", json_boolean(run->failures == 0));
    return restore_save(run, err);
}

static int check_only(struct restore *run, struct error *err)
{
    run->calls = restore_own(run, json_array());
    run->call_labels = restore_own(run, json_array());
    run->recorded = restore_own(run, json_object());
    if (restore_all(run, err) != STATUS_OK || restore_rehearse(run, err) != STATUS_OK) {
        return (int)err->code;
    }
    restore_print_omissions(run);
    cli_say(run->cli, "Dry run: nothing was changed.\n");
    return run->failures == 0
               ? STATUS_OK
               : error_set(err, STATUS_FAILED_PRECONDITION, "The restore would have failures: %zu", run->failures);
}

static int restore(struct restore *run, bool ask, struct error *err)
{
    if (restore_plan(run, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool was_quiet = cli_show_plan_if(run->cli, ask && !cli_switch(run->cli, "dry-run"));
    const size_t missing = restore_print_plan(run);
    run->cli->quiet = was_quiet;
    restore_warn_of_receivers(run);
    if (cli_switch(run->cli, "dry-run")) {
        return check_only(run, err);
    }
    if (ask) {
        printf("The backups will replace this cluster's settings, and its objects of the same names.\n");
    }
    if ((ask && cli_confirm(run->cli, err) != STATUS_OK) || restore_all(run, err) != STATUS_OK) {
        return (int)err->code;
    }
    const size_t omitted = restore_print_omissions(run);
    if (missing > 0) {
        fprintf(stderr, "Instances and volumes that were not restored, because they have no backup: %zu\n", missing);
    }
    if (run->failures > 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "The restore is incomplete (failures: %zu). Remove the causes and run the command again",
                         run->failures);
    }
    cli_say(run->cli, "The instances are stopped, and schedules and exposed addresses are paused.\n");
    if (missing + omitted > 0) { /* the command cannot be repeated after the confirmation */
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "The restore is incomplete. If you can provide the missing backups, run the command again. "
                         "Otherwise make sure that the old cluster is off, and run \"covey backup confirm\"");
    }
    cli_say(run->cli, "Make sure that the old cluster is off, and run \"covey backup confirm\".\n");
    return STATUS_OK;
}

static int restore_cluster(struct cli *cli, bool ask, struct error *err)
{
    struct restore run;
    const int status = restore_open(cli, &run, err) == STATUS_OK ? restore(&run, ask, err) : (int)err->code;
    restore_close(&run);
    return status;
}

static bool should_ask(const struct cli *cli)
{
    return cli_stdin_is_terminal(cli) && !cli_switch(cli, "yes");
}

int run_backup_restore_cluster(struct cli *cli, struct error *err)
{
    return restore_cluster(cli, should_ask(cli), err);
}

/* Without a name, this is the released spelling of restore-cluster, which asks nothing. */
int run_backup_restore(struct cli *cli, struct error *err)
{
    const struct command *whole = command_find("backup restore-cluster");
    if (cli->argc > 1) {
        return cli_flag(cli, "backup-member") != NULL
                   ? error_set(err, STATUS_INVALID_ARGUMENT,
                               "--member is for a whole cluster; choose the member of one instance with --target")
                   : recover_one(cli, should_ask(cli), err);
    }
    for (size_t i = 0; i < cli->flag_count; i++) {
        if (!command_has_flag(whole, cli->flags[i].flag->id)) {
            return error_because(err, CAUSE_TOO_FEW_ARGUMENTS, STATUS_INVALID_ARGUMENT,
                                 "--%s needs the name of an instance or a volume", cli->flags[i].flag->name);
        }
    }
    return restore_cluster(cli, false, err);
}
