/* `covey expose` and `covey unexpose`. See expose.h. */
#include "client/cli/commands/networks/expose.h"

#include "client/cli/commands/copies/protect.h"
#include "client/cli/core/call.h"
#include "client/cli/core/remote.h"
#include "proto/core/hint.h"

#include <arpa/inet.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>

enum { PORT_MAX = 65535, HEALTH_WAIT_MS = 10000, POLL_MS = 250 };

struct exposing {
    struct cli *cli;
    struct covey_client *client;
    json_t *request;
    json_t *change; /* the response */
};

/* ---- the request ---- */

static int add_port(json_t *ports, const char *text, struct error *err)
{
    char *copy = xstrdup(text), *protocol = copy, *target = strsep(&protocol, "/"), *listen = strsep(&target, ":");
    int64_t outer = 0, inner = 0;
    const bool is_udp = str_eq(protocol, "udp");
    const bool valid = parse_i64(listen, 1, PORT_MAX, &outer) == 0 &&
                       (target == NULL || parse_i64(target, 1, PORT_MAX, &inner) == 0) &&
                       (protocol == NULL || is_udp || str_eq(protocol, "tcp"));
    free(copy);
    if (!valid) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "--port must be PORT[:INSTANCE_PORT][/udp], with ports from 1 to 65535, not \"%.64s\"", text);
    }
    json_array_append_new(ports, json_pack("{s:s, s:i, s:i}", "protocol", is_udp ? "udp" : "tcp", "listen_port",
                                           (int)outer, "target_port", (int)inner));
    return STATUS_OK;
}

/* Builds the part of the request that both commands have. */
static int begin_request(struct exposing *in, struct error *err)
{
    const char *values[CLI_FLAGS_MAX];
    const size_t count = cli_flag_list(in->cli, "expose-port", values, CLI_FLAGS_MAX);
    json_t *ports = json_array(), *names = NULL;
    in->request = json_pack("{s:o, s:s*}", "ports", ports, "listen_address", cli_flag(in->cli, "expose-address"));
    for (size_t i = 0; i < count; i++) {
        if (add_port(ports, values[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    const char *only = in->cli->argc == 1 ? in->cli->argv[0] : "";
    if (in->cli->argc == 0 || (*only != '\0' && only[strlen(only) - 1] == ':')) {
        return cli_resolve(in->cli, *only != '\0' ? only : NULL, &in->client, NULL, err);
    }
    const int status = cli_instance_names(in->cli, &in->client, &names, err);
    json_object_set_new(in->request, "instances", names);
    return status;
}

static int end_run(struct exposing *in, int status)
{
    json_decref(in->request);
    json_decref(in->change);
    return status;
}

/* ---- expose ---- */

static bool is_same_port(const json_t *a, const json_t *b)
{
    return str_eq(json_text(a, "listen_port"), json_text(b, "listen_port")) &&
           str_eq(json_text(a, "protocol"), json_text(b, "protocol"));
}

static size_t count_with_status(const json_t *exposures, const char *status)
{
    size_t count = 0;
    for (size_t i = 0; i < json_array_size(exposures); i++) {
        count += str_eq(json_text(json_object_get(json_array_get(exposures, i), "health"), "status"), status);
    }
    return count;
}

/* Gives each of the exposures its "health". */
static int read_health(const struct exposing *in, const json_t *exposures, struct error *err)
{
    json_auto_t *all = NULL;
    const int status = exposures_read(in->cli, in->client, "", &all, err);
    for (size_t i = 0; i < json_array_size(exposures); i++) {
        json_t *one = json_array_get(exposures, i);
        json_object_set_new(one, "health", json_pack("{s:s}", "status", "unknown"));
        for (size_t k = 0; k < json_array_size(all); k++) {
            const json_t *listed = json_array_get(all, k);
            if (is_same_port(one, listed) && str_eq(json_text(one, "instance"), json_text(listed, "instance")) &&
                str_eq(json_text(one, "listen_address"), json_text(listed, "listen_address"))) {
                json_object_set(one, "health", json_object_get(listed, "health"));
            }
        }
    }
    return status;
}

/* Prints the port of exposure number `first` with all its instances, unless an earlier exposure has that port. */
static void print_port(const struct cli *cli, const json_t *exposures, size_t first)
{
    const json_t *port = json_array_get(exposures, first);
    for (size_t i = 0; i < first; i++) {
        if (is_same_port(json_array_get(exposures, i), port)) {
            return;
        }
    }
    cli_say(cli, "Port %s/%s of %s leads to port %s of:\n", json_text(port, "listen_port"), json_text(port, "protocol"),
            json_text(port, "listen_address"), json_text(port, "target_port"));
    for (size_t i = first; i < json_array_size(exposures); i++) {
        const json_t *one = json_array_get(exposures, i);
        if (is_same_port(one, port)) {
            char *health = exposure_health(one);
            cli_say(cli, "  %s (%s)\n", json_text(one, "instance"), health);
            free(health);
        }
    }
}

static int print_health(const struct exposing *in, const json_t *exposures, struct error *err)
{
    const int64_t until_ms = time_mono_ms() + HEALTH_WAIT_MS;
    bool all_known = false;
    for (;; poll(NULL, 0, POLL_MS)) {
        if (read_health(in, exposures, err) != STATUS_OK) {
            return (int)err->code;
        }
        all_known = count_with_status(exposures, "online") + count_with_status(exposures, "blocked") ==
                    json_array_size(exposures);
        if (all_known || time_mono_ms() >= until_ms) {
            break;
        }
    }
    for (size_t i = 0; i < json_array_size(exposures); i++) {
        print_port(in->cli, exposures, i);
    }
    if (!all_known) {
        fprintf(stderr,
                "Warning: Not all instances answer yet. Check that their programs listen on these ports; "
                "\"%s expose list\" shows their health.\n",
                in->cli->program);
    }
    return STATUS_OK;
}

/* An address on an OVN network is not in the list, because OVN moves it. */
static int print_holders(const struct exposing *in, const json_t *exposure, struct error *err)
{
    json_t *reply = NULL;
    if (cli_call(in->cli, in->client, "NetworkFailoverAddresses/ListNetworkFailoverAddresses",
                 json_pack("{s:s}", "network", json_text(exposure, "network")), &reply, err) != STATUS_OK) {
        return (int)err->code;
    }
    const json_t *addresses = json_object_get(reply, "addresses");
    for (size_t i = 0; i < json_array_size(addresses); i++) {
        const json_t *one = json_array_get(addresses, i);
        const size_t members =
            json_array_size(json_object_get(one, "standbys")) + json_array_size(json_object_get(one, "holders"));
        if (!str_eq(json_text(one, "listen_address"), json_text(exposure, "listen_address"))) {
            continue;
        }
        if (members > 1) {
            cli_say(in->cli, "The address fails over between %zu members.\n", members);
        } else {
            fprintf(stderr, "Warning: No other member could take the address over now.\n");
        }
    }
    json_decref(reply);
    return STATUS_OK;
}

static int warn_of_one_member(const struct exposing *in, struct error *err)
{
    const json_t *names = json_object_get(in->request, "instances");
    char *member = NULL;
    bool shared = json_array_size(names) > 1;
    for (size_t i = 0; i < json_array_size(names) && shared; i++) {
        json_t *instance = NULL;
        if (cli_call(in->cli, in->client, "Instances/GetInstance", json_pack("{s:O}", "name", json_array_get(names, i)),
                     &instance, err) != STATUS_OK) {
            free(member);
            return (int)err->code;
        }
        member = member != NULL ? member : xstrdup(json_text(instance, "location"));
        shared = str_eq(member, json_text(instance, "location"));
        json_decref(instance);
    }
    if (shared && !str_empty(member) && !str_eq(member, "none")) {
        fprintf(stderr, "Warning: All instances are on %s, so they would fail together.\n", member);
    }
    free(member);
    return STATUS_OK;
}

static int expose(struct exposing *in, struct error *err)
{
    if (begin_request(in, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_object_update_new(in->request,
                           json_pack("{s:s, s:s*, s:b}", "project", cli_project(in->cli, in->client), "network",
                                     cli_flag(in->cli, "expose-network"), "replace", cli_switch(in->cli, "force")));
    if (cli_call(in->cli, in->client, "Exposures/ExposeInstances", json_incref(in->request), &in->change, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    const json_t *exposures = json_object_get(in->change, "exposures");
    if (json_array_size(exposures) == 0) {
        return error_set(err, STATUS_ABORTED, "The ports were exposed, but another request has changed them since");
    }
    if (print_health(in, exposures, err) != STATUS_OK ||
        print_holders(in, json_array_get(exposures, 0), err) != STATUS_OK || warn_of_one_member(in, err) != STATUS_OK) {
        return error_prefix(err, "The ports are exposed, but their state is unknown");
    }
    return STATUS_OK;
}

int run_expose(struct cli *cli, struct error *err)
{
    struct exposing in = {.cli = cli};
    const bool has_address = !str_empty(cli_flag(cli, "expose-address")),
               has_port = cli_flag(cli, "expose-port") != NULL;
    if (!has_address || !has_port) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "%s required, as in --address 192.0.2.50 --port 80:8080",
                         has_address ? "--port is"
                         : has_port  ? "--address is"
                                     : "--address and --port are");
    }
    return end_run(&in, expose(&in, err));
}

/* ---- unexpose ---- */

static int unexpose(struct exposing *in, struct error *err)
{
    if (begin_request(in, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (cli_call(in->cli, in->client, "Exposures/UnexposeInstances", json_incref(in->request), &in->change, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    const json_t *removed = json_object_get(in->change, "exposures"),
                 *released = json_object_get(in->change, "released_addresses");
    for (size_t i = 0; i < json_array_size(removed); i++) {
        char *endpoint = exposure_endpoint(json_array_get(removed, i));
        cli_say(in->cli, "%s no longer leads to %s.\n", endpoint, json_text(json_array_get(removed, i), "instance"));
        free(endpoint);
    }
    for (size_t i = 0; i < json_array_size(released); i++) {
        cli_say(in->cli, "The address %s is free again.\n", json_string_value(json_array_get(released, i)));
    }
    return STATUS_OK;
}

int run_unexpose(struct cli *cli, struct error *err)
{
    struct exposing in = {.cli = cli};
    const char *address = cli_flag(cli, "expose-address");
    if (address != NULL && *address == '\0') { /* An unset shell variable must not select all addresses. */
        return error_set(err, STATUS_INVALID_ARGUMENT, "--address cannot be empty");
    }
    if (cli->argc == 0 && address == NULL) {
        return error_because(err, CAUSE_TOO_FEW_ARGUMENTS, STATUS_INVALID_ARGUMENT,
                             "Missing required arguments; name an instance, or give --address");
    }
    for (int i = 0; i < cli->argc; i++) {
        struct in6_addr parsed;
        if (inet_pton(AF_INET, cli->argv[i], &parsed) == 1 || inet_pton(AF_INET6, cli->argv[i], &parsed) == 1) {
            error_set(err, STATUS_INVALID_ARGUMENT, "%s is an address, and not an instance", cli->argv[i]);
            return error_hint(err, "use --address %s", cli->argv[i]);
        }
    }
    return end_run(&in, unexpose(&in, err));
}
