/* See functions.h. Parameters are listed in their positional order. */
#include "functions.h"

const char *const scriptlet_entry_parameters[ENTRY_PARAMETERS] = {"request", "candidate_members"};

const struct scriptlet_signature scriptlet_functions[SCRIPTLET_FUNCTIONS] = {
    [SET_TARGET] = {"set_target", {{"member_name", "string", false}}},
    [SET_CLUSTER_MEMBER_TARGET] = {"set_cluster_member_target", {{"member_name", "string", false}}},
    [GET_CLUSTER_MEMBER_RESOURCES] = {"get_cluster_member_resources", {{"member_name", "string", false}}},
    [GET_CLUSTER_MEMBER_STATE] = {"get_cluster_member_state", {{"member_name", "string", false}}},
    [GET_INSTANCE_RESOURCES] = {"get_instance_resources", {{NULL, NULL, false}}},
    [GET_INSTANCES] = {"get_instances", {{"project", "string", true}, {"location", "string", true}}},
    [GET_INSTANCES_COUNT] = {"get_instances_count",
                             {{"project", "string", true}, {"location", "string", true}, {"pending", "bool", true}}},
    [GET_CLUSTER_MEMBERS] = {"get_cluster_members", {{"group", "string", true}}},
    [GET_PROJECT] = {"get_project", {{"name", "string", true}}},
};
