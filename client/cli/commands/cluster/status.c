/* `covey status`: the cluster on one screen. A long list ends with the number of entries that it leaves out. */
#include "client/cli/commands/commands.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/terminal.h"
#include "incidents.h"
#include "server/model/storage/pool_fill.h"

#include <stdlib.h>
#include <string.h>

enum {
    EXIT_INCIDENT = 2,
    EXIT_NO_LEADER = 3,
    MEMBERS_SHOWN = 10, /* in a larger cluster, only those that are not online */
    LINES_SHOWN = 5,
    NAMES_SHOWN = 5,
    LABEL_COLUMNS = 13,
    BYTES_PER_GIB = 1 << 30,
};

static double number_of(const json_t *object, const char *key)
{
    return json_number_value(json_object_get(object, key));
}

static bool is_set(const json_t *object, const char *key)
{
    return json_is_true(json_object_get(object, key));
}

static void print_label(const char *label)
{
    line_printf("%-*s", LABEL_COLUMNS, label);
}

static void print_usage(double used_bytes, double total_bytes)
{
    printf("%.1f of %.1f GiB (%u%%)", used_bytes / BYTES_PER_GIB, total_bytes / BYTES_PER_GIB,
           pool_fill_percent((uint64_t)used_bytes, (uint64_t)total_bytes));
}

/* ---- the verdict and the incidents ---- */

static void print_verdict(const json_t *status)
{
    static const struct {
        const char *health, *text;
    } verdicts[] = {{"healthy", "is healthy"},
                    {"recovering", "is recovering, and needs no action"},
                    {"attention", "needs your attention"},
                    {"no-leader", "can change nothing at the moment"},
                    {"", "answers"}};
    size_t at = 0;
    while (*verdicts[at].health != '\0' && !str_eq(verdicts[at].health, json_text(status, "health"))) {
        at++;
    }
    const bool is_incomplete = *json_text(status, "incomplete") != '\0';
    const char *text = verdicts[at].text;
    if (str_eq(verdicts[at].health, "healthy") && json_array_size(json_object_get(status, "incidents")) > 0) {
        text = "has only acknowledged incidents";
    } else if (str_eq(verdicts[at].health, "healthy") && is_incomplete) {
        text = "reports no incident";
    }
    line_printf("The %s %s.\n", is_set(status, "clustered") ? "cluster" : "server", text);
    if (is_incomplete) {
        line_printf("%s\n", json_text(status, "incomplete"));
    }
}

static void print_incidents(const json_t *status, struct incident_printer *printer)
{
    const json_t *incidents = json_object_get(status, "incidents"), *planned = json_object_get(status, "planned");
    const size_t serious = json_array_size(incidents), count = serious + json_array_size(planned);
    const size_t shown = count < LINES_SHOWN || printer->has_details ? count : LINES_SHOWN;
    for (size_t i = 0; i < shown; i++) {
        fputs("\n", stdout);
        incident_print(printer, i < serious ? json_array_get(incidents, i) : json_array_get(planned, i - serious),
                       i >= serious);
    }
    if (count > shown) {
        printf("%zu more are not shown.\n", count - shown);
    }
    if (count > shown || printer->has_left_out) {
        printf("Add --details for all effects and steps.\n");
    }
}

static void print_outage(const json_t *status)
{
    const json_t *effects = json_object_get(status, "outage");
    for (size_t i = 0; i < json_array_size(effects); i++) {
        fputs(i == 0 ? "\n" : "", stdout);
        line_printf("%s\n", json_text(json_array_get(effects, i), "text"));
    }
    if (json_array_size(effects) > 0 && is_set(status, "restricted")) {
        printf("An administrator must restore the quorum.\n");
    }
}

/* ---- members and capacity ---- */

static void print_member(const json_t *status, const json_t *member, int width)
{
    const char *name = json_text(member, "name");
    const char *role = str_eq(name, json_text(status, "leader")) ? "leader" : is_set(member, "voter") ? "voter" : "-";
    char *state = text_upper(json_text(member, "state"));
    line_printf("%-*s  %-9s  %-6s  ", width, name, state, is_set(status, "clustered") ? role : "-");
    free(state);
    if (number_of(member, "cpus") == 0) {
        printf("%7s  %4s  %5s  -\n", "-", "-", "-");
        return;
    }
    printf("%7.0f  %4.0f  %5.1f  ", number_of(member, "running_instances"), number_of(member, "cpus"),
           number_of(member, "load"));
    print_usage(number_of(member, "memory_used_bytes"), number_of(member, "memory_total_bytes"));
    printf("\n");
}

static void print_members(const json_t *status)
{
    const json_t *members = json_object_get(status, "members"), *member = NULL;
    double cpus = 0, memory_used = 0, memory_total = 0;
    int width = (int)strlen("MEMBER");
    size_t index = 0, omitted = 0;
    json_array_foreach(members, index, member)
    {
        const int length = (int)strlen(json_text(member, "name"));
        width = length > width ? length : width;
    }
    printf("\n%-*s  %-9s  %-6s  %7s  %4s  %5s  %s\n", width, "MEMBER", "STATE", "ROLE", "RUNNING", "CPUS", "LOAD",
           "MEMORY");
    json_array_foreach(members, index, member)
    {
        cpus += number_of(member, "cpus");
        memory_used += number_of(member, "memory_used_bytes");
        memory_total += number_of(member, "memory_total_bytes");
        if (json_array_size(members) <= MEMBERS_SHOWN || !str_eq(json_text(member, "state"), "online")) {
            print_member(status, member, width);
        } else {
            omitted++;
        }
    }
    if (omitted > 0) {
        printf("%zu members are online; \"%s\" shows them.\n", omitted,
               *json_text(status, "leader") != '\0' ? "covey cluster list" : "covey status --format yaml");
    }
    printf("\n");
    print_label("Capacity:");
    printf("%.0f CPUs; memory in use: ", cpus);
    print_usage(memory_used, memory_total);
    printf("\n");
}

static double share_used(const json_t *pool)
{
    return number_of(pool, "total_bytes") > 0 ? number_of(pool, "used_bytes") / number_of(pool, "total_bytes") : 0;
}

/* For the member on which the pool will be full first. */
static void print_forecast(const json_t *pools, size_t first, size_t end)
{
    const json_t *soonest = NULL;
    for (size_t i = first; i < end; i++) {
        const double seconds = number_of(json_array_get(pools, i), "full_in_seconds");
        if (seconds > 0 && (soonest == NULL || seconds < number_of(soonest, "full_in_seconds"))) {
            soonest = json_array_get(pools, i);
        }
    }
    if (soonest != NULL) {
        struct arena arena;
        arena_init(&arena);
        line_printf(", full in %s%s%s", pool_fill_time_text((int64_t)number_of(soonest, "full_in_seconds"), &arena),
                    end - first > 1 ? " on " : "", end - first > 1 ? json_text(soonest, "location") : "");
        arena_clear(&arena);
    }
}

/* One line for each pool. Its entries are adjacent. */
static void print_pools(const json_t *pools)
{
    const size_t count = json_array_size(pools);
    for (size_t first = 0, end = 0; first < count; first = end) {
        const json_t *fullest = json_array_get(pools, first);
        const char *name = json_text(fullest, "name");
        double used = 0, total = 0;
        for (; end < count && str_eq(json_text(json_array_get(pools, end), "name"), name); end++) {
            const json_t *one = json_array_get(pools, end);
            used += number_of(one, "used_bytes");
            total += number_of(one, "total_bytes");
            fullest = share_used(one) > share_used(fullest) ? one : fullest;
        }
        print_label(first == 0 ? "Storage:" : "");
        line_printf("%s: ", name);
        print_usage(used, total);
        if (end - first > 1) {
            line_printf(", at most %u%% (%s)",
                        pool_fill_percent((uint64_t)number_of(fullest, "used_bytes"),
                                          (uint64_t)number_of(fullest, "total_bytes")),
                        json_text(fullest, "location"));
        }
        print_forecast(pools, first, end);
        printf("\n");
    }
}

static void print_unchecked_pools(const json_t *status)
{
    const json_t *pools = json_object_get(status, "unchecked_pools");
    const size_t count = json_array_size(pools);
    for (size_t i = 0; i < count && i < LINES_SHOWN; i++) {
        const json_t *one = json_array_get(pools, i);
        const char *location = is_set(status, "clustered") ? json_text(one, "location") : "";
        print_label(i == 0 ? "Not checked:" : "");
        line_printf("pool %s%s%s: %s\n", json_text(one, "name"), *location != '\0' ? " on " : "", location,
                    json_text(one, "reason"));
    }
    if (count > LINES_SHOWN) {
        print_label("");
        printf("and %zu more pools\n", count - LINES_SHOWN);
    }
}

/* ---- instances, addresses and alerts ---- */

/* The list has texts, or the names of instances. */
static void print_names(const json_t *list)
{
    const size_t count = json_array_size(list);
    for (size_t i = 0; i < count && i < NAMES_SHOWN; i++) {
        const json_t *one = json_array_get(list, i);
        const char *project = json_is_string(one) ? "default" : json_text(one, "project");
        const bool is_default = str_eq(project, "default");
        line_printf("%s%s%s%s", i > 0 ? ", " : "", is_default ? "" : project, is_default ? "" : "/",
                    json_is_string(one) ? json_string_value(one) : json_text(one, "name"));
    }
    if (count > NAMES_SHOWN) {
        printf(" and %zu more", count - NAMES_SHOWN);
    }
}

/* The server counts the instances of a silent member by that member's last report. */
static double count_unknown(const json_t *members)
{
    double count = 0;
    for (size_t i = 0; i < json_array_size(members); i++) {
        const json_t *member = json_array_get(members, i);
        count += str_eq(json_text(member, "state"), "silent") ? number_of(member, "running_instances") : 0;
    }
    return count;
}

static bool is_offline(const json_t *members, const char *name)
{
    for (size_t i = 0; i < json_array_size(members); i++) {
        const json_t *member = json_array_get(members, i);
        if (str_eq(json_text(member, "name"), name)) {
            return str_eq(json_text(member, "state"), "offline");
        }
    }
    return false;
}

/* The instances of an offline member may still be running, and `covey list` shows them as offline too. */
static void print_down(const json_t *instances, const json_t *members)
{
    json_auto_t *offline = json_array();
    json_auto_t *stopped = json_array();
    for (size_t i = 0; i < json_array_size(instances); i++) {
        json_t *one = json_array_get(instances, i);
        json_array_append(is_offline(members, json_text(one, "location")) ? offline : stopped, one);
    }
    if (json_array_size(offline) > 0) {
        print_label("Offline:");
        print_names(offline);
        printf(" (their member does not answer)\n");
    }
    if (json_array_size(stopped) > 0) {
        print_label("Down:");
        print_names(stopped);
        printf("\n");
    }
}

static void print_instances(const json_t *instances, const json_t *members)
{
    const double unknown = count_unknown(members);
    const json_t *down = json_object_get(instances, "down"), *unprotected = json_object_get(instances, "unprotected");
    print_label("Instances:");
    printf("%.0f of %.0f running", number_of(instances, "running") - unknown, number_of(instances, "total"));
    if (unknown > 0) {
        printf(", %.0f unknown (on a silent member)", unknown);
    }
    printf("\n");
    print_down(down, members);
    if (json_array_size(unprotected) > 0) {
        print_label("Unprotected:");
        print_names(unprotected);
        printf(" (see \"covey protect\")\n");
    }
}

static void print_address(const json_t *address)
{
    const json_t *ports = json_object_get(address, "ports"), *targets = json_object_get(address, "targets");
    line_printf("%s%s", json_text(address, "listen_address"), json_array_size(ports) > 0 ? " " : "");
    print_names(ports);
    printf("%s", json_array_size(targets) > 0 ? " to " : " (no target)");
    print_names(targets);
    printf("\n");
}

static void print_proxy_port(const json_t *port)
{
    const char *location = json_text(port, "location"), *project = json_text(port, "project");
    const bool is_default = str_eq(project, "default");
    line_printf("%s %s/%s%s%s to %s%s%s\n", json_text(port, "listen_address"), json_text(port, "listen_port"),
                json_text(port, "protocol"), *location != '\0' ? " on " : "", location, is_default ? "" : project,
                is_default ? "" : "/", json_text(port, "instance"));
}

static void print_addresses(const json_t *status)
{
    const json_t *addresses = json_object_get(status, "addresses"), *proxies = json_object_get(status, "proxy_ports");
    const size_t listeners = json_array_size(addresses), count = listeners + json_array_size(proxies);
    for (size_t i = 0; i < count && i < LINES_SHOWN; i++) {
        print_label(i == 0 ? "Exposed:" : "");
        if (i < listeners) {
            print_address(json_array_get(addresses, i));
        } else {
            print_proxy_port(json_array_get(proxies, i - listeners));
        }
    }
    if (count == 0) {
        print_label("Exposed:");
        printf("no addresses\n");
    } else if (count > LINES_SHOWN) {
        print_label("");
        printf("and %zu more addresses (see \"covey list --all-projects\")\n", count - LINES_SHOWN);
    }
}

static void print_alerts(const json_t *status)
{
    const json_t *receivers = json_object_get(status, "receivers"), *one = NULL;
    size_t index = 0;
    print_label("Alerts:");
    if (!is_set(status, "alerts_work")) {
        printf("nobody would be alerted%s", json_array_size(receivers) > 0 ? ": " : " (see \"covey alert add\")");
    }
    json_array_foreach(receivers, index, one)
    {
        line_printf("%s%s (%s%s)", index > 0 ? ", " : "", json_text(one, "name"), json_text(one, "type"),
                    *json_text(one, "problem") != '\0' ? ", failing" : "");
    }
    printf("\n");
}

static void print_kernels(const json_t *status)
{
    const json_t *members = json_object_get(status, "members");
    size_t count = 0;
    for (size_t i = 0; i < json_array_size(members); i++) {
        const json_t *member = json_array_get(members, i);
        if (*json_text(member, "newer_kernel") != '\0' && count++ < NAMES_SHOWN) {
            line_printf("%s%s (%s)", count == 1 ? "A newer kernel waits for a reboot on " : ", ",
                        json_text(member, "name"), json_text(member, "newer_kernel"));
        }
    }
    if (count > NAMES_SHOWN) {
        printf(" and %zu more", count - NAMES_SHOWN);
    }
    if (count > 0) {
        printf("%s.\n", is_set(status, "clustered") ? "; see \"covey cluster reboot\"" : "");
    }
}

static void print_status(const json_t *status, struct incident_printer *printer)
{
    const json_t *instances = json_object_get(status, "instances");
    print_verdict(status);
    print_incidents(status, printer);
    print_outage(status);
    print_members(status);
    print_pools(json_object_get(status, "pools"));
    print_unchecked_pools(status);
    if (json_is_object(instances)) {
        print_instances(instances, json_object_get(status, "members"));
        print_addresses(status);
    }
    if (is_set(status, "restricted")) {
        printf("\nThis shows only your projects. Incidents and alerts need the role viewer on the server.\n");
    } else {
        print_alerts(status);
        print_kernels(status);
    }
}

static int exit_code_of(const char *health)
{
    if (str_eq(health, "no-leader")) {
        return EXIT_NO_LEADER;
    }
    return str_empty(health) || str_eq(health, "healthy") ? 0 : EXIT_INCIDENT;
}

int run_status(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    json_t *status = NULL;
    bool is_data = false;
    if (report_check_format(cli, &is_data, err) != STATUS_OK || report_connect(cli, &client, err) != STATUS_OK ||
        cli_call(cli, client, "Overview/GetClusterStatus", json_object(), &status, err) != STATUS_OK) {
        return (int)err->code;
    }
    int printed = STATUS_OK;
    if (is_data) {
        printed = cli_print(cli, NULL, status, err);
    } else {
        print_status(status, &(struct incident_printer){cli, client, cli_switch(cli, "details"), true});
    }
    cli->exit_code = exit_code_of(json_text(status, "health"));
    json_decref(status);
    return printed;
}
