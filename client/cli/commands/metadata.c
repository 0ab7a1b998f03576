/* config metadata …, config template …: what an instance's image said about it, and the files that are written from templates. */
#include "client/cli/commands/commands.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/questions.h"
#include "noun.h"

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
    struct covey_client *client;
    char *name = NULL;
    json_t *metadata = NULL;
    int status = get_metadata(cli, &client, &name, &metadata, NULL, err);
    status = status == STATUS_OK ? cli_print_yaml(metadata) : status;
    json_decref(metadata);
    free(name);
    return status;
}

int run_metadata_edit(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    char *name = NULL, *etag = NULL;
    json_t *metadata = NULL, *changed = NULL;
    int status = get_metadata(cli, &client, &name, &metadata, &etag, err);
    status = status == STATUS_OK ? record_edit(cli, NULL, metadata, &etag, &changed, err) : status;
    if (status == STATUS_OK) {
        json_t *request = json_pack("{s:s, s:O}", "name", name, "metadata", changed);
        if (etag != NULL) {
            json_object_set_new(request, "if_match", json_string(etag));
        }
        status = cli_call(cli, client, "Instances/UpdateInstanceMetadata", request, NULL, err);
    }
    json_decref(metadata);
    json_decref(changed);
    free(etag);
    free(name);
    return status;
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
    int status = cli_check_format(cli, err);
    status = status == STATUS_OK ? noun_resolve(cli, &noun_instances, &client, &name, err) : status;
    status = status == STATUS_OK ? cli_call(cli, client, "Instances/ListInstanceTemplates",
                                            json_pack("{s:s}", "name", name), &reply, err)
                                 : status;
    if (status == STATUS_OK) {
        json_t *none = json_array();
        const json_t *names = json_object_get(reply, "names");
        table_init(&table, headers, 1);
        json_array_foreach(names, index, file) table_add(&table, json_string_value(file));
        status = cli_list_end(cli, &table, names != NULL ? names : none, err);
        json_decref(none);
    }
    json_decref(reply);
    free(name);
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
    struct covey_client *client;
    char *name = NULL;
    struct buf text = {0};
    int status = noun_resolve(cli, &noun_instances, &client, &name, err);
    status = status == STATUS_OK ? read_template(cli, client, name, &text, err) : status;
    if (status == STATUS_OK) {
        fwrite(text.data, 1, text.len, stdout);
    }
    buf_free(&text);
    free(name);
    return status;
}

int run_template_create(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    char *name = NULL;
    const struct buf nothing = {0};
    int status = noun_resolve(cli, &noun_instances, &client, &name, err);
    status = status == STATUS_OK ? write_template(cli, client, name, &nothing, err) : status;
    free(name);
    return status;
}

int run_template_edit(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    char *name = NULL;
    struct buf text = {0}, edited = {0};
    int status = noun_resolve(cli, &noun_instances, &client, &name, err);
    status = status == STATUS_OK && cli_stdin_is_terminal(cli) ? read_template(cli, client, name, &text, err) : status;
    status = status == STATUS_OK ? cli_edit(cli, text.data != NULL ? text.data : "", &edited, err) : status;
    status = status == STATUS_OK ? write_template(cli, client, name, &edited, err) : status;
    buf_free(&text);
    buf_free(&edited);
    free(name);
    return status;
}

int run_template_delete(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    char *name = NULL;
    int status = noun_resolve(cli, &noun_instances, &client, &name, err);
    status = status == STATUS_OK ? cli_call(cli, client, "Instances/DeleteInstanceTemplate",
                                            json_pack("{s:s, s:s}", "name", name, "path", cli->argv[1]), NULL, err)
                                 : status;
    free(name);
    return status;
}
