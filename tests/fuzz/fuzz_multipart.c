/* A split image from an image server: the Content-Type, a newline, and the body. The result must not depend on how the
 * bytes arrive. */
#include "fuzz.h"
#include "server/helpers/download/download.h"

struct result {
    bool complete;
    struct buf files[DOWNLOAD_FILES_MAX];
};

static int collect_part(void *ud, unsigned part, const void *data, size_t len, struct error *err)
{
    struct result *result = ud;
    must(part < DOWNLOAD_FILES_MAX);
    buf_add(&result->files[part], data, len);
    return STATUS_OK;
}

static struct result parse(const char *type, const uint8_t *data, size_t len, size_t piece)
{
    struct result result = {0};
    struct error err = ERROR_INIT;
    struct form *form = form_begin(type, collect_part, &result);
    if (form == NULL) {
        return result;
    }
    int status = STATUS_OK;
    for (size_t at = 0; at < len && status == STATUS_OK; at += piece) {
        status = form_add(form, data + at, piece < len - at ? piece : len - at, &err);
    }
    unsigned parts = 0;
    result.complete = form_end(form, &parts, &err) == STATUS_OK && status == STATUS_OK;
    if (!result.complete) {
        must_tell(err);
    }
    return result;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    const uint8_t *newline = memchr(data, '\n', len);
    if (newline == NULL) {
        return 0;
    }
    char *type = fuzz_text(data, (size_t)(newline - data));
    const size_t body_len = (size_t)(data + len - newline) - 1;
    struct result whole = parse(type, newline + 1, body_len, len), pieces = parse(type, newline + 1, body_len, 1);
    must(whole.complete || !pieces.complete); /* only pieces can exceed the limit for a part's header */
    for (size_t i = 0; i < DOWNLOAD_FILES_MAX; i++) {
        const struct buf *a = &whole.files[i], *b = &pieces.files[i];
        must(!pieces.complete || (a->len == b->len && (a->len == 0 || memcmp(a->data, b->data, a->len) == 0)));
        buf_free(&whole.files[i]);
        buf_free(&pieces.files[i]);
    }
    free(type);
    return 0;
}
