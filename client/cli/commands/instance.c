/* start, stop, restart, pause, delete, info. */
#include "client/cli/commands/commands.h"
#include "client/cli/commands/instance.h"
#include "client/cli/commands/copies/snapshot.h"
#include "client/cli/commands/copies/protect.h"
#include "client/cli/commands/instances/own_volumes.h"
#include "client/cli/commands/networks/expose.h"
#include "client/cli/commands/deletion_cost.h"
#include "client/cli/commands/states.h"
#include "client/cli/commands/usage.h"
#include "client/cli/core/call.h"
#include "client/cli/core/host_call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/questions.h"
#include "client/cli/core/remote.h"
#include "proto/core/hint.h"
#include "server/model/keys/spelling.h"
#include "client/cli/core/terminal.h"
#include <stdlib.h>
#include <string.h>

/* ---- state ---- */

/* When the work has failed, not the request, the log says more. */
static int change_and_wait(struct cli *cli, struct covey_client *client, const char *name, const char *action, int64_t timeout, bool force,
                           bool stateful, struct error *err)
{
    json_t *operation, *request = json_pack("{s:s,s:s,s:I,s:b,s:b}", "name", name, "action", action, "timeout", (json_int_t)timeout, "force", force,
                                            "stateful", stateful);
    int status = cli_call(cli, client, "Instances/UpdateInstanceState", request, &operation, err);
    if (status)
        return status;
    status = cli_wait(cli, client, operation, NULL, err);
    json_decref(operation);
    if (!status || status == STATUS_CANCELLED)
        return status;
    struct error said = *err;
    return error_set(err, said.code, "%s\nTry `%s info --show-log %s` for more info", said.text, cli->program, name);
}

int cli_change_and_wait(struct cli *cli, struct covey_client *client, const char *name, const char *action, int64_t timeout, bool force, struct error *err)
{
    return change_and_wait(cli, client, name, action, timeout, force, false, err);
}

static int set_ephemeral(struct cli *cli, struct covey_client *client, const char *name, bool value, struct error *err)
{
    json_t *request = json_pack("{s:s,s:b,s:s}", "name", name, "ephemeral", value, "update_mask", "ephemeral");
    return cli_call(cli, client, "Instances/UpdateInstance", request, NULL, err);
}

static bool has_stopped(struct covey_client *client, const char *name)
{
    json_auto_t *now = NULL;
    return client_call(client, "Instances/GetInstance", json_pack("{s:s}", "name", name), &now, ERROR_IGNORED) == STATUS_OK &&
           str_eq(json_text(now, "status"), "Stopped");
}

/* Follows the server's rule for planned work: only a boot.host_shutdown_timeout that is set lets the guest be killed.
 * The forced stop of a stopped application ends its wait for boot.autorestart. */
static int stop_for_change(struct cli *cli, struct covey_client *client, const json_t *instance, struct error *err)
{
    enum { PLANNED_STOP_S = 600, STOP_MAX_S = 3600 };
    const char *name = json_text(instance, "name"), *state = json_text(instance, "status");
    const char *limit = json_text(json_object_get(instance, "expanded_config"), "boot.host_shutdown_timeout");
    int64_t seconds = 0;
    const bool may_kill = parse_i64(limit, 0, STOP_MAX_S, &seconds) == 0;
    if (!may_kill) {
        seconds = str_empty(limit) ? PLANNED_STOP_S : STOP_MAX_S;
    }
    if (seconds > 0 && !str_eq(state, "Stopped")) {
        if (str_eq(state, "Frozen") && cli_change_and_wait(cli, client, name, "unfreeze", -1, false, err) != STATUS_OK) {
            return (int)err->code;
        }
        const int status = cli_change_and_wait(cli, client, name, "stop", seconds, false, err);
        if (status == STATUS_OK || status == STATUS_CANCELLED || status == STATUS_UNAVAILABLE || status == STATUS_UNKNOWN) {
            return status; /* without an answer, the guest may still be saving its data */
        }
        if (!may_kill && !has_stopped(client, name)) {
            return error_prefix(err, "Instance \"%s\" has not shut down, so stop it first, with --force if it hangs", name);
        }
        *err = (struct error)ERROR_INIT;
    }
    return cli_change_and_wait(cli, client, name, "stop", -1, true, err);
}

int cli_stop_and_keep(struct cli *cli, struct covey_client *client, const json_t *instance, struct error *err)
{
    const char *name = json_text(instance, "name");
    if (json_is_true(json_object_get(instance, "state_unknown")))
        return error_set(err, STATUS_UNAVAILABLE, "Cluster member %s does not answer", json_text(instance, "location"));
    if (!json_is_true(json_object_get(instance, "ephemeral")))
        return stop_for_change(cli, client, instance, err);
    if (set_ephemeral(cli, client, name, false, err) != STATUS_OK)
        return (int)err->code;
    /* After a failure the stop may still be pending, and would delete an instance that is ephemeral again. */
    if (stop_for_change(cli, client, instance, err) != STATUS_OK)
        return error_prefix(err, "Instance \"%s\" is no longer ephemeral", name);
    if (set_ephemeral(cli, client, name, true, err) != STATUS_OK)
        return error_prefix(err, "Instance \"%s\" is stopped and no longer ephemeral", name);
    return STATUS_OK;
}

static int timeout_of(struct cli *cli, int64_t *timeout, struct error *err)
{
    const char *text = cli_flag(cli, "timeout");
    *timeout = -1;
    if (text && spelling_seconds(text, -1, INT32_MAX, timeout))
        return error_set(err, STATUS_INVALID_ARGUMENT, "invalid argument \"%s\" for \"--timeout\"", text);
    return STATUS_OK;
}

struct watched_stop {
    struct cli *cli;
    struct covey_client *client;
    json_t *request, *operation;
};

static int request_stop(void *ud, struct error *err)
{
    struct watched_stop *stop = ud;
    return cli_call(stop->cli, stop->client, "Instances/UpdateInstanceState", json_incref(stop->request), &stop->operation, err);
}

/* The console is attached before the stop is requested, so that it shows the whole shutdown. */
static int stop_with_console(struct cli *cli, struct covey_client *client, const char *name, int64_t timeout, struct error *err)
{
    if (cli_switch(cli, "force"))
        return error_set(err, STATUS_INVALID_ARGUMENT, "--console can't be used while forcing instance shutdown");
    struct watched_stop stop = {cli, client, json_pack("{s:s,s:s,s:I,s:b}", "name", name, "action", "stop", "timeout", (json_int_t)timeout,
                                                       "stateful", cli_switch(cli, "stateful"))};
    int status = cli_console(cli, client, name, &(struct console_hooks){.attached = request_stop, .ud = &stop}, err);
    if (!status)
        status = cli_wait(cli, client, stop.operation, NULL, err);
    json_decref(stop.operation);
    json_decref(stop.request);
    return status;
}

static int change_one(struct cli *cli, const char *arg, const char *action, int64_t timeout, struct error *err)
{
    struct covey_client *client;
    char *name;
    int status = cli_resolve(cli, arg, &client, &name, err);
    if (!status && !*name)
        status = error_set(err, STATUS_INVALID_ARGUMENT, "Must supply instance name for: \"%s\"", arg);
    json_t *instance = NULL;
    bool stateful = cli_switch(cli, "stateful");
    if (!status && strcmp(action, "start") == 0) { /* a frozen one is woken up, as lxc does */
        status = cli_call(cli, client, "Instances/GetInstance", json_pack("{s:s}", "name", name), &instance, err);
        if (!status && json_integer_value(json_object_get(instance, "status_code")) == 110)
            action = "unfreeze";
        else
            stateful = json_is_true(json_object_get(instance, "stateful")) && !cli_switch(cli, "stateless-start");
    }
    const bool watch_stop = strcmp(action, "stop") == 0 && cli_switch(cli, "console");
    if (!status)
        status = watch_stop ? stop_with_console(cli, client, name, timeout, err)
                            : change_and_wait(cli, client, name, action, timeout, cli_switch(cli, "force"), stateful, err);
    if (status && err->cause == CAUSE_MEMBER_EVACUATED)
        error_hint(err, "return it to service with \"%s cluster restore %s\"", cli->program, instance ? json_text(instance, "location") : "MEMBER");
    json_decref(instance);
    if (!status && !watch_stop && cli_switch(cli, "console"))
        status = cli_console(cli, client, name, NULL, err);
    free(name);
    return status;
}

static int change_all(struct cli *cli, const char *action, int64_t timeout, struct error *err)
{
    struct covey_client *client;
    for (int i = 0; i < cli->argc; i++) {
        const size_t len = strlen(cli->argv[i]);
        if (len && cli->argv[i][len - 1] != ':')
            return error_set(err, STATUS_INVALID_ARGUMENT, "Both --all and instance name given");
    }
    for (int i = 0; i == 0 || i < cli->argc; i++) { /* each remote that is named, or the default one */
        if (cli_resolve(cli, cli->argc ? cli->argv[i] : NULL, &client, NULL, err) ||
            cli_call_wait(cli, client, "Instances/UpdateInstancesState",
                          json_pack("{s:{s:s,s:I,s:b,s:b}}", "state", "action", action, "timeout", (json_int_t)timeout, "force", cli_switch(cli, "force"),
                                    "stateful", cli_switch(cli, "stateful")), NULL, err))
            return (int)err->code;
    }
    return STATUS_OK;
}

static int change_state(struct cli *cli, const char *action, struct error *err)
{
    int64_t timeout;
    int status = timeout_of(cli, &timeout, err);
    if (status)
        return status;
    if (cli_switch(cli, "all") && cli_switch(cli, "console"))
        return error_set(err, STATUS_INVALID_ARGUMENT, "--console can't be used with --all");
    if (cli_switch(cli, "all"))
        return change_all(cli, action, timeout, err);
    if (!cli->argc)
        return error_because(err, CAUSE_TOO_FEW_ARGUMENTS, STATUS_INVALID_ARGUMENT, "Missing required arguments");
    if (cli_switch(cli, "console") && cli->argc != 1)
        return error_set(err, STATUS_INVALID_ARGUMENT, "--console only works with a single instance");
    int first = STATUS_OK;
    for (int i = 0; i < cli->argc; i++) { /* the others are tried even if one fails */
        struct error e = ERROR_INIT;
        if (!change_one(cli, cli->argv[i], action, timeout, &e))
            continue;
        if (cli->argc > 1)
            fprintf(stderr, "Error: %s: %s\n", cli->argv[i], e.text);
        if (!first) {
            first = (int)e.code;
            *err = e;
        }
    }
    if (first && cli->argc > 1)
        error_set(err, first, "Some instances failed to %s", action);
    return first;
}

int run_start(struct cli *cli, struct error *err) { return change_state(cli, "start", err); }
int run_stop(struct cli *cli, struct error *err) { return change_state(cli, "stop", err); }
int run_restart(struct cli *cli, struct error *err) { return change_state(cli, "restart", err); }
int run_pause(struct cli *cli, struct error *err) { return change_state(cli, "freeze", err); }
int run_resume(struct cli *cli, struct error *err) { return change_state(cli, "unfreeze", err); }

/* ---- delete ---- */

static int confirm_deletion(struct cli *cli, const char *arg, struct error *err)
{
    deletion_cost_of_instance(cli, arg);
    char *question = xasprintf("Remove %s%s (yes/no): ", arg, cli_switch(cli, "volumes") ? " and its own volumes" : ""), *answer = NULL;
    int status = cli_ask(cli, question, NULL, &answer, err);
    if (status || (strcasecmp(answer, "yes") != 0 && strcasecmp(answer, "y") != 0))
        status = error_set(err, STATUS_CANCELLED, "User aborted delete operation");
    free(question);
    free(answer);
    return status;
}

static bool is_protected(const json_t *instance)
{
    bool protected = false;
    const char *value = json_text(json_object_get(instance, "expanded_config"), "security.protection.delete");
    return parse_bool(value, &protected) == 0 && protected;
}

int cli_check_deletable(const char *arg, const json_t *instance, struct error *err)
{
    if (!is_protected(instance))
        return STATUS_OK;
    error_set(err, STATUS_FAILED_PRECONDITION, "The instance is protected by security.protection.delete");
    return error_hint(err, "first set security.protection.delete=false on instance \"%s\" in project \"%s\"", arg,
                      json_text(instance, "project"));
}

int cli_delete_instance(struct cli *cli, const char *arg, bool force, struct error *err)
{
    if (cli_switch(cli, "interactive") && confirm_deletion(cli, arg, err))
        return (int)err->code;
    struct covey_client *client;
    char *name;
    json_t *instance = NULL;
    int status = cli_resolve(cli, arg, &client, &name, err);
    bool snapshot = false;
    json_auto_t *volumes = NULL;
    if (!status && cli_switch(cli, "volumes") && strchr(name, '/') != NULL)
        status = error_set(err, STATUS_INVALID_ARGUMENT, "--volumes applies only to instances; for a snapshot, use --disk-volumes");
    if (!status && ((status = cli_delete_snapshot(cli, client, name, &snapshot, err)) || snapshot)) {
        free(name);
        return status;
    }
    if (!status && (status = cli_call(cli, client, "Instances/GetInstance", json_pack("{s:s}", "name", name), &instance, err))) {
        error_prefix(err, "Failed checking instance exists \"%s:%s\"", cli_remote_name(cli, arg), name);
        free(name);
        return status;
    }
    int64_t code = json_integer_value(json_object_get(instance, "status_code"));
    bool running = code != 0 && code != 102 && code != 112;
    if (!status && running && !force)
        status = error_set(err, STATUS_FAILED_PRECONDITION, "The instance is currently running, stop it first or pass --force");
    const bool ephemeral = json_is_true(json_object_get(instance, "ephemeral"));
    if (!status && running) /* the server would refuse only after the stop */
        status = cli_check_deletable(arg, instance, err);
    if (!status && cli_switch(cli, "volumes"))
        status = own_volumes_find(cli, client, instance, &volumes, err);
    const bool keep_ports = cli_switch(cli, "keep-ports");
    if (!status && running && ephemeral && keep_ports) /* a stop would withdraw them */
        status = cli_call(cli, client, "Instances/DestroyInstance", json_pack("{s:s,s:b}", "name", name, "keep_ports", true), NULL, err);
    else if (!status && running)
        status = cli_change_and_wait(cli, client, name, "stop", -1, true, err);
    /* A move may have stopped it, and would start it again. The deletion reports whatever is still in its way. */
    if (force && code == 102 && !is_protected(instance) && str_eq(json_text(json_object_get(instance, "config"), "volatile.last_state.power"), "RUNNING"))
        running = cli_change_and_wait(cli, client, name, "stop", -1, true, ERROR_IGNORED) == STATUS_OK;
    if (!status && running && ephemeral) {
        json_decref(instance); /* gone by being stopped */
        free(name);
        return own_volumes_delete(cli, client, volumes, err);
    }
    if (!status)
        status = cli_call_wait(cli, client, "Instances/DeleteInstance", json_pack("{s:s,s:b}", "name", name, "keep_ports", keep_ports), NULL, err);
    if (status)
        error_prefix(err, "Failed deleting instance \"%s\"", name ? name : arg);
    else if ((status = own_volumes_delete(cli, client, volumes, err)) != STATUS_OK)
        error_prefix(err, "Instance \"%s\" was deleted", name);
    json_decref(instance);
    free(name);
    return status;
}

int run_delete(struct cli *cli, struct error *err)
{
    int status = STATUS_OK;
    for (int i = 0; i < cli->argc && !status; i++) {
        status = cli_delete_instance(cli, cli->argv[i], cli_switch(cli, "force"), err);
    }
    return status;
}

/* ---- info ---- */

static void print_bytes(const char *label, const json_t *value)
{
    if (json_number_value(value) <= 0)
        return;
    char *text = cli_bytes(json_number_value(value));
    line_printf("    %s: %s\n", label, text);
    free(text);
}

static void print_network(const json_t *network)
{
    const char *name;
    json_t *nic, *address;
    size_t index;
    printf("  Network usage:\n");
    json_object_foreach((json_t *)network, name, nic)
    {
        const json_t *counters = json_object_get(nic, "counters");
        char *state = text_upper(json_text(nic, "state")), received[CLI_DECIMAL_SIZE], sent[CLI_DECIMAL_SIZE];
        line_printf("    %s:\n      Type: %s\n      State: %s\n", name, json_text(nic, "type"), state);
        free(state);
        if (*json_text(nic, "host_name"))
            line_printf("      Host interface: %s\n", json_text(nic, "host_name"));
        line_printf("      MAC address: %s\n      MTU: %lld\n", json_text(nic, "hwaddr"), (long long)json_integer_value(json_object_get(nic, "mtu")));
        printf("      Bytes received: %s\n      Bytes sent: %s\n", cli_decimal_size(json_integer_value(json_object_get(counters, "bytes_received")), received),
               cli_decimal_size(json_integer_value(json_object_get(counters, "bytes_sent")), sent));
        printf("      Packets received: %lld\n      Packets sent: %lld\n", (long long)json_integer_value(json_object_get(counters, "packets_received")),
               (long long)json_integer_value(json_object_get(counters, "packets_sent")));
        printf("      IP addresses:\n");
        json_array_foreach(json_object_get(nic, "addresses"), index, address)
            line_printf("        %s:%s %s/%s (%s)\n", json_text(address, "family"), strcmp(json_text(address, "family"), "inet") == 0 ? " " : "", json_text(address, "address"),
                        json_text(address, "netmask"), json_text(address, "scope"));
    }
}

static void print_instance(const struct cli *cli, const json_t *instance, const json_t *state)
{
    char *status = state != NULL ? text_upper(json_text(instance, "status")) : unreachable_state_text();
    line_printf("Name: %s\nStatus: %s\nType: %s%s%s\nArchitecture: %s\n", json_text(instance, "name"), status, json_text(instance, "type"),
                str_eq(json_text(json_object_get(instance, "config"), "volatile.container.oci"), "true") ? " (application)" : "",
                json_is_true(json_object_get(instance, "ephemeral")) ? " (ephemeral)" : "", json_text(instance, "architecture"));
    free(status);
    if (state == NULL)
        line_printf("State: unknown, because its member %s does not answer\n", json_text(instance, "location"));
    const json_t *pending = json_object_get(instance, "pending_changes");
    for (size_t i = 0; i < json_array_size(pending); i++)
        line_printf(i + 1 == json_array_size(pending) ? "%s%s\n" : "%s%s", i == 0 ? "Not in effect yet: " : ", ",
                    json_string_value(json_array_get(pending, i)));
    const json_t *items = json_object_get(instance, "pending_items");
    for (size_t i = 0; i < json_array_size(items); i++) {
        const json_t *item = json_array_get(items, i);
        line_printf("  %s%s (in effect: %s)\n", str_eq(json_text(item, "part"), "devices") ? "device " : "", json_text(item, "name"),
                    *json_text(item, "in_effect") ? json_text(item, "in_effect") : "unknown");
    }
    if (*json_text(instance, "pending_error"))
        line_printf("Last attempt: %s\n", json_text(instance, "pending_error"));
    if (*json_text(state, "health"))
        line_printf("Health: %s\n", json_text(state, "health"));
    if (*json_text(state, "health_detail"))
        line_printf("Last check: %s\n", json_text(state, "health_detail"));
    if (json_is_integer(json_object_get(state, "exit_status")))
        printf("Exit status: %lld\n", (long long)json_integer_value(json_object_get(state, "exit_status")));
    if (*json_text(state, "live_migration_obstacle"))
        line_printf("Live migration: not possible, because %s\n", json_text(state, "live_migration_obstacle"));
    const char *cpu_limits = json_text(json_object_get(instance, "config"), "volatile.vm.cpu_limits");
    if (*cpu_limits && json_integer_value(json_object_get(state, "pid")) > 0)
        printf("CPU model: limited at the last boot by %s\n", cpu_limits);
    if (*json_text(instance, "location") && strcmp(json_text(instance, "location"), "none") != 0)
        line_printf("Location: %s\n", json_text(instance, "location"));
    if (json_integer_value(json_object_get(state, "pid")) > 0)
        printf("PID: %lld\n", (long long)json_integer_value(json_object_get(state, "pid")));
    char at[CLI_SHORT_TIME_SIZE];
    cli_local_time(json_text(instance, "created_at"), at);
    printf("Created: %s\n", at);
    cli_local_time(json_text(instance, "last_used_at"), at);
    if (*at)
        printf("Last Used: %s\n", at);
    const bool runs = json_integer_value(json_object_get(state, "pid")) > 0;
    const bool has_disks = json_object_size(json_object_get(state, "disk")) > 0 && (runs || !cli_is_stock(cli));
    if (runs || has_disks)
        printf("\nResources:\n");
    if (runs)
        printf("  Processes: %lld\n", (long long)json_integer_value(json_object_get(state, "processes")));
    if (has_disks)
        cli_print_disk_usage(instance, state);
    if (!runs)
        return;
    const json_t *memory = json_object_get(state, "memory");
    printf("  CPU usage:\n    CPU usage (in seconds): %lld\n", (long long)(json_integer_value(json_object_get(json_object_get(state, "cpu"), "usage")) / 1000000000));
    printf("  Memory usage:\n");
    print_bytes("Memory (current)", json_object_get(memory, "usage"));
    print_bytes("Memory (peak)", json_object_get(memory, "usage_peak"));
    if (json_object_size(json_object_get(state, "network")))
        print_network(json_object_get(state, "network"));
}

static int print_log(struct cli *cli, struct covey_client *client, const json_t *instance, struct error *err)
{
    const char *file = str_eq(json_text(instance, "type"), "virtual-machine") ? "qemu.log" : "lxc.log";
    json_t *request = json_pack("{s:s,s:s}", "name", json_text(instance, "name"), "file", file);
    struct buf text = {0};
    int status = cli_read_file(cli, client, "Instances/GetInstanceLog", request, &text, err);
    if (!status) {
        printf("\nLog:\n\n");
        fwrite(text.data ? text.data : "", 1, text.len, stdout);
    }
    buf_free(&text);
    return status;
}

/* `lxc info` writes the fields of a storage driver small, other than the API, and does not name the caller. */
static void format_as_lxc(json_t *server)
{
    json_object_del(server, "auth_user_name");
    json_object_del(server, "auth_user_method");
    json_t *drivers = json_object_get(json_object_get(server, "environment"), "storage_supported_drivers"), *driver;
    size_t index;
    json_array_foreach(drivers, index, driver)
        json_array_set_new(drivers, index, json_pack("{s:O,s:O,s:O}", "name", json_object_get(driver, "Name"), "version", json_object_get(driver, "Version"), "remote",
                                                     json_object_get(driver, "Remote")));
}

int run_info(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    char *name;
    json_t *instance = NULL, *state = NULL, *snapshots = NULL;
    int status = cli_resolve(cli, cli->argc ? cli->argv[0] : NULL, &client, &name, err);
    if (status)
        return status;
    if (!*name && cli_switch(cli, "placement")) {
        status = error_set(err, STATUS_INVALID_ARGUMENT, "Missing instance name");
    } else if (!*name) {
        status = cli_call(cli, client, cli_switch(cli, "resources") ? "Server/GetResources" : "Server/GetServer", NULL, &instance, err);
        if (!status) {
            format_as_lxc(instance);
            status = cli_print_yaml(instance);
        }
    } else if (cli_switch(cli, "placement")) {
        status = placement_info(cli, client, name, err);
    } else {
        status = cli_call(cli, client, "Instances/GetInstance", json_pack("{s:s}", "name", name), &instance, err);
        if (!status)
            status = cli_call_host(cli, client, "Instances/GetInstanceState", json_pack("{s:s}", "name", name), &state, err);
        if (!status)
            status = cli_call(cli, client, "Instances/ListInstanceSnapshots", json_pack("{s:s,s:i}", "instance", name, "recursion", 1), &snapshots, err);
        if (!status) {
            print_instance(cli, instance, state);
            cli_show_exposures(cli, client, name);
            cli_print_snapshots(json_object_get(snapshots, "snapshots"));
            cli_show_replicas(cli, client, name);
            cli_show_protection(cli, client, name);
        }
        if (!status && cli_switch(cli, "show-log"))
            status = print_log(cli, client, instance, err);
    }
    json_decref(instance);
    json_decref(state);
    json_decref(snapshots);
    free(name);
    return status;
}
