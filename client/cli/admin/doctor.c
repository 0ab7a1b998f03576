/* `covey admin doctor`: prints the problems that the local daemon finds in the cluster. */
#include "client/cli/admin/commands.h"
#include "client/cli/core/call.h"
#include "client/cli/core/remote.h"

int run_admin_doctor(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    json_t *reply = NULL, *one = NULL;
    size_t index = 0;
    if (cli_connect(cli, "local", &client, err) != STATUS_OK ||
        cli_call(cli, client, "Diagnosis/ListProblems", json_object(), &reply, err) != STATUS_OK) {
        return (int)err->code;
    }
    const json_t *problems = json_object_get(reply, "problems");
    json_array_foreach(problems, index, one)
    {
        const char *location = json_text(one, "location");
        printf("[%s] %s%s%s\n  Fix: %s\n", json_text(one, "check"), location, *location != '\0' ? ": " : "",
               json_text(one, "description"), json_text(one, "fix"));
    }
    if (json_array_size(problems) == 0) {
        cli_say(cli, "No problems found\n");
    } else {
        cli->exit_code = 1;
    }
    json_decref(reply);
    return STATUS_OK;
}
