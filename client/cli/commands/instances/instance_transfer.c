/* The two sides of copying an instance or a snapshot to another server. */
#include "client/cli/commands/commands.h"
#include "client/cli/commands/copies/snapshot.h"
#include "client/cli/commands/instances/transfer.h"
#include "client/cli/commands/noun.h"
#include "client/cli/core/call.h"
#include "client/cli/core/refresh_flags.h"
#include "client/cli/core/remote.h"

#include <fnmatch.h>
#include <stdlib.h>
#include <string.h>

/* Fills the fields that the creation request does not set from the source instance. */
static void inherit_settings(const json_t *instance, json_t *request)
{
    static const char *const whole[] = {"architecture", "profiles", "description", NULL};
    static const char *const merged[] = {"config", "devices", NULL};
    for (const char *const *key = whole; *key != NULL; key++) {
        const json_t *own = json_object_get(request, *key);
        if (own == NULL || (json_is_string(own) && json_string_length(own) == 0)) {
            json_object_set(request, *key, json_object_get(instance, *key));
        }
    }
    for (const char *const *key = merged; *key != NULL; key++) {
        json_object_update_missing(json_object_get(request, *key), json_object_get(instance, *key));
    }
}

/* A copy may run beside its original, on the same link. */
static void drop_mac_addresses(json_t *config)
{
    const char *key = NULL;
    json_t *value = NULL;
    void *next = NULL;
    json_object_foreach_safe(config, next, key, value)
    {
        if (fnmatch("volatile.*.hwaddr", key, 0) == 0) {
            json_object_del(config, key);
        }
    }
}

static int start_sending(struct cli *cli, const struct transfer_side *side, json_t *peer, json_t **operation,
                         struct error *err)
{
    const char *name = side->ud, *slash = strchr(name, '/'), *project = cli_project(cli, side->client);
    const bool shares = cli_switch(cli, "share-volumes");
    if (slash != NULL && !shares) {
        return client_call(side->client, "Instances/RenameInstanceSnapshot",
                           json_pack("{s:s%, s:s, s:s, s:b, s:o*}", "instance", name, (size_t)(slash - name),
                                     "old_name", slash + 1, "project", project, "migration", 1, "push", peer),
                           operation, err);
    }
    return client_call(side->client, "Instances/RenameInstance",
                       json_pack("{s:s, s:s, s:s, s:b, s:b, s:b, s:b, s:b, s:b, s:o*}", "old_name", name, "name", name,
                                 "project", project, "migration", 1, "live", 0, "instance_only",
                                 cli_switch(cli, "instance-only"), "allow_inconsistent",
                                 cli_switch(cli, "allow-inconsistent"), "keeps_source", cli->command->run == run_copy,
                                 "share_volumes", shares, "push", peer),
                       operation, err);
}

static int start_receiving(struct cli *cli, const struct transfer_side *side, json_t *peer, json_t **operation,
                           struct error *err)
{
    json_t *request = json_deep_copy(side->ud);
    json_object_set_new(request, "source",
                        json_pack("{s:s, s:b, s:b, s:b}", "type", "migration", "instance_only",
                                  cli_switch(cli, "instance-only"), "refresh", cli_switch(cli, "refresh"),
                                  "refresh_exclude_older", cli_switch(cli, "refresh-exclude-older")));
    if (cli_switch(cli, "share-volumes")) {
        json_object_set_new(json_object_get(request, "source"), "share_volumes", json_true());
    }
    cli_add_replace(cli, json_object_get(request, "source"));
    transfer_set_source(request, peer);
    return cli_call(cli, side->client, "Instances/CreateInstance", request, operation, err);
}

/* Sets the request's type to that of the instance `name`. A snapshot has no type, and takes that of its instance. */
static int inherit_type(struct cli *cli, struct covey_client *from, const char *name, json_t *request,
                        struct error *err)
{
    json_t *instance = NULL;
    char *parent = xasprintf("%.*s", (int)strcspn(name, "/"), name);
    const int status = noun_get_named(cli, &noun_instances, from, parent, &instance, NULL, err);
    if (status == STATUS_OK) {
        json_object_set(request, "type", json_object_get(instance, "type"));
    }
    json_decref(instance);
    free(parent);
    return status;
}

int transfer_instance(struct cli *cli, struct covey_client *from, const char *name, struct covey_client *to,
                      json_t *request, json_t **received, struct error *err)
{
    json_t *instance = NULL;
    const int status = strchr(name, '/') != NULL
                           ? cli_get_snapshot(cli, from, name, &instance, NULL, err)
                           : noun_get_named(cli, &noun_instances, from, name, &instance, NULL, err);
    if (status != STATUS_OK) {
        return status;
    }
    if (cli->command->run == run_copy) {
        drop_mac_addresses(json_object_get(instance, "config"));
    }
    inherit_settings(instance, request);
    json_decref(instance);
    if (inherit_type(cli, from, name, request, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (transfer_run(cli, &(struct transfer_side){from, start_sending, name},
                     &(struct transfer_side){to, start_receiving, request}, received, err) != STATUS_OK) {
        return (int)err->code;
    }
    const json_t *notes = json_object_get(json_object_get(*received, "metadata"), "notes");
    for (size_t i = 0; i < json_array_size(notes); i++) {
        cli_say(cli, "On %s: %s\n", cli_remote_name(cli, cli->argc > 1 ? cli->argv[1] : ""),
                json_string_value(json_array_get(notes, i)));
    }
    return STATUS_OK;
}
