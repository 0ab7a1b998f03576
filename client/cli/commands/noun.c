/* Commands that are the same for most nouns. Main thread. */
#include "noun.h"
#include "client/cli/commands/commands.h"
#include "client/cli/commands/image.h"
#include "client/cli/commands/property.h"
#include "client/cli/core/call.h"
#include "client/cli/core/conflicts.h"
#include "client/cli/core/output.h"
#include "client/cli/core/questions.h"
#include "client/cli/core/remote.h"
#include "client/cli/core/terminal.h"
#include "server/lib/yaml/yaml_json.h"
#include "client/cli/core/unknown_keys.h"
#include "proto/core/hint.h"

#include <stdlib.h>
#include <string.h>

enum { METHOD_BYTES = 96 };

static int managed_only(const json_t *network, struct error *err)
{
    return json_is_false(json_object_get(network, "managed")) ? error_set(err, STATUS_FAILED_PRECONDITION, "Only managed networks can be modified") : STATUS_OK;
}

static const char *const group_fields[] = {"description", "members", "config", NULL};
static const char *const image_fields[] = {"auto_update", "properties", "public", "expires_at", "profiles", NULL};
static const char *const acl_fields[] = {"description", "egress", "ingress", "config", NULL};
static const char *const forward_fields[] = {"description", "config", "ports", NULL};
static const char *const balancer_fields[] = {"description", "config", "backends", "ports", NULL};
static const char *const peer_fields[] = {"description", "config", NULL};
static const char *const volume_fields[] = {"config", "description", NULL};
static const char *const volume_snapshot_fields[] = {"description", "expires_at", NULL};
static const char *const instance_fields[] = {"architecture", "config", "devices", "ephemeral", "profiles", "stateful", "description", NULL};

const struct noun noun_certificates = {"Certificates", "Certificate", "fingerprint", "Certificate", "certificate fingerprint"};
const struct noun noun_cluster_groups = {"ClusterGroups", "ClusterGroup", "name", "Cluster group", "cluster group name", "config", .writable = group_fields};
const struct noun noun_images = {"Images", "Image", "fingerprint", "Image", "image identifier", "properties", "Property not found", image_fields, .find = image_find};
const struct noun noun_instances = {"Instances", "Instance", "name", "Instance", "instance name", "config", .writable = instance_fields, .operation = true};
const struct noun noun_members = {"Cluster", "Member", "name", "Cluster member", "cluster member name", "config"};
const struct noun noun_networks = {"Networks", "Network", "name", "Network", "network name", "config", .check = managed_only};
const struct noun noun_network_acls = {"NetworkAcls", "NetworkAcl", "name", "Network ACL", "network ACL name", "config", .named_first = true, .writable = acl_fields};
const struct noun noun_network_forwards = {"NetworkForwards", "NetworkForward", "listen_address", "Network forward", "listen address", "config",
                                           .writable = forward_fields};
const struct noun noun_network_balancers = {"NetworkLoadBalancers", "NetworkLoadBalancer", "listen_address", "Network load balancer",
                                            "listen address", "config", .writable = balancer_fields};
const struct noun noun_network_peers = {"NetworkPeers", "NetworkPeer", "name", "Network peer", "peer name", "config", .writable = peer_fields};
const struct noun noun_pools = {"StoragePools", "StoragePool", "name", "Storage pool", "pool name", "config"};
const struct noun noun_profiles = {"Profiles", "Profile", "name", "Profile", "profile name", "config"};
const struct noun noun_projects = {"Projects", "Project", "name", "Project", "project name", "config", .renames_slowly = true};
const struct noun noun_volumes = {"StorageVolumes", "StorageVolume", "name", "Storage volume", "volume name", "config", .writable = volume_fields};
const struct noun noun_volume_snapshots = {"StorageVolumes", "StorageVolumeSnapshot", "name", "Snapshot", "snapshot name", "config",
                                           .writable = volume_snapshot_fields, .renames_slowly = true, .deletes_slowly = true};
const struct noun noun_warnings = {"Warnings", "Warning", "uuid", "Warning", "warning UUID"};

static const char *method(const struct noun *noun, const char *verb, char out[METHOD_BYTES])
{
    snprintf(out, METHOD_BYTES, "%s/%s%s", noun->service, verb, noun->type);
    return out;
}

int noun_resolve_word(struct cli *cli, const struct noun *noun, const char *word, struct covey_client **client, char **name, struct error *err)
{
    int status = cli_resolve(cli, word, client, name, err);
    if (status) {
        *name = NULL;
        return status;
    }
    if (!**name)
        status = error_set(err, STATUS_INVALID_ARGUMENT, "Missing %s", noun->asked);
    else if (noun->find)
        status = noun->find(cli, *client, name, err);
    if (status) {
        free(*name);
        *name = NULL;
    }
    return status;
}

int noun_resolve(struct cli *cli, const struct noun *noun, struct covey_client **client, char **name, struct error *err)
{
    return noun_resolve_word(cli, noun, cli->argv[0], client, name, err);
}

int noun_get_named(struct cli *cli, const struct noun *noun, struct covey_client *client, const char *name, json_t **record, char **etag, struct error *err)
{
    char get[METHOD_BYTES];
    return cli_call_etag(cli, client, method(noun, "Get", get), json_pack("{s:s}", noun->key, name), record, etag, err);
}

int noun_get(struct cli *cli, const struct noun *noun, struct covey_client **client, json_t **record, char **etag, struct error *err)
{
    char *name;
    *record = NULL;
    int status = noun_resolve(cli, noun, client, &name, err);
    if (!status)
        status = noun_get_named(cli, noun, *client, name, record, etag, err);
    free(name);
    return status;
}

int noun_put(struct cli *cli, const struct noun *noun, struct covey_client *client, json_t *record, char *etag, struct error *err)
{
    char update[METHOD_BYTES];
    if (etag)
        json_object_set_new(record, "if_match", json_string(etag));
    free(etag);
    if (noun->check && noun->check(record, err)) {
        json_decref(record);
        return (int)err->code;
    }
    method(noun, "Update", update);
    return noun->operation ? cli_call_wait(cli, client, update, record, NULL, err) : cli_call(cli, client, update, record, NULL, err);
}

static int change_once(struct cli *cli, const struct noun *noun, struct covey_client *client, const char *name,
                       record_change change, void *ud, struct error *err)
{
    json_t *record;
    char *etag;
    int status = noun_get_named(cli, noun, client, name, &record, &etag, err);
    if (status)
        return status;
    if (json_object_get(record, noun->key) == NULL) /* a member has its name in another field */
        json_object_set_new(record, noun->key, json_string(name));
    status = change(cli, record, ud, err);
    if (!status)
        return noun_put(cli, noun, client, record, etag, err);
    free(etag);
    json_decref(record);
    return status;
}

int noun_change(struct cli *cli, const struct noun *noun, struct covey_client *client, const char *name, record_change change, void *ud, struct error *err)
{
    struct conflicts conflicts = {0};
    int status;
    do {
        status = change_once(cli, noun, client, name, change, ud, err);
    } while (conflicts_retry(&conflicts, status, err));
    return status;
}

int noun_change_first_of(struct cli *cli, const struct noun *noun, record_change change, void *ud, struct error *err)
{
    struct covey_client *client;
    char *name;
    int status = noun_resolve(cli, noun, &client, &name, err);
    if (!status)
        status = noun_change(cli, noun, client, name, change, ud, err);
    free(name);
    return status;
}

int noun_change_first(struct cli *cli, record_change change, struct error *err)
{
    return noun_change_first_of(cli, cli->command->noun, change, NULL, err);
}

/* The arguments become "<remote>:<name> …". The remote is always named, because an IPv6 address contains colons. */
int noun_run_below(struct cli *cli, const struct noun *parent, const char *field, command_run run, struct error *err)
{
    struct covey_client *client = NULL;
    char *parent_name = NULL, *name = cli->argv[1];
    int status = noun_resolve(cli, parent, &client, &parent_name, err);
    if (status != STATUS_OK)
        return status;
    cli->parent = parent_name;
    cli->parent_field = field;
    cli->argv[1] = xasprintf("%s:%s", cli_remote_name(cli, cli->argv[0]), name);
    cli->argv++;
    cli->argc--;
    status = run(cli, err);
    cli->argv--;
    cli->argc++;
    free(cli->argv[1]);
    cli->argv[1] = name;
    cli->parent = cli->parent_field = NULL;
    free(parent_name);
    return status;
}

int record_edit(struct cli *cli, const char *get, const json_t *record, char **etag, json_t **changed, struct error *err)
{
    struct buf text = {0}, edited = {0};
    yaml_write(record, &text);
    int status = cli_edit(cli, text.data, &edited, err);
    *changed = status ? NULL : yaml_parse(edited.data ? edited.data : "", edited.len, false, err);
    buf_free(&text);
    buf_free(&edited);
    if (json_is_null(*changed)) /* nothing was written: nothing changes */
        *changed = json_deep_copy(record);
    if (!json_is_object(*changed)) {
        status = *changed ? error_set(err, STATUS_INVALID_ARGUMENT, "yaml: expected a map") : (int)err->code;
        json_decref(*changed);
        *changed = NULL;
    }
    if (!status && get && (status = unknown_keys_check(get, *changed, err)) != STATUS_OK) {
        json_decref(*changed);
        *changed = NULL;
    }
    if (!status && !cli_stdin_is_terminal(cli)) {
        free(*etag);
        *etag = NULL;
    }
    return status;
}

json_t *record_only(const json_t *record, const char *const *fields)
{
    json_t *out = json_object();
    for (; *fields; fields++)
        if (json_object_get(record, *fields))
            json_object_set(out, *fields, json_object_get(record, *fields));
    return out;
}

/* ---- whole commands ---- */

int run_noun_show(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    json_t *record;
    const struct noun *noun = cli->command->noun;
    int status = noun_get(cli, noun, &client, &record, NULL, err);
    json_t *shown = !status && noun->named_first ? json_pack("{s:O}", noun->key, json_object_get(record, noun->key)) : json_object();
    if (!status) {
        json_object_update(shown, record); /* keeps the order of what is there */
        status = cli_print_yaml(shown);
    }
    json_decref(shown);
    json_decref(record);
    return status;
}

int run_noun_create(struct cli *cli, struct error *err)
{
    const struct noun *noun = cli->command->noun;
    struct covey_client *client;
    char *name, create[METHOD_BYTES];
    const char *description = cli_flag(cli, "description"), *pairs[CLI_FLAGS_MAX];
    size_t count = cli_flag_list(cli, "config", pairs, CLI_FLAGS_MAX);
    json_t *config = cli_pairs((char **)pairs, (int)count, err);
    if (!config)
        return (int)err->code;
    json_t *request = json_pack("{s:s,s:o}", "description", description ? description : "", "config", config);
    int status = noun_resolve(cli, noun, &client, &name, err);
    if (!status)
        status = noun_add_given(cli, noun, request, err);
    if (status) {
        json_decref(request);
        free(name);
        return status;
    }
    json_object_set_new(request, noun->key, json_string(name));
    status = cli_call(cli, client, method(noun, "Create", create), request, NULL, err);
    if (!status)
        cli_say(cli, "%s %s created\n", noun->label, name);
    free(name);
    return status;
}

int noun_add_given(struct cli *cli, const struct noun *noun, json_t *request, struct error *err)
{
    static const char *const maps[] = {"config", "devices"};
    static const char *const others[] = {"description", "profiles", "ephemeral", "type", "content_type"};
    char get[METHOD_BYTES];
    json_t *given = NULL;
    int status = cli_read_given(cli, &given, err);
    if (!status)
        status = unknown_keys_check(method(noun, "Get", get), given, err);
    for (size_t i = 0; i < sizeof maps / sizeof *maps && !status; i++) {
        json_t *map = json_object_get(given, maps[i]), *own = json_object_get(request, maps[i]);
        if (json_is_object(map) && own)
            json_object_update_missing(own, map);
        else if (json_is_object(map))
            json_object_set(request, maps[i], map);
        else if (map && !json_is_null(map))
            status = error_set(err, STATUS_INVALID_ARGUMENT, "yaml: \"%s\" must be a map", maps[i]);
    }
    for (size_t i = 0; i < sizeof others / sizeof *others && !status; i++) {
        json_t *value = json_object_get(given, others[i]), *own = json_object_get(request, others[i]);
        const bool is_open = own ? json_is_false(own) || str_eq(json_string_value(own), "") : str_eq(others[i], "profiles");
        if (value && !json_is_null(value) && is_open)
            json_object_set(request, others[i], value);
    }
    json_decref(given);
    return status;
}

int noun_create_given(struct cli *cli, struct covey_client *client, json_t *request, char **pairs, int count, struct error *err)
{
    const struct noun *noun = cli->command->noun;
    const char *description = cli_flag(cli, "description");
    char create[METHOD_BYTES], get[METHOD_BYTES];
    json_t *given = NULL, *config = cli_pairs(pairs, count, err);
    int status = config ? cli_read_given(cli, &given, err) : (int)err->code;
    if (!status && given)
        status = unknown_keys_check(method(noun, "Get", get), given, err);
    if (!status) {
        json_object_update_new(request, record_only(given, noun->writable));
        json_t *keys = json_object_get(request, noun->keys);
        if (!json_is_object(keys))
            json_object_set(request, noun->keys, config);
        else
            json_object_update(keys, config);
        if (description)
            json_object_set_new(request, "description", json_string(description));
        status = cli_call(cli, client, method(noun, "Create", create), json_incref(request), NULL, err);
    }
    json_decref(request);
    json_decref(given);
    json_decref(config);
    return status;
}

int run_given_create(struct cli *cli, struct error *err)
{
    const struct noun *noun = cli->command->noun;
    struct covey_client *client;
    char *name;
    int status = noun_resolve(cli, noun, &client, &name, err);
    if (!status)
        status = noun_create_given(cli, client, json_pack("{s:s}", noun->key, name), cli->argv + 1, cli->argc - 1, err);
    if (!status)
        cli_say(cli, "%s %s created\n", noun->label, name);
    free(name);
    return status;
}

int run_noun_delete(struct cli *cli, struct error *err)
{
    const struct noun *noun = cli->command->noun;
    struct covey_client *client;
    char *name, delete[METHOD_BYTES];
    int status = noun_resolve(cli, noun, &client, &name, err);
    if (!status)
        status = (noun->deletes_slowly ? cli_call_wait : cli_call)(cli, client, method(noun, "Delete", delete), json_pack("{s:s}", noun->key, name), NULL, err);
    if (!status)
        cli_say(cli, "%s %s deleted\n", noun->label, name);
    free(name);
    return status;
}

int run_noun_rename(struct cli *cli, struct error *err)
{
    const struct noun *noun = cli->command->noun;
    struct covey_client *client;
    char *name, rename[METHOD_BYTES];
    int status = noun_resolve(cli, noun, &client, &name, err);
    json_t *request = json_pack("{s:s*,s:s}", "old_name", name, "name", cli->argv[1]);
    if (!status && noun->renames_slowly)
        status = cli_call_wait(cli, client, method(noun, "Rename", rename), request, NULL, err);
    else if (!status)
        status = cli_call(cli, client, method(noun, "Rename", rename), request, NULL, err);
    else
        json_decref(request);
    if (!status)
        cli_say(cli, "%s %s renamed to %s\n", noun->label, name, cli->argv[1]);
    free(name);
    return status;
}

/* Like noun_get(), but the key has its value even if that is a secret. */
static int get_with_key(struct cli *cli, const struct noun *noun, const char *key, json_t **record, struct error *err)
{
    struct covey_client *client;
    char *name, get[METHOD_BYTES];
    *record = NULL;
    if (noun_resolve(cli, noun, &client, &name, err) != STATUS_OK)
        return (int)err->code;
    const struct method *found = client_method(method(noun, "Get", get), ERROR_IGNORED);
    json_t *request = json_pack("{s:s}", noun->key, name);
    if (found && codec_has_field(found->input, "reveal"))
        json_object_set_new(request, "reveal", json_string(key));
    free(name);
    return cli_call(cli, client, get, request, record, err);
}

int run_noun_get(struct cli *cli, struct error *err)
{
    const struct noun *noun = cli->command->noun;
    json_t *record;
    if (cli_switch(cli, "property"))
        return property_get(cli, noun, err);
    int status = get_with_key(cli, noun, cli->argv[1], &record, err);
    const json_t *keys = json_object_get(record, noun->keys);
    if (!noun->no_key)
        property_warn_if_meant(record, cli->argv[1]);
    if (!status && noun->no_key && !json_object_get(keys, cli->argv[1]))
        status = error_set(err, STATUS_NOT_FOUND, "%s", noun->no_key);
    else if (!status)
        terminal_print_value(json_text(keys, cli->argv[1]));
    json_decref(record);
    return status;
}

static int set_keys(struct cli *cli, json_t *record, void *ud, struct error *err)
{
    json_t *changes = cli_changes(cli->argv + 1, cli->argc - 1, err);
    if (!changes)
        return (int)err->code;
    json_object_update(json_object_get(record, cli->command->noun->keys), changes);
    json_decref(changes);
    return STATUS_OK;
}

static int unset_key(struct cli *cli, json_t *record, void *ud, struct error *err)
{
    if (!cli->command->noun->no_key && !cli_is_stock(cli) && property_is_meant(record, cli->argv[1]))
        return error_set(err, STATUS_FAILED_PRECONDITION, "\"%s\" is a property and not a key; add --property", cli->argv[1]);
    (void)json_object_del(json_object_get(record, cli->command->noun->keys), cli->argv[1]); /* as lxc: one that is not there is no error */
    return STATUS_OK;
}

int run_noun_set(struct cli *cli, struct error *err)
{
    return cli_switch(cli, "property") ? property_set(cli, cli->command->noun, err) : noun_change_first(cli, set_keys, err);
}

int run_noun_unset(struct cli *cli, struct error *err)
{
    return cli_switch(cli, "property") ? property_unset(cli, cli->command->noun, err) : noun_change_first(cli, unset_key, err);
}

int run_noun_edit(struct cli *cli, struct error *err)
{
    const struct noun *noun = cli->command->noun;
    struct covey_client *client;
    json_t *record, *changed = NULL;
    char *etag, get[METHOD_BYTES];
    int status = noun_get(cli, noun, &client, &record, &etag, err);
    if (status)
        return status;
    json_t *shown = noun->writable ? record_only(record, noun->writable) : json_incref(record);
    status = record_edit(cli, method(noun, "Get", get), shown, &etag, &changed, err);
    if (!status) {
        json_object_set_new(changed, noun->key, json_string(json_text(record, noun->key)));
        status = noun_put(cli, noun, client, changed, etag, err);
    } else {
        free(etag);
    }
    json_decref(shown);
    json_decref(record);
    return status;
}
