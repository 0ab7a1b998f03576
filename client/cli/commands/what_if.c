/* `covey cluster what-if`: the forecast for the loss of members. */
#include "client/cli/commands/commands.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/remote.h"

#include <stdlib.h>

static long long json_number(const json_t *object, const char *key)
{
    return json_integer_value(json_object_get(object, key));
}

static int print_forecast(struct cli *cli, const json_t *forecast, struct error *err)
{
    static const char *const headers[] = {"PROJECT", "NAME", "LOCATION", "FAILS OVER TO", "DATA LOSS", "REASON"};
    const json_t *instances = json_object_get(forecast, "instances"), *one = NULL;
    const char *format = cli_flag(cli, "format");
    size_t index = 0;
    if (format == NULL || str_eq(format, "table") || str_eq(format, "compact")) {
        printf("The cluster would %s its quorum: %lld of %lld voters would be left.\n",
               json_is_true(json_object_get(forecast, "quorum")) ? "keep" : "lose",
               json_number(forecast, "voters_left"), json_number(forecast, "voters"));
        if (json_array_size(instances) == 0) {
            printf("No instances would be affected.\n");
            return STATUS_OK;
        }
        size_t down = 0;
        json_array_foreach(instances, index, one)
        {
            down += !json_is_true(json_object_get(one, "fails_over"));
        }
        printf("Of their instances, %zu would fail over and %zu would stay down.\n", json_array_size(instances) - down,
               down);
    }
    struct table table;
    table_init(&table, headers, sizeof headers / sizeof *headers);
    json_array_foreach(instances, index, one)
    {
        char loss[32] = "";
        if (json_is_true(json_object_get(one, "fails_over"))) {
            snprintf(loss, sizeof loss, "%lld s", json_number(one, "data_loss_seconds"));
        }
        table_add(&table, json_text(one, "project"), json_text(one, "name"), json_text(one, "location"),
                  json_text(one, "target"), loss, json_text(one, "reason"));
    }
    const int status = cli_print(cli, &table, forecast, err);
    table_free(&table);
    return status;
}

int run_cluster_what_if(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    struct buf members = {0};
    char *first = NULL;
    if (cli_check_format(cli, err) != STATUS_OK ||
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
    const int status = print_forecast(cli, forecast, err);
    json_decref(forecast);
    return status;
}
