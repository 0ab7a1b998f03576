/* See host_call.h. */
#include "host_call.h"

/* Until a member counts as offline, the failure is that of the connection to it. */
bool host_is_silent(const struct error *failure)
{
    return failure->code == STATUS_UNAVAILABLE && failure->cause != CAUSE_NO_LEADER && failure->cause != CAUSE_BUSY;
}

int cli_call_host(struct cli *cli, struct covey_client *client, const char *method, json_t *request, json_t **response,
                  struct error *err)
{
    struct error failure = ERROR_INIT;
    *response = NULL;
    if (cli_call(cli, client, method, request, response, &failure) == STATUS_OK || host_is_silent(&failure)) {
        return STATUS_OK;
    }
    *err = failure;
    return (int)err->code;
}
