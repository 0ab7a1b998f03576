/* The format of encrypted backups, which docs/reference/backup-format.md specifies: a header, and chunks in
 * AES-256-GCM. Each chunk can be processed alone, so a file is sent and received in parts. */
#ifndef COVEY_SERVER_HELPERS_DOWNLOAD_CIPHER_H
#define COVEY_SERVER_HELPERS_DOWNLOAD_CIPHER_H

#include "proto/core/core.h"

enum {
    CIPHER_KEY_BYTES = 32,
    CIPHER_SALT_BYTES = 32,
    CIPHER_HEADER_BYTES = 56,
    CIPHER_PLAIN_BYTES = 64 << 10, /* in each chunk but the last, which has fewer */
    CIPHER_TAG_BYTES = 16,
    CIPHER_CHUNK_BYTES = CIPHER_PLAIN_BYTES + CIPHER_TAG_BYTES,
};

struct cipher {
    uint8_t header[CIPHER_HEADER_BYTES];
    uint8_t key[CIPHER_KEY_BYTES]; /* of this file */
};

/* `keys` is the value of encryption_key, and `name` is the backup's key in the bucket. */

/* Uses the first key. `salt` is in hexadecimal, and must never be used for other data. */
int cipher_create(const char *keys, const char *salt, const char *name, struct cipher *out, struct error *err);
bool cipher_is_header(const uint8_t header[CIPHER_HEADER_BYTES]);
/* Uses the key that the header names. FAILED_PRECONDITION if `keys` lacks it. */
int cipher_open(const char *keys, const uint8_t header[CIPHER_HEADER_BYTES], const char *name, struct cipher *out,
                struct error *err);

int64_t cipher_encrypted_size(int64_t plain_size);
/* Appends `len` bytes of the encrypted form of a file, beginning at the offset `from` of that form. */
int cipher_encrypt(const struct cipher *cipher, int fd, int64_t plain_size, int64_t from, size_t len, struct buf *out,
                   struct error *err);
/* Appends the content of whole chunks, of which the first has the number `chunk`. With `ends`, the file ends after
 * them. DATA_LOSS if anything was changed, moved or cut off. */
int cipher_decrypt(const struct cipher *cipher, uint64_t chunk, const struct buf *data, bool ends, struct buf *out,
                   struct error *err);

#endif
