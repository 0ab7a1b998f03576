/* Servers with the `/1.0` API: LXD or covey. Requests have no client certificate, so they reach public images, and
 * private ones with a secret. */
#include "download.h"
#include "proto/core/json_text.h"
#include "proto/core/url.h"
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

static json_t *file_of(const char *url, int64_t size)
{
    return json_pack("{s:s, s:I}", "url", url, "size", (json_int_t)size);
}

/* SERVER/1.0/images/NAME…?project=P&secret=S */
static char *image_url(const json_t *in, const char *folder, const char *name, const char *rest)
{
    struct buf url = {0};
    const char *server = json_text(in, "server");
    size_t len = strlen(server);
    while (len > 0 && server[len - 1] == '/') {
        len--;
    }
    buf_printf(&url, "%.*s/1.0/images%s/", (int)len, server, folder);
    url_escape(&url, name);
    buf_puts(&url, rest);
    const char *const keys[] = {"project", "secret"};
    char before = '?';
    for (size_t i = 0; i < 2; i++) {
        if (*json_text(in, keys[i]) != '\0') {
            buf_printf(&url, "%c%s=", before, keys[i]);
            url_escape(&url, json_text(in, keys[i]));
            before = '&';
        }
    }
    return buf_take(&url);
}

/* Sets *out to a new reference to the response's metadata, or to NULL after a 404. */
static int get_metadata(const json_t *in, const char *folder, const char *name, json_t **out, struct error *err)
{
    json_t *answer = NULL;
    char *url = image_url(in, folder, name, "");
    const int status = web_json(url, DOWNLOAD_ANSWER_BYTES_MAX, &answer, err);
    free(url);
    *out = json_incref(json_object_get(answer, "metadata"));
    json_decref(answer);
    return status;
}

static int64_t seconds_of(const json_t *image, const char *key)
{
    int64_t seconds = 0;
    int32_t nanos = 0;
    return time_parse_rfc3339_parts(json_text(image, key), &seconds, &nanos) == 0 && seconds > 0 ? seconds : 0;
}

static json_t *describe_image(const json_t *in, const json_t *image)
{
    json_t *properties = json_object(), *value = NULL;
    const char *key, *fingerprint = json_text(image, "fingerprint");
    char *url = image_url(in, "", fingerprint, "/export");
    json_object_foreach(json_object_get(image, "properties"), key, value)
    {
        if (json_is_string(value)) {
            json_object_set(properties, key, value);
        }
    }
    json_t *out = json_pack(
        "{s:s, s:s, s:I, s:s, s:I, s:I, s:o, s:[o]}", "fingerprint", fingerprint, "architecture",
        json_text(image, "architecture"), "size", json_integer_value(json_object_get(image, "size")), "filename",
        json_text(image, "filename"), "created_at", (json_int_t)seconds_of(image, "created_at"), "expires_at",
        (json_int_t)seconds_of(image, "expires_at"), "properties", properties, "files", file_of(url, -1));
    free(url);
    return out;
}

int lxd_resolve(const json_t *in, json_t **image, struct error *err)
{
    json_t *alias = NULL, *found = NULL;
    const char *name = json_text(in, "alias");
    int status = *json_text(in, "secret") == '\0' ? get_metadata(in, "/aliases", name, &alias, err) : STATUS_OK;
    if (status == STATUS_OK) {
        status =
            get_metadata(in, "", *json_text(alias, "target") != '\0' ? json_text(alias, "target") : name, &found, err);
    }
    if (status == STATUS_OK && found == NULL) {
        status = error_set(err, STATUS_NOT_FOUND, "The image server has no image \"%.200s\"", name);
    }
    const char *type = json_text(found, "type");
    const char *wanted = json_text(in, "type");
    if (status == STATUS_OK && *type != '\0' && *wanted != '\0' && strcmp(type, wanted) != 0) {
        status = error_set(err, STATUS_INVALID_ARGUMENT, "Image \"%.200s\" has the type \"%.32s\", not \"%.32s\"", name,
                           type, wanted);
    }
    *image = status == STATUS_OK ? describe_image(in, found) : NULL;
    json_decref(alias);
    json_decref(found);
    return status;
}

/* ---- pushing to another server, with the secret that it issued ---- */

/* Polls the operation, because a slow response would look like a broken connection. */
static int wait_for_operation(const json_t *in, const json_t *operation, struct error *err)
{
    struct buf url = {0};
    json_t *answer = NULL;
    int64_t code = 0;
    const json_t *metadata = json_object_get(operation, "metadata");
    buf_printf(&url, "%s/1.0/operations/", json_text(in, "server"));
    url_escape(&url, json_text(operation, "id"));
    buf_puts(&url, "/wait?timeout=20&secret=");
    url_escape(&url, json_text(metadata, "secret"));
    int status;
    do {
        json_decref(answer);
        status = web_json(url.data, DOWNLOAD_ANSWER_BYTES_MAX, &answer, err);
        code = json_integer_value(json_object_get(json_object_get(answer, "metadata"), "status_code"));
    } while (status == STATUS_OK && code >= 100 && code < 200);
    const json_t *ended = json_object_get(answer, "metadata");
    if (status == STATUS_OK && code != 200) {
        const char *why = json_text(ended, "err");
        status = error_set(err, STATUS_ABORTED, "The other server did not accept the image: %.300s",
                           *why != '\0' ? why : "its operation no longer exists");
    }
    json_decref(answer);
    buf_free(&url);
    return status;
}

int lxd_push(const json_t *in, const struct web_upload *files, size_t count, struct error *err)
{
    struct buf url = {0};
    json_t *answer = NULL, *profile = NULL;
    struct buf profiles = {0};
    size_t i;
    buf_printf(&url, "%s/1.0/images?project=", json_text(in, "server"));
    url_escape(&url, *json_text(in, "project") != '\0' ? json_text(in, "project") : "default");
    buf_puts(&profiles, "X-LXD-profiles: ");
    json_array_foreach(json_object_get(in, "profiles"), i, profile)
    {
        buf_puts(&profiles, i > 0 ? "&profile=" : "profile=");
        url_escape(&profiles, json_string_value(profile) != NULL ? json_string_value(profile) : "");
    }
    char *fingerprint = xasprintf("X-LXD-fingerprint: %s", json_text(in, "fingerprint"));
    char *secret = xasprintf("X-LXD-secret: %s", json_text(in, "secret"));
    char *filename = xasprintf("X-LXD-filename: %s", json_text(in, "filename"));
    const char *headers[] = {fingerprint, secret, filename, i > 0 ? profiles.data : NULL, NULL};
    int status = web_post_files(url.data, files, count, headers, &answer, err);
    if (status == STATUS_OK) {
        status = wait_for_operation(in, json_object_get(answer, "metadata"), err);
    }
    free(fingerprint);
    free(secret);
    free(filename);
    json_decref(answer);
    buf_free(&profiles);
    buf_free(&url);
    return status;
}
