/* See preseed_groups.h. */
#include "preseed_groups.h"

#include "client/cli/core/conflicts.h"
#include "client/cli/core/remote.h"
#include "server/model/keys/cluster_group_keys.h"
#include <stdlib.h>

int preseed_groups_check(const json_t *groups, struct error *err)
{
    const json_t *group = NULL, *value = NULL;
    const char *key = NULL;
    size_t i = 0;
    json_array_foreach(groups, i, group)
    {
        if (group_name_check(json_text(group, "name"), err) != STATUS_OK) {
            return error_prefix(err, "cluster_groups[%zu]", i);
        }
        json_object_foreach(json_object_get(group, "config"), key, value)
        {
            if (cluster_group_key_check(key, json_string_value(value), err) != STATUS_OK) {
                return error_prefix(err, "cluster_groups[%zu]", i);
            }
        }
    }
    return STATUS_OK;
}

/* Appends those of the group's members that the cluster has. */
static int find_members(struct covey_client *client, const json_t *group, json_t *found, struct error *err)
{
    json_t *name = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(group, "members"), i, name)
    {
        struct error failure = ERROR_INIT;
        const int status = client_call(client, "Cluster/GetMember", json_pack("{s:O}", "name", name), NULL, &failure);
        if (status == STATUS_OK) {
            json_array_append(found, name);
        } else if (status == STATUS_NOT_FOUND) {
            fprintf(stderr, "Warning: %s is not added to the cluster group %s, because it is not a member yet\n",
                    json_string_value(name), json_text(group, "name"));
        } else {
            *err = failure;
            return status;
        }
    }
    return STATUS_OK;
}

static int write_group(struct covey_client *client, const json_t *group, json_t *members, struct error *err)
{
    json_t *present = NULL;
    char *etag = NULL;
    const int status = client_call_etag(client, "ClusterGroups/GetClusterGroup",
                                        json_pack("{s:s}", "name", json_text(group, "name")), &present, &etag, err);
    if (status == STATUS_NOT_FOUND) {
        json_t *request = json_deep_copy(group);
        json_object_set(request, "members", members);
        return client_call(client, "ClusterGroups/CreateClusterGroup", request, NULL, err);
    }
    if (status != STATUS_OK) {
        return status;
    }
    if (!str_empty(json_text(group, "description"))) {
        json_object_set(present, "description", json_object_get(group, "description"));
    }
    json_array_extend(json_object_get(present, "members"), members); /* the server ignores repeated names */
    json_object_update(json_object_get(present, "config"), json_object_get(group, "config"));
    json_object_set_new(present, "if_match", json_string(etag));
    free(etag);
    return client_call(client, "ClusterGroups/UpdateClusterGroup", present, NULL, err);
}

static int apply_group(struct covey_client *client, const json_t *group, struct error *err)
{
    json_t *members = json_array();
    int status = find_members(client, group, members, err);
    if (status == STATUS_OK) {
        struct conflicts conflicts = {.may_create = true};
        do {
            status = write_group(client, group, members, err);
        } while (conflicts_retry(&conflicts, status, err));
    }
    json_decref(members);
    return status;
}

int preseed_groups_apply(struct covey_client *client, const json_t *groups, struct error *err)
{
    json_t *cluster = NULL;
    if (json_array_size(groups) == 0) {
        return STATUS_OK;
    }
    if (client_call(client, "Cluster/GetCluster", NULL, &cluster, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool clustered = json_is_true(json_object_get(cluster, "enabled"));
    json_decref(cluster);
    if (!clustered) {
        fprintf(stderr, "Warning: the preseed's cluster groups are not created, because this server is standalone\n");
        return STATUS_OK;
    }
    const json_t *group = NULL;
    size_t i = 0;
    json_array_foreach(groups, i, group)
    {
        if (apply_group(client, group, err) != STATUS_OK) {
            return error_prefix(err, "The preseed was applied up to the cluster group \"%s\"",
                                json_text(group, "name"));
        }
    }
    return STATUS_OK;
}
