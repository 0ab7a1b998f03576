/* See registry.h. Requests begin without credentials, and answer the registry's challenge when they get one. libcurl
 * does not pass the Authorization header on when a redirection leaves the host. */
#include "registry.h"

#include "manifest.h"

#include "proto/core/json_text.h"
#include "proto/core/url.h"
#include <openssl/evp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define ACCEPT_MANIFESTS                                                                                               \
    "Accept: application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json, "                    \
    "application/vnd.docker.distribution.manifest.list.v2+json, application/vnd.docker.distribution.manifest.v2+json"

enum {
    TOKEN_BYTES_MAX = 1 << 20,
    INDEX_DEPTH_MAX = 3,
    HTTP_BAD_REQUEST = 400,
    HTTP_UNAUTHORIZED = 401,
    HTTP_FORBIDDEN = 403,
    HTTP_NOT_FOUND = 404,
    HTTP_TOO_MANY_REQUESTS = 429,
    HTTP_INTERNAL_ERROR = 500,
};

struct session {
    struct arena arena;
    struct oci_registry registry;
    const char *credentials, *repository;
    const char *authorization; /* the whole header, or NULL */
    const char *tag_digest;    /* of the manifest or index that the name leads to */
    int64_t last_status;       /* of the last HTTP response that was checked */
};

/* Counts and hashes a body on its way to another sink. */
struct body {
    web_sink sink;
    void *ud;
    EVP_MD_CTX *hash;
    int64_t bytes;
    char digest[OCI_DIGEST_BYTES + 1];
};

static int session_open(const json_t *in, struct session *session, struct error *err)
{
    *session = (struct session){.credentials = json_text(in, "credentials"), .repository = json_text(in, "repository")};
    arena_init(&session->arena);
    return oci_registry_parse(json_text(in, "server"), &session->arena, &session->registry, err);
}

/* ---- requests ---- */

static int check_answer(struct session *session, const struct web_answer *answer, struct error *err)
{
    const char *host = session->registry.host;
    session->last_status = answer->status;
    switch (answer->status) {
    case HTTP_UNAUTHORIZED:
    case HTTP_FORBIDDEN:
        return error_set(
            err, STATUS_PERMISSION_DENIED, "The registry %s denies access to \"%s\": %s", host, session->repository,
            *session->credentials != '\0' ? "the user name or password is wrong, or the user may not pull this image"
                                          : "the image needs credentials, or does not exist");
    case HTTP_NOT_FOUND:
        return error_set(err, STATUS_NOT_FOUND, "The image was not found in the registry %s", host);
    case HTTP_TOO_MANY_REQUESTS:
        if (answer->retry_after_s > 0) {
            return error_set(err, STATUS_RESOURCE_EXHAUSTED,
                             "The rate limit of the registry %s is exceeded: try again in %lld s", host,
                             (long long)answer->retry_after_s);
        }
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "The rate limit of the registry %s is exceeded", host);
    default:
        return answer->status / 100 == 2
                   ? STATUS_OK
                   : error_set(err, STATUS_UNAVAILABLE, "The registry %s is unavailable: HTTP status %lld", host,
                               (long long)answer->status);
    }
}

static const char *basic_header(struct session *session)
{
    char *encoded = base64_encode(session->credentials, strlen(session->credentials));
    const char *header = arena_printf(&session->arena, "Authorization: Basic %s", encoded);
    free(encoded);
    return *session->credentials != '\0' ? header : NULL;
}

static int read_token(struct session *session, const struct buf *text, struct error *err)
{
    json_t *answer = json_loadb(text->len > 0 ? text->data : "", text->len, 0, NULL);
    const char *token = json_text(answer, *json_text(answer, "token") != '\0' ? "token" : "access_token");
    const bool valid = *token != '\0' && str_plain(token);
    session->authorization = valid ? arena_printf(&session->arena, "Authorization: Bearer %s", token) : NULL;
    json_decref(answer);
    return valid ? STATUS_OK
                 : error_set(err, STATUS_UNAVAILABLE, "The registry %s issued no valid token", session->registry.host);
}

static int request_token(struct session *session, const json_t *challenge, struct error *err)
{
    const char *realm = json_text(challenge, "realm"), *headers[] = {basic_header(session), NULL};
    struct buf url = {0}, text = {0};
    struct web_answer answer;
    buf_printf(&url, "%s%cscope=", realm, strchr(realm, '?') != NULL ? '&' : '?');
    url_escape(&url, arena_printf(&session->arena, "repository:%s:pull", session->repository));
    if (*json_text(challenge, "service") != '\0') {
        buf_puts(&url, "&service=");
        url_escape(&url, json_text(challenge, "service"));
    }
    const struct web_download download = {.url = url.data,
                                          .headers = headers,
                                          .sink = web_collect,
                                          .rewind = web_discard,
                                          .ud = &text,
                                          .bytes_max = TOKEN_BYTES_MAX,
                                          .tolerant = true};
    int status = web_get(&download, &answer, err);
    if (status != STATUS_OK) {
        status = error_prefix(err, "Failed to get a token for the registry %s", session->registry.host);
    } else if ((status = check_answer(session, &answer, err)) == STATUS_OK) {
        status = read_token(session, &text, err);
    }
    buf_free(&url);
    buf_free(&text);
    return status;
}

static int answer_challenge(struct session *session, const char *text, struct error *err)
{
    json_t *challenge = challenge_parse(text);
    int status = STATUS_OK;
    if (str_eq(json_text(challenge, "scheme"), "bearer")) {
        status = request_token(session, challenge, err);
    } else {
        session->authorization = basic_header(session);
    }
    json_decref(challenge);
    return status;
}

static int take_part(void *ud, const void *data, size_t len, struct error *err)
{
    struct body *body = ud;
    body->bytes += (int64_t)len;
    if (EVP_DigestUpdate(body->hash, data, len) != 1) {
        core_oom();
    }
    return body->sink(body->ud, data, len, err);
}

const char *registry_api_host(const char *host)
{
    return strcasecmp(host, "docker.io") == 0 || strcasecmp(host, "index.docker.io") == 0 ? "registry-1.docker.io"
                                                                                          : host;
}

static const char *api_url(struct session *session, const char *path)
{
    return arena_printf(&session->arena, "https://%s/%s", registry_api_host(session->registry.host), path);
}

/* A host that a redirection leads to gets no credentials, and its token serves only this request. */
static int answer_foreign_challenge(struct session *session, const char *text, const char **authorization,
                                    struct error *err)
{
    const char *credentials = session->credentials, *own = session->authorization;
    session->credentials = "";
    const int status = answer_challenge(session, text, err);
    *authorization = session->authorization;
    session->credentials = credentials;
    session->authorization = own;
    return status;
}

/* A token may expire during a pull, so every request, and every continuation of a body, may answer one challenge of the
 * registry and one of another host. A body without a sink gets only the digest, with HEAD. */
static int send_request(struct session *session, const char *url, int64_t bytes_max, struct body *body,
                        struct error *err)
{
    const char *headers[] = {ACCEPT_MANIFESTS ", */*", session->authorization, NULL};
    struct web_download download = {.url = url,
                                    .headers = headers,
                                    .sink = body->sink != NULL ? take_part : NULL,
                                    .ud = body,
                                    .bytes_max = bytes_max,
                                    .tolerant = true};
    struct web_answer answer;
    for (int64_t own_offset = -1, foreign_offset = -1;;) {
        int status = web_get(&download, &answer, err);
        if (status != STATUS_OK) {
            return status == STATUS_UNAVAILABLE
                       ? error_prefix(err, "The registry %s is unavailable", session->registry.host)
                       : status;
        }
        const char *reached = answer.location[0] != '\0' ? answer.location : download.url;
        const bool is_own = str_prefix(reached, api_url(session, ""));
        int64_t *answered_offset = is_own ? &own_offset : &foreign_offset;
        if (answer.status != HTTP_UNAUTHORIZED || *answered_offset == body->bytes) {
            snprintf(body->digest, sizeof body->digest, "%.*s", OCI_DIGEST_BYTES, answer.digest);
            return check_answer(session, &answer, err);
        }
        *answered_offset = download.offset = body->bytes;
        download.url = is_own ? url : arena_strdup(&session->arena, reached);
        status = is_own ? answer_challenge(session, answer.challenge, err)
                        : answer_foreign_challenge(session, answer.challenge, &headers[1], err);
        if (status != STATUS_OK) {
            return status;
        }
        headers[1] = is_own ? session->authorization : headers[1];
    }
}

/* Gets a manifest or a blob by a tag or a digest, and verifies the latter. A negative size is unknown. */
static int get_verified(struct session *session, const char *kind, const char *name, int64_t size, struct body *body,
                        struct error *err)
{
    uint8_t hash[EVP_MAX_MD_SIZE];
    unsigned length = 0;
    const char *url = api_url(session, arena_printf(&session->arena, "v2/%s/%s/%s", session->repository, kind, name));
    body->hash = EVP_MD_CTX_new();
    if (body->hash == NULL || EVP_DigestInit_ex(body->hash, EVP_sha256(), NULL) != 1) {
        core_oom();
    }
    const int status = send_request(session, url, size >= 0 ? size : MANIFEST_BYTES_MAX, body, err);
    if (EVP_DigestFinal_ex(body->hash, hash, &length) != 1) {
        core_oom();
    }
    EVP_MD_CTX_free(body->hash);
    snprintf(body->digest, sizeof body->digest, "sha256:");
    hex_encode(hash, length, body->digest + strlen("sha256:"));
    if (status != STATUS_OK) {
        return status;
    }
    if (oci_digest_valid(name) && (!str_eq(name, body->digest) || (size >= 0 && size != body->bytes))) {
        return error_set(err, STATUS_DATA_LOSS, "Wrong digest or size: the registry %s sent %lld bytes with %s for %s",
                         session->registry.host, (long long)body->bytes, body->digest, name);
    }
    return STATUS_OK;
}

static int64_t size_of(const json_t *descriptor)
{
    return json_integer_value(json_object_get(descriptor, "size"));
}

/* ---- resolving ---- */

/* Follows indexes to the manifest for this host. */
static int find_manifest(struct session *session, const char *name, const json_t *architectures, json_t **out,
                         const char **digest, struct error *err)
{
    int64_t size = -1;
    session->authorization = NULL;
    for (int depth = 0; depth <= INDEX_DEPTH_MAX; depth++) {
        struct buf text = {0};
        struct body body = {.sink = web_collect, .ud = &text};
        int status = get_verified(session, "manifests", name, size, &body, err);
        if (status == STATUS_OK) {
            status = manifest_parse(text.data, text.len, architectures, out, err);
        }
        buf_free(&text);
        if (depth == 0) {
            session->tag_digest = arena_strdup(&session->arena, body.digest);
        }
        const json_t *next = status == STATUS_OK ? json_object_get(*out, "manifest") : NULL;
        if (next == NULL) {
            *digest = arena_strdup(&session->arena, body.digest);
            return status;
        }
        name = arena_strdup(&session->arena, json_text(next, "digest"));
        size = size_of(next);
        json_decref(*out);
        *out = NULL;
    }
    return error_set(err, STATUS_INVALID_ARGUMENT, "The image's indexes are nested more than %d deep", INDEX_DEPTH_MAX);
}

static bool is_absent(int status)
{
    return status == STATUS_NOT_FOUND || status == STATUS_PERMISSION_DENIED;
}

/* A cache may report its upstream's refusal of a name as a bad request, or as an error of its own. */
static bool may_be_absent(const struct session *session)
{
    return session->last_status == HTTP_BAD_REQUEST || session->last_status == HTTP_INTERNAL_ERROR;
}

/* Some registries keep their official images under "library/", which users leave out. So do their caches. An image that
 * is known under its short name changes its repository only if the registry clearly lacks that name. */
static int find_repository(struct session *session, const struct oci_reference *reference, const json_t *in,
                           json_t **out, const char **digest, struct error *err)
{
    const json_t *architectures = json_object_get(in, "architectures");
    const char *known = json_text(json_object_get(json_object_get(in, "known"), "oci"), "repository");
    const char *prefix = session->registry.prefix;
    const char *name = reference->digest[0] != '\0' ? reference->digest : reference->tag;
    struct error second = ERROR_INIT;
    session->repository =
        arena_printf(&session->arena, "%s%s%s", prefix, *prefix != '\0' ? "/" : "", reference->repository);
    session->last_status = 0;
    const int status = find_manifest(session, name, architectures, out, digest, err);
    const bool is_unclear = status != STATUS_OK && may_be_absent(session) && !str_eq(known, session->repository);
    if ((!is_absent(status) && !is_unclear) || strchr(reference->repository, '/') != NULL) {
        return status;
    }
    session->repository =
        arena_printf(&session->arena, "%s%slibrary/%s", prefix, *prefix != '\0' ? "/" : "", reference->repository);
    if (!is_absent(find_manifest(session, name, architectures, out, digest, &second))) {
        *err = second;
    }
    return (int)err->code;
}

static int describe_image(struct session *session, const json_t *manifest, json_t **out, struct error *err)
{
    const json_t *config = json_object_get(manifest, "config");
    struct buf text = {0};
    struct body body = {.sink = web_collect, .ud = &text};
    int status = get_verified(session, "blobs", json_text(config, "digest"), size_of(config), &body, err);
    if (status == STATUS_OK) {
        status = manifest_parse_config(text.data, text.len, json_object_get(manifest, "layers"), out, err);
    }
    buf_free(&text);
    return status;
}

static json_t *build_image(const struct session *session, const char *alias, const char *digest, json_t *layers,
                           json_t *plan)
{
    /* The file does not have the name, so that its fingerprint is the same for every tag and registry. */
    json_object_set_new(json_object_get(plan, "properties"), "oci.digest", json_string(digest));
    json_t *properties = json_copy(json_object_get(plan, "properties"));
    json_int_t size = 0;
    for (size_t i = 0; i < json_array_size(layers); i++) {
        size += size_of(json_array_get(layers, i));
    }
    json_object_set_new(properties, "id", json_string(alias));
    json_object_set_new(properties, "description",
                        json_sprintf("%s/%s (OCI)", session->registry.host, session->repository));
    json_object_set_new(plan, "repository", json_string(session->repository));
    json_object_set(plan, "layers", layers);
    return json_pack("{s:s, s:O, s:O, s:I, s:o, s:O, s:s}", "fingerprint", digest + strlen("sha256:"), "architecture",
                     json_object_get(plan, "architecture"), "created_at", json_object_get(plan, "created_at"), "size",
                     size, "properties", properties, "oci", plan, "tag_digest", session->tag_digest);
}

/* Registries count each GET of a manifest against their rate limit, but not HEAD. Some do not support HEAD, so a
 * failure is left to the GET. */
static bool is_unchanged(struct session *session, const struct oci_reference *reference, const json_t *known)
{
    struct error ignored = ERROR_INIT;
    struct body head = {0};
    session->repository = json_text(json_object_get(known, "oci"), "repository");
    const char *path = arena_printf(&session->arena, "v2/%s/manifests/%s", session->repository,
                                    reference->digest[0] != '\0' ? reference->digest : reference->tag);
    return send_request(session, api_url(session, path), 0, &head, &ignored) == STATUS_OK &&
           str_eq(head.digest, json_text(known, "tag_digest"));
}

static int resolve_name(struct session *session, const json_t *in, json_t **image, struct error *err)
{
    struct oci_reference reference;
    json_t *manifest = NULL, *plan = NULL, *known = json_object_get(in, "known");
    const char *digest = "";
    if (oci_reference_parse(json_text(in, "alias"), &reference, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (known != NULL && is_unchanged(session, &reference, known)) {
        *image = json_incref(known);
        return STATUS_OK;
    }
    const bool found = find_repository(session, &reference, in, &manifest, &digest, err) == STATUS_OK &&
                       describe_image(session, manifest, &plan, err) == STATUS_OK;
    if (found) {
        *image = build_image(session, json_text(in, "alias"), digest, json_object_get(manifest, "layers"), plan);
    }
    json_decref(plan);
    json_decref(manifest);
    return found ? STATUS_OK : (int)err->code;
}

int registry_resolve(const json_t *in, json_t **image, struct error *err)
{
    struct session session;
    const int status =
        session_open(in, &session, err) == STATUS_OK ? resolve_name(&session, in, image, err) : (int)err->code;
    arena_clear(&session.arena);
    return status;
}

/* ---- fetching ---- */

int registry_fetch(const json_t *in, web_sink sink, void *ud, struct error *err)
{
    struct session session;
    const json_t *layers = json_object_get(in, "layers");
    int status = session_open(in, &session, err);
    for (size_t i = 0; i < json_array_size(layers) && status == STATUS_OK; i++) {
        const json_t *layer = json_array_get(layers, i);
        struct body body = {.sink = sink, .ud = ud};
        if (get_verified(&session, "blobs", json_text(layer, "digest"), size_of(layer), &body, err) != STATUS_OK) {
            status = error_prefix(err, "Failed to download layer %zu", i + 1);
        }
    }
    arena_clear(&session.arena);
    return status;
}
