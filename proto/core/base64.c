/* Encodes Base64 with OpenSSL; see core.h. It is apart from text.c, which programs without OpenSSL link too. Pure. */
#include "core.h"

#include <limits.h>
#include <openssl/evp.h>

void buf_base64(struct buf *buf, const void *data, size_t len)
{
    covey_assert(len <= INT_MAX / 4 * 3);
    EVP_EncodeBlock((unsigned char *)buf_grow(buf, (len + 2) / 3 * 4), data, (int)len); /* a buffer has space for NUL */
}

char *base64_encode(const void *data, size_t len)
{
    struct buf buf = {0};
    buf_base64(&buf, data, len);
    return buf_take(&buf);
}
