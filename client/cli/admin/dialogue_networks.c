/* The questions about a new server's network; see dialogue.h. */
#include "client/cli/core/questions.h"
#include "dialogue.h"

#include <arpa/inet.h>
#include <net/if.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

/* Accepts "auto", "none", or the bridge's address in CIDR notation. */
static int ask_subnet(struct cli *cli, int family, json_t *config, struct error *err)
{
    const char *version = family == AF_INET ? "4" : "6";
    char *question = xasprintf("What IPv%s address should be used? (CIDR subnet notation, “auto” or “none”)", version),
         *answer = NULL;
    int status = STATUS_OK;
    bool cidr = false;
    for (int tries = 0; !status; tries++) {
        uint8_t bytes[16];
        int64_t bits;
        status =
            tries < CLI_QUESTION_TRIES_MAX ? cli_ask_text(cli, question, "auto", &answer, err) : cli_no_answer(err);
        if (status || strcmp(answer, "auto") == 0 || strcmp(answer, "none") == 0)
            break;
        char *slash = strchr(answer, '/'), *host = xasprintf("%.*s", slash ? (int)(slash - answer) : 0, answer);
        cidr = slash && inet_pton(family, host, bytes) == 1 &&
               !parse_i64(slash + 1, 0, family == AF_INET ? 32 : 128, &bits);
        free(host);
        if (cidr)
            break;
        fprintf(stderr, "Invalid input: \"%s\" is not an IPv%s address in CIDR notation\n\n", answer, version);
        free(answer);
        answer = NULL;
    }
    free(question);
    char key[16];
    snprintf(key, sizeof(key), "ipv%s.address", version);
    if (!status)
        json_object_set_new(config, key, json_string(answer));
    free(answer);
    if (status || !cidr)
        return status;
    bool nat;
    question = xasprintf("Would you like LXD to NAT IPv%s traffic on your bridge? [default=yes]: ", version);
    status = cli_ask_bool(cli, question, "yes", &nat, err);
    free(question);
    snprintf(key, sizeof(key), "ipv%s.nat", version);
    if (!status)
        json_object_set_new(config, key, json_string(nat ? "true" : "false"));
    return status;
}

int ask_bridge(struct cli *cli, json_t *preseed, bool *made, struct error *err)
{
    char *name;
    ASK(cli_ask_bool(cli, "Would you like to create a new local network bridge? (yes/no) [default=yes]: ", "yes", made,
                     err));
    if (!*made)
        return STATUS_OK;
    ASK(cli_ask_text(cli, "What should the new bridge be called?", "lxdbr0", &name, err));
    json_t *config = json_object();
    int status = ask_subnet(cli, AF_INET, config, err);
    if (!status)
        status = ask_subnet(cli, AF_INET6, config, err);
    if (!status) {
        json_array_append_new(
            json_object_get(preseed, "networks"),
            json_pack("{s:s,s:s,s:s,s:O}", "name", name, "type", "bridge", "project", "default", "config", config));
        json_object_set_new(json_object_get(preseed_default_profile(preseed), "devices"), "eth0",
                            json_pack("{s:s,s:s,s:s}", "type", "nic", "name", "eth0", "network", name));
    }
    json_decref(config);
    free(name);
    return status;
}

static int ask_maas_subnets(struct cli *cli, json_t *preseed, struct error *err)
{
    static const char *const questions[][2] = {
        {"maas.subnet.ipv4", "MAAS IPv4 subnet name for this interface (empty for no subnet): "},
        {"maas.subnet.ipv6", "MAAS IPv6 subnet name for this interface (empty for no subnet): "}};
    json_t *nic = json_object_get(json_object_get(preseed_default_profile(preseed), "devices"), "eth0");
    bool yes;
    if (!json_object_get(json_object_get(preseed, "config"), "maas.api.url"))
        return STATUS_OK;
    ASK(cli_ask_bool(cli, "Is this interface connected to your MAAS server? (yes/no) [default=yes]: ", "yes", &yes,
                     err));
    for (size_t i = 0; yes && i < countof(questions); i++) {
        char *subnet;
        ASK(cli_ask(cli, questions[i][1], "", &subnet, err));
        if (!str_empty(subnet))
            json_object_set_new(nic, questions[i][0], json_string(subnet));
        free(subnet);
    }
    return STATUS_OK;
}

int ask_nic(struct cli *cli, json_t *preseed, struct error *err)
{
    bool yes;
    ASK(cli_ask_bool(
        cli, "Would you like to configure LXD to use an existing bridge or host interface? (yes/no) [default=no]: ",
        "no", &yes, err));
    for (int tries = 0; yes && tries < CLI_QUESTION_TRIES_MAX; tries++) {
        char *name, *path;
        ASK(cli_ask_text(cli, "Name of the existing bridge or host interface: ", NULL, &name, err));
        if (if_nametoindex(name)) {
            struct stat info;
            path = xasprintf("/sys/class/net/%s/bridge", name);
            const char *type = stat(path, &info) ? "macvlan" : "bridged";
            json_object_set_new(
                json_object_get(preseed_default_profile(preseed), "devices"), "eth0",
                json_pack("{s:s,s:s,s:s,s:s}", "type", "nic", "nictype", type, "parent", name, "name", "eth0"));
            free(path);
            free(name);
            return ask_maas_subnets(cli, preseed, err);
        }
        free(name);
        printf("The requested interface doesn't exist. Please choose another one.\n");
    }
    return yes ? cli_no_answer(err) : STATUS_OK;
}
