/* Random bytes from the kernel, UUIDs. Thread: any. Lack of randomness ends the process: nothing could go on safely. */
#include "core.h"
#include <errno.h>
#include <pthread.h>
#include <string.h>
#include <sys/random.h>

void random_bytes(void *out, size_t len)
{
    for (char *p = out; len;) {
        ssize_t n = getrandom(p, len, 0);
        if (n < 0 && errno == EINTR)
            continue;
        covey_assert(n > 0);
        p += n;
        len -= (size_t)n;
    }
}

uint32_t random_u32(void)
{
    uint32_t number;
    random_bytes(&number, sizeof(number));
    return number;
}

void random_hex(char *out, size_t bytes)
{
    uint8_t chunk[64];
    while (bytes) {
        size_t n = bytes < sizeof(chunk) ? bytes : sizeof(chunk);
        random_bytes(chunk, n);
        hex_encode(chunk, n, out);
        out += 2 * n;
        bytes -= n;
    }
    *out = 0;
}

/* Every write needs a UUID, so a thread fetches the bytes of many with one system call. */
static _Thread_local struct {
    uint8_t bytes[32][16];
    size_t left;
} uuids;

static void forget_uuids(void)
{
    uuids.left = 0;
}

static void __attribute__((constructor)) forget_uuids_in_children(void)
{
    covey_assert(pthread_atfork(NULL, NULL, forget_uuids) == 0);
}

void uuid_new(char out[37])
{
    uint8_t b[16];
    char hex[33];
    if (uuids.left == 0) {
        random_bytes(uuids.bytes, sizeof(uuids.bytes));
        uuids.left = sizeof(uuids.bytes) / sizeof(b);
    }
    memcpy(b, uuids.bytes[--uuids.left], sizeof(b));
    b[6] = (uint8_t)((b[6] & 0x0f) | 0x40);
    b[8] = (uint8_t)((b[8] & 0x3f) | 0x80);
    hex_encode(b, sizeof(b), hex);
    const char *from = hex;
    for (int i = 0; i < 36; i++)
        out[i] = i == 8 || i == 13 || i == 18 || i == 23 ? '-' : *from++;
    out[36] = 0;
}

bool uuid_valid(const char *text)
{
    if (!text || strlen(text) != 36)
        return false;
    for (int i = 0; i < 36; i++) {
        bool dash = i == 8 || i == 13 || i == 18 || i == 23;
        if (dash ? text[i] != '-' : !strchr("0123456789abcdefABCDEF", text[i]))
            return false;
    }
    return true;
}
