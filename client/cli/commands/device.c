/* config device …, profile device …, network attach|detach…: devices of instances and profiles. Each verb changes the record of the noun that its
 * line in the command table names. */
#include "noun.h"
#include "client/cli/commands/commands.h"
#include "client/cli/commands/instance.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/terminal.h"
#include "proto/core/hint.h"
#include <stdlib.h>
#include <string.h>

/* The record's own device. `done` ends the sentence about one that only a profile gives: "cannot be <done>". */
static json_t *own_device(const json_t *record, const char *name, const char *done, struct error *err)
{
    json_t *device = json_object_get(json_object_get(record, "devices"), name);
    if (!device && json_object_get(json_object_get(record, "expanded_devices"), name)) {
        error_set(err, STATUS_FAILED_PRECONDITION, "Device from profile(s) cannot be %s", done);
        if (str_prefix(done, "modified"))
            error_hint(err, "use \"covey config device override %s %s KEY=VALUE\"", json_text(record, "name"), name);
        else if (str_prefix(done, "removed"))
            error_hint(err, "to hide it, use \"covey config device add %s %s none\"", json_text(record, "name"), name);
        else
            error_hint(err, "\"covey config show %s --expanded\" shows it", json_text(record, "name"));
    } else if (!device) {
        error_set(err, STATUS_NOT_FOUND, "Device doesn't exist");
    }
    return device;
}

static const char modified[] = "modified for individual instance. Override device or modify profile instead";

/* Adds a device (taken) under a name that must be free. */
static int add_device(json_t *record, const char *name, json_t *device, const char *taken, struct error *err)
{
    json_t *devices = json_object_get(record, "devices");
    if (!json_object_get(devices, name))
        return json_object_set_new(devices, name, device) == 0 ? STATUS_OK : error_set(err, STATUS_INVALID_ARGUMENT, "Invalid device name");
    json_decref(device);
    return error_set(err, STATUS_ALREADY_EXISTS, taken, name);
}

static int add(struct cli *cli, json_t *record, void *ud, struct error *err)
{
    json_t *device = cli_pairs(cli->argv + 3, cli->argc - 3, err);
    if (!device)
        return (int)err->code;
    json_object_set_new(device, "type", json_string(cli->argv[2]));
    return add_device(record, cli->argv[1], device, "The device already exists", err);
}

/* The instance's own copy of a device that a profile gives, with changes. */
static int override(struct cli *cli, json_t *record, void *ud, struct error *err)
{
    const json_t *given = json_object_get(json_object_get(record, "expanded_devices"), cli->argv[1]);
    if (json_object_get(json_object_get(record, "devices"), cli->argv[1])) {
        error_set(err, STATUS_ALREADY_EXISTS, "The device already exists");
        return error_hint(err, "change it with \"covey config device set %s %s KEY=VALUE\"", cli->argv[0], cli->argv[1]);
    }
    if (!given)
        return error_set(err, STATUS_NOT_FOUND, "The profile device doesn't exist");
    json_t *changes = cli_pairs(cli->argv + 2, cli->argc - 2, err);
    if (!changes)
        return (int)err->code;
    json_t *device = json_deep_copy(given);
    json_object_update(device, changes);
    json_decref(changes);
    return add_device(record, cli->argv[1], device, "The device already exists", err);
}

static int remove_all(struct cli *cli, json_t *record, void *ud, struct error *err)
{
    for (int i = 1; i < cli->argc; i++) {
        if (!own_device(record, cli->argv[i], "removed from individual instance. Override device or modify profile instead", err))
            return (int)err->code;
        json_object_del(json_object_get(record, "devices"), cli->argv[i]);
    }
    return STATUS_OK;
}

static int set(struct cli *cli, json_t *record, void *ud, struct error *err)
{
    json_t *device = own_device(record, cli->argv[1], modified, err), *changes = device ? cli_changes(cli->argv + 2, cli->argc - 2, err) : NULL;
    if (!changes)
        return (int)err->code;
    if (str_eq(json_string_value(json_object_get(changes, "type")), "none")) /* such a device has no options */
        json_object_clear(device);
    json_object_update(device, changes);
    json_decref(changes);
    return STATUS_OK;
}

static int unset(struct cli *cli, json_t *record, void *ud, struct error *err)
{
    json_t *device = own_device(record, cli->argv[1], modified, err);
    if (!device)
        return (int)err->code;
    (void)json_object_del(device, cli->argv[2]); /* as lxc: one that is not there is no error */
    return STATUS_OK;
}

static int change(struct cli *cli, record_change how, const char *said, struct error *err)
{
    int status = noun_change_first(cli, how, err);
    if (!status && said)
        cli_say(cli, "Device %s %s %s\n", cli->argv[1], said, cli->argv[0]);
    return status;
}

int run_device_add(struct cli *cli, struct error *err) { return change(cli, add, "added to", err); }
int run_device_override(struct cli *cli, struct error *err) { return change(cli, override, "overridden for", err); }
int run_device_set(struct cli *cli, struct error *err) { return change(cli, set, NULL, err); }
int run_device_unset(struct cli *cli, struct error *err) { return change(cli, unset, NULL, err); }

int run_device_remove(struct cli *cli, struct error *err)
{
    int status = change(cli, remove_all, NULL, err);
    struct buf names = {0};
    for (int i = 1; i < cli->argc; i++)
        buf_printf(&names, "%s%s", i > 1 ? ", " : "", cli->argv[i]);
    if (!status)
        cli_say(cli, "Device %s removed from %s\n", names.data, cli->argv[0]);
    buf_free(&names);
    return status;
}

/* ---- reading ---- */

static int show(struct cli *cli, int (*print)(struct cli *cli, const json_t *record, struct error *err), struct error *err)
{
    struct covey_client *client;
    json_t *record;
    int status = noun_get(cli, cli->command->noun, &client, &record, NULL, err);
    if (!status)
        status = print(cli, record, err);
    json_decref(record);
    return status;
}

static int print_key(struct cli *cli, const json_t *record, struct error *err)
{
    const json_t *device = own_device(record, cli->argv[1], "retrieved for individual instance", err);
    if (!device)
        return (int)err->code;
    terminal_print_value(json_text(device, cli->argv[2]));
    return STATUS_OK;
}

static int print_names(struct cli *cli, const json_t *record, struct error *err)
{
    const char *name;
    json_t *device;
    json_object_foreach(json_object_get(record, "devices"), name, device) line_printf("%s\n", name);
    return STATUS_OK;
}

static int print_all(struct cli *cli, const json_t *record, struct error *err) { return cli_print_yaml(json_object_get(record, "devices")); }

int run_device_get(struct cli *cli, struct error *err) { return show(cli, print_key, err); }
int run_device_list(struct cli *cli, struct error *err) { return show(cli, print_names, err); }
int run_device_show(struct cli *cli, struct error *err) { return show(cli, print_all, err); }

/* ---- network interfaces ---- */

int network_nic(struct cli *cli, struct covey_client *client, const char *network, const char *name, json_t **device, struct error *err)
{
    json_t *found;
    *device = NULL;
    int status = cli_call(cli, client, "Networks/GetNetwork", json_pack("{s:s}", "name", network), &found, err);
    if (status)
        return status;
    if (json_is_true(json_object_get(found, "managed")))
        *device = json_pack("{s:s,s:s}", "type", "nic", "network", network);
    else
        *device = json_pack("{s:s,s:s,s:s}", "type", "nic", "nictype", strcmp(json_text(found, "type"), "bridge") == 0 ? "bridged" : "macvlan", "parent", network);
    if (name)
        json_object_set_new(*device, "name", json_string(name));
    json_decref(found);
    return STATUS_OK;
}

/* The network and the client to ask about it. */
struct attachment {
    struct covey_client *client;
    char *network;
};

static int attach(struct cli *cli, json_t *record, void *ud, struct error *err)
{
    const struct attachment *to = ud;
    json_t *device;
    int status = network_nic(cli, to->client, to->network, cli->argc > 3 ? cli->argv[3] : NULL, &device, err);
    return status ? status : add_device(record, cli->argc > 2 ? cli->argv[2] : to->network, device, "Device already exists: %s", err);
}

/* The only interface that is attached to the network. */
static const char *attached(const json_t *devices, const char *network, struct error *err)
{
    const char *name, *found = NULL;
    json_t *device;
    json_object_foreach((json_t *)devices, name, device)
    {
        bool matches = strcmp(json_text(device, "type"), "nic") == 0 &&
                       (strcmp(json_text(device, "network"), network) == 0 || strcmp(json_text(device, "parent"), network) == 0);
        if (matches && found) {
            error_set(err, STATUS_INVALID_ARGUMENT, "More than one device matches, specify the device name");
            return NULL;
        }
        found = matches ? name : found;
    }
    if (!found)
        error_set(err, STATUS_NOT_FOUND, "No device found for this network");
    return found;
}

static int detach(struct cli *cli, json_t *record, void *ud, struct error *err)
{
    const struct attachment *from = ud;
    json_t *devices = json_object_get(record, "devices");
    const char *name = cli->argc > 2 ? cli->argv[2] : attached(devices, from->network, err);
    if (!name)
        return (int)err->code;
    char *copy = xstrdup(name); /* it belongs to what is removed */
    int status = json_object_del(devices, copy) ? error_set(err, STATUS_NOT_FOUND, "The specified device doesn't exist") : STATUS_OK;
    free(copy);
    return status;
}

/* The first word names the network, the second the record of the command's noun. */
static int change_attachment(struct cli *cli, record_change how, struct error *err)
{
    struct attachment at;
    int status = noun_resolve(cli, &noun_networks, &at.client, &at.network, err);
    if (!status)
        status = noun_change(cli, cli->command->noun, at.client, cli->argv[1], how, &at, err);
    free(at.network);
    return status;
}

int run_network_attach(struct cli *cli, struct error *err) { return change_attachment(cli, attach, err); }
int run_network_detach(struct cli *cli, struct error *err) { return change_attachment(cli, detach, err); }
