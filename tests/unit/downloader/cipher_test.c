/* The encryption of backups: any split into parts gives one file, and every kind of damage is noticed. */
#include "server/helpers/download/cipher.h"

#include <setjmp.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>
#include <stdcountof.h>

#define KEY "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f"
#define OTHER "ff0102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f"

/* Encrypts `size` random bytes, in parts of `step` bytes. */
static void encrypt_random(size_t size, size_t step, struct buf *plain, struct buf *sealed)
{
    struct error err = ERROR_INIT;
    struct cipher cipher;
    FILE *file = tmpfile();
    random_bytes(buf_grow(plain, size), size);
    assert_int_equal(fwrite(plain->data, 1, size, file), size);
    assert_int_equal(fflush(file), 0);
    assert_int_equal(cipher_create(KEY "," OTHER, OTHER, "name", &cipher, &err), STATUS_OK);
    const size_t total = (size_t)cipher_encrypted_size((int64_t)size);
    for (size_t from = 0; from < total; from += step) {
        const size_t len = total - from < step ? total - from : step;
        assert_int_equal(cipher_encrypt(&cipher, fileno(file), (int64_t)size, (int64_t)from, len, sealed, &err), 0);
    }
    assert_int_equal(sealed->len, total);
    assert_int_equal(fclose(file), 0);
}

/* Decrypts the first `len` bytes as a whole file. A success must give `plain`. */
static int decrypt(const char *keys, const char *name, const struct buf *sealed, size_t len, const struct buf *plain)
{
    struct error err = ERROR_INIT;
    struct cipher cipher;
    struct buf out = {0};
    const struct buf chunks = {.data = sealed->data + CIPHER_HEADER_BYTES, .len = len - CIPHER_HEADER_BYTES};
    if (cipher_open(keys, (uint8_t *)sealed->data, name, &cipher, &err) == STATUS_OK &&
        cipher_decrypt(&cipher, 0, &chunks, true, &out, &err) == STATUS_OK) {
        assert_int_equal(out.len, plain->len);
        assert_memory_equal(out.data, plain->data, out.len);
    }
    buf_free(&out);
    return (int)err.code;
}

static void any_size_and_split(void **state)
{
    const size_t chunk = CIPHER_PLAIN_BYTES, sizes[] = {0, 1, chunk - 1, chunk, chunk + 1, 3 * chunk};
    const size_t steps[] = {1021, CIPHER_HEADER_BYTES + CIPHER_CHUNK_BYTES, CIPHER_CHUNK_BYTES, 1 << 20};
    for (size_t i = 0; i < countof(sizes); i++) {
        for (size_t k = 0; k < countof(steps); k++) {
            struct buf plain = {0}, sealed = {0};
            encrypt_random(sizes[i], steps[k], &plain, &sealed);
            assert_int_equal(decrypt(KEY, "name", &sealed, sealed.len, &plain), STATUS_OK);
            buf_free(&plain);
            buf_free(&sealed);
        }
    }
}

static void damage_is_noticed(void **state)
{
    struct buf plain = {0}, sealed = {0};
    encrypt_random((size_t)2 * CIPHER_PLAIN_BYTES + 100, 1 << 20, &plain, &sealed);
    assert_int_equal(decrypt(OTHER "," KEY, "name", &sealed, sealed.len, &plain), STATUS_OK);
    assert_int_equal(decrypt(OTHER, "name", &sealed, sealed.len, &plain), STATUS_FAILED_PRECONDITION);
    assert_int_equal(decrypt(KEY, "renamed", &sealed, sealed.len, &plain), STATUS_DATA_LOSS);
    const size_t second = CIPHER_HEADER_BYTES + CIPHER_CHUNK_BYTES;
    const size_t cuts[] = {CIPHER_HEADER_BYTES, second, second + 5, second + 100, sealed.len - 1};
    for (size_t i = 0; i < countof(cuts); i++) {
        assert_int_equal(decrypt(KEY, "name", &sealed, cuts[i], &plain), STATUS_DATA_LOSS);
    }
    for (size_t at = 0; at < sealed.len; at += at < CIPHER_HEADER_BYTES ? 1 : 997) {
        sealed.data[at] ^= 1;
        assert_int_not_equal(decrypt(KEY, "name", &sealed, sealed.len, &plain), STATUS_OK);
        sealed.data[at] ^= 1;
    }
    memcpy(sealed.data + second, sealed.data + CIPHER_HEADER_BYTES, CIPHER_CHUNK_BYTES);
    assert_int_equal(decrypt(KEY, "name", &sealed, sealed.len, &plain), STATUS_DATA_LOSS);
    buf_free(&plain);
    buf_free(&sealed);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(any_size_and_split), cmocka_unit_test(damage_is_noticed)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
