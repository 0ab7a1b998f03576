/* The replica commands, and the replica section of `covey info`. */
#include "client/cli/commands/commands.h"
#include "client/cli/commands/instance.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/questions.h"
#include "client/cli/core/remote.h"
#include "client/cli/core/terminal.h"
#include "server/model/backups/consistency.h"
#include "server/model/backups/copy_age.h"

#include <inttypes.h>
#include <stdcountof.h>
#include <stdlib.h>

enum { AGE_SIZE = 32, SECONDS_SHOWN_MAX = 2 * 60, MINUTES_SHOWN_MAX = 2 * 60, HOURS_SHOWN_MAX = 2 * 24 };

/* "95 s", "12 min", "5 h", "3 d" */
static void age_text(int64_t seconds, char *out, size_t size)
{
    const int64_t minutes = seconds / 60, hours = minutes / 60;
    if (seconds < SECONDS_SHOWN_MAX) {
        snprintf(out, size, "%" PRId64 " s", seconds > 0 ? seconds : 0);
    } else if (minutes < MINUTES_SHOWN_MAX) {
        snprintf(out, size, "%" PRId64 " min", minutes);
    } else if (hours < HOURS_SHOWN_MAX) {
        snprintf(out, size, "%" PRId64 " h", hours);
    } else {
        snprintf(out, size, "%" PRId64 " d", hours / 24);
    }
}

static void format_time(const json_t *replica, char taken[CLI_SHORT_TIME_SIZE], char age[AGE_SIZE])
{
    int64_t taken_ns = 0;
    taken[0] = age[0] = '\0';
    if (time_parse_rfc3339(json_text(replica, "taken_at"), &taken_ns) == 0) {
        cli_minute_time(json_text(replica, "taken_at"), taken);
        if (copy_is_future(taken_ns, time_unix_ns())) {
            snprintf(age, AGE_SIZE, "unknown");
        } else {
            age_text((time_unix_ns() - taken_ns) / 1000000000, age, AGE_SIZE);
        }
    }
}

/* Empty for a server that does not report it. */
static const char *state_text(const json_t *replica)
{
    if (str_empty(json_text(replica, "location"))) {
        return "no replica";
    }
    if (!json_is_true(json_object_get(replica, "usable"))) {
        return json_text(replica, "problem");
    }
    const char *consistency = json_text(replica, "consistency");
    if (str_eq(consistency, CONSISTENCY_NONE)) {
        return "usable, inconsistent";
    }
    return str_eq(consistency, CONSISTENCY_CRASH) ? "usable, crash-consistent" : "usable";
}

static void print_replicas(const json_t *replicas)
{
    static const char *const headers[] = {"MEMBER", "TAKEN AT", "AGE", "STATE"};
    struct table table;
    struct buf text = {0};
    json_t *one = NULL;
    size_t index = 0;
    table_init(&table, headers, countof(headers));
    json_array_foreach(replicas, index, one)
    {
        char taken[CLI_SHORT_TIME_SIZE], age[AGE_SIZE];
        format_time(one, taken, age);
        table_add(&table, json_text(one, "location"), taken, age, state_text(one));
    }
    table_render(&table, &text);
    printf("\nReplicas:\n%s", text.data);
    buf_free(&text);
    table_free(&table);
}

void cli_show_replicas(struct cli *cli, struct covey_client *client, const char *instance)
{
    json_t *list = NULL;
    if (cli_call(cli, client, "Replicas/ListInstanceReplicas", json_pack("{s:s}", "instance", instance), &list,
                 ERROR_IGNORED) == STATUS_OK &&
        json_array_size(json_object_get(list, "replicas")) > 0) {
        print_replicas(json_object_get(list, "replicas"));
    }
    json_decref(list);
}

static int64_t replicas_wanted(const json_t *instance)
{
    int64_t wanted = 0;
    const char *text = json_text(json_object_get(instance, "expanded_config"), "replica.members");
    return parse_i64(text, 0, INT32_MAX, &wanted) == 0 ? wanted : 0;
}

/* Appends the instance's replicas, each with the fields `instance` and `project`. */
static int add_replicas(struct covey_client *client, const json_t *instance, json_t *rows, struct error *err)
{
    json_t *reply = NULL;
    json_t *names =
        json_pack("{s:s, s:s}", "instance", json_text(instance, "name"), "project", json_text(instance, "project"));
    const int status = client_call(client, "Replicas/ListInstanceReplicas", json_copy(names), &reply, err);
    const json_t *replicas = json_object_get(reply, "replicas");
    for (size_t i = 0; i < json_array_size(replicas); i++) {
        json_object_update(json_array_get(replicas, i), names);
        json_array_append(rows, json_array_get(replicas, i));
    }
    json_decref(names);
    json_decref(reply);
    return status;
}

/* Returns an array with the named instance, or with all instances. */
static int find_instances(struct cli *cli, struct covey_client *client, const char *name, json_t **out,
                          struct error *err)
{
    json_t *reply = NULL;
    const bool all_projects = cli_switch(cli, "all-projects");
    if (*name != '\0' && all_projects) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "--all-projects cannot be used with an instance");
    }
    if (*name != '\0') { /* GetInstance would need the instance's member, which may be offline */
        const int found =
            cli_call(cli, client, "Replicas/ListInstanceReplicas", json_pack("{s:s}", "instance", name), NULL, err);
        if (found != STATUS_OK) {
            return found;
        }
    }
    const int status = cli_call(cli, client, "Instances/ListInstances",
                                json_pack("{s:i, s:b}", "recursion", 1, "all-projects", all_projects), &reply, err);
    const json_t *instances = json_object_get(reply, "instances");
    *out = json_array();
    for (size_t i = 0; i < json_array_size(instances); i++) {
        if (*name == '\0' || str_eq(json_text(json_array_get(instances, i), "name"), name)) {
            json_array_append(*out, json_array_get(instances, i));
        }
    }
    json_decref(reply);
    return status;
}

static int collect_rows(struct covey_client *client, const json_t *instances, json_t *rows, struct error *err)
{
    for (size_t i = 0; i < json_array_size(instances); i++) {
        const json_t *instance = json_array_get(instances, i);
        const size_t before = json_array_size(rows);
        struct error why = ERROR_INIT;
        /* The instances of an offline member are listed without their configuration. Replicas outlast their key by a
         * moment, which matters to a user who waits for their deletion. */
        const bool may_have = json_array_size(instances) == 1 || replicas_wanted(instance) > 0 ||
                              str_eq(json_text(instance, "status"), "Error");
        const int status = may_have ? add_replicas(client, instance, rows, &why) : STATUS_NOT_FOUND;
        if (status == STATUS_NOT_FOUND) { /* it wants none, or was deleted meanwhile */
            continue;
        }
        if (status != STATUS_OK) {
            *err = why;
            return status;
        }
        if (json_array_size(rows) == before && replicas_wanted(instance) > 0) {
            json_array_append_new(rows, json_pack("{s:s, s:s, s:s, s:n, s:[]}", "instance", json_text(instance, "name"),
                                                  "project", json_text(instance, "project"), "location", "", "taken_at",
                                                  "volumes"));
        }
    }
    return STATUS_OK;
}

static int print_rows(struct cli *cli, const json_t *rows, struct error *err)
{
    static const char *const headers[] = {"PROJECT", "INSTANCE", "MEMBER", "TAKEN AT", "AGE", "VOLUMES", "STATE"};
    const size_t skipped = cli_switch(cli, "all-projects") ? 0 : 1;
    struct table table;
    table_init(&table, headers + skipped, countof(headers) - skipped);
    for (size_t i = 0; i < json_array_size(rows); i++) {
        const json_t *row = json_array_get(rows, i);
        const json_t *volumes = json_object_get(row, "volumes");
        char taken[CLI_SHORT_TIME_SIZE], age[AGE_SIZE];
        struct buf names = {0};
        format_time(row, taken, age);
        for (size_t k = 0; k < json_array_size(volumes); k++) {
            buf_printf(&names, "%s%s", k > 0 ? "\n" : "", json_string_value(json_array_get(volumes, k)));
        }
        const char *const cells[] = {json_text(row, "project"),
                                     json_text(row, "instance"),
                                     json_text(row, "location"),
                                     taken,
                                     age,
                                     names.len > 0 ? names.data : "",
                                     state_text(row)};
        table_add_row(&table, cells + skipped);
        buf_free(&names);
    }
    return cli_list_end(cli, &table, rows, err);
}

int run_replica_list(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    char *name = NULL;
    if (cli_check_format(cli, err) != STATUS_OK ||
        cli_resolve(cli, cli->argc > 0 ? cli->argv[0] : "", &client, &name, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *instances = NULL;
    json_t *rows = json_array();
    int status = find_instances(cli, client, name, &instances, err);
    if (status == STATUS_OK) {
        status = collect_rows(client, instances, rows, err);
    }
    if (status == STATUS_OK) {
        status = print_rows(cli, rows, err);
    }
    json_decref(rows);
    json_decref(instances);
    free(name);
    return status;
}

/* The times are only compared for equality, because the server's clock may have been corrected. */
static bool is_unchanged(const json_t *replica, const json_t *before)
{
    for (size_t i = 0; i < json_array_size(before); i++) {
        const json_t *former = json_array_get(before, i);
        if (str_eq(json_text(former, "location"), json_text(replica, "location"))) {
            return str_eq(json_text(former, "taken_at"), json_text(replica, "taken_at"));
        }
    }
    return false;
}

/* The operation succeeds when it has done what is possible, even if that is nothing. */
static int check_updated(const json_t *instance, const json_t *before, const json_t *after, struct error *err)
{
    int64_t updated = 0;
    for (size_t i = 0; i < json_array_size(after); i++) {
        const json_t *replica = json_array_get(after, i);
        updated += !str_empty(json_text(replica, "taken_at")) && !is_unchanged(replica, before);
    }
    if (updated >= replicas_wanted(instance)) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_FAILED_PRECONDITION,
                     "Only %" PRId64 " of %" PRId64
                     " replicas of instance \"%s\" were updated; `covey warning list -c m`"
                     " shows why, and needs the role viewer of the server",
                     updated, replicas_wanted(instance), json_text(instance, "name"));
}

static int update_instance(struct cli *cli, struct covey_client *client, const char *name, struct error *err)
{
    json_t *instance = NULL;
    json_t *before = json_array();
    json_t *after = json_array();
    const bool done =
        cli_call(cli, client, "Instances/GetInstance", json_pack("{s:s}", "name", name), &instance, err) == STATUS_OK &&
        add_replicas(client, instance, before, err) == STATUS_OK &&
        cli_call_wait(cli, client, "Replicas/UpdateInstanceReplicas",
                      json_pack("{s:s, s:b}", "instance", name, "read_all", cli_switch(cli, "read-all")), NULL,
                      err) == STATUS_OK &&
        add_replicas(client, instance, after, err) == STATUS_OK &&
        check_updated(instance, before, after, err) == STATUS_OK;
    json_decref(instance);
    json_decref(before);
    json_decref(after);
    return done ? STATUS_OK : (int)err->code;
}

static int for_each_instance(struct cli *cli,
                             int (*act)(struct cli *, struct covey_client *, const char *, struct error *),
                             struct error *err)
{
    int status = STATUS_OK;
    for (int i = 0; i < cli->argc && status == STATUS_OK; i++) {
        struct covey_client *client = NULL;
        char *name = NULL;
        status = cli_resolve(cli, cli->argv[i], &client, &name, err);
        if (status == STATUS_OK) {
            status = act(cli, client, name, err);
        }
        free(name);
    }
    return status;
}

int run_replica_update(struct cli *cli, struct error *err)
{
    return for_each_instance(cli, update_instance, err);
}

static int verify_instance(struct cli *cli, struct covey_client *client, const char *name, struct error *err)
{
    json_t *operation = NULL;
    const int status = cli_call_wait(cli, client, "Replicas/VerifyInstanceReplicas",
                                     json_pack("{s:s}", "instance", name), &operation, err);
    const json_t *comparisons = json_object_get(json_object_get(operation, "metadata"), "comparisons");
    for (size_t i = 0; i < json_array_size(comparisons); i++) {
        const json_t *one = json_array_get(comparisons, i);
        cli_say(cli, "%s on %s: %s: %s\n", name, json_text(one, "location"), json_text(one, "part"),
                json_text(one, "result"));
    }
    json_decref(operation);
    return status;
}

int run_replica_verify(struct cli *cli, struct error *err)
{
    return for_each_instance(cli, verify_instance, err);
}

static void print_loss(const json_t *plan)
{
    const json_t *lossless = json_object_get(plan, "lossless"), *notes = json_object_get(plan, "notes");
    const long long seconds = (long long)json_number_value(json_object_get(plan, "data_loss_seconds"));
    if (json_is_true(lossless)) {
        puts("The replica has the last changes, so none of the replicated data would be lost.");
    } else if (seconds > 0 && json_is_true(json_object_get(plan, "former_location_online"))) {
        line_printf("All changes since then would be lost: about %lld s.\n", seconds);
    } else if (seconds > 0) {
        line_printf("All changes since then would be lost: about %lld s, until %s was last heard.\n", seconds,
                    json_text(plan, "former_location"));
    } else {
        puts("All changes since then would be lost.");
    }
    for (size_t i = 0; i < json_array_size(notes); i++) {
        line_printf("%s.\n", json_string_value(json_array_get(notes, i)));
    }
}

static void print_promotion(const char *name, const json_t *plan)
{
    const json_t *replica = json_object_get(plan, "replica");
    const int snapshots = (int)json_number_value(json_object_get(replica, "missing_snapshots"));
    char taken[CLI_SHORT_TIME_SIZE], age[AGE_SIZE];
    format_time(replica, taken, age);
    line_printf("%s would %s %s, from the replica of %s (%s%s).\n", name,
                json_is_true(json_object_get(plan, "starts")) ? "start on" : "stay stopped and continue on",
                json_text(replica, "location"), taken, age, str_eq(age, "unknown") ? " age" : " ago");
    print_loss(plan);
    if (snapshots > 0) {
        printf("The replica lacks %d snapshot%s.\n", snapshots, snapshots == 1 ? "" : "s");
    }
    const json_t *volumes = json_object_get(replica, "volumes");
    printf("The replica has the root disk");
    for (size_t i = 0; i < json_array_size(volumes); i++) {
        line_printf(", volume %s", json_string_value(json_array_get(volumes, i)));
    }
    line_printf(". Any other local volume stays on %s; \"covey cluster what-if %s\" names those.\n",
                json_text(plan, "former_location"), json_text(plan, "former_location"));
    line_printf("%s keeps its data and local backups as a separate, stopped instance.\n",
                json_text(plan, "former_location"));
}

static json_t *promotion_request(struct cli *cli, const char *name, const char *location, bool dry_run)
{
    return json_pack("{s:s, s:s*, s:b, s:b, s:b}", "instance", name, "location", location, "as_is",
                     cli_switch(cli, "as-is"), "host_is_off", cli_switch(cli, "host-is-off"), "dry_run", dry_run);
}

static int confirm_and_promote(struct cli *cli, struct covey_client *client, const char *name, const char *location,
                               struct error *err)
{
    bool sure = cli_switch(cli, "force-yes");
    if (!sure && cli_ask_bool(cli, "Promote this replica? (yes/no) [default=no]: ", "no", &sure, err) != STATUS_OK) {
        return error_prefix(err, "The question was not answered; --force skips it");
    }
    if (!sure) {
        return error_set(err, STATUS_CANCELLED, "The replica was not promoted");
    }
    if (cli_call_wait(cli, client, "Replicas/PromoteInstanceReplica", promotion_request(cli, name, location, false),
                      NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    cli_say(cli, "Replica of %s promoted\n", name);
    return STATUS_OK;
}

static int promote_instance(struct cli *cli, struct covey_client *client, const char *name, struct error *err)
{
    json_t *operation = NULL;
    if (cli_call(cli, client, "Replicas/PromoteInstanceReplica",
                 promotion_request(cli, name, cli_flag(cli, "target"), true), &operation, err) != STATUS_OK) {
        return (int)err->code;
    }
    const json_t *plan = json_object_get(operation, "metadata");
    const char *location = json_text(json_object_get(plan, "replica"), "location");
    print_promotion(name, plan);
    const int status = cli_switch(cli, "dry-run") ? STATUS_OK : confirm_and_promote(cli, client, name, location, err);
    json_decref(operation);
    return status;
}

int run_replica_promote(struct cli *cli, struct error *err)
{
    return for_each_instance(cli, promote_instance, err);
}
