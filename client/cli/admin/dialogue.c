/* The dialogue of `admin init`, for a standalone server, a cluster's first member or a joining server. It only builds a
 * preseed, which is then applied like one read from a file. The exception is a join: the cluster trusts this server
 * from the middle of the dialogue on, and that trust is revoked if the join fails. New bridges are offered if the
 * server can create them. Fan networks need a patched kernel and are not offered. Main thread. */
#include "dialogue.h"
#include "client/cli/admin/preseed.h"
#include "client/cli/core/output.h"
#include "client/cli/core/questions.h"

#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

json_t *preseed_empty(void)
{
    return json_pack("{s:{},s:[],s:[],s:[],s:[]}", "config", "networks", "storage_pools", "profiles", "projects");
}

json_t *preseed_default_profile(json_t *preseed)
{
    json_t *profiles = json_object_get(preseed, "profiles");
    if (!json_array_size(profiles))
        json_array_append_new(profiles, json_pack("{s:s,s:{},s:{}}", "name", "default", "config", "devices"));
    return json_array_get(profiles, 0);
}

/* Stores the answer as `key`, unless it is the default. */
static int ask_key(struct cli *cli, const char *question, const char *preset, json_t *config, const char *key,
                   struct error *err)
{
    char *answer;
    ASK(cli_ask_text(cli, question, preset, &answer, err));
    if (!str_eq(answer, preset))
        json_object_set_new(config, key, json_string(answer));
    free(answer);
    return STATUS_OK;
}

static int ask_maas(struct cli *cli, json_t *config, struct error *err)
{
    bool yes;
    char host[HOST_NAME_MAX + 1] = "";
    ASK(cli_ask_bool(cli, "Would you like to connect to a MAAS server? (yes/no) [default=no]: ", "no", &yes, err));
    if (!yes)
        return STATUS_OK;
    gethostname(host, sizeof(host) - 1);
    ASK(ask_key(cli, "What's the name of this host in MAAS?", host, config, "maas.machine", err));
    ASK(ask_key(cli, "URL of your MAAS server (e.g. http://1.2.3.4:5240/MAAS): ", NULL, config, "maas.api.url", err));
    return ask_key(cli, "API key for your MAAS server: ", NULL, config, "maas.api.key", err);
}

static int ask_images(struct cli *cli, json_t *config, struct error *err)
{
    bool yes;
    ASK(cli_ask_bool(cli, "Would you like stale cached images to be updated automatically? (yes/no) [default=yes]: ",
                     "yes", &yes, err));
    if (!yes)
        json_object_set_new(config, "images.auto_update_interval", json_string("0"));
    return STATUS_OK;
}

static int ask_standalone(struct cli *cli, const json_t *server, json_t *preseed, struct error *err)
{
    bool yes, bridge = false;
    char *host, *port;
    json_t *config = json_object_get(preseed, "config");
    ASK(ask_pool(cli, server, POOL_ANY, preseed, err));
    ASK(ask_maas(cli, config, err));
    ASK(ask_bridge(cli, preseed, &bridge, err));
    if (!bridge)
        ASK(ask_nic(cli, preseed, err));
    ASK(cli_ask_bool(cli, "Would you like the LXD server to be available over the network? (yes/no) [default=no]: ",
                     "no", &yes, err));
    if (yes) {
        ASK(cli_ask_text(cli, "Address to bind LXD to (not including port)", "all", &host, err));
        int status = cli_ask_text(cli, "Port to bind LXD to", "8443", &port, err);
        if (status) {
            free(host);
            return status;
        }
        const char *shown = strcmp(host, "all") == 0 ? "[::]" : host;
        bool brackets = strchr(shown, ':') && shown[0] != '[';
        json_object_set_new(config, "core.https_address",
                            json_sprintf("%s%s%s:%s", brackets ? "[" : "", shown, brackets ? "]" : "", port));
        free(host);
        free(port);
        ASK(ask_new_password(cli, "Trust password for new clients: ", config, err));
    }
    return ask_images(cli, config, err);
}

static int ask_new_cluster(struct cli *cli, const json_t *server, json_t *preseed, json_t *cluster, struct error *err)
{
    bool yes;
    char *name;
    json_t *config = json_object_get(preseed, "config");
    ASK(ask_member_name(cli, &name, err));
    json_object_set_new(cluster, "server_name", json_string(name));
    free(name);
    ASK(cli_ask_bool(cli, "Setup password authentication on the cluster? (yes/no) [default=no]: ", "no", &yes, err));
    if (yes)
        ASK(ask_new_password(cli, "Trust password for new clients: ", config, err));
    ASK(ask_pool(cli, server, POOL_LOCAL, preseed, err));
    ASK(ask_pool(cli, server, POOL_REMOTE, preseed, err));
    ASK(ask_maas(cli, config, err));
    ASK(ask_nic(cli, preseed, err));
    return ask_images(cli, config, err);
}

static int ask_all(struct cli *cli, const json_t *server, json_t *preseed, bool *trusted, struct error *err)
{
    bool clustered, joining = false, print;
    char *address;
    ASK(cli_ask_bool(cli, "Would you like to use LXD clustering? (yes/no) [default=no]: ", "no", &clustered, err));
    if (!clustered) {
        ASK(ask_standalone(cli, server, preseed, err));
    } else {
        ASK(ask_own_address(cli, server, &address, err));
        json_t *cluster = json_pack("{s:b,s:s}", "enabled", 1, "server_address", address);
        json_object_set_new(preseed, "cluster", cluster);
        json_object_set_new(json_object_get(preseed, "config"), "core.https_address", json_string(address));
        free(address);
        ASK(cli_ask_bool(cli, "Are you joining an existing cluster? (yes/no) [default=no]: ", "no", &joining, err));
        if (joining)
            ASK(ask_join(cli, cluster, trusted, err));
        else
            ASK(ask_new_cluster(cli, server, preseed, cluster, err));
    }
    ASK(cli_ask_bool(cli, "Would you like a YAML \"lxd init\" preseed to be printed? (yes/no) [default=no]: ", "no",
                     &print, err));
    if (!print)
        return STATUS_OK;
    json_t *shown = joining ? json_pack("{s:O}", "cluster", json_object_get(preseed, "cluster")) : json_incref(preseed);
    json_t *copy = json_deep_copy(shown);
    if (joining) {
        json_object_set_new(json_object_get(copy, "cluster"), "cluster_password", json_string(""));
        json_object_del(json_object_get(copy, "cluster"), "cluster_token");
        json_object_del(json_object_get(copy, "cluster"), "discard_data");
    }
    int status = cli_print_yaml(copy);
    json_decref(copy);
    json_decref(shown);
    return status;
}

int init_interactive(struct cli *cli, struct covey_client *client, struct error *err)
{
    json_t *server;
    int status = client_call(client, "Server/GetServer", NULL, &server, err);
    if (status)
        return status;
    json_t *preseed = preseed_empty();
    bool trusted = false;
    status = ask_all(cli, server, preseed, &trusted, err);
    if (!status)
        status = preseed_apply(cli, client, preseed, err);
    if (status && trusted)
        revoke_join_trust(cli, json_object_get(preseed, "cluster"));
    json_decref(preseed);
    json_decref(server);
    return status;
}
