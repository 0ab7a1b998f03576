/* What happens to a member's instances: the plan and the result of cluster evacuate and cluster restore, and the losses
 * of a forced removal. */
#include "client/cli/commands/cluster.h"
#include "client/cli/commands/commands.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/questions.h"
#include "client/cli/core/remote.h"
#include "client/cli/core/terminal.h"

#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

enum { NAMES_SHOWN_MAX = 10 }; /* in a summary; the table has all */

static bool is_set(const json_t *outcome, const char *key)
{
    return json_is_true(json_object_get(outcome, key));
}

bool outcome_moves(const json_t *outcome)
{
    return !str_eq(json_text(outcome, "from"), json_text(outcome, "to"));
}

static bool is_left_stopped(const json_t *outcome)
{
    return is_set(outcome, "was_running") && !is_set(outcome, "running");
}

static bool prints_table(const struct cli *cli)
{
    return cli_flag(cli, "format") == NULL || str_eq(cli_flag(cli, "format"), "table");
}

/* Returns the names of the members that are offline or do not respond, as the keys of an object. Their instances may
 * still run. */
static json_t *find_offline(struct covey_client *client, const json_t *outcomes)
{
    json_t *set = json_object(), *reply = NULL;
    bool has_stopped = false;
    for (size_t i = 0; i < json_array_size(outcomes); i++) {
        const json_t *one = json_array_get(outcomes, i);
        has_stopped = has_stopped || !is_set(one, "running");
        if (str_eq(json_text(one, "why"), "its member does not respond")) { /* it may not count as offline yet */
            json_object_set_new(set, json_text(one, "to"), json_true());
        }
    }
    if (has_stopped) { /* after a failure, the table's notes still say which members do not respond */
        client_call(client, "Cluster/ListMembers", json_pack("{s:i}", "recursion", 1), &reply, ERROR_IGNORED);
    }
    const json_t *members = json_object_get(reply, "members");
    for (size_t i = 0; i < json_array_size(members); i++) {
        const json_t *one = json_array_get(members, i);
        if (str_eq(json_text(one, "status"), "Offline")) {
            json_object_set_new(set, json_text(one, "server_name"), json_true());
        }
    }
    json_decref(reply);
    return set;
}

static const char *describe_state(const json_t *outcome, const json_t *offline)
{
    if (is_set(outcome, "running")) {
        return is_set(outcome, "frozen") ? "FROZEN" : "RUNNING";
    }
    if (json_object_get(offline, json_text(outcome, "to")) != NULL) {
        return "UNKNOWN";
    }
    return is_left_stopped(outcome) ? "LEFT STOPPED" : "STOPPED";
}

/* `offline` may be NULL. */
static int print_table(struct cli *cli, const json_t *outcomes, const json_t *offline, struct error *err)
{
    static const char *const headers[] = {"INSTANCE", "PROJECT", "FROM", "TO", "STATE", "NOTE"};
    struct table table;
    if (json_array_size(outcomes) == 0 && prints_table(cli)) {
        return STATUS_OK;
    }
    table_init(&table, headers, countof(headers));
    for (size_t i = 0; i < json_array_size(outcomes); i++) {
        const json_t *one = json_array_get(outcomes, i);
        const char *why = json_text(one, "why");
        table_add(&table, json_text(one, "name"), json_text(one, "project"), json_text(one, "from"),
                  outcome_moves(one) ? json_text(one, "to") : "(stays)", describe_state(one, offline),
                  is_set(one, "live") && str_empty(why) ? "live move" : why);
    }
    const int status = cli_print(cli, &table, outcomes, err);
    table_free(&table);
    return status;
}

int outcomes_print(struct cli *cli, const json_t *outcomes, struct error *err)
{
    return print_table(cli, outcomes, NULL, err);
}

static void put_name(struct buf *out, const json_t *instance)
{
    buf_puts(out, json_text(instance, "name"));
    if (!str_eq(json_text(instance, "project"), "default")) {
        buf_printf(out, " (project %s)", json_text(instance, "project"));
    }
}

static char *name_left_stopped(const json_t *outcomes, const json_t *offline)
{
    struct buf names = {0};
    size_t count = 0;
    for (size_t i = 0; i < json_array_size(outcomes); i++) {
        const json_t *one = json_array_get(outcomes, i);
        if (!is_left_stopped(one) || json_object_get(offline, json_text(one, "to")) != NULL ||
            count++ >= NAMES_SHOWN_MAX) {
            continue;
        }
        buf_puts(&names, count > 1 ? ", " : "");
        put_name(&names, one);
    }
    if (count > NAMES_SHOWN_MAX) {
        buf_printf(&names, " and %zu more", count - NAMES_SHOWN_MAX);
    }
    return count > 0 ? buf_take(&names) : NULL;
}

char *outcomes_left_stopped(const json_t *outcomes)
{
    return name_left_stopped(outcomes, NULL);
}

/* It goes to standard error, so that neither --quiet nor --format hides it. */
static void warn(const char *text, const char *details)
{
    fflush(stdout);
    line_fprintf(stderr, "Warning: %s: %s\n", text, details);
}

static void warn_of_stopped(const json_t *outcomes, const json_t *offline, const char *text)
{
    char *names = name_left_stopped(outcomes, offline);
    if (names != NULL) {
        warn(text, names);
    }
    free(names);
}

json_t *member_instances(struct covey_client *client, const char *member)
{
    json_t *reply = NULL;
    if (client_call(client, "Instances/ListInstances", json_pack("{s:i,s:b}", "recursion", 1, "all-projects", 1),
                    &reply, ERROR_IGNORED) != STATUS_OK) {
        return NULL;
    }
    json_t *set = json_object();
    const json_t *list = json_object_get(reply, "instances");
    for (size_t i = 0; i < json_array_size(list); i++) {
        const json_t *one = json_array_get(list, i);
        if (member == NULL || str_eq(json_text(one, "location"), member)) {
            struct buf name = {0};
            put_name(&name, one);
            json_object_set_new(set, name.data, json_true());
            buf_free(&name);
        }
    }
    json_decref(reply);
    return set;
}

static bool add_volumes(struct covey_client *client, const char *pool, const char *member, json_t *set)
{
    json_t *reply = NULL;
    json_t *request = json_pack("{s:s,s:s,s:i,s:b}", "pool", pool, "type", "custom", "recursion", 1, "all-projects", 1);
    if (client_call(client, "StorageVolumes/ListStorageVolumes", request, &reply, ERROR_IGNORED) != STATUS_OK) {
        return false;
    }
    const json_t *list = json_object_get(reply, "volumes");
    for (size_t i = 0; i < json_array_size(list); i++) {
        const json_t *one = json_array_get(list, i);
        const bool is_snapshot = strchr(json_text(one, "name"), '/') != NULL;
        if (!is_snapshot && (member == NULL || str_eq(json_text(one, "location"), member))) {
            struct buf name = {0};
            buf_printf(&name, "%s/", pool);
            put_name(&name, one);
            const json_int_t count = json_integer_value(json_object_get(set, name.data));
            json_object_set_new(set, name.data, json_integer(count + 1));
            buf_free(&name);
        }
    }
    json_decref(reply);
    return true;
}

json_t *volumes_count_by_name(struct covey_client *client, const char *member)
{
    json_t *reply = NULL;
    if (client_call(client, "StoragePools/ListStoragePools", json_pack("{s:i}", "recursion", 1), &reply,
                    ERROR_IGNORED) != STATUS_OK) {
        return NULL;
    }
    json_t *set = json_object();
    const json_t *pools = json_object_get(reply, "pools");
    for (size_t i = 0; set != NULL && i < json_array_size(pools); i++) {
        if (!add_volumes(client, json_text(json_array_get(pools, i), "name"), member, set)) {
            json_decref(set);
            set = NULL;
        }
    }
    json_decref(reply);
    return set;
}

void warn_of_names(const char *text, json_t *set, const json_t *except)
{
    struct buf names = {0};
    for (void *at = json_object_iter(set); at != NULL; at = json_object_iter_next(set, at)) {
        if (json_object_get(except, json_object_iter_key(at)) == NULL) {
            buf_printf(&names, "%s%s", names.len > 0 ? ", " : "", json_object_iter_key(at));
        }
    }
    if (names.len > 0) {
        warn(text, names.data);
    }
    buf_free(&names);
}

void warn_of_deleted_volumes(struct covey_client *client, json_t *before)
{
    json_t *after = json_object_size(before) > 0 ? volumes_count_by_name(client, NULL) : NULL;
    if (after == NULL) {
        return;
    }
    json_t *deleted = json_object(), *count = NULL;
    const char *name = NULL;
    json_object_foreach(before, name, count)
    {
        if (json_integer_value(json_object_get(after, name)) < json_integer_value(count)) {
            json_object_set_new(deleted, name, json_true());
        }
    }
    warn_of_names("These custom volumes were deleted with the member", deleted, NULL);
    json_decref(deleted);
    json_decref(after);
}

struct state_change {
    struct covey_client *client;
    const char *action, *member;
    bool allows_stop; /* the plan before the question has shown such stops */
};

static json_t *request_of(const struct cli *cli, const struct state_change *change)
{
    const char *mode = cli_flag(cli, str_eq(change->action, "evacuate") ? "evacuate-action" : "restore-action");
    return json_pack("{s:s,s:s,s:s,s:b}", "name", change->member, "action", change->action, "mode",
                     mode != NULL ? mode : "", "ignore_ceph", cli_switch(cli, "ignore-ceph"));
}

/* Sets *stops if the plan leaves running instances stopped. */
static int show_plan(struct cli *cli, const struct state_change *change, bool *stops, struct error *err)
{
    json_t *plan = NULL;
    if (cli_call(cli, change->client, "Cluster/GetMemberStatePlan", request_of(cli, change), &plan, err) != STATUS_OK) {
        return (int)err->code;
    }
    const json_t *outcomes = json_object_get(plan, "instances");
    json_t *offline = find_offline(change->client, outcomes);
    const int status = print_table(cli, outcomes, offline, err);
    if (json_array_size(outcomes) == 0 && cli_switch(cli, "dry-run") && prints_table(cli)) {
        cli_say(cli, "No instance would be moved, stopped or started\n");
    }
    warn_of_stopped(outcomes, offline, "These instances would be left stopped");
    for (size_t i = 0; i < json_array_size(outcomes); i++) {
        *stops = *stops || is_left_stopped(json_array_get(outcomes, i));
    }
    json_decref(offline);
    json_decref(plan);
    return status;
}

static int confirm(struct cli *cli, struct state_change *change, bool *sure, struct error *err)
{
    if (show_plan(cli, change, &change->allows_stop, err) != STATUS_OK) {
        return (int)err->code;
    }
    char *question = xasprintf(
        "Are you sure you want to %s cluster member \"%s\"? (yes/no) [default=no]: ", change->action, change->member);
    const int status = cli_ask_bool(cli, question, "no", sure, err);
    free(question);
    if (status != STATUS_OK) {
        printf("\n");
        return error_set(err, err->code, "The question was not answered; --force skips it");
    }
    return STATUS_OK;
}

/* A failed operation also says what it has done. */
static int apply(struct cli *cli, const struct state_change *change, struct error *err)
{
    json_t *operation = NULL;
    struct error printing = ERROR_INIT;
    json_t *request = request_of(cli, change);
    if (change->allows_stop || cli_switch(cli, "allow-stop")) {
        json_object_set_new(request, "allow_stop", json_true());
    }
    const int status = cli_call_wait(cli, change->client, "Cluster/UpdateMemberState", request, &operation, err);
    const json_t *outcomes = json_object_get(json_object_get(operation, "metadata"), "instances");
    json_t *offline = find_offline(change->client, outcomes);
    if (outcomes != NULL && !cli->quiet) {
        print_table(cli, outcomes, offline, &printing);
    }
    if (status == STATUS_OK && prints_table(cli)) {
        cli_say(cli, "Member %s %sd\n", change->member, change->action);
    }
    if (status == STATUS_OK && outcomes == NULL) {
        warn("The server's version does not report which instances are stopped", "check them with \"covey list\"");
    } else if (status == STATUS_OK && str_eq(change->action, "evacuate")) {
        char *text = xasprintf("These instances stay stopped until \"covey cluster restore %s\"", change->member);
        warn_of_stopped(outcomes, offline, text);
        free(text);
    } else {
        warn_of_stopped(outcomes, offline, "These instances are stopped");
    }
    json_decref(offline);
    if (status != STATUS_OK && outcomes != NULL && str_eq(change->action, "restore")) {
        char *advice = xasprintf("remove the cause, and run \"covey cluster restore %s\" again", change->member);
        warn("The restore is incomplete", advice);
        free(advice);
    }
    json_decref(operation);
    if (status == STATUS_OK && printing.code != STATUS_OK) {
        *err = printing;
        return (int)printing.code;
    }
    return status;
}

static int plan_and_apply(struct cli *cli, struct state_change *change, struct error *err)
{
    bool sure = true;
    if (cli_switch(cli, "dry-run")) {
        return show_plan(cli, change, &change->allows_stop, err);
    }
    if (!cli_switch(cli, "force-yes") && confirm(cli, change, &sure, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sure ? apply(cli, change, err) : STATUS_OK;
}

static int change_state(struct cli *cli, const char *action, struct error *err)
{
    struct state_change change = {.action = action};
    char *member = NULL;
    if (cli_check_format(cli, err) != STATUS_OK ||
        cli_resolve(cli, cli->argv[0], &change.client, &member, err) != STATUS_OK) {
        free(member);
        return (int)err->code;
    }
    change.member = member;
    const int status = plan_and_apply(cli, &change, err);
    free(member);
    return status;
}

int run_cluster_evacuate(struct cli *cli, struct error *err)
{
    return change_state(cli, "evacuate", err);
}

int run_cluster_restore(struct cli *cli, struct error *err)
{
    return change_state(cli, "restore", err);
}
