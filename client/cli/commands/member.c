/* cluster edit, cluster role …, cluster group …: the writable part of members, and named sets of them. Reads, changes and writes back whole records,
 * guarded by their ETag unless they come by pipe. */
#include "noun.h"
#include "client/cli/commands/cluster.h"
#include "client/cli/commands/commands.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/unknown_keys.h"
#include <stdlib.h>
#include <string.h>

static int put_record(struct cli *cli, struct covey_client *client, const char *method, const char *name, json_t *record, const char *etag, struct error *err)
{
    json_object_set_new(record, "name", json_string(name));
    if (etag)
        json_object_set_new(record, "if_match", json_string(etag));
    return cli_call(cli, client, method, record, NULL, err);
}

/* ---- members ---- */

static const char *const member_keys[] = {"roles", "failure_domain", "description", "config", "groups", NULL};

int run_cluster_edit(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    json_t *member = NULL, *changed = NULL;
    char *etag = NULL;
    int status = cluster_member_get(cli, &client, &member, &etag, err);
    if (status)
        return status;
    json_t *writable = record_only(member, member_keys);
    status = record_edit(cli, "Cluster/GetMember", writable, &etag, &changed, err);
    if (!status)
        status = put_record(cli, client, "Cluster/UpdateMember", json_text(member, "server_name"), changed, etag, err);
    json_decref(writable);
    json_decref(member);
    free(etag);
    return status;
}

static bool list_has(const json_t *list, const char *text)
{
    size_t index;
    const json_t *item;
    json_array_foreach(list, index, item) if (str_eq(json_string_value(item), text)) return true;
    return false;
}

static json_t *list_without(const json_t *list, const char *text)
{
    json_t *out = json_array(), *item;
    size_t index;
    json_array_foreach((json_t *)list, index, item) if (!str_eq(json_string_value(item), text)) json_array_append(out, item);
    return out;
}

/* `ud` says whether the roles are added or removed. */
static int change_roles(struct cli *cli, json_t *member, void *ud, struct error *err)
{
    const bool add = *(const bool *)ud;
    json_auto_t *roles = cli_words(cli->argv[1]);
    json_t *role;
    size_t index;
    json_array_foreach(roles, index, role)
    {
        json_t *now = json_object_get(member, "roles");
        const char *name = json_string_value(role);
        if (list_has(now, name) == add)
            return error_set(err, STATUS_FAILED_PRECONDITION, "Member \"%s\" %s role \"%s\"", cli->argv[0], add ? "already has" : "does not have", name);
        if (add)
            json_array_append(now, role);
        else
            json_object_set_new(member, "roles", list_without(now, name));
    }
    return STATUS_OK;
}

int run_cluster_role_add(struct cli *cli, struct error *err) { return noun_change_first_of(cli, &noun_members, change_roles, &(bool){true}, err); }
int run_cluster_role_remove(struct cli *cli, struct error *err) { return noun_change_first_of(cli, &noun_members, change_roles, &(bool){false}, err); }

/* ---- a member's groups ---- */

static int assign_groups(struct cli *cli, json_t *member, void *ud, struct error *err)
{
    json_object_set_new(member, "groups", cli_words(cli->argv[1]));
    return STATUS_OK;
}

static int add_group(struct cli *cli, json_t *member, void *ud, struct error *err)
{
    const char *group = cli->argv[1];
    json_t *groups = json_object_get(member, "groups");
    if (list_has(groups, group))
        return error_set(err, STATUS_FAILED_PRECONDITION, "Cluster member %s is already in group %s", json_text(member, "server_name"), group);
    json_array_append_new(groups, json_string(group));
    return STATUS_OK;
}

static int remove_group(struct cli *cli, json_t *member, void *ud, struct error *err)
{
    const char *group = cli->argv[1];
    const json_t *groups = json_object_get(member, "groups");
    if (!list_has(groups, group))
        return error_set(err, STATUS_FAILED_PRECONDITION, "Cluster group %s isn't currently applied to %s", group, json_text(member, "server_name"));
    json_object_set_new(member, "groups", list_without(groups, group));
    return STATUS_OK;
}

static int change_groups(struct cli *cli, record_change how, const char *done, struct error *err)
{
    struct covey_client *client;
    char *name;
    int status = noun_resolve(cli, &noun_members, &client, &name, err);
    if (!status)
        status = noun_change(cli, &noun_members, client, name, how, NULL, err);
    if (!status)
        cli_say(cli, "Cluster member %s %s %s\n", name, done, cli->argv[1]);
    free(name);
    return status;
}

int run_cluster_group_assign(struct cli *cli, struct error *err) { return change_groups(cli, assign_groups, "added to cluster groups", err); }
int run_cluster_group_add(struct cli *cli, struct error *err) { return change_groups(cli, add_group, "added to group", err); }
int run_cluster_group_remove(struct cli *cli, struct error *err) { return change_groups(cli, remove_group, "removed from group", err); }

/* ---- groups ---- */

int run_cluster_group_list(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    json_t *reply = NULL;
    int status = cli_list_begin(cli, &client, err);
    if (!status)
        status = cluster_needed(cli, client, err);
    if (!status)
        status = cli_call(cli, client, "ClusterGroups/ListClusterGroups", json_pack("{s:i}", "recursion", 1), &reply, err);
    if (status)
        return status;
    static const char *const headers[] = {"NAME", "DESCRIPTION", "MEMBERS"};
    struct table table;
    table_init(&table, headers, 3);
    const json_t *groups = json_object_get(reply, "groups"), *group;
    size_t index;
    json_array_foreach(groups, index, group)
    {
        char *count = xasprintf("%zu", json_array_size(json_object_get(group, "members")));
        table_add(&table, json_text(group, "name"), json_text(group, "description"), count);
        free(count);
    }
    status = cli_list_end(cli, &table, groups, err);
    json_decref(reply);
    return status;
}

int run_cluster_group_create(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    char *name;
    json_t *request = NULL, *given = NULL;
    int status = noun_resolve(cli, &noun_cluster_groups, &client, &name, err);
    if (!status) /* description and members may come by pipe */
        status = cli_read_given(cli, &given, err);
    if (!status)
        status = unknown_keys_check("ClusterGroups/GetClusterGroup", given, err);
    if (!status) {
        request = record_only(given, noun_cluster_groups.writable);
        json_object_set_new(request, "name", json_string(name));
        status = cli_call(cli, client, "ClusterGroups/CreateClusterGroup", request, NULL, err);
    }
    if (!status)
        cli_say(cli, "Cluster group %s created\n", name);
    json_decref(given);
    free(name);
    return status;
}
