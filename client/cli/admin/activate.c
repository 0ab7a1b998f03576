/* admin activateifneeded: at boot, wakes a socket-activated daemon when this server has something to run. Reads the files of a stopped daemon only. */
#include "client/cli/admin/commands.h"
#include "client/cli/admin/sql.h"
#include "client/cli/core/remote.h"
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

static const char own_id[] = "SELECT value FROM state WHERE key = 'member_id'";

/* A configuration of instances of this server: their own, or a profile's. */
#define SETTINGS_OF_INSTANCES \
    "WITH settings (instance_id, key, value) AS (SELECT instance_id, key, value FROM instances_config UNION ALL SELECT p.instance_id, c.key, c.value" \
    " FROM instances_profiles p JOIN profiles_config c ON c.profile_id = p.profile_id)" \
    " SELECT 1 FROM instances i JOIN settings s ON s.instance_id = i.id WHERE i.node_id = %1$s AND "

/* What the daemon is started for, by what the last run left of the databases. */
static const struct {
    const char *file, *query, *said;
} reasons[] = {
    {"local.db", "SELECT 1 FROM config WHERE key = 'core.https_address' AND value <> ''", "core.https_address set"}, /* it must be there for others */
    {"global.sqlite",
     SETTINGS_OF_INSTANCES "((s.key = 'volatile.last_state.power' AND s.value = 'RUNNING')"
                           " OR (s.key = 'boot.autostart' AND lower(s.value) IN ('true', '1', 'yes', 'on'))) LIMIT 1",
     "auto-started instances"},
    {"global.sqlite", SETTINGS_OF_INSTANCES "s.key = 'snapshots.schedule' AND s.value <> '' LIMIT 1", "scheduled instance snapshots"},
    {"global.sqlite", SETTINGS_OF_INSTANCES "s.key = 'backups.schedule' AND s.value <> '' LIMIT 1", "scheduled backups"},
    {"global.sqlite",
     "SELECT 1 FROM storage_volumes v JOIN storage_volumes_config c ON c.storage_volume_id = v.id WHERE v.node_id = %1$s"
     " AND c.key IN ('snapshots.schedule', 'backups.schedule') AND c.value <> '' LIMIT 1",
     "scheduled volume snapshots"},
};

static bool file_exists(const char *dir, const char *name)
{
    struct stat info;
    char *path = xasprintf("%s/database/%s", dir, name);
    bool exists = stat(path, &info) == 0;
    free(path);
    return exists;
}

/* The first value of the first row as text, NULL if there is none; borrowed from *reply. */
static int first_value(const char *dir, const char *file, const char *query, json_t **reply, const char **value, struct error *err)
{
    *value = NULL;
    int status = stopped_database_query(dir, file, query, reply, err);
    if (status)
        return status;
    const json_t *rows = json_object_get(json_array_get(json_object_get(*reply, "results"), 0), "rows");
    if (json_array_size(rows)) {
        const json_t *first = json_array_get(json_object_get(json_array_get(rows, 0), "values"), 0);
        *value = json_string_value(json_object_get(first, "text"));
        *value = *value ? *value : "1";
    }
    return STATUS_OK;
}

/* Older versions know no settings of volumes. */
static bool knows(const char *dir, const char *file, const char *query)
{
    const char *found;
    json_t *reply = NULL;
    bool known = !strstr(query, "storage_volumes_config") ||
                 (!first_value(dir, file, "SELECT 1 FROM sqlite_master WHERE name = 'storage_volumes_config'", &reply, &found, ERROR_IGNORED) && found);
    json_decref(reply);
    return known;
}

static int find_reason(const char *dir, const char **said, struct error *err)
{
    const char *id, *found;
    json_t *named = NULL;
    int status = first_value(dir, "local.db", own_id, &named, &id, err);
    id = !status && id && strspn(id, "0123456789") == strlen(id) ? id : "1";
    for (size_t i = 0; i < sizeof(reasons) / sizeof(*reasons) && !status && !*said; i++) {
        if (!file_exists(dir, reasons[i].file) || !knows(dir, reasons[i].file, reasons[i].query))
            continue;
        json_t *reply = NULL;
        char *query = xasprintf(reasons[i].query, id);
        status = first_value(dir, reasons[i].file, query, &reply, &found, err);
        *said = !status && found ? reasons[i].said : NULL;
        free(query);
        json_decref(reply);
    }
    json_decref(named);
    return status;
}

int run_admin_activateifneeded(struct cli *cli, struct error *err)
{
    const char *dir = cli_state_dir(cli), *said = NULL;
    if (geteuid() != 0)
        return error_set(err, STATUS_PERMISSION_DENIED, "This must be run as root");
    if (file_exists(dir, "local.db") && find_reason(dir, &said, err)) /* else it was never started */
        return err->code;
    if (cli_switch(cli, "debug") && said)
        fprintf(stderr, "Daemon has %s, activating...\n", said);
    else if (cli_switch(cli, "debug"))
        fputs("Daemon is not needed now\n", stderr);
    struct covey_client *client;
    return said ? cli_local(cli, &client, err) : STATUS_OK; /* the connection starts it */
}
