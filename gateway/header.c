/* See header.h. */
#include "header.h"

#include "request.h"

#include "proto/core/url.h"
#include <stdlib.h>
#include <string.h>

static bool is_control(char c)
{
    return (unsigned char)c < ' ' || c == 0x7f;
}

void header_add(struct MHD_Response *response, const char *name, const char *value)
{
    struct buf encoded = {0};
    if (str_empty(value)) {
        return;
    }
    for (const char *c = str_plain(value) ? "" : value; *c != '\0'; c++) {
        buf_printf(&encoded, is_control(*c) ? "%%%02X" : "%c", (unsigned char)*c);
    }
    if (MHD_add_response_header(response, name, encoded.data != NULL ? encoded.data : value) != MHD_YES) {
        log_warn("gateway.header", "name=%s refused=true", name);
    }
    buf_free(&encoded);
}

void header_file_name(struct buf *out, const char *name, bool always_quoted)
{
    static const char token[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_.~+";
    char *plain = xstrdup(name);
    for (char *c = plain; *c != '\0'; c++) {
        /* Browsers decode percent signs, and clients disagree about backslashes and quoted semicolons. */
        if (is_control(*c) || (unsigned char)*c >= 0x80 || strchr("\"\\/;%", *c) != NULL) {
            *c = '_';
        }
    }
    const bool quoted = always_quoted || *plain == '\0' || plain[strspn(plain, token)] != '\0';
    buf_printf(out, quoted ? "filename=\"%s\"" : "filename=%s", plain);
    if (strcmp(plain, name) != 0) {
        buf_puts(out, ";filename*=UTF-8''");
        url_escape(out, name);
    }
    free(plain);
}
