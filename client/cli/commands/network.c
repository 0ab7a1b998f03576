/* network …: lists, creation, state, leases. */
#include "noun.h"
#include "client/cli/commands/commands.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/remote.h"
#include "client/cli/core/terminal.h"
#include "client/lib/warnings.h"
#include <stdlib.h>
#include <string.h>

int run_network_list(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    json_t *reply;
    int status = cli_list(cli, "Networks/ListNetworks", &client, &reply, err);
    if (status)
        return status;
    static const char *const headers[] = {"PROJECT", "NAME", "TYPE", "MANAGED", "IPV4", "IPV6", "DESCRIPTION", "USED BY", "STATE"};
    const size_t first = cli_switch(cli, "all-projects") ? 0 : 1;
    struct table table;
    table_init(&table, headers + first, 9 - first);
    const json_t *list = json_object_get(reply, "networks"), *network;
    size_t index;
    json_array_foreach(list, index, network)
    {
        const char *type = json_text(network, "type");
        if (strcmp(type, "loopback") == 0 || strcmp(type, "unknown") == 0)
            continue;
        const json_t *config = json_object_get(network, "config");
        char *used = xasprintf("%zu", json_array_size(json_object_get(network, "used_by"))), *state = text_upper(json_text(network, "status"));
        const char *const cells[] = {json_text(network, "project"), json_text(network, "name"), type, json_is_true(json_object_get(network, "managed")) ? "YES" : "NO",
                                     json_text(config, "ipv4.address"), json_text(config, "ipv6.address"), json_text(network, "description"), used, state};
        table_add_row(&table, cells + first);
        free(state);
        free(used);
    }
    status = cli_list_end(cli, &table, list, err);
    json_decref(reply);
    return status;
}

int run_network_create(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    char *name;
    const char *description = cli_flag(cli, "description"), *type = cli_flag(cli, "network-type"), *target = cli_flag(cli, "target");
    json_t *config = cli_pairs(cli->argv + 1, cli->argc - 1, err);
    if (!config)
        return (int)err->code;
    int status = cli_resolve(cli, cli->argv[0], &client, &name, err);
    if (status) {
        json_decref(config);
        return status;
    }
    json_t *request = json_pack("{s:s,s:s,s:s,s:o}", "name", name, "type", type ? type : "", "description", description ? description : "", "config", config);
    status = noun_add_given(cli, &noun_networks, request, err);
    if (!status)
        status = cli_call(cli, client, "Networks/CreateNetwork", json_incref(request), NULL, err);
    json_decref(request);
    if (!status && target)
        cli_say(cli, "Network %s pending on member %s\n", name, target);
    else if (!status)
        cli_say(cli, "Network %s created\n", name);
    free(name);
    return status;
}

/* ---- state and leases ---- */

static long long number(const json_t *object, const char *key)
{
    return (long long)json_integer_value(json_object_get(object, key));
}

static void print_state(const char *name, const json_t *state)
{
    const json_t *counters = json_object_get(state, "counters"), *bridge = json_object_get(state, "bridge"), *address;
    size_t index;
    line_printf("Name: %s\nMAC address: %s\nMTU: %lld\nState: %s\nType: %s\n", name, json_text(state, "hwaddr"), number(state, "mtu"), json_text(state, "state"),
                json_text(state, "type"));
    if (json_array_size(json_object_get(state, "addresses")))
        printf("\nIP addresses:\n");
    json_array_foreach(json_object_get(state, "addresses"), index, address)
        line_printf("  %s\t%s/%s (%s)\n", json_text(address, "family"), json_text(address, "address"), json_text(address, "netmask"), json_text(address, "scope"));
    if (json_is_object(json_object_get(state, "ovn"))) { /* OVN keeps no counters for a network */
        line_printf("\nOVN:\n  Chassis: %s\n", json_text(json_object_get(state, "ovn"), "chassis"));
        return;
    }
    char received[CLI_DECIMAL_SIZE], sent[CLI_DECIMAL_SIZE];
    printf("\nNetwork usage:\n  Bytes received: %s\n  Bytes sent: %s\n  Packets received: %lld\n  Packets sent: %lld\n",
           cli_decimal_size(number(counters, "bytes_received"), received), cli_decimal_size(number(counters, "bytes_sent"), sent), number(counters, "packets_received"),
           number(counters, "packets_sent"));
    if (!json_is_object(bridge))
        return;
    line_printf("\nBridge:\n  ID: %s\n  STP: %s\n  Forward delay: %lld\n  Default VLAN ID: %lld\n  VLAN filtering: %s\n  Upper devices: ", json_text(bridge, "id"),
                json_is_true(json_object_get(bridge, "stp")) ? "true" : "false", number(bridge, "forward_delay"), number(bridge, "vlan_default"),
                json_is_true(json_object_get(bridge, "vlan_filtering")) ? "true" : "false");
    const json_t *port;
    json_array_foreach(json_object_get(bridge, "upper_devices"), index, port)
        line_printf("%s%s", index ? ", " : "", json_string_value(port));
    printf("\n");
}

int run_network_info(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    char *name;
    json_t *state = NULL;
    int status = cli_resolve(cli, cli->argv[0], &client, &name, err);
    if (!status)
        status = cli_call(cli, client, "Networks/GetNetworkState", json_pack("{s:s}", "name", name), &state, err);
    if (!status)
        print_state(name, state);
    json_decref(state);
    free(name);
    return status;
}

/* These lists warn only of a member whose leases are missing. A script must not take those addresses for free ones. */
static int end_address_list(struct cli *cli, struct table *table, const json_t *rows, struct error *err)
{
    if (cli_list_end(cli, table, rows, err) != STATUS_OK)
        return (int)err->code;
    return client_warnings_count() == 0 ? STATUS_OK : error_set(err, STATUS_FAILED_PRECONDITION, "The list is incomplete until all members answer");
}

int run_network_list_leases(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    char *name;
    json_t *reply = NULL;
    int status = cli_check_format(cli, err);
    bool clustered = false;
    if (!status)
        status = cli_resolve(cli, cli->argv[0], &client, &name, err);
    if (status)
        return status;
    status = cli_clustered(cli, client, &clustered, err);
    if (!status)
        status = cli_call(cli, client, "Networks/ListNetworkLeases", json_pack("{s:s}", "name", name), &reply, err);
    free(name);
    if (status)
        return status;
    static const char *const headers[] = {"HOSTNAME", "MAC ADDRESS", "IP ADDRESS", "TYPE", "LOCATION"};
    struct table table;
    table_init(&table, headers, clustered ? 5 : 4);
    const json_t *leases = json_object_get(reply, "leases"), *lease;
    size_t index;
    json_array_foreach(leases, index, lease)
    {
        char *type = text_upper(json_text(lease, "type"));
        table_add(&table, json_text(lease, "hostname"), json_text(lease, "hwaddr"), json_text(lease, "address"), type, json_text(lease, "location"));
        free(type);
    }
    status = end_address_list(cli, &table, leases, err);
    json_decref(reply);
    return status;
}

int run_network_list_allocations(struct cli *cli, struct error *err)
{
    static const char *const headers[] = {"USED BY", "ADDRESS", "NETWORK", "TYPE", "NAT", "HARDWARE ADDRESS"};
    struct covey_client *client;
    json_t *reply, *one;
    struct table table;
    size_t index;
    if (cli_list_begin(cli, &client, err) || cli_call(cli, client, "Networks/ListNetworkAllocations", NULL, &reply, err))
        return (int)err->code;
    const json_t *allocations = json_object_get(reply, "allocations");
    table_init(&table, headers, sizeof(headers) / sizeof(*headers));
    json_array_foreach(allocations, index, one)
        table_add(&table, json_text(one, "used_by"), json_text(one, "addresses"), json_text(one, "network"), json_text(one, "type"),
                  json_is_true(json_object_get(one, "nat")) ? "true" : "false", json_text(one, "hwaddr"));
    const int status = end_address_list(cli, &table, allocations, err);
    json_decref(reply);
    return status;
}
