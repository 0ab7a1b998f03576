/* See site.h. */
#include "client/cli/commands/cluster/site.h"

#include "client/cli/commands/cluster.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/questions.h"
#include "client/cli/core/remote.h"
#include "client/cli/core/terminal.h"
#include "proto/core/cleanup.h"
#include "server/model/keys/spelling.h"

#include <signal.h>
#include <stdlib.h>
#include <unistd.h>

enum {
    POLL_MS = 500,
    POLL_CALL_MS = 15000,
    SHUTDOWN_CALL_MS = 120000,
    SHUTDOWN_S_MAX = 1200, /* the server's limits of --timeout, which a plan does not send */
    REBOOT_S_MAX = 86400,
    SILENCE_S = 1800, /* of the member that is asked, in addition to --timeout */
};

static int read_timeout(const struct cli *cli, int most, int64_t *seconds, struct error *err)
{
    const char *text = cli_flag(cli, "timeout");
    if (text != NULL && spelling_seconds(text, 1, most, seconds) != 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "--timeout must be between 1 and %d seconds, not \"%.64s\"",
                         most, text);
    }
    return STATUS_OK;
}

/* ---- cluster shutdown ---- */

/* Consumes the request. Adds the hosts that are left out to `omitted`. */
static int call_shutdown(struct cli *cli, struct covey_client *client, const char *method, json_t *request,
                         const char *verb, struct buf *omitted, struct error *err)
{
    const struct covey_options options = {.timeout_ms = SHUTDOWN_CALL_MS};
    json_t *answer = NULL;
    if (client_call_options(client, method, request, &answer, NULL, &options, err) != STATUS_OK) {
        return (int)err->code;
    }
    const json_t *hosts = json_object_get(answer, "hosts");
    for (size_t i = 0; i < json_array_size(hosts); i++) {
        const json_t *host = json_array_get(hosts, i);
        if (json_is_true(json_object_get(host, "powers_off"))) {
            cli_say(cli, "%s %s\n", json_text(host, "name"), verb);
            fflush(stdout);
        } else {
            line_fprintf(stderr, "%s is left out: %s\n", json_text(host, "name"), json_text(host, "why"));
            buf_printf(omitted, "%s%s", omitted->len > 0 ? ", " : "", json_text(host, "name"));
        }
    }
    json_decref(answer);
    return STATUS_OK;
}

static int shut_down(struct cli *cli, struct covey_client *client, struct error *err)
{
    const bool dry_run = cli_switch(cli, "dry-run"), asks = !cli_switch(cli, "yes");
    const bool was_quiet = cli_show_plan_if(cli, asks && !dry_run);
    AUTO(buf_free) struct buf omitted = {0};
    int64_t timeout_s = 0;
    if (read_timeout(cli, SHUTDOWN_S_MAX, &timeout_s, err) != STATUS_OK ||
        ((dry_run || asks) && call_shutdown(cli, client, "Site/GetShutdownPlan", NULL,
                                            "would stop its instances and power off", &omitted, err) != STATUS_OK)) {
        return (int)err->code;
    }
    cli->quiet = was_quiet;
    if (dry_run) {
        return STATUS_OK;
    }
    if (asks && cli_confirm(cli, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* On one of the hosts, systemd ends this session at once, and the response names the hosts that stay on. */
    (void)signal(SIGTERM, SIG_IGN);
    (void)signal(SIGHUP, SIG_IGN);
    buf_free(&omitted);
    const int status =
        call_shutdown(cli, client, "Site/ShutDownCluster",
                      json_pack("{s:s,s:I}", "confirm", "power-off-hosts", "timeout", (json_int_t)timeout_s),
                      "is shutting down", &omitted, err);
    if (status != STATUS_OK || omitted.len == 0) {
        return status;
    }
    return error_set(err, STATUS_ABORTED, "The shutdown has begun without these hosts, which may stay on: %s",
                     omitted.data);
}

int run_cluster_shutdown(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    char *name = NULL;
    int status = cli_resolve(cli, cli->argc > 0 ? cli->argv[0] : NULL, &client, &name, err);
    if (status == STATUS_OK && !str_empty(name)) {
        status =
            error_set(err, STATUS_INVALID_ARGUMENT,
                      "This command powers off all hosts, so its argument must be a remote, such as \"%.64s:\"", name);
    }
    free(name);
    if (status != STATUS_OK) {
        return status;
    }
    return shut_down(cli, client, err);
}

int run_cluster_resume_failover(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    char *name = NULL;
    int status = cli_resolve(cli, cli->argv[0], &client, &name, err);
    if (status == STATUS_OK) {
        status = cli_call(cli, client, "Site/ResumeFailover", json_pack("{s:s}", "name", name), NULL, err);
    }
    if (status == STATUS_OK) {
        cli_say(cli, "The cluster no longer waits for %s; \"covey status\" shows what follows\n", name);
    }
    free(name);
    return status;
}

/* ---- cluster reboot ---- */

static int print_host_plan(struct cli *cli, const json_t *host, size_t number, struct error *err)
{
    const json_t *outcomes = json_object_get(host, "instances");
    const char *name = json_text(host, "name"), *kernel = json_text(host, "newer_kernel");
    const bool evacuated = json_is_true(json_object_get(host, "evacuated"));
    cli_say(cli, "%zu. %s: %s%s%s\n", number, name,
            evacuated ? "reboot; it stays evacuated" : "evacuate, reboot, restore",
            str_empty(kernel) ? "" : "; newer kernel ", kernel);
    if (!cli->quiet && outcomes_print(cli, outcomes, err) != STATUS_OK) {
        return (int)err->code;
    }
    char *stopped = outcomes_left_stopped(outcomes);
    fflush(stdout);
    if (stopped != NULL) {
        line_fprintf(stderr, "Warning: These instances are down while %s reboots: %s\n", name, stopped);
    }
    free(stopped);
    return STATUS_OK;
}

static int print_reboot_plan(struct cli *cli, struct covey_client *client, json_t *members, struct error *err)
{
    json_t *plan = NULL;
    int status = cli_call(cli, client, "Site/GetRebootPlan", json_pack("{s:O}", "members", members), &plan, err);
    const json_t *hosts = json_object_get(plan, "hosts");
    for (size_t i = 0; i < json_array_size(hosts) && status == STATUS_OK; i++) {
        status = print_host_plan(cli, json_array_get(hosts, i), i + 1, err);
    }
    json_decref(plan);
    return status;
}

static const char *progress_of(const json_t *operation)
{
    return json_text(json_object_get(operation, "metadata"), "reboot_progress");
}

/* Replaces *operation with its present state. The member that is asked may be rebooting. */
static int poll_reboot(struct cli *cli, struct covey_client *client, int64_t silence_s, json_t **operation,
                       struct error *err)
{
    const struct covey_options options = {.timeout_ms = POLL_CALL_MS};
    const int64_t until_ms = time_mono_ms() + silence_s * 1000;
    json_t *present = NULL;
    int status = STATUS_OK;
    do {
        fflush(stdout);
        usleep(POLL_MS * 1000);
        *err = (struct error)ERROR_INIT;
        status =
            client_call_options(client, "Operations/GetOperation",
                                json_pack("{s:s}", "id", json_text(*operation, "id")), &present, NULL, &options, err);
    } while ((status == STATUS_UNAVAILABLE || status == STATUS_DEADLINE_EXCEEDED || status == STATUS_UNKNOWN ||
              status == STATUS_CANCELLED) &&
             time_mono_ms() < until_ms);
    if (status != STATUS_OK) {
        return error_prefix(err, "The operation may still be running, but cannot be followed");
    }
    if (!str_empty(progress_of(present)) && !str_eq(progress_of(present), progress_of(*operation))) {
        cli_say(cli, "%s\n", progress_of(present));
    }
    json_decref(*operation);
    *operation = present;
    return STATUS_OK;
}

/* Unlike cli_wait(), a signal does not cancel the operation, because the reboot of this host sends one. */
static int follow_reboot(struct cli *cli, struct covey_client *client, int64_t timeout_s, json_t **operation,
                         struct error *err)
{
    cli_say(cli, "The reboots continue if this command ends. To stop them, run \"covey operation delete %s\".\n",
            json_text(*operation, "id"));
    while (!str_eq(json_text(*operation, "status"), "Success")) {
        if (str_eq(json_text(*operation, "status"), "Failure")) {
            return error_set(err, STATUS_ABORTED, "%s", json_text(*operation, "err"));
        }
        if (str_eq(json_text(*operation, "status"), "Cancelled")) {
            return error_set(err, STATUS_CANCELLED, "The rolling reboot was cancelled");
        }
        if (poll_reboot(cli, client, timeout_s + SILENCE_S, operation, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    cli_say(cli, "The hosts have rebooted\n");
    return STATUS_OK;
}

static int reboot_members(struct cli *cli, struct covey_client *client, json_t *members, struct error *err)
{
    json_t *operation = NULL;
    const bool was_quiet = cli_show_plan_if(cli, !cli_switch(cli, "yes") && !cli_switch(cli, "dry-run"));
    int64_t timeout_s = 0;
    if (read_timeout(cli, REBOOT_S_MAX, &timeout_s, err) != STATUS_OK ||
        print_reboot_plan(cli, client, members, err) != STATUS_OK) {
        return (int)err->code;
    }
    cli->quiet = was_quiet;
    if (cli_switch(cli, "dry-run")) {
        return STATUS_OK;
    }
    if (!cli_switch(cli, "yes") && cli_confirm(cli, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *request =
        json_pack("{s:s,s:O,s:I}", "confirm", "reboot-hosts", "members", members, "timeout", (json_int_t)timeout_s);
    if (cli_call(cli, client, "Site/RebootCluster", request, &operation, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = follow_reboot(cli, client, timeout_s, &operation, err);
    json_decref(operation);
    return status;
}

int run_cluster_reboot(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    char *first = NULL;
    json_t *members = json_array();
    int status = cli_resolve(cli, cli->argc > 0 ? cli->argv[0] : NULL, &client, &first, err);
    for (int i = 0; i < cli->argc && status == STATUS_OK; i++) {
        /* An empty or unreadable name must not be dropped, because no name means all hosts. */
        const bool is_only_remote = i == 0 && str_empty(first) && !str_empty(cli->argv[0]);
        if (!is_only_remote && json_array_append_new(members, json_string(i == 0 ? first : cli->argv[i])) != 0) {
            status = error_set(err, STATUS_INVALID_ARGUMENT, "A member's name must be text in UTF-8");
        }
    }
    if (status == STATUS_OK) {
        status = reboot_members(cli, client, members, err);
    }
    json_decref(members);
    free(first);
    return status;
}
