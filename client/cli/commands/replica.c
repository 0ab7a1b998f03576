/* The replica section of `covey info`. */
#include "client/cli/commands/instance.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"

#include <inttypes.h>

enum { SECONDS_SHOWN_MAX = 2 * 60, MINUTES_SHOWN_MAX = 2 * 60, HOURS_SHOWN_MAX = 2 * 24 };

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

static void print_replicas(const json_t *replicas)
{
    static const char *const headers[] = {"MEMBER", "TAKEN AT", "AGE"};
    struct table table;
    struct buf text = {0};
    json_t *one = NULL;
    size_t index = 0;
    table_init(&table, headers, sizeof headers / sizeof *headers);
    json_array_foreach(replicas, index, one)
    {
        char taken[CLI_SHORT_TIME_SIZE], age[32] = "";
        int64_t taken_ns = 0;
        cli_minute_time(json_text(one, "taken_at"), taken);
        if (time_parse_rfc3339(json_text(one, "taken_at"), &taken_ns) == 0) {
            age_text((time_unix_ns() - taken_ns) / 1000000000, age, sizeof age);
        }
        table_add(&table, json_text(one, "location"), taken, age);
    }
    table_render(&table, &text);
    printf("\nReplicas:\n%s", text.data);
    buf_free(&text);
    table_free(&table);
}

void cli_show_replicas(struct cli *cli, struct covey_client *client, const char *instance)
{
    json_t *list = NULL;
    /* An older server does not have this method. */
    if (cli_call(cli, client, "Replicas/ListInstanceReplicas", json_pack("{s:s}", "instance", instance), &list,
                 ERROR_IGNORED) == STATUS_OK &&
        json_array_size(json_object_get(list, "replicas")) > 0) {
        print_replicas(json_object_get(list, "replicas"));
    }
    json_decref(list);
}
