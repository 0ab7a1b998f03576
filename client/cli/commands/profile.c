/* profile …: lists, creation, and which ones an instance has; the rest is as for every noun. */
#include "noun.h"
#include "client/cli/commands/commands.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include <stdlib.h>
#include <string.h>

int run_profile_list(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    json_t *reply;
    int status = cli_list(cli, "Profiles/ListProfiles", &client, &reply, err);
    if (status)
        return status;
    static const char *const headers[] = {"PROJECT", "NAME", "DESCRIPTION", "USED BY"};
    const size_t first = cli_switch(cli, "all-projects") ? 0 : 1;
    struct table table;
    table_init(&table, headers + first, 4 - first);
    const json_t *list = json_object_get(reply, "profiles"), *profile;
    size_t index;
    json_array_foreach(list, index, profile)
    {
        char *used = xasprintf("%zu", json_array_size(json_object_get(profile, "used_by")));
        const char *const cells[] = {json_text(profile, "project"), json_text(profile, "name"), json_text(profile, "description"), used};
        table_add_row(&table, cells + first);
        free(used);
    }
    status = cli_list_end(cli, &table, list, err);
    json_decref(reply);
    return status;
}

int run_profile_copy(struct cli *cli, struct error *err)
{
    static const char *const copied[] = {"config", "devices", "description", NULL};
    struct covey_client *from, *to;
    json_t *profile;
    char *name = NULL;
    int status = noun_get(cli, &noun_profiles, &from, &profile, NULL, err);
    if (!status)
        status = noun_resolve_word(cli, &noun_profiles, cli->argv[1], &to, &name, err);
    if (!status) {
        json_t *request = record_only(profile, copied);
        json_object_set_new(request, "name", json_string(name));
        if (cli_flag(cli, "target-project")) {
            cli->other_project.client = to;
            cli->other_project.name = cli_flag(cli, "target-project");
        }
        status = cli_call(cli, to, "Profiles/CreateProfile", request, NULL, err);
    }
    json_decref(profile);
    free(name);
    return status;
}

/* ---- the profiles of an instance ---- */

static int assign(struct cli *cli, json_t *instance, void *ud, struct error *err)
{
    json_object_set_new(instance, "profiles", cli_words(cli->argv[1]));
    return STATUS_OK;
}

static int add(struct cli *cli, json_t *instance, void *ud, struct error *err)
{
    json_array_append_new(json_object_get(instance, "profiles"), json_string(cli->argv[1]));
    return STATUS_OK;
}

static int take_away(struct cli *cli, json_t *instance, void *ud, struct error *err)
{
    json_t *list = json_object_get(instance, "profiles"), *profile;
    size_t index;
    json_array_foreach(list, index, profile)
    {
        if (strcmp(json_string_value(profile), cli->argv[1]) != 0)
            continue;
        json_array_remove(list, index);
        return STATUS_OK;
    }
    return error_set(err, STATUS_NOT_FOUND, "Profile %s isn't currently applied to %s", cli->argv[1], cli->argv[0]);
}

static int change(struct cli *cli, record_change how, const char *what, const char *done, struct error *err)
{
    int status = noun_change_first(cli, how, err);
    if (!status)
        cli_say(cli, "%s %s %s %s\n", what, *cli->argv[1] ? cli->argv[1] : "(none)", done, cli->argv[0]);
    return status;
}

int run_profile_assign(struct cli *cli, struct error *err) { return change(cli, assign, "Profiles", "applied to", err); }
int run_profile_add(struct cli *cli, struct error *err) { return change(cli, add, "Profile", "added to", err); }
int run_profile_remove(struct cli *cli, struct error *err) { return change(cli, take_away, "Profile", "removed from", err); }
