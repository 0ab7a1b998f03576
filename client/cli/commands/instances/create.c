/* The commands that create instances: launch, init and copy, and also rebuild. */
#include "client/cli/commands/commands.h"
#include "client/cli/commands/image.h"
#include "client/cli/commands/instance.h"
#include "client/cli/commands/instances/launch.h"
#include "client/cli/commands/instances/logs.h"
#include "client/cli/commands/instances/transfer.h"
#include "client/cli/commands/mistakes.h"
#include "client/cli/commands/noun.h"
#include "client/cli/core/call.h"
#include "client/cli/core/refresh_flags.h"
#include "client/cli/core/remote.h"
#include "proto/core/hint.h"
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

/* Merges a --device value such as "eth0,type=nic,nictype=bridged" into `devices`. */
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

/* Copies the profiles' device of that name, so that an override keeps its other options. NULL copies all. */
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
            return name == NULL ? status
                                : error_prefix(err, "Failed loading profile \"%s\" for device override",
                                               json_string_value(profile_name));
        json_t *device = json_object_get(json_object_get(profile, "devices"), name);
        if (name == NULL)
            json_object_update(devices, json_object_get(profile, "devices"));
        else if (device)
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
    if (pool) {
        json_t *root = json_pack("{s:s,s:s,s:s}", "type", "disk", "path", "/", "pool", pool);
        json_object_update_missing(root, json_object_get(devices, "root")); /* from standard input */
        json_object_set_new(devices, "root", root);
    }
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

static bool is_in_default_project(struct cli *cli, struct covey_client *client, const char *alias)
{
    const char *project = cli_project(cli, client);
    return *project && !str_eq(project, "default") &&
           client_call(client, "Images/GetImageAlias", json_pack("{s:s,s:s}", "name", alias, "project", "default"),
                       NULL, ERROR_IGNORED) == STATUS_OK;
}

/* Takes `remote`, the source of an image on another server, or NULL. */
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
    image = str_empty(image) ? IMAGE_DEFAULT_ALIAS : image;
    int status = cli_call(cli, client, "Images/GetImageAlias", json_pack("{s:s}", "name", image), &alias, err);
    if (!status) {
        json_object_set_new(request, "source", json_pack("{s:s,s:s}", "type", "image", "alias", image));
        json_decref(alias);
        return STATUS_OK;
    }
    if (status != STATUS_NOT_FOUND)
        return status;
    json_t *found; /* it is not an alias, so it must be a fingerprint or a prefix of one */
    status = cli_call(cli, client, "Images/GetImage", json_pack("{s:s}", "fingerprint", image), &found, err);
    if (status == STATUS_NOT_FOUND && err->cause != CAUSE_NO_PROJECT && is_in_default_project(cli, client, image))
        return error_set(
            err, STATUS_NOT_FOUND,
            "Image \"%s\" not found; it is in the project \"default\", and this project has its own images "
            "(features.images): copy it with \"%s image copy %s local: --project default --target-project %s "
            "--copy-aliases\"",
            image, cli->program, image, cli_project(cli, client));
    if (status)
        return status;
    json_object_set_new(request, "source",
                        json_pack("{s:s,s:s}", "type", "image", "fingerprint", json_text(found, "fingerprint")));
    json_decref(found);
    return STATUS_OK;
}

/* Builds the creation request from the flags, except for its source and devices. */
static int request_from_flags(struct cli *cli, const char *name, json_t **request, struct error *err)
{
    const char *values[CLI_FLAGS_MAX], *description = cli_flag(cli, "description"), *type = cli_flag(cli, "type");
    *request = NULL;
    size_t count = cli_flag_list(cli, "config", values, CLI_FLAGS_MAX);
    json_t *config = cli_pairs((char **)values, (int)count, err);
    if (!config)
        return (int)err->code;
    json_t *made = json_pack("{s:s,s:o,s:{},s:b,s:s,s:s,s:s}", "name", name, "config", config, "devices", "ephemeral",
                             cli_switch(cli, "ephemeral"), "description", description ? description : "",
                             "instance_type", type ? type : "", "type", cli_switch(cli, "vm") ? "virtual-machine" : "");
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

/* With --console, a pipe on standard input is the input of the console. */
static bool console_reads_input(const struct cli *cli)
{
    struct stat info;
    return cli_switch(cli, "console") && !cli_is_stock(cli) && fstat(fileno(cli->in), &info) == 0 &&
           !S_ISREG(info.st_mode);
}

static int creation_request(struct cli *cli, struct covey_client *client, const char *image, json_t *remote,
                            const char *name, json_t **request, struct error *err)
{
    if (request_from_flags(cli, name, request, err) == STATUS_OK &&
        (console_reads_input(cli) || noun_add_given(cli, &noun_instances, *request, err) == STATUS_OK) &&
        set_source(cli, client, image, remote, *request, err) == STATUS_OK &&
        set_devices(cli, client, *request, err) == STATUS_OK)
        return STATUS_OK;
    json_decref(*request);
    *request = NULL;
    return (int)err->code;
}

/* Returns `name`, or the name that the server generated if it is empty. */
static char *created_name(const json_t *operation, const char *name)
{
    const char *url =
        json_string_value(json_array_get(json_object_get(json_object_get(operation, "resources"), "instances"), 0));
    const char *last = url ? strrchr(url, '/') : NULL;
    if (*name || !last)
        return xstrdup(name);
    return xasprintf("%.*s", (int)strcspn(last + 1, "?"), last + 1);
}

/* Sets *made to the instance's name once the server has accepted the request, even if the operation fails. */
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

/* The arguments of launch and init. */
struct new_instance {
    struct covey_client *client;
    char *name;     /* "" if the server is to generate one */
    char *image;    /* an image of that server, or NULL */
    json_t *remote; /* the source of an image on another server, or NULL */
};

static int parse_new_instance(struct cli *cli, struct new_instance *new, struct error *err)
{
    const bool empty = cli_switch(cli, "empty");
    const int name_at = empty ? cli->argc - 1 : 1;
    if (!empty && (!cli->argc || !*cli->argv[0]))
        return error_set(err, STATUS_INVALID_ARGUMENT, "Missing image name (or --empty)");
    if (empty && cli->argc > 1)
        return error_set(err, STATUS_INVALID_ARGUMENT, "--empty cannot be combined with an image name");
    struct covey_client *image_client = NULL;
    const char *name_arg = name_at >= 0 && cli->argc > name_at ? cli->argv[name_at] : NULL;
    const bool on_remote = !empty && remote_image_server(cli, cli->argv[0]) == NULL;
    if (on_remote && cli_resolve(cli, cli->argv[0], &image_client, &new->image, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool beside_image = !name_arg && on_remote && !cli_is_stock(cli) && !remote_is_public(cli, image_client);
    if (cli_resolve(cli, beside_image ? cli->argv[0] : name_arg, &new->client, &new->name, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!name_arg)
        new->name[0] = 0;
    if (empty || new->client == image_client)
        return STATUS_OK;
    json_t *record = NULL;
    const int status = image_source(cli, cli->argv[0], &new->remote, &record, err);
    json_decref(record);
    return status;
}

/* New volumes go to the pool of the root disk, whose name may differ between the profiles. */
static int add_launch_options(struct launch *launch, json_t *request, struct error *err)
{
    json_t *given = json_object_get(request, "profiles"), *devices = json_object(), *device = NULL;
    json_t *profiles = json_is_array(given) ? json_incref(given) : json_pack("[s]", "default");
    const char *name = NULL, *pool = "";
    int status = cli_flag(launch->cli, "launch-volume") != NULL
                     ? profile_device(launch->cli, launch->client, profiles, NULL, devices, err)
                     : STATUS_OK;
    json_object_update(devices, json_object_get(request, "devices"));
    json_object_foreach(devices, name, device)
    {
        pool = str_eq(json_text(device, "path"), "/") ? json_text(device, "pool") : pool;
    }
    if (status == STATUS_OK) {
        status = launch_extend_request(launch, pool, request, err);
    }
    json_decref(devices);
    json_decref(profiles);
    return status;
}

static int submit_new_instance(struct cli *cli, const struct new_instance *new, bool start, struct error *err)
{
    const bool dry_run = cli_switch(cli, "dry-run");
    json_t *request = NULL;
    char *made = NULL;
    if (!dry_run)
        cli_say(cli, "Creating %s\n", !str_empty(new->name) ? new->name : "the instance");
    if (creation_request(cli, new->client, new->image, new->remote, new->name, &request, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct launch launch;
    launch_init(&launch, cli, new->client);
    bool done = add_launch_options(&launch, request, err) == STATUS_OK;
    if (done && dry_run) {
        json_object_set_new(request, "start", json_boolean(start)); /* its devices must work now */
        done = placement_dry_run(cli, new->client, new->name, json_incref(request), err) == STATUS_OK;
    } else if (done) {
        done = launch_create_volumes(&launch, request, err) == STATUS_OK &&
               create_and_wait(cli, new->client, json_incref(request), new->name, &made, err) == STATUS_OK;
        if (!done) {
            launch_undo(&launch, NULL, err); /* an instance of this name may be another one */
        }
        done = done && launch_finish(&launch, made, start, err) == STATUS_OK;
    }
    launch_clear(&launch);
    json_decref(request);
    free(made);
    return done ? STATUS_OK : (int)err->code;
}

static int create_instance(struct cli *cli, bool start, struct error *err)
{
    struct new_instance new = {0};
    const bool done = logs_wait_limit(cli, &(int64_t){0}, err) == STATUS_OK &&
                      parse_new_instance(cli, &new, err) == STATUS_OK &&
                      submit_new_instance(cli, &new, start, err) == STATUS_OK;
    free(new.name);
    free(new.image);
    return done ? STATUS_OK : (int)err->code;
}

int run_launch(struct cli *cli, struct error *err)
{
    return create_instance(cli, true, err);
}
int run_init(struct cli *cli, struct error *err)
{
    return create_instance(cli, false, err);
}

/* An instance has one root disk, whatever the profiles call it. */
static void overlay_devices(json_t *expanded, json_t *devices)
{
    const char *name = NULL;
    json_t *device = NULL;
    void *next = NULL;
    bool has_root = false;
    json_object_foreach(devices, name, device)
    {
        has_root = has_root || str_eq(json_text(device, "path"), "/");
    }
    json_object_foreach_safe(expanded, next, name, device)
    {
        if (has_root && str_eq(json_text(device, "path"), "/"))
            json_object_del(expanded, name);
    }
    json_object_update(expanded, devices);
}

/* Lays the devices of the instance's future profiles, and then its own, over its expanded devices. A device that only
 * a former profile has can still be overridden. */
static int expand_for_destination(struct cli *cli, struct covey_client *to, const json_t *profiles, json_t *instance,
                                  struct error *err)
{
    const char *wanted = cli_flag(cli, "target-project"), *project = wanted != NULL ? wanted : cli_project(cli, to);
    json_t *expanded = json_object_get(instance, "expanded_devices");
    for (size_t i = 0; i < json_array_size(profiles); i++) {
        json_auto_t *profile = NULL;
        struct error why = ERROR_INIT;
        json_t *request = json_pack("{s:O, s:s}", "name", json_array_get(profiles, i), "project", project);
        const int status = client_call(to, "Profiles/GetProfile", request, &profile, &why);
        if (status == STATUS_OK) {
            overlay_devices(expanded, json_object_get(profile, "devices"));
        } else if (status != STATUS_NOT_FOUND) { /* the server reports a missing one */
            *err = why;
            return status;
        }
    }
    overlay_devices(expanded, json_object_get(instance, "devices"));
    return STATUS_OK;
}

int override_devices(struct cli *cli, struct covey_client *from, const char *source, struct covey_client *to,
                     json_t *request, struct error *err)
{
    json_t *devices = json_object_get(request, "devices");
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
    const json_t *profiles = json_object_get(request, "profiles");
    if (json_is_array(profiles) || from != to || cli_flag(cli, "target-project"))
        status = expand_for_destination(
            cli, to, json_is_array(profiles) ? profiles : json_object_get(instance, "profiles"), instance, err);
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
        const bool hides = str_eq(values[i] + strlen(own), ",type=none"); /* such a device has no other options */
        if (!hides && !json_object_get(devices, own) && json_object_get(present, own))
            json_object_set(devices, own, json_object_get(present, own));
        status = add_device(devices, values[i], err);
        free(own);
    }
    json_decref(instance);
    return status;
}

int add_import_overrides(struct cli *cli, json_t *request, struct error *err)
{
    const char *values[CLI_FLAGS_MAX];
    if (!cli_flag(cli, "config") && !cli_flag(cli, "device"))
        return STATUS_OK;
    size_t count = cli_flag_list(cli, "config", values, CLI_FLAGS_MAX);
    json_t *config = cli_pairs((char **)values, (int)count, err);
    if (!config)
        return (int)err->code;
    json_t *devices = json_object();
    json_object_set_new(request, "overrides", json_pack("{s:o,s:o}", "config", config, "devices", devices));
    count = cli_flag_list(cli, "device", values, CLI_FLAGS_MAX);
    for (size_t i = 0; i < count; i++)
        if (add_device(devices, values[i], err) != STATUS_OK)
            return (int)err->code;
    return STATUS_OK;
}

/* --volumes asks for copies even of the volumes that the original keeps per member. The copies belong to the copy. */
static int include_per_member_volumes(struct cli *cli, struct covey_client *client, const char *source, json_t *request,
                                      struct error *err)
{
    json_auto_t *instance = NULL;
    bool follows = true;
    if (cli_call(cli, client, "Instances/GetInstance", json_pack("{s:s%}", "name", source, strcspn(source, "/")),
                 &instance, err) != STATUS_OK)
        return (int)err->code;
    if (parse_bool(json_text(json_object_get(instance, "expanded_config"), "volumes.follow"), &follows) == 0 &&
        !follows)
        json_object_set_new(json_object_get(request, "config"), "volumes.follow", json_string("true"));
    return STATUS_OK;
}

/* Copies an instance within the server that has it, and waits for the copy. */
static int copy_within_server(struct cli *cli, struct covey_client *client, const char *source, json_t *request,
                              json_t **operation, struct error *err)
{
    const char *chosen = cli_project(cli, client), *wanted = cli_flag(cli, "target-project");
    const char *project = *chosen ? chosen : "default";
    const char *target = cli_flag(cli, "target");
    json_object_set_new(request, "source",
                        json_pack("{s:s,s:s,s:s,s:b,s:b,s:b,s:b}", "type", "copy", "source", source, "project", project,
                                  "instance_only", cli_switch(cli, "instance-only"), "refresh",
                                  cli_switch(cli, "refresh"), "refresh_exclude_older",
                                  cli_switch(cli, "refresh-exclude-older"), "allow_inconsistent",
                                  cli_switch(cli, "allow-inconsistent")));
    cli_add_replace(cli, json_object_get(request, "source"));
    if (cli_switch(cli, "share-volumes"))
        json_object_set_new(json_object_get(request, "source"), "share_volumes", json_true());
    json_object_set_new(request, "project", json_string(wanted ? wanted : project));
    json_object_set_new(request, "target", json_string(target ? target : ""));
    json_auto_t *final = NULL;
    if (cli_switch(cli, "volumes") && include_per_member_volumes(cli, client, source, request, err) != STATUS_OK)
        return (int)err->code;
    if (cli_switch(cli, "dry-run"))
        return placement_dry_run(cli, client, json_text(request, "name"), json_incref(request), err);
    if (client_call(client, "Instances/CreateInstance", json_incref(request), operation, err) != STATUS_OK ||
        cli_wait(cli, client, *operation, &final, err) != STATUS_OK)
        return (int)err->code;
    const json_t *notes = json_object_get(json_object_get(final, "metadata"), "notes");
    for (size_t i = 0; i < json_array_size(notes) && !cli->quiet && !cli_is_stock(cli); i++)
        fprintf(stderr, "Note: %s\n", json_string_value(json_array_get(notes, i)));
    return STATUS_OK;
}

int copy_instance(struct cli *cli, struct covey_client *from, const char *source, struct covey_client *to,
                  const char *name, json_t **out, struct error *err)
{
    json_t *request = NULL, *operation = NULL;
    if (transfer_check_mode(cli, err) != STATUS_OK || cli_check_refresh(cli, err) != STATUS_OK)
        return (int)err->code;
    if (cli_switch(cli, "volumes") && cli_switch(cli, "share-volumes")) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "--volumes cannot be used with --share-volumes");
    }
    if (cli_switch(cli, "dry-run") && (from != to || cli_switch(cli, "refresh"))) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "--dry-run cannot be used with --refresh or another server");
    }
    if (from != to && cli_flag(cli, "target-project")) {
        cli->other_project.client = to;
        cli->other_project.name = cli_flag(cli, "target-project");
    }
    int status = request_from_flags(cli, name, &request, err);
    if (!status)
        status = override_devices(cli, from, source, to, request, err);
    if (!status)
        status = from != to ? transfer_instance(cli, from, source, to, request, &operation, err)
                            : copy_within_server(cli, to, source, request, &operation, err);
    if (!status && !*name && operation != NULL) {
        char *made = created_name(operation, name);
        cli_say(cli, "Instance name is: %s\n", made);
        free(made);
    }
    if (out != NULL) {
        *out = json_incref(operation);
    }
    json_decref(operation);
    json_decref(request);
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
    else if (!status && !*name && from != to) /* only "REMOTE:" is given, so the name stays */
        name = (free(name), xasprintf("%.*s", (int)strcspn(source, "/"), source));
    if (!status)
        status = mistake_check_new_name(cli, to, source, name, err);
    if (!status)
        status = copy_instance(cli, from, source, to, name, NULL, err);
    free(name);
    free(source);
    return status;
}

static int set_rebuild_source(struct cli *cli, struct covey_client *client, json_t *request, struct error *err)
{
    struct covey_client *source_client = NULL;
    char *image = NULL;
    json_t *remote = NULL, *record = NULL;
    if (*cli->argv[0] == '\0') { /* An unset shell variable must not select the default image. */
        return error_set(err, STATUS_INVALID_ARGUMENT, "Missing image name (or --empty)");
    }
    const bool done =
        (remote_image_server(cli, cli->argv[0]) != NULL ||
         cli_resolve(cli, cli->argv[0], &source_client, &image, err) == STATUS_OK) &&
        (client == source_client || image_source(cli, cli->argv[0], &remote, &record, err) == STATUS_OK) &&
        set_source(cli, client, image, remote, request, err) == STATUS_OK;
    json_decref(record);
    free(image);
    return done ? STATUS_OK : (int)err->code;
}

/* Downloads the image and checks the request while the instance is still running. The request then names that image. */
static int prepare_rebuild(struct cli *cli, struct covey_client *client, json_t *request, struct error *err)
{
    json_t *final = NULL;
    const bool has_project = *json_text(json_object_get(request, "source"), "server") == '\0' &&
                             *json_text(json_object_get(request, "source"), "project") != '\0';
    json_t *preparation = json_copy(request);
    json_object_set_new(preparation, "prepare", json_true());
    const int status = cli_call_wait(cli, client, "Instances/RebuildInstance", preparation, &final, err);
    const char *fingerprint = json_text(json_object_get(final, "metadata"), "fingerprint");
    if (*fingerprint != '\0' && !has_project) {
        json_object_set_new(request, "source", json_pack("{s:s,s:s}", "type", "image", "fingerprint", fingerprint));
    }
    json_decref(final);
    return status;
}

/* An application that is waiting for boot.autorestart may start at any time, so it counts as running. */
static bool is_active(const json_t *instance)
{
    const json_t *config = json_object_get(instance, "expanded_config");
    bool restarts = false;
    return !str_eq(json_text(instance, "status"), "Stopped") ||
           (*json_text(config, "volatile.container.oci") != '\0' &&
            str_eq(json_text(config, "volatile.last_state.power"), "RUNNING") &&
            parse_bool(json_text(config, "boot.autorestart"), &restarts) == 0 && restarts);
}

static int rebuild_instance(struct cli *cli, struct covey_client *client, json_t *request, struct error *err)
{
    const char *name = json_text(request, "name");
    json_t *instance = NULL;
    if (cli_switch(cli, "force") &&
        cli_call(cli, client, "Instances/GetInstance", json_pack("{s:s}", "name", name), &instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool runs = instance != NULL && is_active(instance);
    const bool stopped = !runs || (prepare_rebuild(cli, client, request, err) == STATUS_OK &&
                                   cli_stop_and_keep(cli, client, instance, err) == STATUS_OK);
    json_decref(instance);
    if (!stopped) {
        return (int)err->code;
    }
    if (cli_call_wait(cli, client, "Instances/RebuildInstance", json_incref(request), NULL, err) != STATUS_OK) {
        if (runs && cli_change_and_wait(cli, client, name, "start", -1, false, ERROR_IGNORED) != STATUS_OK) {
            return error_hint(err, "the instance is stopped, and could not be started again");
        }
        return (int)err->code;
    }
    if ((runs || cli_switch(cli, "wait-healthy")) &&
        cli_change_and_wait(cli, client, name, "start", -1, false, err) != STATUS_OK) {
        return (int)err->code;
    }
    return logs_wait_until_healthy(cli, client, name, err);
}

/* `rebuild IMAGE INSTANCE`, or `rebuild INSTANCE --empty`. With --force, a running instance is stopped and restarted.
 */
int run_rebuild(struct cli *cli, struct error *err)
{
    const bool empty = cli_switch(cli, "empty");
    struct covey_client *client = NULL;
    char *name = NULL;
    if (cli->argc != (empty ? 1 : 2))
        return error_because(err, empty ? CAUSE_TOO_MANY_ARGUMENTS : CAUSE_TOO_FEW_ARGUMENTS, STATUS_INVALID_ARGUMENT,
                             empty ? "Can't use an image with --empty" : "Missing instance name");
    if (cli_resolve(cli, cli->argv[cli->argc - 1], &client, &name, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *request = json_pack("{s:s,s:b}", "name", name, "discard_data", cli_switch(cli, "discard-data"));
    const bool done = logs_wait_limit(cli, &(int64_t){0}, err) == STATUS_OK &&
                      set_rebuild_source(cli, client, request, err) == STATUS_OK &&
                      rebuild_instance(cli, client, request, err) == STATUS_OK;
    json_decref(request);
    free(name);
    return done ? STATUS_OK : (int)err->code;
}
