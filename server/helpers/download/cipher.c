/* See cipher.h. */
#include "cipher.h"

#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define MAGIC "CVYENC01"

enum {
    MAGIC_BYTES = sizeof MAGIC - 1,
    CHECK_AT = MAGIC_BYTES + CIPHER_SALT_BYTES,
    CHECK_BYTES = CIPHER_HEADER_BYTES - CHECK_AT,
    KEY_DIGITS = 2 * CIPHER_KEY_BYTES,
    NONCE_BYTES = 12,
};

/* ---- keys ---- */

static bool derive(const uint8_t *master, const char *label, const uint8_t *salt, const char *name, uint8_t *out)
{
    struct buf text = {0};
    buf_puts(&text, label);
    buf_add(&text, salt, CIPHER_SALT_BYTES);
    buf_puts(&text, name);
    const bool ok = HMAC(EVP_sha256(), master, CIPHER_KEY_BYTES, (uint8_t *)text.data, text.len, out, NULL) != NULL;
    buf_free(&text);
    return ok;
}

/* Fills *out for the key at the start of `digits`. */
static int use_key(const char *digits, const uint8_t *salt, const char *name, struct cipher *out, struct error *err)
{
    char text[KEY_DIGITS + 1];
    uint8_t master[CIPHER_KEY_BYTES], check[CIPHER_KEY_BYTES];
    snprintf(text, sizeof text, "%.*s", KEY_DIGITS, digits);
    if (hex_decode(text, master, sizeof master) != 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "An encryption key must have %d hexadecimal digits", KEY_DIGITS);
    }
    if (!derive(master, "check", salt, "", check) || !derive(master, "data", salt, name, out->key)) {
        return error_set(err, STATUS_INTERNAL, "OpenSSL failed to derive a key");
    }
    memcpy(out->header, MAGIC, MAGIC_BYTES);
    memcpy(out->header + MAGIC_BYTES, salt, CIPHER_SALT_BYTES);
    memcpy(out->header + CHECK_AT, check, CHECK_BYTES);
    return STATUS_OK;
}

int cipher_create(const char *keys, const char *salt, const char *name, struct cipher *out, struct error *err)
{
    uint8_t bytes[CIPHER_SALT_BYTES];
    if (hex_decode(salt, bytes, sizeof bytes) != 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The salt must have %d bytes", CIPHER_SALT_BYTES);
    }
    return use_key(keys, bytes, name, out, err);
}

bool cipher_is_header(const uint8_t header[CIPHER_HEADER_BYTES])
{
    return memcmp(header, MAGIC, MAGIC_BYTES) == 0;
}

int cipher_open(const char *keys, const uint8_t header[CIPHER_HEADER_BYTES], const char *name, struct cipher *out,
                struct error *err)
{
    if (!cipher_is_header(header)) {
        return error_set(err, STATUS_DATA_LOSS, "The backup is damaged, or encrypted in an unknown format");
    }
    for (size_t at = 0; at < strlen(keys); at += KEY_DIGITS + 1) {
        if (use_key(keys + at, header + MAGIC_BYTES, name, out, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (CRYPTO_memcmp(out->header, header, CIPHER_HEADER_BYTES) == 0) {
            return STATUS_OK;
        }
    }
    return error_set(err, STATUS_FAILED_PRECONDITION, "The backup was encrypted with another key than the target's");
}

/* ---- chunks ---- */

/* Encrypts `len` bytes in place and writes the tag behind them, or decrypts them and verifies that tag. */
static bool transform(const struct cipher *cipher, bool encrypts, uint64_t chunk, uint8_t *data, size_t len)
{
    uint8_t nonce[NONCE_BYTES] = {[NONCE_BYTES - 1] = len < CIPHER_PLAIN_BYTES};
    for (size_t i = 0; i < sizeof chunk; i++) {
        nonce[NONCE_BYTES - 2 - i] = (uint8_t)(chunk >> (8 * i));
    }
    int written = 0;
    EVP_CIPHER_CTX *context = EVP_CIPHER_CTX_new();
    const bool ok =
        context != NULL && EVP_CipherInit_ex(context, EVP_aes_256_gcm(), NULL, cipher->key, nonce, encrypts) == 1 &&
        EVP_CipherUpdate(context, data, &written, data, (int)len) == 1 &&
        (encrypts || EVP_CIPHER_CTX_ctrl(context, EVP_CTRL_GCM_SET_TAG, CIPHER_TAG_BYTES, data + len) == 1) &&
        EVP_CipherFinal_ex(context, data + len, &written) == 1 &&
        (!encrypts || EVP_CIPHER_CTX_ctrl(context, EVP_CTRL_GCM_GET_TAG, CIPHER_TAG_BYTES, data + len) == 1);
    EVP_CIPHER_CTX_free(context);
    return ok;
}

int64_t cipher_encrypted_size(int64_t plain_size)
{
    return CIPHER_HEADER_BYTES + plain_size + (plain_size / CIPHER_PLAIN_BYTES + 1) * CIPHER_TAG_BYTES;
}

/* Appends what lies between `from` and `to` of the `len` bytes at the offset `at`. */
static void add_overlap(const uint8_t *data, int64_t at, int64_t len, int64_t from, int64_t to, struct buf *out)
{
    const int64_t first = from > at ? from : at, end = to < at + len ? to : at + len;
    if (first < end) {
        buf_add(out, data + (first - at), (size_t)(end - first));
    }
}

int cipher_encrypt(const struct cipher *cipher, int fd, int64_t plain_size, int64_t from, size_t len, struct buf *out,
                   struct error *err)
{
    uint8_t data[CIPHER_CHUNK_BYTES];
    const int64_t to = from + (int64_t)len;
    covey_assert(to <= cipher_encrypted_size(plain_size));
    add_overlap(cipher->header, 0, CIPHER_HEADER_BYTES, from, to, out);
    for (int64_t chunk = from > CIPHER_HEADER_BYTES ? (from - CIPHER_HEADER_BYTES) / CIPHER_CHUNK_BYTES : 0;
         CIPHER_HEADER_BYTES + chunk * CIPHER_CHUNK_BYTES < to; chunk++) {
        const int64_t left = plain_size - chunk * CIPHER_PLAIN_BYTES;
        const int64_t plain = left < CIPHER_PLAIN_BYTES ? left : CIPHER_PLAIN_BYTES;
        if (pread(fd, data, (size_t)plain, chunk * CIPHER_PLAIN_BYTES) != plain) {
            return error_set(err, STATUS_DATA_LOSS, "Failed to read the backup's file");
        }
        if (!transform(cipher, true, (uint64_t)chunk, data, (size_t)plain)) {
            return error_set(err, STATUS_INTERNAL, "OpenSSL failed to encrypt the backup");
        }
        add_overlap(data, CIPHER_HEADER_BYTES + chunk * CIPHER_CHUNK_BYTES, plain + CIPHER_TAG_BYTES, from, to, out);
    }
    return STATUS_OK;
}

int cipher_decrypt(const struct cipher *cipher, uint64_t chunk, const struct buf *data, bool ends, struct buf *out,
                   struct error *err)
{
    uint8_t copy[CIPHER_CHUNK_BYTES];
    const size_t rest = data->len % CIPHER_CHUNK_BYTES;
    bool ok = ends ? rest >= CIPHER_TAG_BYTES : rest == 0;
    for (size_t at = 0; ok && at < data->len; at += CIPHER_CHUNK_BYTES, chunk++) {
        const size_t len = data->len - at < CIPHER_CHUNK_BYTES ? rest : CIPHER_CHUNK_BYTES;
        memcpy(copy, data->data + at, len);
        ok = transform(cipher, false, chunk, copy, len - CIPHER_TAG_BYTES);
        if (ok) {
            buf_add(out, copy, len - CIPHER_TAG_BYTES);
        }
    }
    return ok ? STATUS_OK : error_set(err, STATUS_DATA_LOSS, "The backup is damaged or incomplete, or was renamed");
}
