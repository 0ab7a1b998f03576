/* SHA-256. Any thread. It has its own file, so that programs without digests do not load libcrypto. */
#include "core.h"
#include <openssl/evp.h>

void sha256_hex(const void *data, size_t len, char out[65])
{
    uint8_t digest[32];
    unsigned size = sizeof(digest);
    covey_assert(EVP_Digest(data, len, digest, &size, EVP_sha256(), NULL) == 1);
    hex_encode(digest, sizeof(digest), out);
}
