/* ui and config login: login links for the web UI, and the logins that result from them. */
#include "client/cli/commands/commands.h"
#include "client/cli/core/call.h"
#include "client/cli/core/columns.h"
#include "client/cli/core/output.h"
#include "client/cli/core/remote.h"

#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

enum { FINGERPRINT_SHOWN = 12 };

/* A login needs a leader. Returns false if that is not what is missing, or the server has no status links. */
static bool print_status_link(struct cli *cli, struct covey_client *client)
{
    const char *remote = cli_remote_name(cli, cli->argc > 0 ? cli->argv[0] : "");
    json_t *status = NULL, *link = NULL;
    char *address = NULL;
    struct buf certificate = {0};
    const bool has_link =
        cli_call(cli, client, "Overview/GetClusterStatus", NULL, &status, ERROR_IGNORED) == STATUS_OK &&
        str_eq(json_text(status, "health"), "no-leader") &&
        cli_call(cli, client, "Overview/GetStatusLink", NULL, &link, ERROR_IGNORED) == STATUS_OK &&
        remote_member_address(cli, remote, &address, &certificate, ERROR_IGNORED) == STATUS_OK &&
        (address != NULL || *json_text(link, "address") != '\0');
    if (has_link) {
        char expiry[CLI_SHORT_TIME_SIZE];
        cli_short_time(json_text(link, "expires_at"), expiry);
        cli_say(cli, "Nobody can log in while the cluster has no leader. This link shows its status, until %s:\n",
                expiry);
        printf("https://%s/ui/#status=%s\n", address != NULL ? address : json_text(link, "address"),
               json_text(link, "secret"));
    }
    buf_free(&certificate);
    free(address);
    json_decref(link);
    json_decref(status);
    return has_link;
}

int run_ui(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    char *name = NULL, *url = NULL, *certificate = NULL;
    json_t *login = NULL;
    if (cli_resolve(cli, cli->argc > 0 ? cli->argv[0] : "", &client, &name, err) != STATUS_OK) {
        return err->code;
    }
    const bool extra = name[0] != '\0';
    free(name);
    if (extra) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Expected a remote, such as REMOTE:, instead of \"%s\"",
                         cli->argv[0]);
    }
    int status = remote_reach(cli, client, &url, &certificate, err);
    if (status == STATUS_FAILED_PRECONDITION) {
        return error_set(err, status,
                         "The web UI needs a network address: run `covey config set core.https_address=:8443`");
    }
    if (status == STATUS_OK) {
        status = cli_call(cli, client, "Logins/CreateLogin", NULL, &login, err);
    }
    if (status == STATUS_OK) {
        char expiry[CLI_SHORT_TIME_SIZE];
        cli_short_time(json_text(login, "expires_at"), expiry);
        cli_say(cli, "Open this link in a browser. It works once, until %s:\n", expiry);
        printf("%s/ui/#login=%s\n", url, json_text(login, "secret"));
    } else if ((status == STATUS_UNAVAILABLE || status == STATUS_UNKNOWN) && print_status_link(cli, client)) {
        *err = (struct error)ERROR_INIT;
        status = STATUS_OK;
    }
    json_decref(login);
    free(url);
    free(certificate);
    return status;
}

static char *login_id(const json_t *login)
{
    return xstrdup(json_text(login, "id"));
}

static char *login_owner(const json_t *login)
{
    const char *name = json_text(login, "owner_name"), *owner = json_text(login, "owner");
    return name[0] != '\0' ? xasprintf("%s (%.*s)", name, FINGERPRINT_SHOWN, owner) : xstrdup(owner);
}

static char *login_status(const json_t *login)
{
    return text_upper(json_text(login, "status"));
}

static char *login_address(const json_t *login)
{
    return xstrdup(json_text(login, "address"));
}

static char *login_expiry(const json_t *login)
{
    char text[CLI_SHORT_TIME_SIZE];
    cli_short_time(json_text(login, "expires_at"), text);
    return xstrdup(text);
}

int run_login_list(struct cli *cli, struct error *err)
{
    static const struct column all[] = {{'i', "ID", login_id},
                                        {'o', "OWNER", login_owner},
                                        {'s', "STATUS", login_status},
                                        {'a', "ADDRESS", login_address},
                                        {'e', "EXPIRES AT", login_expiry}};
    struct covey_client *client;
    struct columns columns;
    json_t *reply = NULL;
    if (columns_choose(all, countof(all), "iosae", &columns, err) != STATUS_OK ||
        cli_list(cli, "Logins/ListLogins", &client, &reply, err) != STATUS_OK) {
        return err->code;
    }
    int status = columns_print(cli, &columns, json_object_get(reply, "logins"), err);
    json_decref(reply);
    return status;
}

int run_login_revoke(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    char *id = NULL;
    json_t *reply = NULL;
    if (cli_resolve(cli, cli->argv[0], &client, &id, err) != STATUS_OK) {
        return err->code;
    }
    int status = cli_call(cli, client, "Logins/DeleteLogin", json_pack("{s:s}", "id", id), &reply, err);
    json_decref(reply);
    free(id);
    return status;
}
