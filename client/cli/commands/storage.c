/* storage … and project …. */
#include "noun.h"
#include "client/cli/commands/commands.h"
#include "client/cli/commands/storage/pool_health.h"
#include "client/cli/commands/usage.h"
#include "client/cli/commands/used_by.h"
#include "client/cli/core/call.h"
#include "client/cli/core/host_call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/remote.h"
#include <stdlib.h>
#include <string.h>

int run_storage_list(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    json_t *reply;
    bool clustered;
    int status = cli_list_begin(cli, &client, err);
    if (!status)
        status = cli_clustered(cli, client, &clustered, err);
    if (!status)
        status = cli_call(cli, client, "StoragePools/ListStoragePools", json_pack("{s:i}", "recursion", 1), &reply, err);
    if (status)
        return status;
    static const char *const alone[] = {"NAME", "DRIVER", "SOURCE", "DESCRIPTION", "USED BY", "STATE"};
    static const char *const together[] = {"NAME", "DRIVER", "DESCRIPTION", "USED BY", "STATE"};
    struct table table;
    table_init(&table, clustered ? together : alone, clustered ? 5 : 6);
    const json_t *pools = json_object_get(reply, "pools"), *pool;
    size_t index;
    json_array_foreach(pools, index, pool)
    {
        char *used = xasprintf("%zu", json_array_size(json_object_get(pool, "used_by")));
        char *state = text_upper(json_text(pool, "status"));
        const char *name = json_text(pool, "name"), *driver = json_text(pool, "driver"), *description = json_text(pool, "description");
        if (clustered)
            table_add(&table, name, driver, description, used, state);
        else
            table_add(&table, name, driver, json_text(json_object_get(pool, "config"), "source"), description, used, state);
        free(state);
        free(used);
    }
    status = cli_list_end(cli, &table, pools, err);
    json_decref(reply);
    return status;
}

int run_storage_create(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    char *name;
    const char *description = cli_flag(cli, "description");
    json_t *config = cli_pairs(cli->argv + 2, cli->argc - 2, err);
    if (!config)
        return (int)err->code;
    if (cli_switch(cli, "xfs") && !str_eq(cli->argv[1], "dir")) {
        json_decref(config);
        return error_set(err, STATUS_INVALID_ARGUMENT, "--xfs needs the driver dir");
    }
    if (cli_switch(cli, "xfs"))
        json_object_set_new(config, "dir.filesystem", json_string("xfs"));
    int status = cli_resolve(cli, cli->argv[0], &client, &name, err);
    if (status) {
        json_decref(config);
        return status;
    }
    json_t *request = json_pack("{s:s,s:s,s:s,s:o,s:b}", "name", name, "driver", cli->argv[1], "description", description ? description : "", "config", config,
                                "recreate", cli_switch(cli, "recreate"));
    status = noun_add_given(cli, &noun_pools, request, err);
    if (!status)
        status = cli_call(cli, client, "StoragePools/CreateStoragePool", json_incref(request), NULL, err);
    json_decref(request);
    if (!status && cli_switch(cli, "recreate"))
        cli_say(cli, "Storage pool %s created again\n", name);
    else if (!status && cli_flag(cli, "target"))
        cli_say(cli, "Storage pool %s pending on member %s\n", name, cli_flag(cli, "target"));
    else if (!status)
        cli_say(cli, "Storage pool %s created\n", name);
    free(name);
    return status;
}

int run_storage_show(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    char *name;
    json_t *resources = NULL;
    if (!cli_switch(cli, "resources"))
        return run_noun_show(cli, err);
    int status = noun_resolve(cli, &noun_pools, &client, &name, err);
    if (!status)
        status = cli_call(cli, client, "StoragePools/GetStoragePoolResources", json_pack("{s:s}", "name", name), &resources, err);
    if (!status)
        status = cli_print_yaml(resources);
    json_decref(resources);
    free(name);
    return status;
}

/* "12.34GiB"; plain bytes with --bytes. */
static json_t *size_text(struct cli *cli, const json_t *value)
{
    static const char *const units[] = {"B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"};
    double number = json_number_value(value);
    char text[48];
    size_t unit = 0;
    while (!cli_switch(cli, "bytes") && number >= 1024 && unit < 6) {
        number /= 1024;
        unit++;
    }
    snprintf(text, sizeof(text), unit ? "%.2f%s" : "%.0f%s", number, cli_switch(cli, "bytes") ? "" : units[unit]);
    return json_string(text);
}

/* Without --target, the space of a local pool is that of the member that was asked. */
static void note_member_of_space(struct cli *cli, struct covey_client *client, const json_t *pool)
{
    json_t *server = NULL;
    if (cli->quiet || cli_is_stock(cli) || !str_empty(cli_flag(cli, "target")) || json_array_size(json_object_get(pool, "locations")) < 2 ||
        str_prefix(json_text(pool, "driver"), "ceph") || str_eq(json_text(pool, "driver"), "nfs"))
        return;
    if (cli_call(cli, client, "Server/GetServer", NULL, &server, ERROR_IGNORED) == STATUS_OK) { /* the note is optional */
        fprintf(stderr, "The space is that of the member %s. For another member, add --target MEMBER.\n",
                json_text(json_object_get(server, "environment"), "server_name"));
        json_decref(server);
    }
}

int run_storage_info(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    char *name;
    json_t *pool = NULL, *resources = NULL;
    int status = cli_resolve(cli, cli->argv[0], &client, &name, err);
    if (!status)
        status = cli_call(cli, client, "StoragePools/GetStoragePool", json_pack("{s:s}", "name", name), &pool, err);
    if (!status)
        status = cli_call_host(cli, client, "StoragePools/GetStoragePoolResources", json_pack("{s:s}", "name", name), &resources, err);
    if (!status) {
        const json_t *space = json_object_get(resources, "space");
        json_t *shown = json_pack("{s:{s:s,s:s,s:s,s:o,s:o},s:o}", "info", "description", json_text(pool, "description"), "driver", json_text(pool, "driver"),
                                  "name", json_text(pool, "name"), "space used", resources ? size_text(cli, json_object_get(space, "used")) : json_string("unknown"), "total space",
                                  resources ? size_text(cli, json_object_get(space, "total")) : json_string("unknown"), "used by", used_by_kinds(pool, NULL));
        pool_health_add(cli, client, pool, shown);
        note_member_of_space(cli, client, pool);
        status = cli_print_yaml(shown);
        json_decref(shown);
    }
    if (!status)
        status = cli_print_pool_usage(cli, client, name, err);
    json_decref(resources);
    json_decref(pool);
    free(name);
    return status;
}
