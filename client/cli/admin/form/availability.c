/* See availability.h. */
#include "availability.h"

#include "client/cli/core/questions.h"
#include "server/model/protection_defaults.h"

#define SHUTDOWN_ACTION_KEY "cluster.shutdown_action"

static int ask(struct form *form, const char *question, bool *answer, struct error *err)
{
    return cli_ask_bool(form->cli, question, "yes", answer, err) == STATUS_OK
               ? STATUS_OK
               : error_set(err, STATUS_CANCELLED, "The question was not answered, and nothing was changed; see --yes");
}

int availability_offer(struct form *form, const struct plan *plan, struct availability *out, struct error *err)
{
    json_t *server = NULL;
    *out = (struct availability){0};
    if (form->confirmed || !cli_stdin_is_terminal(form->cli) || json_object_size(plan->members) > 0 ||
        plan->host_count < 2) {
        return STATUS_OK;
    }
    if (client_call(form->daemon, "Server/GetServer", NULL, &server, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool has_failover = *json_text(json_object_get(server, "config"), FAILOVER_THRESHOLD_KEY) != '\0',
               has_action = *json_text(json_object_get(server, "config"), SHUTDOWN_ACTION_KEY) != '\0';
    json_decref(server);
    if (!has_failover && plan->host_count >= FAILOVER_MEMBERS_MIN) {
        printf("\nWhen a host has been silent for %d s, its instances with replicas or on Ceph can\n"
               "start elsewhere. So that none runs twice, a host then kills those instances if it\n"
               "has no quorum, or no running daemon, for about as long.\n",
               FAILOVER_THRESHOLD_DEFAULT_S);
        if (ask(form, "Fail over automatically? (yes/no) [default=yes]: ", &out->failover, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (has_action) {
        return STATUS_OK;
    }
    printf("\nA host that shuts down can move its instances to the others first, and take them\n"
           "back after its boot. Containers restart for each move.\n");
    return ask(form, "Evacuate hosts at shutdown? (yes/no) [default=yes]: ", &out->evacuation, err);
}

int availability_apply(struct form *form, const struct availability *chosen, struct error *err)
{
    if (!chosen->failover && !chosen->evacuation) {
        return STATUS_OK;
    }
    json_t *config = json_object();
    if (chosen->failover) {
        json_object_set_new(config, FAILOVER_THRESHOLD_KEY, json_sprintf("%d", FAILOVER_THRESHOLD_DEFAULT_S));
        json_object_set_new(config, FAILOVER_RESTORE_KEY, json_sprintf("%d", FAILOVER_RESTORE_DEFAULT_S));
    }
    if (chosen->evacuation) {
        json_object_set_new(config, SHUTDOWN_ACTION_KEY, json_string("evacuate"));
    }
    return client_call(form->daemon, "Server/UpdateServer",
                       json_pack("{s:o, s:s}", "config", config, "update_mask", "config"), NULL, err);
}
