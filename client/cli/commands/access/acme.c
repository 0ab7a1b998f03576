/* `covey acme`: the certificate from an ACME authority. */
#include "client/cli/commands/commands.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"

static int call_and_print(struct cli *cli, const char *method, struct error *err)
{
    struct covey_client *client = NULL;
    json_t *state = NULL;
    if (cli_list_begin(cli, &client, err) != STATUS_OK ||
        cli_call(cli, client, method, json_object(), &state, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = cli_print_yaml(state);
    json_decref(state);
    return status;
}

int run_acme_show(struct cli *cli, struct error *err)
{
    return call_and_print(cli, "Acme/GetAcmeState", err);
}

int run_acme_renew(struct cli *cli, struct error *err)
{
    return call_and_print(cli, "Acme/RenewAcmeCertificate", err);
}
