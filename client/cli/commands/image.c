/* image …: lists, downloads, aliases. */
#include "client/cli/core/columns.h"
#include "client/cli/commands/commands.h"
#include "client/cli/commands/image.h"
#include "client/cli/core/call.h"
#include "client/cli/core/local_file.h"
#include "client/cli/core/file_transfer.h"
#include "client/cli/core/output.h"
#include "client/cli/core/registry_remote.h"
#include "client/cli/core/remote.h"
#include "client/cli/core/filter.h"
#include "noun.h"
#include "covey/v1/image.pb-c.h"
#include "client/cli/core/terminal.h"
#include "proto/core/hint.h"
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { IMAGE_MB = 1 << 20 /* what lxc calls so */ };

int image_find(struct cli *cli, struct covey_client *client, char **name, struct error *err)
{
    json_t *alias;
    int status = cli_call(cli, client, "Images/GetImageAlias", json_pack("{s:s}", "name", *name), &alias, err);
    if (status)
        return status == STATUS_NOT_FOUND ? STATUS_OK : status;
    free(*name);
    *name = xstrdup(json_text(alias, "target"));
    json_decref(alias);
    return STATUS_OK;
}

int image_check_type(struct cli *cli, const json_t *image, struct error *err)
{
    return !cli_switch(cli, "image-vm") || str_eq(json_text(image, "type"), "virtual-machine")
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT, "Image %.12s is not the image of a virtual machine", json_text(image, "fingerprint"));
}

/* The image that the first word names, of a cluster or of a public image server. */
static int get_image(struct cli *cli, json_t **image, struct error *err)
{
    struct covey_client *client;
    const char *server = remote_image_server(cli, cli->argv[0]);
    if (server && !registry_remote_find(cli, cli->argv[0]))
        return image_server_find(server, strchr(cli->argv[0], ':') + 1, cli_switch(cli, "image-vm"), image, err);
    int status = noun_get(cli, &noun_images, &client, image, NULL, err);
    if (!status && (status = image_check_type(cli, *image, err)) != STATUS_OK)
        json_decref(*image);
    return status;
}

int run_image_show(struct cli *cli, struct error *err)
{
    json_t *image;
    int status = get_image(cli, &image, err);
    if (status)
        return status;
    json_t *shown = record_only(image, noun_images.writable);
    status = cli_print_yaml(shown);
    json_decref(shown);
    json_decref(image);
    return status;
}

int run_image_info(struct cli *cli, struct error *err)
{
    json_t *image, *value;
    int status = get_image(cli, &image, err);
    if (status)
        return status;
    const char *key;
    size_t index;
    static const char *const times[] = {"created_at", "uploaded_at", "expires_at", "last_used_at"};
    char at[4][CLI_SHORT_TIME_SIZE];
    for (size_t i = 0; i < 4; i++)
        cli_minute_time(json_text(image, times[i]), at[i]);
    line_printf("Fingerprint: %s\nSize: %.2fMB\nArchitecture: %s\nType: %s\nPublic: %s\nTimestamps:\n", json_text(image, "fingerprint"),
                json_number_value(json_object_get(image, "size")) / IMAGE_MB, json_text(image, "architecture"), json_text(image, "type"),
                json_is_true(json_object_get(image, "public")) ? "yes" : "no");
    printf("    Created: %s\n    Uploaded: %s\n    Expires: %s\n    Last used: %s\nProperties:\n", at[0], at[1], *at[2] ? at[2] : "never", *at[3] ? at[3] : "never");
    json_object_foreach(json_object_get(image, "properties"), key, value) line_printf("    %s: %s\n", key, json_string_value(value));
    printf("Aliases:\n");
    json_array_foreach(json_object_get(image, "aliases"), index, value) line_printf("    - %s\n", json_text(value, "name"));
    printf("Cached: %s\nAuto update: %s\nProfiles:\n", json_is_true(json_object_get(image, "cached")) ? "yes" : "no",
           json_is_true(json_object_get(image, "auto_update")) ? "enabled" : "disabled");
    json_array_foreach(json_object_get(image, "profiles"), index, value) line_printf("    - %s\n", json_string_value(value));
    json_decref(image);
    return STATUS_OK;
}

/* The arguments of a list: an optional "remote:" first, then filters, of which one may stand right behind the colon. NULL: no remote. */
static const char *list_remote(struct cli *cli, int *filters)
{
    char *word = cli->argc ? cli->argv[0] : NULL, *colon = word ? strchr(word, ':') : NULL;
    const bool named = colon && !memchr(word, '=', (size_t)(colon - word));
    *filters = named && !colon[1] ? 1 : 0;
    if (named && colon[1])
        cli->argv[0] = colon + 1;
    return named ? word : NULL;
}

static int list_start(struct cli *cli, struct covey_client **client, int *filters, struct error *err)
{
    int status = cli_check_format(cli, err);
    return status ? status : cli_resolve(cli, list_remote(cli, filters), client, NULL, err);
}

/* Of a cluster, or of a public image server. */
static int list_images(struct cli *cli, json_t **images, int *filters, struct error *err)
{
    struct covey_client *client;
    json_t *reply;
    const char *server = remote_image_server(cli, cli->argc ? cli->argv[0] : NULL);
    if (server && registry_remote_find(cli, cli->argv[0]))
        server = NULL; /* refused below */
    int status = server ? cli_check_format(cli, err) : list_start(cli, &client, filters, err);
    *images = NULL;
    if (server && !status) {
        list_remote(cli, filters);
        return image_server_list(server, images, err);
    }
    if (!status)
        status = cli_call(cli, client, "Images/ListImages", json_pack("{s:i}", "recursion", 1), &reply, err);
    if (!status) {
        *images = json_incref(json_object_get(reply, "images"));
        json_decref(reply);
    }
    return status;
}

static char *col_alias(const json_t *image)
{
    const json_t *aliases = json_object_get(image, "aliases"), *alias;
    const char *shortest = NULL;
    size_t index;
    json_array_foreach(aliases, index, alias)
    {
        if (!shortest || strlen(json_text(alias, "name")) < strlen(shortest))
            shortest = json_text(alias, "name");
    }
    return json_array_size(aliases) > 1 ? xasprintf("%s (%zu more)", shortest, json_array_size(aliases) - 1) : xstrdup(shortest ? shortest : "");
}

static char *col_aliases(const json_t *image)
{
    struct buf text = {0};
    size_t index;
    const json_t *alias;
    json_array_foreach(json_object_get(image, "aliases"), index, alias) buf_printf(&text, "%s%s", index ? "\n" : "", json_text(alias, "name"));
    return text.data ? buf_take(&text) : xstrdup("");
}

static char *col_uploaded(const json_t *image)
{
    char text[CLI_SHORT_TIME_SIZE];
    cli_short_time(json_text(image, "uploaded_at"), text);
    return xstrdup(text);
}

static char *col_print(const json_t *image) { return xasprintf("%.12s", json_text(image, "fingerprint")); }
static char *col_fingerprint(const json_t *image) { return xstrdup(json_text(image, "fingerprint")); }
static char *col_public(const json_t *image) { return xstrdup(json_is_true(json_object_get(image, "public")) ? "yes" : "no"); }
static char *col_description(const json_t *image) { return xstrdup(json_text(json_object_get(image, "properties"), "description")); }
static char *col_architecture(const json_t *image) { return xstrdup(json_text(image, "architecture")); }
static char *col_type(const json_t *image) { return text_upper(json_text(image, "type")); }
static char *col_project(const json_t *image) { return xstrdup(json_text(image, "project")); }
static char *col_size(const json_t *image) { return xasprintf("%.2fMB", json_number_value(json_object_get(image, "size")) / IMAGE_MB); }

static const struct column columns[] = {
    {'l', "ALIAS", col_alias},       {'L', "ALIASES", col_aliases},           {'f', "FINGERPRINT", col_print},        {'F', "FINGERPRINT", col_fingerprint},
    {'p', "PUBLIC", col_public},     {'d', "DESCRIPTION", col_description},   {'a', "ARCHITECTURE", col_architecture}, {'t', "TYPE", col_type},
    {'s', "SIZE", col_size},         {'u', "UPLOAD DATE", col_uploaded},       {'e', "PROJECT", col_project},
};

int run_image_list(struct cli *cli, struct error *err)
{
    struct columns chosen;
    json_t *images = NULL;
    int first;
    const char *letters = cli_flag(cli, "image-columns") ? cli_flag(cli, "image-columns") : cli_switch(cli, "all-projects") ? "elfpdatsu" : "lfpdatsu";
    int status = columns_choose(columns, sizeof(columns) / sizeof(*columns), letters, &chosen, err);
    if (!status)
        status = list_images(cli, &images, &first, err);
    if (status) {
        json_decref(images);
        return status;
    }
    json_t *raw = json_array(), *image;
    size_t index;
    json_array_foreach(images, index, image)
    {
        if (filters_match_image(image, cli->argv + first, cli->argc - first))
            json_array_append(raw, image);
    }
    status = columns_print(cli, &chosen, raw, err);
    json_decref(raw);
    json_decref(images);
    return status;
}

int run_image_delete(struct cli *cli, struct error *err)
{
    int status = STATUS_OK;
    for (int i = 0; i < cli->argc && !status; i++) {
        struct covey_client *client;
        char *fingerprint;
        status = noun_resolve_word(cli, &noun_images, cli->argv[i], &client, &fingerprint, err);
        if (!status)
            status = cli_call_wait(cli, client, "Images/DeleteImage", json_pack("{s:s}", "fingerprint", fingerprint), NULL, err);
        free(fingerprint);
    }
    return status;
}

/* ---- aliases of new images ---- */

static bool moves_aliases(struct cli *cli)
{
    return cli_switch(cli, "reuse") || str_eq(cli->program, "lxc");
}

int image_check_aliases(struct cli *cli, struct covey_client *client, struct error *err)
{
    const char *aliases[CLI_FLAGS_MAX];
    const size_t count = moves_aliases(cli) ? 0 : cli_flag_list(cli, "alias", aliases, CLI_FLAGS_MAX);
    for (size_t i = 0; i < count; i++) {
        json_auto_t *old = NULL;
        const int status = cli_call(cli, client, "Images/GetImageAlias", json_pack("{s:s}", "name", aliases[i]), &old, err);
        if (status == STATUS_OK) {
            error_set(err, STATUS_ALREADY_EXISTS, "Alias \"%s\" already names the image %.12s", aliases[i],
                      json_text(old, "target"));
            return error_hint(err, "choose another alias, or add --reuse to move it to the new image");
        }
        if (status != STATUS_NOT_FOUND) {
            return status;
        }
        *err = (struct error)ERROR_INIT;
    }
    return STATUS_OK;
}

int image_add_alias(struct cli *cli, struct covey_client *client, const char *name, const char *fingerprint, struct error *err)
{
    json_t *old;
    int status = cli_call(cli, client, "Images/GetImageAlias", json_pack("{s:s}", "name", name), &old, err);
    if (!status) { /* the creation refuses an alias that another image has taken since the check */
        const bool replaces = moves_aliases(cli) || str_eq(json_text(old, "target"), fingerprint);
        json_decref(old);
        if (replaces)
            status = cli_call(cli, client, "Images/DeleteImageAlias", json_pack("{s:s}", "name", name), NULL, err);
    } else if (status == STATUS_NOT_FOUND) {
        status = STATUS_OK;
    }
    if (!status)
        status = cli_call(cli, client, "Images/CreateImageAlias", json_pack("{s:s,s:s}", "name", name, "target", fingerprint), NULL, err);
    return status;
}

/* ---- export ---- */

static bool file_name_safe(const char *name) { return *name && !strchr(name, '/') && strcmp(name, ".") != 0 && strcmp(name, "..") != 0; }

static int open_export(const char *where, const char *name, size_t files, size_t index, struct local_file *file, char **path, struct error *err)
{
    struct stat info;
    if (!file_name_safe(name))
        return error_set(err, STATUS_INTERNAL, "The server sent an invalid file name");
    const char *dot = strchr(name, '.');
    if (!where || (stat(where, &info) == 0 && S_ISDIR(info.st_mode)))
        *path = xasprintf("%s/%s", where ? where : ".", name);
    else if (files == 1)
        *path = xasprintf("%s%s", where, dot && !(strlen(where) > strlen(dot) && str_eq(where + strlen(where) - strlen(dot), dot)) ? dot : "");
    else
        *path = xasprintf("%s%s%s", where, index ? ".root" : "", dot ? dot : "");
    const bool is_named = str_eq(*path, where);
    *file = (struct local_file){.folder = AT_FDCWD, .name = *path, .mode = 0644, .is_chosen = is_named, .keeps_existing = !is_named, .slot = index};
    return local_file_open(file, err);
}

static int download(struct cli *cli, struct covey_stream *stream, const char *where, struct error *err)
{
    struct progress progress = {0};
    int64_t total = 0, done = 0;
    struct local_file out[2] = {{.fd = -1}, {.fd = -1}};
    char *paths[2] = {NULL, NULL};
    uint64_t left[2] = {0, 0};
    size_t files = 0;
    int status;
    ProtobufCMessage *message;
    while (!(status = client_stream_receive(stream, &message, err))) {
        const Covey__V1__ExportImageResponse *part = (const Covey__V1__ExportImageResponse *)message;
        if (!files && (!part->n_files || part->n_files > 2))
            status = error_set(err, STATUS_INTERNAL, "the server sent %zu files", part->n_files);
        for (size_t i = 0; !files && !status && i < part->n_files; i++) {
            status = open_export(where, part->files[i]->name, part->n_files, i, &out[i], &paths[i], err);
            left[i] = (uint64_t)part->files[i]->size;
            total += part->files[i]->size;
        }
        if (!files)
            files = part->n_files;
        if (!status && part->data.len) {
            if (part->file >= files || part->data.len > left[part->file])
                status = error_set(err, STATUS_INTERNAL, "the server sent more data than announced");
            else if (!(status = cli_write_all(out[part->file].fd, part->data.data, part->data.len, "the image", err)))
                left[part->file] -= part->data.len;
        }
        if (status)
            break;
        done += (int64_t)part->data.len;
        cli_progress(cli, &progress, "Exporting the image", done, total);
    }
    cli_progress_end(&progress);
    if (status == STATUS_OUT_OF_RANGE) {
        status = client_stream_status(stream, err);
        if (!status && (!files || left[0] || left[1]))
            status = error_set(err, STATUS_DATA_LOSS, "The image is shorter than the server announced");
    }
    for (size_t i = 0; i < 2; i++) {
        if (out[i].fd >= 0)
            status = local_file_close(&out[i], status, err);
        free(paths[i]);
    }
    return status;
}

int run_image_export(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    char *fingerprint;
    int status = noun_resolve(cli, &noun_images, &client, &fingerprint, err);
    struct covey_stream *stream = NULL;
    const char *project = cli_project(cli, client);
    json_t *image = NULL;
    if (!status && cli_switch(cli, "image-vm") && !(status = noun_get_named(cli, &noun_images, client, fingerprint, &image, NULL, err)))
        status = image_check_type(cli, image, err);
    json_decref(image);
    if (!status)
        status = client_stream_open(client, "Images/ExportImage", json_pack("{s:s,s:s}", "fingerprint", fingerprint, "project", project), -1,
                                    &stream, err);
    if (!status)
        status = download(cli, stream, cli->argc > 1 ? cli->argv[1] : NULL, err);
    if (!status)
        cli_say(cli, "Image exported successfully!\n");
    covey_stream_free(stream);
    free(fingerprint);
    return status;
}

/* ---- aliases ---- */

int run_image_alias_list(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    json_t *reply, *alias;
    int first;
    int status = list_start(cli, &client, &first, err);
    if (!status)
        status = cli_call(cli, client, "Images/ListImageAliases", json_pack("{s:i}", "recursion", 1), &reply, err);
    if (status)
        return status;
    static const char *const headers[] = {"ALIAS", "FINGERPRINT", "TYPE", "DESCRIPTION"};
    struct table table;
    table_init(&table, headers, 4);
    json_t *raw = json_array();
    size_t index;
    json_array_foreach(json_object_get(reply, "aliases"), index, alias)
    {
        bool match = true;
        for (int i = first; i < cli->argc; i++)
            match = match && (strstr(json_text(alias, "name"), cli->argv[i]) || str_prefix(json_text(alias, "target"), cli->argv[i]));
        if (!match)
            continue;
        char *print = xasprintf("%.12s", json_text(alias, "target"));
        char *type = xstrdup(*json_text(alias, "type") ? json_text(alias, "type") : "container");
        for (char *c = type; *c; c++)
            *c = (char)(*c >= 'a' && *c <= 'z' ? *c - 32 : *c);
        table_add(&table, json_text(alias, "name"), print, type, json_text(alias, "description"));
        json_array_append(raw, alias);
        free(type);
        free(print);
    }
    status = cli_list_end(cli, &table, raw, err);
    json_decref(raw);
    json_decref(reply);
    return status;
}

int run_image_alias_create(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    char *name;
    const char *description = cli_flag(cli, "description");
    int status = cli_resolve(cli, cli->argv[0], &client, &name, err);
    if (!status)
        status = cli_call(cli, client, "Images/CreateImageAlias",
                          json_pack("{s:s,s:s,s:s}", "name", name, "target", cli->argv[1], "description", description ? description : ""), NULL, err);
    free(name);
    return status;
}

int run_image_alias_delete(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    char *name;
    int status = cli_resolve(cli, cli->argv[0], &client, &name, err);
    if (!status)
        status = cli_call(cli, client, "Images/DeleteImageAlias", json_pack("{s:s}", "name", name), NULL, err);
    free(name);
    return status;
}

int run_image_alias_rename(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    char *name;
    int status = cli_resolve(cli, cli->argv[0], &client, &name, err);
    if (!status)
        status = cli_call(cli, client, "Images/RenameImageAlias", json_pack("{s:s,s:s}", "old_name", name, "name", cli->argv[1]), NULL, err);
    free(name);
    return status;
}
