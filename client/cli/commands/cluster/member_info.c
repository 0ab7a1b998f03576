/* cluster info: a member's load, memory and disk space. */
#include "client/cli/commands/commands.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/remote.h"

#include <stdlib.h>

int run_cluster_info(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    char *name = NULL;
    json_t *state = NULL;
    if (cli_resolve(cli, cli->argv[0], &client, &name, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = *name == '\0'
                     ? error_set(err, STATUS_INVALID_ARGUMENT, "Missing cluster member name")
                     : cli_call(cli, client, "Cluster/GetMemberState", json_pack("{s:s}", "name", name), &state, err);
    free(name);
    if (status == STATUS_OK) {
        status = cli_print_yaml(state);
    }
    json_decref(state);
    return status;
}
