/* The key of the ACME account. covey creates it, so that members can answer challenges before lego has registered. */
#include "acme.h"

#include <openssl/core_names.h>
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

int acme__thumbprint(const char *key_pem, const char **thumbprint, struct arena *arena, struct error *err)
{
    uint8_t point[1 + 2 * COORDINATE_BYTES], digest[DIGEST_BYTES];
    size_t length = 0;
    EVP_PKEY *key = read_key(key_pem);
    const bool read = key != NULL && EVP_PKEY_get_octet_string_param(key, OSSL_PKEY_PARAM_ENCODED_PUBLIC_KEY, point,
                                                                     sizeof point, &length) == 1;
    EVP_PKEY_free(key);
    if (!read || length != sizeof point) {
        return error_set(err, STATUS_INTERNAL, "The stored key of the ACME account is invalid");
    }
    const char *jwk = arena_printf(arena, "{\"crv\":\"P-256\",\"kty\":\"EC\",\"x\":\"%s\",\"y\":\"%s\"}",
                                   encode_for_url(point + 1, COORDINATE_BYTES, arena),
                                   encode_for_url(point + 1 + COORDINATE_BYTES, COORDINATE_BYTES, arena));
    if (EVP_Digest(jwk, strlen(jwk), digest, NULL, EVP_sha256(), NULL) != 1) {
        return error_set(err, STATUS_INTERNAL, "Cannot compute the thumbprint of the ACME account");
    }
    *thumbprint = encode_for_url(digest, sizeof digest, arena);
    return STATUS_OK;
}
