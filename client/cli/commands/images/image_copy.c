/* publish, image copy and image refresh, and the source of a new instance whose image is on another remote. The servers
 * transfer the image directly, unless the mode is relay. */
#include "client/cli/commands/commands.h"
#include "client/cli/commands/image.h"
#include "client/cli/commands/instance.h"
#include "client/cli/commands/noun.h"
#include "client/cli/core/call.h"
#include "client/cli/core/file_transfer.h"
#include "client/cli/core/registry_remote.h"
#include "client/cli/core/remote.h"
#include "client/cli/core/terminal.h"

#include "covey/v1/image.pb-c.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

/* Adds the secret with which another server may download a private image. */
static int add_image_secret(struct cli *cli, struct covey_client *client, const char *fingerprint, json_t *source,
                            struct error *err)
{
    json_t *operation;
    int status = cli_call(cli, client, "Images/CreateImageSecret", json_pack("{s:s}", "fingerprint", fingerprint),
                          &operation, err);
    if (status)
        return status;
    json_object_set_new(source, "secret", json_string(json_text(json_object_get(operation, "metadata"), "secret")));
    json_decref(operation);
    return STATUS_OK;
}

/* Completes the source of an image on a covey server. Takes `name`. */
static int describe_remote_image(struct cli *cli, struct covey_client *client, char *name, json_t **source,
                                 json_t **image, struct error *err)
{
    char *asked = xstrdup(name), *url = NULL, *certificate = NULL;
    int status = STATUS_OK;
    if (image_find(cli, client, &name, err) != STATUS_OK ||
        cli_call(cli, client, "Images/GetImage", json_pack("{s:s}", "fingerprint", name), image, err) != STATUS_OK ||
        remote_reach(cli, client, &url, &certificate, err) != STATUS_OK) {
        status = (int)err->code;
    } else {
        const bool public = json_is_true(json_object_get(*image, "public"));
        const char *fingerprint = json_text(*image, "fingerprint");
        *source = json_pack("{s:s,s:s,s:s,s:s,s:s,s:s,s:s}", "type", "image", "mode", "pull", "server", url, "protocol",
                            "lxd", "certificate", certificate, "fingerprint", public ? asked : fingerprint, "project",
                            cli_project(cli, client));
        status = public ? STATUS_OK : add_image_secret(cli, client, fingerprint, *source, err);
    }
    free(name);
    free(asked);
    free(url);
    free(certificate);
    return status;
}

int image_source(struct cli *cli, const char *arg, json_t **source, json_t **image, struct error *err)
{
    const char *server = remote_image_server(cli, arg);
    struct covey_client *client = NULL;
    char *name = NULL;
    *source = *image = NULL;
    if (server) {
        const json_t *registry = registry_remote_find(cli, arg);
        const char *alias = strchr(arg, ':') + 1;
        if (*alias == '\0' && registry != NULL) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "A registry has no default image; write %sNAME", arg);
        }
        *source = json_pack("{s:s,s:s,s:s,s:s,s:s}", "type", "image", "mode", "pull", "server", server, "protocol",
                            "simplestreams", "alias", *alias != '\0' ? alias : IMAGE_DEFAULT_ALIAS);
        json_object_set(*source, "protocol", json_object_get(registry, "protocol"));
        json_object_set(*source, "certificate", json_object_get(registry, "ca"));
        return STATUS_OK;
    }
    if (cli_resolve(cli, arg, &client, &name, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (*name == '\0' && *arg != '\0') {
        free(name);
        name = xstrdup(IMAGE_DEFAULT_ALIAS);
    }
    return describe_remote_image(cli, client, name, source, image, err);
}

static json_t *alias_list(const json_t *image)
{
    json_t *aliases = json_array();
    size_t index;
    const json_t *alias;
    json_array_foreach(json_object_get(image, "aliases"), index, alias)
        json_array_append_new(aliases, json_pack("{s:s,s:s}", "name", json_text(alias, "name"), "description",
                                                 json_text(alias, "description")));
    return aliases;
}

/* The target server downloads the image. */
static int copy_pull(struct cli *cli, struct covey_client *to, json_t *source, json_t *request, struct error *err)
{
    json_object_set(request, "source", source);
    return cli_call_wait(cli, to, "Images/CreateImage", json_incref(request), NULL, err);
}

/* The source server uploads the image. */
static int copy_push(struct cli *cli, struct covey_client *from, struct covey_client *to, const char *fingerprint,
                     json_t *request, struct error *err)
{
    json_t *expected;
    char *url, *certificate;
    json_object_set_new(request, "source",
                        json_pack("{s:s,s:s,s:s}", "type", "image", "mode", "push", "fingerprint", fingerprint));
    int status = cli_call(cli, to, "Images/CreateImage", json_incref(request), &expected, err);
    if (status)
        return status;
    status = remote_reach(cli, to, &url, &certificate, err);
    if (!status) {
        json_t *receiver = json_pack("{s:s,s:s,s:s}", "target", url, "certificate", certificate, "secret",
                                     json_text(json_object_get(expected, "metadata"), "secret"));
        status = cli_call_wait(cli, from, "Images/SendImage",
                               json_pack("{s:s,s:o}", "fingerprint", fingerprint, "to", receiver), NULL, err);
        free(url);
        free(certificate);
    }
    json_decref(expected);
    return status;
}

/* Forwards one message of the download to the upload. The first describes the files, and the others have their content.
 */
static int relay_part(struct covey_stream *to, const Covey__V1__ExportImageResponse *part, json_t **header,
                      struct error *err)
{
    if (part->n_files > 0 && *header != NULL) {
        json_object_set_new(*header, "filename", json_string(part->files[0]->name));
        json_object_set_new(*header, "split", json_boolean(part->n_files > 1));
        json_t *first = json_pack("{s:o}", "header", *header);
        *header = NULL;
        if (client_stream_send(to, first, err) != STATUS_OK) {
            return err->code;
        }
    }
    if (part->data.len == 0) {
        return STATUS_OK;
    }
    Covey__V1__UploadImageRequest out = COVEY__V1__UPLOAD_IMAGE_REQUEST__INIT;
    out.data = part->data;
    out.rootfs = part->file > 0;
    return rpc_send(to->call, &out.base, err);
}

/* Makes later requests to `to` go to the project that --target-project names. */
static void enter_target_project(struct cli *cli, const struct covey_client *to)
{
    if (cli_flag(cli, "target-project")) {
        cli->other_project.client = to;
        cli->other_project.name = cli_flag(cli, "target-project");
    }
}

/* Transfers the image through this program, for servers that cannot reach each other and for two projects of one
 * server. */
static int copy_relay(struct cli *cli, struct covey_client *from, struct covey_client *to, const json_t *image,
                      json_t *request, struct error *err)
{
    struct covey_stream *source, *target = NULL;
    struct progress progress = {0};
    struct error sending = ERROR_INIT;
    ProtobufCMessage *message;
    json_t *operation = NULL;
    const int64_t size = json_integer_value(json_object_get(image, "size"));
    int64_t done = 0;
    int status = client_stream_open(
        from, "Images/ExportImage",
        json_pack("{s:s, s:s}", "fingerprint", json_text(image, "fingerprint"), "project", cli_project(cli, from)), -1,
        &source, err);
    if (status != STATUS_OK) {
        return status;
    }
    status = client_stream_open(to, "Images/UploadImage", NULL, -1, &target, err);
    if (status != STATUS_OK) {
        covey_stream_free(source);
        return status;
    }
    enter_target_project(cli, to);
    json_t *header = json_copy(request);
    json_object_set_new(header, "project", json_string(cli_project(cli, to)));
    json_object_set(header, "fingerprint", json_object_get(image, "fingerprint"));
    json_object_set(header, "properties", json_object_get(image, "properties"));
    int received = STATUS_OK;
    while (status == STATUS_OK && (received = client_stream_receive(source, &message, &sending)) == STATUS_OK) {
        const Covey__V1__ExportImageResponse *part = (const Covey__V1__ExportImageResponse *)message;
        status = relay_part(target, part, &header, &sending);
        done += (int64_t)part->data.len;
        cli_progress(cli, &progress, "Copying the image", done, size);
    }
    cli_progress_end(&progress);
    json_decref(header);
    if (received != STATUS_OK && (status = client_stream_status(source, &sending)) != STATUS_OK) {
        rpc_cancel(target->call); /* the other server would wait for the rest */
    }
    covey_stream_free(source);
    if (cli_upload_end(target, status, &sending, &operation, err) != STATUS_OK) {
        return (int)err->code;
    }
    status = cli_wait(cli, to, operation, NULL, err);
    json_decref(operation);
    return status;
}

/* Gets the image that `arg` names from a server that is not a public image server. */
static int source_image(struct cli *cli, const char *arg, struct covey_client **from, json_t **image, struct error *err)
{
    char *fingerprint;
    int status = noun_resolve_word(cli, &noun_images, arg, from, &fingerprint, err);
    if (!status)
        status = noun_get_named(cli, &noun_images, *from, fingerprint, image, NULL, err);
    free(fingerprint);
    return status;
}

static json_t *wanted_aliases(struct cli *cli, const json_t *image)
{
    const char *aliases[CLI_FLAGS_MAX];
    json_t *list = cli_switch(cli, "copy-aliases") ? alias_list(image) : json_array();
    const size_t count = cli_flag_list(cli, "alias", aliases, countof(aliases));
    for (size_t i = 0; i < count; i++)
        json_array_append_new(list, json_pack("{s:s}", "name", aliases[i]));
    return list;
}

/* `image` is NULL for an image of a public server, which only the mode pull can copy; `source` is for that mode. */
static int transfer_image(struct cli *cli, struct covey_client *from, struct covey_client *to, const char *mode,
                          json_t *source, const json_t *image, struct error *err)
{
    const char *profiles[CLI_FLAGS_MAX];
    const size_t count = cli_flag_list(cli, "profile", profiles, CLI_FLAGS_MAX);
    json_t *request = json_pack("{s:b,s:b,s:o}", "public", cli_switch(cli, "public"), "auto_update",
                                cli_switch(cli, "auto-update"), "aliases", wanted_aliases(cli, image));
    if (count > 0) {
        json_object_set_new(request, "profiles", json_array());
    }
    for (size_t i = 0; i < count; i++) {
        json_array_append_new(json_object_get(request, "profiles"), json_string(profiles[i]));
    }
    int status = STATUS_OK;
    if (str_eq(mode, "relay")) {
        status = copy_relay(cli, from, to, image, request, err);
    } else {
        enter_target_project(cli, to);
        status = str_eq(mode, "push") ? copy_push(cli, from, to, json_text(image, "fingerprint"), request, err)
                                      : copy_pull(cli, to, source, request, err);
    }
    json_decref(request);
    return status;
}

/* Copies the image that `arg` names. */
static int copy_image(struct cli *cli, const char *arg, struct covey_client *to, struct error *err)
{
    struct covey_client *from = NULL;
    json_t *source = NULL, *image = NULL;
    const char *mode = cli_flag(cli, "image-mode") ? cli_flag(cli, "image-mode") : "pull";
    if (!str_eq(mode, "pull") && !str_eq(mode, "push") && !str_eq(mode, "relay"))
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid mode \"%s\": it must be pull, push or relay", mode);
    const bool public_server = remote_image_server(cli, arg) != NULL;
    if (public_server && !str_eq(mode, "pull"))
        return error_set(err, STATUS_INVALID_ARGUMENT, "Images of a public server can only be copied with --mode pull");
    if (!public_server && cli_resolve(cli, arg, &from, NULL, err) != STATUS_OK)
        return (int)err->code;
    if (from == to && !cli_flag(cli, "target-project"))
        return error_set(err, STATUS_INVALID_ARGUMENT, "The source and target servers must be different");
    if (from == to) /* works also when the server does not listen on the network */
        mode = "relay";
    int status = str_eq(mode, "pull") ? image_source(cli, arg, &source, &image, err)
                                      : source_image(cli, arg, &from, &image, err);
    if (!status && image)
        status = image_check_type(cli, image, err);
    if (!status && source && cli_switch(cli, "image-vm"))
        json_object_set_new(source, "image_type", json_string("virtual-machine"));
    if (!status)
        status = transfer_image(cli, from, to, mode, source, image, err);
    json_decref(source);
    json_decref(image);
    return status;
}

int run_image_copy(struct cli *cli, struct error *err)
{
    struct covey_client *to = NULL;
    if (cli_resolve(cli, cli->argv[1], &to, NULL, err) != STATUS_OK ||
        copy_image(cli, cli->argv[0], to, err) != STATUS_OK)
        return (int)err->code;
    cli_say(cli, "Image copied successfully!\n");
    return STATUS_OK;
}

int run_image_refresh(struct cli *cli, struct error *err)
{
    int status = STATUS_OK;
    for (int i = 0; i < cli->argc && !status; i++) {
        struct covey_client *client;
        char *fingerprint;
        json_t *final = NULL;
        status = noun_resolve_word(cli, &noun_images, cli->argv[i], &client, &fingerprint, err);
        if (!status)
            status = cli_call_wait(cli, client, "Images/RefreshImage", json_pack("{s:s}", "fingerprint", fingerprint),
                                   &final, err);
        if (!status)
            cli_say(cli, json_is_true(json_object_get(json_object_get(final, "metadata"), "refreshed"))
                             ? "Image refreshed successfully!\n"
                             : "Image already up to date.\n");
        json_decref(final);
        free(fingerprint);
    }
    return status;
}

/* Stops a running instance if --force allows it. *stopped tells the caller to start it again. */
static int stop_for_publishing(struct cli *cli, struct covey_client *client, const char *name, bool *stopped,
                               struct error *err)
{
    json_t *instance;
    *stopped = false;
    int status = cli_call(cli, client, "Instances/GetInstance", json_pack("{s:s}", "name", name), &instance, err);
    if (status)
        return status;
    const json_int_t code = json_integer_value(json_object_get(instance, "status_code"));
    if (code != 0 && code != 102 &&
        !json_is_true(json_object_get(instance, "state_unknown"))) { /* the server refuses that */
        status = cli_switch(cli, "force")
                     ? cli_stop_and_keep(cli, client, instance, err)
                     : error_set(err, STATUS_FAILED_PRECONDITION,
                                 "The instance is currently running. Use --force to have it stopped and restarted");
        *stopped = status == STATUS_OK;
    }
    json_decref(instance);
    return status;
}

/* Moves a published image to the server `to`. The copy at the source is deleted also after a failure. */
static int deliver_image(struct cli *cli, struct covey_client *from, struct covey_client *to, const char *fingerprint,
                         struct error *err)
{
    json_t *image = NULL, *request = json_pack("{s:b}", "public", cli_switch(cli, "public"));
    const bool copied = noun_get_named(cli, &noun_images, from, fingerprint, &image, NULL, err) == STATUS_OK &&
                        copy_relay(cli, from, to, image, request, err) == STATUS_OK;
    json_decref(image);
    json_decref(request);
    const int removed = cli_call_wait(cli, from, "Images/DeleteImage", json_pack("{s:s}", "fingerprint", fingerprint),
                                      NULL, copied ? err : ERROR_IGNORED);
    return copied ? removed : (int)err->code;
}

static int name_published_image(struct cli *cli, struct covey_client *client, const char *fingerprint,
                                struct error *err)
{
    const char *aliases[CLI_FLAGS_MAX];
    const size_t count = cli_flag_list(cli, "alias", aliases, CLI_FLAGS_MAX);
    for (size_t i = 0; i < count; i++) {
        if (image_add_alias(cli, client, aliases[i], fingerprint, err) != STATUS_OK) {
            return error_prefix(err, "Image %.12s was created, but not its alias \"%s\"", fingerprint, aliases[i]);
        }
    }
    cli_say(cli, "Instance published with fingerprint: %s\n", fingerprint);
    return STATUS_OK;
}

int run_publish(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    char *name;
    json_t *properties = json_object(), *final = NULL;
    const char *expires = cli_flag(cli, "expire"), *compression = cli_flag(cli, "compression");
    bool stopped = false;
    int status = cli_resolve(cli, cli->argv[0], &client, &name, err);
    struct covey_client *target = status ? NULL : client;
    const bool names_target = cli->argc > 1 && cli->argv[1][strcspn(cli->argv[1], ":=")] == ':';
    if (!status && (names_target || cli_is_stock(cli)))
        status = cli_resolve(cli, names_target ? cli->argv[1] : NULL, &target, NULL, err);
    for (int i = names_target ? 2 : 1; i < cli->argc && !status; i++)
        status = cli_pair(properties, cli->argv[i], err);
    if (!status)
        status = image_check_aliases(cli, target, err);
    const bool snapshot = !status && strchr(name, '/');
    if (!status && !snapshot)
        status = stop_for_publishing(cli, client, name, &stopped, err);
    if (status) {
        json_decref(properties);
        free(name);
        return status;
    }
    json_t *request = json_pack("{s:{s:s,s:s},s:b,s:o,s:s}", "source", "type", snapshot ? "snapshot" : "instance",
                                "name", name, "public", cli_switch(cli, "public"), "properties", properties,
                                "compression_algorithm", compression ? compression : "");
    if (expires)
        json_object_set_new(request, "expires_at", json_string(expires));
    status = cli_call_wait(cli, client, "Images/CreateImage", request, &final, err);
    struct error start = ERROR_INIT;
    const bool stays_stopped =
        stopped && cli_change_and_wait(cli, client, name, "start", -1, false, &start) != STATUS_OK;
    const char *fingerprint = json_text(json_object_get(final, "metadata"), "fingerprint");
    if (!status && target != client)
        status = deliver_image(cli, client, target, fingerprint, err);
    if (!status)
        status = name_published_image(cli, target, fingerprint, err);
    if (stays_stopped && status) {
        line_fprintf(stderr, "Warning: The instance was not started again: %s\n", start.text);
    } else if (stays_stopped) {
        *err = start;
        status = error_prefix(err, "Image %.12s was created, but the instance was not started again", fingerprint);
    }
    json_decref(final);
    free(name);
    return status;
}
