/* `covey backup confirm`: does what a restore has left in its state, without the bucket. See restore.h. */
#include "client/cli/commands/copies/restore.h"

#include "client/cli/commands/commands.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

struct start {
    const json_t *instance;
    long long priority;
};

static int compare_starts(const void *a, const void *b)
{
    const struct start *x = a, *y = b;
    if (x->priority != y->priority) {
        return x->priority > y->priority ? -1 : 1;
    }
    return strcmp(json_text(x->instance, "name"), json_text(y->instance, "name"));
}

/* In the order of a boot. */
static void start_instances(struct restore *run)
{
    const json_t *list = json_object_get(run->state, "start");
    struct start *starts = arena_alloc(&run->arena, (json_array_size(list) + 1) * sizeof *starts);
    struct error err = ERROR_INIT;
    json_t *one = NULL;
    size_t i = 0, count = 0;
    json_array_foreach(list, i, one)
    {
        const json_t *present = restore_call(run, "Instances/GetInstance", json_incref(one), &err);
        const char *priority = json_text(json_object_get(present, "expanded_config"), "boot.autostart.priority");
        if (present == NULL) {
            restore_report(run, restore_label(run, "instance", one), &err);
        } else if (!str_eq(json_text(present, "status"), "Running")) {
            starts[count++] = (struct start){one, strtoll(priority, NULL, 10)};
        }
    }
    qsort(starts, count, sizeof *starts, compare_starts);
    for (i = 0; i < count; i++) {
        const char *label = restore_label(run, "instance", starts[i].instance);
        json_t *request = json_deep_copy(starts[i].instance);
        json_object_set_new(request, "action", json_string("start"));
        cli_say(run->cli, "Starting %s\n", label);
        if (restore_change(run, "Instances/UpdateInstanceState", request, &err) != STATUS_OK) {
            restore_report(run, label, &err);
        }
    }
}

/* Whether an earlier confirmation, or the administrator, has created this forward or load balancer. */
static bool is_published(struct restore *run, const char *method, const char *field, json_t *request)
{
    json_t *question = json_deep_copy(request), *one = NULL;
    json_object_set_new(question, "recursion", json_integer(1));
    struct error failure = ERROR_INIT; /* the creation reports it again */
    const json_t *present = json_object_get(restore_call(run, method, question, &failure), field);
    const char *member = json_text(request, "target");
    size_t i = 0;
    json_array_foreach(present, i, one)
    {
        if (str_eq(json_text(one, "listen_address"), json_text(request, "listen_address")) &&
            (*member == '\0' || str_eq(json_text(one, "location"), member))) {
            return true;
        }
    }
    return false;
}

static void publish(struct restore *run, const json_t *item)
{
    static const struct {
        const char *kind, *write, *list, *field;
    } kinds[] = {
        {"network", "Networks/UpdateNetwork", NULL, NULL},
        {"forward", "NetworkForwards/CreateNetworkForward", "NetworkForwards/ListNetworkForwards", "forwards"},
        {"load balancer", "NetworkLoadBalancers/CreateNetworkLoadBalancer",
         "NetworkLoadBalancers/ListNetworkLoadBalancers", "load_balancers"},
    };
    json_t *request = json_object_get(item, "request");
    for (size_t i = 0; i < countof(kinds); i++) {
        struct error err = ERROR_INIT;
        if (!str_eq(json_text(item, "kind"), kinds[i].kind) ||
            (kinds[i].list != NULL && is_published(run, kinds[i].list, kinds[i].field, request))) {
            continue;
        }
        cli_say(run->cli, "Exposing %s\n", json_text(item, "label"));
        if (restore_change(run, kinds[i].write, json_incref(request), &err) != STATUS_OK) {
            restore_report(run, json_text(item, "label"), &err);
        }
    }
}

static int confirm(struct restore *run, struct error *err)
{
    const bool force = cli_switch(run->cli, "force");
    const json_t *item = NULL;
    size_t i = 0;
    if (*run->target != '\0') {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The only argument is a remote, which ends with a colon");
    }
    if (!run->resumed) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "No restore awaits a confirmation");
    }
    if (!force && !json_is_true(json_object_get(run->state, "complete"))) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "The restore is incomplete. Run \"covey backup restore-cluster\" again, or "
                         "accept that with --force");
    }
    restore_print_omissions(run);
    start_instances(run);
    json_array_foreach(json_object_get(run->state, "publish"), i, item)
    {
        publish(run, item);
    }
    if (run->failures > 0 && !force) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Schedules are still paused (failures: %zu). Remove the causes and run the command again, or "
                         "accept them with --force",
                         run->failures);
    }
    restore_warn_of_receivers(run);
    json_object_clear(run->state);
    if (restore_save(run, err) != STATUS_OK) {
        return (int)err->code;
    }
    cli_say(run->cli, "The restore is confirmed, and schedules run again.\n");
    return STATUS_OK;
}

int run_backup_confirm(struct cli *cli, struct error *err)
{
    struct restore run;
    const int status = restore_open(cli, &run, err) == STATUS_OK ? confirm(&run, err) : (int)err->code;
    restore_close(&run);
    return status;
}
