/* Commands on an instance's metadata.yaml and template files, which are beside its root file system. A child runs them
 * as the container's root, with the volume as its root directory. */
#include "instance_metadata.h"
#include "server/helpers/archive/commands.h"
#include "server/lib/templates/metadata.h"
#include "server/lib/templates/render.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

enum { TEMPLATE_FILES_MAX = 10000, FILE_NAME_BYTES_MAX = 255 };
#define DESCRIPTION "metadata.yaml"
#define TEMPLATES "templates"
/* A file while it is being written. A crash can leave the draft behind, so it has the name of a marker file, which
 * exports and images omit. The next write removes it. */
#define DRAFT "/" VOLUME_MARKS "draft"

int helper__query_volume(const json_t *in, helper_query work, void *ud, json_t *out, struct error *err)
{
    struct confined volume;
    int status = helper__open_volume(helper__text(in, "volume"), helper__number(in, "size", 0), &volume, err);
    if (status != STATUS_OK) {
        return status;
    }
    status = helper__query_confined(&volume, work, ud, out, err);
    helper__close_volume(&volume);
    return status;
}

/* Returns NOT_FOUND if the file does not exist. */
static int read_regular(const char *path, size_t max, struct buf *out, struct error *err)
{
    int file = open(path, O_RDONLY | O_NONBLOCK | O_NOFOLLOW | O_CLOEXEC);
    if (file < 0) {
        return error_errno(err, errno, "Failed to open %.200s", path);
    }
    return helper__read_small(file, path, max, out, err);
}

/* Serializes changes until the returned descriptor is closed. Returns -1 on failure. */
static int lock_metadata(struct error *err)
{
    const int lock = open("/", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (lock >= 0 && flock(lock, LOCK_EX) == 0) {
        return lock;
    }
    error_errno(err, errno, "Failed to lock the metadata");
    if (lock >= 0) {
        close(lock);
    }
    return -1;
}

/* Replaces the file atomically. The caller holds lock_metadata(). */
static int write_atomically(const char *path, const void *data, size_t len, struct error *err)
{
    unlink(DRAFT); /* a killed attempt may have left one */
    int file = open(DRAFT, O_WRONLY | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC, 0644);
    bool ok = file >= 0;
    for (size_t done = 0; ok && done < len;) {
        ssize_t n = write(file, (const char *)data + done, len - done);
        ok = n >= 0 || errno == EINTR;
        done += n > 0 ? (size_t)n : 0;
    }
    ok = ok && fsync(file) == 0 && rename(DRAFT, path) == 0;
    int status = ok ? file_sync_parent(path, err) : error_errno(err, errno, "Failed to write %.200s", path);
    if (file >= 0) {
        close(file);
    }
    if (!ok) {
        unlink(DRAFT);
    }
    return status;
}

/* ---- metadata.yaml ---- */

int helper__read_description(json_t **out, struct error *err)
{
    struct buf text = {0};
    struct error why = ERROR_INIT;
    int status = read_regular(DESCRIPTION, METADATA_BYTES_MAX, &text, &why);
    if (status == STATUS_OK || status == STATUS_NOT_FOUND) {
        status = metadata_read(text.data ? text.data : "", text.len, out, &why);
    }
    if (status != STATUS_OK) {
        *err = why;
    }
    buf_free(&text);
    return status;
}

static void make_etag(const json_t *metadata, char etag[65])
{
    char *text = json_dumps(metadata, JSON_COMPACT | JSON_SORT_KEYS);
    if (!text) {
        core_oom();
    }
    sha256_hex(text, strlen(text), etag);
    free(text);
}

static int read_description(void *ud, json_t *out, struct error *err)
{
    char etag[65];
    json_t *metadata = NULL;
    int status = helper__read_description(&metadata, err);
    if (status == STATUS_OK) {
        make_etag(metadata, etag);
        json_object_set(out, "metadata", metadata);
        json_object_set_new(out, "etag", json_string(etag));
    }
    json_decref(metadata);
    return status;
}

/* Keys in the patch replace those in `present`. Properties and templates are replaced individually. */
static json_t *merge_metadata(const json_t *present, const json_t *patch)
{
    json_t *merged = json_deep_copy(present), *value;
    const char *key;
    json_object_foreach((json_t *)(uintptr_t)patch, key, value)
    {
        json_t *into = json_object_get(merged, key);
        if (json_is_object(into) && json_is_object(value)) {
            json_object_update(into, value);
        } else {
            json_object_set(merged, key, value);
        }
    }
    return merged;
}

static void remove_keys(json_t *metadata, const json_t *pairs)
{
    for (size_t i = 0; i < json_array_size(pairs); i++) {
        const json_t *pair = json_array_get(pairs, i);
        json_object_del(json_object_get(metadata, json_string_value(json_array_get(pair, 0))),
                        json_string_value(json_array_get(pair, 1)));
    }
}

static int write_description(void *ud, json_t *out, struct error *err)
{
    const json_t *in = ud, *given = json_object_get(in, "metadata");
    const char *if_match = helper__text(in, "if_match");
    char etag[65];
    struct buf yaml = {0};
    json_t *present = NULL, *merged = NULL, *checked = NULL;
    const int lock = lock_metadata(err);
    if (lock < 0) {
        return (int)err->code;
    }
    int status = helper__read_description(&present, err);
    if (status == STATUS_OK) {
        make_etag(present, etag);
        if (!str_empty(if_match) && !str_eq(if_match, etag)) {
            status = error_set(err, STATUS_ABORTED, "ETag doesn't match: %s vs %.100s", etag, if_match);
        }
    }
    if (status == STATUS_OK) {
        remove_keys(present, json_object_get(in, "remove"));
        merged = json_is_true(json_object_get(in, "patch")) ? merge_metadata(present, given) : json_deep_copy(given);
        status = metadata_check(merged, &checked, err);
    }
    if (status == STATUS_OK) {
        status = metadata_write(checked, &yaml, err);
    }
    if (status == STATUS_OK) {
        status = write_atomically(DESCRIPTION, yaml.data, yaml.len, err);
    }
    close(lock);
    buf_free(&yaml);
    json_decref(present);
    json_decref(merged);
    json_decref(checked);
    return status;
}

/* ---- template files ---- */

static int enter_templates(struct error *err)
{
    int folder = open(TEMPLATES, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (folder < 0) {
        return error_errno(err, errno, "Failed to open the templates of the instance");
    }
    int status = fchdir(folder) < 0 ? error_errno(err, errno, "Failed to enter the templates directory") : STATUS_OK;
    close(folder);
    return status;
}

static int check_name(const char *name, struct error *err)
{
    bool good = !str_empty(name) && strlen(name) <= FILE_NAME_BYTES_MAX && !strchr(name, '/') && !str_eq(name, ".") &&
                !str_eq(name, "..") && str_plain(name);
    return good ? STATUS_OK : error_set(err, STATUS_INVALID_ARGUMENT, "Invalid template filename: \"%.100s\"", name);
}

static int by_name(const void *a, const void *b)
{
    return strcmp(*(char *const *)a, *(char *const *)b);
}

static int list_templates(void *ud, json_t *out, struct error *err)
{
    size_t count = 0;
    json_t *list = json_array();
    json_object_set_new(out, "names", list);
    int status = enter_templates(err);
    if (status == STATUS_NOT_FOUND) {
        return STATUS_OK;
    }
    if (status != STATUS_OK) {
        return status;
    }
    DIR *folder = opendir(".");
    if (!folder) {
        return error_errno(err, errno, "Failed to list the templates");
    }
    char **names = xcalloc(TEMPLATE_FILES_MAX + 1, sizeof *names);
    for (struct dirent *entry; count <= TEMPLATE_FILES_MAX && (entry = readdir(folder));) {
        struct stat st;
        if (lstat(entry->d_name, &st) == 0 && S_ISREG(st.st_mode) && utf8_valid(entry->d_name, strlen(entry->d_name))) {
            names[count++] = xstrdup(entry->d_name);
        }
    }
    closedir(folder);
    qsort(names, count, sizeof(*names), by_name);
    for (size_t i = 0; i < count; i++) {
        json_array_append_new(list, json_string(names[i]));
        free(names[i]);
    }
    free(names);
    if (count > TEMPLATE_FILES_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The instance has more than %d templates, too many to list",
                         TEMPLATE_FILES_MAX);
    }
    return STATUS_OK;
}

static int not_found(const char *name, struct error *err)
{
    return error_set(err, STATUS_NOT_FOUND, "Template \"%.200s\" not found", name);
}

static int read_template(void *ud, json_t *out, struct error *err)
{
    const char *name = ud;
    struct buf text = {0}, encoded = {0};
    int status = enter_templates(err);
    if (status == STATUS_OK) {
        status = read_regular(name, RENDER_TEXT_BYTES_MAX, &text, err);
    }
    if (status == STATUS_OK) {
        buf_base64(&encoded, text.data ? text.data : "", text.len);
        json_object_set_new(out, "data", json_stringn(encoded.data ? encoded.data : "", encoded.len));
    }
    buf_free(&text);
    buf_free(&encoded);
    return status == STATUS_NOT_FOUND ? not_found(name, err) : status;
}

static int write_template(void *ud, json_t *out, struct error *err)
{
    const json_t *in = ud;
    const int lock = lock_metadata(err);
    if (lock < 0) {
        return (int)err->code;
    }
    size_t len = 0;
    uint8_t *data = base64_decode(helper__text(in, "data"), &len);
    int status = data ? STATUS_OK : error_set(err, STATUS_INVALID_ARGUMENT, "The template's data is not base64");
    if (status == STATUS_OK && len > RENDER_TEXT_BYTES_MAX) {
        status = error_set(err, STATUS_INVALID_ARGUMENT, "The template is larger than %d bytes", RENDER_TEXT_BYTES_MAX);
    }
    if (status == STATUS_OK && mkdir(TEMPLATES, 0755) < 0 && errno != EEXIST) {
        status = error_errno(err, errno, "Failed to create the templates directory");
    }
    if (status == STATUS_OK) {
        status = file_sync_parent(TEMPLATES, err);
    }
    if (status == STATUS_OK) {
        status = enter_templates(err);
    }
    if (status == STATUS_OK) {
        status = write_atomically(helper__text(in, "name"), data, len, err);
    }
    free(data);
    close(lock);
    return status;
}

static int remove_template(void *ud, json_t *out, struct error *err)
{
    const char *name = ud;
    int status = enter_templates(err);
    if (status == STATUS_OK) {
        status =
            unlink(name) == 0 ? file_sync_parent(name, err) : error_errno(err, errno, "Failed to remove the template");
    }
    return status == STATUS_NOT_FOUND ? not_found(name, err) : status;
}

/* ---- commands; all take "volume" and "size" (helper__query_volume) ---- */

/* Output: "metadata" and "etag". */
int helper__describe(const json_t *in, json_t *out, struct error *err)
{
    return helper__query_volume(in, read_description, NULL, out, err);
}

/* Input: "metadata", "patch" (change only the given keys), "remove" (pairs of a map and a key to remove first) and
 * "if_match". */
int helper__update_metadata(const json_t *in, json_t *out, struct error *err)
{
    return helper__query_volume(in, write_description, (void *)(uintptr_t)in, out, err);
}

/* Output: "names". */
int helper__template_list(const json_t *in, json_t *out, struct error *err)
{
    return helper__query_volume(in, list_templates, NULL, out, err);
}

static int query_template(const json_t *in, helper_query work, void *ud, json_t *out, struct error *err)
{
    if (check_name(helper__text(in, "name"), err)) {
        return (int)err->code;
    }
    return helper__query_volume(in, work, ud, out, err);
}

/* Input: "name". Output: "data", in base64. */
int helper__template_read(const json_t *in, json_t *out, struct error *err)
{
    return query_template(in, read_template, (void *)(uintptr_t)helper__text(in, "name"), out, err);
}

/* Input: "name" and "data". */
int helper__template_write(const json_t *in, json_t *out, struct error *err)
{
    return query_template(in, write_template, (void *)(uintptr_t)in, out, err);
}

/* Input: "name". */
int helper__template_remove(const json_t *in, json_t *out, struct error *err)
{
    return query_template(in, remove_template, (void *)(uintptr_t)helper__text(in, "name"), out, err);
}
