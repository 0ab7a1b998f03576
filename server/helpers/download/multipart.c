/* Splits an HTTP body into two files at the boundary that its header names. It buffers only what may be the start of a
 * boundary. Pure. */
#include "download.h"
#include <stdlib.h>
#include <string.h>
#include <strings.h>

enum { BOUNDARY_BYTES_MAX = 70, HEAD_BYTES_MAX = 4096 };

struct form {
    char delimiter[BOUNDARY_BYTES_MAX + 8]; /* "\r\n--BOUNDARY" */
    size_t len;
    form_part take;
    void *ud;
    struct buf held;
    enum { BEFORE, HEAD, DATA, AFTER } at;
    unsigned parts;
};

struct form *form_begin(const char *type, form_part take, void *ud)
{
    const char *from = strcasestr(type, "boundary=");
    if (strncasecmp(type, "multipart/form-data", 19) != 0 || from == NULL) {
        return NULL;
    }
    from += 9;
    const bool quoted = *from == '"';
    from += quoted;
    const size_t len = strcspn(from, quoted ? "\"" : "; \t\r\n");
    if (len == 0 || len > BOUNDARY_BYTES_MAX) {
        return NULL;
    }
    struct form *form = xcalloc(1, sizeof *form);
    form->take = take;
    form->ud = ud;
    form->len = (size_t)snprintf(form->delimiter, sizeof form->delimiter, "\r\n--%.*s", (int)len, from);
    buf_puts(&form->held, "\r\n"); /* the first delimiter need not follow a line break */
    return form;
}

static void drop_held(struct form *form, size_t len)
{
    memmove(form->held.data, form->held.data + len, form->held.len - len);
    form->held.len -= len;
}

static int deliver_held(struct form *form, size_t len, struct error *err)
{
    const int status =
        len > 0 && form->at == DATA ? form->take(form->ud, form->parts - 1, form->held.data, len, err) : STATUS_OK;
    drop_held(form, len);
    return status;
}

/* Parses one step. Sets *more if another may be possible without more data. */
static int parse_step(struct form *form, bool *more, struct error *err)
{
    struct buf *held = &form->held;
    *more = false;
    if (form->at == AFTER) {
        held->len = 0;
        return STATUS_OK;
    }
    if (form->at == HEAD) {
        const char *end = held->len >= 4 ? memmem(held->data, held->len, "\r\n\r\n", 4) : NULL;
        if (held->len >= 2 && memcmp(held->data, "--", 2) == 0) {
            form->at = AFTER;
            *more = true;
        } else if (end != NULL) {
            drop_held(form, (size_t)(end - held->data) + 4);
            form->at = DATA;
            *more = true;
            if (++form->parts > DOWNLOAD_FILES_MAX) {
                return error_set(err, STATUS_INVALID_ARGUMENT, "The image has more than two files");
            }
        } else if (held->len > HEAD_BYTES_MAX) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "The image's multipart body is malformed");
        }
        return STATUS_OK;
    }
    const char *found = held->len >= form->len ? memmem(held->data, held->len, form->delimiter, form->len) : NULL;
    if (found == NULL) {
        return held->len >= form->len ? deliver_held(form, held->len - form->len + 1, err) : STATUS_OK;
    }
    if (deliver_held(form, (size_t)(found - held->data), err) != STATUS_OK) {
        return (int)err->code;
    }
    drop_held(form, form->len);
    form->at = HEAD;
    *more = true;
    return STATUS_OK;
}

int form_add(struct form *form, const void *data, size_t len, struct error *err)
{
    bool more = true;
    int status = STATUS_OK;
    buf_add(&form->held, data, len);
    while (more && status == STATUS_OK) {
        status = parse_step(form, &more, err);
    }
    return status;
}

int form_end(struct form *form, unsigned *parts, struct error *err)
{
    const bool whole = form->at == AFTER && form->parts > 0;
    *parts = form->parts;
    buf_free(&form->held);
    free(form);
    return whole ? STATUS_OK : error_set(err, STATUS_DATA_LOSS, "The image's multipart body is truncated");
}
