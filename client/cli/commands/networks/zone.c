/* network zone, with its records and their entries. */
#include "client/cli/commands/networks/zone.h"

#include "client/cli/commands/commands.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"

#include "server/model/keys/spelling.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

static const char *const zone_fields[] = {"description", "config", NULL};
static const char *const record_fields[] = {"description", "entries", "config", NULL};

const struct noun noun_network_zones = {.service = "NetworkZones",
                                        .type = "NetworkZone",
                                        .key = "name",
                                        .label = "Network Zone",
                                        .asked = "network zone name",
                                        .keys = "config",
                                        .writable = zone_fields};
const struct noun noun_zone_records = {.service = "NetworkZones",
                                       .type = "NetworkZoneRecord",
                                       .key = "name",
                                       .label = "Network zone record",
                                       .asked = "network zone record name",
                                       .keys = "config",
                                       .writable = record_fields};

int run_zone_list(struct cli *cli, struct error *err)
{
    static const char *const headers[] = {"PROJECT", "NAME", "DESCRIPTION", "USED BY"};
    const size_t first = cli_switch(cli, "all-projects") ? 0 : 1;
    struct covey_client *client = NULL;
    json_t *reply = NULL;
    if (cli_list(cli, "NetworkZones/ListNetworkZones", &client, &reply, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct table table;
    table_init(&table, headers + first, countof(headers) - first);
    const json_t *zones = json_object_get(reply, "zones");
    for (size_t i = 0; i < json_array_size(zones); i++) {
        const json_t *zone = json_array_get(zones, i);
        char *used = xasprintf("%zu", json_array_size(json_object_get(zone, "used_by")));
        const char *const cells[] = {json_text(zone, "project"), json_text(zone, "name"),
                                     json_text(zone, "description"), used};
        table_add_row(&table, cells + first);
        free(used);
    }
    const int status = cli_list_end(cli, &table, zones, err);
    json_decref(reply);
    return status;
}

static char *describe_entries(const json_t *entries)
{
    struct buf text = {0};
    for (size_t i = 0; i < json_array_size(entries); i++) {
        const json_t *entry = json_array_get(entries, i);
        buf_printf(&text, "%s%s %s", i > 0 ? "\n" : "", json_text(entry, "type"), json_text(entry, "value"));
    }
    return buf_take(&text);
}

int run_zone_record_list(struct cli *cli, struct error *err)
{
    static const char *const headers[] = {"NAME", "DESCRIPTION", "ENTRIES"};
    struct covey_client *client = NULL;
    char *zone = NULL;
    json_t *reply = NULL;
    if (cli_check_format(cli, err) != STATUS_OK ||
        noun_resolve(cli, &noun_network_zones, &client, &zone, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = cli_call(cli, client, "NetworkZones/ListNetworkZoneRecords",
                          json_pack("{s:s, s:i}", "zone", zone, "recursion", 1), &reply, err);
    free(zone);
    if (status != STATUS_OK) {
        return status;
    }
    struct table table;
    table_init(&table, headers, countof(headers));
    const json_t *records = json_object_get(reply, "records");
    for (size_t i = 0; i < json_array_size(records); i++) {
        const json_t *record = json_array_get(records, i);
        char *entries = describe_entries(json_object_get(record, "entries"));
        table_add(&table, json_text(record, "name"), json_text(record, "description"), entries);
        free(entries);
    }
    status = cli_list_end(cli, &table, records, err);
    json_decref(reply);
    return status;
}

static int add_entry(struct cli *cli, json_t *record, void *ud, struct error *err)
{
    const char *given = cli_flag(cli, "ttl");
    int64_t ttl = 0;
    if (given != NULL && spelling_seconds(given, 0, INT64_MAX, &ttl) != 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "--ttl must be a number of seconds");
    }
    json_t *entry = json_pack("{s:s, s:I, s:s}", "type", cli->argv[1], "ttl", (json_int_t)ttl, "value", cli->argv[2]);
    return json_array_append_new(json_object_get(record, "entries"), entry) == 0
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT, "The type and the value must be valid UTF-8");
}

static int remove_entry(struct cli *cli, json_t *record, void *ud, struct error *err)
{
    json_t *entries = json_object_get(record, "entries");
    for (size_t i = 0; i < json_array_size(entries); i++) {
        const json_t *entry = json_array_get(entries, i);
        if (str_eq(json_text(entry, "type"), cli->argv[1]) && str_eq(json_text(entry, "value"), cli->argv[2])) {
            json_array_remove(entries, i);
            return STATUS_OK;
        }
    }
    return error_set(err, STATUS_NOT_FOUND, "Couldn't find a matching entry");
}

static int entry_add(struct cli *cli, struct error *err)
{
    return noun_change_first(cli, add_entry, err);
}

static int entry_remove(struct cli *cli, struct error *err)
{
    return noun_change_first(cli, remove_entry, err);
}

int run_zone_record_create(struct cli *cli, struct error *err)
{
    return noun_run_below(cli, &noun_network_zones, "zone", run_given_create, err);
}

int run_zone_record_show(struct cli *cli, struct error *err)
{
    return noun_run_below(cli, &noun_network_zones, "zone", run_noun_show, err);
}

int run_zone_record_get(struct cli *cli, struct error *err)
{
    return noun_run_below(cli, &noun_network_zones, "zone", run_noun_get, err);
}

int run_zone_record_set(struct cli *cli, struct error *err)
{
    return noun_run_below(cli, &noun_network_zones, "zone", run_noun_set, err);
}

int run_zone_record_unset(struct cli *cli, struct error *err)
{
    return noun_run_below(cli, &noun_network_zones, "zone", run_noun_unset, err);
}

int run_zone_record_edit(struct cli *cli, struct error *err)
{
    return noun_run_below(cli, &noun_network_zones, "zone", run_noun_edit, err);
}

int run_zone_record_delete(struct cli *cli, struct error *err)
{
    return noun_run_below(cli, &noun_network_zones, "zone", run_noun_delete, err);
}

int run_zone_entry_add(struct cli *cli, struct error *err)
{
    return noun_run_below(cli, &noun_network_zones, "zone", entry_add, err);
}

int run_zone_entry_remove(struct cli *cli, struct error *err)
{
    return noun_run_below(cli, &noun_network_zones, "zone", entry_remove, err);
}
