/* See log_fields.h. */
#include "log_fields.h"

#include "text_line.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

#define ELLIPSIS "\xe2\x80\xa6"

struct line {
    char text[LOG_LINE_MAX], shadow[LOG_LINE_MAX]; /* see text_format_shadow() */
    char *out;
    size_t length, length_max;
    bool is_cut;
};

static bool is_of_format(const struct line *line, size_t at, char character)
{
    return line->text[at] == character && line->shadow[at] != character;
}

static void put(struct line *line, char character)
{
    if (line->length < line->length_max) {
        line->out[line->length++] = character;
    } else {
        line->is_cut = true;
    }
}

static void blank_controls(struct line *line)
{
    for (size_t at = 0; line->text[at] != '\0'; at++) {
        const size_t length = text_control_length(line->text + at);
        memset(line->text + at, ' ', length);
        memset(line->shadow + at, ' ', length);
    }
}

/* A value ends at the format's next space outside the format's quotes. */
static size_t value_end(const struct line *line, size_t at)
{
    for (bool quoted = false; line->text[at] != '\0' && (quoted || !is_of_format(line, at, ' ')); at++) {
        quoted ^= is_of_format(line, at, '"');
    }
    return at;
}

/* Messages put quotes around names, and people search for such messages. Without "=", these quotes add no pair. */
static void put_value(struct line *line, size_t start, size_t end)
{
    const bool has_quotes = is_of_format(line, start, '"');
    const bool needs_quotes = !has_quotes && start + strcspn(line->text + start, " \"") < end;
    const bool escapes = needs_quotes || (has_quotes && start + strcspn(line->text + start, "=\\") < end);
    if (needs_quotes) {
        put(line, '"');
    }
    for (size_t at = start; at < end; at++) {
        const bool is_special = line->text[at] == '\\' || (line->text[at] == '"' && !is_of_format(line, at, '"'));
        if (is_special && escapes) {
            put(line, '\\');
        }
        put(line, line->text[at]);
    }
    if (needs_quotes) {
        put(line, '"');
    }
}

size_t log_format_fields(char *out, size_t size, const char *fmt, va_list args)
{
    struct line line = {.out = out, .length_max = size - 1};
    const int saved_errno = errno; /* for %m */
    va_list again;
    va_copy(again, args);
    line.is_cut = vsnprintf(line.text, sizeof line.text, fmt, args) >= (int)sizeof line.text;
    errno = saved_errno;
    text_format_shadow(line.shadow, sizeof line.shadow, " \"=", fmt, again);
    va_end(again);
    blank_controls(&line);
    for (size_t at = 0; line.text[at] != '\0';) {
        const bool begins_value = is_of_format(&line, at, '=');
        put(&line, line.text[at++]);
        if (begins_value) {
            const size_t end = value_end(&line, at);
            put_value(&line, at, end);
            at = end;
        }
    }
    if (line.is_cut) {
        memcpy(out + line.length - strlen(ELLIPSIS), ELLIPSIS, sizeof ELLIPSIS);
    }
    out[line.length] = '\0';
    return line.length;
}
