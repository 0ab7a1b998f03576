/* admin recover: instances and custom volumes that lie in storage pools and that the database does not know, shown and taken in again. The dialogue is that of
 * `lxd recover`, which scripts answer from standard input. */
#include "client/cli/admin/commands.h"
#include "client/cli/core/call.h"
#include "client/cli/core/questions.h"
#include "client/cli/core/remote.h"
#include <stdlib.h>
#include <string.h>

static const json_t *source_of(const json_t *pool)
{
    return json_object_get(json_object_get(pool, "config"), "source");
}

static void say_pool(const char *kind, const json_t *pool)
{
    const json_t *source = source_of(pool);
    printf(" - %s\"%s\" (backend=\"%s\", source=\"%s\")\n", kind, json_text(pool, "name"), json_text(pool, "driver"),
           source ? json_string_value(source) : "");
}

/* ---- pools that the database does not know ---- */

static int ask_config(struct cli *cli, json_t *config, struct error *err)
{
    int status = STATUS_OK;
    for (bool more = true; more && !status;) {
        char *pair = NULL;
        status = cli_ask(cli, "Additional storage pool configuration property (KEY=VALUE, empty when done): ", "",
                         &pair, err);
        more = !status && *pair;
        status = more ? cli_pair(config, pair, err) : status;
        free(pair);
    }
    return status;
}

static int ask_pool(struct cli *cli, json_t *pools, struct error *err)
{
    char *name = NULL, *driver = NULL, *source = NULL;
    int status = cli_ask_text(cli, "Name of the storage pool: ", NULL, &name, err);
    status =
        status ? status : cli_ask_text(cli, "Name of the storage backend (dir, btrfs, lvm, …): ", NULL, &driver, err);
    status = status ? status
                    : cli_ask_text(cli,
                                   "Source of the storage pool (block device, volume group, dataset, path, ... as "
                                   "applicable): ",
                                   NULL, &source, err);
    if (!status) {
        json_t *config = json_pack("{s:s}", "source", source);
        status = ask_config(cli, config, err);
        json_array_append_new(pools, json_pack("{s:s, s:s, s:o}", "name", name, "driver", driver, "config", config));
    }
    free(name);
    free(driver);
    free(source);
    return status;
}

static int ask_pools(struct cli *cli, struct covey_client *client, json_t *pools, struct error *err)
{
    bool more = false;
    int status = cli_clustered(cli, client, &more, err);
    for (more = !more; more && !status;) {
        status = cli_ask_bool(cli, "Would you like to recover another storage pool? (yes/no) [default=no]: ", "no",
                              &more, err);
        status = status || !more ? status : ask_pool(cli, pools, err);
    }
    return status;
}

/* ---- what was found ---- */

static void say_found(const json_t *found)
{
    const json_t *one;
    size_t i;
    if (json_array_size(found))
        printf("The following unknown volumes have been found:\n");
    json_array_foreach(found, i, one)
    {
        printf(" - %s \"%s\" on pool \"%s\" in project \"%s\" (includes %lld snapshots)\n",
               strcmp(json_text(one, "type"), "container") == 0 ? "Container" : "Volume", json_text(one, "name"),
               json_text(one, "pool"), json_text(one, "project"),
               (long long)json_integer_value(json_object_get(one, "snapshotCount")));
    }
}

/* Until nothing is missing. *count: of what can be taken in. */
static int search(struct cli *cli, struct covey_client *client, json_t *pools, size_t *count, struct error *err)
{
    for (bool again = true; again;) {
        json_t *reply = NULL;
        const json_t *one;
        size_t i;
        int status = cli_call(cli, client, "covey.internal.v1.Recovery/FindVolumes", json_pack("{s:O}", "pools", pools),
                              &reply, err);
        const json_t *missing = json_object_get(reply, "DependencyErrors"),
                     *found = json_object_get(reply, "UnknownVolumes");
        *count = json_array_size(found);
        again = !status && json_array_size(missing) > 0;
        say_found(found);
        if (again)
            printf("You are currently missing the following:\n");
        json_array_foreach(missing, i, one)
        {
            printf(" - %s\n", json_string_value(one));
        }
        json_decref(reply);
        if (again) {
            char *line = NULL;
            status = cli_ask(cli, "Please create those missing entries and then hit ENTER: ", "", &line, err);
            free(line);
        }
        if (status)
            return status;
    }
    return STATUS_OK;
}

static int take(struct cli *cli, struct covey_client *client, json_t *pools, struct error *err)
{
    json_t *reply = NULL;
    printf("Starting recovery...\n");
    int status = cli_call(cli, client, "covey.internal.v1.Recovery/TakeVolumes", json_pack("{s:O}", "pools", pools),
                          &reply, err);
    const json_t *missing = json_array_get(json_object_get(reply, "DependencyErrors"), 0);
    if (!status && missing) /* it went meanwhile */
        status = error_set(err, STATUS_FAILED_PRECONDITION, "Missing: %s", json_string_value(missing));
    json_decref(reply);
    return status;
}

static int run(struct cli *cli, struct covey_client *client, const json_t *known, json_t *pools, struct error *err)
{
    const json_t *pool;
    size_t i, count = 0;
    bool go_on = false;
    printf("This server currently has the following storage pools:\n");
    json_array_foreach(known, i, pool)
    {
        say_pool("", pool);
        json_array_append_new(pools, json_pack("{s:s}", "name", json_text(pool, "name")));
    }
    int status = ask_pools(cli, client, pools, err);
    if (status)
        return status;
    printf("The recovery process will be scanning the following storage pools:\n");
    json_array_foreach(known, i, pool)
    {
        say_pool("EXISTING: ", pool);
    }
    for (i = json_array_size(known); i < json_array_size(pools); i++)
        say_pool("NEW: ", json_array_get(pools, i));
    status = cli_ask_bool(
        cli, "Would you like to continue with scanning for lost volumes? (yes/no) [default=yes]: ", "yes", &go_on, err);
    if (status || !go_on)
        return status;
    printf("Scanning for unknown volumes...\n");
    status = search(cli, client, pools, &count, err);
    if (status || !count) {
        if (!status)
            printf("No unknown volumes found. Nothing to do.\n");
        return status;
    }
    status = cli_ask_bool(cli, "Would you like those to be recovered? (yes/no) [default=no]: ", "no", &go_on, err);
    return status || !go_on ? status : take(cli, client, pools, err);
}

int run_admin_recover(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    json_t *known = NULL;
    int status = cli_local(cli, &client, err);
    status = status ? status
                    : cli_call(cli, client, "StoragePools/ListStoragePools", json_pack("{s:i}", "recursion", 1), &known,
                               err);
    if (!status) {
        json_t *pools = json_array();
        status = run(cli, client, json_object_get(known, "pools"), pools, err);
        json_decref(pools);
    }
    json_decref(known);
    return status;
}
