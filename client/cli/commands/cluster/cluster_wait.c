/* `covey cluster wait`: waits until the next host may shut down. */
#include "client/cli/commands/commands.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/remote.h"

#include "client/cli/core/terminal.h"
#include "server/model/keys/spelling.h"
#include <stdlib.h>
#include <unistd.h>

enum { WAIT_POLL_MS = 500, WAIT_CALL_MS = 15000 };

struct cluster_wait {
    struct covey_client *client;
    const char *rebooting; /* the member that has yet to be seen leaving, or NULL */
    int64_t deadline_ms;
    char *reason; /* why it still waits; NULL when the wait is over */
};

static char *describe_obstacles(struct cluster_wait *wait, const json_t *obstacles)
{
    for (size_t i = 0; wait->rebooting != NULL && i < json_array_size(obstacles); i++) {
        if (str_eq(json_text(json_array_get(obstacles, i), "member"), wait->rebooting)) {
            wait->rebooting = NULL;
        }
    }
    if (wait->rebooting != NULL) {
        return xasprintf("%s has not begun to shut down", wait->rebooting);
    }
    const size_t count = json_array_size(obstacles);
    const char *first = json_text(json_array_get(obstacles, 0), "description");
    return count == 0 ? NULL : count == 1 ? xstrdup(first) : xasprintf("%s, and %zu more", first, count - 1);
}

/* The member that is asked may itself be rebooting, so a missing answer is only another reason to wait. */
static int look(struct cli *cli, struct cluster_wait *wait, struct error *err)
{
    const struct covey_options options = {.timeout_ms = WAIT_CALL_MS};
    struct error why = ERROR_INIT;
    json_t *answer = NULL;
    const int status =
        client_call_options(wait->client, "Maintenance/GetMaintenanceStatus", NULL, &answer, NULL, &options, &why);
    if (status != STATUS_OK && status != STATUS_UNAVAILABLE && status != STATUS_DEADLINE_EXCEEDED) {
        *err = why;
        return status;
    }
    char *reason =
        status == STATUS_OK ? describe_obstacles(wait, json_object_get(answer, "obstacles")) : xstrdup(why.text);
    const json_t *warnings = json_object_get(answer, "warnings");
    for (size_t i = 0; reason == NULL && i < json_array_size(warnings); i++) {
        line_fprintf(stderr, "Warning: %s\n", json_string_value(json_array_get(warnings, i)));
    }
    json_decref(answer);
    if (reason != NULL && !str_eq(reason, wait->reason)) {
        cli_say(cli, "Waiting: %s\n", reason);
        fflush(stdout);
    }
    free(wait->reason);
    wait->reason = reason;
    return STATUS_OK;
}

static int await_cluster(struct cli *cli, struct cluster_wait *wait, struct error *err)
{
    if (wait->rebooting != NULL && cli_call(cli, wait->client, "Cluster/GetMember",
                                            json_pack("{s:s}", "name", wait->rebooting), NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    while (look(cli, wait, err) == STATUS_OK) {
        if (wait->reason == NULL) {
            cli_say(cli, "The next host may shut down\n");
            return STATUS_OK;
        }
        if (time_mono_ms() >= wait->deadline_ms) {
            return error_set(err, STATUS_DEADLINE_EXCEEDED, "The cluster is not ready in time: %s", wait->reason);
        }
        usleep(WAIT_POLL_MS * 1000);
    }
    return (int)err->code;
}

int run_cluster_wait(struct cli *cli, struct error *err)
{
    const char *timeout = cli_flag(cli, "timeout-t");
    int64_t seconds = 0;
    if (timeout != NULL && spelling_seconds(timeout, 0, INT32_MAX, &seconds) != 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "--timeout must be a number of seconds, not \"%.64s\"", timeout);
    }
    struct cluster_wait wait = {.rebooting = cli_flag(cli, "after-reboot"),
                                .deadline_ms = seconds > 0 ? time_mono_ms() + seconds * 1000 : INT64_MAX};
    char *name = NULL;
    int status = cli_resolve(cli, cli->argc > 0 ? cli->argv[0] : NULL, &wait.client, &name, err);
    if (status == STATUS_OK && !str_empty(name)) {
        status =
            error_set(err, STATUS_INVALID_ARGUMENT,
                      "The argument must be a remote, such as \"%.64s:\"; name a member with --after-reboot", name);
    }
    if (status == STATUS_OK) {
        status = await_cluster(cli, &wait, err);
    }
    free(name);
    free(wait.reason);
    return status;
}
