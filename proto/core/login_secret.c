/* See login_secret.h. */
#include "login_secret.h"

#include <stdio.h>
#include <string.h>

enum { SECRET_LENGTH = 2 * LOGIN_SECRET_BYTES };

bool login_secret_digest(const char *secret, char digest[FINGERPRINT_SIZE])
{
    if (secret == NULL || strlen(secret) != SECRET_LENGTH || strspn(secret, "0123456789abcdef") != SECRET_LENGTH) {
        return false;
    }
    /* No certificate begins with this prefix, so a cookie can never produce a certificate's fingerprint. */
    char text[SECRET_LENGTH + sizeof "covey-login:"];
    int length = snprintf(text, sizeof text, "covey-login:%s", secret);
    sha256_hex(text, (size_t)length, digest);
    return true;
}
