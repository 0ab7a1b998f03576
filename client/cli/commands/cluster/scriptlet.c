/* cluster try-scriptlet: tests a placement scriptlet before it is configured. */
#include "client/cli/commands/commands.h"
#include "client/cli/commands/instance.h"
#include "client/cli/core/remote.h"
#include "server/lib/yaml/yaml_json.h"
#include <stdlib.h>

static int read_file(const char *path, struct buf *out, struct error *err)
{
    return file_read(path, CLI_INPUT_BYTES_MAX, out, err);
}

/* Reads the body of POST /1.0/instances from a YAML file. */
static int read_request(const char *path, json_t **request, struct error *err)
{
    struct buf text = {0};
    int status = read_file(path, &text, err);
    *request = status ? NULL : yaml_parse(text.data, text.len, true, err);
    buf_free(&text);
    if (status || !*request) {
        return (int)err->code;
    }
    if (!json_is_object(*request)) {
        json_decref(*request);
        *request = NULL;
        return error_set(err, STATUS_INVALID_ARGUMENT, "%s must contain an instance request as a YAML map", path);
    }
    return STATUS_OK;
}

int run_cluster_try_scriptlet(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    struct buf source = {0};
    json_t *request = NULL;
    int status = read_file(cli->argv[0], &source, err);
    if (status || (status = read_request(cli->argv[1], &request, err)) ||
        (status = cli_connect(cli, NULL, &client, err))) {
        buf_free(&source);
        json_decref(request);
        return status;
    }
    char *name = xstrdup(json_text(request, "name"));
    json_t *text = json_stringn(source.data, source.len);
    buf_free(&source);
    if (text) {
        json_object_set_new(request, "scriptlet", text);
        status = placement_dry_run(cli, client, name, request, err);
    } else {
        json_decref(request);
        status = error_set(err, STATUS_INVALID_ARGUMENT, "%s is not UTF-8 text", cli->argv[0]);
    }
    free(name);
    return status;
}
