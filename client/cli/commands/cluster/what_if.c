/* `covey cluster what-if`: the forecast for the loss of members. */
#include "client/cli/commands/commands.h"
#include "client/cli/core/call.h"
#include "client/cli/core/columns.h"
#include "client/cli/core/output.h"
#include "client/cli/core/remote.h"
#include "client/cli/core/terminal.h"

#include <stdcountof.h>
#include <stdlib.h>

static long long json_number(const json_t *object, const char *key)
{
    return json_integer_value(json_object_get(object, key));
}

static bool fails_over(const json_t *instance)
{
    return json_is_true(json_object_get(instance, "fails_over"));
}

static char *column_project(const json_t *instance)
{
    return xstrdup(json_text(instance, "project"));
}

static char *column_name(const json_t *instance)
{
    return xstrdup(json_text(instance, "name"));
}

static char *column_location(const json_t *instance)
{
    return xstrdup(json_text(instance, "location"));
}

static char *column_target(const json_t *instance)
{
    return xstrdup(json_text(instance, "target"));
}

static char *column_reason(const json_t *instance)
{
    return xstrdup(json_text(instance, "reason"));
}

static char *column_outcome(const json_t *instance)
{
    return xstrdup(fails_over(instance) ? "FAILS OVER" : "STAYS DOWN");
}

static char *column_loss(const json_t *instance)
{
    return fails_over(instance) ? xasprintf("%lld s", json_number(instance, "data_loss_seconds")) : xstrdup("");
}

static const struct column all_columns[] = {
    {'e', "PROJECT", column_project},      {'n', "NAME", column_name},
    {'L', "LOCATION", column_location},    {'o', "OUTCOME", column_outcome},
    {'t', "FAILS OVER TO", column_target}, {'d', "DATA LOSS", column_loss},
    {'r', "REASON", column_reason},
};

static int print_forecast(struct cli *cli, const struct columns *columns, const json_t *forecast, struct error *err)
{
    const json_t *instances = json_object_get(forecast, "instances"), *one = NULL;
    const char *format = cli_flag(cli, "format");
    size_t index = 0;
    if (format == NULL || str_eq(format, "table") || str_eq(format, "compact")) {
        printf("The cluster would %s its quorum: %lld of %lld voters would be left.\n",
               json_is_true(json_object_get(forecast, "quorum")) ? "keep" : "lose",
               json_number(forecast, "voters_left"), json_number(forecast, "voters"));
        if (json_is_true(json_object_get(forecast, "database_lost"))) {
            printf("No remaining member would have a current copy of the database. Keep a backup of it.\n");
        }
        if (*json_text(forecast, "ceph_outage") != '\0') {
            line_printf("Ceph would stop serving: %s.\n", json_text(forecast, "ceph_outage"));
        }
        if (json_array_size(instances) == 0) {
            printf("No instances would be affected.\n");
            return STATUS_OK;
        }
        size_t down = 0;
        json_array_foreach(instances, index, one)
        {
            down += !fails_over(one);
        }
        printf("Of their instances, %zu would fail over and %zu would stay down.\n", json_array_size(instances) - down,
               down);
    }
    const char *headers[COLUMNS_MAX];
    struct table table;
    for (size_t i = 0; i < columns->count; i++) {
        headers[i] = columns->chosen[i]->header;
    }
    table_init(&table, headers, columns->count);
    json_array_foreach(instances, index, one)
    {
        columns_add_row(&table, columns, one);
    }
    const int status = cli_print(cli, &table, forecast, err);
    table_free(&table);
    return status;
}

int run_cluster_what_if(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    struct buf members = {0};
    struct columns columns;
    const char *letters = cli_flag(cli, "columns");
    char *first = NULL;
    if (cli_check_format(cli, err) != STATUS_OK ||
        columns_choose(all_columns, countof(all_columns), letters != NULL ? letters : "enLtdr", &columns, err) !=
            STATUS_OK ||
        cli_resolve(cli, cli->argc > 0 ? cli->argv[0] : NULL, &client, &first, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (int i = 0; i < cli->argc; i++) {
        buf_printf(&members, "%s%s", members.len > 0 ? "," : "", i == 0 ? first : cli->argv[i]);
    }
    json_t *forecast = NULL;
    json_t *request =
        json_pack("{s:s*, s:s*}", "members", members.data, "failure-domain", cli_flag(cli, "failure-domain"));
    free(first);
    buf_free(&members);
    if (cli_call(cli, client, "Forecasts/GetFailureForecast", request, &forecast, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = print_forecast(cli, &columns, forecast, err);
    json_decref(forecast);
    return status;
}
