/* The key of the ACME account. covey creates it, so that members can answer challenges before lego has registered. */
#include "acme.h"

#include <jansson.h>
#include <openssl/core_names.h>
#include <openssl/ec.h>
#include <openssl/hmac.h>
#include <openssl/pem.h>
#include <stdlib.h>
#include <string.h>

enum { COORDINATE_BYTES = 32, DIGEST_BYTES = 32 };

static EVP_PKEY *read_key(const char *pem)
{
    BIO *input = BIO_new_mem_buf(pem, -1);
    EVP_PKEY *key = input != NULL ? PEM_read_bio_PrivateKey(input, NULL, NULL, NULL) : NULL;
    BIO_free(input);
    return key;
}

/* Frees the key, which may be NULL. */
static int write_key(EVP_PKEY *key, const char **key_pem, struct arena *arena, struct error *err)
{
    BIO *out = BIO_new(BIO_s_mem());
    /* lego 4.9 does not read PKCS #8. */
    const bool created =
        key != NULL && out != NULL && PEM_write_bio_PrivateKey_traditional(out, key, NULL, NULL, 0, NULL, NULL) == 1;
    if (created) {
        char *text = NULL;
        const long length = BIO_get_mem_data(out, &text);
        *key_pem = arena_strndup(arena, text, (size_t)length);
    }
    BIO_free(out);
    EVP_PKEY_free(key);
    return created ? STATUS_OK : error_set(err, STATUS_INTERNAL, "Cannot create the key of the ACME account");
}

int acme__create_key(const char **key_pem, struct arena *arena, struct error *err)
{
    return write_key(EVP_EC_gen("P-256"), key_pem, arena, err);
}

int acme__import_key(const char *pem, const char **key_pem, struct arena *arena, struct error *err)
{
    return write_key(read_key(pem), key_pem, arena, err);
}

static const char *encode_for_url(const uint8_t *data, size_t length, struct arena *arena)
{
    char *standard = base64_encode(data, length), *text = arena_strndup(arena, standard, strcspn(standard, "="));
    free(standard);
    for (char *at = strpbrk(text, "+/"); at != NULL; at = strpbrk(at, "+/")) {
        *at = *at == '+' ? '-' : '_';
    }
    return text;
}

static const char *encode_text(const char *text, struct arena *arena)
{
    return encode_for_url((const uint8_t *)text, strlen(text), arena);
}

/* The public key, in the canonical form of RFC 7638. */
static int describe_key(const char *key_pem, const char **jwk, struct arena *arena, struct error *err)
{
    uint8_t point[1 + 2 * COORDINATE_BYTES];
    size_t length = 0;
    EVP_PKEY *key = read_key(key_pem);
    const bool read = key != NULL && EVP_PKEY_get_octet_string_param(key, OSSL_PKEY_PARAM_ENCODED_PUBLIC_KEY, point,
                                                                     sizeof point, &length) == 1;
    EVP_PKEY_free(key);
    if (!read || length != sizeof point) {
        return error_set(err, STATUS_INTERNAL, "The stored key of the ACME account is invalid");
    }
    *jwk = arena_printf(arena, "{\"crv\":\"P-256\",\"kty\":\"EC\",\"x\":\"%s\",\"y\":\"%s\"}",
                        encode_for_url(point + 1, COORDINATE_BYTES, arena),
                        encode_for_url(point + 1 + COORDINATE_BYTES, COORDINATE_BYTES, arena));
    return STATUS_OK;
}

int acme__thumbprint(const char *key_pem, const char **thumbprint, struct arena *arena, struct error *err)
{
    uint8_t digest[DIGEST_BYTES];
    const char *jwk = "";
    if (describe_key(key_pem, &jwk, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (EVP_Digest(jwk, strlen(jwk), digest, NULL, EVP_sha256(), NULL) != 1) {
        return error_set(err, STATUS_INTERNAL, "Cannot compute the thumbprint of the ACME account");
    }
    *thumbprint = encode_for_url(digest, sizeof digest, arena);
    return STATUS_OK;
}

/* ---- the request for a new account (RFC 8555, section 7.3.4) ---- */

/* Takes `value`. */
static const char *json_text(json_t *value, struct arena *arena)
{
    char *text = json_dumps(value, JSON_COMPACT);
    const char *copy = arena_strdup(arena, text != NULL ? text : "");
    free(text);
    json_decref(value);
    return copy;
}

/* Returns "HEADER.PAYLOAD", which a signature covers. Takes `header`. */
static const char *signing_input(json_t *header, const char *payload, struct arena *arena)
{
    return arena_printf(arena, "%s.%s", encode_text(json_text(header, arena), arena), encode_text(payload, arena));
}

static json_t *signed_message(const char *input, const uint8_t *signature, size_t length, struct arena *arena)
{
    const size_t header_length = strcspn(input, ".");
    return json_pack("{s:s%, s:s, s:s}", "protected", input, header_length, "payload", input + header_length + 1,
                     "signature", encode_for_url(signature, length, arena));
}

/* Returns NULL if the key is not base64url. */
static json_t *sign_binding(const struct acme_settings *settings, const char *url, const char *jwk, struct arena *arena)
{
    const size_t length = strcspn(settings->eab_hmac, "=");
    char *text = arena_printf(arena, "%.*s%.*s", (int)length, settings->eab_hmac, (int)((4 - length % 4) % 4), "===");
    for (char *at = strpbrk(text, "-_"); at != NULL; at = strpbrk(at, "-_")) {
        *at = *at == '-' ? '+' : '/';
    }
    const char *input =
        signing_input(json_pack("{s:s, s:s, s:s}", "alg", "HS256", "kid", settings->eab_kid, "url", url), jwk, arena);
    size_t key_length = 0;
    uint8_t *key = base64_decode(text, &key_length), mac[DIGEST_BYTES];
    const bool is_signed = key != NULL && HMAC(EVP_sha256(), key, (int)key_length, (const uint8_t *)input,
                                               strlen(input), mac, NULL) != NULL;
    free(key);
    return is_signed ? signed_message(input, mac, sizeof mac, arena) : NULL;
}

/* JWS has the two numbers side by side, and OpenSSL has them in DER. */
static bool sign_with_key(const char *key_pem, const char *input, uint8_t out[2 * COORDINATE_BYTES])
{
    uint8_t der[4 * COORDINATE_BYTES];
    const uint8_t *at = der;
    size_t length = sizeof der;
    EVP_PKEY *key = read_key(key_pem);
    EVP_MD_CTX *context = EVP_MD_CTX_new();
    const bool has_der = key != NULL && context != NULL &&
                         EVP_DigestSignInit(context, NULL, EVP_sha256(), NULL, key) == 1 &&
                         EVP_DigestSign(context, der, &length, (const uint8_t *)input, strlen(input)) == 1;
    ECDSA_SIG *pair = has_der ? d2i_ECDSA_SIG(NULL, &at, (long)length) : NULL;
    const bool is_signed = pair != NULL && BN_bn2binpad(ECDSA_SIG_get0_r(pair), out, COORDINATE_BYTES) > 0 &&
                           BN_bn2binpad(ECDSA_SIG_get0_s(pair), out + COORDINATE_BYTES, COORDINATE_BYTES) > 0;
    ECDSA_SIG_free(pair);
    EVP_MD_CTX_free(context);
    EVP_PKEY_free(key);
    return is_signed;
}

int acme__sign_registration(const struct acme_settings *settings, const char *key_pem, const char *url,
                            const char *nonce, const char **message, struct arena *arena, struct error *err)
{
    uint8_t signature[2 * COORDINATE_BYTES];
    const char *jwk = "";
    if (describe_key(key_pem, &jwk, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *binding = sign_binding(settings, url, jwk, arena);
    if (binding == NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "acme.eab.hmac is not encoded in base64url");
    }
    json_t *payload = json_pack("{s:[s+], s:b, s:o}", "contact", "mailto:", settings->email, "termsOfServiceAgreed",
                                true, "externalAccountBinding", binding);
    json_t *header =
        json_pack("{s:s, s:o, s:s, s:s}", "alg", "ES256", "jwk", json_loads(jwk, 0, NULL), "nonce", nonce, "url", url);
    const char *input = signing_input(header, json_text(payload, arena), arena);
    if (!sign_with_key(key_pem, input, signature)) {
        return error_set(err, STATUS_INTERNAL, "Cannot sign the request for the ACME account");
    }
    *message = json_text(signed_message(input, signature, sizeof signature, arena), arena);
    return STATUS_OK;
}
