/* list: the instances as a table. Filters are in filter.c. */
#include "client/cli/core/columns.h"
#include "client/cli/commands/commands.h"
#include "client/cli/commands/mistakes.h"
#include "client/cli/commands/networks/expose.h"
#include "client/cli/commands/states.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/remote.h"
#include "client/cli/core/filter.h"
#include "client/cli/core/tags.h"
#include "proto/core/size.h"
#include "client/cli/core/terminal.h"
#include <stdlib.h>
#include <string.h>

static char *col_name(const json_t *i) { return xstrdup(json_text(i, "name")); }
static char *col_location(const json_t *i) { return xstrdup(json_text(i, "location")); }
static char *col_architecture(const json_t *i) { return xstrdup(json_text(i, "architecture")); }
static char *col_description(const json_t *i) { return xstrdup(json_text(i, "description")); }
static char *col_project(const json_t *i) { return xstrdup(json_text(i, "project")); }
static char *col_exposed(const json_t *i) { return xstrdup(json_text(i, "exposed")); }
static char *minute_of(const json_t *i, const char *key)
{
    char text[CLI_SHORT_TIME_SIZE];
    cli_minute_time(json_text(i, key), text);
    return xstrdup(text);
}
static char *col_created(const json_t *i) { return minute_of(i, "created_at"); }
static char *col_used(const json_t *i) { return minute_of(i, "last_used_at"); }
static char *col_snapshots(const json_t *i) { return xasprintf("%zu", json_array_size(json_object_get(i, "snapshots"))); }

static char *col_type(const json_t *i)
{
    const bool application = str_eq(json_text(json_object_get(i, "config"), "volatile.container.oci"), "true");
    char *type = application ? xstrdup("CONTAINER (APP)") : text_upper(json_text(i, "type"));
    if (json_is_true(json_object_get(i, "ephemeral"))) {
        char *both = xasprintf("%s (EPHEMERAL)", type);
        free(type);
        return both;
    }
    return type;
}

static char *col_pid(const json_t *i)
{
    int64_t pid = json_integer_value(json_object_get(json_object_get(i, "state"), "pid"));
    return pid > 0 ? xasprintf("%lld", (long long)pid) : xstrdup("");
}

static char *join_texts(const json_t *texts, const char *separator)
{
    struct buf text = {0};
    for (size_t i = 0; i < json_array_size(texts); i++)
        buf_printf(&text, "%s%s", i ? separator : "", json_string_value(json_array_get(texts, i)));
    return buf_take(&text);
}

static char *col_profiles(const json_t *i) { return join_texts(json_object_get(i, "profiles"), "\n"); }

static char *col_tags(const json_t *i)
{
    json_auto_t *tags = tags_of_instance(i);
    return join_texts(tags, " ");
}

static int compare_lines(const void *a, const void *b) { return -strcmp(*(char *const *)a, *(char *const *)b); }

/* "10.0.0.9 (eth0)" for each global address, one per line; sorted backwards, as lxc does. */
static char *addresses(const json_t *instance, const char *family)
{
    char *lines[256];
    size_t count = 0, index;
    const char *name;
    json_t *nic;
    const json_t *address;
    json_object_foreach(json_object_get(json_object_get(instance, "state"), "network"), name, nic)
    {
        if (strcmp(json_text(nic, "type"), "loopback") == 0)
            continue;
        json_array_foreach(json_object_get(nic, "addresses"), index, address)
        {
            const char *scope = json_text(address, "scope");
            if (strcmp(scope, "link") == 0 || strcmp(scope, "local") == 0 || strcmp(json_text(address, "family"), family) != 0)
                continue;
            if (count < sizeof(lines) / sizeof(*lines) - 1)
                lines[count++] = xasprintf("%s (%s)", json_text(address, "address"), name);
            else if (count == sizeof(lines) / sizeof(*lines) - 1)
                lines[count++] = xstrdup("...");
        }
    }
    qsort(lines, count, sizeof(*lines), compare_lines);
    struct buf text = {0};
    for (size_t i = 0; i < count; i++) {
        buf_printf(&text, "%s%s", i ? "\n" : "", lines[i]);
        free(lines[i]);
    }
    return buf_take(&text);
}

static char *col_ipv4(const json_t *i) { return addresses(i, "inet"); }
static char *col_ipv6(const json_t *i) { return addresses(i, "inet6"); }

static const char *base_image(const json_t *i) { return json_text(json_object_get(i, "config"), "volatile.base_image"); }
static char *col_image(const json_t *i) { return xasprintf("%.12s", base_image(i)); }
static char *col_full_image(const json_t *i) { return xstrdup(base_image(i)); }

/* The name of the root disk; "" if there is none. */
static const char *root_disk(const json_t *instance)
{
    const char *name;
    json_t *device;
    json_object_foreach(json_object_get(instance, "expanded_devices"), name, device)
    {
        if (str_eq(json_text(device, "type"), "disk") && str_eq(json_text(device, "path"), "/"))
            return name;
    }
    return "";
}

static char *col_pool(const json_t *i) { return xstrdup(json_text(json_object_get(json_object_get(i, "expanded_devices"), root_disk(i)), "pool")); }
static const json_t *state_of(const json_t *i, const char *part) { return json_object_get(json_object_get(i, "state"), part); }
static double usage_of(const json_t *resource) { return json_number_value(json_object_get(resource, "usage")); }
static char *bytes_used(const json_t *resource) { return usage_of(resource) > 0 ? cli_bytes(usage_of(resource)) : xstrdup(""); }
static char *col_disk(const json_t *i) { return bytes_used(json_object_get(state_of(i, "disk"), root_disk(i))); }
static char *col_memory(const json_t *i) { return bytes_used(state_of(i, "memory")); }

static char *col_memory_share(const json_t *i)
{
    int64_t limit = 0;
    const double used = usage_of(state_of(i, "memory"));
    if (used <= 0 || size_parse(json_text(json_object_get(i, "expanded_config"), "limits.memory"), &limit) || limit == 0)
        return xstrdup("");
    return xasprintf("%.1f%%", 100 * used / (double)limit);
}

static char *col_cpu(const json_t *i)
{
    const long long used_ns = json_integer_value(json_object_get(state_of(i, "cpu"), "usage"));
    return used_ns > 0 ? xasprintf("%llds", used_ns / 1000000000) : xstrdup("");
}

static char *col_processes(const json_t *i)
{
    return json_integer_value(state_of(i, "pid")) > 0 ? xasprintf("%lld", (long long)json_integer_value(state_of(i, "processes"))) : xstrdup("");
}

static const struct column columns[] = {
    {'n', "NAME", col_name, false},
    {'s', "STATE", instance_state_text, false},
    {'4', "IPV4", col_ipv4, true},
    {'6', "IPV6", col_ipv6, true},
    {'t', "TYPE", col_type, false},
    {'S', "SNAPSHOTS", col_snapshots, true},
    {'L', "LOCATION", col_location, false},
    {'a', "ARCHITECTURE", col_architecture, false},
    {'c', "CREATED AT", col_created, false},
    {'d', "DESCRIPTION", col_description, false},
    {'e', "PROJECT", col_project, false},
    {'l', "LAST USED AT", col_used, false},
    {'p', "PID", col_pid, true},
    {'P', "PROFILES", col_profiles, false},
    {'b', "STORAGE POOL", col_pool, false},
    {'f', "BASE IMAGE", col_image, false},
    {'F', "BASE IMAGE", col_full_image, false},
    {'D', "DISK USAGE", col_disk, true},
    {'m', "MEMORY USAGE", col_memory, true},
    {'M', "MEMORY USAGE%", col_memory_share, true},
    {'N', "PROCESSES", col_processes, true},
    {'u', "CPU USAGE", col_cpu, true},
    {'T', "TAGS", col_tags, false},
    {'E', "EXPOSED", col_exposed, false},
};

static const struct column *column_of(char letter)
{
    const struct column *column = columns;
    while (column->letter != letter)
        column++;
    return column;
}

/* Whether the table is the default one for people, which gets further columns if they have something to show. */
static bool takes_more_columns(struct cli *cli)
{
    const char *format = cli_flag(cli, "format");
    return !cli_is_stock(cli) && !cli_flag(cli, "columns") && !cli_switch(cli, "fast") && !str_prefix(format ? format : "", "csv");
}

static void add_tags(struct cli *cli, struct columns *chosen, const json_t *instances)
{
    for (size_t i = 0; i < json_array_size(instances) && takes_more_columns(cli); i++) {
        json_auto_t *tags = tags_of_instance(json_array_get(instances, i));
        if (json_array_size(tags) > 0) {
            chosen->chosen[chosen->count++] = column_of('T');
            return;
        }
    }
}

/* Fills the column of exposed ports. The default table gets that column if it has such an instance. */
static int add_exposed(struct cli *cli, struct covey_client *client, struct columns *chosen, json_t *instances, struct error *err)
{
    const struct column *exposed = column_of('E');
    const char *format = cli_flag(cli, "format");
    bool any = false;
    if (str_eq(format, "json") || str_eq(format, "yaml") || !json_array_size(instances))
        return STATUS_OK;
    for (size_t i = 0; i < chosen->count; i++)
        if (chosen->chosen[i] == exposed)
            return cli_mark_exposed(cli, client, instances, &any, err);
    if (!takes_more_columns(cli))
        return STATUS_OK;
    struct error why = ERROR_INIT;
    if (cli_mark_exposed(cli, client, instances, &any, &why) != STATUS_OK)
        line_fprintf(stderr, "Warning: The exposed ports are unknown: %s\n", why.text);
    if (any)
        chosen->chosen[chosen->count++] = exposed;
    return STATUS_OK;
}

static int default_columns(struct cli *cli, struct covey_client *client, char out[32], struct error *err)
{
    bool clustered;
    int status = cli_clustered(cli, client, &clustered, err);
    snprintf(out, 32, "%s%s", cli_switch(cli, "all-projects") ? "e" : "", cli_switch(cli, "fast") ? "nsacPt" : clustered ? "ns46tSL" : "ns46tS");
    return status;
}

int run_list(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    const bool colon = cli->argc && cli->argv[0][strcspn(cli->argv[0], ":=")] == ':'; /* not one in a filter's value */
    char *rest = NULL;
    if (cli_switch(cli, "fast") && cli_flag(cli, "columns"))
        return error_set(err, STATUS_INVALID_ARGUMENT, "Can't specify --fast with --columns");
    if (cli_switch(cli, "all-projects") && cli_flag(cli, "project"))
        return error_set(err, STATUS_INVALID_ARGUMENT, "Can't specify --project with --all-projects");
    int status = cli_check_format(cli, err);
    if (!status)
        status = cli_resolve(cli, colon ? cli->argv[0] : NULL, &client, colon ? &rest : NULL, err);
    if (!status && colon) /* "remote:" or "remote:filter"; the empty beginning matches every name */
        cli->argv[0] = rest;
    char letters[32];
    struct columns chosen = {.count = 0};
    if (!status && !cli_flag(cli, "columns"))
        status = default_columns(cli, client, letters, err);
    if (!status)
        status = columns_choose_with_keys(columns, sizeof(columns) / sizeof(*columns), cli_flag(cli, "columns") ? cli_flag(cli, "columns") : letters, &chosen, err);
    const char *format = cli_flag(cli, "format");
    bool full = str_eq(format, "json") || str_eq(format, "yaml") || filters_need_state(cli->argv, cli->argc);
    for (size_t i = 0; i < chosen.count; i++)
        full = full || (chosen.chosen[i] && chosen.chosen[i]->state);
    json_t *reply = NULL, *raw = json_array(), *instance;
    if (!status)
        status = cli_call(cli, client, "Instances/ListInstances", json_pack("{s:i}", "recursion", full ? 2 : 1), &reply, err);
    size_t index;
    const char *unknown = NULL; /* a member whose instances might match */
    json_array_foreach(json_object_get(reply, "instances"), index, instance)
    {
        if (filters_match_instance(instance, cli->argv, cli->argc))
            json_array_append(raw, instance);
        else if (filters_may_match_unknown(instance, cli->argv, cli->argc))
            unknown = json_text(instance, "location");
    }
    if (!json_array_size(raw))
        mistake_warn_of_filters(cli, json_object_get(reply, "instances"));
    if (!status)
        status = add_exposed(cli, client, &chosen, raw, err);
    if (!status)
        add_tags(cli, &chosen, raw);
    if (!status)
        status = columns_print(cli, &chosen, raw, err);
    if (!status && unknown != NULL)
        status = error_set(err, STATUS_FAILED_PRECONDITION, "The list may be incomplete, because the state of the instances on %s is unknown", unknown);
    json_decref(raw);
    json_decref(reply);
    free(rest);
    return status;
}
