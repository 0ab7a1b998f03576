/* See terminal.h. Each stream's stdio lock protects its filter. */
#include "client/cli/core/terminal.h"

#include "proto/core/cleanup.h"
#include "proto/core/text_line.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { CHARACTER_BYTES_MAX = 4 };

struct filter {
    int fd;
    bool raw;        /* terminal_write_raw() is writing */
    struct buf held; /* the start of a character that stdio's buffer has split */
};

static struct filter output_filter = {.fd = STDOUT_FILENO}, error_filter = {.fd = STDERR_FILENO};

static size_t announced_length(uint8_t first)
{
    return first >= 0xf0 ? 4 : first >= 0xe0 ? 3 : first >= 0xc0 ? 2 : 1;
}

static uint32_t code_point(const uint8_t *bytes, size_t len)
{
    uint32_t code = len == 1 ? bytes[0] : bytes[0] & (0x7fU >> len);
    for (size_t i = 1; i < len; i++) {
        code = code << 6 | (bytes[i] & 0x3fU);
    }
    return code;
}

static bool controls_terminal(uint32_t code)
{
    const bool sets_direction = (code >= 0x202a && code <= 0x202e) || (code >= 0x2066 && code <= 0x2069);
    return (code < ' ' && code != '\n' && code != '\t') || (code >= 0x7f && code < 0xa0) || sets_direction;
}

void terminal_escape(const char *text, size_t len, struct buf *out)
{
    const uint8_t *bytes = (const uint8_t *)text;
    size_t copied = 0;
    for (size_t at = 0, step = 0; at < len; at += step) {
        step = announced_length(bytes[at]);
        const bool valid = bytes[at] < 0x80 || (step <= len - at && utf8_valid(text + at, step));
        if (valid && !controls_terminal(code_point(bytes + at, step))) {
            continue;
        }
        buf_add(out, text + copied, at - copied);
        if (valid) {
            buf_printf(out, "\\u%04x", code_point(bytes + at, step));
        } else {
            buf_printf(out, "\\x%02x", bytes[at]);
            step = 1;
        }
        copied = at + step;
    }
    buf_add(out, text + copied, len - copied);
}

char *terminal_escaped(const char *text)
{
    struct buf out = {0};
    if (text != NULL) {
        terminal_escape(text, strlen(text), &out);
    }
    return buf_take(&out);
}

/* Returns the number of bytes at the end that begin a character without completing it. */
static size_t incomplete_tail(const struct buf *text)
{
    for (size_t count = 1; count < CHARACTER_BYTES_MAX && count <= text->len; count++) {
        const uint8_t byte = (uint8_t)text->data[text->len - count];
        if ((byte & 0xc0) != 0x80) {
            return announced_length(byte) > count ? count : 0;
        }
    }
    return 0;
}

static bool write_all(int fd, const char *data, size_t len)
{
    while (len > 0) {
        const ssize_t written = write(fd, data, len);
        if (written < 0 && errno != EINTR) {
            return false;
        }
        data += written > 0 ? written : 0;
        len -= written > 0 ? (size_t)written : 0;
    }
    return true;
}

/* Writes the held text, except its last `kept` bytes. */
static bool write_held(struct filter *filter, size_t kept)
{
    struct buf *held = &filter->held, escaped = {0};
    if (held->len == kept) {
        return true;
    }
    terminal_escape(held->data, held->len - kept, &escaped);
    memmove(held->data, held->data + held->len - kept, kept);
    held->len = kept;
    const bool written = write_all(filter->fd, escaped.data, escaped.len);
    buf_free(&escaped);
    return written;
}

static ssize_t filter_write(void *ud, const char *data, size_t len)
{
    struct filter *filter = ud;
    if (filter->raw) {
        return write_held(filter, 0) && write_all(filter->fd, data, len) ? (ssize_t)len : 0;
    }
    buf_add(&filter->held, data, len);
    return write_held(filter, incomplete_tail(&filter->held)) ? (ssize_t)len : 0;
}

static FILE *filter_open(struct filter *filter, int buffering)
{
    FILE *stream = fopencookie(filter, "w", (cookie_io_functions_t){.write = filter_write});
    if (stream == NULL || setvbuf(stream, NULL, buffering, 0) != 0) {
        core_oom();
    }
    return stream;
}

void terminal_protect(void)
{
    stdout = filter_open(&output_filter, isatty(STDOUT_FILENO) ? _IOLBF : _IOFBF);
    stderr = filter_open(&error_filter, _IONBF);
}

static bool is_line_separator(const char *text)
{
    return str_prefix(text, "\xe2\x80\xa8") || str_prefix(text, "\xe2\x80\xa9");
}

int line_vfprintf(FILE *stream, const char *fmt, va_list args)
{
    AUTO(free_memory) char *text = NULL;
    AUTO(buf_free) struct buf out = {0};
    const int saved_errno = errno; /* for %m */
    va_list again;
    va_copy(again, args);
    const int length = vasprintf(&text, fmt, args);
    if (length < 0) {
        core_oom();
    }
    AUTO(free_memory) char *shadow = xcalloc((size_t)length + 1, 1);
    errno = saved_errno;
    text_format_shadow(shadow, (size_t)length + 1, "\n", fmt, again);
    va_end(again);
    for (size_t at = 0; at < (size_t)length; at++) {
        if (text[at] == '\n' && shadow[at] == '\n') {
            buf_puts(&out, "\\n");
        } else if (is_line_separator(text + at)) {
            const size_t bytes = announced_length((uint8_t)text[at]);
            buf_printf(&out, "\\u%04x", code_point((const uint8_t *)text + at, bytes));
            at += bytes - 1;
        } else {
            buf_add(&out, text + at, 1);
        }
    }
    return out.len > 0 ? (int)fwrite(out.data, 1, out.len, stream) : 0;
}

int line_fprintf(FILE *stream, const char *fmt, ...)
{
    va_list args;
    va_start(args, fmt);
    const int length = line_vfprintf(stream, fmt, args);
    va_end(args);
    return length;
}

int line_printf(const char *fmt, ...)
{
    va_list args;
    va_start(args, fmt);
    const int length = line_vfprintf(stdout, fmt, args);
    va_end(args);
    return length;
}

void terminal_quote_error(struct error *err)
{
    AUTO(buf_free) struct buf quoted = {0};
    for (const char *at = err->text; *at != '\0'; at++) {
        if (*at == '\n' || is_line_separator(at)) {
            buf_puts(&quoted, "\n  | ");
            at += announced_length((uint8_t)*at) - 1;
        } else {
            buf_add(&quoted, at, 1);
        }
    }
    snprintf(err->text, sizeof err->text, "%s", quoted.len > 0 ? quoted.data : "");
}

void terminal_write_raw(FILE *stream, const void *data, size_t len)
{
    struct filter *filter = stream == stderr ? &error_filter : &output_filter;
    if (len == 0) {
        return;
    }
    flockfile(stream);
    fflush(stream);
    filter->raw = true;
    fwrite(data, 1, len, stream);
    fflush(stream);
    filter->raw = false;
    funlockfile(stream);
}

void terminal_print_value(const char *value)
{
    terminal_write_raw(stdout, value, strlen(value));
    putchar('\n');
}

void terminal_progress(FILE *stream, const char *text, size_t columns)
{
    char *escaped = terminal_escaped(text);
    for (char *end = strchr(escaped, '\n'); end != NULL; end = strchr(end, '\n')) {
        *end = ' ';
    }
    char *line = xasprintf("\r%-*s%s", (int)columns, escaped, *text == '\0' ? "\r" : "");
    terminal_write_raw(stream, line, strlen(line));
    free(line);
    free(escaped);
}

bool terminal_flush(void)
{
    flockfile(stdout);
    const bool written = fflush(stdout) == 0 && write_held(&output_filter, 0) && ferror(stdout) == 0;
    funlockfile(stdout);
    return written;
}
