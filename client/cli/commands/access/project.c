/* project info, list, switch, delete. */
#include "client/cli/commands/commands.h"
#include "client/cli/commands/deletion_cost.h"
#include "client/cli/commands/noun.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/questions.h"
#include "client/cli/core/remote.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

int run_project_list(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    json_t *reply;
    int status = cli_list(cli, "Projects/ListProjects", &client, &reply, err);
    if (status)
        return status;
    static const char *const headers[] = {"NAME",     "IMAGES",      "PROFILES", "STORAGE VOLUMES", "STORAGE BUCKETS",
                                          "NETWORKS", "DESCRIPTION", "USED BY"};
    static const char *const features[] = {"features.images", "features.profiles", "features.storage.volumes",
                                           "features.storage.buckets", "features.networks"};
    struct table table;
    table_init(&table, headers, 8);
    const char *current = *cli_project(cli, client) ? cli_project(cli, client) : "default";
    const json_t *projects = json_object_get(reply, "projects"), *project;
    size_t index;
    json_array_foreach(projects, index, project)
    {
        const char *has[5];
        for (size_t i = 0; i < 5; i++) {
            bool on = false;
            has[i] =
                parse_bool(json_text(json_object_get(project, "config"), features[i]), &on) == 0 && on ? "YES" : "NO";
        }
        const char *name = json_text(project, "name");
        char *shown = xasprintf("%s%s", name, strcmp(name, current) == 0 ? " (current)" : "");
        char *used = xasprintf("%zu", json_array_size(json_object_get(project, "used_by")));
        table_add(&table, shown, has[0], has[1], has[2], has[3], has[4], json_text(project, "description"), used);
        free(used);
        free(shown);
    }
    status = cli_list_end(cli, &table, projects, err);
    json_decref(reply);
    return status;
}

int run_project_info(struct cli *cli, struct error *err)
{
    static const char *const headers[] = {"RESOURCE", "LIMIT", "USAGE"};
    struct covey_client *client;
    char *name, *shown[2];
    json_t *reply, *resource;
    const char *key;
    int status = cli_check_format(cli, err);
    if (status || (status = noun_resolve(cli, &noun_projects, &client, &name, err)))
        return status;
    status = cli_call(cli, client, "Projects/GetProjectState", json_pack("{s:s}", "name", name), &reply, err);
    free(name);
    if (status)
        return status;
    struct table table;
    table_init(&table, headers, 3);
    json_object_foreach(json_object_get(reply, "resources"), key, resource)
    {
        bool bytes = str_prefix(key, "disk") || strcmp(key, "memory") == 0;
        const double amounts[] = {json_number_value(json_object_get(resource, "Limit")),
                                  json_number_value(json_object_get(resource, "Usage"))};
        for (size_t i = 0; i < 2; i++)
            shown[i] = amounts[i] < 0 ? xstrdup(str_prefix(key, "disk-") ? "(part of DISK)" : "UNLIMITED")
                       : bytes        ? cli_bytes(amounts[i])
                                      : xasprintf("%.0f", amounts[i]);
        char *upper = xstrdup(key);
        for (char *c = upper; *c; c++)
            *c = (char)toupper((unsigned char)*c);
        table_add(&table, upper, shown[0], shown[1]);
        free(upper);
        free(shown[0]);
        free(shown[1]);
    }
    status = cli_list_end(cli, &table, reply, err);
    json_decref(reply);
    return status;
}

int run_project_switch(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    json_t *project;
    int status = noun_get(cli, &noun_projects, &client, &project, NULL, err);
    if (!status)
        status = remote_choose_project(cli, client, json_text(project, "name"), err);
    json_decref(project);
    return status;
}

static int confirm_forced_deletion(struct cli *cli, struct covey_client *client, const char *name, struct error *err)
{
    deletion_cost_of_project(cli, client, name);
    char *question =
        xasprintf("Remove %s and everything it contains (instances, images, volumes, networks, ...) (yes/no): ", name);
    bool confirmed = false;
    const int status = cli_ask_bool(cli, question, "no", &confirmed, err);
    free(question);
    return status == STATUS_OK && confirmed ? STATUS_OK
                                            : error_set(err, STATUS_CANCELLED, "User aborted delete operation");
}

static int delete_project(struct cli *cli, struct covey_client *client, const char *name, struct error *err)
{
    const bool force = cli_switch(cli, "force-project");
    if ((force && confirm_forced_deletion(cli, client, name, err) != STATUS_OK) ||
        cli_call(cli, client, "Projects/DeleteProject",
                 json_pack("{s:s, s:o*}", "name", name, "force", force ? json_true() : NULL), NULL, err) != STATUS_OK)
        return (int)err->code;
    cli_say(cli, "Project %s deleted\n", name);
    if (str_eq(cli_project(cli, client), name)) /* otherwise every later command would use the deleted project */
        return remote_choose_project(cli, client, "default", err);
    return STATUS_OK;
}

int run_project_delete(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    char *name;
    if (noun_resolve(cli, &noun_projects, &client, &name, err) != STATUS_OK)
        return (int)err->code;
    const int status = delete_project(cli, client, name, err);
    free(name);
    return status;
}
