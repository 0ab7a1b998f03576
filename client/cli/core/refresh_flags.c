/* See refresh_flags.h. */
#include "refresh_flags.h"

void cli_add_replace(const struct cli *cli, json_t *source)
{
    if (cli_switch(cli, "refresh-replace")) {
        json_object_set_new(source, "replace", json_true());
    }
}

int cli_check_refresh(const struct cli *cli, struct error *err)
{
    if (cli_switch(cli, "refresh-replace") && !cli_switch(cli, "refresh")) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "--replace needs --refresh");
    }
    if (cli_switch(cli, "refresh-exclude-older") && !cli_switch(cli, "refresh")) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "--refresh-exclude-older needs --refresh");
    }
    return STATUS_OK;
}
