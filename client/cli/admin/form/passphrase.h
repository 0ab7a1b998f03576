/* The passphrase, and the proofs with which two hosts show each other that they know it. Thread: any. */
#ifndef COVEY_CLI_FORM_PASSPHRASE_H
#define COVEY_CLI_FORM_PASSPHRASE_H

#include "proto/core/core.h"

enum {
    PASSPHRASE_WORDS = 5,
    PASSPHRASE_WORD_COUNT = 2048, /* 11 bits a word */
    PASSPHRASE_WORD_SIZE = 5,
    PASSPHRASE_LENGTH_MIN = 20,
    PASSPHRASE_LENGTH_MAX = 1024,
    PASSPHRASE_KEY_BYTES = 32,
    PASSPHRASE_PROOF_SIZE = 65,
};

/* What a proof covers. Each side fills in the fingerprints that it sees on its own connection, so a proof is useless
 * on any other connection. */
struct handshake {
    const char *joiner_name, *joiner_nonce, *joiner_fingerprint;
    const char *first_name, *first_nonce, *first_fingerprint;
};

enum prover { PROVER_JOINER, PROVER_FIRST };

/* Writes the pronounceable word with this number, which is below PASSPHRASE_WORD_COUNT. */
void passphrase_word(unsigned number, char out[PASSPHRASE_WORD_SIZE]);
char *passphrase_generate(struct arena *arena);
/* Trims the text, reduces white space to single blanks, and checks its length. A generated passphrase may be typed with
 * capitals. Returns NULL on error. */
char *passphrase_normalize(const char *text, struct arena *arena, struct error *err);
/* Derives the key of one run with scrypt, which takes about 0.1 s and 32 MiB. */
int passphrase_key(const char *passphrase, const char *run_id, const char *first_fingerprint,
                   uint8_t key[PASSPHRASE_KEY_BYTES], struct error *err);
void passphrase_prove(const uint8_t key[PASSPHRASE_KEY_BYTES], enum prover prover, const struct handshake *handshake,
                      char proof[PASSPHRASE_PROOF_SIZE]);
/* Compares in constant time. */
bool passphrase_verify(const uint8_t key[PASSPHRASE_KEY_BYTES], enum prover prover, const struct handshake *handshake,
                       const char *proof);

#endif
