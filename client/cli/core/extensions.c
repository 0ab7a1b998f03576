/* See extensions.h. */
#include "extensions.h"

bool cli_has_extension(const json_t *server, const char *name)
{
    const json_t *extensions = json_object_get(server, "api_extensions");
    for (size_t i = 0; i < json_array_size(extensions); i++) {
        if (str_eq(json_string_value(json_array_get(extensions, i)), name)) {
            return true;
        }
    }
    return false;
}

int cli_require_extension(struct cli *cli, struct covey_client *client, const char *name, const char *refusal,
                          struct error *err)
{
    json_t *server = NULL;
    if (cli_call(cli, client, "Server/GetServer", json_object(), &server, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool known = cli_has_extension(server, name);
    json_decref(server);
    return known ? STATUS_OK : error_set(err, STATUS_UNIMPLEMENTED, "%s", refusal);
}

void cli_add_replace(const struct cli *cli, json_t *source)
{
    if (cli_switch(cli, "refresh-replace")) {
        json_object_set_new(source, "replace", json_true());
    }
}

int cli_check_refresh(struct cli *cli, struct covey_client *client, struct error *err)
{
    if (cli_switch(cli, "refresh-replace") && !cli_switch(cli, "refresh")) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "--replace needs --refresh");
    }
    if (!cli_switch(cli, "refresh-exclude-older")) {
        return STATUS_OK;
    }
    if (!cli_switch(cli, "refresh")) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "--refresh-exclude-older needs --refresh");
    }
    return cli_require_extension(cli, client, "custom_volume_refresh_exclude_older_snapshots",
                                 "--refresh-exclude-older: the server cannot leave older snapshots out", err);
}
