/* storage volume list: all volumes of a pool as a table. */
#include "client/cli/commands/commands.h"
#include "client/cli/core/call.h"
#include "client/cli/core/columns.h"
#include "client/cli/core/host_call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/remote.h"

#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

static char *col_type(const json_t *volume)
{
    const char *type = json_text(volume, "type");
    return strchr(json_text(volume, "name"), '/') != NULL ? xasprintf("%s (snapshot)", type) : xstrdup(type);
}

static char *col_name(const json_t *volume)
{
    return xstrdup(json_text(volume, "name"));
}

static char *col_description(const json_t *volume)
{
    return xstrdup(json_text(volume, "description"));
}

static char *col_content(const json_t *volume)
{
    const char *content = json_text(volume, "content_type");
    return xstrdup(content[0] != '\0' ? content : "filesystem");
}

static char *col_used(const json_t *volume)
{
    return xasprintf("%zu", json_array_size(json_object_get(volume, "used_by")));
}

static char *col_location(const json_t *volume)
{
    return xstrdup(json_text(volume, "location"));
}

static char *col_project(const json_t *volume)
{
    return xstrdup(json_text(volume, "project"));
}

static char *col_usage(const json_t *volume)
{
    if (json_is_true(json_object_get(volume, "usage_unknown"))) {
        return xstrdup("unknown");
    }
    const json_t *used = json_object_get(json_object_get(volume, "usage"), "used");
    return used != NULL ? cli_bytes(json_number_value(used)) : xstrdup("");
}

static const struct column columns[] = {
    {'e', "PROJECT", col_project}, {'U', "USAGE", col_usage, true},       {'t', "TYPE", col_type},
    {'n', "NAME", col_name},       {'d', "DESCRIPTION", col_description}, {'c', "CONTENT-TYPE", col_content},
    {'u', "USED BY", col_used},    {'L', "LOCATION", col_location},
};

/* Builds the server's filter: "type=custom" becomes "type eq custom", and several are joined with "and". The caller
 * frees it. Returns NULL on error. */
static char *build_filter(const struct cli *cli, struct error *err)
{
    struct buf text = {0};
    buf_puts(&text, "");
    for (int i = 1; i < cli->argc; i++) {
        const char *equal = strchr(cli->argv[i], '=');
        if (equal == NULL || equal == cli->argv[i]) {
            error_set(err, STATUS_INVALID_ARGUMENT, "Not <key>=<value>: \"%s\"", cli->argv[i]);
            buf_free(&text);
            return NULL;
        }
        const char *value = equal + 1,
                   *quote = strchr(value, '"') == NULL && (*value == '\0' || strpbrk(value, " \t")) ? "\"" : "";
        buf_printf(&text, "%s%.*s eq %s%s%s", i > 1 ? " and " : "", (int)(equal - cli->argv[i]), cli->argv[i], quote,
                   value, quote);
    }
    return buf_take(&text);
}

/* Adds the field `usage` to the volumes that have one, or `usage_unknown` if their member does not answer. */
static int add_usage(struct covey_client *client, const char *pool, const char *project, json_t *volumes,
                     struct error *err)
{
    size_t index = 0;
    json_t *volume = NULL, *state = NULL;
    json_auto_t *silent = json_object(); /* the members that are not asked again */
    json_array_foreach(volumes, index, volume)
    {
        const char *name = json_text(volume, "name"), *type = json_text(volume, "type");
        const char *location = json_text(volume, "location"), *own_project = json_text(volume, "project");
        if (strchr(name, '/') != NULL || str_eq(type, "image")) {
            continue;
        }
        if (!str_empty(location) && json_object_get(silent, location) != NULL) {
            json_object_set_new(volume, "usage_unknown", json_true());
            continue;
        }
        struct error failure = ERROR_INIT;
        json_t *request = json_pack("{s:s, s:s, s:s, s:s, s:s}", "pool", pool, "type", type, "name", name, "project",
                                    str_empty(own_project) ? project : own_project, "target",
                                    str_eq(location, "none") ? "" : location);
        if (client_call(client, "StorageVolumes/GetStorageVolumeState", request, &state, &failure) == STATUS_OK) {
            json_object_update(volume, state);
            json_decref(state);
        } else if (host_is_silent(&failure)) {
            json_object_set_new(silent, location, json_true());
            json_object_set_new(volume, "usage_unknown", json_true());
        } else {
            *err = failure;
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int choose_columns(struct cli *cli, struct covey_client *client, struct columns *chosen, struct error *err)
{
    const char *letters = cli_flag(cli, "volume-columns");
    bool clustered = false;
    if (cli_clustered(cli, client, &clustered, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (letters == NULL) {
        letters = clustered ? "etndcuL" : "etndcu";
        letters += cli_switch(cli, "all-projects") ? 0 : 1;
    }
    return columns_choose(columns, countof(columns), letters, chosen, err);
}

static int list_volumes(struct cli *cli, struct covey_client *client, const char *pool, const char *filter,
                        struct error *err)
{
    struct columns chosen = {.count = 0};
    json_t *reply = NULL;
    if (choose_columns(cli, client, &chosen, err) != STATUS_OK ||
        cli_call(cli, client, "StorageVolumes/ListStorageVolumes",
                 json_pack("{s:s, s:i, s:s}", "pool", pool, "recursion", 1, "filter", filter), &reply,
                 err) != STATUS_OK) {
        return (int)err->code;
    }
    bool needs_usage = false;
    for (size_t i = 0; i < chosen.count; i++) {
        needs_usage = needs_usage || chosen.chosen[i]->state;
    }
    json_t *volumes = json_array();
    json_array_extend(volumes, json_object_get(reply, "volumes"));
    int status = needs_usage ? add_usage(client, pool, cli_project(cli, client), volumes, err) : STATUS_OK;
    if (status == STATUS_OK) {
        status = columns_print(cli, &chosen, volumes, err);
    }
    json_decref(volumes);
    json_decref(reply);
    return status;
}

int run_volume_list(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    char *pool = NULL;
    if (cli_check_format(cli, err) != STATUS_OK || cli_resolve(cli, cli->argv[0], &client, &pool, err) != STATUS_OK) {
        return (int)err->code;
    }
    char *filter = build_filter(cli, err);
    const int status = filter != NULL ? list_volumes(cli, client, pool, filter, err) : (int)err->code;
    free(filter);
    free(pool);
    return status;
}
