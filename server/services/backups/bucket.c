/* The settings of a bucket, and the requests to it other than uploads. See bucket.h. */
#include "bucket.h"

#include "backups.h"
#include "proto/core/hint.h"
#include "proto/core/json_text.h"
#include "restic.h"
#include "server/agent/images/download.h"
#include "server/model/backups/encryption_keys.h"
#include "server/model/backups/target_reference.h"
#include "server/model/keys/server_keys.h"
#include "server/model/syntax.h"
#include "target_checks.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

enum {
    LIST_PAGES_MAX = 1000, /* of up to 1,000 objects each */
    MARK_LISTS_MAX = 4,    /* for more objects in one list, all marks of their cluster are listed at once */
};

/* ---- settings ---- */

const char *bucket_server_setting(const char *key, struct arena *arena)
{
    const struct view *view = view_get();
    const char *value = arena_strdup(arena, key_value(&server_keys, key, view_config(view, key)));
    view_unref(view);
    return value != NULL ? value : "";
}

#define TARGET_PREFIX "backups.target."

/* Returns the name of the target that has this key, or NULL. */
static const char *target_of_key(const char *key, struct arena *arena)
{
    const char *name = str_prefix(key, TARGET_PREFIX) ? key + strlen(TARGET_PREFIX) : "", *dot = strrchr(name, '.');
    return dot != NULL ? arena_strndup(arena, name, (size_t)(dot - name)) : NULL;
}

struct settings bucket_settings(const char *name, struct arena *arena)
{
    struct settings keys = {0};
    const struct view *view = view_get();
    for (size_t i = 0; i < view->message->n_config; i++) {
        const char *key = view->message->config[i]->key, *target = target_of_key(key, arena);
        if (target != NULL && str_eq(target, name)) {
            settings_set(&keys, strrchr(key, '.') + 1, view->message->config[i]->value, arena);
        }
    }
    view_unref(view);
    return keys;
}

size_t bucket_target_names(struct arena *arena, const char ***out)
{
    struct settings sorted = {0};
    const struct view *view = view_get();
    for (size_t i = 0; i < view->message->n_config; i++) {
        const char *target = target_of_key(view->message->config[i]->key, arena);
        if (target != NULL) {
            settings_set(&sorted, target, target, arena);
        }
    }
    view_unref(view);
    *out = arena_alloc(arena, (sorted.count + 1) * sizeof **out);
    for (size_t i = 0; i < sorted.count; i++) {
        (*out)[i] = sorted.items[i].key;
    }
    return sorted.count;
}

static const char *setting(const struct settings *keys, const char *field, struct arena *arena)
{
    const char *value =
        key_value(&server_keys, arena_printf(arena, TARGET_PREFIX "*.%s", field), settings_get(keys, field));
    return value != NULL ? value : "";
}

static const char *join_url(const char *server, const char *bucket, struct arena *arena)
{
    return arena_printf(arena, "%s%s%s", server, server[strlen(server) - 1] == '/' ? "" : "/", bucket);
}

/* Whether the bucket's name can be put in front of the server's. */
static int check_virtual_host(const char *name, const struct settings *keys, struct arena *arena, struct error *err)
{
    const char *url = setting(keys, "url", arena), *scheme_end = strstr(url, "://");
    const char *host = scheme_end != NULL ? scheme_end + strlen("://") : "", *path = host + strcspn(host, "/");
    host = arena_strndup(arena, host, strcspn(host, ":/"));
    if (!host_name_valid(host) || ip_valid(host) || (*path != '\0' && path[1] != '\0')) {
        return error_invalid(err, "config.addressing",
                             "Backup target \"%.64s\" needs a url with a host name and without a path for "
                             "addressing=virtual-host",
                             name);
    }
    return STATUS_OK;
}

/* The URL to which the keys of objects are appended. */
static const char *request_url(const struct bucket *bucket, struct arena *arena)
{
    if (!bucket->virtual_host) {
        return bucket->url;
    }
    const char *host = strstr(bucket->url, "://") + strlen("://"), *slash = strrchr(bucket->url, '/');
    return arena_printf(arena, "%.*s%s.%.*s", (int)(host - bucket->url), bucket->url, slash + 1, (int)(slash - host),
                        host);
}

static int check_complete(const char *name, const struct settings *keys, struct error *err)
{
    static const char *const of_s3[] = {"url", "bucket", "access_key", "secret_key"};
    const bool is_directory = !str_empty(settings_get(keys, "directory"));
    for (size_t i = 0; i < countof(of_s3); i++) {
        const bool is_set = !str_empty(settings_get(keys, of_s3[i]));
        if (!is_directory && !is_set) {
            return error_because(
                err, CAUSE_NO_BACKUP_TARGET, STATUS_NOT_FOUND,
                "Backup target \"%.64s\" is not configured: the server lacks backups.target.%.64s.%s%s", name, name,
                of_s3[i], i == 0 ? " or .directory" : "");
        }
        if (is_directory && is_set) {
            return error_invalid(err, "config.directory", "Backup target \"%.64s\" cannot have both directory and %s",
                                 name, of_s3[i]);
        }
    }
    if (str_eq(settings_get(keys, "format"), "restic") &&
        *encryption_keys_of(settings_get(keys, "encryption_key")) == '\0') {
        return error_invalid(err, "config.encryption_key",
                             "Backup target \"%.64s\" needs an encryption_key for format=restic", name);
    }
    return STATUS_OK;
}

int bucket_of_settings(const char *name, const struct settings *keys, struct arena *arena, struct bucket *out,
                       struct error *err)
{
    const bool virtual_host = str_eq(settings_get(keys, "addressing"), "virtual-host");
    if (check_complete(name, keys, err) != STATUS_OK ||
        (virtual_host && check_virtual_host(name, keys, arena, err) != STATUS_OK)) {
        return (int)err->code;
    }
    const char *path = setting(keys, "path", arena), *url = setting(keys, "url", arena);
    const char *directory = setting(keys, "directory", arena);
    const size_t length = strlen(directory);
    *out = (struct bucket){
        .label = arena_printf(arena, "Backup target \"%.64s\"", name),
        .name = arena_strdup(arena, name),
        .format = str_eq(settings_get(keys, "format"), "restic") ? BACKUP_FORMAT_RESTIC : BACKUP_FORMAT_ARCHIVE,
        .url = *url != '\0' ? join_url(url, setting(keys, "bucket", arena), arena) : "",
        .virtual_host = virtual_host,
        .directory = arena_strndup(arena, directory, length - (length > 0 && directory[length - 1] == '/')),
        .path = *path != '\0' ? arena_printf(arena, "%s/", path) : "",
        .region = setting(keys, "region", arena),
        .access_key = setting(keys, "access_key", arena),
        .secret_key = setting(keys, "secret_key", arena),
        .session_token = setting(keys, "session_token", arena),
        .authorities = setting(keys, "ca_cert", arena),
        .encryption_keys = encryption_keys_of(setting(keys, "encryption_key", arena)),
        .decryption_keys = encryption_keys_of(setting(keys, "encryption_key", arena)),
        .verify_schedule = setting(keys, "verify_schedule", arena),
        .prune_schedule = setting(keys, "prune_schedule", arena),
        .verify_percent = strtoll(setting(keys, "verify_percent", arena), NULL, 10),
        .bytes_per_second = bucket_bandwidth(setting(keys, "bandwidth_limit", arena)),
        .grace_minutes = strtoll(setting(keys, "grace_period", arena), NULL, 10),
        .expires_superseded =
            key_bool(&server_keys, TARGET_PREFIX "*.expire_superseded", settings_get(keys, "expire_superseded"))};
    return STATUS_OK;
}

const char *bucket_retired_keys(const char *name, struct arena *arena)
{
    const struct view *view = view_get(); /* a request's name need not form a valid key */
    const char *keys = view_config(view, arena_printf(arena, RETIRED_KEYS_PREFIX "%s", name));
    keys = arena_strdup(arena, keys != NULL ? keys : "");
    view_unref(view);
    return keys;
}

void bucket_add_keys(struct bucket *bucket, const char *keys, struct arena *arena)
{
    bucket->decryption_keys = encryption_keys_join(bucket->decryption_keys, keys, arena);
    if (*bucket->encryption_keys != '\0') {
        bucket->encryption_keys = bucket->decryption_keys;
    }
}

int bucket_of_target(const char *name, struct arena *arena, struct bucket *out, struct error *err)
{
    if (str_empty(name)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The name of the backup target must not be empty");
    }
    if (target_reference_is_removed(name)) {
        error_because(err, CAUSE_NO_BACKUP_TARGET, STATUS_NOT_FOUND, "Backup target \"%.*s\" was removed",
                      (int)strcspn(name, "@"), name);
        return error_hint(err, "name an existing target instead");
    }
    const struct settings keys = bucket_settings(name, arena);
    if (keys.count == 0) {
        return error_because(err, CAUSE_NO_BACKUP_TARGET, STATUS_NOT_FOUND, "Backup target \"%.64s\" not found", name);
    }
    if (bucket_of_settings(name, &keys, arena, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    bucket_add_keys(out, bucket_retired_keys(name, arena), arena);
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
        return error_invalid(err, "target.protocol", "target.protocol: must be \"s3\"");
    }
    for (size_t i = 0; i < countof(fields); i++) {
        if (named != str_empty(fields[i].value)) {
            return error_invalid(err, "target", "target.%s: must %s", fields[i].name,
                                 named ? "be empty beside target.name" : "not be empty");
        }
        if (server_key_check(fields[i].key, fields[i].value, err) != STATUS_OK) {
            error_field(err, "target.%s", fields[i].name);
            return error_prefix(err, "target.%s", fields[i].name);
        }
    }
    if (named) {
        return bucket_of_target(upload->name, arena, out, err);
    }
    *out = (struct bucket){.label = arena_printf(arena, "Bucket \"%s\"", upload->bucket_name),
                           .url = join_url(upload->url, upload->bucket_name, arena),
                           .name = "",
                           .directory = "",
                           .path = "",
                           .verify_schedule = "",
                           .prune_schedule = "",
                           .region = key_value(&server_keys, "backups.target.*.region", NULL),
                           .access_key = upload->access_key,
                           .secret_key = upload->secret_key,
                           .session_token = "",
                           .authorities = "",
                           .encryption_keys = "",
                           .decryption_keys = ""};
    return STATUS_OK;
}

/* ---- requests ---- */

json_t *bucket_command(const struct bucket *bucket, const char *key, struct arena *arena)
{
    json_t *command =
        json_pack("{s:b, s:b, s:s, s:s, s:s, s:s, s:s, s:s, s:s, s:s+, s:s, s:s, s:{s:s, s:s}}", "batch", true,
                  "patient", bucket->patient, "session_token", bucket->session_token, "label", bucket->label, "url",
                  request_url(bucket, arena), "region", bucket->region, "access_key", bucket->access_key, "secret_key",
                  bucket->secret_key, "authorities", bucket->authorities, "object", bucket->path, key, "name", key,
                  "encryption_keys", bucket->encryption_keys, "proxies", "https",
                  bucket_server_setting("core.proxy_https", arena), "ignore",
                  bucket_server_setting("core.proxy_ignore_hosts", arena));
    json_object_update_new(command,
                           json_pack("{s:s, s:b, s:I}", "directory", bucket->directory, "unmarked", bucket->unmarked,
                                     "bytes_per_second", (json_int_t)bucket->bytes_per_second));
    json_object_set_new(command, "observed_target", json_string(bucket->is_unobserved ? "" : bucket->name));
    return command;
}

json_t *bucket_read_command(const struct bucket *bucket, const struct stored *backup, struct arena *arena)
{
    json_t *command = bucket_command(bucket, backup->key, arena);
    if (backup->name.encrypted) {
        json_object_set_new(command, "encryption_keys", json_string(bucket->decryption_keys));
    }
    return command;
}

int bucket_run(const char *verb, json_t *command, json_t **out, struct error *err)
{
    int status = host_run_bucket_request(verb, json_incref(command), out, err);
    if (status != STATUS_OK) {
        status = error_prefix(err, "%s", json_text(command, "label"));
    }
    target_checks_observe(json_text(command, "observed_target"), status);
    json_decref(command);
    return status;
}

static int compare_keys(const void *a, const void *b)
{
    return strcmp(((const struct stored *)a)->key, ((const struct stored *)b)->key);
}

/* Appends the page's objects, with only `key` and `size`. */
static void add_page(const struct bucket *bucket, const char *prefix, const json_t *page, struct arena *arena,
                     struct stored **list, size_t *count)
{
    const json_t *object = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(page, "objects"), i, object)
    {
        const char *name = json_text(object, "key");
        if (str_prefix(name, bucket->path) && str_prefix(name + strlen(bucket->path), prefix)) {
            *list = arena_grow(arena, *list, *count, sizeof **list);
            (*list)[(*count)++] = (struct stored){arena_strdup(arena, name + strlen(bucket->path)),
                                                  json_integer_value(json_object_get(object, "size"))};
        }
    }
}

static int list_objects(const struct bucket *bucket, const char *prefix, struct arena *arena, struct stored **out,
                        size_t *count, struct error *err)
{
    const char *next = "", *after = "";
    bool may_skip = *prefix == '\0'; /* the repositories, which can have millions of objects */
    *out = NULL;
    *count = 0;
    for (unsigned pages = 0; pages == 0 || *next != '\0' || *after != '\0'; pages++) {
        if (pages == LIST_PAGES_MAX) {
            return error_set(err, STATUS_RESOURCE_EXHAUSTED, "%s: The list has more than %d pages", bucket->label,
                             LIST_PAGES_MAX);
        }
        json_t *command = bucket_command(bucket, prefix, arena), *page = NULL;
        json_object_update_new(command, json_pack("{s:s, s:s}", "next", next, "after", after));
        if (bucket_run("s3-list", command, &page, err) != STATUS_OK) {
            return (int)err->code;
        }
        add_page(bucket, prefix, page, arena, out, count);
        next = arena_strdup(arena, json_text(page, "next"));
        after = "";
        json_decref(page);
        if (may_skip && *next != '\0' && *count > 0 && str_prefix((*out)[*count - 1].key, BUCKET_RESTIC_DIRECTORY)) {
            may_skip = false;
            next = "";
            after = arena_printf(arena, "%s" BUCKET_RESTIC_DIRECTORY "~", bucket->path);
        }
    }
    if (*count > 1) {
        qsort(*out, *count, sizeof **out, compare_keys);
    }
    return STATUS_OK;
}

/* Sets *out to the prefixes below which the backups have their marks. They are all of one cluster. */
static size_t find_mark_prefixes(const struct stored *backups, size_t count, struct arena *arena, const char ***out)
{
    size_t found = 0;
    *out = arena_alloc(arena, MARK_LISTS_MAX * sizeof **out);
    for (size_t i = 0; i < count; i++) {
        const char *directory = catalog_mark_directory(&backups[i].name, arena);
        size_t k = 0;
        while (k < found && !str_eq((*out)[k], directory)) {
            k++;
        }
        if (k == MARK_LISTS_MAX) {
            (*out)[0] = arena_printf(arena, "%.*s/" CATALOG_MARKS, (int)strcspn(directory, "/"), directory);
            return 1;
        }
        if (k == found && backups[i].name.kind != STORED_CONFIGURATION) {
            (*out)[found++] = directory;
        }
    }
    return found;
}

static int list_marks(const struct bucket *bucket, struct stored *backups, size_t count, struct arena *arena,
                      struct error *err)
{
    const char **prefixes = NULL;
    const size_t prefix_count = find_mark_prefixes(backups, count, arena, &prefixes);
    for (size_t i = 0; i < prefix_count; i++) {
        struct stored *marks = NULL;
        size_t mark_count = 0;
        if (list_objects(bucket, prefixes[i], arena, &marks, &mark_count, err) != STATUS_OK) {
            return (int)err->code;
        }
        for (size_t k = 0; k < count; k++) {
            catalog_read_marks(&backups[k], marks, mark_count, arena);
        }
    }
    return STATUS_OK;
}

int bucket_list(const struct bucket *bucket, const char *prefix, struct arena *arena, struct stored **out,
                size_t *count, struct error *err)
{
    struct stored *objects = NULL;
    size_t all = 0;
    *out = NULL;
    *count = 0;
    if (list_objects(bucket, prefix, arena, &objects, &all, err) != STATUS_OK) {
        return (int)err->code;
    }
    *count = catalog_find_backups(objects, all, arena, out);
    const char *slash = strchr(prefix, '/');
    if (slash != NULL && slash[1] != '\0') { /* less than a whole cluster */
        return list_marks(bucket, *out, *count, arena, err);
    }
    for (size_t i = 0; i < *count; i++) {
        catalog_read_marks(&(*out)[i], objects, all, arena);
    }
    return STATUS_OK;
}

int bucket_list_names(const struct bucket *bucket, const char *prefix, struct arena *arena, const char ***names,
                      size_t *count, struct error *err)
{
    struct stored *list = NULL;
    if (list_objects(bucket, prefix, arena, &list, count, err) != STATUS_OK) {
        return (int)err->code;
    }
    *names = arena_alloc(arena, (*count + 1) * sizeof **names);
    for (size_t i = 0; i < *count; i++) {
        (*names)[i] = list[i].key;
    }
    return STATUS_OK;
}

int bucket_put(const struct bucket *bucket, const char *key, const void *data, size_t size, struct error *err)
{
    if (size == 0 || size > BUCKET_SMALL_BYTES_MAX) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "%s: \"%s\" must have 1 to %d bytes", bucket->label, key,
                         BUCKET_SMALL_BYTES_MAX);
    }
    struct arena arena;
    char salt[2 * BUCKET_SALT_BYTES + 1], *encoded = base64_encode(data, size);
    arena_init(&arena);
    random_hex(salt, BUCKET_SALT_BYTES);
    json_t *command = bucket_command(bucket, key, &arena);
    json_object_update_new(command, json_pack("{s:s, s:s}", "data", encoded, "salt", salt));
    free(encoded);
    arena_clear(&arena);
    return bucket_run("s3-put", command, NULL, err);
}

int bucket_get(const struct bucket *bucket, const char *key, struct buf *out, struct error *err)
{
    struct arena arena;
    arena_init(&arena);
    json_t *command = bucket_command(bucket, key, &arena), *answer = NULL;
    arena_clear(&arena);
    json_object_set_new(command, "size", json_integer(BUCKET_SMALL_BYTES_MAX));
    if (bucket_run("s3-get", command, &answer, err) != STATUS_OK) {
        return (int)err->code;
    }
    size_t size = 0;
    uint8_t *data = base64_decode(json_text(answer, "data"), &size);
    if (data != NULL) {
        buf_add(out, data, size);
    }
    free(data);
    json_decref(answer);
    return STATUS_OK;
}

int bucket_find(const struct bucket *bucket, const char *key, struct arena *arena, struct stored *out,
                struct error *err)
{
    struct stored *objects = NULL, *list = NULL;
    size_t count = 0;
    if (!stored_parse(key, arena, &out->name)) {
        return error_invalid(err, "key", "key: must be the key of a backup, as the target's list shows it");
    }
    if (list_objects(bucket, key, arena, &objects, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (catalog_find_backups(objects, count, arena, &list) == 0 || !str_eq(list[0].key, key)) {
        return error_because(err, CAUSE_NO_BACKUP, STATUS_NOT_FOUND, "%s has no backup \"%s\"", bucket->label, key);
    }
    *out = list[0];
    return STATUS_OK;
}

int bucket_find_marked(const struct bucket *bucket, const char *key, struct arena *arena, struct stored *out,
                       struct error *err)
{
    if (bucket_find(bucket, key, arena, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    return list_marks(bucket, out, 1, arena, err);
}

int bucket_delete_backup(const struct bucket *bucket, const struct stored *backup, struct arena *arena,
                         struct error *err)
{
    if (bucket_delete(bucket, backup->key, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < backup->mark_count; i++) {
        if (bucket_delete(bucket, backup->marks[i], arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int bucket_delete(const struct bucket *bucket, const char *key, struct arena *arena, struct error *err)
{
    struct stored_name name = {0};
    const bool is_backup = stored_parse(key, arena, &name);
    if (is_backup && name.restic && restic_mark_deleted(bucket, key, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = bucket_run("s3-delete", bucket_command(bucket, key, arena), NULL, err);
    if (is_backup) {
        restic_watch_deletion();
    }
    return status;
}

/* Without a file, the data is discarded. */
static int download_parts(const struct bucket *bucket, const struct stored *backup,
                          const struct bucket_progress *progress, struct arena *arena,
                          const struct host_backup_upload *file, struct error *err)
{
    char *path = file != NULL ? host_backup_path(the_daemon->host, file->id, err) : xstrdup("/dev/null");
    int status = path != NULL ? STATUS_OK : (int)err->code;
    bool last = false;
    for (json_int_t number = 1; status == STATUS_OK && !last;) {
        status = file != NULL ? host_backup_check_space(file, err) : STATUS_OK;
        if (status != STATUS_OK) {
            break;
        }
        json_t *command = bucket_read_command(bucket, backup, arena), *answer = NULL;
        json_object_update_new(command, json_pack("{s:b, s:s, s:I, s:I}", "patient", true, "append_to", path, "number",
                                                  number, "size", (json_int_t)backup->size));
        json_object_set_new(command, "batch", json_boolean(!progress->single_parts));
        status = bucket_run("s3-get-part", command, &answer, err);
        if (status == STATUS_OK) {
            struct stat st = {0};
            status = progress->report(progress->ud, file != NULL && fstat(file->fd, &st) == 0 ? st.st_size : 0, err);
        }
        number = json_integer_value(json_object_get(answer, "next"));
        last = json_is_true(json_object_get(answer, "last"));
        json_decref(answer);
    }
    free(path);
    return status;
}

static int check_call(void *call, int64_t bytes, struct error *err)
{
    return rpc_call_cancelled(call) ? error_set(err, STATUS_CANCELLED, "The download was interrupted") : STATUS_OK;
}

int bucket_download(const struct bucket *bucket, const struct stored *backup, struct rpc_call *call,
                    struct host_backup_upload *out, struct error *err)
{
    return bucket_download_with(bucket, backup, &(struct bucket_progress){check_call, call}, rpc_arena(call), out, err);
}

static int check_encryption(const struct bucket *bucket, const struct stored *backup, struct error *err)
{
    /* Whoever can write to the bucket could otherwise put an unencrypted backup in the place of an encrypted one. */
    if (backup->name.encrypted ? *bucket->decryption_keys == '\0' : *bucket->encryption_keys != '\0') {
        return error_set(err, STATUS_FAILED_PRECONDITION, "%s: %s", bucket->label,
                         backup->name.encrypted ? "The backup is encrypted, but the target has no encryption_key"
                                                : "The backup is not encrypted; read it through a target with "
                                                  "encryption_key=" ENCRYPTION_NONE);
    }
    return STATUS_OK;
}

int bucket_read_through(const struct bucket *bucket, const struct stored *backup,
                        const struct bucket_progress *progress, struct arena *arena, struct error *err)
{
    if (check_encryption(bucket, backup, err) != STATUS_OK) {
        return (int)err->code;
    }
    return download_parts(bucket, backup, progress, arena, NULL, err);
}

int bucket_download_with(const struct bucket *bucket, const struct stored *backup,
                         const struct bucket_progress *progress, struct arena *arena, struct host_backup_upload *out,
                         struct error *err)
{
    if (check_encryption(bucket, backup, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = host_backup_begin(the_daemon->host, out, err);
    if (status == STATUS_OK) {
        status = download_parts(bucket, backup, progress, arena, out, err);
    }
    if (status == STATUS_OK && backup->name.restic) {
        status = restic_adopt_download(bucket, backup->key, out->id, err);
    }
    host_backup_end(the_daemon->host, out, status == STATUS_OK);
    return status;
}
