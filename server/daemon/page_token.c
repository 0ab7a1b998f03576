/* See page_token.h. A token is the checksum and then the content, both in hexadecimal. The content is the event number
 * in decimal and the parts of the key, each with its final zero byte. */
#include "page_token.h"

#include "proto/core/cleanup.h"

#include <inttypes.h>
#include <string.h>

enum { CHECKSUM_DIGITS = 16, SHA256_TEXT_BYTES = 65, TOKEN_BYTES_MAX = 32 << 10 /* the longest keys are URLs */ };

static void make_checksum(const char *scope, const char *content_hex, char out[SHA256_TEXT_BYTES])
{
    AUTO(free_memory) char *text = xasprintf("%s %s", scope, content_hex);
    sha256_hex(text, strlen(text), out);
    out[CHECKSUM_DIGITS] = '\0';
}

char *page_token_encode(const struct page_token *token, const char *scope, struct arena *arena)
{
    AUTO(buf_free) struct buf content = {0};
    buf_printf(&content, "%" PRIu64, token->event_number);
    buf_add(&content, "", 1);
    for (size_t i = 0; i < LIST_KEY_PARTS_MAX; i++) {
        const char *part = token->last.parts[i] != NULL ? token->last.parts[i] : "";
        buf_add(&content, part, strlen(part) + 1);
    }
    char *hex = arena_alloc(arena, 2 * content.len + 1), checksum[SHA256_TEXT_BYTES];
    hex_encode((const uint8_t *)content.data, content.len, hex);
    make_checksum(scope, hex, checksum);
    return arena_printf(arena, "%s%s", checksum, hex);
}

/* The content has a zero byte after its end. */
static bool split_content(const char *content, size_t size, struct page_token *out)
{
    int64_t number = 0;
    if (parse_i64(content, 0, INT64_MAX, &number) != 0) {
        return false;
    }
    out->event_number = (uint64_t)number;
    size_t offset = strlen(content) + 1;
    for (size_t i = 0; i < LIST_KEY_PARTS_MAX; i++) {
        if (offset >= size) {
            return false;
        }
        out->last.parts[i] = content + offset;
        offset += strlen(content + offset) + 1;
    }
    return offset == size;
}

static bool decode(const char *text, const char *scope, struct page_token *out, struct arena *arena)
{
    const size_t length = strlen(text);
    if (length <= CHECKSUM_DIGITS || length > TOKEN_BYTES_MAX || length % 2 != 0) {
        return false;
    }
    const char *hex = text + CHECKSUM_DIGITS;
    char checksum[SHA256_TEXT_BYTES];
    make_checksum(scope, hex, checksum);
    const size_t size = (length - CHECKSUM_DIGITS) / 2;
    char *content = arena_alloc(arena, size + 1);
    return str_prefix(text, checksum) && hex_decode(hex, (uint8_t *)content, size) == 0 &&
           split_content(content, size, out);
}

int page_token_decode(const char *text, const char *scope, struct page_token *out, struct arena *arena,
                      struct error *err)
{
    if (!decode(text, scope, out, arena)) {
        return error_invalid(err, "page_token",
                             "Invalid page_token: it must be the next_page_token of the same list, and the request's "
                             "other fields must not change between pages");
    }
    return STATUS_OK;
}
