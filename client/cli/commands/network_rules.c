/* network acl and network forward, including adding and removing single rules and ports. */
#include "client/cli/commands/commands.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/remote.h"
#include "noun.h"

#include "covey/v1/network_acl.pb-c.h"
#include <stdlib.h>
#include <string.h>

/* Removes the entry that has all values of `filter`. Removing several entries requires --force. */
static int remove_matching(const struct cli *cli, json_t *list, const json_t *filter, const char *what,
                           struct error *err)
{
    size_t found = 0;
    for (size_t i = json_array_size(list); i-- > 0;) {
        const json_t *entry = json_array_get(list, i);
        const char *key = NULL;
        json_t *value = NULL;
        bool match = true;
        json_object_foreach((json_t *)filter, key, value)
        {
            match = match && strcmp(json_text(entry, key), json_string_value(value)) == 0;
        }
        if (match) {
            json_array_remove(list, i);
            found++;
        }
    }
    if (found == 0) {
        return error_set(err, STATUS_NOT_FOUND, "No matching %s(s) found", what);
    }
    return found == 1 || cli_switch(cli, "force-matching")
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT, "Multiple %ss match. Use --force to remove them all", what);
}

/* ---- ACLs ---- */

int run_acl_list(struct cli *cli, struct error *err)
{
    static const char *const headers[] = {"PROJECT", "NAME", "DESCRIPTION", "USED BY"};
    const size_t first = cli_switch(cli, "all-projects") ? 0 : 1;
    struct covey_client *client = NULL;
    json_t *reply = NULL, *acl = NULL;
    struct table table;
    size_t i = 0;
    if (cli_list(cli, "NetworkAcls/ListNetworkAcls", &client, &reply, err) != STATUS_OK) {
        return (int)err->code;
    }
    table_init(&table, headers + first, 4 - first);
    const json_t *acls = json_object_get(reply, "acls");
    json_array_foreach(acls, i, acl)
    {
        char *used = xasprintf("%zu", json_array_size(json_object_get(acl, "used_by")));
        const char *const cells[] = {json_text(acl, "project"), json_text(acl, "name"), json_text(acl, "description"),
                                     used};
        table_add_row(&table, cells + first);
        free(used);
    }
    int status = cli_list_end(cli, &table, acls, err);
    json_decref(reply);
    return status;
}

/* Parses "<ACL> <direction> <key>=<value>...", and finds the rule list for the direction. */
static int read_rule(const struct cli *cli, const json_t *acl, json_t **rule, json_t **list, struct error *err)
{
    const char *key = NULL;
    json_t *value = NULL;
    *rule = cli_changes(cli->argv + 2, cli->argc - 2, err);
    json_object_foreach(*rule, key, value)
    {
        if (!codec_has_field(&covey__v1__network_acl_rule__descriptor, key)) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "Unknown key: %s", key);
        }
    }
    const char *direction = cli->argv[1];
    const bool known = strcmp(direction, "ingress") == 0 || strcmp(direction, "egress") == 0;
    *list = known ? json_object_get(acl, direction) : NULL;
    if (*rule != NULL && !known) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The direction argument must be one of: ingress, egress");
    }
    return *rule != NULL ? STATUS_OK : (int)err->code;
}

static int add_rule(struct cli *cli, json_t *acl, void *ud, struct error *err)
{
    json_t *rule = NULL, *list = NULL;
    int status = read_rule(cli, acl, &rule, &list, err);
    if (status == STATUS_OK) {
        if (json_text(rule, "state")[0] == '\0') {
            json_object_set_new(rule, "state", json_string("enabled"));
        }
        json_array_append(list, rule);
    }
    json_decref(rule);
    return status;
}

static int remove_rule(struct cli *cli, json_t *acl, void *ud, struct error *err)
{
    json_t *filter = NULL, *list = NULL;
    const bool done = read_rule(cli, acl, &filter, &list, err) == STATUS_OK &&
                      remove_matching(cli, list, filter, "rule", err) == STATUS_OK;
    json_decref(filter);
    return done ? STATUS_OK : (int)err->code;
}

int run_acl_rule_add(struct cli *cli, struct error *err)
{
    return noun_change_first(cli, add_rule, err);
}
int run_acl_rule_remove(struct cli *cli, struct error *err)
{
    return noun_change_first(cli, remove_rule, err);
}

/* ---- forwards ---- */

int run_forward_list(struct cli *cli, struct error *err)
{
    static const char *const headers[] = {"LISTEN ADDRESS", "DESCRIPTION", "DEFAULT TARGET ADDRESS", "PORTS",
                                          "LOCATION"};
    struct covey_client *client = NULL;
    char *network = NULL;
    json_t *reply = NULL, *forward = NULL;
    bool clustered = false;
    struct table table;
    size_t i = 0;
    if (cli_check_format(cli, err) != STATUS_OK ||
        noun_resolve(cli, &noun_networks, &client, &network, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool listed = cli_clustered(cli, client, &clustered, err) == STATUS_OK &&
                        cli_call(cli, client, "NetworkForwards/ListNetworkForwards",
                                 json_pack("{s:s, s:i}", "network", network, "recursion", 1), &reply, err) == STATUS_OK;
    free(network);
    if (!listed) {
        return (int)err->code;
    }
    table_init(&table, headers, clustered ? 5 : 4);
    const json_t *forwards = json_object_get(reply, "forwards");
    json_array_foreach(forwards, i, forward)
    {
        char *ports = xasprintf("%zu", json_array_size(json_object_get(forward, "ports")));
        const char *target = json_text(json_object_get(forward, "config"), "target_address");
        table_add(&table, json_text(forward, "listen_address"), json_text(forward, "description"), target, ports,
                  json_text(forward, "location"));
        free(ports);
    }
    const int status = cli_list_end(cli, &table, forwards, err);
    json_decref(reply);
    return status;
}

/* Runs a generic command with "<remote>:<network> <address>" rewritten to "<remote>:<address>". call.c adds the network
 * to every request. The remote is always named, because IPv6 addresses contain colons. */
static int run_in_network(struct cli *cli, command_run run, struct error *err)
{
    struct covey_client *client = NULL;
    char *network = NULL, *address = cli->argv[1];
    int status = noun_resolve(cli, &noun_networks, &client, &network, err);
    if (status != STATUS_OK) {
        return status;
    }
    cli->network = network;
    cli->argv[1] = xasprintf("%s:%s", cli_remote_name(cli, cli->argv[0]), address);
    cli->argv++;
    cli->argc--;
    status = run(cli, err);
    cli->argv--;
    cli->argc++;
    free(cli->argv[1]);
    cli->argv[1] = address;
    cli->network = NULL;
    free(network);
    return status;
}

static int add_port(struct cli *cli, json_t *forward, void *ud, struct error *err)
{
    json_t *port = json_pack("{s:s, s:s, s:s}", "protocol", cli->argv[1], "listen_port", cli->argv[2], "target_address",
                             cli->argv[3]);
    if (cli->argc > 4) {
        json_object_set_new(port, "target_port", json_string(cli->argv[4]));
    }
    json_array_append_new(json_object_get(forward, "ports"), port);
    return STATUS_OK;
}

static int remove_port(struct cli *cli, json_t *forward, void *ud, struct error *err)
{
    json_t *filter = json_object();
    if (cli->argc > 1) {
        json_object_set_new(filter, "protocol", json_string(cli->argv[1]));
    }
    if (cli->argc > 2) {
        json_object_set_new(filter, "listen_port", json_string(cli->argv[2]));
    }
    int status = remove_matching(cli, json_object_get(forward, "ports"), filter, "port", err);
    json_decref(filter);
    return status;
}

static int port_add(struct cli *cli, struct error *err)
{
    return noun_change_first(cli, add_port, err);
}
static int port_remove(struct cli *cli, struct error *err)
{
    return noun_change_first(cli, remove_port, err);
}

int run_forward_create(struct cli *cli, struct error *err)
{
    return run_in_network(cli, run_given_create, err);
}
int run_forward_show(struct cli *cli, struct error *err)
{
    return run_in_network(cli, run_noun_show, err);
}
int run_forward_get(struct cli *cli, struct error *err)
{
    return run_in_network(cli, run_noun_get, err);
}
int run_forward_set(struct cli *cli, struct error *err)
{
    return run_in_network(cli, run_noun_set, err);
}
int run_forward_unset(struct cli *cli, struct error *err)
{
    return run_in_network(cli, run_noun_unset, err);
}
int run_forward_edit(struct cli *cli, struct error *err)
{
    return run_in_network(cli, run_noun_edit, err);
}
int run_forward_delete(struct cli *cli, struct error *err)
{
    return run_in_network(cli, run_noun_delete, err);
}
int run_forward_port_add(struct cli *cli, struct error *err)
{
    return run_in_network(cli, port_add, err);
}
int run_forward_port_remove(struct cli *cli, struct error *err)
{
    return run_in_network(cli, port_remove, err);
}
