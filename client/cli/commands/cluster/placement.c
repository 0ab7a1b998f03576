/* Explains placement decisions, for dry runs, for existing instances and for rebalancing. */
#include "client/cli/commands/cluster.h"
#include "client/cli/commands/commands.h"
#include "client/cli/commands/instance.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/remote.h"

#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

static int print_members(struct cli *cli, const json_t *placement, struct error *err)
{
    static const char *const headers[] = {"MEMBER", "SUITABLE", "INSTANCES", "WHY"};
    struct table table;
    size_t index;
    const json_t *member;
    table_init(&table, headers, countof(headers));
    json_array_foreach(json_object_get(placement, "members"), index, member)
    {
        char *instances = xasprintf("%lld", (long long)json_number_value(json_object_get(member, "instances")));
        table_add(&table, json_text(member, "member"), json_is_true(json_object_get(member, "suitable")) ? "YES" : "NO",
                  instances, json_text(member, "why"));
        free(instances);
    }
    int status = cli_print(cli, &table, placement, err);
    table_free(&table);
    return status;
}

int placement_dry_run(struct cli *cli, struct covey_client *client, const char *name, json_t *request,
                      struct error *err)
{
    json_t *operation = NULL;
    json_object_set_new(request, "dry-run", json_true());
    int status = cli_call(cli, client, "Instances/CreateInstance", request, &operation, err);
    if (status) {
        return status;
    }
    const json_t *placement = json_object_get(operation, "metadata");
    const char *member = json_text(placement, "member");
    const char *what = *name ? name : "The instance";
    size_t index;
    const json_t *line;
    json_array_foreach(json_object_get(placement, "scriptlet_lines"), index, line)
    {
        cli_say(cli, "%s\n", json_string_value(line));
    }
    if (*member) {
        cli_say(cli, "%s would go to %s\n", what, str_eq(member, "none") ? "this server" : member);
    } else {
        cli_say(cli, "No member can take %s\n", what);
    }
    status = print_members(cli, placement, err);
    json_decref(operation);
    return status;
}

/* Explains those of the API's reasons and deciders that are unclear alone. */
static const char *in_words(const char *value)
{
    static const char *const words[][2] = {
        {"new", "creation"},
        {"restoration", "restore of its member"},
        {"user", "the user"},
        {"scriptlet", "the scriptlet"},
        {"balance", "the members' load"},
        {"home", "its place before the evacuation"},
        {"upload", "the member that received its backup"},
    };
    for (size_t i = 0; i < countof(words); i++) {
        if (str_eq(value, words[i][0])) {
            return words[i][1];
        }
    }
    return value;
}

int placement_info(struct cli *cli, struct covey_client *client, const char *name, struct error *err)
{
    json_t *placement = NULL;
    char when[CLI_SHORT_TIME_SIZE];
    int status =
        cli_call(cli, client, "Instances/GetInstancePlacement", json_pack("{s:s}", "name", name), &placement, err);
    if (status) {
        return status;
    }
    cli_minute_time(json_text(placement, "decided_at"), when);
    cli_say(cli, "%s is on %s (%s, decided by %s, %s)\n", name, json_text(placement, "member"),
            in_words(json_text(placement, "reason")), in_words(json_text(placement, "decided_by")), when);
    status = print_members(cli, placement, err);
    json_decref(placement);
    return status;
}

/* ---- cluster rebalance ---- */

static char *change_text(const json_t *member, const char *before, const char *after, const char *unit)
{
    return xasprintf("%.0f%s -> %.0f%s", json_number_value(json_object_get(member, before)), unit,
                     json_number_value(json_object_get(member, after)), unit);
}

static void print_balance(const json_t *members)
{
    static const char *const headers[] = {"MEMBER", "INSTANCES", "MEMORY", "CPU"};
    struct table table;
    struct buf text = {0};
    size_t index;
    const json_t *member;
    table_init(&table, headers, countof(headers));
    json_array_foreach(members, index, member)
    {
        char *instances = change_text(member, "instances", "instances_after", "");
        char *memory = change_text(member, "memory", "memory_after", "%");
        char *cpu = change_text(member, "cpu", "cpu_after", "%");
        table_add(&table, json_text(member, "member"), instances, memory, cpu);
        free(instances);
        free(memory);
        free(cpu);
    }
    table_render(&table, &text);
    fputs(text.data, stdout);
    buf_free(&text);
    table_free(&table);
}

static int print_plan(struct cli *cli, struct covey_client *client, struct error *err)
{
    static const char *const headers[] = {"INSTANCE", "PROJECT", "FROM", "TO", "FOR"};
    json_t *plan = NULL;
    struct table table;
    size_t index;
    const json_t *move;
    int status = cli_call(cli, client, "Cluster/GetRebalancePlan", NULL, &plan, err);
    if (status) {
        return status;
    }
    table_init(&table, headers, countof(headers));
    json_array_foreach(json_object_get(plan, "moves"), index, move)
    {
        table_add(&table, json_text(move, "instance"), json_text(move, "project"), json_text(move, "from"),
                  json_text(move, "to"), json_text(move, "why"));
    }
    const char *format = cli_flag(cli, "format");
    bool people = format == NULL || strcmp(format, "table") == 0;
    if (people && index == 0) {
        cli_say(cli, "Nothing would be moved: the members are balanced, or no movable instance would help\n");
    } else {
        status = cli_print(cli, &table, plan, err);
    }
    if (people && !status) {
        print_balance(json_object_get(plan, "members"));
    }
    if (people && json_is_true(json_object_get(plan, "more"))) {
        cli_say(cli, "More moves would follow\n");
    }
    table_free(&table);
    json_decref(plan);
    return status;
}

int run_cluster_rebalance(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    int status = cli_check_format(cli, err);
    if (status || (status = cli_resolve(cli, cli->argc ? cli->argv[0] : NULL, &client, NULL, err)) ||
        (status = cluster_needed(cli, client, err))) {
        return status;
    }
    if (cli_switch(cli, "dry-run")) {
        return print_plan(cli, client, err);
    }
    json_t *operation = NULL;
    status = cli_call_wait(cli, client, "Cluster/RebalanceCluster", json_object(), &operation, err);
    const json_t *outcomes = json_object_get(json_object_get(operation, "metadata"), "instances");
    if (outcomes != NULL && !cli->quiet && outcomes_print(cli, outcomes, status ? ERROR_IGNORED : err) && !status) {
        status = (int)err->code;
    }
    const char *format = cli_flag(cli, "format");
    if (!status && (format == NULL || strcmp(format, "table") == 0)) {
        cli_say(cli, "Cluster rebalanced\n");
    }
    json_decref(operation);
    return status;
}
