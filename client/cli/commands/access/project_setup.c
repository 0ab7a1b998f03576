/* project setup, invite. */
#include "client/cli/commands/access/project.h"
#include "client/cli/commands/noun.h"
#include "client/cli/core/call.h"
#include "client/cli/core/remote.h"
#include "proto/core/cleanup.h"
#include "proto/core/hint.h"

#include <stdlib.h>
#include <string.h>

#define ADDRESSES_KEY "restricted.networks.addresses"

static bool is_on(const json_t *config, const char *key)
{
    bool on = false;
    return parse_bool(json_text(config, key), &on) == 0 && on;
}

static json_t *read_config(const struct cli *cli, struct error *err)
{
    const char *values[CLI_FLAGS_MAX];
    AUTO(buf_free) struct buf addresses = {0};
    json_t *config = cli_pairs((char **)values, (int)cli_flag_list(cli, "config", values, CLI_FLAGS_MAX), err);
    const size_t count = cli_flag_list(cli, "project-address", values, CLI_FLAGS_MAX);
    if (config == NULL || count == 0) {
        return config;
    }
    buf_puts(&addresses, json_text(config, ADDRESSES_KEY));
    for (size_t i = 0; i < count; i++) {
        buf_printf(&addresses, "%s%s", addresses.len > 0 ? "," : "", values[i]);
    }
    json_object_set_new(config, ADDRESSES_KEY, json_string(addresses.data));
    return config;
}

static void print_limits(const struct cli *cli, const char *title, json_t *config)
{
    AUTO(buf_free) struct buf line = {0};
    const char *key = NULL;
    const json_t *value = NULL;
    json_object_foreach(config, key, value)
    {
        if (str_prefix(key, "limits.")) {
            buf_printf(&line, " %s=%s", key, json_string_value(value));
        }
    }
    if (line.len > 0) {
        cli_say(cli, "  %-14s%s\n", title, line.data);
    }
}

static void print_setup(const struct cli *cli, const char *name, const json_t *setup)
{
    json_t *config = json_object_get(setup, "config");
    const char *size = json_text(setup, "root_size"), *addresses = json_text(config, ADDRESSES_KEY);
    cli_say(cli, "Project %s is restricted, and ready to use.\n", name);
    cli_say(cli, "  Root disks:    %s%sin the pool %s\n", size, *size != '\0' ? " " : "", json_text(setup, "pool"));
    cli_say(cli, "  Network:       %s\n", json_text(setup, "network"));
    cli_say(cli, "  Images:        %s\n",
            is_on(config, "features.images") ? "its own; none yet" : "those of the project default, read-only");
    cli_say(cli, "  Addresses:     %s\n",
            *addresses != '\0' ? addresses : "none, so its operators cannot expose ports");
    print_limits(cli, "Quotas:", config);
    print_limits(cli, "Each instance:", json_object_get(setup, "instance_limits"));
    cli_say(cli, "Invite a colleague with \"%s project invite %s NAME\".\n", cli->program, cli->argv[0]);
}

int run_project_setup(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    char *name = NULL;
    json_auto_t *setup = NULL;
    json_auto_t *config = read_config(cli, err);
    if (config == NULL || noun_resolve(cli, &noun_projects, &client, &name, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *request = json_pack("{s:s, s:O, s:s*, s:s*, s:s*}", "name", name, "config", config, "description",
                                cli_flag(cli, "description"), "pool", cli_flag(cli, "project-storage"), "network",
                                cli_flag(cli, "project-network"));
    const int status = cli_call(cli, client, "Projects/SetUpProject", request, &setup, err);
    if (status == STATUS_OK) {
        print_setup(cli, name, setup);
    }
    free(name);
    return status;
}

int run_project_invite(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    const char *colleague = cli->argv[1];
    char *token = NULL;
    json_auto_t *project = NULL;
    json_auto_t *reply = NULL;
    if (noun_get(cli, &noun_projects, &client, &project, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *name = json_text(project, "name");
    if (!is_on(json_object_get(project, "config"), "restricted")) {
        error_set(err, STATUS_FAILED_PRECONDITION, "The project \"%s\" is not restricted", name);
        return error_hint(err, "set its key restricted=true, or create a project with \"covey project setup\"");
    }
    json_t *request = json_pack("{s:s, s:s, s:b, s:b, s:[s]}", "type", "client", "name", colleague, "token", true,
                                "restricted", true, "projects", name);
    if (cli_call(cli, client, "Certificates/CreateCertificate", request, &reply, err) != STATUS_OK ||
        token_encode_trust(json_object_get(reply, "operation"), &token, err) != STATUS_OK) {
        return (int)err->code;
    }
    cli_say(cli, "Send this token to %s privately. It works once, in \"%s remote add work TOKEN\":\n", colleague,
            cli->program);
    printf("%s\n", token);
    free(token);
    return STATUS_OK;
}
