/* network acl, forward, load-balancer and peer, including adding and removing single rules, backends and ports. */
#include "client/cli/commands/commands.h"
#include "client/cli/commands/noun.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/remote.h"

#include "client/cli/core/terminal.h"
#include "covey/v1/network_acl.pb-c.h"
#include "proto/core/hint.h"
#include <stdcountof.h>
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
            error_set(err, STATUS_INVALID_ARGUMENT, "Unknown key: %s", key);
            return error_hint_fields(err, &covey__v1__network_acl_rule__descriptor);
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

int run_acl_show_log(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    char *name = NULL;
    json_t *reply = NULL;
    int status = noun_resolve(cli, &noun_network_acls, &client, &name, err);
    if (status == STATUS_OK) {
        status = cli_call(cli, client, "NetworkAcls/GetNetworkAclLog", json_pack("{s:s}", "name", name), &reply, err);
    }
    if (status == STATUS_OK) {
        fputs(json_text(reply, "text"), stdout);
    }
    json_decref(reply);
    free(name);
    return status;
}

/* ---- objects inside a network ---- */

/* Calls a list method for the network that the first argument names. */
static int list_in_network(struct cli *cli, const char *method, struct covey_client **client, json_t **reply,
                           struct error *err)
{
    char *network = NULL;
    if (cli_check_format(cli, err) != STATUS_OK ||
        noun_resolve(cli, &noun_networks, client, &network, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status =
        cli_call(cli, *client, method, json_pack("{s:s, s:i}", "network", network, "recursion", 1), reply, err);
    free(network);
    return status;
}

static int run_in_network(struct cli *cli, command_run run, struct error *err)
{
    return noun_run_below(cli, &noun_networks, "network", run, err);
}

int run_in_network_create(struct cli *cli, struct error *err)
{
    return run_in_network(cli, run_given_create, err);
}

int run_in_network_show(struct cli *cli, struct error *err)
{
    return run_in_network(cli, run_noun_show, err);
}

int run_in_network_get(struct cli *cli, struct error *err)
{
    return run_in_network(cli, run_noun_get, err);
}

int run_in_network_set(struct cli *cli, struct error *err)
{
    return run_in_network(cli, run_noun_set, err);
}

int run_in_network_unset(struct cli *cli, struct error *err)
{
    return run_in_network(cli, run_noun_unset, err);
}

int run_in_network_edit(struct cli *cli, struct error *err)
{
    return run_in_network(cli, run_noun_edit, err);
}

int run_in_network_delete(struct cli *cli, struct error *err)
{
    return run_in_network(cli, run_noun_delete, err);
}

static int remove_port(struct cli *cli, json_t *record, void *ud, struct error *err)
{
    json_t *filter = json_object();
    if (cli->argc > 1) {
        json_object_set_new(filter, "protocol", json_string(cli->argv[1]));
    }
    if (cli->argc > 2) {
        json_object_set_new(filter, "listen_port", json_string(cli->argv[2]));
    }
    int status = remove_matching(cli, json_object_get(record, "ports"), filter, "port", err);
    json_decref(filter);
    return status;
}

static int port_remove(struct cli *cli, struct error *err)
{
    return noun_change_first(cli, remove_port, err);
}

int run_listen_port_remove(struct cli *cli, struct error *err)
{
    return run_in_network(cli, port_remove, err);
}

/* Appends an entry to a list of the record, with the description that the flag gives. Takes `entry`. */
static void append_entry(const struct cli *cli, json_t *record, const char *list, json_t *entry)
{
    const char *description = cli_flag(cli, "description");
    if (description != NULL) {
        json_object_set_new(entry, "description", json_string(description));
    }
    json_array_append_new(json_object_get(record, list), entry);
}

/* ---- forwards ---- */

int run_forward_list(struct cli *cli, struct error *err)
{
    static const char *const headers[] = {"LISTEN ADDRESS", "DESCRIPTION", "DEFAULT TARGET ADDRESS", "PORTS",
                                          "LOCATION"};
    struct covey_client *client = NULL;
    json_t *reply = NULL, *forward = NULL;
    bool clustered = false;
    struct table table;
    size_t i = 0;
    if (list_in_network(cli, "NetworkForwards/ListNetworkForwards", &client, &reply, err) != STATUS_OK ||
        cli_clustered(cli, client, &clustered, err) != STATUS_OK) {
        json_decref(reply);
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

static int add_forward_port(struct cli *cli, json_t *forward, void *ud, struct error *err)
{
    append_entry(cli, forward, "ports",
                 json_pack("{s:s, s:s, s:s, s:s}", "protocol", cli->argv[1], "listen_port", cli->argv[2],
                           "target_address", cli->argv[3], "target_port", cli->argc > 4 ? cli->argv[4] : ""));
    return STATUS_OK;
}

static int forward_port_add(struct cli *cli, struct error *err)
{
    return noun_change_first(cli, add_forward_port, err);
}

int run_forward_port_add(struct cli *cli, struct error *err)
{
    return run_in_network(cli, forward_port_add, err);
}

/* ---- load balancers ---- */

int run_balancer_list(struct cli *cli, struct error *err)
{
    static const char *const headers[] = {"LISTEN ADDRESS", "DESCRIPTION", "BACKENDS", "PORTS"};
    struct covey_client *client = NULL;
    json_t *reply = NULL, *balancer = NULL;
    struct table table;
    size_t i = 0;
    if (list_in_network(cli, "NetworkLoadBalancers/ListNetworkLoadBalancers", &client, &reply, err) != STATUS_OK) {
        return (int)err->code;
    }
    table_init(&table, headers, countof(headers));
    const json_t *balancers = json_object_get(reply, "load_balancers");
    json_array_foreach(balancers, i, balancer)
    {
        char *backends = xasprintf("%zu", json_array_size(json_object_get(balancer, "backends")));
        char *ports = xasprintf("%zu", json_array_size(json_object_get(balancer, "ports")));
        table_add(&table, json_text(balancer, "listen_address"), json_text(balancer, "description"), backends, ports);
        free(ports);
        free(backends);
    }
    const int status = cli_list_end(cli, &table, balancers, err);
    json_decref(reply);
    return status;
}

static void print_backend(const char *name, const json_t *backend)
{
    const char *address = json_text(backend, "address");
    const json_t *ports = json_object_get(backend, "ports");
    line_printf("  %s (%s):%s\n", name, *address != '\0' ? address : "no address",
                json_array_size(ports) > 0 ? "" : " no port uses it");
    for (size_t i = 0; i < json_array_size(ports); i++) {
        const json_t *port = json_array_get(ports, i);
        const json_t *members = json_object_get(port, "unreachable_from");
        line_printf("    - %s/%d: %s", json_text(port, "protocol"),
                    (int)json_integer_value(json_object_get(port, "port")), json_text(port, "status"));
        for (size_t k = 0; k < json_array_size(members); k++) {
            line_printf("%s%s", k == 0 ? " (unreachable from " : ", ", json_string_value(json_array_get(members, k)));
        }
        puts(json_array_size(members) > 0 ? ")" : "");
    }
    puts("");
}

int run_balancer_info(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    char *network = NULL;
    json_t *state = NULL, *backend = NULL;
    const char *name = NULL;
    if (noun_resolve(cli, &noun_networks, &client, &network, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status =
        cli_call(cli, client, "NetworkLoadBalancers/GetNetworkLoadBalancerState",
                 json_pack("{s:s, s:s}", "network", network, "listen_address", cli->argv[1]), &state, err);
    if (status == STATUS_OK) {
        puts("Backend health:");
        json_object_foreach(json_object_get(state, "backend_health"), name, backend)
        {
            print_backend(name, backend);
        }
    }
    json_decref(state);
    free(network);
    return status;
}

static int add_backend(struct cli *cli, json_t *balancer, void *ud, struct error *err)
{
    append_entry(cli, balancer, "backends",
                 json_pack("{s:s, s:s, s:s}", "name", cli->argv[1], "target_address", cli->argv[2], "target_port",
                           cli->argc > 3 ? cli->argv[3] : ""));
    return STATUS_OK;
}

static int remove_backend(struct cli *cli, json_t *balancer, void *ud, struct error *err)
{
    json_t *filter = json_pack("{s:s}", "name", cli->argv[1]);
    const int status = remove_matching(cli, json_object_get(balancer, "backends"), filter, "backend", err);
    json_decref(filter);
    return status;
}

static int add_balancer_port(struct cli *cli, json_t *balancer, void *ud, struct error *err)
{
    json_t *names = json_array();
    for (const char *at = cli->argv[3]; *(at += strspn(at, ", ")) != '\0';) {
        const size_t length = strcspn(at, ", ");
        json_array_append_new(names, json_stringn(at, length));
        at += length;
    }
    append_entry(
        cli, balancer, "ports",
        json_pack("{s:s, s:s, s:o}", "protocol", cli->argv[1], "listen_port", cli->argv[2], "target_backend", names));
    return STATUS_OK;
}

static int balancer_backend_add(struct cli *cli, struct error *err)
{
    return noun_change_first(cli, add_backend, err);
}

int run_balancer_backend_add(struct cli *cli, struct error *err)
{
    return run_in_network(cli, balancer_backend_add, err);
}

static int balancer_backend_remove(struct cli *cli, struct error *err)
{
    return noun_change_first(cli, remove_backend, err);
}

int run_balancer_backend_remove(struct cli *cli, struct error *err)
{
    return run_in_network(cli, balancer_backend_remove, err);
}

static int balancer_port_add(struct cli *cli, struct error *err)
{
    return noun_change_first(cli, add_balancer_port, err);
}

int run_balancer_port_add(struct cli *cli, struct error *err)
{
    return run_in_network(cli, balancer_port_add, err);
}

/* ---- peers ---- */

int run_peer_list(struct cli *cli, struct error *err)
{
    static const char *const headers[] = {"NAME", "DESCRIPTION", "PEER", "STATE"};
    struct covey_client *client = NULL;
    json_t *reply = NULL, *peer = NULL;
    struct table table;
    size_t i = 0;
    if (list_in_network(cli, "NetworkPeers/ListNetworkPeers", &client, &reply, err) != STATUS_OK) {
        return (int)err->code;
    }
    table_init(&table, headers, countof(headers));
    const json_t *peers = json_object_get(reply, "peers");
    json_array_foreach(peers, i, peer)
    {
        const char *network = json_text(peer, "target_network");
        char *target = *network != '\0' ? xasprintf("%s/%s", json_text(peer, "target_project"), network) : NULL;
        char *state = text_upper(json_text(peer, "status"));
        table_add(&table, json_text(peer, "name"), json_text(peer, "description"), target != NULL ? target : "Unknown",
                  state);
        free(state);
        free(target);
    }
    const int status = cli_list_end(cli, &table, peers, err);
    json_decref(reply);
    return status;
}

/* The arguments are "<remote>:<name> [<project>/]<network> <key>=<value>...". */
static int peer_create(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    char *name = NULL;
    json_t *peer = NULL;
    if (noun_resolve(cli, &noun_network_peers, &client, &name, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *target = cli->argv[1], *slash = strchr(target, '/');
    json_t *request =
        json_pack("{s:s, s:s%, s:s}", "name", name, "target_project", target,
                  slash != NULL ? (size_t)(slash - target) : 0, "target_network", slash != NULL ? slash + 1 : target);
    int status = noun_create_given(cli, client, request, cli->argv + 2, cli->argc - 2, err);
    if (status == STATUS_OK) {
        status = noun_get_named(cli, &noun_network_peers, client, name, &peer, NULL, err);
    }
    if (status == STATUS_OK) {
        cli_say(cli, "Network peer %s %s\n", name,
                str_eq(json_text(peer, "status"), "Created")
                    ? "created"
                    : "pending (please complete mutual peering on peer network)");
    }
    json_decref(peer);
    free(name);
    return status;
}

int run_peer_create(struct cli *cli, struct error *err)
{
    return run_in_network(cli, peer_create, err);
}
