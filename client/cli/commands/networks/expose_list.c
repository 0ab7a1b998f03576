/* `covey expose list`, and the exposed ports in `info`, `list` and `delete`. See expose.h. */
#include "client/cli/commands/networks/expose.h"

#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/remote.h"
#include "client/cli/core/terminal.h"
#include "proto/core/hint.h"

#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

char *exposure_endpoint(const json_t *exposure)
{
    const char *address = json_text(exposure, "listen_address");
    const bool is_ipv6 = strchr(address, ':') != NULL;
    const char *port = json_text(exposure, "listen_port");
    return xasprintf("%s%s%s:%s%s", is_ipv6 ? "[" : "", address, is_ipv6 ? "]" : "", *port != '\0' ? port : "*",
                     str_eq(json_text(exposure, "protocol"), "udp") ? "/udp" : "");
}

char *exposure_health(const json_t *exposure)
{
    const json_t *health = json_object_get(exposure, "health");
    const char *reason = json_text(health, "reason");
    return xasprintf("%s%s%s", json_text(health, "status"), *reason != '\0' ? ": " : "", reason);
}

int exposures_read(struct cli *cli, struct covey_client *client, const char *instance, json_t **exposures,
                   struct error *err)
{
    json_t *reply = NULL, *request = json_pack("{s:s, s:b}", "instance", instance, "health", true);
    const int status = cli_call(cli, client, "Exposures/ListExposures", request, &reply, err);
    *exposures = json_array();
    json_array_extend(*exposures, json_object_get(reply, "exposures"));
    json_decref(reply);
    return status;
}

/* Like exposures_read(), but with the ports of proxy devices and forwards. */
static int read_ports(struct cli *cli, struct covey_client *client, const char *instance, bool with_health,
                      json_t **ports, struct error *err)
{
    json_t *reply = NULL, *request = json_pack("{s:s, s:b}", "instance", instance, "health", with_health);
    const int status = cli_call(cli, client, "Exposures/ListInstancePorts", request, &reply, err);
    *ports = json_array();
    json_array_extend(*ports, json_object_get(reply, "ports"));
    json_decref(reply);
    return status;
}

/* ---- expose list ---- */

static int print_exposures(struct cli *cli, json_t *exposures, struct error *err)
{
    static const char *const headers[] = {"ADDRESS", "INSTANCE", "INSTANCE PORT", "NETWORK", "HEALTH", "PROJECT"};
    struct table table;
    table_init(&table, headers, countof(headers) - !cli_switch(cli, "all-projects"));
    for (size_t i = 0; i < json_array_size(exposures); i++) {
        json_t *one = json_array_get(exposures, i);
        char *endpoint = exposure_endpoint(one), *health = exposure_health(one);
        const char *const cells[] = {endpoint,
                                     json_text(one, "instance"),
                                     json_text(one, "target_port"),
                                     json_text(one, "network"),
                                     json_is_true(json_object_get(one, "instance_missing")) ? "instance deleted"
                                                                                            : health,
                                     json_text(one, "project")};
        table_add_row(&table, cells);
        json_object_set(one, "health_reason", json_object_get(json_object_get(one, "health"), "reason"));
        json_object_set(one, "health", json_object_get(json_object_get(one, "health"), "status"));
        free(health);
        free(endpoint);
    }
    return cli_list_end(cli, &table, exposures, err);
}

/* Scripts expect only load balancers in the list. It is complete without this hint, so a failure is ignored. */
static void hint_at_other_ports(struct cli *cli, struct covey_client *client, const char *instance)
{
    struct error why = ERROR_INIT;
    json_t *ports = NULL;
    bool has_others = false;
    read_ports(cli, client, instance, false, &ports, &why);
    for (size_t i = 0; i < json_array_size(ports); i++) {
        const char *type = json_text(json_array_get(ports, i), "type");
        has_others = has_others || str_eq(type, "proxy") || str_eq(type, "forward");
    }
    json_decref(ports);
    if (has_others) {
        const char *project = cli_flag(cli, "project");
        const bool is_all = cli_switch(cli, "all-projects"), is_one = !is_all && !str_empty(instance);
        fflush(stdout);
        line_fprintf(stderr, "Note: Forwards or proxy devices open further ports; \"%s %s%s%s%s%s\" shows them.\n",
                     cli->program, is_one ? "info" : "list", cli->argc > 0 ? " " : "",
                     cli->argc > 0 ? cli->argv[0] : "",
                     is_all            ? " --all-projects"
                     : project != NULL ? " --project "
                                       : "",
                     !is_all && project != NULL ? project : "");
    }
}

int run_expose_list(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    json_t *exposures = NULL;
    char *name = NULL;
    const bool done = cli_check_format(cli, err) == STATUS_OK &&
                      cli_resolve(cli, cli->argc > 0 ? cli->argv[0] : NULL, &client, &name, err) == STATUS_OK &&
                      exposures_read(cli, client, name, &exposures, err) == STATUS_OK &&
                      print_exposures(cli, exposures, err) == STATUS_OK;
    if (done) {
        hint_at_other_ports(cli, client, name);
    }
    json_decref(exposures);
    free(name);
    return done ? STATUS_OK : (int)err->code;
}

/* ---- other commands ---- */

static void print_port(const json_t *port)
{
    const char *location = json_text(port, "location"), *profile = json_text(port, "profile");
    char *endpoint = exposure_endpoint(port);
    line_printf("  %s%s%s leads to ", endpoint, *location != '\0' ? " on " : "", location);
    free(endpoint);
    if (*json_text(port, "listen_port") == '\0') {
        line_printf("the same port (default target of a forward of %s)\n", json_text(port, "network"));
        return;
    }
    if (*json_text(port, "target_socket") != '\0') {
        line_printf("socket %s", json_text(port, "target_socket"));
    } else {
        line_printf("port %s", json_text(port, "target_port"));
    }
    if (str_eq(json_text(port, "type"), "proxy")) {
        line_printf(" (device %s%s%s)", json_text(port, "device"), *profile != '\0' ? " of profile " : "", profile);
    } else if (str_eq(json_text(port, "type"), "forward")) {
        line_printf(" (forward of %s)", json_text(port, "network"));
    } else if (json_is_object(json_object_get(port, "health"))) {
        char *health = exposure_health(port);
        line_printf(" (%s)", health);
        free(health);
    }
    printf("\n");
}

void cli_show_exposures(struct cli *cli, struct covey_client *client, const char *instance)
{
    struct error why = ERROR_INIT;
    json_t *ports = NULL;
    if (cli_is_stock(cli)) {
        return;
    }
    if (read_ports(cli, client, instance, true, &ports, &why) != STATUS_OK) {
        line_printf("\nExposed:\n  Unknown: %s\n", why.text);
    }
    for (size_t i = 0; i < json_array_size(ports); i++) {
        fputs(i == 0 ? "\nExposed:\n" : "", stdout);
        print_port(json_array_get(ports, i));
    }
    json_decref(ports);
}

int cli_mark_exposed(struct cli *cli, struct covey_client *client, json_t *instances, bool *any, struct error *err)
{
    json_t *exposures = NULL, *texts = json_object();
    const int status = read_ports(cli, client, "", false, &exposures, err);
    for (size_t i = 0; i < json_array_size(exposures); i++) {
        const json_t *one = json_array_get(exposures, i);
        char *key = xasprintf("%s/%s", json_text(one, "project"), json_text(one, "instance"));
        char *endpoint = exposure_endpoint(one);
        const char *earlier = json_text(texts, key);
        json_object_set_new(texts, key, json_sprintf("%s%s%s", earlier, *earlier != '\0' ? "\n" : "", endpoint));
        free(endpoint);
        free(key);
    }
    *any = false;
    for (size_t i = 0; i < json_array_size(instances); i++) {
        json_t *instance = json_array_get(instances, i);
        char *key = xasprintf("%s/%s", json_text(instance, "project"), json_text(instance, "name"));
        if (json_object_get(texts, key) != NULL) {
            json_object_set(instance, "exposed", json_object_get(texts, key));
            *any = true;
        }
        free(key);
    }
    json_decref(texts);
    json_decref(exposures);
    return status;
}
