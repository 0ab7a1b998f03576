/* See variables.h. */
#include "client/cli/commands/instances/variables.h"

#include <errno.h>
#include <iconv.h>
#include <stdlib.h>
#include <string.h>

enum { FILE_BYTES_MAX = 1 << 20 };

int variables_add(json_t *variables, const char *text, struct error *err)
{
    const size_t length = strcspn(text, "=");
    const char *value = text[length] == '=' ? text + length + 1 : getenv(text);
    if (length == 0 || strcspn(text, " \t\"'") < length || !utf8_valid(text, length) ||
        (value != NULL && json_object_setn_new(variables, text, length, json_string(value)) != 0)) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "A variable must be NAME or NAME=VALUE in UTF-8, without spaces or quotes in the name");
    }
    return STATUS_OK;
}

/* Windows PowerShell writes UTF-16 with a byte order mark. */
static int convert_utf16(struct buf *text, const char *path, struct error *err)
{
    if (text->len == 0 || (!str_prefix(text->data, "\xff\xfe") && !str_prefix(text->data, "\xfe\xff"))) {
        return STATUS_OK;
    }
    iconv_t converter = iconv_open("UTF-8", "UTF-16");
    if ((intptr_t)converter == -1) {
        return error_errno(err, errno, "%s: Cannot convert UTF-16; save the file as UTF-8", path);
    }
    size_t unread = text->len, unused = 2 * text->len;
    char *converted = xmalloc(unused), *from = text->data, *to = converted;
    const bool valid = iconv(converter, &from, &unread, &to, &unused) != (size_t)-1;
    iconv_close(converter);
    text->len = 0;
    buf_add(text, converted, (size_t)(to - converted));
    free(converted);
    return valid ? STATUS_OK : error_set(err, STATUS_INVALID_ARGUMENT, "%s: The file is not valid UTF-16", path);
}

struct lines {
    const char *path;
    char *rest;      /* NULL after the last line */
    const char *end; /* of the file */
    size_t number;   /* of the line that was taken last */
};

static int take_line(struct lines *lines, char **out, struct error *err)
{
    char *line = lines->rest, *end = line + strcspn(line, "\r\n");
    const size_t returns = strspn(end, "\r");
    *out = line;
    lines->number++;
    if (*end == '\0' && end != lines->end) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "A line cannot have a null byte; save the file as UTF-8");
    }
    lines->rest = *end == '\0' ? NULL : end + (end[returns] == '\n' ? returns : 0) + 1;
    *end = '\0';
    return STATUS_OK;
}

/* `quote` points into `first`, at the beginning of the value. */
static int add_quoted_lines(json_t *variables, struct lines *lines, const char *first, const char *quote,
                            struct error *err)
{
    struct buf text = {0};
    const char *closing = NULL;
    int status = STATUS_OK;
    buf_printf(&text, "%.*s%s", (int)(quote - first), first, quote + 1);
    while (status == STATUS_OK && closing == NULL && lines->rest != NULL) {
        char *line = NULL;
        status = take_line(lines, &line, err);
        closing = strchr(line, *quote);
        buf_printf(&text, "\n%.*s", (int)(strchrnul(line, *quote) - line), line);
    }
    if (status == STATUS_OK) {
        status = closing != NULL && closing[1 + strspn(closing + 1, " \t")] == '\0'
                     ? variables_add(variables, text.data, err)
                     : error_set(err, STATUS_INVALID_ARGUMENT,
                                 "The value opens a quote, so the next such quote must end a later line");
    }
    buf_free(&text);
    return status;
}

/* Docker keeps such quotes, but Incus and shells remove them. The warning leaves out the value, which may be secret. */
static void warn_of_quotes(const struct lines *lines, const char *line, const char *equal)
{
    const char quote = equal[1];
    const char *closing = quote == '"' || quote == '\'' ? strrchr(equal + 2, quote) : NULL;
    if (closing != NULL && closing[1 + strspn(closing + 1, " \t")] == '\0') {
        fprintf(stderr,
                "Warning: %s:%zu: The quotes are part of the value of %.*s, as in Docker. Remove them if they are "
                "not meant to be.\n",
                lines->path, lines->number, (int)(equal - line), line);
    }
}

static int add_next_entry(json_t *variables, struct lines *lines, struct error *err)
{
    char *line = NULL;
    if (take_line(lines, &line, err) != STATUS_OK) {
        return (int)err->code;
    }
    line += str_skip_bom(line) - line; /* files may have been concatenated */
    line += strspn(line, " \t");
    if (*line == '\0' || *line == '#') {
        return STATUS_OK;
    }
    const char *equal = strchr(line, '=');
    if (equal != NULL && (equal[1] == '"' || equal[1] == '\'') && strchr(equal + 2, equal[1]) == NULL) {
        return add_quoted_lines(variables, lines, line, equal + 1, err);
    }
    if (variables_add(variables, line, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (equal != NULL) {
        warn_of_quotes(lines, line, equal);
    }
    return STATUS_OK;
}

int variables_read(json_t *variables, const char *path, struct error *err)
{
    struct buf text = {0};
    if (file_read(path, FILE_BYTES_MAX, &text, err) != STATUS_OK || convert_utf16(&text, path, err) != STATUS_OK) {
        buf_free(&text);
        return (int)err->code;
    }
    struct lines lines = {.path = path, .rest = text.data, .end = text.data + text.len};
    int status = STATUS_OK;
    while (status == STATUS_OK && lines.rest != NULL) {
        const size_t number = lines.number + 1;
        if (add_next_entry(variables, &lines, err) != STATUS_OK) {
            status = error_prefix(err, "%s:%zu", path, number);
        }
    }
    buf_free(&text);
    return status;
}
