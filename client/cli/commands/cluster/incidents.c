/* `covey doctor`: has the members run their checks, and prints each incident with its advice. */
#include "incidents.h"

#include "client/cli/commands/commands.h"
#include "client/cli/core/call.h"
#include "client/cli/core/manual.h"
#include "client/cli/core/output.h"
#include "client/cli/core/remote.h"
#include "client/cli/core/terminal.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

enum { AFFECTED_SHOWN = 8, SUGGESTION_MS = 2000 };

int report_check_format(const struct cli *cli, bool *is_data, struct error *err)
{
    const char *format = cli_flag(cli, "format");
    *is_data = str_eq(format, "json") || str_eq(format, "yaml");
    if (format != NULL && !*is_data && !str_eq(format, "table")) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid format \"%s\": use table, json or yaml", format);
    }
    return STATUS_OK;
}

static const char *describe_need(const json_t *incident)
{
    if (json_is_true(json_object_get(incident, "acknowledged"))) {
        return "acknowledged";
    }
    return json_is_true(json_object_get(incident, "needs_action")) ? "needs your action" : "no action needed";
}

static void print_heading(const json_t *incident, bool planned)
{
    const char *label = planned ? "planned" : json_text(incident, "severity");
    char since[CLI_SHORT_TIME_SIZE];
    cli_utc_time(json_text(incident, "began_at"), since);
    line_printf("%c%s: %s (%s%s%s%s)\n", toupper((unsigned char)*label), *label != '\0' ? label + 1 : "",
                json_text(incident, "title"), *since != '\0' ? "since " : "", since, *since != '\0' ? "; " : "",
                describe_need(incident));
}

static void print_facts(const json_t *incident, const char *key, const char *label)
{
    const json_t *fact = NULL;
    size_t index = 0;
    json_array_foreach(json_object_get(incident, key), index, fact)
    {
        line_printf("  %s: %s\n", label, json_text(fact, "text"));
    }
}

static void print_step(const json_t *step)
{
    line_printf("  %s: %s\n", json_is_true(json_object_get(step, "destructive")) ? "Last resort" : "Fix",
                json_text(step, "text"));
}

static void print_steps(const json_t *incident)
{
    const json_t *steps = json_object_get(incident, "steps");
    for (size_t i = 0; i < json_array_size(steps); i++) {
        print_step(json_array_get(steps, i));
    }
}

/* The line of a fault begins with its check in brackets, which scripts search for. */
static void print_details(const json_t *incident, bool has_effects)
{
    const json_t *one = NULL, *effects = has_effects ? json_object_get(incident, "effects") : NULL;
    size_t index = 0;
    json_array_foreach(json_object_get(incident, "failed"), index, one)
    {
        line_printf("[%s] %s\n", json_text(one, "check"), json_text(one, "text"));
    }
    print_facts(incident, "lost", "Lost");
    print_facts(incident, "done", "Done");
    json_array_foreach(effects, index, one)
    {
        line_printf("  Effect: [%s] %s\n", json_text(one, "check"), json_text(one, "text"));
    }
    json_array_foreach(json_object_get(incident, "next"), index, one)
    {
        line_printf("  Next: %s\n", json_string_value(one));
    }
    print_steps(incident);
}

/* The kinds of the effects are in brackets too, so that a script finds every kind in both forms. */
static void print_affected(const json_t *incident)
{
    const json_t *names = json_object_get(incident, "affected"), *effects = json_object_get(incident, "effects");
    const size_t count = json_array_size(names), shown = count <= AFFECTED_SHOWN ? count : AFFECTED_SHOWN - 1;
    struct buf line = {0};
    for (size_t i = 0; i < shown; i++) {
        buf_printf(&line, "%s %s", i > 0 ? "," : "", json_string_value(json_array_get(names, i)));
    }
    if (shown < count) {
        buf_printf(&line, " and %zu more", count - shown);
    }
    for (size_t i = 0; i < json_array_size(effects); i++) {
        const char *check = json_text(json_array_get(effects, i), "check");
        if (i == 0 || !str_eq(check, json_text(json_array_get(effects, i - 1), "check"))) {
            buf_printf(&line, " [%s]", check);
        }
    }
    if (line.len > 0) {
        line_printf("  %s:%s\n", count > 0 ? "Affects" : "Effects", line.data);
    }
    buf_free(&line);
}

static size_t count_of(const json_t *incident, const char *key)
{
    return json_array_size(json_object_get(incident, key));
}

/* Returns whether anything is left out. */
static bool print_briefly(const json_t *incident)
{
    const json_t *step = json_array_get(json_object_get(incident, "steps"), 0);
    const json_t *lost = json_array_get(json_object_get(incident, "lost"), 0);
    const char *next = json_string_value(json_array_get(json_object_get(incident, "next"), 0));
    const char *failed = json_text(json_array_get(json_object_get(incident, "failed"), 0), "text");
    const char *summary = json_text(incident, "summary");
    line_printf("[%s] %s\n", json_text(incident, "check"), summary);
    if (lost != NULL) {
        line_printf("  Lost: %s%s\n", json_text(lost, "text"), count_of(incident, "lost") > 1 ? " (and more)" : "");
    }
    print_affected(incident);
    if (step != NULL) {
        print_step(step);
    } else if (next != NULL) {
        line_printf("  Next: %s\n", next);
    }
    return !str_eq(summary, failed) || count_of(incident, "failed") > 1 || count_of(incident, "lost") > 1 ||
           count_of(incident, "done") + count_of(incident, "effects") > 0 ||
           count_of(incident, "steps") + count_of(incident, "next") > 1;
}

/* Without a quorum, the stopped instances and the way out must not be a flag away. */
static bool is_outage(const json_t *incident)
{
    return str_eq(json_text(incident, "check"), "quorum") &&
           json_integer_value(json_object_get(json_array_get(json_object_get(incident, "problems"), 0), "escalation")) >
               0;
}

void incident_print(struct incident_printer *printer, const json_t *incident, bool planned)
{
    print_heading(incident, planned);
    if (printer->has_details || is_outage(incident) || str_empty(json_text(incident, "summary"))) {
        print_details(incident, !(printer->omits_outage && is_outage(incident)));
    } else if (print_briefly(incident)) {
        printer->has_left_out = true;
    }
    char *manual = cli_manual_location(printer->cli, printer->client, json_text(incident, "manual"));
    if (manual != NULL) {
        line_printf("  Manual: %s\n", manual);
    }
    free(manual);
}

static void offer_acknowledgement(const struct cli *cli, const json_t *incident)
{
    if (count_of(incident, "warnings") > 0 && !json_is_true(json_object_get(incident, "acknowledged"))) {
        line_printf("  Acknowledge: covey doctor %s%s--acknowledge %s\n", cli->argc > 0 ? cli->argv[0] : "",
                    cli->argc > 0 ? " " : "", json_text(incident, "id"));
    }
}

int doctor_report(struct cli *cli, struct covey_client *client, bool has_details, struct error *err)
{
    struct incident_printer printer = {cli, client, has_details};
    json_t *report = NULL;
    bool is_data = false;
    if (report_check_format(cli, &is_data, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (cli_call(cli, client, "Overview/GetIncidentReport", json_object(), &report, err) != STATUS_OK) {
        return (int)err->code;
    }
    const json_t *incidents = json_object_get(report, "incidents"), *planned = json_object_get(report, "planned");
    const size_t serious = json_array_size(incidents), count = serious + json_array_size(planned);
    int status = STATUS_OK;
    if (is_data) {
        status = cli_print(cli, NULL, report, err);
    } else if (count == 0) {
        cli_say(cli, "No problems found\n");
    }
    for (size_t i = 0; i < count && !is_data; i++) {
        fputs(i > 0 ? "\n" : "", stdout);
        incident_print(&printer, i < serious ? json_array_get(incidents, i) : json_array_get(planned, i - serious),
                       i >= serious);
        offer_acknowledgement(cli, json_array_get(incidents, i));
    }
    if (printer.has_left_out) {
        printf("\nAdd --details for all effects and steps.\n");
    }
    size_t closed = 0;
    for (size_t i = 0; i < count; i++) {
        closed += json_is_true(json_object_get(
            i < serious ? json_array_get(incidents, i) : json_array_get(planned, i - serious), "closed"));
    }
    cli->exit_code = count > closed;
    json_decref(report);
    return status;
}

int report_connect(struct cli *cli, struct covey_client **client, struct error *err)
{
    const char *argument = cli->argc > 0 ? cli->argv[0] : NULL;
    const char *colon = argument != NULL ? strchr(argument, ':') : NULL;
    if (argument != NULL && (colon == NULL || colon[1] != '\0')) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "This command is about the whole cluster, and takes only a remote that ends with a colon. For "
                         "one instance, run \"covey info %s\"",
                         argument);
    }
    return cli_resolve(cli, argument, client, NULL, err);
}

static bool ask_briefly(struct covey_client *client, const char *method, json_t *request, json_t **response)
{
    const struct covey_options options = {.timeout_ms = SUGGESTION_MS};
    return client_call_options(client, method, request, response, NULL, &options, ERROR_IGNORED) == STATUS_OK;
}

/* False also if a member cannot tell, or the client may not ask. */
static bool can_encrypt_between(struct covey_client *client, const json_t *members)
{
    bool can = json_array_size(members) > 1;
    for (size_t i = 0; can && i < json_array_size(members); i++) {
        json_t *request = json_pack("{s:O, s:b}", "target", json_array_get(members, i), "esp", true);
        can = ask_briefly(client, "covey.internal.v1.OverlayAgent/ProbeTunnel", request, NULL);
    }
    return can;
}

/* This is no incident: the overlay works as it was set up, and the step changes the MTU of running instances. */
static void offer_encryption(struct cli *cli, struct covey_client *client)
{
    json_auto_t *list = NULL;
    if (cli->quiet || !ask_briefly(client, "Networks/ListNetworks", json_pack("{s:i}", "recursion", 1), &list)) {
        return;
    }
    const json_t *networks = json_object_get(list, "networks");
    bool is_possible = false;
    for (size_t i = 0; i < json_array_size(networks); i++) {
        const json_t *network = json_array_get(networks, i), *config = json_object_get(network, "config");
        if (!str_eq(json_text(config, "bridge.mode"), "overlay") || *json_text(config, "overlay.encryption") != '\0') {
            continue;
        }
        is_possible = is_possible || can_encrypt_between(client, json_object_get(network, "locations"));
        if (!is_possible) {
            return;
        }
        fflush(stdout);
        fprintf(
            stderr,
            "\nSuggestion: The overlay %s is not encrypted, so any computer in the hosts' network can read and\n"
            "forge its packets. Let firewalls pass ESP (IP protocol 50) between the members, and run\n"
            "  covey network set %s overlay.encryption=true\n"
            "That lowers the MTU by 50 bytes, so restart the instances afterwards. To decline, set the key to false.\n",
            json_text(network, "name"), json_text(network, "name"));
    }
}

static int acknowledge(struct cli *cli, struct covey_client *client, const char *id, struct error *err)
{
    if (cli_flag(cli, "format") != NULL || cli_switch(cli, "details")) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "--acknowledge prints no report, so omit --format and --details");
    }
    if (cli_call(cli, client, "Overview/AcknowledgeIncident", json_pack("{s:s}", "id", id), NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    cli_say(cli, "The incident is acknowledged\n");
    return STATUS_OK;
}

int run_doctor(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    if (report_connect(cli, &client, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (cli_flag(cli, "acknowledge") != NULL) {
        return acknowledge(cli, client, cli_flag(cli, "acknowledge"), err);
    }
    const int status = doctor_report(cli, client, cli_switch(cli, "details"), err);
    bool is_data = false;
    if (status == STATUS_OK && report_check_format(cli, &is_data, err) == STATUS_OK && !is_data) {
        offer_encryption(cli, client);
    }
    return status;
}
