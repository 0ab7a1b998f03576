/* The settings of a bucket, and the requests to it other than uploads. See bucket.h. */
#include "bucket.h"

#include "backups.h"
#include "server/agent/images/download.h"
#include "server/model/server_keys.h"
#include <stdlib.h>
#include <string.h>

enum { LIST_PAGES_MAX = 1000 }; /* of up to 1,000 objects each */

/* ---- settings ---- */

const char *bucket_server_setting(const char *key, struct arena *arena)
{
    const struct view *view = view_get();
    const char *value = arena_strdup(arena, key_value(&server_keys, key, view_config(view, key)));
    view_unref(view);
    return value != NULL ? value : "";
}

static const char *target_setting(const char *name, const char *field, struct arena *arena)
{
    return bucket_server_setting(arena_printf(arena, "backups.target.%s.%s", name, field), arena);
}

static const char *join_url(const char *server, const char *bucket, struct arena *arena)
{
    return arena_printf(arena, "%s%s%s", server, server[strlen(server) - 1] == '/' ? "" : "/", bucket);
}

int bucket_of_target(const char *name, struct arena *arena, struct bucket *out, struct error *err)
{
    static const char *const required[] = {"url", "bucket", "access_key", "secret_key"};
    if (str_empty(name)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The name of the backup target must not be empty");
    }
    for (size_t i = 0; i < sizeof required / sizeof *required; i++) {
        if (*target_setting(name, required[i], arena) == '\0') {
            return error_set(err, STATUS_NOT_FOUND,
                             "Backup target \"%.64s\" is not configured: the server lacks backups.target.%.64s.%s",
                             name, name, required[i]);
        }
    }
    const char *path = target_setting(name, "path", arena), *url = target_setting(name, "url", arena);
    if (*url == '\0') {
        return error_set(err, STATUS_NOT_FOUND, "Backup target \"%.64s\" has just been removed", name);
    }
    *out = (struct bucket){.label = arena_printf(arena, "Backup target \"%.64s\"", name),
                           .url = join_url(url, target_setting(name, "bucket", arena), arena),
                           .path = *path != '\0' ? arena_printf(arena, "%s/", path) : "",
                           .region = target_setting(name, "region", arena),
                           .access_key = target_setting(name, "access_key", arena),
                           .secret_key = target_setting(name, "secret_key", arena),
                           .session_token = target_setting(name, "session_token", arena),
                           .authorities = target_setting(name, "ca_cert", arena),
                           .encryption_keys = target_setting(name, "encryption_key", arena),
                           .grace_minutes = strtoll(target_setting(name, "grace_period", arena), NULL, 10)};
    return STATUS_OK;
}

int bucket_of_request(const Covey__V1__BackupUpload *upload, struct arena *arena, struct bucket *out, struct error *err)
{
    const struct {
        const char *name, *value, *key; /* the server's key with the same rule */
    } fields[] = {{"url", upload->url, "backups.target.*.url"},
                  {"bucket_name", upload->bucket_name, "backups.target.*.bucket"},
                  {"path", upload->path, "backups.target.*.path"},
                  {"access_key", upload->access_key, "backups.target.*.access_key"},
                  {"secret_key", upload->secret_key, "backups.target.*.secret_key"}};
    const bool named = !str_empty(upload->name);
    if (!str_eq(upload->protocol, "s3") && !(named && str_empty(upload->protocol))) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "target.protocol: must be \"s3\"");
    }
    for (size_t i = 0; i < sizeof fields / sizeof *fields; i++) {
        if (named != str_empty(fields[i].value)) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "target.%s: must %s", fields[i].name,
                             named ? "be empty beside target.name" : "not be empty");
        }
        if (server_key_check(fields[i].key, fields[i].value, err) != STATUS_OK) {
            return error_prefix(err, "target.%s", fields[i].name);
        }
    }
    if (named) {
        return bucket_of_target(upload->name, arena, out, err);
    }
    *out = (struct bucket){.label = arena_printf(arena, "Bucket \"%s\"", upload->bucket_name),
                           .url = join_url(upload->url, upload->bucket_name, arena),
                           .path = "",
                           .region = key_value(&server_keys, "backups.target.*.region", NULL),
                           .access_key = upload->access_key,
                           .secret_key = upload->secret_key,
                           .session_token = "",
                           .authorities = "",
                           .encryption_keys = ""};
    return STATUS_OK;
}

/* ---- requests ---- */

json_t *bucket_command(const struct bucket *bucket, const char *key, struct arena *arena)
{
    return json_pack("{s:b, s:b, s:s, s:s, s:s, s:s, s:s, s:s, s:s, s:s+, s:s, s:s, s:{s:s, s:s}}", "batch", true,
                     "patient", bucket->patient, "session_token", bucket->session_token, "label", bucket->label, "url",
                     bucket->url, "region", bucket->region, "access_key", bucket->access_key, "secret_key",
                     bucket->secret_key, "authorities", bucket->authorities, "object", bucket->path, key, "name", key,
                     "encryption_keys", bucket->encryption_keys, "proxies", "https",
                     bucket_server_setting("core.proxy_https", arena), "ignore",
                     bucket_server_setting("core.proxy_ignore_hosts", arena));
}

int bucket_run(const char *verb, json_t *command, json_t **out, struct error *err)
{
    int status = host_run_bucket_request(verb, json_incref(command), out, err);
    if (status != STATUS_OK) {
        status = error_prefix(err, "%s", backup_text(command, "label"));
    }
    json_decref(command);
    return status;
}

static int compare_keys(const void *a, const void *b)
{
    return strcmp(((const struct stored *)a)->key, ((const struct stored *)b)->key);
}

static void add_page(const struct bucket *bucket, const char *prefix, const json_t *page, struct arena *arena,
                     struct stored **list, size_t *count)
{
    const json_t *object = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(page, "objects"), i, object)
    {
        const char *name = backup_text(object, "key");
        struct stored one = {.size = json_integer_value(json_object_get(object, "size"))};
        one.key = str_prefix(name, bucket->path) ? arena_strdup(arena, name + strlen(bucket->path)) : "";
        if (str_prefix(one.key, prefix) && stored_parse(one.key, arena, &one.name)) {
            *list = arena_grow(arena, *list, *count, sizeof one);
            (*list)[(*count)++] = one;
        }
    }
}

int bucket_list(const struct bucket *bucket, const char *prefix, struct arena *arena, struct stored **out,
                size_t *count, struct error *err)
{
    const char *next = "";
    *out = NULL;
    *count = 0;
    for (unsigned pages = 0; pages == 0 || *next != '\0'; pages++) {
        if (pages == LIST_PAGES_MAX) {
            return error_set(err, STATUS_RESOURCE_EXHAUSTED, "%s: The list has more than %d pages", bucket->label,
                             LIST_PAGES_MAX);
        }
        json_t *command = bucket_command(bucket, prefix, arena), *page = NULL;
        json_object_set_new(command, "next", json_string(next));
        if (bucket_run("s3-list", command, &page, err) != STATUS_OK) {
            return (int)err->code;
        }
        add_page(bucket, prefix, page, arena, out, count);
        next = arena_strdup(arena, backup_text(page, "next"));
        json_decref(page);
    }
    if (*count > 1) {
        qsort(*out, *count, sizeof **out, compare_keys);
    }
    return STATUS_OK;
}

int bucket_find(const struct bucket *bucket, const char *key, struct arena *arena, struct stored *out,
                struct error *err)
{
    struct stored *list = NULL;
    size_t count = 0;
    if (!stored_parse(key, arena, &out->name)) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "key: must be the key of a backup, as the target's list shows it");
    }
    if (bucket_list(bucket, key, arena, &list, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (count == 0 || !str_eq(list[0].key, key)) {
        return error_set(err, STATUS_NOT_FOUND, "%s has no backup \"%s\"", bucket->label, key);
    }
    *out = list[0];
    return STATUS_OK;
}

int bucket_delete(const struct bucket *bucket, const char *key, struct arena *arena, struct error *err)
{
    return bucket_run("s3-delete", bucket_command(bucket, key, arena), NULL, err);
}

static int download_parts(const struct bucket *bucket, const struct stored *backup, struct rpc_call *call,
                          const struct host_backup_upload *file, struct error *err)
{
    char *path = host_backup_path(the_daemon->host, file->id, err);
    int status = path != NULL ? STATUS_OK : (int)err->code;
    bool last = false;
    for (json_int_t number = 1; status == STATUS_OK && !last;) {
        status = rpc_call_cancelled(call) ? error_set(err, STATUS_CANCELLED, "The download was interrupted")
                                          : host_backup_check_space(file, err);
        if (status != STATUS_OK) {
            break;
        }
        json_t *command = bucket_command(bucket, backup->key, rpc_arena(call)), *answer = NULL;
        json_object_update_new(command, json_pack("{s:b, s:s, s:I, s:I}", "patient", true, "append_to", path, "number",
                                                  number, "size", (json_int_t)backup->size));
        status = bucket_run("s3-get-part", command, &answer, err);
        number = json_integer_value(json_object_get(answer, "next"));
        last = json_is_true(json_object_get(answer, "last"));
        json_decref(answer);
    }
    free(path);
    return status;
}

int bucket_download(const struct bucket *bucket, const struct stored *backup, struct rpc_call *call,
                    struct host_backup_upload *out, struct error *err)
{
    /* Whoever can write to the bucket could otherwise put an unencrypted backup in the place of an encrypted one. */
    if (backup->name.encrypted != (*bucket->encryption_keys != '\0')) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "%s: %s", bucket->label,
                         backup->name.encrypted ? "The backup is encrypted, but the target has no encryption_key"
                                                : "The backup is not encrypted; read it through a target that has no "
                                                  "encryption_key");
    }
    int status = host_backup_begin(the_daemon->host, out, err);
    if (status == STATUS_OK) {
        status = download_parts(bucket, backup, call, out, err);
    }
    host_backup_end(the_daemon->host, out, status == STATUS_OK);
    return status;
}
