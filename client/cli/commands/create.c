/* New instances: launch, init, copy. */
#include "client/cli/commands/commands.h"
#include "client/cli/commands/image.h"
#include "client/cli/commands/instance.h"
#include "client/cli/commands/migrate.h"
#include "client/cli/core/call.h"
#include "client/cli/core/remote.h"
#include <stdlib.h>
#include <string.h>

/* "eth0,type=nic,nictype=bridged": into devices, over what stands there. */
static int add_device(json_t *devices, const char *text, struct error *err)
{
    size_t len = strcspn(text, ",");
    char *name = xasprintf("%.*s", (int)len, text);
    json_t *device = json_object_get(devices, name);
    if (!device) {
        device = json_object();
        json_object_set_new(devices, name, device);
    }
    int status = len && text[len] ? STATUS_OK
                                  : error_set(err, STATUS_INVALID_ARGUMENT,
                                              "Bad device override syntax, expecting <device>,<key>=<value>: %s", text);
    free(name);
    while (!status && text[len]) {
        text += len + 1;
        len = strcspn(text, ",");
        char *pair = xasprintf("%.*s", (int)len, text);
        if (!strchr(pair, '=') || *pair == '=')
            status = error_set(err, STATUS_INVALID_ARGUMENT,
                               "Bad device override syntax, expecting <device>,<key>=<value>: %s", pair);
        else
            status = cli_pair(device, pair, err);
        free(pair);
    }
    return status;
}

/* The profiles' device of that name, so that an override keeps its other keys. */
static int profile_device(struct cli *cli, struct covey_client *client, const json_t *profiles, const char *name,
                          json_t *devices, struct error *err)
{
    size_t index;
    const json_t *profile_name;
    json_array_foreach(profiles, index, profile_name)
    {
        json_t *profile;
        int status = cli_call(cli, client, "Profiles/GetProfile",
                              json_pack("{s:s}", "name", json_string_value(profile_name)), &profile, err);
        if (status)
            return error_prefix(err, "Failed loading profile \"%s\" for device override",
                                json_string_value(profile_name));
        json_t *device = json_object_get(json_object_get(profile, "devices"), name);
        if (device)
            json_object_set(devices, name, device); /* the later profile wins */
        json_decref(profile);
    }
    return STATUS_OK;
}

static int set_devices(struct cli *cli, struct covey_client *client, json_t *request, struct error *err)
{
    const char *values[CLI_FLAGS_MAX], *network = cli_flag(cli, "network"), *pool = cli_flag(cli, "storage");
    json_t *devices = json_object_get(request, "devices");
    json_t *none = json_pack("[s]", "default");
    const json_t *profiles =
        json_is_array(json_object_get(request, "profiles")) ? json_object_get(request, "profiles") : none;
    int status = STATUS_OK;
    if (pool)
        json_object_set_new(devices, "root", json_pack("{s:s,s:s,s:s}", "type", "disk", "path", "/", "pool", pool));
    if (network) {
        json_t *nic;
        status = network_nic(cli, client, network, "eth0", &nic, err);
        if (!status)
            json_object_set_new(devices, "eth0", nic);
    }
    size_t count = cli_flag_list(cli, "device", values, CLI_FLAGS_MAX);
    for (size_t i = 0; i < count && !status; i++) {
        char *name = xasprintf("%.*s", (int)strcspn(values[i], ","), values[i]);
        if (!json_object_get(devices, name) && !strstr(values[i], ",type="))
            status = profile_device(cli, client, profiles, name, devices, err);
        if (!status)
            status = add_device(devices, values[i], err);
        free(name);
    }
    json_decref(none);
    return status;
}

/* `remote`: the image is elsewhere; taken. */
static int set_source(struct cli *cli, struct covey_client *client, const char *image, json_t *remote, json_t *request,
                      struct error *err)
{
    if (remote) {
        json_object_set_new(request, "source", remote);
        return STATUS_OK;
    }
    if (cli_switch(cli, "empty")) {
        json_object_set_new(request, "source", json_pack("{s:s}", "type", "none"));
        return STATUS_OK;
    }
    json_t *alias;
    int status = cli_call(cli, client, "Images/GetImageAlias", json_pack("{s:s}", "name", image), &alias, err);
    if (!status) {
        json_object_set_new(request, "source", json_pack("{s:s,s:s}", "type", "image", "alias", image));
        json_decref(alias);
        return STATUS_OK;
    }
    if (status != STATUS_NOT_FOUND)
        return status;
    json_t *found; /* not an alias: a fingerprint, or its beginning */
    status = cli_call(cli, client, "Images/GetImage", json_pack("{s:s}", "fingerprint", image), &found, err);
    if (status)
        return status;
    json_object_set_new(request, "source",
                        json_pack("{s:s,s:s}", "type", "image", "fingerprint", json_text(found, "fingerprint")));
    json_decref(found);
    return STATUS_OK;
}

/* What the flags say of a new instance, but for its source and devices. */
static int describe_new(struct cli *cli, const char *name, json_t **request, struct error *err)
{
    const char *values[CLI_FLAGS_MAX], *description = cli_flag(cli, "description"), *type = cli_flag(cli, "type");
    *request = NULL;
    size_t count = cli_flag_list(cli, "config", values, CLI_FLAGS_MAX);
    json_t *config = cli_pairs((char **)values, (int)count, err);
    if (!config)
        return (int)err->code;
    json_t *made =
        json_pack("{s:s,s:o,s:{},s:b,s:s,s:s,s:s}", "name", name, "config", config, "devices", "ephemeral",
                  cli_switch(cli, "ephemeral"), "description", description ? description : "", "instance_type",
                  type ? type : "", "type", cli_switch(cli, "vm") ? "virtual-machine" : "container");
    count = cli_flag_list(cli, "profile", values, CLI_FLAGS_MAX);
    if (count || cli_switch(cli, "no-profiles")) {
        json_t *profiles = json_array();
        for (size_t i = 0; i < count && !cli_switch(cli, "no-profiles"); i++)
            json_array_append_new(profiles, json_string(values[i]));
        json_object_set_new(made, "profiles", profiles);
    }
    *request = made;
    return STATUS_OK;
}

/* `lxc launch IMAGE < FILE`: what no flag says. Not as covey, whose launches may stand in a loop that reads a list. */
static int add_given(struct cli *cli, json_t *request, struct error *err)
{
    static const char *const maps[] = {"config", "devices"}, *const others[] = {"description", "profiles"};
    json_t *given = NULL;
    int status = cli_is_stock(cli) ? cli_read_given(cli, &given, err) : STATUS_OK;
    for (size_t i = 0; i < sizeof maps / sizeof *maps && !status; i++) {
        json_t *map = json_object_get(given, maps[i]);
        if (json_is_object(map))
            json_object_update_missing(json_object_get(request, maps[i]), map);
        else if (map && !json_is_null(map))
            status = error_set(err, STATUS_INVALID_ARGUMENT, "yaml: \"%s\" is no map", maps[i]);
    }
    for (size_t i = 0; i < sizeof others / sizeof *others && !status; i++) {
        json_t *value = json_object_get(given, others[i]), *said = json_object_get(request, others[i]);
        if (value && !json_is_null(value) && (!said || str_empty(json_string_value(said))) && !json_is_array(said))
            json_object_set(request, others[i], value);
    }
    json_decref(given);
    return status;
}

static int creation_request(struct cli *cli, struct covey_client *client, const char *image, json_t *remote,
                            const char *name, json_t **request, struct error *err)
{
    int status = describe_new(cli, name, request, err);
    if (!status)
        status = add_given(cli, *request, err);
    if (!status)
        status = set_source(cli, client, image, remote, *request, err);
    if (!status)
        status = set_devices(cli, client, *request, err);
    if (status) {
        json_decref(*request);
        *request = NULL;
    }
    return status;
}

/* The server's name for an instance created without one. */
static char *created_name(const json_t *operation, const char *name)
{
    const char *url =
        json_string_value(json_array_get(json_object_get(json_object_get(operation, "resources"), "instances"), 0));
    const char *last = url ? strrchr(url, '/') : NULL;
    if (*name || !last)
        return xstrdup(name);
    return xasprintf("%.*s", (int)strcspn(last + 1, "?"), last + 1);
}

/* *made: its name, also when that failed after the request; NULL before. */
static int create_and_wait(struct cli *cli, struct covey_client *client, json_t *request, const char *name, char **made,
                           struct error *err)
{
    json_t *operation = NULL;
    int status = cli_call(cli, client, "Instances/CreateInstance", request, &operation, err);
    if (!status)
        status = cli_wait(cli, client, operation, NULL, err);
    *made = operation ? created_name(operation, name) : NULL;
    if (!status && !*name)
        cli_say(cli, "Instance name is: %s\n", *made);
    json_decref(operation);
    return status;
}

static int create(struct cli *cli, bool start, struct error *err)
{
    bool empty = cli_switch(cli, "empty");
    int name_at = empty ? cli->argc - 1 : 1;
    if (!empty && !cli->argc)
        return error_set(err, STATUS_INVALID_ARGUMENT, "Missing image name (or --empty)");
    if (empty && cli->argc > 1)
        return error_set(err, STATUS_INVALID_ARGUMENT, "--empty cannot be combined with an image name");
    struct covey_client *client, *image_client;
    char *image = NULL, *name = NULL;
    const char *name_arg = name_at >= 0 && cli->argc > name_at ? cli->argv[name_at] : NULL;
    const bool published = !empty && remote_image_server(cli, cli->argv[0]) != NULL;
    int status = empty || published ? cli_resolve(cli, name_arg, &client, &name, err)
                                    : cli_resolve(cli, cli->argv[0], &image_client, &image, err);
    if (!status && !empty && !published)
        status = cli_resolve(cli, name_arg || cli_is_stock(cli) ? name_arg : cli->argv[0], &client, &name, err);
    if (!status && !name_arg)
        name[0] = 0;
    json_t *request, *remote = NULL, *record = NULL;
    if (!status && !empty && (published || client != image_client))
        status = image_source(cli, cli->argv[0], &remote, &record, err);
    json_decref(record);
    char *made = NULL;
    bool dry_run = cli_switch(cli, "dry-run");
    if (!status && !dry_run)
        cli_say(cli, "Creating %s\n", *name ? name : "the instance");
    if (!status)
        status = creation_request(cli, client, image, remote, name, &request, err);
    if (!status && dry_run)
        status = placement_dry_run(cli, client, name, request, err);
    if (status || dry_run) {
        free(name);
        free(image);
        return status;
    }
    status = create_and_wait(cli, client, request, name, &made, err);
    if (!status && start) {
        cli_say(cli, "Starting %s\n", made);
        status = cli_change_and_wait(cli, client, made, "start", -1, false, err);
    }
    if (!status && cli_switch(cli, "console"))
        status = cli_console(cli, client, made, err);
    free(made);
    free(name);
    free(image);
    return status;
}

int run_launch(struct cli *cli, struct error *err)
{
    return create(cli, true, err);
}
int run_init(struct cli *cli, struct error *err)
{
    return create(cli, false, err);
}

int override_devices(struct cli *cli, struct covey_client *from, const char *source, json_t *devices, struct error *err)
{
    const char *values[CLI_FLAGS_MAX], *pool = cli_flag(cli, "storage"), *name;
    const size_t count = cli_flag_list(cli, "device", values, CLI_FLAGS_MAX);
    json_t *instance, *device;
    if (!pool && !count)
        return STATUS_OK;
    char *whole = xasprintf("%.*s", (int)strcspn(source, "/"), source);
    int status = cli_call(cli, from, "Instances/GetInstance", json_pack("{s:s}", "name", whole), &instance, err);
    free(whole);
    if (status)
        return status;
    json_t *present = json_object_get(instance, "expanded_devices");
    json_object_foreach(present, name, device)
    {
        if (pool && strcmp(json_text(device, "path"), "/") == 0) {
            json_object_set(devices, name, device);
            json_object_set_new(device, "pool", json_string(pool));
        }
    }
    for (size_t i = 0; i < count && !status; i++) {
        char *own = xasprintf("%.*s", (int)strcspn(values[i], ","), values[i]);
        if (!json_object_get(devices, own) && json_object_get(present, own))
            json_object_set(devices, own, json_object_get(present, own));
        status = add_device(devices, values[i], err);
        free(own);
    }
    json_decref(instance);
    return status;
}

/* On the server that has the source. */
static int copy_here(struct cli *cli, struct covey_client *client, const char *source, json_t *request,
                     json_t **operation, struct error *err)
{
    const char *chosen = cli_project(cli, client), *wanted = cli_flag(cli, "target-project");
    const char *project = *chosen ? chosen : "default";
    const char *target = cli_flag(cli, "target");
    json_object_set_new(request, "source",
                        json_pack("{s:s,s:s,s:s,s:b,s:b,s:b}", "type", "copy", "source", source, "project", project,
                                  "instance_only", cli_switch(cli, "instance-only"), "refresh",
                                  cli_switch(cli, "refresh"), "allow_inconsistent",
                                  cli_switch(cli, "allow-inconsistent")));
    json_object_set_new(request, "project", json_string(wanted ? wanted : project));
    json_object_set_new(request, "target", json_string(target ? target : ""));
    return client_call(client, "Instances/CreateInstance", json_incref(request), operation, err);
}

int copy_instance(struct cli *cli, struct covey_client *from, const char *source, struct covey_client *to,
                  const char *name, struct error *err)
{
    json_t *request = NULL, *operation = NULL;
    char *offer = NULL;
    bool push = false;
    if (migration_mode(cli, &push, err) != STATUS_OK)
        return (int)err->code;
    if (from != to && cli_flag(cli, "target-project")) {
        cli->other_project.client = to;
        cli->other_project.name = cli_flag(cli, "target-project");
    }
    int status = describe_new(cli, name, &request, err);
    if (!status)
        status = override_devices(cli, from, source, json_object_get(request, "devices"), err);
    if (!status && from == to) {
        status = copy_here(cli, to, source, request, &operation, err);
    } else if (!status && push) {
        status = migration_push(cli, from, source, to, request, &operation, err);
    } else if (!status) {
        status = migration_source(cli, from, source, request, &offer, err);
        if (!status)
            status = cli_call(cli, to, "Instances/CreateInstance", json_incref(request), &operation, err);
    }
    if (!status)
        status = cli_wait(cli, to, operation, NULL, err);
    if (status && offer)
        (void)client_cancel(from, offer, ERROR_IGNORED); /* it waits for somebody who will not come */
    if (!status && !*name) {
        char *made = created_name(operation, name);
        cli_say(cli, "Instance name is: %s\n", made);
        free(made);
    }
    json_decref(operation);
    json_decref(request);
    free(offer);
    return status;
}

int run_copy(struct cli *cli, struct error *err)
{
    struct covey_client *to, *from;
    char *source = NULL, *name = NULL;
    int status = cli_resolve(cli, cli->argv[0], &from, &source, err);
    const char *default_target = cli_is_stock(cli) ? NULL : cli->argv[0];
    if (!status)
        status = cli_resolve(cli, cli->argc > 1 ? cli->argv[1] : default_target, &to, &name, err);
    if (!status && cli->argc == 1)
        name[0] = 0;
    else if (!status && !*name && from != to) /* REMOTE: alone: it keeps its name */
        name = (free(name), xasprintf("%.*s", (int)strcspn(source, "/"), source));
    if (!status)
        status = copy_instance(cli, from, source, to, name, err);
    free(name);
    free(source);
    return status;
}

/* `rebuild IMAGE INSTANCE`, or `rebuild INSTANCE --empty`. By force one that runs is stopped, and started again. */
int run_rebuild(struct cli *cli, struct error *err)
{
    const bool empty = cli_switch(cli, "empty");
    struct covey_client *client, *source_client = NULL;
    char *image = NULL, *name = NULL;
    json_t *instance = NULL, *request = NULL;
    bool runs = false;
    if (cli->argc != (empty ? 1 : 2))
        return error_because(err, empty ? CAUSE_TOO_MANY_ARGUMENTS : CAUSE_TOO_FEW_ARGUMENTS, STATUS_INVALID_ARGUMENT,
                             empty ? "Can't use an image with --empty" : "Missing instance name");
    int status = cli_resolve(cli, cli->argv[cli->argc - 1], &client, &name, err);
    json_t *remote = NULL, *record = NULL;
    if (!status && remote_image_server(cli, cli->argv[0]) == NULL)
        status = cli_resolve(cli, cli->argv[0], &source_client, &image, err);
    if (!status && client != source_client)
        status = image_source(cli, cli->argv[0], &remote, &record, err);
    json_decref(record);
    if (!status) {
        request = json_pack("{s:s}", "name", name);
        status = set_source(cli, client, image, remote, request, err);
    }
    if (!status && cli_switch(cli, "force"))
        status = cli_call(cli, client, "Instances/GetInstance", json_pack("{s:s}", "name", name), &instance, err);
    if (!status && instance)
        runs = json_integer_value(json_object_get(instance, "status_code")) != 102;
    if (!status && runs)
        status = cli_change_and_wait(cli, client, name, "stop", -1, true, err);
    if (!status)
        status = cli_call_wait(cli, client, "Instances/RebuildInstance", json_incref(request), NULL, err);
    if (!status && runs)
        status = cli_change_and_wait(cli, client, name, "start", -1, false, err);
    json_decref(request);
    json_decref(instance);
    free(image);
    free(name);
    return status;
}
