/* network list-failover. */
#include "client/cli/commands/commands.h"
#include "client/cli/commands/noun.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"

#include <stdcountof.h>
#include <stdlib.h>

/* The caller frees the result. */
static char *join_names(const json_t *address, const char *field)
{
    struct buf text = {0};
    const json_t *name = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(address, field), i, name)
    {
        buf_printf(&text, "%s%s", i > 0 ? "\n" : "", json_string_value(name));
    }
    return buf_take(&text);
}

int run_network_list_failover(struct cli *cli, struct error *err)
{
    static const char *const headers[] = {"LISTEN ADDRESS", "TYPE", "HOLDER", "STANDBYS"};
    struct covey_client *client = NULL;
    char *network = NULL;
    json_t *reply = NULL;
    if (cli_check_format(cli, err) != STATUS_OK ||
        noun_resolve(cli, &noun_networks, &client, &network, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int called = cli_call(cli, client, "NetworkFailoverAddresses/ListNetworkFailoverAddresses",
                                json_pack("{s:s}", "network", network), &reply, err);
    free(network);
    if (called != STATUS_OK) {
        return called;
    }
    const json_t *addresses = json_object_get(reply, "addresses");
    const json_t *address = NULL;
    struct table table;
    size_t i = 0;
    table_init(&table, headers, countof(headers));
    json_array_foreach(addresses, i, address)
    {
        char *holders = join_names(address, "holders");
        char *standbys = join_names(address, "standbys");
        table_add(&table, json_text(address, "listen_address"), json_text(address, "type"), holders, standbys);
        free(holders);
        free(standbys);
    }
    const int status = cli_list_end(cli, &table, addresses, err);
    json_decref(reply);
    return status;
}
