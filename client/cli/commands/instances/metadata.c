/* config metadata and config template: the image metadata of an instance, and its file templates. */
#include "client/cli/commands/commands.h"
#include "client/cli/commands/noun.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/questions.h"
#include "client/cli/core/terminal.h"
#include "client/cli/core/unknown_keys.h"

#include <stdlib.h>
#include <string.h>

static int get_metadata(struct cli *cli, struct covey_client **client, char **name, json_t **metadata, char **etag,
                        struct error *err)
{
    json_t *reply = NULL;
    int status = noun_resolve(cli, &noun_instances, client, name, err);
    if (status != STATUS_OK) {
        return status;
    }
    status = cli_call_etag(cli, *client, "Instances/GetInstanceMetadata", json_pack("{s:s}", "name", *name), &reply,
                           etag, err);
    *metadata = json_incref(json_object_get(reply, "metadata"));
    json_decref(reply);
    return status;
}

int run_metadata_show(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    char *name = NULL;
    json_t *metadata = NULL;
    const int status = get_metadata(cli, &client, &name, &metadata, NULL, err) == STATUS_OK ? cli_print_yaml(metadata)
                                                                                            : (int)err->code;
    json_decref(metadata);
    free(name);
    return status;
}

static int edit_metadata(struct cli *cli, const json_t *metadata, char **etag, json_t **changed, struct error *err)
{
    if (record_edit(cli, NULL, metadata, etag, changed, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *response = json_pack("{s:O}", "metadata", *changed);
    const int status = unknown_keys_check("Instances/GetInstanceMetadata", response, err);
    json_decref(response);
    return status;
}

int run_metadata_edit(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    char *name = NULL;
    char *etag = NULL;
    json_t *metadata = NULL, *changed = NULL;
    const bool done = get_metadata(cli, &client, &name, &metadata, &etag, err) == STATUS_OK &&
                      edit_metadata(cli, metadata, &etag, &changed, err) == STATUS_OK &&
                      cli_call(cli, client, "Instances/UpdateInstanceMetadata",
                               json_pack("{s:s, s:O, s:s*}", "name", name, "metadata", changed, "if_match", etag), NULL,
                               err) == STATUS_OK;
    json_decref(metadata);
    json_decref(changed);
    free(etag);
    free(name);
    return done ? STATUS_OK : (int)err->code;
}

/* ---- templates ---- */

int run_template_list(struct cli *cli, struct error *err)
{
    static const char *const headers[] = {"FILENAME"};
    struct covey_client *client;
    char *name = NULL;
    json_t *reply = NULL;
    const json_t *file;
    struct table table;
    size_t index;
    if (cli_check_format(cli, err) != STATUS_OK ||
        noun_resolve(cli, &noun_instances, &client, &name, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *request = json_pack("{s:s}", "name", name);
    free(name);
    if (cli_call(cli, client, "Instances/ListInstanceTemplates", request, &reply, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *none = json_array();
    const json_t *names = json_object_get(reply, "names");
    table_init(&table, headers, 1);
    json_array_foreach(names, index, file) table_add(&table, json_string_value(file));
    const int status = cli_list_end(cli, &table, names != NULL ? names : none, err);
    json_decref(none);
    json_decref(reply);
    return status;
}

static int read_template(struct cli *cli, struct covey_client *client, const char *name, struct buf *text,
                         struct error *err)
{
    const int status = cli_read_file(cli, client, "Instances/GetInstanceTemplate",
                                     json_pack("{s:s, s:s}", "name", name, "path", cli->argv[1]), text, err);
    if (text->data == NULL) {
        buf_puts(text, "");
    }
    return status;
}

static int write_template(struct cli *cli, struct covey_client *client, const char *name, const struct buf *text,
                          struct error *err)
{
    struct buf encoded = {0};
    buf_puts(&encoded, "");
    buf_base64(&encoded, text->data != NULL ? text->data : "", text->len);
    const int status =
        cli_call(cli, client, "Instances/WriteInstanceTemplate",
                 json_pack("{s:s, s:s, s:s}", "name", name, "path", cli->argv[1], "data", encoded.data), NULL, err);
    buf_free(&encoded);
    return status;
}

int run_template_show(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    char *name = NULL;
    struct buf text = {0};
    if (noun_resolve(cli, &noun_instances, &client, &name, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = read_template(cli, client, name, &text, err);
    if (status == STATUS_OK) {
        terminal_write_raw(stdout, text.data, text.len);
    }
    buf_free(&text);
    free(name);
    return status;
}

int run_template_create(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    char *name = NULL;
    if (noun_resolve(cli, &noun_instances, &client, &name, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = write_template(cli, client, name, &(struct buf){0}, err);
    free(name);
    return status;
}

int run_template_edit(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    char *name = NULL;
    struct buf text = {0}, edited = {0};
    const bool done = noun_resolve(cli, &noun_instances, &client, &name, err) == STATUS_OK &&
                      (!cli_stdin_is_terminal(cli) || read_template(cli, client, name, &text, err) == STATUS_OK) &&
                      cli_edit(cli, text.data != NULL ? text.data : "", &edited, err) == STATUS_OK &&
                      write_template(cli, client, name, &edited, err) == STATUS_OK;
    buf_free(&text);
    buf_free(&edited);
    free(name);
    return done ? STATUS_OK : (int)err->code;
}

int run_template_delete(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    char *name = NULL;
    if (noun_resolve(cli, &noun_instances, &client, &name, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *request = json_pack("{s:s, s:s}", "name", name, "path", cli->argv[1]);
    free(name);
    return cli_call(cli, client, "Instances/DeleteInstanceTemplate", request, NULL, err);
}
