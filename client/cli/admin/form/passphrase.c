/* Generates passphrases, and derives keys and proofs from them; see passphrase.h. */
#include "passphrase.h"

#include "proto/core/secret.h"

#include <ctype.h>
#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

enum { SCRYPT_N = 1 << 15, SCRYPT_R = 8, SCRYPT_P = 1, SCRYPT_MEMORY_MAX = 64 << 20 };

static const char *const letters[] = {"bdfghjklmnprstvz", "aeio", "bflnrstv", "aiou"}; /* by their place in a word */

void passphrase_word(unsigned number, char out[PASSPHRASE_WORD_SIZE])
{
    covey_assert(number < PASSPHRASE_WORD_COUNT);
    out[0] = letters[0][number >> 7];
    out[1] = letters[1][number >> 5 & 3];
    out[2] = letters[2][number >> 2 & 7];
    out[3] = letters[3][number & 3];
    out[4] = '\0';
}

char *passphrase_generate(struct arena *arena)
{
    char *text = arena_alloc(arena, (size_t)PASSPHRASE_WORDS * PASSPHRASE_WORD_SIZE);
    for (size_t i = 0; i < PASSPHRASE_WORDS; i++) {
        char *word = text + i * PASSPHRASE_WORD_SIZE;
        passphrase_word(random_u32() % PASSPHRASE_WORD_COUNT, word);
        if (i > 0)
            word[-1] = ' ';
    }
    return text;
}

/* Whether the text has the form of a generated passphrase, in any case. A user's own one keeps its capitals. */
static bool looks_generated(const char *text, size_t length)
{
    bool fits = length == PASSPHRASE_WORDS * PASSPHRASE_WORD_SIZE - 1;
    for (size_t i = 0; fits && i < length; i++) {
        const size_t place = i % PASSPHRASE_WORD_SIZE;
        fits = place == PASSPHRASE_WORD_SIZE - 1 ? text[i] == ' '
                                                 : strchr(letters[place], tolower((unsigned char)text[i])) != NULL;
    }
    return fits;
}

char *passphrase_normalize(const char *text, struct arena *arena, struct error *err)
{
    text = str_skip_bom(text);
    char *out = arena_alloc(arena, strlen(text) + 1);
    size_t length = 0;
    for (const char *at = text; *at; at++) {
        if (isspace((unsigned char)*at))
            continue;
        if (length > 0 && isspace((unsigned char)at[-1]))
            out[length++] = ' ';
        out[length++] = *at;
    }
    if (looks_generated(out, length)) {
        for (size_t i = 0; i < length; i++)
            out[i] = (char)tolower((unsigned char)out[i]);
    }
    if (length >= PASSPHRASE_LENGTH_MIN && length <= PASSPHRASE_LENGTH_MAX)
        return out;
    error_set(err, STATUS_INVALID_ARGUMENT, "The passphrase must have %d to %d characters", PASSPHRASE_LENGTH_MIN,
              PASSPHRASE_LENGTH_MAX);
    return NULL;
}

int passphrase_key(const char *passphrase, const char *run_id, const char *first_fingerprint,
                   uint8_t key[PASSPHRASE_KEY_BYTES], struct error *err)
{
    char *salt = xasprintf("covey cluster form\n%s\n%s", run_id, first_fingerprint);
    int derived = EVP_PBE_scrypt(passphrase, strlen(passphrase), (const unsigned char *)salt, strlen(salt), SCRYPT_N,
                                 SCRYPT_R, SCRYPT_P, SCRYPT_MEMORY_MAX, key, PASSPHRASE_KEY_BYTES);
    free(salt);
    return derived == 1 ? STATUS_OK : error_set(err, STATUS_INTERNAL, "Cannot derive a key from the passphrase");
}

void passphrase_prove(const uint8_t key[PASSPHRASE_KEY_BYTES], enum prover prover, const struct handshake *handshake,
                      char proof[PASSPHRASE_PROOF_SIZE])
{
    const char *const fields[] = {
        prover == PROVER_JOINER ? "joiner" : "founder",
        handshake->joiner_name,
        handshake->joiner_nonce,
        handshake->joiner_fingerprint,
        handshake->first_name,
        handshake->first_nonce,
        handshake->first_fingerprint,
    };
    struct buf text = {0};
    for (size_t i = 0; i < countof(fields); i++)
        buf_add(&text, fields[i], strlen(fields[i]) + 1); /* the NUL keeps the fields apart */
    uint8_t mac[PASSPHRASE_PROOF_SIZE / 2];
    if (!HMAC(EVP_sha256(), key, PASSPHRASE_KEY_BYTES, (const unsigned char *)text.data, text.len, mac, NULL))
        core_oom();
    hex_encode(mac, sizeof mac, proof);
    buf_free(&text);
}

bool passphrase_verify(const uint8_t key[PASSPHRASE_KEY_BYTES], enum prover prover, const struct handshake *handshake,
                       const char *proof)
{
    char expected[PASSPHRASE_PROOF_SIZE];
    passphrase_prove(key, prover, handshake, expected);
    return secret_equal(expected, proof);
}
