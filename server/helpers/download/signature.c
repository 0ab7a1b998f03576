/* See signature.h. */
#include "signature.h"

#include <curl/curl.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <openssl/sha.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

/* Buckets with Object Lock demand this checksum. Returns NULL if the host's policy forbids MD5. */
static const char *content_md5(const struct buf *body, struct arena *arena)
{
    uint8_t hash[EVP_MAX_MD_SIZE];
    unsigned length = 0;
    if (EVP_Digest(body->data, body->len, hash, &length, EVP_md5(), NULL) != 1) {
        return NULL;
    }
    char *encoded = base64_encode(hash, length);
    const char *copy = arena_strdup(arena, encoded);
    free(encoded);
    return copy;
}

/* Returns "" for a part that the URL lacks. The default port is left out, as other clients do. */
static const char *url_part(CURLU *url, CURLUPart part, struct arena *arena)
{
    char *text = NULL;
    const char *copy =
        curl_url_get(url, part, &text, CURLU_NO_DEFAULT_PORT) == CURLUE_OK ? arena_strdup(arena, text) : "";
    curl_free(text);
    return copy;
}

static const char *authorization(const struct signature_request *request, const char *stamp, const char *names,
                                 const struct buf *canonical, struct arena *arena)
{
    char hex[2 * SHA256_DIGEST_LENGTH + 1];
    sha256_hex(canonical->data, canonical->len, hex);
    const char *day = arena_strndup(arena, stamp, strlen("YYYYMMDD"));
    const char *scope = arena_printf(arena, "%s/%s/s3/aws4_request", day, request->region);
    const char *steps[] = {day, request->region, "s3", "aws4_request",
                           arena_printf(arena, "AWS4-HMAC-SHA256\n%s\n%s\n%s", stamp, scope, hex)};
    const void *key = arena_printf(arena, "AWS4%s", request->secret_key);
    unsigned length = (unsigned)strlen(key);
    for (size_t i = 0; i < countof(steps); i++) {
        key = HMAC(EVP_sha256(), key, (int)length, (const uint8_t *)steps[i], strlen(steps[i]),
                   arena_alloc(arena, EVP_MAX_MD_SIZE), &length);
        if (key == NULL) {
            core_oom();
        }
    }
    hex_encode(key, SHA256_DIGEST_LENGTH, hex);
    return arena_printf(arena, "Authorization: AWS4-HMAC-SHA256 Credential=%s/%s, SignedHeaders=%s, Signature=%s",
                        request->access_key, scope, names, hex);
}

const char *const *signature_headers(const struct signature_request *request, struct arena *arena)
{
    const struct buf *body = request->body;
    char digest[2 * SHA256_DIGEST_LENGTH + 1], stamp[32];
    CURLU *url = curl_url();
    (void)curl_url_set(url, CURLUPART_URL, request->url, 0); /* The request reports an invalid URL. */
    const char *host = url_part(url, CURLUPART_HOST, arena), *port = url_part(url, CURLUPART_PORT, arena);
    const char *path = url_part(url, CURLUPART_PATH, arena), *query = url_part(url, CURLUPART_QUERY, arena);
    curl_url_cleanup(url);
    struct tm utc;
    strftime(stamp, sizeof stamp, "%Y%m%dT%H%M%SZ", gmtime_r(&request->now, &utc));
    sha256_hex(body != NULL && body->len > 0 ? body->data : "", body != NULL ? body->len : 0, digest);
    const char *const sorted[][2] = {
        {"content-md5", body != NULL && str_eq(request->method, "PUT") ? content_md5(body, arena) : NULL},
        {"content-type", body != NULL ? "application/octet-stream" : NULL},
        {"host", *port != '\0' ? arena_printf(arena, "%s:%s", host, port) : host},
        {"x-amz-content-sha256", digest},
        {"x-amz-date", stamp},
        {"x-amz-security-token", request->session_token},
    };
    const size_t known = countof(sorted);
    const char **headers = arena_alloc(arena, (known + 2) * sizeof *headers);
    struct buf canonical = {0}, names = {0};
    size_t count = 0;
    buf_printf(&canonical, "%s\n%s\n%s\n", request->method, path, query);
    for (size_t i = 0; i < known; i++) {
        if (!str_empty(sorted[i][1])) {
            buf_printf(&canonical, "%s:%s\n", sorted[i][0], sorted[i][1]);
            buf_printf(&names, "%s%s", count > 0 ? ";" : "", sorted[i][0]);
            headers[count++] = arena_printf(arena, "%s: %s", sorted[i][0], sorted[i][1]);
        }
    }
    buf_printf(&canonical, "\n%s\n%s", names.data, digest);
    headers[count] = authorization(request, stamp, names.data, &canonical, arena);
    headers[count + 1] = NULL;
    buf_free(&canonical);
    buf_free(&names);
    return headers;
}
